"""Each rule for progress under slowness fails on a history that breaks it, and only there."""

from dataclasses import replace

import pytest

from tests.tools.harness.checkers.periods import CASE, CONFIG, WELL
from tools.harness.checkers.failover import Period
from tools.harness.checkers.history import RunHistory, SessionClose
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.checkers.progress import ProgressChecker
from tools.harness.plans.case import Slowness
from tools.harness.plans.slowness import STALLS
from zkstore.protocol.opcodes import Opcode

QUIET = WELL._replace(quiet_since_us=0, latest_epoch=1)


def violated(history: RunHistory, *periods: Period, stall_ms: int = 200) -> set[str]:
    """Check a run with a tick of 0.5 s."""
    case, observer = (
        replace(CASE, slowness=(Slowness(kind=STALLS, at_ms=0, server=1, for_ms=stall_ms, every_ms=3_000),)),
        InvariantChecker(CONFIG),
    )
    history.ended(60_000_000)
    checker = ProgressChecker(case, history, periods, observer, 0)
    checker.check_connects()
    checker.check_lone_connects()
    checker.check_dead_sessions()
    checker.check_live_sessions()
    checker.check_elections()
    return {violation.invariant for violation in observer.violations}


def waiting_beside_writes(server_id: int, write_ms: int) -> RunHistory:
    """A client waits for 3 s at that server, while server 1 answers one write after another."""
    history = RunHistory(report_us=0)
    channel = history.connected(7, 3_000_000, b"", 1, 0, 0)
    for xid, at_ms in enumerate(range(0, 3_000, write_ms)):
        history.called(channel, xid, Opcode.SET_DATA, None, at_ms * 1000).returned_us = (at_ms + write_ms) * 1000
    history.connects.append((server_id, 0, 3_000_000))
    return history


@pytest.mark.parametrize(("server_id", "write_ms", "expected"), [(1, 100, {"S7"}), (1, 500, set()), (2, 100, set())])
def test_a_connect_may_take_as_long_as_a_few_writes_at_its_server(server_id: int, write_ms: int, expected: set) -> None:
    assert violated(waiting_beside_writes(server_id, write_ms), QUIET) == expected


@pytest.mark.parametrize(
    ("wait_ms", "quiet_since_us", "expected"), [(1_700, 0, set()), (1_900, 0, {"S7"}), (9_000, -1, set())]
)
def test_between_faults_a_connect_takes_two_ticks_and_a_few_stalls(
    wait_ms: int, quiet_since_us: int, expected: set
) -> None:
    history = RunHistory(report_us=0)
    history.connects.append((1, 5_000_000, 5_000_000 + wait_ms * 1000))
    assert violated(history, QUIET._replace(quiet_since_us=quiet_since_us)) == expected


@pytest.mark.parametrize(
    ("expired_ms", "later", "expected"),
    [
        (7_500, QUIET, set()),
        (8_000, QUIET, {"S8"}),
        (8_000, QUIET._replace(has_late_news=True), {"S8"}),
        (8_000, QUIET._replace(quiet_since_us=4_000_000), set()),
    ],
    ids=["in time", "late", "late after a stall", "late after a fault"],
)
def test_only_a_fault_starts_a_dead_sessions_time_again(expired_ms: int, later: Period, expected: set) -> None:
    history = RunHistory(report_us=0)
    history.connected(7, 3_000_000, b"", 1, 0, 0).closed_us = 0
    history.silenced(7, 0)
    history.closings.append(SessionClose(7, 1 << 32, expired_ms * 1000, 0, 0, 0))
    assert violated(history, QUIET, later._replace(since_us=4_000_000)) == expected


@pytest.mark.parametrize(("count", "stall_ms", "expected"), [(2, 900, set()), (3, 900, {"S9"}), (3, 2_500, set())])
def test_stalls_that_zookeeper_would_sit_out_bring_few_elections(count: int, stall_ms: int, expected: set) -> None:
    periods = [QUIET._replace(since_us=number * 3_000_000, latest_epoch=1 + number) for number in range(count + 1)]
    assert violated(RunHistory(report_us=0), *periods, stall_ms=stall_ms) == expected


@pytest.mark.parametrize(
    ("cxid", "quiet_since_us", "expected"),
    [(0, 0, {"S2"}), (5, 0, set()), (0, 6_000_000, set())],
    ids=["expired", "closed by its client", "expired soon after a fault"],
)
def test_slowness_alone_ends_no_live_clients_session(cxid: int, quiet_since_us: int, expected: set) -> None:
    history = RunHistory(report_us=0)
    history.connected(7, 3_000_000, b"", 1, 0, 0)
    history.closings.append(SessionClose(7, 1 << 32, 9_000_000, cxid, 0, 0))
    assert violated(history, QUIET._replace(quiet_since_us=quiet_since_us)) == expected
