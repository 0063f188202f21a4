"""Writes to a server for a long time, and reports its latency, disk use and memory use minute by minute.

    python -m tools test-endurance --minutes 20
    python -m tools test-endurance --minutes 20 --rate 3000 --size 1000 --history 512M

The tool starts its own server in a temporary directory. Each connection creates, sets and deletes its own znodes, at
full speed or at a given rate. With a rate, latency counts from when a request was due, so that a stalled server is also
charged for the requests that it delayed (no coordinated omission).

Exits with 0 if the last minute's p99 is at most 1.5 times the second minute's, disk use stayed within its budget, and
memory did not grow in the second half. Otherwise it exits with 1.
"""

from __future__ import annotations

import argparse
import json
import selectors
import socket
import sys
import time
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from random import Random
from typing import Final

from tools.harness import load
from tools.harness.load_requests import create_request, delete_request, set_request
from tools.harness.servers import under_test
from tools.harness.servers.under_test import RunningServer, ServerUnderTestError, scratch
from zkstore.server.config.value_parsers import byte_count
from zkstore.storage.durable_files import disk_usage_bytes

_ROOT: Final = b"/endurance"
_MIX: Final = (("set", 6), ("create", 2), ("delete", 2))
_ERROR_AT: Final = slice(16, 20)
_RECEIVE_BYTES: Final = 1 << 18
_TURN_S: Final = 0.05
_MIB: Final = 1 << 20

P99_GROWTH_MAX: Final = 1.5
MEMORY_GROWTH_MAX: Final = 1.1
MEMORY_SLACK_MIB: Final = 16.0
CHECKPOINT_TXNS: Final = 100_000
TXN_BYTES: Final = 600
"""The disk budget per txn besides its data: its path and fields, and its share of a segment and a page."""


@dataclass(frozen=True, slots=True)
class Minute:
    """One row of the report: throughput, latency and the server's resource use."""

    number: int
    requests_per_s: float
    p50_ms: float
    p99_ms: float
    longest_ms: float
    disk_mib: float
    resident_mib: float
    anonymous_mib: float
    written_mib: float

    def line(self) -> str:
        """Format the row."""
        return (
            f"{self.number:>6} {self.requests_per_s:>10,.0f} {self.p50_ms:>9.2f} {self.p99_ms:>9.2f}"
            f" {self.longest_ms:>9.1f} {self.disk_mib:>9,.0f} {self.resident_mib:>9,.0f} {self.anonymous_mib:>10,.0f}"
            f" {self.written_mib:>11,.0f}"
        )


HEAD: Final = "minute requests/s    p50 ms    p99 ms   longest  disk MiB  resident  anonymous     written"


class LoadWriter:
    """One connection, which pipelines requests for its own znodes."""

    def __init__(self, sock: socket.socket, number: int, nodes: int, size: int) -> None:
        self.sock = sock
        self.pending: deque[float] = deque()
        self._random = Random(number)
        self._prefix = b"%b/c%03d-" % (_ROOT, number)
        self._nodes = nodes
        self._size = size
        self._made = 0
        self._living: list[bytes] = []
        self._unread = b""

    def send(self, count: int, due_s: float) -> None:
        """Send `count` more requests."""
        self.pending.extend([due_s] * count)
        self.sock.sendall(b"".join(self._request() for _ in range(count)))

    def receive(self) -> int:
        """Read replies and return their number. Raise LoadError if one is an error."""
        received = self.sock.recv(_RECEIVE_BYTES)
        if not received:
            raise load.LoadError("the server closed the connection")
        content = self._unread + received
        at = count = 0
        while len(content) >= at + 4:
            end = at + 4 + int.from_bytes(content[at : at + 4], "big")
            if end > len(content):
                break
            if content[at:end][_ERROR_AT] != bytes(4):
                raise load.LoadError(f"error {int.from_bytes(content[at:end][_ERROR_AT], 'big', signed=True)}")
            at, count = end, count + 1
        self._unread = content[at:]
        return count

    def _request(self) -> bytes:
        """Return the next request. It cannot fail, as no other client writes these znodes and the server keeps the
        order.
        """
        (kind,) = self._random.choices([kind for kind, _ in _MIX], [weight for _, weight in _MIX])
        if kind == "create" or not self._living:
            kind = "create" if len(self._living) < self._nodes else "set"
        if kind == "create":
            self._made += 1
            path = b"%b%08d" % (self._prefix, self._made)
            self._living.append(path)
            return create_request(1, path, self._random.randbytes(self._size))
        at = self._random.randrange(len(self._living))
        if kind == "delete":
            self._living[at], self._living[-1] = self._living[-1], self._living[at]
            return delete_request(1, self._living.pop())
        return set_request(1, self._living[at], self._random.randbytes(self._size))


