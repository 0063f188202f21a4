"""The states of a client's session."""

from enum import Enum


class SessionState(Enum):
    """The state of a session.

    SUSPENDED means that the connection is lost, and the client is trying to reconnect. AUTH_FAILED and CLOSED are
    final. EXPIRED is final too, unless the client opens a new session and becomes CONNECTED again (see `renew_session`
    in `connect`).

        async for state in client.states():
            print("up" if state.is_connected else state.value)
    """

    CONNECTING = "connecting"
    CONNECTED = "connected"
    CONNECTED_READ_ONLY = "connected read-only"
    SUSPENDED = "suspended"
    EXPIRED = "expired"
    AUTH_FAILED = "auth failed"
    CLOSED = "closed"

    @property
    def is_connected(self) -> bool:
        """Whether the client is connected to a server that answers requests."""
        return self in (SessionState.CONNECTED, SessionState.CONNECTED_READ_ONLY)
