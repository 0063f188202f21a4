"""Compares zkstore's mirror with kazoo's and Curator's TreeCache while many clients copy one subtree.

    python -m tools bench-mirror
    python -m tools bench-mirror --clients 20
    python -m tools bench-mirror --followers 1 50

The clients are spread over a few processes, and each has its own session. They connect first, and then all start to
copy at once. After that, znodes are written one at a time, and each write waits until the last copy has it.

The mirrors run under asyncio. kazoo needs many minutes for 200 copies; `--only mirror,Curator` skips it. Curator needs
Debian's libcurator-recipes-java and a JDK.

With `--followers`, it times `zkstore follow` instead, as folder_followers.py describes.

The exit code is 2 if the server does not start or the copies time out.
"""

import argparse
import multiprocessing
import os
import resource
import statistics
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, NamedTuple

import anyio
from kazoo.client import KazooClient
from kazoo.recipe.cache import TreeCache, TreeEvent

from tools.bench import folder_followers
from tools.harness.command_line import subset_parser
from tools.harness.servers import under_test
from tools.harness.servers.under_test import RunningServer, ServerUnderTestError
from zkstore.client import Client, connect, connect_blocking

TOP: Final = "/copied"
VALUE_BYTES: Final = 100

_TIMEOUT_MS: Final = 600_000  # A process that is busy with its copies sends its pings late.
_CREATES_PER_MULTI: Final = 500
_FULL: Final = b"full"
_JARS: Final = (
    "curator-recipes",
    "curator-framework",
    "curator-client",
    "zookeeper",
    "zookeeper-jute",
    "guava",
    "slf4j-api",
    "slf4j-nop",
)


class CopyResult(NamedTuple):
    """One table row. `copied_s` has each client's time to a full copy, and `spread_s` each write's propagation time."""

    copied_s: list[float]
    spread_s: list[float]
    cpu_s: float
    grown_mib: float


class _ProgressReporter:
    """Reports to the parent when all copies in a process have reached the same point. `pid` is the measured process."""

    def __init__(self, pipe: Connection, count: int, znodes: int) -> None:
        self._pipe, self._count, self._znodes = pipe, count, znodes
        self.pid = 0
        self._lock = threading.Lock()
        self._times_s: list[float] = []
        self._seen: Counter[bytes] = Counter()

    def start(self) -> None:
        self.pid = self.pid or os.getpid()
        self._report()
        self._pipe.recv()

    def has_copied(self, size: int) -> None:
        if size != self._znodes + 1:
            raise ServerUnderTestError(f"a copy has {size - 1} of {self._znodes} znodes")
        self.has_seen(_FULL)

    def has_seen(self, value: bytes) -> None:
        with self._lock:
            self._times_s.append(time.monotonic())
            self._seen[value] += 1
            if self._seen[value] == self._count:
                self._report()

    def _report(self) -> None:
        resident_mib = under_test.parse_memory(Path(f"/proc/{self.pid}/status").read_text()).resident_mib
        times_s, self._times_s = self._times_s, []
        self._pipe.send((times_s, under_test.processor_s(self.pid), resident_mib))


def _mirrors(servers: str, count: int, tally: _ProgressReporter) -> None:
    async def follow(client: Client, all_full: anyio.Event, full: list[object]) -> None:
        async with client.mirror(TOP) as mirror:
            tally.has_copied(len(mirror))
            full.append(mirror)
            if len(full) == count:
                all_full.set()
            await all_full.wait()  # Iterating over the initial changes now would delay the other copies.
            async for change in mirror.changes():
                if change.is_initial and change.is_last:
                    tally.has_seen(b"listening")
                elif not change.is_initial:
                    tally.has_seen(change.znode.data or b"")

    async def follow_all() -> None:
        async with AsyncExitStack() as stack, anyio.create_task_group() as tasks:
            clients = [await stack.enter_async_context(connect(servers, timeout_ms=_TIMEOUT_MS)) for _ in range(count)]
            tally.start()
            shared: tuple[anyio.Event, list[object]] = anyio.Event(), []
            for client in clients:
                tasks.start_soon(follow, client, *shared)

    anyio.run(follow_all)


