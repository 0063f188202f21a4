"""Reads that take a while: those that run as a job (`flow.turns`), and history requests, which read files.

Such a read waits for the connection's earlier requests. Later ones are held until its reply is sent, so nothing
queues behind it and no reply overtakes it.
"""

from collections.abc import Callable

from zkstore.model.acl import Identity
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState


class BlockingRead:
    """A read that blocks its connection.

    `body` is the request's body, and `identities` are the client's identities when the request was read.
    """

    __slots__ = (
        "_began_ms",
        "_queued_ms",
        "_start",
        "_work_before_ns",
        "body",
        "connection",
        "identities",
        "replica",
        "xid",
    )

    def __init__(
        self,
        replica: ReplicaState,
        connection: ClientConnection,
        xid: int,
        body: bytes,
        start: Callable[[BlockingRead], None],
    ) -> None:
        self.replica = replica
        self.connection = connection
        self.xid = xid
        self.body = body
        self.identities: tuple[Identity, ...] = connection.identities
        self._start = start
        self._queued_ms = replica.now_ms
        self._began_ms = replica.now_ms
        self._work_before_ns = connection.stats.work_ns

    @property
    def is_connected(self) -> bool:
        """Whether the request's connection is still open, even after the reply."""
        return self.connection.state is not ConnectionState.ENDED

    @property
    def is_wanted(self) -> bool:
        """Whether the client is still waiting for the reply."""
        waiting = self.connection.waiting
        return self.is_connected and bool(waiting) and waiting[0] is self

    def begin(self) -> None:
        """Start the work. All earlier requests of the connection have been replied to."""
        self._began_ms = self.replica.now_ms
        self._work_before_ns = self.connection.stats.work_ns
        self._start(self)

    def unblock(self) -> None:
        """Leave the connection's queue. The caller must send the reply at once."""
        self.connection.waiting.popleft()
        self.connection.flow.has_long_read = False
        self.connection.deferred_bytes -= len(self.body)

        # `charge` adds the time since its last call to a connection's work. That time belongs to this read only if a
        # job has called this method. Otherwise the time is charged to nobody.
        self.replica.turns.charge(self.connection if self.replica.turns.is_serving_queue else None)
        spent_ns = self.connection.stats.work_ns - self._work_before_ns
        self.replica.load.on_long_read(self.connection, self._queued_ms, self._began_ms, spent_ns)

    def reply(self, code: int, body: bytes) -> None:
        """Send the reply, which unblocks the connection. Do nothing if the connection has ended."""
        if self.is_wanted:
            self.unblock()
            self.connection.reply(self.xid, self.replica.tree.zxid, code, body)

    def log_refusal(self, what: str, cause: str) -> None:
        """Log why the client does not get `what` it has asked for."""
        self.replica.client_log.on_refused(self.connection, what, cause)


def enqueue(
    replica: ReplicaState, connection: ClientConnection, xid: int, body: bytes, start: Callable[[BlockingRead], None]
) -> None:
    """Queue a read that `start` begins to serve, and block the connection until it is replied to."""
    request = BlockingRead(replica, connection, xid, body, start)
    connection.waiting.append(request)
    connection.deferred_bytes += len(body)
    connection.flow.has_long_read = True
    if len(connection.waiting) == 1:
        request.begin()
