"""Keeps a session connected: dials the servers in turn, does the handshake, and uses each connection."""

from __future__ import annotations

import random
from collections.abc import Iterable
from contextlib import aclosing, suppress
from copy import copy
from functools import partial
from math import inf

import anyio

from zkstore.client.connect_string import Address
from zkstore.client.session import sasl_login
from zkstore.client.session.connection import (
    CLOSED_BY_SERVER,
    Connection,
    ServerConnection,
    StreamDialler,
    plain_reason,
)
from zkstore.client.session.deadline import MARGIN
from zkstore.client.session.exchange import Exchange
from zkstore.client.session.frames import CLOSE_S_MAX, connection_loss_error, shake_hands
from zkstore.client.session.server_list import NO_ANSWER, KnownServer, ServerList, find_writable
from zkstore.client.session.session import Session
from zkstore.client.session.state import SessionState
from zkstore.errors import AuthFailedError, ConnectionLossError, ProtocolError
from zkstore.limits import PASSWORD_BYTES
from zkstore.protocol.records import ConnectRequest, ConnectResponse
lazy from zkstore.client.session.ping_thread import PingThread

PAUSE_S_MIN = 0.05
PAUSE_S_MAX = 1.0
STEADY_S = 1.0
"""A connection that lasts less than this counts as a failed attempt.

Otherwise a server that drops the client at once would be dialled in a busy loop.
"""


