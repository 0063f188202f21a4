"""Compares zkstore's client with kazoo against one server: reads, locks and memory.

    python -m tools bench-client

Each value is measured in a new process, and the clients take turns. The table shows the median of the rounds.

Under asyncio and trio, 100 tasks share one session; with threads, 100 threads do. kazoo is measured with 100 threads
and with 100 `get_async` calls in flight. The last column compares with the faster of the two.

With `--release COMMIT`, it compares the CPU time of the ordinary `programs` with that on an earlier release instead.
"""

import argparse
import multiprocessing
import resource
import statistics
import sys
import tempfile
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import Any, Final, NamedTuple

import anyio
from kazoo.client import KazooClient

from tools.bench import programs
from tools.harness import old_releases
from tools.harness.servers import under_test
from tools.harness.servers.under_test import RunningServer, ServerUnderTestError
from zkstore.client import connect, connect_blocking

PATH: Final = "/value"
LOCK: Final = "/lock"
TIMEOUT_MS: Final = 30_000
CLIENTS: Final = ("kazoo, threads", "kazoo, get_async", "zkstore, asyncio", "zkstore, trio", "zkstore, threads")


class ClientTrial(NamedTuple):
    """One column of the table. `kind` is read, lock or memory; `at_once` counts requests in flight, or clients."""

    kind: str
    at_once: int
    title: str


def _resident_kib() -> float:
    return under_test.parse_memory(Path("/proc/self/status").read_text()).resident_mib * 1024


async def _in_tasks(servers: str, load: ClientTrial, seconds: float) -> float:
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(connect(servers, timeout_ms=TIMEOUT_MS))
        if load.kind == "memory":
            before = _resident_kib()
            for _ in range(load.at_once):
                await stack.enter_async_context(connect(servers, timeout_ms=TIMEOUT_MS))
            return (_resident_kib() - before) / load.at_once

        async def lock() -> None:
            async with client.lock(LOCK):
                pass

        step: Callable[[], Awaitable[object]] = lock if load.kind == "lock" else lambda: client.get(PATH)
        await step()
        done, began = 0, time.perf_counter()

        async def repeat() -> None:
            nonlocal done
            while not done or time.perf_counter() - began < seconds:
                await step()
                done += 1

        async with anyio.create_task_group() as tasks:
            for _ in range(load.at_once):
                tasks.start_soon(repeat)
        return done / (time.perf_counter() - began)


def _in_threads(step: Callable[[], object], count: int, seconds: float) -> float:
    step()
    began = time.perf_counter()

    def repeat(_: int) -> int:
        done = 0
        while not done or time.perf_counter() - began < seconds:
            step()
            done += 1
        return done

    with ThreadPoolExecutor(count) as pool:
        return sum(pool.map(repeat, range(count))) / (time.perf_counter() - began)


def _pipelined(client: KazooClient, count: int, seconds: float) -> float:
    done, began = 0, time.perf_counter()
    in_flight = deque(client.get_async(PATH) for _ in range(count))
    while in_flight:
        in_flight.popleft().get()
        done += 1
        if time.perf_counter() - began < seconds:
            in_flight.append(client.get_async(PATH))
    return done / (time.perf_counter() - began)


def measure(name: str, servers: str, load: ClientTrial, seconds: float) -> float:
    """Measure one client. Return operations per second, or KiB per additional client."""
    library, _, way = name.partition(", ")
    if way in ("asyncio", "trio"):
        return anyio.run(_in_tasks, servers, load, seconds, backend=way)
    with ExitStack() as stack:

        def opened() -> Any:
            if library == "zkstore":
                return stack.enter_context(connect_blocking(servers, timeout_ms=TIMEOUT_MS))
            kazoo = KazooClient(servers, timeout=TIMEOUT_MS / 1000)
            kazoo.start()
            stack.callback(kazoo.close)
            stack.callback(kazoo.stop)
            return kazoo

        def lock() -> None:
            with client.lock(LOCK) if library == "zkstore" else client.Lock(LOCK):
                pass

        client = opened()
        if load.kind == "memory":
            before = _resident_kib()
            for _ in range(load.at_once):
                opened()
            return (_resident_kib() - before) / load.at_once
        if way == "get_async":
            return _pipelined(client, load.at_once, seconds)
        return _in_threads(lock if load.kind == "lock" else lambda: client.get(PATH), load.at_once, seconds)


