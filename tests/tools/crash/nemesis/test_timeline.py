"""Recovery times, outages and throughput, computed from hand-written histories."""

from tools.crash.nemesis.timeline import SLICE_US, InjectedFault, from_history
from tools.harness.checkers.history import RecordedConnection, RunHistory
from tools.harness.checkers.outages import Outage
from zkstore.protocol.opcodes import Opcode

SECOND_US = 1_000_000
REFUSED = -112


def channel_of(history: RunHistory) -> RecordedConnection:
    return history.connected(1, 4 * SECOND_US, b"p" * 16, 1, 0, 0)


def write(history: RunHistory, channel: RecordedConnection, called_us: int, returned_us: int, code: int = 0) -> None:
    call = history.called(channel, 1 + history.calls_count, Opcode.SET_DATA, None, called_us)
    history.replied(call, 1, code, b"", returned_us)


def steady(*without: tuple[int, int]) -> RunHistory:
    """Return a history with a write every 100 ms for ten seconds, except in the given intervals."""
    history = RunHistory(report_us=0)
    channel = channel_of(history)
    for time_us in range(0, 10 * SECOND_US, SECOND_US // 10):
        if not any(since_us < time_us < until_us for since_us, until_us in without):
            write(history, channel, time_us, time_us + 1_000)
    return history


def fault(
    at_us: int, until_us: int, *, kind: str = "Kill", hit_all: bool = False, hit_leader: bool = True
) -> InjectedFault:
    return InjectedFault(kind, at_us, until_us, 1, hit_leader, hit_all)


def test_steady_writes_have_no_outage() -> None:
    timeline = from_history(steady(), [], 0, 10 * SECOND_US)
    assert timeline.outages == []
    assert sum(timeline.answered) == 100
    assert len(timeline.answered) == 10 * SECOND_US // SLICE_US


def test_recovery_counts_from_the_fault_if_some_servers_stay_up() -> None:
    history = steady((3 * SECOND_US - 1, 5 * SECOND_US))
    timeline = from_history(history, [fault(3 * SECOND_US, 4 * SECOND_US)], 0, 10 * SECOND_US)
    ((kind, at_us, took_us),) = timeline.recoveries
    assert (kind, at_us, took_us) == ("Kill", 3 * SECOND_US, 2 * SECOND_US + 1_000)
    assert timeline.outages == [Outage(3 * SECOND_US - 99_000, 5 * SECOND_US + 1_000)]


def test_recovery_counts_from_the_restart_if_all_servers_were_down() -> None:
    history = steady((3 * SECOND_US - 1, 5 * SECOND_US))
    timeline = from_history(history, [fault(3 * SECOND_US, 4 * SECOND_US, hit_all=True)], 0, 10 * SECOND_US)
    assert [one.took_us for one in timeline.recoveries] == [SECOND_US + 1_000]


def test_a_second_fault_before_recovery_yields_one_recovery() -> None:
    history = steady((3 * SECOND_US - 1, 6 * SECOND_US))
    injected = [fault(at_us, at_us, hit_all=True) for at_us in (3 * SECOND_US, 4 * SECOND_US)]
    timeline = from_history(history, injected, 0, 10 * SECOND_US)
    assert [one.took_us for one in timeline.recoveries] == [2 * SECOND_US + 1_000]
    assert timeline.hit_again == 1


def test_faults_that_hit_a_follower_or_stop_no_server_have_no_recovery() -> None:
    injected = [fault(SECOND_US, SECOND_US, hit_leader=False), fault(SECOND_US, SECOND_US, kind="ClockStep")]
    timeline = from_history(steady(), injected, 0, 10 * SECOND_US)
    assert (timeline.recoveries, timeline.hit_again) == ([], 0)


def test_a_session_error_does_not_count_as_service() -> None:
    history = RunHistory(report_us=0)
    channel = channel_of(history)
    write(history, channel, 2 * SECOND_US, 2 * SECOND_US, REFUSED)
    write(history, channel, 3 * SECOND_US, 3 * SECOND_US)
    timeline = from_history(history, [fault(SECOND_US, SECOND_US, hit_all=True)], 0, 4 * SECOND_US)
    assert [one.took_us for one in timeline.recoveries] == [2 * SECOND_US]


def test_reported_times_count_from_the_start_of_the_clients() -> None:
    timeline = from_history(steady(), [fault(3 * SECOND_US, 3 * SECOND_US)], 2 * SECOND_US, 10 * SECOND_US)
    report = timeline.to_json()
    assert (report["seconds"], report["faults"][0]["at_ms"], report["slice_ms"]) == (8.0, 1_000, 250)
