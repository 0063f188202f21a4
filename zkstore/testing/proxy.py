"""A proxy that knows ZooKeeper's client protocol, and injects a fault at the request that a test chooses."""

from __future__ import annotations

import math
import selectors
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import partial
from typing import TYPE_CHECKING, Final, Self

from zkstore.client import connect_string
from zkstore.errors import ZkStoreError
from zkstore.model.integers import hex_text
from zkstore.model.watches import EventType
from zkstore.protocol.jute import Reader
from zkstore.protocol.records import ConnectResponse
from zkstore.testing import forks
from zkstore.testing.chroot import Chroot
from zkstore.testing.hints import explain_missing
from zkstore.testing.injector import Injector, Program
from zkstore.testing.ports import free_ports
from zkstore.testing.relay import REPLIES, REPLY_S_MAX, REQUESTS, Hooks, Relay
from zkstore.testing.requests import (
    LASTING_FAULTS,
    PROGRAM_FAULTS,
    RANDOM,
    Fault,
    Note,
    Operations,
    Request,
    has_pattern,
    kind_named,
    kind_of,
    path_text,
    pattern_of,
    split_point,
)
from zkstore.testing.session_ids import SessionOrClient, session_id_of
from zkstore.testing.sessions import Sessions, Upstream
lazy from zkstore.testing.servers import Ensemble, Server

_HOST: Final = "127.0.0.1"
_POLL_S: Final = 0.005
_REQUESTS_SHOWN: Final = 10
# A fault such as an outage lasts longer than the session timeout. To save time, once such a fault is scheduled, the
# proxy shortens any timeout above _KEPT_MS_MAX to _SHORT_MS.
_SHORT_MS: Final = 2000
_KEPT_MS_MAX: Final = 5000
_EVENTS: Final = {int(each): each.name.lower().replace("_", " ") for each in EventType}


class FaultNotFiredError(ZkStoreError, AssertionError):
    """A fault was scheduled, but no request matched it, or it could not be injected."""


@dataclass(eq=False)
class _ScheduledFault:
    fault: Fault
    text: str
    matches: Callable[[Request], bool]
    matches_left: int
    is_required: bool = True


