"""Measures the lag of `zkstore observe` at a write rate that no real ensemble on one machine reaches.

    python -m tools bench-observer-lag --per-second 10000

The leader is a fake that sends prebuilt packets at a steady rate. Each holds one 100-byte setData and the tree's
digest. This leaves the CPUs free for the observer and its reading client. A txn's lag is the time from sending it until
a reply from the observer carries its zxid or a later one.
"""

import argparse
import gc
import select
import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from time import perf_counter
from typing import Final

from tools.bench import lag
from tools.harness import load
from tools.harness.fake_apache import formats
from tools.harness.fake_apache.ensemble import Ensemble
from tools.harness.fake_apache.leader import Leader
from tools.harness.servers import under_test
from tools.harness.servers.under_test import RunningServer, scratch
from zkstore.apache import packets, txns
from zkstore.apache.packets import Packet
from zkstore.apache.tree import ApacheTree

_NODES: Final = 1000
_DATA: Final = b"x" * 100
_PING_EVERY_S: Final = 1.0


class LeaderLink:
    """The fake leader's end of the connection to the observer."""

    def __init__(self, ensemble: Ensemble, observer: socket.socket) -> None:
        self.observer = observer
        self._leader = Leader(ensemble)
        self._ping_at_s = 0.0

    def turn(self, wait_s: float = 0.0) -> None:
        """Process the observer's packets, and send replies and pings."""
        if select.select([self.observer], [], [], wait_s)[0]:
            self._leader.receive(self.observer.recv(1 << 16))
        if perf_counter() >= self._ping_at_s:
            self._ping_at_s = perf_counter() + _PING_EVERY_S
            self._leader.ping()
        self.observer.sendall(self._leader.take_output())

    @contextmanager
    def attended(self) -> Iterator[None]:
        """Serve the connection from a thread during the block, so that the caller may do slow work."""
        is_over = threading.Event()

        def attend() -> None:
            while not is_over.is_set():
                self.turn(lag.POLL_INTERVAL_S)

        thread = threading.Thread(target=attend)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()


def script(tree: ApacheTree, first_zxid: int, count: int) -> list[bytes]:
    """Build the packets for `count` setData txns."""
    found = []
    for zxid in range(first_zxid, first_zxid + count):
        record = formats.set_data(f"/n{zxid % _NODES}", _DATA, 1)
        bare = formats.body(zxid, formats.SET_DATA, record)
        txns.apply(tree, txns.header_of(bare), bare)
        body = formats.body(zxid, formats.SET_DATA, record, digest=tree.wrapped_digest)
        found.append(Packet(packets.INFORM, zxid, body).encode())
    return found


def follow(
    link: LeaderLink, reading: socket.socket, prebuilt: Sequence[bytes], first_zxid: int, per_second: int
) -> lag.LagTracker:
    """Send the packets at the given rate, and poll the observer until it has applied the last one."""
    tally = lag.LagTracker()
    reader = lag.LagReader(reading, b"/n0", tally)
    began_s, sent = perf_counter(), 0
    while sent < len(prebuilt) or tally.has_pending:
        now_s = perf_counter()
        due = min(int((now_s - began_s) * per_second), len(prebuilt))
        if due > sent:
            link.observer.sendall(b"".join(prebuilt[sent:due]))
            tally.committed(list(range(first_zxid + sent, first_zxid + due)), now_s)
            sent = due
        reader.poll(now_s)
        if select.select([reading], [], [], lag.POLL_INTERVAL_S)[0]:
            reader.receive(perf_counter())
        link.turn()
    return tally


def measure(observer: RunningServer, listener: socket.socket, per_second: int, seconds: int) -> str:
    """Measure one observer, and return the results as text."""
    ensemble = Ensemble()
    for number in range(_NODES):
        ensemble.trees[-1].load(b"/n%d" % number, formats.buffer(b"") + formats.i64(-1) + formats.stat())
    with listener.accept()[0] as accepted:
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link = LeaderLink(ensemble, accepted)
        with link.attended():
            observer.wait_until_serving()
            reading = socket.create_connection(observer.address)
            load.open_sessions([reading])
            first_zxid = ensemble.zxid + 1
            prebuilt = script(ensemble.trees[-1], first_zxid, per_second * seconds)
        gc.disable()
        with reading:
            busy_s, began_s = observer.processor_s(), perf_counter()
            counts = follow(link, reading, prebuilt, first_zxid, per_second).counts
            took_s = perf_counter() - began_s
            busy_s = observer.processor_s() - busy_s
    p50, p99 = (load.percentile(counts, fraction) / 1000 for fraction in (0.5, 0.99))
    return (
        f"{len(prebuilt) / took_s:,.0f} sets/s followed, lag {p50:.1f} ms in the median, {p99:.1f} ms at p99, "
        f"{max(counts) / 1000:.1f} ms at the most; {busy_s / took_s:.0%} of a processor"
    )


def main(arguments: Sequence[str]) -> int:
    """Measure and print the results."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--per-second", type=load.positive, default=10_000, help="write rate (default 10000)")
    parser.add_argument("--seconds", type=load.positive, default=10, help="duration (default 10)")
    parser.add_argument("--work-dir", type=Path, help="directory for the observer's temporary data")
    options = parser.parse_args(arguments)
    with socket.create_server(("127.0.0.1", 0)) as listener, scratch(options.work_dir) as work:
        servers = f"127.0.0.1:{listener.getsockname()[1]}"
        with RunningServer(under_test.zkstore(), work, settings={"zkstore.observe": servers}) as observer:
            print(measure(observer, listener, options.per_second, options.seconds))
    return 0
