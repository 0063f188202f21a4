"""Plain sockets that speak the ZooKeeper client protocol, to prepare and to measure a load.

The load generator is `tools.bench.workloads`, and `load_requests` builds the frames.

This module imports nothing from zkstore, so that it cannot share a bug with the server that it measures.
"""

import gc
import resource
import socket
import ssl
import struct
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import islice
from time import perf_counter, process_time
from typing import BinaryIO

from tools.harness.load_requests import (
    CLOSE_SESSION,
    EXISTS,
    REPLY_HEADER_BYTES,
    Nodes,
    connect_request,
    create_request,
    read_request,
    request,
)

HANDSHAKE_REPLY_BYTES = 41
"""The size of a ConnectResponse with the readOnly byte, including its length prefix."""

CONNECT_CHUNK = 50
"""The number of connections opened at once. It matches the default accept backlog of an Apache server."""

FILL_CHUNK = 500
"""The number of creates sent at once while filling. Two chunks are in flight."""

RECEIVE_BYTES = 1 << 18
EVENTS_PER_POLL = 256
REPLY_TIMEOUT_S = 30.0
"""How long to wait for a single reply."""

NODE_EXISTS, NO_NODE = -110, -101

_REPLY = struct.Struct(">iiqi")
_INT = struct.Struct(">i")


Address = tuple[str, int]
"""Host and port."""


class LoadError(Exception):
    """The server sent an unexpected reply, or closed the connection."""


# --- results --------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class LoadResult:
    """The result of one load.

    `client_cpu` is the number of cores that the generator itself used. Only a script has `cycles_per_s`.
    """

    mode: str
    conns: int
    depth: int
    requests: int
    requests_per_s: float
    p50_us: int
    p99_us: int
    p999_us: int
    longest_us: int
    client_cpu: float
    cycles_per_s: float | None = None

    @property
    def throughput(self) -> float:
        """The work done in a second. For a script that is cycles, because a contended lock takes more requests."""
        return self.requests_per_s if self.cycles_per_s is None else self.cycles_per_s

    def line(self) -> str:
        """Format the result as one line."""
        return (
            f"mode={self.mode} conns={self.conns} depth={self.depth} requests_per_s={self.requests_per_s:.0f} "
            f"p50_us={self.p50_us} p99_us={self.p99_us} p999_us={self.p999_us} longest_us={self.longest_us} "
            f"client_cpu={self.client_cpu:.2f}"
        ) + ("" if self.cycles_per_s is None else f" cycles_per_s={self.cycles_per_s:.0f}")


def percentile(counts: dict[int, int], fraction: float) -> int:
    """Return the smallest key that covers `fraction` of a histogram's counts, or 0 if it is empty."""
    rank = fraction * sum(counts.values())
    seen = 0
    for key in sorted(counts):
        seen += counts[key]
        if seen >= rank:
            return key
    return 0


# --- connections ----------------------------------------------------------------------------------


def parse_addresses(given: str) -> list[Address]:
    """Parse `HOST:PORT[,HOST:PORT...]`. Raise ValueError if it is malformed."""
    return [parse_address(address) for address in given.split(",")]


def parse_address(address: str) -> Address:
    """Parse `HOST:PORT`. Raise ValueError if it is malformed."""
    host, colon, port = address.rpartition(":")
    if not (host and colon and port.isdigit()):
        raise ValueError(f"{address!r} is not HOST:PORT")
    return host, int(port)


def positive(given: str) -> int:
    """Parse a positive integer. Raise ValueError for anything else."""
    number = int(given)
    if number < 1:
        raise ValueError(f"{given} is not above 0")
    return number


def receive_exactly(sock: socket.socket, count: int) -> bytes:
    """Receive exactly `count` bytes. Raise LoadError if the server closes the connection first."""
    parts = bytearray()
    while len(parts) < count:
        part = sock.recv(count - len(parts))
        if not part:
            raise LoadError("the server closed the connection")
        parts += part
    return bytes(parts)


def connect(address: Address, tls: ssl.SSLContext | None = None) -> socket.socket:
    """Open a connection that sends without delay, also during the TLS handshake."""
    sock = socket.create_connection(address, timeout=REPLY_TIMEOUT_S)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return sock if tls is None else tls.wrap_socket(sock)


@contextmanager
def sessions(
    addresses: Sequence[Address], count: int, tls: ssl.SSLContext | None = None
) -> Iterator[list[socket.socket]]:
    """Open `count` connections, each with a new session, spread evenly over the servers.

    The sessions are closed at the end, so that none expires during the next load. After an error, only the sockets are
    closed.
    """
    with ExitStack() as stack:
        socks = []
        for first in range(0, count, CONNECT_CHUNK):
            chunk = [
                stack.enter_context(connect(addresses[number % len(addresses)], tls))
                for number in range(first, min(first + CONNECT_CHUNK, count))
            ]
            open_sessions(chunk)
            socks += chunk
        yield socks
        for first in range(0, count, CONNECT_CHUNK):
            close_sessions(socks[first : first + CONNECT_CHUNK])