def drive(writers: Sequence[LoadWriter], depth: int, rate: float, until_s: float) -> Iterator[tuple[float, int]]:
    """Run the load until `until_s`, then drain it. Yield (latency in seconds, number of requests)."""
    began_s = time.perf_counter()
    sent = 0
    with selectors.DefaultSelector() as selector:
        for writer in writers:
            selector.register(writer.sock, selectors.EVENT_READ, writer)
        while (now_s := time.perf_counter()) < until_s or any(writer.pending for writer in writers):
            if now_s < until_s and rate:
                while sent < (now_s - began_s) * rate:
                    writers[sent % len(writers)].send(1, began_s + sent / rate)
                    sent += 1
            elif now_s < until_s:
                for writer in writers:
                    if not writer.pending:
                        writer.send(depth, now_s)
            ready = selector.select(min(_TURN_S, 1 / rate) if rate else _TURN_S)
            now_s = time.perf_counter()
            for key, _ in ready:
                writer = key.data
                done = writer.receive()
                for _ in range(done):
                    yield now_s - writer.pending.popleft(), 1
                if done and not rate and now_s < until_s:
                    writer.send(done, now_s)


def watch(
    server: RunningServer, data: Path, writers: Sequence[LoadWriter], options: argparse.Namespace
) -> Iterator[Minute]:
    """Run the load, and yield the measurements of each minute."""
    for number in range(1, round(options.minutes * 60 / options.interval) + 1):
        began_s = time.perf_counter()
        took_us: dict[int, int] = defaultdict(int)
        for took_s, count in drive(writers, options.depth, options.rate, began_s + options.interval):
            took_us[int(took_s * 1e6)] += count
        elapsed_s = time.perf_counter() - began_s
        memory = server.memory()
        yield Minute(
            number,
            sum(took_us.values()) / elapsed_s,
            load.percentile(took_us, 0.5) / 1000,
            load.percentile(took_us, 0.99) / 1000,
            max(took_us, default=0) / 1000,
            disk_usage_bytes(data) / _MIB,
            memory.resident_mib,
            memory.anonymous_mib,
            server.written_bytes() / _MIB,
        )


@dataclass(frozen=True, slots=True)
class EnduranceVerdict:
    """The evaluation of a whole run.

    Attributes:
        p99_growth: the last minute's p99 divided by the second minute's.
        disk_mib, budget_mib: the peak disk use, and its limit.
        memory_growth: anonymous memory in the last minute divided by that in the middle of the run.
    """

    p99_growth: float
    disk_mib: float
    budget_mib: float
    memory_growth: float
    is_flat: bool

    @property
    def is_well(self) -> bool:
        """Whether all goals were met."""
        return self.p99_growth <= P99_GROWTH_MAX and self.disk_mib <= self.budget_mib and self.is_flat

    def text(self) -> str:
        """Format the verdict."""
        flat = "flat" if self.is_flat else "it grows"
        return (
            f"p99 of the last minute / of the second one: {self.p99_growth:.2f} (goal: at most {P99_GROWTH_MAX})\n"
            f"disk: {self.disk_mib:,.0f} MiB at most, of a budget of {self.budget_mib:,.0f} MiB\n"
            f"anonymous memory of the last minute / in the middle: {self.memory_growth:.2f} ({flat})"
        )