def _tree_caches(servers: str, count: int, tally: _ProgressReporter) -> None:
    all_full = threading.Barrier(count)

    def follow(cache: TreeCache) -> None:
        def on_event(event: Any) -> None:
            if event.event_type == TreeEvent.INITIALIZED:
                tally.has_copied(len(cache.get_children(TOP)) + 1)
                all_full.wait()
                tally.has_seen(b"listening")
            elif event.event_type == TreeEvent.NODE_UPDATED:
                tally.has_seen(event.event_data.data)

        cache.listen(on_event)
        cache.start()

    clients = [KazooClient(servers, timeout=_TIMEOUT_MS / 1000) for _ in range(count)]
    for client in clients:
        client.start(_TIMEOUT_MS / 1000)
    tally.start()
    starters = [threading.Thread(target=follow, args=(TreeCache(client, TOP),)) for client in clients]
    for starter in starters:
        starter.start()
    threading.Event().wait()


def _curator_caches(servers: str, count: int, tally: _ProgressReporter) -> None:
    """Run the Java program, which prints a line for each step of each copy, and exits when its input closes."""
    classpath = ":".join(f"/usr/share/java/{name}.jar" for name in _JARS)
    command = ["java", "-cp", classpath, str(Path(__file__).with_name("CuratorCopies.java")), servers, TOP, str(count)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as java:
        assert java.stdin is not None and java.stdout is not None
        tally.pid, full = java.pid, 0
        for line in java.stdout:
            step, *values = line.strip().split(b" ", 1)
            if step == b"connected":
                tally.start()
                os.write(java.stdin.fileno(), b"\n")
            elif step == b"full":
                tally.has_copied(int(values[0]))
                full += 1
                for _ in range(count if full == count else 0):
                    tally.has_seen(b"listening")
            else:
                tally.has_seen(values[0])


COPIERS: Final[dict[str, Callable[[str, int, _ProgressReporter], None]]] = {
    "mirror": _mirrors,
    "kazoo": _tree_caches,
    "Curator": _curator_caches,
}


def _path(number: int) -> str:
    return f"{TOP}/znode-{number:06}"


def _fill(servers: str, znodes: int) -> None:
    with connect_blocking(servers, timeout_ms=_TIMEOUT_MS) as client:
        client.create(TOP)
        for first in range(0, znodes, _CREATES_PER_MULTI):
            multi = client.transaction()
            for number in range(first, min(znodes, first + _CREATES_PER_MULTI)):
                multi.create(_path(number), bytes(VALUE_BYTES))
            multi.commit()


def _measure(name: str, servers: str, options: argparse.Namespace) -> CopyResult:
    pipes: list[Connection] = []
    give_up_s = time.monotonic() + 60 * options.minutes

    def receive_all() -> tuple[list[float], float, float]:
        if not all(pipe.poll(max(0, give_up_s - time.monotonic())) for pipe in pipes):
            raise ServerUnderTestError(f"{name} is not done after {options.minutes} minutes; raise --minutes")
        try:
            times_s, cpu_s, resident_mib = zip(*(pipe.recv() for pipe in pipes), strict=True)
        except EOFError:
            raise ServerUnderTestError(f"a {name} client process has exited") from None
        return [each for some in times_s for each in some], sum(cpu_s), sum(resident_mib)

    with ExitStack() as stack:
        for number in range(min(options.processes, options.clients)):
            ours, theirs = multiprocessing.Pipe()
            count = len(range(number, options.clients, options.processes))
            tally = _ProgressReporter(theirs, count, options.znodes)
            process = multiprocessing.get_context("fork").Process(target=COPIERS[name], args=(servers, count, tally))
            process.start()
            theirs.close()
            stack.callback(process.join)
            stack.callback(process.kill)
            pipes.append(stack.enter_context(ours))
        _, cpu_before_s, before_mib = receive_all()
        began_s = time.monotonic()
        for pipe in pipes:
            pipe.send(None)
        full_s, cpu_s, resident_mib = receive_all()
        receive_all()  # All are listening.
        spread_s = []
        writer = stack.enter_context(connect_blocking(servers, timeout_ms=_TIMEOUT_MS))
        for number in range(options.writes):
            written_s = time.monotonic()
            writer.set(_path(number % options.znodes), f"{name} {number}".encode().ljust(VALUE_BYTES))
            spread_s.append(max(receive_all()[0]) - written_s)
    return CopyResult([each - began_s for each in full_s], spread_s, cpu_s - cpu_before_s, resident_mib - before_mib)


def table(results: dict[str, CopyResult]) -> str:
    """Format the results as a Markdown table."""
    titles = ["first copy full, s", "all copies full, s", "write to last copy, median ms", "worst ms"]
    rows = [["copy", *titles, "CPU-s a copy", "MiB a copy"], ["---", *["---:"] * 6]]
    for name, (copied_s, spread_s, cpu_s, grown_mib) in results.items():
        spread_ms = 1000 * statistics.median(spread_s), 1000 * max(spread_s)
        cells = min(copied_s), max(copied_s), *spread_ms, cpu_s / len(copied_s), grown_mib / len(copied_s)
        rows.append([name, *(f"{cell:,.{digits}f}" for cell, digits in zip(cells, (2, 2, 1, 1, 3, 1), strict=True))])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


@contextmanager
def _new_server() -> Iterator[tuple[str, Path]]:
    """Yield the address of an empty server, and its temporary directory."""
    settings = {"maxSessionTimeout": str(_TIMEOUT_MS)}
    with under_test.scratch(None) as home, RunningServer(under_test.zkstore(), home, settings=settings) as server:
        server.wait_until_serving()
        yield "{}:{}".format(*server.address), home


def main(arguments: Sequence[str]) -> int:
    """Print the table."""
    parser = argparse.ArgumentParser(description="Compare zkstore's mirror with kazoo's and Curator's TreeCache.")
    parser.add_argument("--znodes", type=int, default=10_000, help="size of the subtree (default: 10000)")
    parser.add_argument("--clients", type=int, default=200, help="clients, with one copy each (default: 200)")
    parser.add_argument("--processes", type=int, default=4, help="client processes (default: 4)")
    parser.add_argument("--writes", type=int, default=50, help="writes whose propagation is timed (default: 50)")
    parser.add_argument("--minutes", type=float, default=30, help="timeout for each kind of copy (default: 30)")
    parser.add_argument(
        "--only", type=subset_parser(list(COPIERS)), default=COPIERS, help=f"any of {','.join(COPIERS)}"
    )
    parser.add_argument(
        "--followers", type=int, nargs="+", default=[], metavar="N", help="time N `zkstore follow` processes instead"
    )
    options = parser.parse_args(arguments)
    if (
        min(options.znodes, options.clients, options.processes, options.writes, options.minutes, *options.followers)
        <= 0
    ):
        parser.error("--znodes, --clients, --processes, --writes, --minutes and --followers must be above 0")
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    results: dict[str, CopyResult] = {}
    followed: dict[int, folder_followers.FollowResult] = {}
    try:
        for count in options.followers:
            with _new_server() as (servers, home):
                followed[count] = folder_followers.measure(servers, home, count, options.writes, 60 * options.minutes)
        for name in () if options.followers else options.only:
            with _new_server() as (servers, _):
                _fill(servers, options.znodes)
                results[name] = _measure(name, servers, options)
    except ServerUnderTestError as error:
        print(f"mirror_benchmark: {error}", file=sys.stderr)
        return 2
    finally:
        if results:
            print(table(results))
        if followed:
            print(folder_followers.table(followed))
    return 0