def open_sessions(socks: Sequence[socket.socket]) -> None:
    """Request a session on every connection, and then read the responses. Raise LoadError if one is refused."""
    for sock in socks:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.sendall(connect_request())
    for sock in socks:
        check_session(receive_exactly(sock, HANDSHAKE_REPLY_BYTES))


def check_session(response: bytes) -> None:
    """Raise LoadError unless this ConnectResponse frame grants a session."""
    if _INT.unpack_from(response, 8)[0] <= 0:
        raise LoadError("the server refused a session")


def close_sessions(socks: Sequence[socket.socket]) -> None:
    """Close the session of every connection, and then wait for the replies."""
    for sock in socks:
        sock.settimeout(REPLY_TIMEOUT_S)
        sock.sendall(request(1, CLOSE_SESSION))
    for sock in socks:
        receive_exactly(sock, REPLY_HEADER_BYTES)


@contextmanager
def setup_session(address: Address, tls: ssl.SSLContext | None = None) -> Iterator[UnmeasuredSession]:
    """Open a separate session for requests that are not measured."""
    with sessions([address], 1, tls) as [sock], sock.makefile("rb") as replies:
        yield UnmeasuredSession(sock, replies)


class UnmeasuredSession:
    """A session for setup and verification, which reads every reply in full."""

    def __init__(self, sock: socket.socket, replies: BinaryIO) -> None:
        self.sock = sock
        self.replies = replies

    def receive(self) -> tuple[int, int, bytes]:
        """Return the next reply as (xid, error code, body)."""
        header = self.replies.read(REPLY_HEADER_BYTES)
        if len(header) < REPLY_HEADER_BYTES:
            raise LoadError("the server closed the connection")
        size, xid, _, error = _REPLY.unpack(header)
        return xid, error, self.replies.read(size - 16)

    def call(self, frame: bytes) -> tuple[int, bytes]:
        """Send one request and return its error code and body."""
        self.sock.sendall(frame)
        _, error, body = self.receive()
        return error, body

    def lacks(self, path: bytes) -> bool:
        """Return whether the znode does not exist."""
        return self.call(read_request(1, EXISTS, path))[0] == NO_NODE

    def create_all(self, paths: Iterator[bytes], data: bytes) -> None:
        """Create znodes with pipelined requests. Existing znodes are left unchanged."""
        self.send_all((create_request(1, path, data) for path in paths), (0, NODE_EXISTS))

    def send_all(self, frames: Iterator[bytes], codes: tuple[int, ...]) -> None:
        """Send the requests, two chunks at a time. Raise LoadError if a reply's code is not in `codes`."""
        waiting = 0
        while chunk := list(islice(frames, FILL_CHUNK)):
            self.sock.sendall(b"".join(chunk))
            self.expect(waiting, codes)
            waiting = len(chunk)
        self.expect(waiting, codes)

    def expect(self, count: int, codes: tuple[int, ...] = (0,)) -> None:
        """Read replies. Raise LoadError if one has another code."""
        for _ in range(count):
            _, error, _ = self.receive()
            if error not in codes:
                raise LoadError(f"a request failed with error {error}")


def fill(address: Address, nodes: Nodes, size: int) -> None:
    """Create the znodes that the loads need, unless the last ones already exist."""
    with setup_session(address) as client:
        if client.lacks(nodes.path(nodes.count - 1)):
            client.create_all(iter([b"/benchc", *nodes.ancestors()]), b"")
            client.create_all(map(nodes.path, range(nodes.count)), b"x" * size)
        if client.lacks(nodes.listed_path(nodes.listed - 1)):
            client.create_all(iter([nodes.listing]), b"")
            client.create_all(map(nodes.listed_path, range(nodes.listed)), b"")


def raise_open_files_limit(count: int) -> None:
    """Raise the soft limit of open files as far as needed and allowed."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = count + 64
    if soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(wanted, hard), hard))


def measure(
    mode: str, conns: int, depth: int, seconds: float, drive_until: Callable[[float], dict[int, int]]
) -> LoadResult:
    """Warm up and measure. `drive_until` keeps the load going until a deadline, and returns a histogram in µs."""
    gc.disable()  # nothing in the loop makes cycles, and a collection would count as the server's latency
    try:
        drive_until(perf_counter() + seconds / 10)
        began_s, began_cpu_s = perf_counter(), process_time()
        counts = drive_until(began_s + seconds)
        elapsed_s, cpu_s = perf_counter() - began_s, process_time() - began_cpu_s
    finally:
        gc.enable()
    count = sum(counts.values())
    return LoadResult(
        mode=mode,
        conns=conns,
        depth=depth,
        requests=count,
        requests_per_s=count / elapsed_s,
        p50_us=percentile(counts, 0.5),
        p99_us=percentile(counts, 0.99),
        p999_us=percentile(counts, 0.999),
        longest_us=max(counts, default=0),
        client_cpu=cpu_s / elapsed_s,
    )
