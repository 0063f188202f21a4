"""The hosts of a pushed folder as JSON: the table of `zkstore hosts`, read from the tree with the user's rights."""

from collections.abc import Hashable, Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

from zkstore.common.caches import drop_oldest
from zkstore.deploy.formats import fleets, listing, trials
from zkstore.deploy.formats.fleets import Fleet, Fleets
from zkstore.deploy.formats.pushed_versions import Listings
from zkstore.deploy.formats.report_table import Group, Patience, Subtree, Table
from zkstore.deploy.formats.reports import Report, head_count
from zkstore.errors import NoAuthError, NoNodeError, StorageError
from zkstore.model import escaping, offer_names
from zkstore.model.paths import ancestors, join, parent_of
from zkstore.model.record import data_of, stat_of
from zkstore.model.stat import Stat
from zkstore.model.text_paths import overlap
from zkstore.web.reading import UserView

_ZNODES_MAX: Final = 50_000
_LINES_MAX: Final = 1000
_WATCHERS_MAX: Final = 100
_WATCHER_IDLE_S: Final = 60.0

type _Znodes = dict[str, tuple[bytes | None, Stat]]


class HeadCount(NamedTuple):
    """How many hosts report, and how many should. `path` is the fleet's, if they include hosts of its other parts."""

    head_count: int
    expected_count: int
    path: str | None = None

    @property
    def is_short(self) -> bool:
        return self.head_count < self.expected_count


class HostsState(NamedTuple):
    """The hosts of a path, and what leads to their history.

    Attributes:
        listed_zxid, pushed_zxid: the last write of a listing, and the last one by a push.
        joined_zxid: the last txn in which a report or a trial's znode came or went.
    """

    table: Table
    fleet: HeadCount
    listed_zxid: int
    pushed_zxid: int
    joined_zxid: int

    @property
    def history_zxid(self) -> int:
        """As long as this stays, the history has nothing new to tell."""
        return max(self.listed_zxid, self.joined_zxid)


def fleet_at(reader: UserView, path: bytes) -> Fleet | None:
    """Return the fleet that a push has named, if `path` is now a pushed folder, or reaches the hosts of one."""
    found = dict(_listings_among(reader, (path, *ancestors(path))))
    text = path.decode(errors="replace")
    if found and (text in found or _is_in_folder(reader, path, found)):
        return Fleets(found).at(text)
    return None


def _is_in_folder(reader: UserView, path: bytes, above: _Znodes) -> bool:
    """Return whether the followers of a pushed folder above `path` get that znode.

    They take whatever anybody has written into a folder, except ephemerals and what is below a pushed file.
    """
    own = _readable(reader, path)
    if not own or any(stat.ephemeral_owner for _, stat in own.values()):
        return False
    listings = Listings(above)
    for parent in (each.decode(errors="replace") for each in ancestors(path)):
        if parent in above or listings.mark(parent) == listing.FOLDER:
            return True
        if listings.mark(parent) is not None:
            return False
    return False


def _listings_among(reader: UserView, paths: tuple[bytes, ...]) -> Iterator[tuple[str, tuple[bytes | None, Stat]]]:
    for path in paths:
        for name, (data, stat) in _readable(reader, path).items():
            if listing.is_listing(data):
                yield name, (data, stat)


def state(reader: UserView, path: bytes) -> HostsState | None:
    """Judge the hosts of `path`, or return None if it has no group. Raises NoAuthError, NoNodeError, StorageError."""
    reader.record(reader.trees.current(), path)
    fleet = fleet_at(reader, path)
    if fleet is None:
        return None
    # The server writes meanwhile. In this order, a host can only seem late for a moment, and never current too early.
    targets = _group(reader, fleet.group)
    znodes, skipped = _subtree(reader, path, {each.path for each in targets.targets().values()})
    table = Subtree(path.decode(), znodes, skipped).judge(targets)
    table = table._replace(expected_count=fleets.expected_count(fleet, path.decode(), fleet.group))
    joined_zxid = max((stat.pzxid for _, stat in targets.znodes.values()), default=0)
    # Only the whole fleet has a number, so a file's page misses a host whenever its folder's does.
    reports = targets.reports().values()
    present = head_count(each for each in reports if isinstance(each, Report) and overlap(each.path, fleet.path))
    whole = HeadCount(present, fleet.host_count, None if present == table.head_count else fleet.path)
    count = whole if whole.is_short else HeadCount(table.head_count, table.expected_count)
    return HostsState(table, count, *Listings(znodes).last_zxids(path.decode()), joined_zxid)


