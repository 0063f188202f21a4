"""A client's history request. It waits for its turn on the connection, and then for the server to read files.

The connection's later requests are not read until the reply is sent, so nothing queues behind it and no reply overtakes
it. That includes pings, so `keep_alive` sends unsolicited ping replies in the meantime.
"""

from __future__ import annotations

from zkstore.model.acl import Identity
from zkstore.protocol.opcodes import XID_PING
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState


class PendingHistoryRead:
    """One history request. `body` is its record, and `identities` are those that the client had when it was read."""

    __slots__ = ("body", "connection", "identities", "replica", "xid")

    def __init__(self, replica: ReplicaState, connection: ClientConnection, xid: int, body: bytes) -> None:
        self.replica = replica
        self.connection = connection
        self.xid = xid
        self.body = body
        self.identities: tuple[Identity, ...] = connection.identities

    @property
    def is_wanted(self) -> bool:
        """Whether the client is still waiting for the reply."""
        waiting = self.connection.waiting
        return self.connection.state is not ConnectionState.ENDED and bool(waiting) and waiting[0] is self

    def begin(self) -> None:
        """Hand the request to the server. All earlier requests of the connection have been replied to."""
        assert self.replica.read_history is not None, "this server does not serve history requests"
        self.replica.read_history(self)

    def keep_alive(self) -> None:
        """Touch the session and send a ping reply, so that neither side times out during a slow request."""
        if self.is_wanted and self.replica.touch(self.connection.session_id):
            self.connection.reply(XID_PING, self.replica.tree.zxid, 0, b"")

    def reply(self, code: int, body: bytes) -> None:
        """Send the reply, which unblocks the connection. Do nothing if the connection has ended."""
        if self.is_wanted:
            self.connection.waiting.popleft()
            self.connection.deferred_bytes -= len(self.body)
            self.connection.reply(self.xid, self.replica.tree.zxid, code, body)


def enqueue(replica: ReplicaState, connection: ClientConnection, xid: int, body: bytes) -> None:
    """Queue a history request, and pause the connection until it is replied to."""
    request = PendingHistoryRead(replica, connection, xid, body)
    connection.waiting.append(request)
    connection.deferred_bytes += len(body)
    connection.paused = True
    if len(connection.waiting) == 1:
        request.begin()


def is_in_flight(connection: ClientConnection) -> bool:
    """Return whether the connection is waiting for a history request."""
    return bool(connection.waiting) and type(connection.waiting[-1]) is PendingHistoryRead
