"""A client's history request. It waits for its turn on the connection, and then for the server to read files.

The connection's later requests are not read until the reply is sent, so nothing queues behind it and no reply overtakes
it. That includes pings, so `keep_alive` sends unsolicited ping replies in the meantime.
"""

from __future__ import annotations

from zkstore.model.acl import Identity
from zkstore.replica.conversation import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState
from zkstore.wire.opcodes import XID_PING


class PendingHistoryRead:
    """One history request. `body` is its record, and `identities` are those that the client had when it was read."""

    __slots__ = ("body", "conversation", "identities", "replica", "xid")

    def __init__(self, replica: ReplicaState, conversation: ClientConnection, xid: int, body: bytes) -> None:
        self.replica = replica
        self.conversation = conversation
        self.xid = xid
        self.body = body
        self.identities: tuple[Identity, ...] = conversation.identities

    @property
    def is_wanted(self) -> bool:
        """Whether the client is still waiting for the reply."""
        waiting = self.conversation.waiting
        return self.conversation.state is not ConnectionState.ENDED and bool(waiting) and waiting[0] is self

    def begin(self) -> None:
        """Hand the request to the server. All earlier requests of the connection have been replied to."""
        assert self.replica.read_history is not None, "this server does not answer requests for history"
        self.replica.read_history(self)

    def keep_alive(self) -> None:
        """Touch the session and send a ping reply, so that neither side times out during a slow request."""
        if self.is_wanted and self.replica.touch(self.conversation.session_id):
            self.conversation.reply(XID_PING, self.replica.tree.zxid, 0, b"")

    def reply(self, code: int, body: bytes) -> None:
        """Send the reply, which unblocks the connection. Do nothing if the connection has ended."""
        if self.is_wanted:
            self.conversation.waiting.popleft()
            self.conversation.deferred_bytes -= len(self.body)
            self.conversation.reply(self.xid, self.replica.tree.zxid, code, body)


def enqueue(replica: ReplicaState, conversation: ClientConnection, xid: int, body: bytes) -> None:
    """Queue a history request, and pause the connection until it is replied to."""
    request = PendingHistoryRead(replica, conversation, xid, body)
    conversation.waiting.append(request)
    conversation.deferred_bytes += len(body)
    conversation.paused = True
    if len(conversation.waiting) == 1:
        request.begin()


def is_in_flight(conversation: ClientConnection) -> bool:
    """Return whether the connection is waiting for a history request."""
    return bool(conversation.waiting) and type(conversation.waiting[-1]) is PendingHistoryRead