def _subtree(reader: UserView, top: bytes, followed: set[str]) -> tuple[_Znodes, list[str]]:
    """Return the znodes, and the paths of the unreadable ones.

    What programs keep below a pushed file matters only if it is among the `followed` paths.
    """
    above = _readable(reader, parent_of(top))
    znodes, skipped, level = dict(above), [], [top]
    while level:
        found, hidden = _read_each(reader, level)
        znodes |= found
        skipped += hidden
        listings = Listings(above | found)
        above, level = found, []
        for path in (path for path, (_, stat) in found.items() if stat.num_children):
            if not listings.is_listed_file(path) or any(each.startswith(f"{path}/") for each in followed):
                level += _children(reader, path.encode())
                _require_few(len(znodes) + len(skipped) + len(level), top)
    return znodes, skipped


def _group(reader: UserView, path: str) -> Group:
    own = _read(reader, path.encode())
    if not own:
        return Group(path, {})
    place = trials.place_of(path)
    znodes, hidden = _read_each(reader, _children(reader, path.encode()))
    # A target that has just come or gone must not count as unreadable.
    data, stat = own[path]
    znodes[path] = data, stat._replace(num_children=len(znodes) + len(hidden))
    for child in _children(reader, place.encode()) if place in znodes else ():
        if offer_names.offered_file(child) is None:
            znodes |= _readable(reader, child)
    return Group(path, znodes, hides_trials=place in hidden)


def _children(reader: UserView, path: bytes) -> list[bytes]:
    names = reader.trees.current().names(path)
    _require_few(len(names), path)
    return [join(path, name) for name in names]


def _require_few(count: int, path: bytes) -> None:
    if count > _ZNODES_MAX:
        raise StorageError(
            f"{path.decode()} has more than {_ZNODES_MAX:,} znodes, too many to judge its hosts here",
            advice="Use `zkstore hosts`",
        )


def _read(reader: UserView, path: bytes) -> _Znodes:
    """Return the znode, or nothing if it is missing. Raises NoAuthError."""
    with suppress(NoNodeError):
        record = reader.record(reader.trees.current(), path)
        return {path.decode(): (data_of(record), stat_of(record))}
    return {}


def _read_each(reader: UserView, paths: list[bytes]) -> tuple[_Znodes, list[str]]:
    """Return the znodes that exist and are readable, and the paths of the unreadable ones."""
    znodes: _Znodes = {}
    hidden = []
    for path in paths:
        try:
            znodes |= _read(reader, path)
        except NoAuthError:
            hidden.append(path.decode())
    return znodes, hidden


def _readable(reader: UserView, path: bytes) -> _Znodes:
    with suppress(NoAuthError):
        return _read(reader, path)
    return {}


class Watchers:
    """Remembers since when each host is late, from one request for a table to the next."""

    def __init__(self) -> None:
        self._by_key: dict[Hashable, tuple[float, Patience]] = {}

    def value(self, key: Hashable, found: Table, now_s: float) -> dict[str, Any]:
        """Return a table as JSON. Requests with the same `key` must be for the same path, with the same rights."""
        seen_s, patience = self._by_key.pop(key, (now_s, Patience()))
        if now_s - seen_s > _WATCHER_IDLE_S:
            patience = Patience()
        self._by_key[key] = now_s, patience
        drop_oldest(self._by_key, _WATCHERS_MAX)

        found = patience.apply(found, now_s)
        lines = found.lines()
        return {
            "group": found.group,
            "lines": [
                {name: _shortened(cell) for name, cell in line._asdict().items()} | {"state": line.state.value}
                for line in lines[:_LINES_MAX]
            ],
            "line_count": len(lines),
            "head_count": found.head_count,
            "unreadable_count": found.unreadable_count,
            "changes_soon": patience.next_due_s is not None,
        }


def _shortened(cell: object) -> object:
    return escaping.shorten(cell, escaping.MESSAGE_CHARACTERS_MAX) if isinstance(cell, str) else cell
