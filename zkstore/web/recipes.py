"""Locks, elections and services as JSON, at one znode or in a subtree, now or at a past point in time.

A use is one lock, election or service that was found. Its participants are its holders, waiters or instances.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, Final, NamedTuple

from zkstore.client.recipes import detection
from zkstore.client.recipes.detection import Participant
from zkstore.common.slicing import batches
from zkstore.errors import NoAuthError, NoNodeError
from zkstore.history.tree_at import TreeAt
from zkstore.model import record as records_
from zkstore.model import zxid as zxids
from zkstore.model.integers import hex_text
from zkstore.model.paths import ROOT, parent_of
from zkstore.model.stat import Stat
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.storage.lmdb_file.page_file import Rows
from zkstore.web import parameters, values
from zkstore.web.reading import UserView

ROWS_MAX: Final = 1000
_ROWS_IN_LIST: Final = 5
_CHILDREN_MAX: Final = 100_000
_FOUND_MAX: Final = 200
_SCANNED_MAX: Final = 200_000
"""A running server reads this many znodes besides its ephemerals. Files are read whole, as no client waits."""
_SEGMENTS_FOR_ORIGINS: Final = 500


class Filter(NamedTuple):
    """Selects the uses whose path or kind has this lower-case text, and else the participants that have it.

    `addresses` has the sessions' current addresses, if the user may see them.
    """

    text: str = ""
    addresses: Mapping[int, str] = {}


class _ReaderView:
    """Implements `detection.VisibleZnodes` for one reader and one tree.

    Attributes:
        has_gaps: whether some children in a past tree are hidden from the reader, because they were deleted later.
    """

    def __init__(self, reader: UserView, tree: TreeAt) -> None:
        self._reader = reader
        self._tree = tree
        self._names: dict[str, list[str] | None] = {}
        self.has_gaps = False

    def names(self, path: str) -> Sequence[str] | None:
        if path not in self._names:
            self._names[path] = None
            with suppress(NoNodeError, NoAuthError):
                self._names[path] = self._listed(path.encode())
        return self._names[path]

    def _listed(self, path: bytes) -> list[str]:
        if records_.stat_of(self._reader.record(self._tree, path)).num_children > _CHILDREN_MAX:
            return []
        every = self._tree.names(path)
        names = self._reader.listable(self._tree, path, every)
        self.has_gaps |= len(names) < len(every)
        return [values.text(name) for name in names]

    def read(self, paths: Sequence[str]) -> dict[str, tuple[bytes | None, Stat] | None]:
        """Return each znode's data and Stat, or None if the user may not read it. Missing znodes are left out."""
        found: dict[str, tuple[bytes | None, Stat] | None] = {}
        self._tree.prefetch([path.encode() for path in paths])
        for path in paths:
            try:
                record = self._reader.record(self._tree, path.encode())
            except NoAuthError:
                found[path] = None
            except NoNodeError:
                continue
            else:
                found[path] = records_.data_of(record), records_.stat_of(record)
        return found


def at_znode(reader: UserView, path: bytes, moment: str, rows: int) -> dict[str, Any]:
    """Return the recipe at a znode, with its first `rows` participants, or the `owner` of a living ephemeral."""
    tree = reader.trees.partial_at(moment)
    record = reader.record(tree, path)  # Raises unless the znode exists and the user may read it.
    found = {"zxid": zxids.text(tree.zxid), "use": _recipe_at(reader, tree, path, min(rows, ROWS_MAX), Filter())}
    session_id = records_.stat_of(record).ephemeral_owner
    is_now = reader.trees.is_live and not moment
    if session_id and reader.sees_sessions and is_now:
        return {**found, "owner": {"session": hex_text(session_id)}}
    return found


def below(
    reader: UserView, top: bytes, moment: str, wanted: Filter, ephemerals: Mapping[int, Collection[bytes]]
) -> Iterator[dict[str, Any]]:
    """Search a subtree for recipes, one slice at a time. Each item is the complete result so far.

    `ephemerals` has a running server's paths by session. They are searched first, so that no lock is missed in a tree
    that is too large to be read whole.
    """
    tree = reader.trees.at(moment)
    zxid = zxids.text(tree.zxid)  # The live tree moves on during the search, which may miss those txns.
    reader.record(tree, top)
    uses: dict[str, dict[str, Any]] = {}
    tried: set[bytes] = set()
    open_parents: dict[bytes, bool] = {}

    def search(rows: Iterable[tuple[bytes, bytes]]) -> bool:
        """Find the recipes that use these znodes, and add them to `uses`. Return whether there are too many recipes."""
        for path, record in rows:
            parent = parent_of(path) if path != ROOT else ROOT
            if path == top or parent in tried or not detection.may_be_participant(values.text(path), record):
                continue
            tried.add(parent)
            if not reader.access.may_discover(tree, parent, reader.trees.current_record, open_parents, top):
                continue
            if use := _recipe_at(reader, tree, parent, _ROWS_IN_LIST, wanted):
                if len(uses) == _FOUND_MAX:
                    return True
                uses[use["path"]] = use
        return False

    def result(*, is_cut: bool) -> dict[str, Any]:
        """`is_cut` says whether a limit has ended the search early."""
        return {"zxid": zxid, "uses": [uses[path] for path in sorted(uses)], "is_cut": is_cut}

    for rows in _ephemeral_slices(tree, top, ephemerals) if tree.is_now else ():
        is_cut = search(rows)
        yield result(is_cut=is_cut)
        if is_cut:
            return

    looked_at = 0
    for rows in tree.slices(top):
        is_cut = (reader.trees.is_live and looked_at >= _SCANNED_MAX) or search(rows)
        looked_at += len(rows)
        yield result(is_cut=is_cut)
        if is_cut:
            return


