"""Kills a server of its own under load and at failpoints, and checks the ledger after each recovery.

A failpoint is a named place in the server's code where it can be told to crash. The ledger writes the load, and records
which writes were acknowledged.
"""

import itertools
import json
import math
import random
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

import zkstore
from zkstore.client import connect
from zkstore.client.retrying import TRANSIENT_ERRORS
from zkstore.common import child_python
from zkstore.common.progress import CountReport
from zkstore.errors import ZkStoreError
from zkstore.testing import environment
from zkstore.testing.crash_test import disk
from zkstore.testing.crash_test.ledger import Findings, Ledger
from zkstore.testing.ports import free_ports
from zkstore.testing.process import START_S_MAX, ChildServer

KILL: Final = "kill -9"

HITS_MAX: Final = {
    "log.journal.before_sync": 200,
    "checkpoint.finish.before_commit": 3,
    "write.after_ack": 200,
    "log.settle.before_sync": 2,
    "recovery.replay": 1,
    "checkpoint.finish.before_sync": 3,
    "log.journal.before_write": 200,
    "log.settle.after_sync": 2,
    "checkpoint.put": 3,
    "log.generation.before_sync": 1,
    "checkpoints.written": 3,
    "store.recover.after": 1,
}
"""The failpoints to crash at, in turn.

The server crashes the Nth time that it reaches the failpoint. N is random, and at most the number given here.
"""

KILL_AFTER_S: Final = (0.1, 1.5)
FAILPOINT_S_MAX: Final = 4.0
_POLL_S: Final = 0.01
_DISK_POLL_S: Final = 0.25
_STALL_S_MAX: Final = 20.0
_HISTORY_BYTES_MAX: Final = 64 << 20
_SETTINGS: Final = ("--checkpoint-txns=300", "--client-host=127.0.0.1", "--until-stdin-ends")


async def run(ledger: Ledger, folder: Path, duration_s: float, progress: Callable[[str], None]) -> None:
    """Crash a server in `folder` at least once. Repeat until the time is up, a problem is found, or the disk fails."""
    try:
        await _crash_until(ledger, folder, duration_s, progress)
    except OSError as error:
        ledger.findings.disk_problem = disk.reason_of(error)


async def _crash_until(ledger: Ledger, folder: Path, duration_s: float, progress: Callable[[str], None]) -> None:
    findings = ledger.findings
    began_s = time.monotonic()
    findings.disk_problem = await disk.check_before_test(folder, disk.NEEDED_BYTES, findings.syncs)
    if findings.disk_problem:
        return

    (port,) = free_ports(1)
    history = f"--history-bytes-max={min(_HISTORY_BYTES_MAX, disk.free_bytes(folder) // 8)}"
    server = new_server([f"--data-dir={folder / 'data'}", f"--client-port={port}", history], folder / "server.log")
    for cause in _causes():
        await _ServerRun(ledger, server, port, cause).run()
        if findings.problems or findings.disk_problem:
            return
        if (took_s := time.monotonic() - began_s) >= duration_s:
            break
        progress(progress_report(findings, took_s, duration_s))
    await _ServerRun(ledger, server, port, None).run()


def _causes() -> Iterator[str]:
    for name in itertools.cycle(HITS_MAX):
        yield from (KILL, name)


