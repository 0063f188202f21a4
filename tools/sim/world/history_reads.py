"""Serves history reads in a simulated server, using the real `HistoryReader` on the run's recorded txns.

All servers apply the same txns, so they share one record. A reply is delayed until the server's next tick, so the
connection can close in the meantime.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterator
from typing import Final, NoReturn, cast

from tools.harness.checkers.history import RunHistory
from tools.harness.checkers.tree_states import TreeState, TreeStates
from tools.sim.world.disk import SimulatedDisk
from zkstore.errors import DamageError, StorageError
from zkstore.history import mirror_replay
from zkstore.history.access import HistoryAccess
from zkstore.history.files import HistoryFiles
from zkstore.model.acl import Acl
from zkstore.model.record import acl_of
from zkstore.protocol import segment as segments
from zkstore.protocol.segment import Segment
from zkstore.replica.mirrors import Gap, Piece
from zkstore.replica.replica import Replica
from zkstore.replica.waiting import HistoryRead
from zkstore.server.history.reader import HistoryQuery, HistoryReader, decode_query

_SEGMENT_TXNS: Final = 50


class SimulatedHistoryStore:
    """A `reader.HistoryStore` backed by the run's history. It builds past trees only on demand."""

    def __init__(self, history: RunHistory) -> None:
        self._history = history
        self._states: TreeStates | None = None
        self._learned = 0

    def source_up_to(self, end_zxid: int) -> NoReturn:
        """Fail, because simulated clients never ask how far back history reaches."""
        raise StorageError("the simulator does not track how far back history reaches")

    def view(self, zxid: int) -> TreeState:
        if self._states is None:
            self._states = TreeStates(self._history.base)
        for known, txn in self._history.txns[self._learned :]:
            self._states.learn(known, txn)
        self._learned = len(self._history.txns)
        return self._states.at(zxid)

    traced_view = view

    def check_intact(self, view: TreeState) -> None:
        pass

    def crc_at(self, view: TreeState) -> int:
        return 0

    def segments(self, after_zxid: int, end_zxid: int) -> Iterator[Segment]:
        txns = self._history.txns
        start = bisect_right(txns, after_zxid, key=lambda item: item[0])
        stop = bisect_right(txns, end_zxid, key=lambda item: item[0])
        while start < stop:
            first_zxid, end = txns[start][0], start + 1
            while end < min(stop, start + _SEGMENT_TXNS) and txns[end][0] == first_zxid + end - start:
                end += 1  # a segment never spans epochs
            found = [txn for _, txn in txns[start:end]]
            previous = txns[start - 1][0] if start else 0
            yield segments.encode(
                found, prev_zxid=previous, first_zxid=first_zxid, digest_zxid=previous, digest=0, prev_crc=0
            )
            start = end

    def close(self) -> None:
        pass


class SimulatedFiles:
    """The part of `HistoryFiles` and `AclHistory` that resuming a mirror needs, backed by a simulated log."""

    def __init__(self, disk: SimulatedDisk, history_store: SimulatedHistoryStore) -> None:
        self._disk = disk
        self._history_store = history_store

    def next_piece(self, gap: Gap, replica: Replica) -> Piece | None:
        """Return the first part of what a mirror has missed, or None if the log cannot provide it."""
        access = HistoryAccess(gap.identities, replica.settings.skip_acl, replica.settings.sasl_any_user)
        try:
            return mirror_replay.next_piece(
                cast("HistoryFiles", self),
                cast("mirror_replay.AclHistory", self),
                gap,
                access,
                replica.tree.records.get,
            )
        except StorageError, DamageError:
            return None

    def segments(self, after_zxid: int, end_zxid: int) -> list[Segment]:
        """See `HistoryFiles`."""
        return [segment for segment in self._disk.log.read_some(after_zxid) if segment.last_zxid <= end_zxid]

    def acl_before(self, gap: Gap, today: object, may_read: object, path: bytes) -> tuple[Acl, ...]:
        """See `AclHistory`."""
        record = self._history_store.view(gap.after_zxid).get(path)
        assert record is not None, "only the ACLs of znodes that were there are asked for"
        return acl_of(record)


class HistoryReadQueue:
    """One server process's pending history reads."""

    def __init__(self, replica: Replica, history_store: SimulatedHistoryStore) -> None:
        self._reader = HistoryReader(history_store, lambda: replica.tree)
        self._waiting: deque[tuple[HistoryRead, HistoryQuery]] = deque()
        replica.read_history = lambda read: self._waiting.append((read, decode_query(replica, read)))

    def tick(self) -> None:
        """Reply to all pending reads. Their connections then have output to flush."""
        while self._waiting:
            read, query = self._waiting.popleft()
            if read.is_wanted:
                read.reply(*self._reader.execute(query))
