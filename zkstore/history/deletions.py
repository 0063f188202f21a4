"""Finds deleted znodes in the log, and groups them by subtree.

A subtree is deleted bottom-up, with up to one txn per znode. A znode deleted within a minute of its parent is grouped
with the parent, and so are all that one session deleted without a minute's pause. A znode deleted before something else
was created in that subtree is not, because the two never existed together. A new value separates them too, so that the
subtree comes back with it, unless somebody else wrote that value in the middle of one session's deletes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from zkstore.model.paths import ancestors, is_at_or_below, parent_of, text_of
from zkstore.model.record import is_stored_only
from zkstore.model.txns import CreateTxn, DeleteTxn, SetAclTxn, SetDataTxn, Txn, parts_of
from zkstore.offline.inspection.source_info import SourceInfo

_WINDOW_MS: Final = 60_000
_HELD_TXNS_MAX: Final = 4096


class TxnLog(Protocol):
    """A part of `offline.inspection.source.Source`, which a server can provide over the network too."""

    info: SourceInfo

    def txns(self, after_zxid: int, up_to_zxid: int, *, containing: bytes | None = None) -> Iterator[tuple[int, Txn]]:
        """Yield at least these txns, as far as they are known. Segments without `containing` are skipped."""


class Writes(NamedTuple):
    """A txn without its values. Each part has its type, its path, and whether it creates an ephemeral."""

    zxid: int
    time_ms: int
    session_id: int
    parts: list[tuple[type[Txn], bytes, bool]]


def writes_of(zxid: int, txn: Txn, below: bytes) -> Writes:
    """Return what a txn did at or below a path. The end of a session does not count."""
    parts: list[tuple[type[Txn], bytes, bool]] = [
        (type(part), part.path, isinstance(part, CreateTxn) and part.owner != 0 and not is_stored_only(part.owner))
        for part in parts_of(txn)
        if isinstance(part, CreateTxn | DeleteTxn | SetDataTxn | SetAclTxn) and is_at_or_below(part.path, below)
    ]
    return Writes(zxid, txn.time_ms, txn.session_id, parts)


@dataclass(slots=True)
class Deletion:
    """A subtree whose top was deleted at `zxid`. `znodes` has the zxid of each deletion, without known ephemerals."""

    path: bytes
    zxid: int
    time_ms: int
    session_id: int
    began_ms: int = 0
    znodes: dict[bytes, int] = field(default_factory=dict)
    is_closed: bool = False
    is_closed_to_others: bool = False

    @property
    def whole_zxid(self) -> int:
        """The last zxid at which the subtree was whole."""
        return min(self.znodes.values()) - 1

    def warning_for(self, zxid: int) -> str:
        """Say that the tree at `zxid` lacks a part of the subtree."""
        count = sum(each <= zxid for each in self.znodes.values())
        lost = f"{count:,} of its {len(self.znodes):,} znodes"
        return f"at {zxid:#x}, {text_of(self.path)} was being deleted, and had already lost {lost}"


class Deletions:
    """Collects deleted znodes, except those that `exist`, from txns that come newest first.

    Attributes:
        found: the subtrees, newest first. Those without znodes have turned out to be ephemeral, or never visible.
        paths: for each deleted znode, its subtree and the time of its last deletion.
    """

    def __init__(self, exist: Callable[[bytes], object]) -> None:
        self._exist = exist
        self.found: deque[Deletion] = deque()
        self.paths: dict[bytes, tuple[Deletion, int]] = {}
        self._created: set[bytes] = set()

    def add(self, txn: Writes) -> None:
        """Take the next older txn."""
        for kind, path, is_ephemeral in reversed(txn.parts):
            if kind is DeleteTxn:
                if path not in self.paths and not self._exist(path):
                    self._on_delete(txn, path)
                continue
            if kind is CreateTxn and path in self.paths and path not in self._created:
                self._created.add(path)
                if is_ephemeral or self.paths[path][0].znodes[path] == txn.zxid:
                    del self.paths[path][0].znodes[path]
                    continue
            for above in () if is_ephemeral else (path, *ancestors(path)):
                if above in self.paths and (group := self.paths[above][0]).path == above:
                    group.is_closed_to_others = True
                    group.is_closed |= kind is CreateTxn or txn.session_id == group.session_id

    def _on_delete(self, txn: Writes, path: bytes) -> None:
        group, since_ms = self.paths.get(parent_of(path), (None, 0))
        if group is not None and group.session_id == txn.session_id:
            since_ms = group.began_ms
        elif group is not None and group.is_closed_to_others:
            group = None
        if group is None or group.is_closed or abs(since_ms - txn.time_ms) > _WINDOW_MS:
            self.found.append(group := Deletion(path, txn.zxid, txn.time_ms, txn.session_id))
        group.began_ms, group.znodes[path] = txn.time_ms, txn.zxid
        self.paths[path] = group, txn.time_ms


def newest_first(log: TxnLog, below: bytes, zxid: int, exist: Callable[[bytes], object]) -> Iterator[Deletion]:
    """Yield the subtrees that were deleted up to `zxid`. This reads back only as far as it must to complete each."""
    deletions = Deletions(exist)
    found = deletions.found
    for txn in _backwards(log, below, zxid):
        deletions.add(txn)
        while found and (not found[0].znodes or found[0].began_ms - txn.time_ms > _WINDOW_MS):
            found[0].is_closed = True  # Clocks can go back.
            if (deletion := found.popleft()).znodes:
                yield deletion
    yield from (each for each in found if each.znodes)


def under_way(log: TxnLog, top: bytes, zxid: int) -> Deletion | None:
    """Return the deletion of `top` if it had begun at `zxid`, so that the tree there lacks a part of the subtree."""
    known = len(damage := log.info.report.damage)
    deletion = _under_way(log, top, zxid)
    del damage[known:]  # The caller's tree does not rest on the txns that were searched.
    return deletion


def _under_way(log: TxnLog, top: bytes, zxid: int) -> Deletion | None:
    last_ms, ephemerals = 0, set[bytes]()
    for txn in (writes_of(at, each, top) for at, each in log.txns(zxid, log.info.end.zxid) if at > zxid):
        if txn.time_ms - (last_ms := last_ms or txn.time_ms) > _WINDOW_MS:
            break
        for kind, path, is_ephemeral in txn.parts:
            if kind is CreateTxn and not is_ephemeral:
                return None
            if kind is DeleteTxn and path == top:
                deletion = next(newest_first(log, top, txn.zxid, lambda _: False), None)
                return deletion if deletion and deletion.path == top and deletion.whole_zxid < zxid else None
            if kind is CreateTxn:
                ephemerals.add(path)
            elif kind is DeleteTxn and path in ephemerals:  # A busy lock must not prolong the search for ever.
                ephemerals.remove(path)
            elif kind is DeleteTxn:
                last_ms = txn.time_ms
    return None


def _backwards(log: TxnLog, below: bytes, zxid: int) -> Iterator[Writes]:
    """Yield the txns up to `zxid`, newest first. The log is read forwards, so this goes back in steps."""
    span = _HELD_TXNS_MAX
    while zxid > log.info.start.zxid:
        after_zxid = max(log.info.start.zxid, zxid - span)
        txns = log.txns(after_zxid, zxid)
        held = deque((writes_of(at, txn, below) for at, txn in txns if after_zxid < at <= zxid), _HELD_TXNS_MAX)
        yield from reversed(held)
        # Steps grow over the gap between two epochs, so the last of them can be far too long.
        zxid, span = (held[0].zxid - 1, _HELD_TXNS_MAX) if len(held) == _HELD_TXNS_MAX else (after_zxid, 2 * span)
