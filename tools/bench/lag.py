"""Measures replication lag: how long after a commit on one server a txn can be read on another.

    python -m tools measure-lag 127.0.0.1:2181 127.0.0.1:2182 --per-second 10000 --seconds 10

One client writes to the first server at a steady rate, and another polls the second. A write's reply carries its own
zxid, and a read's reply carries the last zxid that its server applied. A txn's lag is the time from its reply until the
first read that returns its zxid or a later one. This overstates the lag by up to one read.
"""

import argparse
import gc
import json
import select
import socket
import sys
from collections import deque
from dataclasses import asdict, dataclass
from itertools import cycle
from struct import Struct
from time import perf_counter

from tools.harness.load import (
    RECEIVE_BYTES,
    REPLY_TIMEOUT_S,
    Address,
    LoadError,
    fill,
    parse_address,
    percentile,
    positive,
    sessions,
)
from tools.harness.load_requests import EXISTS, STAT_BYTES, Nodes, read_request, set_request

POLL_INTERVAL_S = 0.001
"""How often the writer sends the writes that are due, and the reader polls."""

NODES = Nodes(1000)
WARM_UP_DIVISOR = 10
IN_FLIGHT_MAX = 1000
"""If the servers cannot keep up, this limit lowers the write rate. The lag of each write is still measured."""

_REPLY = Struct(f">4xiqi{STAT_BYTES}x")
"""The reply to a setData or an exists: xid, zxid, error."""


@dataclass(frozen=True, slots=True)
class LagResult:
    """The number of txns measured, their rate, and their lag."""

    txns: int
    txns_per_s: float
    p50_ms: float
    p99_ms: float
    longest_ms: float

    def line(self) -> str:
        """Format the result as one line."""
        return " ".join(f"{name}={value:.10g}" for name, value in asdict(self).items())


class ReplyZxidReader:
    """Reads the zxids from a connection whose replies all have the same size."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self._rest = b""

    def zxids(self) -> list[int]:
        """Receive once, and return the zxids of the complete replies."""
        received = self.sock.recv(RECEIVE_BYTES)
        if not received:
            raise LoadError("the server closed the connection")
        data = self._rest + received
        end = len(data) - len(data) % _REPLY.size
        self._rest = data[end:]
        found = []
        for _, zxid, error in _REPLY.iter_unpack(data[:end]):
            if error:
                raise LoadError(f"a request failed with error {error}")
            found.append(zxid)
        return found


class LagTracker:
    """Matches the time of each write's reply with the time when the reader first saw it.

    Attributes:
        counts: the number of txns for each lag in µs.
    """

    def __init__(self) -> None:
        self.counts: dict[int, int] = {}
        self._answered: deque[tuple[int, float]] = deque()
        self._seen_zxid = 0

    def committed(self, zxids: list[int], now_s: float) -> None:
        """Record that these zxids were committed."""
        for zxid in zxids:
            if zxid <= self._seen_zxid:
                self._count(0)
            else:
                self._answered.append((zxid, now_s))

    def seen(self, zxid: int, now_s: float) -> None:
        """Record that the reader's server has applied everything up to `zxid`."""
        self._seen_zxid = zxid
        while self._answered and self._answered[0][0] <= zxid:
            self._count(int((now_s - self._answered.popleft()[1]) * 1e6))

    @property
    def has_pending(self) -> bool:
        """Whether the reader has yet to see a committed txn."""
        return bool(self._answered)

    def _count(self, lag_us: int) -> None:
        self.counts[lag_us] = self.counts.get(lag_us, 0) + 1


class LagReader:
    """Polls a server for its last applied zxid, at most once per millisecond."""

    def __init__(self, sock: socket.socket, path: bytes, tally: LagTracker) -> None:
        """`path` must name an existing znode."""
        self._replies = ReplyZxidReader(sock)
        self._tally = tally
        self._request = read_request(1, EXISTS, path)
        self._is_in_flight = False
        self._sent_s = 0.0

    def poll(self, now_s: float) -> None:
        """Send a read, unless one is in flight or the last was too recent."""
        if not self._is_in_flight and now_s - self._sent_s >= POLL_INTERVAL_S:
            self._replies.sock.sendall(self._request)
            self._is_in_flight, self._sent_s = True, now_s

    def receive(self, now_s: float) -> None:
        """Receive the reply. Call this when the socket is readable."""
        if zxids := self._replies.zxids():
            self._is_in_flight = False
            self._tally.seen(zxids[-1], now_s)