class _ServerRun:
    """One run of the server, from its start until `cause` crashes it. Without a cause, it only checks the ledger."""

    def __init__(self, ledger: Ledger, server: ChildServer, port: int, cause: str | None) -> None:
        self._ledger = ledger
        self._server = server
        self._port = port
        self._cause = cause
        self._kill_at_s = math.inf
        self._refusal = ""
        self._due_s = math.inf  # when a server that has recovered should have taken a write

    async def run(self) -> None:
        server = self._server
        findings = self._ledger.findings
        cause = self._cause or ""
        try:
            server.start(failpoint_for(cause))
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._use)
                problem = await self._wait_for_end(nursery)
                code = server.exit_code
                server.send(signal.SIGKILL)  # before the load stops, so that writes are in flight
                nursery.cancel_scope.cancel()
        finally:
            server.send(signal.SIGKILL)
            with trio.CancelScope(shield=True):  # A process that waits for the disk outlives even this signal.
                await disk.unless_it_hangs(server.wait, "a killed server")

        if is_unplanned_exit(server, code):
            problem = f"the server ended by itself, with code {code}"
        problem = problem or self._refusal
        if problem:
            await blame(findings, server, problem)
        elif cause and not findings.problems and not findings.disk_problem:
            # Without an exit code, the server was still running when we killed it, so no failpoint has crashed it.
            findings.crashes[KILL if code is None else cause] += 1

    async def _wait_for_end(self, load: trio.Nursery) -> str:
        """Wait until the server has crashed or is to be killed. Return the problem if it makes no progress."""
        findings = self._ledger.findings
        began_s = time.monotonic()
        acknowledged = findings.acknowledged
        next_disk_check_s = began_s
        next_probe_s = began_s + disk.HANG_S_MAX
        while self._server.is_running and load.child_tasks and not findings.disk_problem:
            now_s = time.monotonic()
            if now_s > self._kill_at_s and findings.acknowledged > acknowledged:
                break
            if now_s > self._due_s + _STALL_S_MAX:
                hang = f"the disk is unfit (the server runs, but has finished no write in {_STALL_S_MAX:g} s)"
                findings.disk_problem = disk_trouble(self._server) or hang
                break
            if now_s > began_s + START_S_MAX:  # A write would have ended the loop by now, with the kill above.
                return f"the server took no write in {START_S_MAX:g} s"
            if now_s > next_probe_s:
                findings.disk_problem = await disk.probe(self._server.log_path.parent)
                next_probe_s = now_s + disk.HANG_S_MAX
            elif now_s > next_disk_check_s:
                findings.disk_problem = disk_trouble(self._server)
                next_disk_check_s = now_s + _DISK_POLL_S
            await trio.sleep(_POLL_S)
        return ""

    async def _use(self) -> None:
        """Wait for the server to recover, check the ledger, and then write until cancelled."""
        ledger = self._ledger
        began_s = time.monotonic()
        while not self._server.is_ready:
            await trio.sleep(_POLL_S)
        self._due_s = time.monotonic()  # A new session is a write too.
        if self._server.starts > 1:
            ledger.findings.recoveries.add_since(began_s)
        load_s = FAILPOINT_S_MAX if self._server.is_armed else random.uniform(*KILL_AFTER_S)
        try:
            while True:
                with suppress(*TRANSIENT_ERRORS):
                    async with connect(f"127.0.0.1:{self._port}") as client:
                        if not await ledger.check(client) or self._cause is None:
                            return
                        self._kill_at_s = min(self._kill_at_s, time.monotonic() + load_s)
                        self._due_s = self._kill_at_s
                        await ledger.write(client)
                await trio.sleep(_POLL_S)
        except ZkStoreError as error:
            self._refusal = f"the server refused a request: {error}"


# --- shared with the test of an ensemble ----------------------------------------------------------


def new_server(arguments: Sequence[str], log_path: Path) -> ChildServer:
    """Return a server that ignores the user's settings, and cannot outlive this process."""
    environ = child_python.environment(environment.for_servers())
    return ChildServer(["serve", *arguments, *_SETTINGS], log_path, environ=environ)


def failpoint_for(cause: str) -> str:
    """Return the text that arms the failpoint `cause`, or "" if the cause is no failpoint."""
    return f"{cause}=crash@{random.randint(1, HITS_MAX[cause])}" if cause in HITS_MAX else ""


def is_unplanned_exit(server: ChildServer, code: int | None) -> bool:
    return code is not None and not (server.is_armed and code == -signal.SIGKILL)  # A failpoint crashes by SIGKILL.


def progress_report(findings: Findings, took_s: float, duration_s: float) -> CountReport:
    counts = f"{findings.crashes.total():,} crashes, {findings.acknowledged:,} writes"
    return CountReport(round(took_s), round(duration_s), "s", prefix=f"{counts}, ")


def disk_trouble(server: ChildServer) -> str:
    try:
        return disk.trouble(server.log_path.parent, server.log_since_start())
    except OSError as error:
        return disk.reason_of(error)


def _installation() -> tuple[int, int] | None:
    """Return something that changes when the installed package is replaced."""
    try:
        status = Path(zkstore.__file__).stat()
    except OSError:
        return None
    return status.st_ino, status.st_ctime_ns


_INSTALLATION_AT_START: Final = _installation()


async def blame(findings: Findings, server: ChildServer, problem: str) -> None:
    """Record a problem. Blame the disk if it shows signs of trouble, and otherwise the server. Raises OSError."""
    if _installation() != _INSTALLATION_AT_START:  # Each server is a new process, which imports zkstore from the disk.
        findings.disk_problem = "zkstore was upgraded or removed while the test ran; run the test again"
    findings.disk_problem = findings.disk_problem or disk_trouble(server) or await disk.probe(server.log_path.parent)
    if findings.disk_problem:
        return
    messages = [_message_of(line) for line in server.log_tail().splitlines()]
    if server.starts == 1 and not findings.acknowledged:  # Nothing has crashed yet.
        findings.disk_problem = f"no server works there ({messages[-1] if messages else problem})"
    else:
        findings.problems.append("\n".join([f"{problem}:", *messages]))


def _message_of(line: str) -> str:
    with suppress(ValueError, KeyError, TypeError):
        return str(json.loads(line)["message"])
    return line
