"""Each rule for sessions and kept connections fails on a history that breaks it, and only there."""

import pytest

from tests.tools.harness.checkers.periods import CASE, CONFIG, CUT_OFF, NO_QUORUM, WELL
from tools.harness.checkers.failover import ArrivedRead, FailoverChecker, Period
from tools.harness.checkers.history import RunHistory, SessionClose
from tools.harness.checkers.invariants import InvariantChecker
from zkstore.protocol.opcodes import Opcode


def violated(
    period: Period, closed_ms: int, expired_ms: int, *later: Period, is_dead: bool = False, tried: int = 0
) -> set[str]:
    """Check a session of 3 s, at a tick of 0.5 s, that was last active at server 1 at time 0."""
    history, observer = RunHistory(report_us=0), InvariantChecker(CONFIG)
    observer.leaders[1] = 1
    channel = history.connected(7, 3_000_000, b"", 1, 0, 0)
    channel.closed_us, channel.is_lost = closed_ms * 1000, not is_dead
    if is_dead:
        history.silenced(7, channel.closed_us)
    if tried:
        channel.session.attempts.append((channel.closed_us, tried))
    history.closings.append(SessionClose(7, (period, *later)[-1].epoch << 32, expired_ms * 1000, 0, 0, 0))
    history.ended(60_000_000)
    checker = FailoverChecker(CASE, history, [period, *later], observer)
    checker.check_sessions(may_lose_some=True)
    checker.check_connections_kept()
    return {violation.invariant for violation in observer.violations}


@pytest.mark.parametrize("period", [WELL, CUT_OFF])
def test_a_dead_clients_session_has_its_timeout_and_one_tick_while_a_quorum_works(period: Period) -> None:
    assert violated(period, 0, 3_500, is_dead=True) == set()
    assert violated(period, 0, 3_600, is_dead=True) == {"S1"}
    assert violated(NO_QUORUM, 0, 9_000, is_dead=True) == set()


def test_a_client_that_reaches_a_server_of_the_quorum_keeps_its_session() -> None:
    assert violated(CUT_OFF, 2_000, 3_300, tried=1) == set()
    assert violated(CUT_OFF, 2_000, 3_300, tried=2) == {"S2"}


def test_a_client_is_sent_away_in_time_and_before_its_session_expires() -> None:
    assert violated(CUT_OFF, 3_000, 3_300) == {"S2"}
    assert violated(CUT_OFF, 3_400, 3_300) == {"S2", "S3"}


def test_a_server_of_the_quorum_loses_no_connection() -> None:
    assert violated(WELL, 2_000, 3_300) == {"S4"}


def test_after_a_silent_leader_a_session_has_the_sync_limit_and_its_timeout() -> None:
    silent = CUT_OFF._replace(since_us=1_000_000, epoch=0, silent_epoch=1)
    later = silent, silent._replace(since_us=1_500_000, is_working=True, has_late_news=True)
    later += (CUT_OFF._replace(since_us=1_510_000, epoch=2, latest_epoch=2, silent=frozenset({1})),)
    verdicts = [violated(WELL, 0, expired_ms, *later, is_dead=True) for expired_ms in (5_900, 6_600, 7_600)]
    assert verdicts == [{"S2"}, set(), {"S1"}]
    later += (later[-1]._replace(since_us=2_000_000, silent=frozenset()),)
    verdicts = [violated(WELL, 0, expired_ms, *later, is_dead=True) for expired_ms in (4_400, 5_000)]
    assert verdicts == [{"S2"}, set()], "once that leader is back, only the timeout is due"


def test_a_leader_that_wakes_up_and_then_crashes_gives_a_session_only_its_timeout() -> None:
    silent = CUT_OFF._replace(since_us=1_000_000, epoch=0, silent_epoch=1, latest_epoch=1)
    later = silent, silent._replace(since_us=1_500_000, has_late_news=True)
    later += (silent._replace(since_us=1_505_000, silent_epoch=0),)
    later += (CUT_OFF._replace(since_us=1_510_000, epoch=2, latest_epoch=2),)
    assert violated(WELL, 0, 5_900, *later, is_dead=True) == set()


