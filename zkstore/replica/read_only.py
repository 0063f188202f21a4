"""Read-only mode: the role of a server that has had no leader for a while, but still serves reads.

Its data may be stale, because the other servers may have moved on. So it admits only clients that accept read-only
mode, and refuses writes and syncs. Their sessions are local. As in Apache's server, no client is admitted unless local
sessions are enabled.
"""

from typing import Final

from zkstore.errors import NotReadOnlyError
from zkstore.protocol.jute import Reader
from zkstore.protocol.records import ConnectRequest
from zkstore.replica.clients.replies import reply_to_write
from zkstore.replica.connection import ClientConnection
from zkstore.replica.proposal import Proposal
from zkstore.replica.role import UNKNOWN_TXN, IdleRole
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import PendingSync

READ_ONLY_DELAY_MS: Final = 2_000
"""A server enters read-only mode after this long without a leader, or after one tick if that is longer."""


class ReadOnlyRole(IdleRole):
    """Serves reads while there is no leader.

    Refused writes are queued like other writes to keep replies in order, and `send_refusals` replies to them.
    """

    is_serving = True
    is_read_only = True

    def __init__(self, replica: ReplicaState, reason: str) -> None:
        super().__init__(reason)
        self._replica = replica
        self._refused: list[Proposal] = []

    def has_session(self, session_id: int) -> bool:
        """Return whether this is a live local session."""
        return session_id in self._replica.local_sessions

    def touch(self, session_id: int) -> bool:
        """Renew the session's timeout. Return False if the session is no longer alive."""
        return self._replica.local_sessions.touch(session_id, self._replica.now_ms)

    def propose_request(self, connection: ClientConnection, xid: int, opcode: int, body: Reader) -> Proposal:
        """Queue the refusal of a write."""
        refused = Proposal(UNKNOWN_TXN, connection, xid, opcode, self._replica.now_ms)
        refused.failure = NotReadOnlyError.code, b""
        self._refused.append(refused)
        return refused

    def sync(self, connection: ClientConnection, xid: int, body: bytes) -> PendingSync | None:
        """Return None, so that `clients.reads.sync` refuses the request."""
        return None

    def send_refusals(self) -> None:
        """Reply to the writes that were refused since the last call."""
        while self._refused:
            batch, self._refused = self._refused, []
            for proposal in batch:
                connection = proposal.connection
                assert isinstance(connection, ClientConnection) and proposal.failure is not None
                reply_to_write(self._replica, connection, proposal, self._replica.tree.zxid, *proposal.failure)

    def open_session(self, connection: ClientConnection, timeout_ms: int) -> None:
        """Refuse to create a global session. Local sessions are created by `clients.sessions.connect`."""
        connection.end("this server is in read-only mode, and opens sessions with localSessionsEnabled=true only")

    def resume_session(self, connection: ClientConnection, request: ConnectRequest, timeout_ms: int) -> None:
        """Close the connection. The global session may still be alive, so the client must try another server."""
        connection.end("this server is in read-only mode, and cannot resume a global session")
