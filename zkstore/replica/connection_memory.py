"""Accounts for the memory of all client connections, and enforces a limit on the total.

A connection holds partly received requests, queued requests, unsent replies and events, identities, watches and
mirrors. `_measure` adds these up. Single allocations and frees are not tracked, because such counts could drift.
Instead, a connection is measured again whenever it has grown by an eighth, and all are measured again before any is
penalized.

    near the limit    the largest connections are refused further watches, mirrors and long replies
    at the limit      the largest connection is closed, but its session survives

Watches that a reconnecting client restores raise the limit while it stays connected, because the remaining servers have
to take the clients of a server that has failed. Output that many connections share counts once.

A client that holds little memory is always served. The tree is not counted here; see `leading.reserve`.
"""

from collections import Counter, defaultdict
from operator import attrgetter
from typing import Final, Protocol, final

from zkstore import limits
from zkstore.model.watches import Watches
from zkstore.native import compiled, use_compiled
from zkstore.replica.client_log import ClientLog
from zkstore.replica.connection import ClientConnection
from zkstore.replica.mirrors import Mirrors

_UNCOUNTED_BYTES: Final = 4 << 10  # A connection may grow by this much without being measured.
_SMALL_CONNECTION_BYTES: Final = 16 << 10  # A connection that stays below this is never refused memory.
_SLACK_PARTS: Final = 8  # A connection is measured again when it has grown by one part in this many.
_FRAME_BYTES: Final = 48  # Python's overhead for each queued frame.
_REFERENCE_BYTES: Final = 9  # The part of that overhead which a shared frame has in every queue.
_IDENTITY_BYTES: Final = 128  # Python's overhead for each identity.
_LONG_BYTES: Final = 64 << 10  # A reply above this size is refused only after all connections are measured again.
_FEW_FRAMES: Final = 64  # An output queue is inspected frame by frame up to this length.
_INSPECTED_BYTES: Final = 4 << 10  # One more frame is allowed for every 4 KiB in the queue.
# Limits how often all connections are measured, so that this takes at most about 5% of the time.
_MEASUREMENTS_PER_MS: Final = 20
_FRAMES_PER_MEASUREMENT: Final = 32
_OUT: Final = attrgetter("out")
_OUT_BYTES: Final = attrgetter("out_bytes")


class MemoryHost(Protocol):
    """The part of `ReplicaState` that this module needs."""

    now_ms: int
    frame_bytes_max: int
    watches: Watches[ClientConnection]
    mirrors: Mirrors
    client_log: ClientLog

    def notice(self, text: str) -> None:
        """Queue a message for the server's log."""


