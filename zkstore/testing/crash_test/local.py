"""Kills a server of its own under load and at failpoints, and checks the ledger after each recovery."""

from __future__ import annotations

import itertools
import math
import os
import random
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from zkstore.client import connect
from zkstore.client.retrying import TRANSIENT_ERRORS
from zkstore.common import child_python, system
from zkstore.errors import ZkStoreError
from zkstore.testing import environment
from zkstore.testing.crash_test.ledger import Ledger
from zkstore.testing.durations import Times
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
"""The failpoints to crash at, in turn, and the last hit that may be drawn for the crash."""

_KILL_AFTER_S: Final = (0.1, 1.5)
_FAILPOINT_S_MAX: Final = 4.0
_POLL_S: Final = 0.01
_SYNCS: Final = 200
_SYNCS_S_MAX: Final = 2.0
_SETTINGS: Final = ("--checkpoint-txns=300", f"--history-bytes-max={64 << 20}", "--client-host=127.0.0.1")


async def run(ledger: Ledger, folder: Path, duration_s: float, progress: Callable[[str], None]) -> None:
    """Crash a server in `folder` at least once, and until the time is up or there is a problem."""
    findings, began_s = ledger.findings, time.monotonic()
    _time_syncs(folder / "sync-probe", findings.syncs)
    (port,) = free_ports(1)
    server = ChildServer(
        ["serve", f"--data-dir={folder / 'data'}", f"--client-port={port}", "--until-stdin-ends", *_SETTINGS],
        folder / "server.log",
        environ=child_python.environment(environment.for_servers()),
    )
    for cause in _causes():
        await _Life(ledger, server, port, cause).run()
        if findings.problems or (took_s := time.monotonic() - began_s) >= duration_s:
            break
        counts = f"{findings.crashes.total():,} crashes, {findings.acknowledged:,} writes"
        progress(f"{counts}, {took_s:,.0f} of {duration_s:,.0f} s")
    if not findings.problems:
        await _Life(ledger, server, port, None).run()


def _causes() -> Iterator[str]:
    for name in itertools.cycle(HITS_MAX):
        yield from (KILL, name)


class _Life:
    """A server from its start to its crash by `cause`. Without a cause, it ends after the check."""

    def __init__(self, ledger: Ledger, server: ChildServer, port: int, cause: str | None) -> None:
        self._ledger = ledger
        self._server = server
        self._port = port
        self._cause = cause
        self._kill_at_s = math.inf

    async def run(self) -> None:
        server, findings, cause = self._server, self._ledger.findings, self._cause or ""
        give_up_s, acknowledged = time.monotonic() + START_S_MAX, findings.acknowledged
        try:
            server.start(f"{cause}=crash@{random.randint(1, HITS_MAX[cause])}" if cause in HITS_MAX else "")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._use)
                while (code := server.exit_code) is None and nursery.child_tasks:
                    if time.monotonic() > self._kill_at_s and findings.acknowledged > acknowledged:
                        break
                    if time.monotonic() > give_up_s:
                        findings.problems.append(f"the server took no write in {START_S_MAX:g} s:\n{server.log_tail()}")
                        break
                    await trio.sleep(_POLL_S)
                server.kill()  # before the load stops, so that writes are in flight
                nursery.cancel_scope.cancel()
        finally:
            server.kill()
        if code is not None and not (server.is_armed and code == -signal.SIGKILL):
            findings.problems.append(f"the server ended by itself, with code {code}:\n{server.log_tail()}")
        elif cause and not findings.problems:
            findings.crashes[KILL if code is None else cause] += 1

    async def _use(self) -> None:
        ledger, began_s = self._ledger, time.monotonic()
        while not self._server.is_ready:
            await trio.sleep(_POLL_S)
        if self._server.starts > 1:
            ledger.findings.recoveries.add_since(began_s)
        load_s = _FAILPOINT_S_MAX if self._server.is_armed else random.uniform(*_KILL_AFTER_S)
        try:
            while True:
                with suppress(*TRANSIENT_ERRORS):
                    async with connect(f"127.0.0.1:{self._port}") as client:
                        if not await ledger.check(client) or self._cause is None:
                            return
                        self._kill_at_s = min(self._kill_at_s, time.monotonic() + load_s)
                        await ledger.write(client)
                await trio.sleep(_POLL_S)
        except ZkStoreError as error:
            ledger.findings.problems.append(f"the server refused a request: {error}\n{self._server.log_tail()}")


def _time_syncs(path: Path, times: Times) -> None:
    """Overwrite a page and sync it, as the journal does. A killed server takes its own figures with it."""
    end_s = time.monotonic() + _SYNCS_S_MAX
    with path.open("xb") as file:
        for _ in range(_SYNCS):
            page, began_s = os.urandom(4096), time.monotonic()
            os.pwrite(file.fileno(), page, 0)
            system.sync_data(file.fileno())
            times.add_since(began_s)
            if time.monotonic() > end_s:
                break
    path.unlink()