class Proxy:
    """A proxy that injects faults between your clients and the servers.

    Give it a `Server`, an `Ensemble`, a connection string, or a `Chroot` (a temporary subtree on running servers).

        with Server() as server, Proxy(server) as proxy:
            proxy.lose_reply("create", "/orders/*")
            place_order(proxy.address)

    Methods such as `lose_reply` schedule a fault for one future request. `kind` selects the type of request, and `path`
    is a shell pattern for its path. The fault fires once, at the `nth` matching request after the call. If a scheduled
    fault has not fired, the end of the block raises FaultNotFiredError.

    The proxy cannot read TLS traffic. It makes the znode /zookeeper/config appear empty. Otherwise, clients such as
    Java's Curator could read the servers' real addresses there, and bypass the proxy.

    Attributes:
        address: the connection string that leads through the proxy.
        direct: the connection string that bypasses the proxy, for a test's preparations and checks.
        requests: a list with a `Request` for each request that has reached the proxy, except pings.
        timeline: the same requests, mixed in order with notes about connections, watch events and injected faults.
        events: the number of watch events so far.
        is_down: set this to True to have the proxy close every new connection at once.
        session_timeout_s: a limit on the timeout of new sessions, so that a test need not wait long for an expiry. The
            limit applies only after you have scheduled one of the faults OUTAGE, SILENCE, CLIENT_KILLED and
            CLIENT_PAUSED (see `Fault`). By default, a timeout of up to 5 s is not changed, and a longer one is reduced
            to 2 s.
    """

    def __init__(self, target: Server | Ensemble | Chroot | str, *, program: Program | None = None) -> None:
        self.direct = target if isinstance(target, str) else target.address
        addresses, chroot = connect_string.parse(self.direct)
        if isinstance(target, str | Chroot):
            self._upstreams = [Upstream((host, port)) for host, port in addresses]
        else:
            servers = target.servers.values() if hasattr(target, "servers") else [target]
            self._upstreams = [Upstream((_HOST, server.port), server, target.expire) for server in servers]
        self._chroot = chroot if isinstance(target, Chroot) else ""
        self._ports = free_ports(len(self._upstreams))
        self.address = ",".join(f"{_HOST}:{port}" for port in self._ports) + chroot
        self.requests: list[Request] = []
        self.timeline: list[Request | Note] = []
        self.events = 0
        self.is_down = False
        self.session_timeout_s: float | None = None
        self._shortens_sessions = False
        self._scheduled: list[_ScheduledFault] = []
        self._counts: Counter[str] = Counter()
        self._relays: set[Relay] = set()
        self._threads: list[threading.Thread] = []
        self._silenced: list[str] = []
        self._delays_s: list[float] = []
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._resources = ExitStack()
        self._sessions = Sessions(self.timeline.append)
        self._injector = Injector(self._sessions, self._relays, self._closed, program)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.close()
        if kind is None:
            self.check()

    if not TYPE_CHECKING:  # A type checker would take every name for valid.
        __getattr__ = explain_missing

    def start(self) -> None:
        """Start listening. The proxy opens one port for each server."""
        self._closed.clear()
        with ExitStack() as stack:
            forks.running[self] = forks.Owned(self._ports)
            stack.callback(forks.running.pop, self, None)
            selector = stack.enter_context(selectors.DefaultSelector())
            for port, upstream in zip(self._ports, self._upstreams, strict=True):
                listener = stack.enter_context(socket.create_server((_HOST, port)))
                listener.setblocking(False)
                selector.register(listener, selectors.EVENT_READ, (listener, upstream))
            waker, woken = (stack.enter_context(each) for each in socket.socketpair())
            selector.register(woken, selectors.EVENT_READ)
            stack.callback(_start_thread(partial(self._accept, selector)).join)
            stack.callback(waker.send, b"\0")
            self._resources = stack.pop_all()

    def close(self) -> None:
        """Stop listening, and break all connections."""
        self._closed.set()
        self._resources.close()
        self.disconnect()
        for thread in self._threads:
            thread.join()

    # --- faults at a request ----------------------------------------------------------------------

    def lose_request(self, kind: str = "*", path: str = "*", *, nth: int = 1) -> None:
        """Break the connection before a request reaches the server. The session survives.

        This affects the `nth` request from now that has the type `kind` and matches the shell pattern `path`.
        """
        self._schedule(Fault.REQUEST_LOST, kind, path, nth)

    def lose_reply(self, kind: str = "*", path: str = "*", *, nth: int = 1) -> None:
        """Break the connection after a request is committed, but before the reply. The session survives.

        This affects the `nth` request from now that has the type `kind` and matches the shell pattern `path`.
        """
        self._schedule(Fault.REPLY_LOST, kind, path, nth)

    def expire_at(self, kind: str = "*", path: str = "*", *, nth: int = 1, after: bool = False) -> None:
        """Expire a client's session just before one of its requests reaches the server.

        This affects the `nth` request from now that has the type `kind` and matches the shell pattern `path`.

        With `after=True`, the session expires just after the request is committed. In both cases, the client gets no
        reply.
        """
        self._schedule(Fault.EXPIRED_AFTER if after else Fault.EXPIRED_BEFORE, kind, path, nth)

    def crash_at(self, kind: str = "*", path: str = "*", *, nth: int = 1) -> None:
        """Crash and restart the server after it commits a request, but before it replies.

        This affects the `nth` request from now that has the type `kind` and matches the shell pattern `path`.
        """
        self._schedule(Fault.SERVER_CRASH, kind, path, nth)

    def inject(self, fault: Fault | str, point: str, *, is_required: bool = True) -> None:
        """Schedule `fault` for the request `point`. Write both as they appear in the output of `zkstore sweep`.

        For example, `proxy.inject("reply-lost", "set /visits #1")` loses the reply to the first set of /visits.

        With `is_required=False`, it is no error if the fault never fires, and `pending` does not list it.
        """
        # A point names a request: "set /visits #1" is the first set of that path. RANDOM in it matches any znode name.
        pattern = ""
        nth = 1
        if RANDOM in point:
            pattern, nth = split_point(point)

        def matches(request: Request) -> bool:
            return has_pattern(request, pattern) if pattern else request.point == point

        self._add(_ScheduledFault(Fault(fault), point, matches, nth, is_required))

    @property
    def has_fired(self) -> bool:
        """Whether all scheduled faults have happened, even those that you gave `Proxy.inject` as not required."""
        with self._lock:
            return not self._scheduled

    @property
    def is_healed(self) -> bool:
        """Whether all faults that have happened are over, and each affected session has reconnected or timed out."""
        return not self._injector.unhealed

    def wait_until_healed(self) -> None:
        """Wait until the injected faults are over (`is_healed`).

        Call this before you check that a program has recovered by itself.
        """
        while not self.is_healed:
            time.sleep(_POLL_S)

    @property
    def has_expired(self) -> bool:
        """Whether a session has expired, or a fault has cut a client off for longer than its session timeout."""
        return self._sessions.is_any_lost()

    @has_expired.setter
    def has_expired(self, value: bool) -> None:
        self._sessions.has_expired = value

    @property
    def pending(self) -> list[str]:
        """The scheduled faults that have yet to happen, except those that you gave `Proxy.inject` as not required."""
        with self._lock:
            return [f"{scheduled.fault} at {scheduled.text}" for scheduled in self._scheduled if scheduled.is_required]

    def check(self) -> None:
        """Raise FaultNotFiredError if a scheduled fault has not occurred.

        Faults that you scheduled with `is_required=False` are ignored.
        """
        with self._injector.lock:
            problems = [*self._injector.failures, *(f"{text} never fired" for text in self.pending)]
        if problems:
            last = "".join(f"\n  {request}" for request in self.requests[-_REQUESTS_SHOWN:])
            seen = f"the last requests were:{last}" if last else "no request came; connect to the proxy's `address`"
            raise FaultNotFiredError("; ".join([*problems, seen]))

    def _schedule(self, fault: Fault, kind: str, path: str, nth: int) -> None:
        kind = kind if kind == "*" else kind_named(kind)
        if not path.startswith(("/", "*")):
            raise ValueError(f"the path {path!r} can match no request; begin it with / or *")
        if nth < 1:
            raise ValueError(f"nth counts from 1, so it cannot be {nth}")

        def matches(request: Request) -> bool:
            return kind in ("*", request.kind) and any(fnmatchcase(each, path) for each in request.paths or [""])

        self._add(_ScheduledFault(fault, f"{kind} {path} #{nth}", matches, nth))

    def _add(self, scheduled: _ScheduledFault) -> None:
        if scheduled.fault is Fault.SERVER_CRASH and self._upstreams[0].server is None:
            raise ValueError("a proxy cannot crash a server by its address; give it a Server or an Ensemble")
        if scheduled.fault in PROGRAM_FAULTS and self._injector.program is None:
            raise ValueError(f"{scheduled.fault} needs a program in a process of its own; use `zkstore sweep`")
        with self._lock:
            self._shortens_sessions |= scheduled.fault in LASTING_FAULTS
            self._scheduled.append(scheduled)

    # --- faults now -------------------------------------------------------------------------------

    def disconnect(self) -> None:
        """Break all connections. The sessions survive."""
        with self._lock:
            for relay in self._relays:
                relay.cut()

    def expire(self, session_id: SessionOrClient | None = None) -> None:
        """Expire the session with this id, or the session of this client.

        Without an argument, expire all sessions that have used the proxy. Raises KeyError if no matching session has
        used the proxy.
        """
        if session_id is not None:
            session_id = session_id_of(session_id)
        with self._injector.lock:
            chosen = [each for each in self._sessions if session_id in (None, each.granted.session_id)]
            if not chosen:
                which = "session" if session_id is None else f"session {hex_text(session_id)}"
                raise KeyError(f"no {which} has used the proxy")
            for session in chosen:
                self._sessions.expire(session)

    @contextmanager
    def silent(self, *, requests: bool = True, replies: bool = True) -> Iterator[None]:
        """Within a `with` block, hold all traffic back, as a dead network does. Connections stay open."""
        directions = []
        if requests:
            directions.append(REQUESTS)
        if replies:
            directions.append(REPLIES)
        self._silenced += directions
        try:
            yield
        finally:
            for direction in directions:
                self._silenced.remove(direction)

    @contextmanager
    def delay(self, delay_ms: float) -> Iterator[None]:
        """Within a `with` block, hold replies and watch events back for at least `delay_ms`."""
        if not delay_ms >= 0:
            raise ValueError(f"delay_ms is at least 0, not {delay_ms}")
        self._delays_s.append(delay_ms / 1000)
        try:
            yield
        finally:
            self._delays_s.remove(delay_ms / 1000)

    # --- the proxy's threads ----------------------------------------------------------------------

    def _accept(self, selector: selectors.BaseSelector) -> None:
        while True:
            for key, _ in selector.select():
                if key.data is None:  # `close` has written to the waker.
                    return
                listener, upstream = key.data
                with suppress(OSError):
                    client, _ = listener.accept()
                    thread = _start_thread(partial(self._serve, client, upstream))
                    self._threads = [*filter(threading.Thread.is_alive, self._threads), thread]

    def _serve(self, client: socket.socket, upstream: Upstream) -> None:
        with client, suppress(OSError), ExitStack() as stack:
            with self._injector.lock:
                server = stack.enter_context(socket.create_connection(upstream.address, REPLY_S_MAX))
            on_session = partial(self._on_session, upstream)
            relay = Relay(
                client, server, Hooks(self._on_chunk, self._on_handshake, on_session, self._on_request, self._on_event)
            )
            with self._lock:
                if self.is_down or self._closed.is_set():
                    return
                self._relays.add(relay)
            replies = _start_thread(relay.pass_replies)
            with suppress(OSError):
                self._injector.fire(relay, *relay.pass_requests())
            relay.end_requests()
            replies.join()
            with self._lock:
                self._relays.remove(relay)

    def _on_chunk(self, relay: Relay, direction: str) -> None:
        if direction == REPLIES and self._delays_s:
            self._closed.wait(sum(self._delays_s))
        while direction in self._silenced and not relay.is_broken:
            time.sleep(_POLL_S)

    def _on_handshake(self, relay: Relay, handshake: bytes) -> bytes:
        self._injector.admit(relay)
        return self._sessions.checked_handshake(relay, handshake)

    def _on_session(self, upstream: Upstream, relay: Relay, granted: ConnectResponse) -> int:
        timeout_ms = granted.timeout_ms
        if self._shortens_sessions:
            # Do not shorten a timeout that is short already, because the client has fitted its other timers to it.
            asked_ms = relay.asked.timeout_ms
            usual_ms = max(asked_ms, _SHORT_MS) if asked_ms <= _KEPT_MS_MAX else _SHORT_MS
            limit_ms = math.ceil((self.session_timeout_s or 0) * 1000)
            timeout_ms = min(timeout_ms, limit_ms or usual_ms)
        self._sessions.on_connect(upstream, relay, granted, timeout_ms / 1000)
        return timeout_ms

    def _on_event(self, relay: Relay, event: Reader) -> None:
        kind = event.int32()
        event.int32()  # the session's state
        path = path_text(event.buffer(), self._chroot)
        with self._lock:
            self.events += 1
            self.timeline.append(Note(self._sessions.of(relay).client, f"event: {_EVENTS.get(kind, kind)} {path}"))

    def _on_request(self, relay: Relay, opcode: int, body: bytes) -> tuple[Request, Operations]:
        if relay.session is None:  # Java's client does not wait for the end of the handshake.
            relay.wait_for_replies()
        if relay.session is None or not relay.session.session_id or relay.is_broken:
            raise ConnectionResetError  # No server will read this request, so it must not use up a fault.

        kind = kind_of(opcode)
        operations = Operations(opcode, body, self._chroot)
        if self._chroot and operations.stray_write:
            refusal = f"the proxy refused to {kind} {operations.stray_write}: the client ignores the address's chroot"
            self._injector.failures[:] = [refusal]
            raise ConnectionResetError
        pattern = pattern_of(kind, operations.paths)
        with self._lock:
            self._counts[pattern] += 1
            point = f"{pattern} #{self._counts[pattern]}"
            request = Request(relay.session.session_id, opcode, kind, operations.paths, point)
            self._sessions.of(relay).on_request(request)
            self.requests.append(request)
            self.timeline.append(request)
            self._assign_fault(relay, request)
        return request, operations

    def _assign_fault(self, relay: Relay, request: Request) -> None:
        """Count the request for each fault that it matches, and give it the first fault that is due."""
        # A connection whose fault is not over yet gets no further fault.
        matching = [each for each in self._scheduled if each.matches(request) and relay not in self._injector.unhealed]
        for scheduled in matching:
            scheduled.matches_left -= 1
            if scheduled.matches_left <= 0 and request.fault is None:
                request.fault = scheduled.fault
                self._injector.unhealed.add(relay)
                self._scheduled.remove(scheduled)


def _start_thread(function: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=function, name="zkstore proxy", daemon=True)
    thread.start()
    return thread
