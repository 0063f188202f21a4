"""Plays a script or a plain load on running servers, and measures it."""

import os
import select
import socket
import ssl
import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import cycle
from time import perf_counter

from tools.bench.workloads import script as scripts
from tools.bench.workloads.session import Counts, PlainSession, ScriptSession
from tools.harness import load
from tools.harness.load import EVENTS_PER_POLL, REPLY_TIMEOUT_S, Address, LoadError, LoadResult
from tools.harness.load_requests import Nodes, plain_requests, reply_sizes

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_SEND_TIMEOUT = struct.pack("ll", int(REPLY_TIMEOUT_S), 0)


class Clients:
    """The connections of one load, each with its session."""

    def __init__(self, epoll: select.epoll, tls: ssl.SSLContext | None, counts: Counts) -> None:
        self._epoll = epoll
        self._tls = tls
        self._counts = counts
        self._buffer = memoryview(bytearray(load.RECEIVE_BYTES))
        self._connections: dict[int, tuple[socket.socket, ScriptSession, Address]] = {}

    def add(self, address: Address, session: ScriptSession) -> None:
        """Connect, and open the session."""
        self._connect(address, session).sendall(session.open())
        self._wait_until_idle()

    def start(self) -> None:
        """Start all workers."""
        for sock, session, _ in self._connections.values():
            sock.sendall(session.start())

    def drive_until(self, deadline: float) -> dict[int, int]:
        """Count afresh, and keep the workers going until `deadline`. Return a latency histogram in µs."""
        self._counts.cycles = 0
        self._counts.latencies_us.clear()
        while (left_s := deadline - perf_counter()) > 0:
            self._poll(left_s)
        return self._counts.latencies_us

    def pace_until(self, deadline: float, per_second: float) -> dict[int, int]:
        """Count afresh, and let plain sessions take turns at this rate, however many requests are in flight."""
        self._counts.latencies_us.clear()
        turns, due_s = cycle(self._connections.values()), perf_counter()
        while (due_s := due_s + 1 / per_second) < deadline:
            self._poll(0)
            while (left_s := due_s - perf_counter()) > 0:
                select.select([self._epoll], [], [], left_s)  # Unlike epoll, it can wait for less than 1 ms.
                self._poll(0)
            sock, session, _ = next(turns)
            assert isinstance(session, PlainSession), "a script sets its own pace"
            sock.sendall(session.one_more(due_s))
        self._wait_until_idle()
        return self._counts.latencies_us

    def finish(self) -> None:
        """Let the workers complete their cycles, and close the sessions."""
        for _, session, _ in self._connections.values():
            session.stop()
        self._wait_until_idle()
        for descriptor, (sock, session, _) in list(self._connections.items()):
            sock.sendall(session.close())
            self._wait_until_idle()
            self._disconnect(descriptor)

    def disconnect_all(self) -> None:
        """Close the sockets that are still open."""
        for descriptor in list(self._connections):
            self._disconnect(descriptor)

    def _connect(self, address: Address, session: ScriptSession) -> socket.socket:
        sock = load.connect(address, self._tls)
        self._connections[sock.fileno()] = (sock, session, address)
        # Python's own timeout would cost a system call for every send and receive. A receive follows readiness.
        sock.settimeout(None)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, _SEND_TIMEOUT)
        # Thousands of connections a second would use up the ports, if each lingered in TIME_WAIT.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        self._epoll.register(sock, select.EPOLLIN)
        return sock

    def _disconnect(self, descriptor: int) -> None:
        self._connections.pop(descriptor)[0].close()  # This also takes it out of the epoll set.

    def _wait_until_idle(self) -> None:
        while any(session.is_busy for _, session, _ in self._connections.values()):
            if not self._poll(REPLY_TIMEOUT_S):
                raise LoadError(f"the server sent nothing for {REPLY_TIMEOUT_S:g} s")

    def _poll(self, timeout_s: float) -> bool:
        """Pass on what has arrived, and send the next requests. Return whether anything arrived."""
        ready = self._epoll.poll(timeout_s, EVENTS_PER_POLL)
        connections, buffer, now = self._connections, self._buffer, perf_counter()
        for descriptor, _ in ready:
            sock, session, address = connections[descriptor]
            size = sock.recv_into(buffer)
            if not size:
                raise LoadError("the server closed the connection")
            if frames := session.receive(bytes(buffer[:size]), now):
                if session.needs_connection:
                    session.needs_connection = False
                    self._disconnect(descriptor)
                    sock = self._connect(address, session)
                sock.sendall(frames)
        return bool(ready)


@contextmanager
def connected(
    addresses: Sequence[Address], sessions: Sequence[ScriptSession], counts: Counts, tls: ssl.SSLContext | None = None
) -> Iterator[Clients]:
    """Open the sessions, spread over the servers, and finish them at the end."""
    load.raise_open_files_limit(len(sessions))
    with select.epoll() as epoll:
        clients = Clients(epoll, tls, counts)
        try:
            for address, session in zip(cycle(addresses), sessions):
                clients.add(address, session)  # A new session is a write, so its server has seen the setup.
            yield clients
            clients.finish()
        finally:
            clients.disconnect_all()


def unverified_tls() -> ssl.SSLContext:
    """Return a client context that accepts any certificate, since a load carries nothing worth protecting."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def run(
    addresses: Sequence[Address], name: str, conns: int, workers: int, seconds: float, *, is_tls: bool = False
) -> LoadResult:
    """Play a workload or a script's file with `workers` on each connection: set up, warm up and measure."""
    script, counts, tls = scripts.read(name), Counts(), unverified_tls() if is_tls else None
    sessions = [
        ScriptSession(script, range(index * workers, (index + 1) * workers), counts, os.getpid())
        for index in range(conns)
    ]
    with load.setup_session(addresses[0], tls) as client:
        client.send_all(iter(script.logins), (0,))
        client.send_all(script.setup_frames(conns * workers), (0, load.NODE_EXISTS))
    with connected(addresses, sessions, counts, tls) as clients:
        clients.start()
        result = load.measure(name, conns, workers, seconds, clients.drive_until)
        return replace(result, cycles_per_s=result.requests_per_s * counts.cycles / max(1, result.requests))


def run_plain(
    addresses: Sequence[Address], mode: str, conns: int, depth: int, seconds: float, *, size: int = 100, nodes: Nodes
) -> LoadResult:
    """Keep `depth` requests of one kind in flight on each connection: fill, warm up and measure."""
    load.fill(addresses[0], nodes, size)
    counts, frames = Counts(), cycle(plain_requests(mode, nodes, size))
    sessions = [PlainSession(frames, depth, counts, reply_sizes(mode, nodes, size)) for _ in range(conns)]
    with connected(addresses, sessions, counts) as clients:
        clients.start()
        result = load.measure(mode, conns, depth, seconds, clients.drive_until)
    # A stall may have outlasted the measurement.
    return replace(result, longest_us=max(counts.latencies_us, default=0))
