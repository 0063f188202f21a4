"""Request throttling: limits the number of requests in flight (request_throttle_max_requests).

Without it, requests are executed as soon as they are read. With it, requests over the limit wait in one queue shared by
all connections, so that no client overtakes another. Apache's server also counts the reads in its pipeline. Here an
admitted read is served immediately, so only writes are ever in flight.

Pings never wait. A login waits only for earlier requests of its own connection, and is never refused for its age,
because later requests depend on it.
"""

from __future__ import annotations

from collections import deque
from typing import Final, Generic, TypeVar

from zkstore.errors import ProtocolError
from zkstore.model.integers import unpack_int32
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.clients import blocking_reads, requests
from zkstore.replica.clients.handshake import LOGIN_OPCODES
from zkstore.replica.clients.replies import THROTTLED, serve_read
from zkstore.replica.clients.request_sizes import length_max
from zkstore.replica.connection import ClientConnection
from zkstore.replica.settings import RequestLimits
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState, Deferred

T = TypeVar("T")

_NEVER_REFUSED: Final = (Opcode.CLOSE_SESSION, *LOGIN_OPCODES)


class ThrottleQueue(Generic[T]):
    """A FIFO queue with one entry for each waiting request, and its arrival time."""

    def __init__(self, limits: RequestLimits) -> None:
        self.limits = limits
        self._waiting: deque[tuple[T, int]] = deque()

    def __len__(self) -> int:
        return len(self._waiting)

    def is_open(self, in_flight: int) -> bool:
        """Return whether a new request may proceed without waiting."""
        return not self._waiting and in_flight < self.limits.in_flight_max

    def enqueue(self, item: T, now_ms: int) -> None:
        """Append a request to the queue."""
        self._waiting.append((item, now_ms))

    def pop_next(self, in_flight: int, now_ms: int) -> tuple[T, int] | None:
        """Pop the oldest entry and return it with its wait in ms, or return None if none may proceed yet."""
        if not self._waiting or in_flight >= self.limits.in_flight_max:
            return None
        item, arrived_ms = self._waiting.popleft()
        return item, now_ms - arrived_ms


class RequestThrottle:
    """One replica's throttle. The requests' bytes are kept in `ClientConnection.throttled`."""

    def __init__(self, replica: ReplicaState, request_limits: RequestLimits) -> None:
        self.queue: ThrottleQueue[ClientConnection] = ThrottleQueue(request_limits)
        self._replica = replica

    @property
    def is_open(self) -> bool:
        """Whether a new request may be executed immediately."""
        return self.queue.is_open(self._replica.role.outstanding_count)

    def enqueue(self, connection: ClientConnection) -> None:
        """Queue one request of this connection."""
        self._replica.stats.requests_queued += 1
        self.queue.enqueue(connection, self._replica.now_ms)

    def serve(self, replica: ReplicaState, connection: ClientConnection, data: bytes) -> None:
        """Wrap `requests.serve`, and queue the requests that may not be executed yet."""
        at = 0
        while len(data) - at >= connection.xid_bytes + 8:
            length, opcode = unpack_int32(data, at)[0], connection.opcode_at(data, at)
            stop = at + 4 + length
            if stop > len(data) or not connection.xid_bytes + 4 <= length <= length_max(replica, connection, opcode):
                break
            if requests.has_to_wait(replica, connection, opcode, Reader(data, at + 8 + connection.xid_bytes, stop)):
                connection.inbox = data[at:]
                return
            if opcode == Opcode.PING or self.is_open or (opcode in LOGIN_OPCODES and not connection.throttled):
                requests.serve(replica, connection, data[at:stop])
            elif replica.role.touch(connection.session_id):
                connection.throttled.append(data[at:stop])
                connection.throttled_bytes += stop - at
                self.enqueue(connection)
            at = stop
            if connection.state != ConnectionState.SERVING:
                return
            if requests.is_blocked(replica, connection):
                connection.paused = True
                connection.inbox = data[at:]
                return
        # The rest is a partial frame, or an invalid one that closes the connection.
        requests.serve(replica, connection, data[at:])

    def advance(self) -> None:
        """Admit queued requests, as far as the limit now allows."""
        replica = self._replica
        while turn := self.queue.pop_next(replica.role.outstanding_count, replica.now_ms):
            connection, waited_ms = turn
            if connection.throttled:  # This is empty if the connection has ended in the meantime.
                self._admit(connection, waited_ms)
                replica.ready[connection] = None  # The network layer then checks whether to resume reading.

    def _admit(self, connection: ClientConnection, waited_ms: int) -> None:
        """Execute the connection's oldest queued request, or refuse it if it has waited too long."""
        replica, request_limits = self._replica, self.queue.limits
        replica.stats.throttle_wait_ms.add(waited_ms)
        frame = connection.throttled.pop(0)
        connection.throttled_bytes -= len(frame)
        if connection.state != ConnectionState.SERVING:
            return
        if blocking_reads.is_in_flight(connection):
            # Put the queued requests back, to be read again in order after the blocking read.
            connection.inbox = b"".join((frame, *connection.throttled, connection.inbox))
            connection.throttled.clear()
            connection.throttled_bytes = 0
            return
        xid, opcode = connection.xid_at(frame, 0), connection.opcode_at(frame, 0)
        if opcode != Opcode.CLOSE_SESSION and request_limits.drops_stale and waited_ms > connection.timeout_ms:
            replica.stats.requests_dropped += 1
            connection.end(f"a request has waited for {waited_ms} ms, longer than its session's timeout")
        elif opcode not in _NEVER_REFUSED and 0 < request_limits.wait_ms_max < waited_ms:
            replica.stats.requests_throttled += 1
            self._refuse(connection, xid)
        else:
            rest = connection.inbox
            try:
                requests.serve(replica, connection, frame)
            except ProtocolError as error:
                connection.end(str(error))
            if connection.state == ConnectionState.SERVING:
                connection.inbox = rest
                connection.paused = connection.paused or bool(rest)

    def _refuse(self, connection: ClientConnection, xid: int) -> None:
        """Reply with ThrottledOpError, after the replies to this connection's earlier requests."""
        if connection.waiting:
            connection.waiting.append(Deferred(xid, THROTTLED, b"", connection.identities))
        else:
            serve_read(self._replica, connection, xid, THROTTLED, Reader(b""))
