"""Local sessions, which only one server knows and which need no txns (ZooKeeper's localSessionsEnabled).

They cost the other servers nothing, which matters when thousands of clients only watch. Their writes go to the leader
as usual. But an ephemeral znode needs an owner that every server knows. So before the first one is created, the session
is *upgraded* to a global session, by a createSession txn with the same id.

Each server expires its own local sessions. They survive a leader election, so a client can resume its session on the
same server, but not on another one. They do not survive a restart.

A server in read-only mode has only local sessions (`read_only`).
"""

from zkstore.errors import RequestError, TruncatedRecordError
from zkstore.model.sessions import SessionTracker
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.opcodes import EPHEMERAL_MODES, PLAIN_CREATES, Opcode
from zkstore.protocol.records import CreateRequest


class LocalSessions:
    """One server's local sessions.

    Attributes:
        tracker: their expiry times.
    """

    __slots__ = ("_passwords", "tracker")

    def __init__(self, tick_ms: int) -> None:
        self._passwords: dict[int, bytes] = {}
        self.tracker = SessionTracker(tick_ms)

    def __len__(self) -> int:
        return len(self._passwords)

    def __contains__(self, session_id: int) -> bool:
        return session_id in self._passwords

    def password(self, session_id: int) -> bytes | None:
        """Return the session's password, or None if it is not a local session."""
        return self._passwords.get(session_id)

    def add(self, session_id: int, timeout_ms: int, password: bytes, now_ms: int) -> None:
        """Create a local session."""
        self._passwords[session_id] = password
        self.tracker.add(session_id, timeout_ms, now_ms)

    def touch(self, session_id: int, now_ms: int) -> bool:
        """Renew the session's timeout. Return False if it is not a local session."""
        return self.tracker.touch(session_id, now_ms)

    def touch_all(self, now_ms: int) -> None:
        """Give every session a full timeout, because the server has started serving again."""
        for session_id in self._passwords:
            self.touch(session_id, now_ms)

    def remove(self, session_id: int) -> None:
        """Remove a session that has ended or has been upgraded."""
        self.tracker.remove(session_id)
        self._passwords.pop(session_id, None)

    def timeouts(self) -> dict[int, int]:
        """Return each session's timeout in ms, by session id."""
        return {session_id: self.tracker.timeout_ms(session_id) or 0 for session_id in self._passwords}


def creates_ephemeral(opcode: int, body: bytes) -> bool:
    """Return whether the request would create an ephemeral znode. A malformed one is left to the leader to reject.

    The request may still fail. As in ZooKeeper, the session is upgraded before anything else is checked.
    """
    try:
        if opcode in PLAIN_CREATES:
            return CreateRequest.decode(Reader(body)).flags in EPHEMERAL_MODES
        if opcode == Opcode.MULTI:
            operations = MultiRequest.decode(Reader(body)).ops
            return any(
                isinstance(request, CreateRequest) and part_opcode in PLAIN_CREATES and request.flags in EPHEMERAL_MODES
                for part_opcode, request in operations
            )
    except RequestError, TruncatedRecordError:
        pass
    return False
