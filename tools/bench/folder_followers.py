"""Times `zkstore follow` for `bench-mirror --followers`: from sending a txn until all followers have synced.

Each follower is a process with a folder of its own, and all share one disk with the server. They have no check, command
or pause. A follower logs a switch after its last sync, so the arrival of that line ends its time.
"""

import selectors
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple

from tools.harness.servers import under_test
from tools.harness.servers.process import ENDS_WITH_PARENT
from tools.harness.servers.under_test import ServerUnderTestError
from zkstore.client import connect_blocking

_TOP: Final = "/followed"
_FILES: Final = (f"{_TOP}/key", f"{_TOP}/certificate")
_FILE_BYTES: Final = 1024
_IDLE_S: Final = 0.1  # Each txn finds the followers idle, as a deploy does.


class FollowResult(NamedTuple):
    """One table row. `synced_s` has each txn's time, and `resident_mib` is of the largest follower when it is idle."""

    synced_s: list[float]
    switch_cpu_s: float
    resident_mib: float


def measure(servers: str, home: Path, count: int, writes: int, timeout_s: float) -> FollowResult:
    """Start `count` followers below `home`, and time `writes` txns of two files."""
    give_up_s = time.monotonic() + timeout_s
    environment = under_test.environment_of(under_test.zkstore())
    with ExitStack() as stack:
        client = stack.enter_context(connect_blocking(servers))
        for path in _FILES:
            client.create(path, makepath=True)
        logs = stack.enter_context(selectors.DefaultSelector())
        pids = []
        for number in range(count):
            arguments = ["follow", _TOP, str(home / f"live-{number}"), "--server", servers, "--pause", "0"]
            command = [*ENDS_WITH_PARENT, sys.executable, "-m", "zkstore", *arguments]
            follower = subprocess.Popen(command, stderr=subprocess.PIPE, bufsize=0, env=environment, cwd=home)
            stack.enter_context(follower)
            stack.callback(follower.kill)
            assert follower.stderr is not None
            logs.register(follower.stderr, selectors.EVENT_READ, follower.stderr)
            pids.append(follower.pid)
            _wait_for_switches(logs, 1, give_up_s)

        synced_s = []
        cpu_before_s = sum(map(under_test.processor_s, pids))
        for number in range(writes):
            txn = client.transaction()
            for path in _FILES:
                txn.set(path, str(number).encode().ljust(_FILE_BYTES))
            sent_s = time.monotonic()
            txn.commit()
            _wait_for_switches(logs, count, give_up_s)
            synced_s.append(time.monotonic() - sent_s)
            time.sleep(_IDLE_S)
        cpu_s = sum(map(under_test.processor_s, pids)) - cpu_before_s
        memories = [under_test.parse_memory(Path(f"/proc/{pid}/status").read_text()) for pid in pids]
    return FollowResult(synced_s, cpu_s / (count * writes), max(memory.resident_mib for memory in memories))


def _wait_for_switches(logs: selectors.BaseSelector, count: int, give_up_s: float) -> None:
    while count > 0:
        ready = logs.select(give_up_s - time.monotonic())
        if not ready:
            raise ServerUnderTestError("the followers are not done in time; raise --minutes")
        for key, _ in ready:
            said = key.data.read(1 << 16)
            if not said:
                raise ServerUnderTestError("a follower has exited")
            count -= said.count(b": switched ")


def table(results: dict[int, FollowResult]) -> str:
    """Format the results, by the number of followers, as a Markdown table."""
    titles = ["followers", "txn to synced files, median ms", "worst ms", "CPU-ms a switch", "MiB an idle follower"]
    rows = [titles, ["---:"] * len(titles)]
    for count, (synced_s, cpu_s, resident_mib) in results.items():
        cells = 1000 * statistics.median(synced_s), 1000 * max(synced_s), 1000 * cpu_s, resident_mib
        rows.append([str(count), *(f"{cell:,.1f}" for cell in cells)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)
