"""Measures watch fan-out: how long one setData takes to reach all clients that watch the znode.

    python -m tools measure-watches 127.0.0.1:2181 1000

CONNS connections watch one znode, and another connection sets it. Each round is timed from that request until the last
connection has received the whole event. With `--http PORT`, the connections wait at zkstore's storage API instead, and
another client reads from the client port meanwhile.
"""

import argparse
import gc
import json
import re
import select
import socket
import sys
from collections.abc import Sequence
from contextlib import ExitStack, closing
from dataclasses import asdict, dataclass
from http.client import HTTPConnection
from statistics import median
from time import perf_counter, sleep

from tools.harness.load import (
    EVENTS_PER_POLL,
    REPLY_TIMEOUT_S,
    LoadError,
    UnmeasuredSession,
    parse_address,
    positive,
    raise_open_files_limit,
    receive_exactly,
    sessions,
    setup_session,
)
from tools.harness.load_requests import GET_DATA, REPLY_HEADER_BYTES, STAT_BYTES, Nodes, read_request, set_request

PATH = b"/bench-fanout"
WARM_UP_ROUNDS = 3
"""Rounds that are not measured. They give a JVM time to compile its hot paths."""

ROUNDS = 8
CHUNK = 100
"""The number of requests in flight during setup, which is not measured."""

_DATA = b"x" * 100
_TARGET = f"/api/v1/storage{PATH.decode()}"
_LOGINS = 4  # One login may have only half of a server's waiters.
_EMPTY_REPLY_BYTES = REPLY_HEADER_BYTES + 4 + STAT_BYTES
_EVENT_BYTES = REPLY_HEADER_BYTES + 4 + 4 + 4 + len(PATH)


@dataclass(frozen=True, slots=True)
class FanoutResult:
    """The median times until the first and the last connection received the event."""

    conns: int
    first_ms: float
    last_ms: float
    rounds: int

    def line(self) -> str:
        """Format the result as one line."""
        return f"conns={self.conns} first_ms={self.first_ms:.2f} last_ms={self.last_ms:.2f} rounds={self.rounds}"


@dataclass(frozen=True, slots=True)
class WaitersResult(FanoutResult):
    """The same for HTTP waiters, with the longest time that a read at the client port took meanwhile."""

    slowest_read_ms: float

    def line(self) -> str:
        """Format the result as one line."""
        return f"{super().line()} slowest_read_ms={self.slowest_read_ms:.2f}"


def watch(socks: Sequence[socket.socket]) -> None:
    """Set a watch on the znode from every connection."""
    frame = read_request(1, GET_DATA, PATH, watch=True)
    for first in range(0, len(socks), CHUNK):
        chunk = socks[first : first + CHUNK]
        for sock in chunk:
            sock.sendall(frame)
        for sock in chunk:
            receive_exactly(sock, _EMPTY_REPLY_BYTES + len(_DATA))


def read_all(socks: Sequence[socket.socket], nodes: Nodes, size: int, *, watch: bool) -> None:
    """Read every znode once, spread over the connections. With `watch`, set a watch on each."""
    for number, sock in enumerate(socks):
        mine = range(number, nodes.count, len(socks))
        for first in range(0, len(mine), CHUNK):
            chunk = mine[first : first + CHUNK]
            sock.sendall(b"".join(read_request(1, GET_DATA, nodes.path(node), watch=watch) for node in chunk))
            receive_exactly(sock, len(chunk) * (_EMPTY_REPLY_BYTES + size))


def one_round(writer: UnmeasuredSession, socks: Sequence[socket.socket], epoll: select.epoll) -> tuple[float, float]:
    """Set the watches and write the znode. Return the seconds until the first and the last event arrived."""
    watch(socks)
    by_descriptor = {sock.fileno(): sock for sock in socks}
    left = dict.fromkeys(by_descriptor, _EVENT_BYTES)
    first_s = 0.0
    began = perf_counter()
    writer.sock.sendall(set_request(1, PATH, _DATA))
    while left:
        ready = epoll.poll(REPLY_TIMEOUT_S, EVENTS_PER_POLL)
        if not ready:
            raise LoadError(f"{len(left)} connections were not notified")
        for descriptor, _ in ready:
            missing = left[descriptor] - len(by_descriptor[descriptor].recv(left[descriptor]))
            if missing == left[descriptor]:
                raise LoadError("the server closed a watching connection")
            if missing:
                left[descriptor] = missing
            else:
                del left[descriptor]
                first_s = first_s or perf_counter() - began
    last_s = perf_counter() - began
    if writer.receive()[1]:
        raise LoadError("the set failed")
    return first_s, last_s


def run(address: tuple[str, int], conns: int, rounds: int) -> FanoutResult:
    """Connect, warm up and measure."""
    raise_open_files_limit(conns)
    with setup_session(address) as writer, sessions([address], conns) as socks, select.epoll() as epoll:
        writer.create_all(iter([PATH]), _DATA)
        for sock in socks:
            epoll.register(sock.fileno(), select.EPOLLIN)
        gc.disable()  # a collection would count as the server's time
        try:
            times = [one_round(writer, socks, epoll) for _ in range(WARM_UP_ROUNDS + rounds)]
        finally:
            gc.enable()
        firsts, lasts = zip(*times[WARM_UP_ROUNDS:], strict=True)
    return FanoutResult(conns, median(firsts) * 1000, median(lasts) * 1000, rounds)


