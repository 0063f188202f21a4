"""The slow log: the requests that took longer than a threshold, and where their time went.

    turn     the request waited for its turn, the whole server stalled, or the request itself took long to execute
    disk     the oldest uncommitted segment was not on this server's disk yet
    quorum   the rest of a write's or a sync's time: it waited for other servers
    socket   replies waited because the client's socket was full

A quick request leaves no trace. Only the spans in which the disk or the whole server held everybody up are kept, and a
slow request is compared with those afterwards. The reads that wait behind a slow write are not listed themselves.
"""

from collections import deque
from typing import Final, NamedTuple, final

from zkstore.model.txns import paths_of
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import WRITES, Opcode
from zkstore.replica.connection import ClientConnection
from zkstore.replica.load.patterns import shortened
from zkstore.replica.load.sampling import Part, operation_name, parts_of
from zkstore.replica.load.tables import Client
from zkstore.replica.proposal import OPERATION_BYTES, Proposal
from zkstore.replica.waiting import NEVER_MS

CAUSES: Final = ("turn", "disk", "quorum", "socket")
LATEST_MAX: Final = 128
# When everything is slow, describing each request would make it worse, and one client would fill the log.
PER_SECOND_MAX: Final = 50
PER_CLIENT_MAX: Final = 5

_MULTI_HEADER_BYTES: Final = 9
_SPANS_MAX: Final = 1_024
_TICK_MS_MAX: Final = 150  # A longer gap between two ticks counts as a stall of the server.


class SlowRequest(NamedTuple):
    """A slow request.

    `size` is the size of the request, or of the unsent replies. `waits_ms` has one duration for each of `CAUSES`.
    """

    time_ms: int
    client: Client
    operation: str
    path: bytes
    size: int
    waits_ms: tuple[int, ...]

    @property
    def duration_ms(self) -> int:
        """How long it took."""
        return sum(self.waits_ms)

    @property
    def cause(self) -> str:
        """Where most of its time went."""
        return CAUSES[self.waits_ms.index(max(self.waits_ms))]


