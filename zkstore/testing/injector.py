"""Carries out the fault of a request, from the moment that the proxy holds the request until the fault is healed.

The proxy only simulates an outage. Meanwhile it keeps the sessions alive, because a stopped server would not expire
them either. If the proxy has told a client a shorter session timeout, it enforces that timeout itself. So lasting
faults work with any server, and do not affect a test's direct connections. A lasting fault is one that takes at least a
session timeout, such as an outage. A fault is healed once it is over, and each session that it cut off is back, has
ended or has timed out.

A relay is one client connection through the proxy. It withholds the reply to the request that has the fault, and once
it `is_detached`, its client hears nothing more from the server. The `IDLE_FAULTS` strike just after the client has got
that reply. So do an outage and a silence if the request `relies_on_session`, as the create of an ephemeral does.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Final, NamedTuple, Protocol

from zkstore.common.system import clock_s
from zkstore.errors import ZkStoreError
from zkstore.testing.relay import Relay, renew_session
from zkstore.testing.requests import IDLE_FAULTS, LASTING_FAULTS, Fault, Note, Request
from zkstore.testing.sessions import Session, Sessions

_FAULT_LENGTH_TIMEOUTS: Final = 1.5
"""How long a lasting fault goes on, in session timeouts."""
_POLL_S: Final = 0.02
_NEXT_REQUEST_S: Final = 0.1
"""How long a fault that follows a reply waits for the client's next request, which is then lost.