@pytest.mark.parametrize(
    ("paused_ms", "is_last", "expected"), [(4_000, True, ["S5"]), (4_000, False, []), (2_000, True, [])]
)
def test_a_write_whose_client_has_left_is_not_proposed_after_a_long_pause(
    paused_ms: int, is_last: bool, expected: list[str]
) -> None:
    history, observer = RunHistory(report_us=0), InvariantChecker(CONFIG)
    left, other = (history.connected(number, 3_000_000, b"", number, 0, 0) for number in (1, 2))
    left.closed_us, left.has_sent_eof = 1_000_000, True
    history.called(left, 1, Opcode.SET_DATA, None, 100_000)
    history.called(other, 1, Opcode.SET_DATA, None, 5_000_000)
    periods = [CUT_OFF._replace(absent=frozenset({(1, "paused")})), WELL._replace(since_us=paused_ms * 1000)]
    applied = {(session_id, 1): (zxid, 0) for zxid, session_id in enumerate((2, 1) if is_last else (1, 2))}
    FailoverChecker(CASE, history, periods, observer).check_abandoned_writes(applied)
    assert [violation.invariant for violation in observer.violations] == expected


@pytest.mark.parametrize(("called_us", "expected"), [(100_000, []), (300_000, ["S5"])])
def test_a_close_that_may_have_begun_before_a_long_pause_may_end_after_it(called_us: int, expected: list[str]) -> None:
    history, observer = RunHistory(report_us=0), InvariantChecker(CONFIG)
    left, other = (history.connected(number, 3_000_000, b"", number, 0, 0) for number in (1, 2))
    left.closed_us, left.has_sent_eof = 1_000_000, True
    history.called(left, 1, Opcode.CLOSE_SESSION, None, called_us)
    history.called(other, 1, Opcode.SET_DATA, None, 7_000_000)
    paused = CUT_OFF._replace(since_us=200_000, absent=frozenset({(1, "paused")}))
    periods = [WELL, paused, WELL._replace(since_us=6_000_000)]
    FailoverChecker(CASE, history, periods, observer).check_abandoned_writes({(2, 1): (0, 0), (1, 1): (1, 0)})
    assert [violation.invariant for violation in observer.violations] == expected


@pytest.mark.parametrize(("period", "expected"), [(WELL, ["S6"]), (CUT_OFF, [])])
def test_a_read_may_wait_for_a_quorum_only_after_a_fault(period: Period, expected: list[str]) -> None:
    history, observer = RunHistory(report_us=0), InvariantChecker(CONFIG)
    history.connected(7, 3_000_000, b"", 1, 0, 0)
    FailoverChecker(CASE, history, [period], observer).check_local_reads([ArrivedRead(7, 900_000, was_held=True)])
    assert [violation.invariant for violation in observer.violations] == expected


def applied(*periods: Period, ended_us: int = 60_000_000) -> set[str]:
    """Return the invariants that apply to a client of server 1 that reads, abandons a write, and dies after 1 s."""
    history, observer = RunHistory(report_us=0), InvariantChecker(CONFIG)
    channel = history.connected(7, 3_000_000, b"", 1, 0, 0)
    history.called(channel, 1, Opcode.SET_DATA, None, 100_000)
    channel.closed_us = 1_000_000
    channel.has_sent_eof = True
    history.silenced(7, channel.closed_us)
    history.ended(ended_us)
    checker = FailoverChecker(CASE, history, periods, observer)
    checker.check_sessions(may_lose_some=True)
    checker.check_connections_kept()
    checker.check_abandoned_writes({})
    checker.check_local_reads([ArrivedRead(7, 50_000, was_held=False)])
    return {name for name, count in observer.counts.items() if count}


def test_a_check_counts_only_where_it_could_have_failed() -> None:
    assert applied(NO_QUORUM) == set()
    assert applied(WELL) == {"S1", "S6"}
    assert applied(WELL, ended_us=2_000_000) == {"S6"}
    assert applied(WELL, WELL._replace(since_us=500_000, epoch=2, latest_epoch=2)) == {"S1", "S4", "S6"}
    assert applied(CUT_OFF._replace(absent=frozenset({(1, "paused")}))) == {"S1", "S5"}