def verdict(minutes: Sequence[Minute], budget_mib: float) -> EnduranceVerdict:
    """Evaluate a run of at least two minutes."""
    second, middle, last = minutes[1], minutes[len(minutes) // 2], minutes[-1]
    # Use anonymous memory. Resident memory includes the mapped log, which grows until history reaches its limit.
    growth = last.anonymous_mib / middle.anonymous_mib
    is_flat = last.anonymous_mib <= middle.anonymous_mib * MEMORY_GROWTH_MAX + MEMORY_SLACK_MIB
    p99_growth = last.p99_ms / second.p99_ms
    return EnduranceVerdict(p99_growth, max(minute.disk_mib for minute in minutes), budget_mib, growth, is_flat)


def budget_bytes(options: argparse.Namespace) -> int:
    """Return the disk budget: history, the txns since the checkpoint, and copies of the tree.

    The txns accumulate while the next checkpoint becomes due and is written. The tree is stored as the checkpoint,
    again while that is rewritten, and as the snapshot that is always kept, together with the log since then.
    """
    of_one = options.size + TXN_BYTES
    tree = options.connections * options.nodes * of_one
    total: int = options.history + 3 * CHECKPOINT_TXNS * of_one + 4 * tree
    return total


def main(arguments: Sequence[str]) -> int:
    options = _parser().parse_args(arguments)
    if round(options.minutes * 60 / options.interval) < 2:
        print("endurance: run at least two minutes: the last one is compared with the second", file=sys.stderr)
        return 2
    minutes = []
    try:
        with scratch(options.work_dir) as home:
            settings = {"zkstore.historyBytesMax": str(options.history)}
            with RunningServer(under_test.zkstore(), home, snap_count=CHECKPOINT_TXNS, settings=settings) as server:
                server.wait_until_serving()
                with load.setup_session(server.address) as caller:
                    caller.create_all(iter([_ROOT]), b"")
                with load.sessions([server.address], options.connections) as socks:
                    writers = [
                        LoadWriter(sock, number, options.nodes, options.size) for number, sock in enumerate(socks)
                    ]
                    print(HEAD, flush=True)
                    for minute in watch(server, home / "data", writers, options):
                        minutes.append(minute)
                        print(minute.line(), flush=True)
    except (ServerUnderTestError, load.LoadError, OSError) as error:
        print(f"endurance: {error}", file=sys.stderr)
        return 1
    found = verdict(minutes, budget_bytes(options) / _MIB)
    print(found.text())
    if options.json:
        figures = {"minutes": [asdict(minute) for minute in minutes], "verdict": asdict(found)}
        options.json.write_text(json.dumps(figures, indent=1) + "\n")
    return 0 if found.is_well else 1


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Write for a long time, and check that latency, memory and disk use stay flat.",
        epilog="example: python -m tools test-endurance --minutes 20 --rate 3000",
    )
    parser.add_argument("--minutes", type=float, default=20.0, metavar="M", help="duration (default 20)")
    parser.add_argument(
        "--rate", type=float, default=0.0, metavar="N", help="total requests per second (default: unlimited)"
    )
    parser.add_argument(
        "--connections", type=load.positive, default=32, metavar="N", help="client connections (default 32)"
    )
    parser.add_argument(
        "--depth", type=load.positive, default=4, metavar="N", help="requests in flight per connection (default 4)"
    )
    parser.add_argument(
        "--nodes", type=load.positive, default=500, metavar="N", help="most znodes per connection (default 500)"
    )
    parser.add_argument("--size", type=load.positive, default=1_000, metavar="N", help="bytes of data (default 1000)")
    parser.add_argument(
        "--history", type=byte_count, default=1 << 30, metavar="SIZE", help="zkstore.historyBytesMax (default 1G)"
    )
    parser.add_argument("--interval", type=float, default=60.0, metavar="S", help="seconds per row (default 60)")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write a JSON report to this file")
    parser.add_argument("--work-dir", type=Path, metavar="DIR", help="directory for the server's temporary data")
    return parser