def run(written: Address, read: Address, per_second: int, seconds: float, size: int = 100) -> LagResult:
    """Measure for `seconds`, after a warm-up of a tenth of that time."""
    fill(written, NODES, size)
    frames = cycle([set_request(1, NODES.path(number), b"y" * size) for number in range(NODES.count)])
    with sessions([written], 1) as [writing], sessions([read], 1) as [reading], select.epoll() as epoll:
        writer = ReplyZxidReader(writing)
        epoll.register(writing, select.EPOLLIN)
        epoll.register(reading, select.EPOLLIN)
        gc.disable()  # a collection would count as lag
        try:
            _follow(writer, reading, epoll, frames, per_second, seconds / WARM_UP_DIVISOR)
            began_s = perf_counter()
            tally = _follow(writer, reading, epoll, frames, per_second, seconds)
            took_s = perf_counter() - began_s
        finally:
            gc.enable()
    count = sum(tally.counts.values())
    p50, p99 = (percentile(tally.counts, fraction) / 1000 for fraction in (0.5, 0.99))
    return LagResult(count, count / took_s, p50, p99, max(tally.counts) / 1000)


def _follow(
    writer: ReplyZxidReader,
    reading: socket.socket,
    epoll: select.epoll,
    frames: cycle[bytes],
    per_second: int,
    seconds: float,
) -> LagTracker:
    """Write for `seconds`, and then wait until every write is acknowledged and visible to the reader."""
    tally = LagTracker()
    reader = LagReader(reading, NODES.path(0), tally)
    began_s = now_s = perf_counter()
    sent = answered = 0
    while now_s < began_s + seconds or answered < sent or tally.has_pending:
        if now_s > began_s + seconds + REPLY_TIMEOUT_S:
            raise LoadError(f"{sent - answered} writes got no reply, or did not reach the other server")
        due = min(int((now_s - began_s) * per_second) - sent, IN_FLIGHT_MAX - sent + answered)
        if due > 0 and now_s < began_s + seconds:
            writer.sock.sendall(b"".join([next(frames) for _ in range(due)]))
            sent += due
        reader.poll(now_s)
        for descriptor, _ in epoll.poll(POLL_INTERVAL_S):
            now_s = perf_counter()
            if descriptor == writer.sock.fileno():
                zxids = writer.zxids()
                answered += len(zxids)
                tally.committed(zxids, now_s)
            else:
                reader.receive(now_s)
        now_s = perf_counter()
    return tally


def parser() -> argparse.ArgumentParser:
    """Build the argument parser."""
    arguments = argparse.ArgumentParser(
        description="Measure how long after a commit at one server a txn can be read at another one.",
        epilog="example: python -m tools measure-lag 127.0.0.1:2181 127.0.0.1:2182 --per-second 10000",
    )
    arguments.add_argument("written", type=parse_address, metavar="HOST:PORT", help="the server to write to")
    arguments.add_argument("read", type=parse_address, metavar="HOST:PORT", help="the server to read from")
    arguments.add_argument("--per-second", type=positive, default=10_000, metavar="N", help="rate (default 10000)")
    arguments.add_argument("--seconds", type=float, default=10, metavar="S", help="duration (default 10)")
    arguments.add_argument("--json", action="store_true", help="print the result as one JSON object")
    return arguments


def main() -> int:
    """Measure and print the result. Return 1 if a server failed."""
    options = parser().parse_args()
    try:
        result = run(options.written, options.read, options.per_second, options.seconds)
    except (LoadError, OSError) as error:
        print(f"lag: {error}", file=sys.stderr)
        return 1
    print(json.dumps(asdict(result)) if options.json else result.line())
    return 0