def listed_paths(given: Mapping[str, Any]) -> list[bytes]:
    """Return the `paths` of a request's body, which an earlier search has found. Raises ValueError."""
    paths = given.get("paths")
    if not isinstance(paths, list) or len(paths) > _FOUND_MAX or not all(isinstance(path, str) for path in paths):
        raise ValueError(f"paths has to be a list of at most {_FOUND_MAX} paths")
    return [parameters.valid_path(path) for path in dict.fromkeys(paths)]


def listed(reader: UserView, top: bytes, paths: Iterable[bytes], wanted: Filter) -> dict[str, Any]:
    """Return the recipes that are at `paths` now, in the form of `below`, without a search.

    A path is left out if it is missing, if the user may not read it, or if it has no participants at the moment.
    """
    tree = reader.trees.current()
    zxid = zxids.text(tree.zxid)
    reader.record(tree, top)  # Raises as a search would.
    uses = {use["path"]: use for path in paths if (use := _recipe_at(reader, tree, path, _ROWS_IN_LIST, wanted))}
    return {"zxid": zxid, "uses": [uses[path] for path in sorted(uses)]}


def _ephemeral_slices(tree: TreeAt, top: bytes, ephemerals: Mapping[int, Collection[bytes]]) -> Iterator[Rows]:
    """Yield the ephemerals below `top` in batches. The lists are copied, because the server changes them meanwhile."""
    prefix = top.rstrip(b"/") + b"/"
    for paths in batches(path for owned in list(ephemerals.values()) for path in list(owned)):
        yield [(path, record) for path in paths if path.startswith(prefix) and (record := tree.get(path)) is not None]


def _recipe_at(reader: UserView, tree: TreeAt, path: bytes, rows: int, wanted: Filter) -> dict[str, Any] | None:
    seen = _ReaderView(reader, tree)
    use = detection.detect(values.text(path), seen)
    if use is None:
        return None

    is_named = wanted.text in f"{use.path} {use.recipe}".lower()
    shown = use.participants[:rows] if is_named else use.participants
    is_running = tree.is_now and reader.trees.is_live  # Then the servers know the addresses, and otherwise the log.
    addresses = _past_addresses(reader, shown) if reader.sees_sessions and not is_running else {}
    if not is_named:
        known = wanted.addresses if is_running else addresses
        shown = [each for each in shown if wanted.text in _searched_text(each, known)][:rows]
        if not shown:
            return None
    is_service = use.participants[0].instance is not None
    knows_states = is_service or not seen.has_gaps  # A hidden participant may have been first in the queue.
    return {
        "path": use.path,
        "recipe": use.recipe,
        "style": use.style,
        "summary": use.summary if knows_states else "",
        "caption": use.caption if knows_states else "",
        "has_gaps": seen.has_gaps,
        "total": len(use.participants),
        "rows": [_row(each, addresses, knows_state=knows_states) for each in shown],
        "links_sessions": reader.sees_sessions,
    }


def _searched_text(each: Participant, addresses: Mapping[int, str]) -> str:
    if each.stat is None:
        return ""
    session_id = each.stat.ephemeral_owner
    return f"{each.name} {hex_text(session_id)} {addresses.get(session_id, '')}".lower()


def _past_addresses(reader: UserView, shown: Sequence[Participant]) -> dict[int, str]:
    """Return the address that each participant's session had when it joined.

    Only the log shortly before the first join and before the last join is searched, so addresses may be missing.
    """
    joined = {each.stat.ephemeral_owner: each.stat.czxid for each in shown if each.stat and each.stat.ephemeral_owner}
    if not joined:
        return {}
    source = reader.trees.source()
    origins = OriginNotes(joined)
    for zxid in sorted({min(joined.values()), max(joined.values())}):
        for segment in reversed(list(islice(source.segments_back(zxid), _SEGMENTS_FOR_ORIGINS))):
            source.follow(origins, segment)
    return {session: origin.address for session, zxid in joined.items() if (origin := origins.at(session, zxid))}


def _row(each: Participant, addresses: Mapping[int, str], *, knows_state: bool) -> dict[str, Any]:
    row: dict[str, Any] = {"path": each.path, "state": each.state if knows_state else "", "mode": each.mode}
    if each.stat is None:
        return row | {"is_closed": True}
    session_id = each.stat.ephemeral_owner
    return row | {
        "name": each.name,
        "session": hex_text(session_id) if session_id else "",
        "address": addresses.get(session_id, ""),
        "since_ms": each.stat.ctime_ms,
        "fence": str(each.stat.czxid),
        "details": each.details,
    }
