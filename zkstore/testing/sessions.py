"""The sessions that have used a proxy: which client owns each session, and whether the session is lost."""

from __future__ import annotations

import string
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from zkstore.model.text_paths import parent_of
from zkstore.protocol.records import ConnectResponse
from zkstore.testing.relay import Relay, end_session
from zkstore.testing.requests import Note, Request
lazy from zkstore.testing.servers import Server


class Upstream(NamedTuple):
    """A server behind the proxy. `server` and `expire` are set only for a test server in this process."""

    address: tuple[str, int]
    server: Server | None = None
    expire: Callable[[int], None] | None = None


@dataclass(eq=False)
class Session:
    """One session.

    Attributes:
        relay: its latest connection.
        timeout_s: the timeout that its client was told. The proxy enforces it if the server has granted a longer one.
        is_cut_off: whether it has expired, or its client may have given it up.
        is_given_up: whether its client has shown that it knows the session is lost, and so will open a new one.
        is_barred: whether the proxy keeps it from reconnecting, because the server has refused to close it.
    """

    client: str
    upstream: Upstream
    granted: ConnectResponse
    relay: Relay
    timeout_s: float
    has_ended: bool = False
    is_cut_off: bool = False
    is_given_up: bool = False
    is_barred: bool = False
    _last: Request | None = None
    _parents: set[str] = field(default_factory=set)  # the parents of the session's ephemerals

    @property
    def is_overdue(self) -> bool:
        """Whether the client was silent for longer than the server's timeout, so that the session may have expired."""
        return not self.has_ended and self.relay.longest_silence_s > self.granted.timeout_ms / 1000

    @property
    def is_rushed(self) -> bool:
        """Whether the proxy has shortened the session's timeout, and the client or server was too slow to meet it."""
        is_short = self.timeout_s < self.granted.timeout_ms / 1000
        was_dropped = bool(self.relay.asked.session_id)  # Only a reconnect has a session id in its handshake.
        return is_short and (was_dropped or self.relay.longest_silence_s > self.timeout_s / 2)

    def on_request(self, request: Request) -> None:
        if self._last is not None:  # Only a reply shows what a request has created, so look at the previous one.
            self._parents.update(parent_of(each.path) for each in self._last.created if each.is_ephemeral)
        self._last = request
        request.client = self.client
        # A lock lists the siblings of its ephemeral to learn that it is held.
        request.relies_on_session = request.kind == "children" and not self._parents.isdisjoint(request.paths)
        if request.kind == "close":
            self.has_ended = True
            self.is_given_up = self.is_cut_off


class Sessions:
    """All sessions of a proxy. `note` is called for each event, such as a reconnect or an expiry."""

    def __init__(self, note: Callable[[Note], None]) -> None:
        self.note = note
        self.has_expired = False
        self._by_id: dict[int, Session] = {}
        self._by_client: dict[str, Session] = {}  # each client's latest session
        self._lock = threading.Lock()

    def __iter__(self) -> Iterator[Session]:
        return iter(self._by_id.copy().values())

    def of(self, relay: Relay) -> Session:
        assert relay.session is not None
        return self._by_id[relay.session.session_id]

    def is_any_lost(self) -> bool:
        return self.has_expired or any(each.is_overdue for each in self)

    def checked_handshake(self, relay: Relay, handshake: bytes) -> bytes:
        """Return the handshake to forward.

        A barred session gets a wrong password, so that the server reports it as expired and lets it time out.
        """
        session = self._by_id.get(relay.asked.session_id)
        password = relay.asked.password
        if session and session.is_barred and password:
            return handshake.replace(password, bytes(len(password)))
        return handshake

    def on_connect(self, upstream: Upstream, relay: Relay, granted: ConnectResponse, timeout_s: float) -> None:
        with self._lock:
            session = self._by_id.get(relay.asked.session_id)
            if session is not None and granted.timeout_ms <= 0:  # That is how a server reports an expired session.
                self.has_expired = session.has_ended = session.is_cut_off = session.is_given_up = True
                self.note(Note(session.client, "learns that its session has expired"))
            elif session is not None:
                self.has_expired |= session.is_overdue
                session.upstream = upstream
                session.granted = granted
                session.timeout_s = timeout_s
                session.relay = relay
                self.note(Note(session.client, "reconnects"))
            if granted.session_id and granted.session_id not in self._by_id:
                client = self._client_without_session()
                self.note(Note(client, "connects with a new session" if client in self._by_client else "connects"))
                session = Session(client, upstream, granted, relay, timeout_s)
                self._by_id[granted.session_id] = self._by_client[client] = session

    def _client_without_session(self) -> str:
        """Return the name of the client that has opened a new session: A to Z, then A1 to Z1, and so on.

        A handshake does not identify its client. If exactly one client has given up its session, the new session is
        assumed to belong to that client. Otherwise it is assumed to belong to a new client.
        """
        lost = [each.client for each in self._by_client.values() if each.is_given_up]
        if len(lost) == 1:
            return lost[0]
        rounds, letter = divmod(len(self._by_client), len(string.ascii_uppercase))
        return f"{string.ascii_uppercase[letter]}{rounds or ''}"

    def expire(self, session: Session) -> None:
        """End a session at its server. Raises OSError."""
        self.has_expired = session.is_cut_off = True
        if not session.has_ended:
            self.note(Note(session.client, "its session expires"))
        # Try to close the session over its own connection, and then over a new connection. The second attempt fails
        # if the server demands a login.
        if not session.relay.close_session() and not end_session(session.upstream.address, session.granted):
            if session.upstream.expire is None:
                session.is_barred = True
            else:
                with suppress(KeyError):
                    session.upstream.expire(session.granted.session_id)
        session.has_ended = True