@compiled
@final
class SlowLog:
    """One server's slow log. It is off until `enable`. Callers compare with `threshold_ms` before they add a request.

    Attributes:
        latest: the newest entries, oldest first.
        unread: the entries since `tick` last returned them.
        count: all slow requests, including those that got no entry.
    """

    __slots__ = (
        "_admitted", "_disk_spans", "_has_peers", "_logged_zxid", "_progress_ms", "_second", "_slowest_ms", "_stalls",
        "_ticked_ms", "_to_wall_ms", "count", "latest", "threshold_ms", "unread",
    )  # fmt: skip

    def __init__(self) -> None:
        self.threshold_ms: i64 = NEVER_MS
        self.latest: deque[SlowRequest] = deque(maxlen=LATEST_MAX)
        self.unread: deque[SlowRequest] = deque(maxlen=LATEST_MAX)
        self.count = 0
        self._has_peers = False
        self._disk_spans: deque[tuple[int, int]] = deque(maxlen=_SPANS_MAX)
        self._stalls: deque[tuple[int, int]] = deque(maxlen=_SPANS_MAX)
        self._progress_ms: i64 = 0
        self._logged_zxid: i64 = 0
        self._ticked_ms = NEVER_MS
        self._to_wall_ms = self._second = self._slowest_ms = 0
        self._admitted: list[int] = []  # The session of each entry of this second.

    def enable(self, threshold_ms: int, *, has_peers: bool) -> None:
        """Set the threshold; 0 means none. A server without peers never waits for a quorum."""
        self.threshold_ms = threshold_ms or NEVER_MS
        self._has_peers = has_peers

    # --- the spans --------------------------------------------------------------------------------

    def tick(self, now_ms: int, time_ms: int) -> list[SlowRequest]:
        """Note that the server runs, and return the new entries."""
        if now_ms - self._ticked_ms > _TICK_MS_MAX:
            self._stalls.append((self._ticked_ms + _TICK_MS_MAX, now_ms))
        self._ticked_ms = now_ms
        self._to_wall_ms = time_ms - now_ms
        entries = list(self.unread)
        self.unread.clear()
        return entries

    def skip_ticks(self, until_ms: int) -> None:
        """Note that the server will sleep until `until_ms`, so that the gap does not count as a stall."""
        self._ticked_ms = until_ms

    @compiled
    def on_progress(self, oldest_zxid: i64, now_ms: i64) -> None:
        """Call this before a segment is queued or committed.

        `oldest_zxid` is the last zxid of the oldest uncommitted segment, or 0 if all segments are committed.
        """
        if oldest_zxid > self._logged_zxid and now_ms > self._progress_ms:
            self._disk_spans.append((self._progress_ms, now_ms))
        self._progress_ms = now_ms

    @compiled
    def on_logged(self, zxid: i64, oldest_zxid: i64, now_ms: i64) -> None:
        """Note that the disk has all segments up to `zxid`."""
        self.on_progress(oldest_zxid, now_ms)
        self._logged_zxid = zxid

    # --- slow requests ----------------------------------------------------------------------------

    def add_write(self, connection: ClientConnection, proposal: Proposal, now_ms: int) -> None:
        """Add a write that has just been committed. A multi is listed with its first path."""
        if self._admits(connection, now_ms - proposal.started_ms + proposal.queued_ms, now_ms):
            paths = paths_of(proposal.txn)
            part = Part(operation_name(proposal.opcode), shortened(paths[0]) if paths else requested_path(proposal))
            turn_ms, disk_ms, quorum_ms = self._divide(proposal.started_ms, now_ms)
            # `proposal.size` includes an overhead in memory for each operation, which is no part of the request.
            size = max(0, proposal.size - OPERATION_BYTES * len(proposal.operations))
            self._add(connection, part, size, (turn_ms + proposal.queued_ms, disk_ms, quorum_ms, 0), now_ms)

    def add_sync(self, connection: ClientConnection, body: bytes, started_ms: int, now_ms: int) -> None:
        """Add a sync that has nothing left to wait for."""
        if self._admits(connection, now_ms - started_ms, now_ms):
            (part,) = parts_of(Opcode.SYNC, Reader(body))
            self._add(connection, part, len(body), (*self._divide(started_ms, now_ms), 0), now_ms)

    def add_read(self, connection: ClientConnection, frame: bytes, started_ms: int, begun_ms: int, now_ms: int) -> None:
        """Add a slow read.

        From `started_ms` to `begun_ms`, the read waited for its client's earlier writes. The time after `begun_ms` is
        attributed to the cause "turn".
        """
        if self._admits(connection, now_ms - started_ms, now_ms):
            turn_ms, disk_ms, quorum_ms = self._divide(started_ms, begun_ms)
            part, size = describe(connection, frame)
            self._add(connection, part, size, (turn_ms + now_ms - begun_ms, disk_ms, quorum_ms, 0), now_ms)

    def add_queued(self, connection: ClientConnection, frame: bytes, queued_ms: int, now_ms: int) -> None:
        """Add the request at the start of `frame`, which has waited for its turn. A write is added when it commits."""
        if connection.opcode_at(frame, 0) not in WRITES:
            self.add_read(connection, frame, queued_ms, queued_ms, now_ms)

    def add_long_step(self, connection: ClientConnection, part: Part, size: int, work_ms: int, now_ms: int) -> None:
        """Add a request whose work was done in one step, during which the replica's clock stood still."""
        if self._admits(connection, work_ms, now_ms):
            self._add(connection, part, size, (work_ms, 0, 0, 0), now_ms)

    def add_unsent(self, connection: ClientConnection, size: int, duration_ms: int, now_ms: int) -> None:
        """Add `size` bytes of output that have waited for the client to read.

        The entry names the client's last large request. If there is none, it names events, or else the last operation.
        """
        if self._admits(connection, duration_ms, now_ms):
            stats = connection.stats
            part = Part(operation_name(Opcode.NOTIFICATION if stats.events else stats.last_opcode), b"")
            if stats.last_request:
                part, _ = describe(connection, stats.last_request)
            self._add(connection, part, size, (0, 0, 0, duration_ms), now_ms)

    def _admits(self, connection: ClientConnection, duration_ms: int, now_ms: int) -> bool:
        """Count a slow request, and return whether it gets an entry.

        Beyond the limits for one second, it gets an entry only if it took over twice as long as that second's slowest.
        """
        self.count += 1
        if now_ms // 1000 != self._second:
            self._second = now_ms // 1000
            self._admitted = []
            self._slowest_ms = 0
        admitted = self._admitted
        is_full = len(admitted) >= PER_SECOND_MAX or admitted.count(connection.session_id) >= PER_CLIENT_MAX
        if is_full and duration_ms <= 2 * self._slowest_ms:
            return False
        admitted.append(connection.session_id)
        self._slowest_ms = max(self._slowest_ms, duration_ms)
        return True

    def _divide(self, begin_ms: int, end_ms: int) -> tuple[int, int, int]:
        """Divide the wait for a commit among the turn, the disk and the quorum."""
        # A stall that no tick has ended yet is not in `_stalls`.
        late_ms = max(0, end_ms - max(begin_ms, self._ticked_ms + _TICK_MS_MAX))
        turn_ms = _overlap_ms(self._stalls, begin_ms, end_ms) + late_ms
        disk_ms = min(_overlap_ms(self._disk_spans, begin_ms, end_ms), end_ms - begin_ms - turn_ms)
        rest_ms = end_ms - begin_ms - turn_ms - disk_ms
        return (turn_ms, disk_ms, rest_ms) if self._has_peers else (turn_ms + rest_ms, disk_ms, 0)

    def _add(self, connection: ClientConnection, part: Part, size: int, waits_ms: tuple[int, ...], now_ms: int) -> None:
        entry = SlowRequest(now_ms + self._to_wall_ms, Client.of(connection), part.operation, part.path, size, waits_ms)
        self.latest.append(entry)
        self.unread.append(entry)


def describe(connection: ClientConnection, frame: bytes) -> tuple[Part, int]:
    """Return the operation, the first path and the size of the request at the start of `frame`, which may be cut."""
    opcode = connection.opcode_at(frame, 0)
    size = int.from_bytes(frame[:4])
    # The body follows the frame's 4-byte length, the xid and the 4-byte opcode.
    first = parts_of(opcode, Reader(frame, 8 + connection.xid_bytes, min(len(frame), 4 + size)))[0]
    return Part(operation_name(opcode), first.path), size


def requested_path(proposal: Proposal) -> bytes:
    """Return the first path in the request of a failed write, whose txn has no path.

    Every operation starts with its path, so it can be parsed as a delete.
    """
    start = _MULTI_HEADER_BYTES if proposal.opcode == Opcode.MULTI else 0
    return parts_of(Opcode.DELETE, Reader(proposal.request, start))[0].path


def _overlap_ms(spans: deque[tuple[int, int]], begin_ms: int, end_ms: int) -> int:
    total_ms = 0
    for first_ms, last_ms in reversed(spans):
        if last_ms <= begin_ms:
            break
        total_ms += max(0, min(last_ms, end_ms) - max(first_ms, begin_ms))
    return total_ms


use_compiled(__name__)
