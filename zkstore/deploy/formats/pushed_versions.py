"""Which push a subtree's files come from, as its listings say.

A push writes its label and its time into each listing that it changes.
"""

from collections import Counter
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import cached_property
from typing import Final, NamedTuple

from zkstore.deploy.formats import listing
from zkstore.deploy.formats.json_values import encodable
from zkstore.deploy.formats.listing import Header
from zkstore.model import paths
from zkstore.model.stat import Stat
from zkstore.model.text_paths import ancestors, child_of, is_within, split

type Znodes = Mapping[str, tuple[bytes | None, Stat]]
"""The data and the Stat of znodes by their paths, as in a mirror."""

_TIMES_MS: Final = range(253_402_300_800_000)  # until the year 10000


class PushedVersion(NamedTuple):
    """The push that some files come from.

    Attributes:
        label, time_ms: its `--label` and its time, if it had them.
        is_edited: something other than a push has written, added or deleted a file since. An undo or a restore counts,
            because no listing shows whether the files that it has put back were those of the push.
    """

    label: str | None = None
    time_ms: int | None = None
    is_edited: bool = False

    @property
    def text(self) -> str:
        """Its name for people: the label, or else the time in UTC. A label may have control characters."""
        name = self.label
        if not name and self.time_ms is not None:
            name = f"{datetime.fromtimestamp(self.time_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
        return (name or "unnamed") + (" (edited)" if self.is_edited else "")

    def to_json(self) -> dict[str, object]:
        return {"label": self.label, "time_ms": self.time_ms, "edited": self.is_edited}

    @staticmethod
    def from_json(fields: object) -> PushedVersion | None:
        """Read what `to_json` gave. A damaged field counts as missing."""
        if not isinstance(fields, dict):
            return None
        label, time_ms = fields.get("label"), fields.get("time_ms")
        return PushedVersion(
            encodable(label) if isinstance(label, str) else None,
            time_ms if type(time_ms) is int and time_ms in _TIMES_MS else None,
            fields.get("edited") is True,
        )


