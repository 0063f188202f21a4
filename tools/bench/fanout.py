"""Measures watch fan-out: how long one setData takes to reach all clients that watch the znode.

    python -m tools measure-watches 127.0.0.1:2181 1000

CONNS connections watch one znode, and another connection sets it. Each round is timed from that request until the last
connection has received the whole event.
"""

import argparse
import gc
import json
import select
import socket
import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from statistics import median
from time import perf_counter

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


def parser() -> argparse.ArgumentParser:
    """Build the argument parser."""
    arguments = argparse.ArgumentParser(
        description="Measure how long one set takes to reach all clients that watch the znode.",
        epilog="example: python -m tools measure-watches 127.0.0.1:2181 1000",
    )
    arguments.add_argument("address", type=parse_address, metavar="HOST:PORT")
    arguments.add_argument("conns", type=positive, help="connections that watch")
    arguments.add_argument("--rounds", type=positive, default=ROUNDS, help=f"measured rounds (default {ROUNDS})")
    arguments.add_argument("--json", action="store_true", help="print the result as one JSON object")
    return arguments


def main() -> int:
    """Measure and print the result. Return 1 if the server failed."""
    options = parser().parse_args()
    try:
        result = run(options.address, options.conns, options.rounds)
    except (LoadError, OSError) as error:
        host, port = options.address
        print(f"fanout: {host}:{port}: {error}", file=sys.stderr)
        return 1
    print(json.dumps(asdict(result)) if options.json else result.line())
    return 0