def table(loads: Sequence[ClientTrial], results: dict[tuple[str, ClientTrial], list[float]]) -> str:
    """Format the medians as a Markdown table. The last column is the ratio to kazoo on the second load."""
    medians = {cell: statistics.median(taken) for cell, taken in results.items()}
    kazoos = max(medians[name, loads[1]] for name in CLIENTS if name.startswith("kazoo"))
    rows = [["client", *(load.title for load in loads), f"times kazoo's, {loads[1].at_once} in flight"]]
    rows.append(["---", *["---:"] * (len(loads) + 1)])
    for name in CLIENTS:
        cells = [f"{medians[name, load]:,.0f}" if (name, load) in medians else "" for load in loads]
        rows.append([name, *cells, f"{medians[name, loads[1]] / kazoos:.1f}"])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def main(arguments: Sequence[str]) -> int:
    """Print the table. Return 2 if the server does not start, or a program cannot run."""
    parser = argparse.ArgumentParser(description="Compare zkstore's client with kazoo, or with an earlier release.")
    parser.add_argument("--seconds", type=float, default=3.0, help="duration of each measurement (default: 3)")
    parser.add_argument("--rounds", type=int, default=3, help="how often each rate is measured (default: 3)")
    parser.add_argument("--clients", type=int, default=1000, help="clients opened to measure memory (default: 1000)")
    parser.add_argument(
        "--release",
        metavar="COMMIT",
        help="instead, compare the CPU time of data/programs/ with this commit; only --rounds applies",
    )
    options = parser.parse_args(arguments)
    if min(options.seconds, options.rounds, options.clients) <= 0:
        parser.error("--seconds, --rounds and --clients must be above 0")
    if options.release:
        return _compare_with_release(options.release, options.rounds)
    loads = (
        ClientTrial("read", 1, "reads/s, 1 in flight"),
        ClientTrial("read", 100, "reads/s, 100 in flight"),
        ClientTrial("lock", 1, "locks and unlocks/s"),
        ClientTrial("memory", options.clients, f"KiB a client, of {options.clients:,}"),
    )
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # A client with a thread has three sockets.
    cells = [
        (name, load)
        for number in range(options.rounds)
        for load in loads
        for name in CLIENTS
        if (load.kind == "read" or not name.endswith("get_async")) and (load.kind != "memory" or number == 0)
    ]
    results: dict[tuple[str, ClientTrial], list[float]] = {}
    try:
        with under_test.scratch(None) as home, RunningServer(under_test.zkstore(), home) as server:
            server.wait_until_serving()
            servers = "{}:{}".format(*server.address)
            for name, load in cells:
                # Fork from a process that never had a client, so that no measurement inherits another's heap.
                with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
                    if not results:
                        process.submit(_prepare, servers).result()
                    result = process.submit(measure, name, servers, load, options.seconds).result()
                results.setdefault((name, load), []).append(result)
    except ServerUnderTestError as error:
        print(f"client_benchmark: {error}", file=sys.stderr)
        return 2
    print(table(loads, results))
    return 0


def _compare_with_release(release: str, rounds: int) -> int:
    try:
        with tempfile.TemporaryDirectory() as kept:
            code = old_releases.code_of(release, Path(kept))
            for line in programs.cpu_table(release, code, rounds):
                print(line, flush=True)
    except (old_releases.NoHistoryError, programs.ProgramFailedError) as error:
        print(f"client_benchmark: {error}", file=sys.stderr)
        return 2
    return 0


def _prepare(servers: str) -> None:
    with connect_blocking(servers) as client:
        client.create(PATH, bytes(100))
        client.create(LOCK)