class Connector:
    """Opens and ends the connections of one session, and keeps what a handshake needs to resume the session.

    Attributes:
        loss_reason: why the last connection or session ended.
    """

    _servers: ServerList

    def __init__(
        self,
        session: Session,
        addresses: Iterable[Address],
        *,
        read_only: bool,
        dial: StreamDialler,
        rng: random.Random,
    ) -> None:
        self.addresses = list(addresses)
        self.loss_reason = "no server was tried yet"
        self._session = session
        self._dial = dial
        self._rng = rng
        self._next: KnownServer | None = None  # a server to try next, out of turn
        self._unsupported: dict[KnownServer, set[int]] = {}  # the opcodes that each server does not implement
        self._connection_scope: anyio.CancelScope | None = None
        self._is_moving = False  # The client itself has disconnected, in order to reconnect or switch servers.

        self._requested_timeout_ms = session.timeout_ms
        self._read_only = read_only
        self._password = bytes(PASSWORD_BYTES)
        self._seen_writable = False
        self._was_behind = False  # whether `_end_if_behind` has seen a refusal since the last connection
        # the handshake for an abandoned session that a server may still have
        self._abandoned: ConnectRequest | None = None

    def start(self) -> None:
        """Start the task that connects."""
        session = self._session
        self._servers = ServerList(self.addresses, self._dial, self._rng, session.loop, session.spawn)
        session.spawn(self._run)

    def failure_summary(self) -> str:
        """Return why the attempts since the last connection have failed, or "" if none has."""
        return self._servers.failure_summary()

    def forget_session(self, *, may_live: bool) -> None:
        """Ask for a new session from now on. If the old one `may_live` on the servers, it is closed first."""
        if may_live and self._seen_writable:
            self._abandoned = self.connect_request()
        self._seen_writable = False

    def resume(self, handshake: ConnectRequest) -> None:
        """Before the start: continue the session of another connector, whose next handshake would be this one."""
        self._session.session_id = handshake.session_id
        self._session.last_zxid = handshake.last_zxid_seen
        self._password = handshake.password or b""
        self._seen_writable = True

    def disconnect(self, why: str) -> None:
        """Disconnect from the server. Nothing more is sent to it or accepted from it."""
        self.loss_reason = why
        self._session.note_no_server()
        if self._connection_scope is not None:
            self._connection_scope.cancel()

    async def _run(self) -> None:
        """Keep the session connected until it ends."""
        session = self._session
        failures = 0
        now = session.loop.now
        try:
            while True:
                wanted, self._next = self._next, None
                server = await self._servers.choose(wanted)
                since = now()
                connected = server is not None and await self._use_server(server)
                failures = 0 if connected and now() - since >= STEADY_S else failures + 1
                if not connected and failures >= len(self._servers) and not session.is_opening:
                    session.outage_log.not_connected(session.failure)
                await anyio.sleep(self._pause_s(failures))
        except anyio.get_cancelled_exc_class():
            # The loop may be cancelling all its tasks. Nobody must be left waiting for this one.
            await session.end_with_loop()
            raise

    def _pause_s(self, failures: int) -> float:
        """Return the pause before the next attempt: none in the first round, then exponential backoff with jitter."""
        session = self._session
        rounds = failures // len(self._servers)
        if rounds == 0:
            return 0.0
        longest = min(PAUSE_S_MAX, PAUSE_S_MIN * 2.0 ** min(rounds, 10))
        if session.renews is not None and session.life is not None and session.life.time_left_s:
            longest = min(longest, session.life.deadline.timeout_s * MARGIN)  # A long pause could cost the session.
        return self._rng.uniform(longest / 2, longest)

    def _handshake_timeout_s(self) -> float:
        """Return how long one server may take to grant the session, so that the others are tried in time."""
        session = self._session
        timeout_s, life = session.timeout_ms / 1000, session.life
        if life is None:
            return self._servers.attempt_timeout_s(min(timeout_s, session.connect_timeout_ms / 1000), timeout_s)
        if not life.time_left_s:
            return self._servers.attempt_timeout_s(timeout_s, timeout_s)
        # While a lock relies on the session, one attempt gets at most a quarter of the timeout.
        return timeout_s / max(len(self._servers), 4 if life.deadline.reliers else 1)

    async def _use_server(self, server: KnownServer) -> bool:
        """Connect to one server, and use the connection until it is lost.

        Returns False if no connection was established. `Session.failure` then says why.
        """
        session = self._session
        connection: ServerConnection | None = None
        connections = session.connections
        address = server.address
        dial = self._servers.dialler_of(server)
        relay = None
        if session.has_ping_thread:
            relay = PingThread()
        reason = NO_ANSWER
        self._servers.note_attempt(server)
        try:
            with anyio.move_on_after(self._handshake_timeout_s()) as self._connection_scope:
                await self._close_abandoned(dial, address)
                stream = await (dial(address) if relay is None else relay.open(dial, address))
                connection = ServerConnection(stream)
                sent_s = session.loop.now()
                try:
                    response, rest = await shake_hands(connection, self.connect_request())
                except ConnectionLossError:
                    await self._end_if_behind(dial, address)
                    raise
                if response.timeout_ms > 0:
                    rest += await sasl_login.log_in_first(connection, session.identities, address.host)

                session.check_deadline()
                if self._connection_scope.cancel_called or session.has_ended:
                    return False
                self._servers.note_connected()
                if response.timeout_ms <= 0:
                    self._next = server
                    session.expire("has expired", may_live=False)
                    return True

                self._connection_scope.deadline = inf
                established = self._on_connected(server, response, sent_s)
                if relay is not None:
                    relay.life = session.life
                await self._run_connection(established, connection, rest)
        except AuthFailedError as error:
            session.give_up(SessionState.AUTH_FAILED, partial(copy, error))
        except (OSError, ConnectionLossError, ProtocolError) as error:
            reason = plain_reason((relay and relay.error) or error)
            if reason == CLOSED_BY_SERVER:
                reason += "; it may have no quorum, be behind, expect TLS or be full"
        finally:
            self._connection_scope = None
            if connection is not None:
                await connection.aclose()
        if session.connections == connections:
            self._servers.note_failure(server, reason)
        return session.connections > connections

    async def _end_if_behind(self, dial: StreamDialler, address: Address) -> None:
        """End a session that is past its deadline, if the server disconnects because it is behind our last zxid.

        A server whose data was wiped or restored would do so forever, and never report that the session has expired.
        """
        session = self._session
        life = session.life
        seen_zxid = session.last_zxid
        if life is None or life.failure is not None:
            return
        is_past_deadline = not life.time_left_s
        if not is_past_deadline or not seen_zxid or not self._seen_writable:
            return
        async with aclosing(ServerConnection(await dial(address))) as connection:
            response, _ = await shake_hands(connection, self.connect_request(seen_zxid=0))
        # A single refusal may be a coincidence: the server may have started serving between the two handshakes.
        was_behind = self._was_behind
        self._was_behind = True
        if life.failure is None and (response.timeout_ms <= 0 or was_behind):
            self._servers.note_connected()
            how = f"is lost: {address} is behind zxid {seen_zxid:#x}, as after its data was wiped or restored"
            session.expire(how, may_live=response.timeout_ms > 0)

    async def _close_abandoned(self, dial: StreamDialler, address: Address) -> None:
        """Close the abandoned session on the server, so that others need not wait for its ephemerals to expire."""
        if self._abandoned is None:
            return
        connection = ServerConnection(await dial(address))
        try:
            response, _ = await shake_hands(connection, self._abandoned)
            # Try only once, because each handshake restarts the session's timeout.
            self._abandoned = None
            if response.timeout_ms > 0:
                await sasl_login.log_in_first(connection, self._session.identities, address.host)
                await connection.close_session()
        except ConnectionLossError:
            if not self._read_only:
                raise
            # A read-only server rejects the old session, but may still grant a new one.
        finally:
            await connection.aclose()

    def connect_request(self, seen_zxid: int | None = None) -> ConnectRequest:
        # A session that only read-only servers know cannot be resumed.
        known = self._session.session_id if self._seen_writable else 0
        password = self._password if self._seen_writable else bytes(PASSWORD_BYTES)
        zxid = self._session.last_zxid if seen_zxid is None else seen_zxid
        return ConnectRequest(0, zxid, self._requested_timeout_ms, known, password, self._read_only)

    def _on_connected(self, server: KnownServer, response: ConnectResponse, sent_s: float) -> Connection:
        session = self._session
        self._is_moving = False
        self._was_behind = False
        self._password = response.password or b""
        self._seen_writable = self._seen_writable or not response.read_only
        unsupported = self._unsupported.setdefault(server, set())
        connection = Connection(session.connections + 1, session.loop, unsupported, partial(self._move, server))
        session.on_connected(server, connection, response, sent_s)
        return connection

    async def _run_connection(self, connection: Connection, stream: ServerConnection, frames: list[bytes]) -> None:
        """Send and receive until the connection is lost."""
        session = self._session
        server = session.server
        is_loop_ending = False
        exchange = Exchange(session, connection, stream)
        helpers = [session.spawn(exchange.send_requests)]
        if session.state is SessionState.CONNECTED_READ_ONLY:
            helpers.append(session.spawn(self._look_for_writable))
        try:
            await exchange.receive_replies(frames)
        except (ConnectionLossError, ProtocolError) as error:
            self.loss_reason = str(error)
        except anyio.get_cancelled_exc_class():
            # The loop is shutting down and cancels all its tasks, so no other task can close the session.
            is_loop_ending = session.server is not None and not session.has_ended
            if is_loop_ending and await session.end_with_loop() and not stream.is_within_frame:
                with anyio.move_on_after(CLOSE_S_MAX, shield=True), suppress(ProtocolError):
                    await stream.close_session()
            raise
        finally:
            lost = f"lost the connection to {server}: {self.loss_reason}"
            connection.fail_sent(lambda call: partial(connection_loss_error, call.frame, lost))
            session.note_no_server()
            if session.state.is_connected:
                if not self._is_moving and not session.is_closing and not is_loop_ending:
                    session.outage_log.lost_connection(lost, session.session_id)
                session.set_state(SessionState.SUSPENDED)
            for helper in helpers:
                helper.cancel()
            for helper in helpers:
                await helper.join()

    async def _look_for_writable(self) -> None:
        better = await find_writable(self._servers)
        self._move(better, f"{better} accepts writes")

    def _move(self, server: KnownServer, why: str) -> None:
        self._next = server
        self._is_moving = True
        self.disconnect(why)