class Listings:
    """The listings among some znodes of one moment. One of a later format counts as none."""

    def __init__(self, znodes: Znodes) -> None:
        self._znodes = znodes
        self._listings = {path: found for path, (data, _) in znodes.items() if (found := listing.parse_known(data))}
        self._edits_by_folder: dict[str, bool] = {}

    def mark(self, path: str) -> str | None:
        """Return a znode's mark in its parent's listing, or None if it is not listed."""
        parent, name = split(path)
        return self._listings[parent].marks.get(name) if parent in self._listings else None

    def is_listed_file(self, path: str) -> bool:
        return listing.is_listed_file(self.mark(path), self._znodes[path][0])

    def version_at(self, path: str) -> PushedVersion | None:
        """Return the last push in the subtree at `path`, or None if no listing tells.

        A file or an empty folder has the version of the listing that names it, so give its parent too. That is the
        last push to its folder, which has written the file or found it equal.
        """
        if path not in self._znodes:
            return None
        below = {} if self.is_listed_file(path) else self._headers_in(path)
        if below:
            last = self._last_of(below)
            return _version(below[last], is_edited=self._has_changed_in(path, self._pushed_zxid(last)))
        parent, name = split(path)
        if self.mark(path) is not None and (header := self._listings[parent].header):
            is_edited = self._is_edited(parent, name)
            if path in self._listings:
                is_edited |= self._has_changed_in(path, self._pushed_zxid(parent))
            return _version(header, is_edited=is_edited)
        return None

    def has_any_in(self, top: str) -> bool:
        return any(is_within(path, top) for path in self._listings)

    def names_hosts(self, path: str) -> bool:
        """Return whether the push of `version_at` has written a listing with a group, and so was tried or forced."""
        headers = self._headers_in(path) or self._headers_in(split(path)[0])
        last_zxid = self._pushed_zxid(self._last_of(headers)) if headers else None
        return any(header.group and self._pushed_zxid(folder) == last_zxid for folder, header in headers.items())

    def last_zxids(self, top: str) -> tuple[int, int]:
        """Return the last write of a listing at or below `top`, and the last one by a push. A file has its parent's."""
        folders = [path for path in self._listings if is_within(path, top)]
        if not folders and (parent := split(top)[0]) in self._listings:
            folders = [parent]
        written = max((self._stat(path).mzxid for path in folders), default=0)
        return written, max((self._pushed_zxid(path) or 0 for path in folders), default=0)

    def _headers_in(self, top: str) -> dict[str, Header]:
        return {path: each.header for path, each in self._listings.items() if each.header and is_within(path, top)}

    def _last_of(self, headers: Mapping[str, Header]) -> str:
        """Order by zxid, since the pushers' clocks may differ. But an undo or a restore gives old values new zxids."""
        zxids = {path: zxid for path in headers if (zxid := self._pushed_zxid(path)) is not None}
        if len(zxids) == len(headers):
            return max(zxids, key=lambda path: (zxids[path], headers[path].time_ms or 0))
        return max(headers, key=lambda path: headers[path].time_ms or 0)

    def _stat(self, path: str) -> Stat:
        _, stat = self._znodes[path]
        return stat

    def _pushed_zxid(self, folder: str) -> int | None:
        return self._listings[folder].pushed_zxid(self._stat(folder))

    def _has_changed_in(self, top: str, pushed_zxid: int | None) -> bool:
        """Return whether the subtree differs from what its last push has left. None stands for an undone one."""
        if pushed_zxid is None:
            return True
        has_new_file = any(zxid > pushed_zxid and is_within(path, top) for path, zxid in self._unlisted_zxids.items())
        folders = (folder for folder in self._listings if is_within(folder, top))
        return has_new_file or any(self._has_edits(each) or self._has_lost_a_name(each, top) for each in folders)

    @cached_property
    def _unlisted_zxids(self) -> dict[str, int]:
        """The last write of a file that no push has listed, by the nearest pushed folder. Ephemerals do not count."""
        zxids: dict[str, int] = {}
        for path, (_, stat) in self._znodes.items():
            if stat.num_children or stat.ephemeral_owner or path in self._listings or self.mark(path) is not None:
                continue
            owners = (each for each in ancestors(path) if each in self._listings or self.mark(each) is not None)
            if (owner := next(owners, None)) in self._listings:  # What is below a pushed file reaches no host.
                zxids[owner] = max(zxids.get(owner, 0), stat.mzxid)
        return zxids

    @cached_property
    def _child_counts(self) -> Counter[str]:
        return Counter(split(path)[0] for path in self._znodes if path != "/")

    def _has_edits(self, folder: str) -> bool:
        if folder not in self._edits_by_folder:
            self._edits_by_folder[folder] = any(self._is_edited(folder, name) for name in self._listings[folder].marks)
        return self._edits_by_folder[folder]

    def _has_lost_a_name(self, folder: str, top: str) -> bool:
        """Return whether a listed znode may have been deleted since the last push of its folder, up to `top`.

        A push leaves a missing name listed if it is excluded, or if `--merge` keeps its deletion.
        """
        stat = self._stat(folder)
        pushed = (each for each in (folder, *ancestors(folder)) if each in self._listings and is_within(each, top))
        if any(stat.pzxid <= (self._pushed_zxid(each) or 0) for each in pushed):
            return False
        missing = sum(child_of(folder, name) not in self._znodes for name in self._listings[folder].marks)
        # A znode that was not read may be unreadable, so the folder's Stat must show that one is gone.
        return missing > max(0, stat.num_children - self._child_counts[folder])

    def _is_edited(self, folder: str, name: str) -> bool:
        znode = self._znodes.get(child_of(folder, name))
        if znode is None:
            return False
        data, stat = znode
        if listing.is_listing(data):
            return False
        mark = self._listings[folder].marks[name]
        if listing.is_digest(mark):
            return mark != listing.digest_mark(data)
        zxid = self._pushed_zxid(folder)
        return zxid is None or stat.mzxid > zxid


def _version(header: Header, *, is_edited: bool) -> PushedVersion | None:
    # Any writer of a listing may put any number there, so it gets the checks of a report.
    return PushedVersion.from_json(PushedVersion(header.label, header.time_ms, is_edited).to_json())


def is_path(text: str) -> bool:
    """Return whether a znode can have this path."""
    return not paths.invalid_reason(text.encode(errors="surrogatepass"))