def _get(link: HTTPConnection, target: str) -> tuple[bytes, str]:
    """Return the content and the ETag of a page."""
    link.request("GET", target)
    with link.getresponse() as response:
        content = response.read()
        if response.status != 200:
            raise LoadError(f"{target} answered {response.status}: {content.decode(errors='replace')}")
        return content, response.headers.get("ETag", "")


def begin_waits(link: HTTPConnection, socks: list[socket.socket], conns: int, opened: ExitStack) -> None:
    """Make `conns` connections wait for a change, and open those that `socks` lacks."""
    _, tag = _get(link, _TARGET)
    for number in range(conns):
        if number == len(socks):
            socks.append(opened.enter_context(socket.create_connection((link.host, link.port), REPLY_TIMEOUT_S)))
        login = f"digest bench-{number % _LOGINS}:password"
        head = f"Host: {link.host}:{link.port}\r\nAuthorization: {login}\r\nIf-None-Match: {tag}"
        socks[number].sendall(f"GET {_TARGET}?wait=50s HTTP/1.1\r\n{head}\r\n\r\n".encode())
        if (number + 1) % CHUNK == 0 or number + 1 == conns:
            _await_waiters(link, number + 1)


def _await_waiters(link: HTTPConnection, count: int) -> None:
    deadline_s = perf_counter() + REPLY_TIMEOUT_S
    while not re.search(rb"(?m)^zkstore_http_waiters %d(\.0)?$" % count, _get(link, "/metrics")[0]):
        if perf_counter() > deadline_s:
            raise LoadError(f"the server does not let {count} requests wait; see its limit on open files")
        sleep(0.02)


def one_round_of_waiters(writer: UnmeasuredSession, socks: Sequence[socket.socket]) -> tuple[float, float, float]:
    """Write the znode. Return the seconds until the first and the last response, and those of the slowest read."""
    received = dict.fromkeys(socks, b"")
    by_descriptor = {sock.fileno(): sock for sock in socks}
    first_s = slowest_s = 0.0
    with select.epoll() as epoll:
        for sock in socks:
            epoll.register(sock, select.EPOLLIN)
        began = perf_counter()
        if writer.call(set_request(1, PATH, _DATA))[0]:
            raise LoadError("the set failed")
        while received:
            asked = perf_counter()
            if asked - began > REPLY_TIMEOUT_S:
                raise LoadError(f"{len(received)} connections did not get the value")
            writer.call(read_request(1, GET_DATA, PATH, watch=False))
            slowest_s = max(slowest_s, perf_counter() - asked)
            for descriptor, _ in epoll.poll(0.001):
                sock = by_descriptor[descriptor]
                received[sock] += sock.recv(1 << 16)
                if received[sock].endswith(_DATA):
                    del received[sock]
                    epoll.unregister(sock)
                    first_s = first_s or perf_counter() - began
    return first_s, perf_counter() - began, slowest_s


def run_over_http(address: tuple[str, int], http_port: int, conns: int, rounds: int) -> WaitersResult:
    """Like `run`, for requests that wait at the HTTP port of the same server."""
    raise_open_files_limit(conns)
    host, _ = address
    socks: list[socket.socket] = []
    times = []
    with setup_session(address) as writer, ExitStack() as opened:
        link = opened.enter_context(closing(HTTPConnection(host, http_port, REPLY_TIMEOUT_S)))
        writer.create_all(iter([PATH]), _DATA)
        for _ in range(rounds):
            begin_waits(link, socks, conns, opened)
            times.append(one_round_of_waiters(writer, socks))
    firsts, lasts, reads = zip(*times, strict=True)
    return WaitersResult(conns, median(firsts) * 1000, median(lasts) * 1000, rounds, max(reads) * 1000)


def parser() -> argparse.ArgumentParser:
    """Build the argument parser."""
    arguments = argparse.ArgumentParser(
        description="Measure how long one set takes to reach all clients that watch the znode.",
        epilog="example: python -m tools measure-watches 127.0.0.1:2181 1000",
    )
    arguments.add_argument("address", type=parse_address, metavar="HOST:PORT")
    arguments.add_argument("conns", type=positive, help="connections that watch")
    arguments.add_argument("--rounds", type=positive, default=ROUNDS, help=f"measured rounds (default {ROUNDS})")
    arguments.add_argument("--http", type=positive, metavar="PORT", help="wait at this HTTP port instead of watching")
    arguments.add_argument("--json", action="store_true", help="print the result as one JSON object")
    return arguments


def main() -> int:
    """Measure and print the result. Return 1 if the server failed."""
    options = parser().parse_args()
    try:
        if options.http is None:
            result = run(options.address, options.conns, options.rounds)
        else:
            result = run_over_http(options.address, options.http, options.conns, options.rounds)
    except (LoadError, OSError) as error:
        host, port = options.address
        print(f"fanout: {host}:{port}: {error}", file=sys.stderr)
        return 1
    print(json.dumps(asdict(result)) if options.json else result.line())
    return 0
