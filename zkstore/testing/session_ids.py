"""Finds the session that a test names by its id or by its client."""

from typing import Protocol


class _Client(Protocol):
    @property
    def session_id(self) -> int: ...


class _KazooClient(Protocol):
    @property
    def client_id(self) -> tuple[int, bytes] | None: ...


type SessionOrClient = int | _Client | _KazooClient


def session_id_of(session: SessionOrClient) -> int:
    """Return the id itself, or that of a client of zkstore or kazoo. Raises TypeError and ValueError."""
    if isinstance(session, int):
        return session
    if hasattr(session, "session_id"):
        session_id: int = session.session_id
    elif hasattr(session, "client_id"):
        session_id, _ = session.client_id or (0, b"")
    else:  # Name only its type, because kazoo's `client_id` holds a password.
        raise TypeError(f"give a session's id, or a client of zkstore or kazoo, and not a {type(session).__name__}")
    if not session_id:
        raise ValueError("this client is not connected; wait until it is, or give its session's id")
    return session_id
