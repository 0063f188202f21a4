"""Measures what a connected client feels when the leader changes: its longest wait, and the connections that it loses.

One client writes at each follower. It reconnects at once, which is the best case: Java's client pauses first.
"""

import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from signal import SIGKILL, SIGSTOP, SIGTERM, Signals
from typing import NamedTuple, Self

from tools.bench.measures.plan import NODES, SIZE, MeasurePlan, progress, values_of, warm_up
from tools.harness import load, report
from tools.harness.load_requests import Nodes, set_request
from tools.harness.report import BoundKind, Goal, ValueRow
from tools.harness.servers.ensemble_under_test import (
    POLL_INTERVAL_S,
    SERVERS,
    SERVING_S_MAX,
    EnsembleUnderTest,
)
from tools.harness.servers.under_test import ServerUnderTestError

SETTLE_S = 1.0
"""How long the servers run undisturbed before and after a change of leader."""

TRY_AGAIN_S = 0.005
SETTINGS = {"admin.serverPort": "0"}  # `zkstore lead` needs an HTTP port, and three servers cannot share one.


class Change(NamedTuple):
    """One way to lose the leader. Without a signal it is `zkstore lead`, which Apache does not have."""

    name: str
    by_signal: Signals | None
    wait_s_max: float

    def rows(self) -> tuple[ValueRow, ValueRow]:
        """Return empty rows for the longest wait and the lost connections."""
        return (
            ValueRow(f"{self.name}: longest wait", "s", Goal(BoundKind.VALUE_AT_MOST, self.wait_s_max)),
            ValueRow(f"{self.name}: connections lost", "%", Goal(BoundKind.VALUE_AT_MOST, 0)),
        )


KILL = Change("`kill -9`", SIGKILL, 0.3)
CHANGES = (
    Change("`zkstore lead`", None, 0.3),
    Change("SIGTERM", SIGTERM, 0.15),
    KILL,
    Change("a silent machine", SIGSTOP, 3),
)


class Writer:
    """Sets a znode in a loop during its `with` block, and reconnects as needed.

    Attributes:
        answered: the time of each reply.
    """

    def __init__(self, address: load.Address) -> None:
        self.answered: list[float] = []
        self.has_lost_connection = False
        self._address = address
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._write, daemon=True)

    def __enter__(self) -> Self:
        load.fill(self._address, Nodes(1, listed=1), SIZE)
        self._thread.start()
        self.wait_for_reply()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._thread.join()

    def wait_for_reply(self) -> None:
        """Wait until a write that begins after this call has succeeded."""
        count, give_up_s = len(self.answered) + 2, time.monotonic() + SERVING_S_MAX
        while len(self.answered) < count:
            if time.monotonic() > give_up_s:
                raise ServerUnderTestError(f"port {self._address[1]} has taken no write for {SERVING_S_MAX:.0f} s")
            time.sleep(POLL_INTERVAL_S)

    def _write(self) -> None:
        while not self._is_over.is_set():
            with suppress(OSError, load.LoadError), load.setup_session(self._address) as client:
                client.sock.settimeout(load.REPLY_TIMEOUT_S)
                while not self._is_over.is_set():
                    if not client.call(set_request(1, NODES.path(0), b"x"))[0]:
                        self.answered.append(time.perf_counter())
                return
            self.has_lost_connection = True
            time.sleep(TRY_AGAIN_S)


def measure(plan: MeasurePlan, work: Path) -> list[ValueRow]:
    """Change the leader repeatedly in each way. Lost connections are a share of all, because a median hides a few."""
    rows = {change: change.rows() for change in CHANGES}
    for index, program in enumerate(plan.programs()):
        lost = {each: 0 for each in CHANGES if each.by_signal or not (index or plan.theirs_is_release)}
        progress(f"{program.name}: change the leader {plan.losses * len(lost)} times")
        with EnsembleUnderTest(program, work / f"failover-{program.name}", SETTINGS) as ensemble:
            for number in range(plan.losses):
                ensemble.wait_until_serving()
                warm_up(plan, ensemble, "set", is_first=not number)  # Each round starts new JVMs.
                for change in lost:
                    wait_s, count = change_leader(ensemble, change)
                    values_of(rows[change][0], index).append(wait_s)
                    lost[change] += count
        for change, count in lost.items():
            values_of(rows[change][1], index).append(100 * count / (plan.losses * (SERVERS - 1)))
    return [row for pair in rows.values() for row in pair if row.ours]


def change_leader(ensemble: EnsembleUnderTest, change: Change) -> tuple[float, int]:
    """Return the longest time between two replies to one client, and how many clients have lost their connection."""
    leader = ensemble.wait_until_serving()
    followers = [address for number, address in enumerate(ensemble.addresses) if number != leader]
    with Writer(followers[0]) as one, Writer(followers[1]) as other:
        time.sleep(SETTLE_S)
        began = time.perf_counter()
        if change.by_signal is None:
            _lead(followers[0])
        else:
            ensemble.kill(leader, change.by_signal)
        if change.by_signal in (SIGTERM, SIGKILL):
            ensemble.wait_for_exit(leader)
        time.sleep(SETTLE_S)
        one.wait_for_reply()
        other.wait_for_reply()
    if change.by_signal == SIGSTOP:
        ensemble.kill(leader, SIGKILL)
        ensemble.wait_for_exit(leader)
    if change.by_signal is not None:
        ensemble.start(leader)
    waits_s = [after - before for each in (one, other) for before, after in pairwise(each.answered) if after > began]
    return max(waits_s), one.has_lost_connection + other.has_lost_connection


def _lead(address: load.Address) -> None:
    name = f"{address[0]}:{address[1]}"
    command = [sys.executable, "-m", "zkstore", "lead", name, name]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise ServerUnderTestError(f"the leader has not moved: {(done.stderr or done.stdout).strip()}")


def table(rows: Sequence[ValueRow], theirs: str) -> str:
    """Format those of the rows that `measure` has made, with one line for each kind of change."""
    cells = {row.name: [report.value_text(each, row.unit, digits=2) for each in (row.ours, row.theirs)] for row in rows}
    lines = [[each.name, *(cell for row in each.rows() for cell in cells.get(row.name, "––"))] for each in CHANGES]
    head = ["change of leader", "longest wait, zkstore", theirs, "connections lost, zkstore", theirs]
    return report.table(head, lines)