Without this wait, chance would decide whether the client sends that request before its connection breaks.
"""


class Program(Protocol):
    """The processes of the clients."""

    def restart(self) -> None:
        """Kill them all, and start the program again."""

    def paused(self, port: int, peer_port: int) -> AbstractContextManager[None]:
        """Within the block, stop the process that has this connection."""


class _ClosedError(Exception):
    """The proxy was closed during a fault."""


class _Blockade(NamedTuple):
    """Keeps one session from connecting, or all if `session_id` is 0. It keeps new sessions out in both cases.

    A `session_id` of 0 stands for an outage. New sessions are then refused, and so are reconnects before
    `refuses_until_s`. All other connections that a blockade affects are kept waiting.
    """

    session_id: int
    refuses_until_s: float = 0.0


class Injector:
    """The faults of one proxy.

    Attributes:
        lock: new connections wait for it, so that no client sees half a fault.
        unhealed: the connections whose fault has fired, and is not over.
        failures: why faults could not be injected.
    """

    def __init__(
        self, sessions: Sessions, relays: set[Relay], closed: threading.Event, program: Program | None
    ) -> None:
        self.program = program
        self.lock = threading.Lock()
        self.unhealed: set[Relay] = set()
        self.failures: list[str] = []
        self._sessions = sessions
        self._relays = relays
        self._closed = closed
        self._blockades: list[_Blockade] = []

    def admit(self, relay: Relay) -> None:
        """Make a new connection wait while a fault lasts, or raise OSError to refuse it."""
        session_id = relay.asked.session_id  # 0 for a new session
        has_waited = False
        while found := [each for each in self._blockades if not session_id or each.session_id in (0, session_id)]:
            outages = [each for each in found if not each.session_id]
            is_refused = any(not session_id or clock_s() < each.refuses_until_s for each in outages)
            if is_refused or self._closed.wait(_POLL_S):
                relay.cut()
                raise ConnectionRefusedError
            has_waited = True
        if has_waited and relay.has_client_left():
            raise ConnectionResetError

    def fire(self, relay: Relay, request: Request, send: Callable[[], None]) -> None:
        """Inject the request's fault, and return when it is healed. `send` passes the request on."""
        try:
            relay.wait_for_replies()  # Otherwise chance would decide which earlier replies are lost too.
            absent = self._inject(self._sessions.of(relay), relay, request, send)
            relay.cut()
            self._wait_for_return(absent, expires=request.fault in LASTING_FAULTS or self.program is not None)
        except _ClosedError:
            pass
        except (OSError, ZkStoreError) as error:
            self.failures.append(f"{request.fault} at {request.point} could not be injected: {error}")
        finally:
            relay.cut()
            self.unhealed.discard(relay)

    def _inject(
        self, session: Session, relay: Relay, request: Request, send: Callable[[], None]
    ) -> dict[Session, Relay]:
        """Carry out the fault. Return the sessions that have lost their connections, each with that connection."""
        fault = request.fault
        with self.lock:
            if fault not in (Fault.REQUEST_LOST, Fault.EXPIRED_BEFORE):
                send()
                relay.wait_for_replies()
            relay.is_detached = True
            if fault in (Fault.EXPIRED_BEFORE, Fault.EXPIRED_AFTER, Fault.EXPIRED_IDLE):
                self._sessions.expire(session)  # before any reply, so that each run finds the same tree
            elif fault is Fault.SERVER_CRASH and (server := session.upstream.server) is not None:
                server.crash()
                server.start()

        if fault is Fault.OUTAGE:
            return self._outage(relay, request)
        if fault is Fault.CLIENT_KILLED:
            return self._kill()
        if fault is Fault.SILENCE:
            self._silence(session, relay, request)
        elif fault is Fault.CLIENT_PAUSED:
            self._pause(session, relay)
        elif fault in IDLE_FAULTS:
            _reply(relay)
        return {session: relay}

    def _outage(self, relay: Relay, request: Request) -> dict[Session, Relay]:
        absent = self._cut_off_all()
        length_s = _FAULT_LENGTH_TIMEOUTS * max((each.timeout_s for each in absent), default=0)
        end_s = clock_s() + length_s
        # In the second half of the outage, a client that reconnects is kept waiting, as if the server were loading its
        # data. More refusals would make the client's back-off long.
        with self._blocked(
            _Blockade(session_id=0, refuses_until_s=end_s - length_s / 2), "", f"an outage of {length_s:g} s"
        ):
            for other in self._relays.copy() - {relay}:
                other.cut()
            if request.relies_on_session:
                _reply(relay)
            relay.cut()
            while (left_s := end_s - clock_s()) > 0:
                # Renew the sessions every quarter of the shortest timeout.
                self._sleep(min(left_s, *(each.granted.timeout_ms / 4000 for each in absent)))
                for each in absent:
                    if not each.has_ended:
                        renew_session(each.upstream.address, each.granted)
        return absent

    def _silence(self, session: Session, relay: Relay, request: Request) -> None:
        self._sessions.has_expired = session.is_cut_off = True
        length_s = _FAULT_LENGTH_TIMEOUTS * session.timeout_s
        with self._blocked(_Blockade(session.granted.session_id), session.client, f"a silence of {length_s:g} s"):
            if request.relies_on_session:
                _reply(relay)
            self._sleep(session.timeout_s)
            with self.lock:
                self._sessions.expire(session)
            self._sleep(length_s - session.timeout_s)

    def _kill(self) -> dict[Session, Relay]:
        assert self.program is not None
        absent = self._cut_off_all()
        self._sessions.note(Note("", "the program is killed, and started again"))
        self.program.restart()
        return absent

    def _pause(self, session: Session, relay: Relay) -> None:
        assert self.program is not None
        length_s = _FAULT_LENGTH_TIMEOUTS * session.timeout_s
        with self.program.paused(*relay.ports):
            self._sessions.note(Note(session.client, f"its process is paused for {length_s:g} s"))
            relay.pass_withheld()  # The paused client will read this reply only when it is long out of date.
            # Expire the session halfway between its timeout and the end of the pause.
            self._sleep((length_s + session.timeout_s) / 2)
            with self.lock:
                for each in self._sessions:  # The process may have other sessions.
                    if each is session or (not each.has_ended and clock_s() - each.relay.heard_s > each.timeout_s):
                        self._sessions.expire(each)
            self._sleep((length_s - session.timeout_s) / 2)
            self._sessions.note(Note(session.client, "its process goes on"))
        relay.swallow_next_request(_NEXT_REQUEST_S)

    def _cut_off_all(self) -> dict[Session, Relay]:
        absent = {each: each.relay for each in self._sessions if not each.has_ended}
        for each in absent:
            self._sessions.has_expired = each.is_cut_off = True
        return absent

    def _wait_for_return(self, absent: dict[Session, Relay], *, expires: bool) -> None:
        """Wait until each session has reconnected, ended or timed out. With `expires`, a timeout also expires it."""
        began_s = clock_s()
        while absent := {each: relay for each, relay in absent.items() if each.relay is relay and not each.has_ended}:
            for session in [each for each in absent if clock_s() - began_s > each.timeout_s]:
                with self.lock:
                    if absent.pop(session) is session.relay and expires:
                        self._sessions.expire(session)
            self._sleep(_POLL_S)

    @contextmanager
    def _blocked(self, blockade: _Blockade, client: str, what: str) -> Iterator[None]:
        self._blockades.append(blockade)
        self._sessions.note(Note(client, f"{what} begins"))
        try:
            yield
            self._sessions.note(Note(client, f"{what} ends"))
        finally:
            self._blockades.remove(blockade)

    def _sleep(self, duration_s: float) -> None:
        if self._closed.wait(duration_s):
            raise _ClosedError


def _reply(relay: Relay) -> None:
    """Give the client the withheld reply, and lose the request that it sends next."""
    relay.pass_withheld()
    relay.swallow_next_request(_NEXT_REQUEST_S)