@compiled
@final
class ConnectionMemory:
    """Tracks the memory of one server's connections, from accept until the socket is closed.

    Attributes:
        bytes_max: the limit for all connections together, or None until the server has called `set_limit`.
        room_bytes: how far the tree may still grow, as of the last `set_limit`.
        lent_bytes: the memory reserved by HTTP requests, which closing a connection cannot free.
        refused_watches, refused_ms: how often a watch or a mirror did not fit, and when that last happened.
        counted_bytes: an upper bound on what connections hold, because some of it may have been freed.
    """

    __slots__ = (
        "_counted", "_fitting_bytes", "_fixed_bytes", "_is_sharing", "_largest_bytes", "_lasting_bytes_max",
        "_least_bytes", "_margin_bytes", "_recount_due_ms", "_replica", "_restored",
        "_restored_bytes", "_share_bytes", "bytes_max", "counted_bytes", "lent_bytes", "refused_ms", "refused_watches",
        "room_bytes",
    )  # fmt: skip

    def __init__(self, replica: MemoryHost) -> None:
        self.bytes_max: int | None = None
        self.counted_bytes = 0
        self.lent_bytes = 0
        self.room_bytes = 0
        self.refused_watches = 0
        self.refused_ms = 0
        self._replica = replica

        self._counted: dict[ClientConnection, int] = {}
        self._fixed_bytes = 0  # What all connections take while they are idle.
        self._largest_bytes = 0
        self._is_sharing = False  # Whether the last recount found frames that are queued more than once.
        self._recount_due_ms = 0

        self._least_bytes = 0  # The limit never falls below this.
        self._share_bytes = 0  # The usual limit: the connections' share of the server's memory.
        self._fitting_bytes = 0  # The most that fits beside the tree.
        self._lasting_bytes_max = 0  # The lower limit for watches and mirrors.
        self._margin_bytes = 0  # How far below the limit the total is brought when connections are closed.
        self._restored: dict[ClientConnection, int] = {}  # The memory of each connection's restored watches.
        self._restored_bytes = 0

    def set_limit(self, server_bytes_max: int, room_bytes: int) -> None:
        """Derive the connections' limit from the server's memory limit.

        `room_bytes` is how far the tree may still grow, and can be negative.
        """
        self.room_bytes = room_bytes
        self._least_bytes = guaranteed_bytes(server_bytes_max)
        self._share_bytes = server_bytes_max // limits.CONNECTIONS_PARTS_MIN
        self._margin_bytes = self._least_bytes // _SLACK_PARTS
        room_bytes -= self.lent_bytes
        is_tight = room_bytes < self._allowed_bytes()
        if self.bytes_max is None or ((is_tight or self._is_sharing) and self._is_recount_due()):
            # A shared frame is counted for only one connection, which may have sent it by now.
            self._recount(is_exact=self._is_sharing)
        self._fitting_bytes = self.counted_bytes + max(0, room_bytes + self._least_bytes)
        self._derive_limits()

    def _allowed_bytes(self) -> int:
        """Return the usual limit plus the memory of restored watches, which can at most double it."""
        return self._share_bytes + min(self._share_bytes, self._restored_bytes)

    def _derive_limits(self) -> None:
        self.bytes_max = max(self._least_bytes, min(self._allowed_bytes(), self._fitting_bytes))
        # Watches and mirrors are long-lived, so their limit is lower. They must leave room for replies and for the
        # tree.
        self._lasting_bytes_max = max(self.bytes_max // 2, self.bytes_max - self._least_bytes - 2 * self._margin_bytes)

    def allow_restored(self, connection: ClientConnection, size: int) -> None:
        """Raise the limit for watches that a client is about to restore, until that client disconnects."""
        if self.bytes_max is not None and connection in self._counted:
            self._restored[connection] = self._restored.get(connection, 0) + size
            self._restored_bytes += size
            self._derive_limits()

    @compiled
    def refusal_reason(self, fixed_bytes: int) -> str | None:
        """Return why a new connection that needs `fixed_bytes` while idle does not fit, or None if it does."""
        if self.bytes_max is None or self._fixed_bytes + fixed_bytes <= self._lasting_bytes_max:
            return None
        return "the server has no memory for more connections; raise its limit (memoryBytesMax, or the container's)"

    @compiled
    def add(self, connection: ClientConnection) -> None:
        """Start tracking a new connection."""
        self._counted[connection] = 0
        self._fixed_bytes += connection.fixed_bytes
        self._update(connection, 0)

    @compiled
    def remove(self, connection: ClientConnection) -> None:
        """Stop tracking a connection whose socket is closed."""
        if connection in self._counted:
            self.counted_bytes -= self._counted.pop(connection)
            self._fixed_bytes -= connection.fixed_bytes
            if connection in self._restored:
                self._restored_bytes -= self._restored.pop(connection)

    def has_spare(self) -> bool:
        """Return whether connections hold so little that reading ahead takes no memory from watches or replies."""
        if self.bytes_max is None:
            return True
        if self.counted_bytes > self._lasting_bytes_max // 2 and self._is_recount_due():
            self._recount()
        return self.counted_bytes <= self._lasting_bytes_max // 2

    def reserve_for_http(self, size: int) -> bool:
        """Reserve memory for an HTTP request until `release_for_http`. Return False if there is not enough."""
        if self.bytes_max is not None:
            if self.counted_bytes + self.lent_bytes + size > self.bytes_max and self._is_recount_due():
                self._recount()
            if self.lent_bytes + size > min(self._lasting_bytes_max, self.bytes_max - self.counted_bytes):
                return False
        self.lent_bytes += size
        return True

    def release_for_http(self, size: int) -> None:
        """Release memory that was reserved for an HTTP request."""
        self.lent_bytes -= size

    @property
    def unsent_bytes_max(self) -> int:
        """The hard limit on a connection's unsent output. Above it, the client is assumed not to be reading."""
        return max(limits.UNSENT_BYTES_MAX, 2 * self._replica.frame_bytes_max)

    @compiled
    def update(self, connection: ClientConnection) -> None:
        """Measure a connection that has grown. This may close any connection, including this one."""
        self._update(connection, 0 if self.bytes_max is None else self._measure(connection))

    @compiled
    def _update(self, connection: ClientConnection, held: int) -> None:
        if self.bytes_max is None:
            connection.unsent_bytes_max = self.unsent_bytes_max + connection.excused_bytes
        elif connection in self._counted:
            spare = self._lasting_bytes_max - self.counted_bytes
            # The connection may grow by an eighth of its size before it is measured again. As spare memory runs out,
            # that allowance shrinks to an eighth of its queued bytes.
            slack = max(min(held, connection.queued_bytes()), min(held, spare)) // _SLACK_PARTS
            self._account(connection, held, slack)
            if self.counted_bytes > self.bytes_max:
                self._make_room(self.bytes_max - self._margin_bytes)

    @compiled
    def grant(self, connection: ClientConnection, size: int, *, is_lasting: bool) -> bool:
        """Return whether a connection may take `size` more bytes. Much larger connections are closed to make room.

        `is_lasting` is set for watches and mirrors, which have a lower limit than replies.
        """
        if self.bytes_max is None or connection not in self._counted:
            self.update(connection)
            return connection in self._counted

        held = self._measure(connection)
        self._account(connection, held, 0)
        full = self.bytes_max - self._margin_bytes
        most = self._lasting_bytes_max if is_lasting else full
        if self.counted_bytes + size > most and (size > _LONG_BYTES or self._is_recount_due()):
            self._recount(is_exact=self._is_recount_due())

        # Refuse only a connection that would not be small, and would have over half the size of the largest one.
        if self.counted_bytes + size > most and held + size > max(_SMALL_CONNECTION_BYTES, self._largest_bytes // 2):
            self._log_refusal(connection, held, size)
            if is_lasting:
                self.refused_watches += 1
                self.refused_ms = self._replica.now_ms
            return False

        if self.counted_bytes + size > self.bytes_max:
            self._make_room(full - size)
        if connection not in self._counted:
            return False
        slack = min(held // _SLACK_PARTS, max(0, most - self.counted_bytes - size))
        self._account(connection, held + size, slack)
        return True

    @compiled
    def _measure(self, connection: ClientConnection) -> int:
        """Return how much more memory a connection holds than an idle one."""
        out = connection.out
        replica = self._replica
        return (
            connection.queued_bytes()
            + (_output_bytes(connection) - connection.out_bytes if out else 0)
            + sum([_IDENTITY_BYTES + name.__sizeof__() for _, name in connection.identities[1:]])
            + connection.withheld_bytes
            + replica.watches.weight_bytes(connection)
            + replica.mirrors.weight_bytes(connection)
        )

    @compiled
    def _account(self, connection: ClientConnection, held: int, slack: int) -> None:
        """Record a connection's size, plus the `slack` by which it may grow before it is measured again."""
        counted = connection.fixed_bytes + held + slack
        self.counted_bytes += counted - self._counted[connection]
        self._counted[connection] = counted
        most = self.unsent_bytes_max + connection.excused_bytes
        connection.unsent_bytes_max = min(connection.queued_bytes() + slack + _UNCOUNTED_BYTES, most)

    @compiled
    def _is_recount_due(self) -> bool:
        return self._replica.now_ms >= self._recount_due_ms

    def _recount(self, *, is_exact: bool = False) -> dict[ClientConnection, int]:
        """Measure all connections, and return their sizes.

        Each size includes the frames that the connection shares, but `counted_bytes` includes a shared frame only once.
        Unless `is_exact` is set, a long backlog of short frames is assumed to share as much as at its last inspection.
        """
        seen: set[int] = set()
        frame_count = 0
        # A shared frame is counted for the connection with the least output. That connection is closed last, so closing
        # any other one frees all the memory that is counted for it.
        for connection in sorted(filter(_OUT, self._counted), key=_OUT_BYTES):
            if is_exact or _is_inspected(connection):
                connection.shared_bytes = _repeated_bytes(connection, seen)
                frame_count += len(connection.out)
        work = len(self._counted) + frame_count // _FRAMES_PER_MEASUREMENT
        self._recount_due_ms = self._replica.now_ms + 1 + work // _MEASUREMENTS_PER_MS

        self._is_sharing = False
        sizes: dict[ClientConnection, int] = {}
        for connection in self._counted:
            shared_bytes = connection.shared_bytes if connection.out else 0
            self._is_sharing = self._is_sharing or shared_bytes > 0
            held = self._measure(connection)
            self._account(connection, held, slack=0)
            sizes[connection] = held + shared_bytes
        self._largest_bytes = max(sizes.values(), default=0)
        return sizes

    def _make_room(self, most: int) -> None:
        """Close the largest connections until the total is at most `most`.

        They are chosen from the address that holds the most, so a client gains nothing by using many connections.
        """
        sizes = self._recount(is_exact=True)
        if self.counted_bytes <= most:
            return

        by_host: defaultdict[str, list[ClientConnection]] = defaultdict(list)
        totals: Counter[str] = Counter()
        for connection in sorted(sizes, key=sizes.__getitem__):
            host, _ = connection.peer
            by_host[host].append(connection)
            totals[host] += sizes[connection]

        while self.counted_bytes > most and totals:
            host = max(totals, key=totals.__getitem__)
            largest = by_host[host].pop()
            totals[host] -= sizes[largest]
            if not by_host[host]:
                del totals[host]
            self.remove(largest)
            largest.abort(f"memory is short, and this connection holds the most: {sizes[largest]} bytes")
        self._largest_bytes = max((sizes[left[-1]] for left in by_host.values() if left), default=0)

    def _log_refusal(self, connection: ClientConnection, held: int, size: int) -> None:
        replica = self._replica
        if replica.client_log.admits("watches, mirrors or long answers were refused", connection.peer):
            host, port = connection.peer
            replica.notice(
                f"memory: a watch, mirror or long answer is refused to {host}:{port}, which holds {held} bytes and asks"
                f" for {size} more; all connections hold {self.counted_bytes} of {self.bytes_max}"
                " (zkstore.memoryBytesMax)"
            )


def guaranteed_bytes(server_bytes_max: int) -> int:
    """Return the memory guaranteed to connections however large the tree is: at most two full output queues."""
    return min(server_bytes_max // limits.CONNECTIONS_PARTS_MAX, 2 * limits.UNSENT_BYTES_MAX)


@compiled
def _is_inspected(connection: ClientConnection) -> bool:
    """Return whether to look at each queued frame.

    A long backlog of short frames is not inspected, because that would be slow, and such frames share little memory.
    """
    return len(connection.out) <= _FEW_FRAMES + connection.out_bytes // _INSPECTED_BYTES


def _repeated_bytes(connection: ClientConnection, seen: set[int]) -> int:
    """Return the memory of the queued frames that are in `seen`, or are queued twice, and add all frames to `seen`."""
    out = connection.out
    new = set(map(id, out)) - seen
    seen |= new
    if len(new) == len(out):
        return 0

    new_bytes = 0
    if new:
        length_by_id = dict(zip(map(id, out), map(len, out), strict=True))
        new_bytes = sum(map(length_by_id.__getitem__, new))
    return sum(map(len, out)) - new_bytes + (_FRAME_BYTES - _REFERENCE_BYTES) * (len(out) - len(new))


@compiled
def _output_bytes(connection: ClientConnection) -> int:
    """Estimate the memory that a connection's output takes, beyond what is counted elsewhere."""
    count = len(connection.out)
    size = connection.out_bytes + _FRAME_BYTES * count + _sent_bytes(connection)
    return max(_REFERENCE_BYTES * count, size - connection.shared_bytes)


@compiled
def _sent_bytes(connection: ClientConnection) -> int:
    """Estimate the bytes that are sent but still in memory, because a frame is freed only after its last byte."""
    out = connection.out
    return max(0, sum(map(len, out)) - connection.out_bytes) if _is_inspected(connection) else len(out[0])


use_compiled(__name__)
