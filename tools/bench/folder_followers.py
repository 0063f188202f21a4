"""Times `zkstore follow` for `bench-mirror --followers`: from sending a txn until all followers have synced.

Each follower is a process with a folder of its own, and all share one disk with the server. They have no check, command
or pause. A follower logs a switch after its last sync, so the arrival of that line ends its time.

Then `zkstore push` runs trials on them, in this process, so Python's start does not count. For the way back, one more
follower joins, which fails in the last wave. That time runs from the push's verdict until all hosts are back.
"""

import io
import re
import selectors
import socket
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack, redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Final, NamedTuple, override

from tools.harness.servers import under_test
from tools.harness.servers.process import ENDS_WITH_PARENT
from tools.harness.servers.under_test import ServerUnderTestError
from zkstore.cli import push
from zkstore.client import connect_blocking

_TOP: Final = "/followed"
_FILES: Final = (f"{_TOP}/key", f"{_TOP}/certificate")
_GROUP: Final = "/hosts"
_TRIALS_MAX: Final = 9
_FILE_BYTES: Final = 1024
_IDLE_S: Final = 0.1  # Each txn finds the followers idle, as a deploy does.


class TrialResult(NamedTuple):
    """The time of each good push and of each way back, and the requests of one follower in each good push."""

    trial_s: list[float]
    back_s: list[float]
    requests: list[int]


class FollowResult(NamedTuple):
    """One table row. `synced_s` has each txn's time, and `resident_mib` is of the largest follower when it is idle."""

    synced_s: list[float]
    switch_cpu_s: float
    resident_mib: float
    trials: TrialResult


def measure(servers: str, home: Path, count: int, writes: int, timeout_s: float) -> FollowResult:
    """Start `count` followers below `home`, and time `writes` txns of two files. Then time trials on as many."""
    give_up_s = time.monotonic() + timeout_s
    with ExitStack() as stack:
        client = stack.enter_context(connect_blocking(servers))
        for path in _FILES:
            client.create(path, makepath=True)
        logs = stack.enter_context(selectors.DefaultSelector())
        pids = []
        for number in range(count):
            follower = _start_follower(stack, servers, home, [_TOP, f"live-{number}"], subprocess.PIPE)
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
    trials = _measure_trials(servers, home, count, min(writes, _TRIALS_MAX), timeout_s)
    return FollowResult(synced_s, cpu_s / (count * writes), max(memory.resident_mib for memory in memories), trials)


class _TimedOutput(io.StringIO):
    """A push's output, which notes when the push says that it has stopped."""

    stopped_s = 0.0

    @override
    def write(self, text: str) -> int:
        if "stopped" in text:
            self.stopped_s = time.monotonic()
        return super().write(text)


def _measure_trials(servers: str, home: Path, count: int, pushes: int, timeout_s: float) -> TrialResult:
    folder = home / "pushed"
    folder.mkdir()

    def run_push(value: str, hosts: int, code: int = 0) -> _TimedOutput:
        for name in ("key", "certificate"):
            (folder / name).write_text(value.ljust(_FILE_BYTES))
        waiting = ["--report", _GROUP, "--wait", str(hosts), "--timeout", f"{timeout_s}s"]
        with redirect_stdout(said := _TimedOutput()), redirect_stderr(said):
            has_gone_right = push.main([str(folder), "/pushed", "--apply", "--server", servers, *waiting]) == code
        if not has_gone_right:
            raise ServerUnderTestError(f"a push went wrong: {said.getvalue()}")
        return said

    def follow(number: int, *command: str) -> None:
        arguments = ["/pushed", f"tried-{number}", "--report", _GROUP, *command]
        _start_follower(stack, servers, home, arguments, subprocess.DEVNULL)

    result = TrialResult([], [], [])
    with ExitStack() as stack:
        run_push("first", 0)
        for number in range(count):
            follow(number)
        run_push("warm", count)
        with connect_blocking(servers) as client:
            session_id = max(
                stat.ephemeral_owner for _, stat in client.children_with_data(_GROUP).values() if stat.ephemeral_owner
            )
        for number in range(pushes):
            time.sleep(_IDLE_S)
            before, began_s = _requests_of(servers, session_id), time.monotonic()
            run_push(str(number), count)
            result.trial_s.append(time.monotonic() - began_s)
            result.requests.append(_requests_of(servers, session_id) - before)
        follow(count, "--", "sh", "-c", f"! grep -q bad tried-{count}/key")  # The newest member switches last.
        run_push("warm", count + 1)
        for _ in range(pushes):
            time.sleep(_IDLE_S)
            said = run_push("bad", count + 1, code=1)
            result.back_s.append(time.monotonic() - said.stopped_s)
    return result


def _requests_of(servers: str, session_id: int) -> int:
    """Return how many packets the server has received in a session, including pings."""
    host, _, port = servers.rpartition(":")
    with socket.create_connection((host, int(port))) as link, link.makefile() as lines:
        link.sendall(b"cons")
        found = re.search(rf"recved=(\d+),.*sid={session_id % 2**64:#x}\b", lines.read())
    if found is None:
        raise ServerUnderTestError("a follower has lost its session")
    return int(found[1])


def _start_follower(
    stack: ExitStack, servers: str, home: Path, arguments: list[str], log: int
) -> subprocess.Popen[bytes]:
    environment = under_test.environment_of(under_test.zkstore())
    command = [*ENDS_WITH_PARENT, sys.executable, "-m", "zkstore", "follow", "--server", servers, "--pause", "0"]
    follower = subprocess.Popen([*command, *arguments], stderr=log, bufsize=0, env=environment, cwd=home)
    stack.enter_context(follower)
    stack.callback(follower.kill)
    return follower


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
    titles += ["a push with a trial, median ms", "the way back, median ms", "a follower's requests in a trial"]
    rows = [titles, ["---:"] * len(titles)]
    for count, (synced_s, cpu_s, resident_mib, trials) in results.items():
        cells = 1000 * statistics.median(synced_s), 1000 * max(synced_s), 1000 * cpu_s, resident_mib
        tried = 1000 * statistics.median(trials.trial_s), 1000 * statistics.median(trials.back_s)
        requests = statistics.median_low(trials.requests)
        rows.append([str(count), *(f"{cell:,.1f}" for cell in (*cells, *tried)), str(requests)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)
