"""Scans of the log: forwards, as the events that a recursive watch would have received, or backwards, as txns.

`HistoryAccess.may_see_event` decides what a caller may learn. It needs the ACLs at each txn, and building the tree for
every zxid would be far too slow. So the two event filters track the ACLs during the scan.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property, partial
from typing import Final

from zkstore.errors import StorageError
from zkstore.history.access import HistoryAccess
from zkstore.history.past import History
from zkstore.history.tree_at import RecordOf
from zkstore.history.trees import TreeHistory
from zkstore.model import txns
from zkstore.model import zxid as zxids
from zkstore.model.acl import Acl
from zkstore.model.paths import CONFIG, is_at_or_below
from zkstore.model.record import acl_of
from zkstore.model.watches import EventType
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.txn_listing import acl_set_by
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment

type Event = tuple[int, int, int, bytes]
"""(zxid, time in ms, event type, path)"""

EVENT_TYPES: Final[dict[type[txns.Txn], EventType]] = {
    txns.CreateTxn: EventType.NODE_CREATED,
    txns.SetDataTxn: EventType.NODE_DATA_CHANGED,
    txns.ReconfigTxn: EventType.NODE_DATA_CHANGED,
    txns.DeleteTxn: EventType.NODE_DELETED,
    txns.CloseSessionTxn: EventType.NODE_DELETED,
}

_DENY_ALL: Final = (Acl(perms=0, scheme="world", id="anyone"),)  # Stands in for an unknown ACL, and grants nothing.
_SCAN_BYTES_MAX: Final = 16 << 20  # Bounds how much log one request scans.
_EVENT_BYTES: Final = 24  # The estimated size of an event, excluding its path.


def touched(txn: txns.Txn, top: bytes) -> list[tuple[txns.Txn, bytes]]:
    """Return (part of the txn, path) for each znode at or below `top` that the txn changes, in order."""
    return [(part, path) for part in txns.parts_of(txn) for path in txns.paths_of(part) if is_at_or_below(path, top)]


def touched_paths(source: History, top: bytes, after_zxid: int, end_zxid: int) -> set[bytes]:
    """Return the paths at or below `top` that changed between two zxids."""
    return {
        path for _, txn in source.txns(after_zxid, end_zxid) for path in txns.paths_of(txn) if is_at_or_below(path, top)
    }


def visible_changes(
    zxid: int, changes: list[tuple[txns.Txn, bytes]], event_filter: ForwardEventFilter | BackwardEventFilter | None
) -> list[tuple[txns.Txn, bytes]]:
    """Filter the result of `touched` down to the changes that a caller may see.

    For the super user, `event_filter` is None.
    """
    if event_filter is None or not changes:
        return changes
    if len(changes) == 1:
        ((_, path),) = changes
        return changes if event_filter.is_visible(zxid, path) else []
    # Changes that precede a create in the same txn belong to an earlier znode with that path.
    created_at = {path: index for index, (part, path) in enumerate(changes) if isinstance(part, txns.CreateTxn)}
    changed_paths = {path for _, path in changes}
    visible_paths = {path for path in changed_paths if event_filter.is_visible(zxid, path)}
    return [
        (part, path)
        for index, (part, path) in enumerate(changes)
        if path in visible_paths and index >= created_at.get(path, 0)
    ]


# --- forwards -----------------------------------------------------------------------------------------


class ForwardEventFilter:
    """Decides which events at and below `top` a caller may see. `before` reads the tree at the start of the scan."""

    def __init__(self, access: HistoryAccess, top: bytes, current_of: RecordOf, before: RecordOf) -> None:
        self._access = access
        self._top = top
        self._current_of = current_of
        self._before = before
        self._acls: dict[bytes, tuple[Acl, ...]] = {}

    def advance(self, txn: txns.Txn) -> None:
        """Record the ACLs that the next txn sets."""
        for part in txns.parts_of(txn):
            if isinstance(part, txns.CreateTxn | txns.SetAclTxn):
                self._acls[part.path] = acl_set_by(part)

    def is_visible(self, zxid: int, path: bytes) -> bool:
        """Return whether the caller may learn that the current txn changed a znode."""
        return self._access.may_see_event(zxid, path, self._top, self._current_of, self._past_acl)

    def _past_acl(self, path: bytes) -> tuple[Acl, ...]:
        if path not in self._acls:
            before = self._before(path)
            self._acls[path] = _DENY_ALL if before is None else acl_of(before)
        return self._acls[path]


def events(
    segments: Iterable[Segment],
    after_zxid: int,
    end_zxid: int,
    top: bytes,
    event_filter: ForwardEventFilter | None,
    reply_bytes_max: int,
) -> tuple[list[Event], int, int]:
    """List the events at or below `top` after `after_zxid`, without splitting a txn.

    Return the events, the zxid up to which they are complete, and `end_zxid`.
    """
    listed: list[Event] = []
    size = scanned = 0
    for segment in segments:
        scanned += len(segment.data)
        # A segment that lacks the bytes of `top` is not decoded, but it still counts as scanned. Otherwise the point at
        # which a response ends would reveal whether hidden znodes contain those bytes.
        # A reconfig txn changes /zookeeper/config without naming it, so for that znode all segments are decoded.
        may_concern = top in segment.data or is_at_or_below(CONFIG, top)
        decoded = segments_.txns(segment) if may_concern else ()
        for zxid, txn in enumerate(decoded, segment.first_zxid):
            if not after_zxid < zxid <= end_zxid:
                continue
            if event_filter is not None:
                event_filter.advance(txn)
            watched = [(part, path) for part, path in touched(txn, top) if type(part) in EVENT_TYPES]
            for part, path in visible_changes(zxid, watched, event_filter):
                listed.append((zxid, txn.time_ms, EVENT_TYPES[type(part)], path))
                size += len(path) + _EVENT_BYTES
            if size > reply_bytes_max:
                return listed, zxid, end_zxid
        if scanned > _SCAN_BYTES_MAX:
            return listed, min(segment.last_zxid, end_zxid), end_zxid
    return listed, max(after_zxid, end_zxid), end_zxid


# --- backwards ----------------------------------------------------------------------------------------


class BackwardScan:
    """Iterates over at most `txns_max` txns before the zxid `before`, newest first. "" stands for the log's end.

    Attributes:
        last: the zxid of the txn that was yielded last.
    """

    def __init__(self, trees: TreeHistory, before: str, txns_max: int) -> None:
        self._source = trees.source()
        self._origins = trees.origins
        self._end = trees.end_zxid if not before else trees.resolve(before) - 1
        self._txns_max = txns_max
        self._scanned_segments: list[Segment] = []
        self.last = self._end + 1

    def __iter__(self) -> Iterator[tuple[int, txns.Txn]]:
        count = 0
        for segment in self._source.segments_back(self._end):
            self._scanned_segments.append(segment)
            for zxid, txn in reversed(list(enumerate(segments_.txns(segment), segment.first_zxid))):
                if zxid <= self._end:
                    self.last = zxid
                    yield zxid, txn
                    count += 1
                    if count == self._txns_max:
                        return

    def skip(self) -> None:
        """Go back as far as iterating would, without decoding the txns."""
        left = self._txns_max
        for segment in self._source.segments_back(self._end):
            self._scanned_segments.append(segment)
            next_zxid = min(segment.last_zxid, self._end) + 1
            self.last = max(segment.first_zxid, next_zxid - left)
            left -= next_zxid - self.last
            if not left:
                return

    @property
    def is_exhausted(self) -> bool:
        """Whether the log has no txn before `last`."""
        return self.last <= self._source.info.start.zxid + 1 or self.last > self._end

    def origins(self, session_ids: set[int]) -> OriginNotes:
        """Return where these sessions wrote from, using the origin records of the scanned and some older segments."""
        if not session_ids:
            return OriginNotes(wanted=())
        return self._origins.find(self._source, self._scanned_segments, session_ids)


class BackwardEventFilter:
    """Decides which events at and below `top` a caller may see, in a backward scan that starts at `end_zxid`."""

    def __init__(self, access: HistoryAccess, top: bytes, trees: TreeHistory, end_zxid: int) -> None:
        self._access = access
        self._top = top
        self._trees = trees
        self._end_zxid = end_zxid
        self._passed_paths: set[bytes] = set()  # the paths of the setACLs that the scan has stepped back over
        self._acls: dict[bytes, tuple[Acl, ...]] = {}

    def step_back(self, txn: txns.Txn) -> None:
        """Step back over the current txn, and discard the ACLs that it set."""
        for part in txns.parts_of(txn):
            if isinstance(part, txns.SetAclTxn):
                self._acls.pop(part.path, None)
                self._passed_paths.add(part.path)

    def is_visible(self, zxid: int, path: bytes) -> bool:
        """Return whether the caller may learn that the current txn changed a znode."""
        past_acl = partial(self._past_acl, zxid)
        return self._access.may_see_event(zxid, path, self._top, self._trees.current_record, past_acl)

    def _past_acl(self, zxid: int, path: bytes) -> tuple[Acl, ...] | None:
        """Return a znode's ACL at `zxid`, or None if no later txn has set it."""
        if path not in self._passed_paths and path not in self._acls_set_later:
            return None
        if path not in self._acls:
            past_record = None
            with suppress(StorageError):  # The log may reach further back than the oldest available tree.
                past_record = self._trees.partial_at(zxids.text(zxid)).get(path)
            self._acls[path] = _DENY_ALL if past_record is None else acl_of(past_record)
        return self._acls[path]

    @cached_property
    def _acls_set_later(self) -> set[bytes]:
        newer = self._trees.source().txns(self._end_zxid, self._trees.end_zxid)
        return {part.path for _, txn in newer for part in txns.parts_of(txn) if isinstance(part, txns.SetAclTxn)}
