"""Counts instructions per request with valgrind's callgrind. This reveals changes that are too small to time.

The clients run in lockstep, so that every run has the same batches. Work in the kernel is not counted.

The server's timers are counted, and callgrind is so slow that they weigh more than they should. With one client they
would outweigh the requests, so the count of an idle server is subtracted; the result is accurate to about 10%. With
many clients, long event-loop iterations delay the timers. They add a few percent on a busy machine, so use a quiet one.
"""

import re
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import cycle, islice
from pathlib import Path

from tools.bench.measures.one_server import chosen_loads
from tools.bench.measures.plan import NODES, SIZE, MeasurePlan, load_name, progress, values_of
from tools.harness import load
from tools.harness.load_requests import plain_requests
from tools.harness.report import LoadRow, ValueRow
from tools.harness.servers.under_test import RunningServer, ServerUnderTest, ServerUnderTestError

REQUESTS = 2_000
"""The target number of requests per load. The number of steps is clamped to the bounds below."""
STEPS_MIN, STEPS_MAX = 3, 300
WARMING_STEPS_MIN = 2
IDLE_S = 3.0


def measure(plan: MeasurePlan, work: Path) -> list[LoadRow | ValueRow]:
    """Count the instructions of the selected loads on every zkstore server in the plan."""
    if shutil.which("callgrind_control") is None:
        raise ServerUnderTestError("--instructions needs valgrind; install it, on Debian with `apt install valgrind`")
    loads = chosen_loads(plan)
    if not loads:
        raise ServerUnderTestError("--instructions counts loads; give --only some of get,set,mix,create")
    rows = [ValueRow(load_name(*entry[:3]), "instructions") for entry in loads]
    for index, program in enumerate(plan.zkstores()):
        home = work / f"counted-{program.name}"
        with RunningServer(under_callgrind(program, home), home) as server:
            progress(f"{program.name}: start under callgrind")
            server.wait_until_serving(poll_s=0.5)
            load.fill(server.address, NODES, SIZE)
            server.wait_until_idle()
            control(server, "--instr=on")
            idle, idle_s = counted(server, home, lambda: time.sleep(IDLE_S))
            for row, (mode, conns, depth, _) in zip(rows, loads, strict=True):
                progress(f"{program.name}: {row.name}")
                values_of(row, index).append(count(server, home, mode, conns, depth, idle / idle_s))
            server.kill()
    return [*rows]


def under_callgrind(program: ServerUnderTest, home: Path) -> ServerUnderTest:
    """Wrap the server in callgrind, with counting off. A fixed hash seed makes dict collisions repeatable."""
    callgrind = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={home}/counts"]
    environment = {**program.environment, "PYTHONHASHSEED": "1"}
    return replace(program, command=[*callgrind, *program.command], environment=environment)


def control(server: RunningServer, option: str) -> None:
    """Send callgrind a command, and wait until it has been executed."""
    subprocess.run(["callgrind_control", option, str(server.pid)], capture_output=True, check=True)


def counted(server: RunningServer, home: Path, work: Callable[[], None]) -> tuple[int, float]:
    """Run `work`. Return the instructions that the server executed meanwhile, and the elapsed seconds."""
    control(server, "--zero")
    began_s = time.monotonic()
    work()
    control(server, "--dump")
    seconds = time.monotonic() - began_s
    (dump,) = home.glob("counts.*")
    total = total_of(dump.read_text())
    dump.unlink()
    return total, seconds


def count(server: RunningServer, home: Path, mode: str, conns: int, depth: int, idle_per_s: float) -> float:
    """Return the instructions per request of this load. An idle server executes `idle_per_s` per second."""
    steps = min(max(REQUESTS // (conns * depth), STEPS_MIN), STEPS_MAX)
    frames = cycle(plain_requests(mode, NODES, SIZE))
    load.raise_open_files_limit(conns)
    with load.sessions([server.address], conns) as socks:

        def go(count: int) -> None:
            for _ in range(count):
                step(server, socks, frames, depth)

        go(max(WARMING_STEPS_MIN, steps // 8))
        total, seconds = counted(server, home, lambda: go(steps))
    timers = idle_per_s * seconds if conns == 1 else 0
    return (total - timers) / (steps * conns * depth)


def step(server: RunningServer, socks: Sequence[socket.socket], frames: Iterator[bytes], depth: int) -> None:
    """Send `depth` requests from each client, and read the replies. The server is paused until all have sent."""
    if len(socks) > 1:
        server.kill(signal.SIGSTOP)
    try:
        for sock in socks:
            sock.sendall(b"".join(islice(frames, depth)))
    finally:
        if len(socks) > 1:
            server.kill(signal.SIGCONT)
    for sock in socks:
        with sock.makefile("rb") as replies:
            load.UnmeasuredSession(sock, replies).expect(depth)


def total_of(dump: str) -> int:
    """Return the total instruction count in a callgrind dump."""
    total = re.search(r"^(?:summary|totals): (\d+)", dump, re.MULTILINE)
    if total is None:
        raise ServerUnderTestError("callgrind's file has no total")
    return int(total[1])
