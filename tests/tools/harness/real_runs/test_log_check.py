"""Checks of on-disk logs against the clients' history, with small intact and defective data directories."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.storage.histories import SESSION, History, open_session, rewrite_segment
from tests.storage.histories import History as Leader
from tests.tools.harness.real_runs.sample_leader import BEGAN_MS, leader, make
from tools.harness.checkers.check import Tolerances
from tools.harness.checkers.verdict import Verdict
from tools.harness.real_runs.log_check import Clocks, CollectedLogs, DeferredHistory, check_logs
from tools.harness.servers.clock import ClockOffset
from zkstore.model.txns import CLOSE_SESSION, CloseSessionTxn
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest
from zkstore.protocol.segment import Segment
from zkstore.storage.store import Store

ALLOWANCES = Tolerances(tick_us=300_000)
SOUND = Clocks(BEGAN_MS, {}, {})


def write(directory: Path, segments: Sequence[Segment]) -> Path:
    store = Store.open(directory)
    store.log.begin_writing()
    store.append(segments)
    store.close()
    return directory


def recording() -> DeferredHistory:
    history = DeferredHistory(report_us=300_000)
    history.session_requested()
    return history


def judged(history: DeferredHistory, directories: dict[int, Path], clocks: Clocks = SOUND) -> tuple[Verdict, list[str]]:
    shelf = CollectedLogs()
    for server_id, directory in directories.items():
        shelf.read_log(server_id, directory)
    return check_logs(history, shelf, directories, clocks, ALLOWANCES)


def rules(history: DeferredHistory, directories: dict[int, Path]) -> set[str]:
    verdict, findings = judged(history, directories)
    assert findings == []
    return {violation.rule for violation in verdict.violations}


def test_servers_with_the_same_log_pass(tmp_path: Path) -> None:
    segments = leader().segments
    assert rules(recording(), {n: write(tmp_path / str(n), segments) for n in (1, 2, 3)}) == set()


def test_a_server_that_lacks_the_end_of_the_history_is_found(tmp_path: Path) -> None:
    segments = leader().segments
    directories = {1: write(tmp_path / "1", segments), 2: write(tmp_path / "2", segments[:-1])}
    assert rules(recording(), directories) == {"final state"}


def test_servers_that_disagree_about_a_zxid_are_found(tmp_path: Path) -> None:
    one, other = leader(), leader()
    one.add(make(b"/one"))
    other.add(make(b"/other"))
    directories = {1: write(tmp_path / "1", one.segments), 2: write(tmp_path / "2", other.segments)}
    assert "agreement" in rules(recording(), directories)


def test_an_acknowledged_write_that_no_log_holds_is_found(tmp_path: Path) -> None:
    segments = leader().segments
    history = recording()
    channel = history.connected(SESSION, 30_000_000, b"p" * 16, 1, 0, 0)
    request = CreateRequest(b"/lost", b"", None, 0)
    call = history.called(channel, 1, Opcode.CREATE, request, 0)
    history.replied(call, segments[-1].last_zxid + 1, 0, b"", 0)
    assert "survival" in rules(history, {1: write(tmp_path / "1", segments)})


def test_a_txn_that_no_client_requested_is_found(tmp_path: Path) -> None:
    made = leader()
    made.add(make(b"/asked-by-nobody", xid=7))
    assert rules(recording(), {1: write(tmp_path / "1", made.segments)}) == {"at most once"}


def test_corruption_is_reported_with_its_server(tmp_path: Path) -> None:
    segments = leader().segments
    directory = write(tmp_path / "2", segments)
    rewrite_segment(directory / "log", 3, None)
    _, findings = judged(recording(), {1: write(tmp_path / "1", segments), 2: directory})
    assert findings
    assert all(finding.startswith("server 2") for finding in findings)


# --- logs that are read repeatedly ----------------------------------------------------------------


def test_a_growing_log_is_read_incrementally(tmp_path: Path) -> None:
    made, shelf = leader(), CollectedLogs()
    shelf.read_log(1, write(tmp_path, made.segments))
    known = len(made.segments)
    made.add(make(b"/more"))
    shelf.read_log(1, write(tmp_path, made.segments[known:]))
    assert [segment.crc for segment in shelf.logs[1]] == [segment.crc for segment in made.segments]
    assert shelf.findings == []


def test_a_server_that_has_not_made_a_log_yet_has_none(tmp_path: Path) -> None:
    shelf = CollectedLogs()
    shelf.read_log(1, tmp_path / "nothing")
    (tmp_path / "begun" / "log").mkdir(parents=True)  # It was stopped while creating its log.
    shelf.read_log(2, tmp_path / "begun")
    assert (shelf.logs, shelf.findings) == ({}, [])


def test_history_that_was_purged_before_it_was_read_is_a_gap_and_not_corruption(tmp_path: Path) -> None:
    made, shelf = leader(), CollectedLogs()
    shelf.read_log(1, write(tmp_path, made.segments[:3]))
    store = Store.open(tmp_path)
    store.recover()
    store.append(made.segments[3:])
    store.log.drop_before(made.segments[4].last_zxid, 100)
    store.close()
    shelf.read_log(1, tmp_path)
    assert (shelf.has_gap, shelf.findings) == (True, [])


def test_a_log_that_has_lost_its_end_is_found(tmp_path: Path) -> None:
    segments, shelf = leader().segments, CollectedLogs()
    shelf.read_log(1, write(tmp_path / "1", segments))
    shelf.read_log(1, write(tmp_path / "2", segments[:-1]))
    (finding,) = shelf.findings
    assert finding.startswith("server 1: its log ends at")


def test_a_log_whose_end_was_replaced_is_found(tmp_path: Path) -> None:
    one, other, shelf = leader(), leader(), CollectedLogs()
    one.add(make(b"/one"))
    for path in (b"/other", b"/and", b"/more"):
        other.add(make(path))
    shelf.read_log(1, write(tmp_path / "1", one.segments))
    shelf.read_log(1, write(tmp_path / "2", other.segments))
    (finding,) = shelf.findings
    assert "another history than it had before" in finding


def test_a_tail_that_only_a_temporary_member_has_counts_as_uncommitted(tmp_path: Path) -> None:
    made, shelf = leader(), CollectedLogs()
    agreed = list(made.segments)
    shelf.read_log(1, write(tmp_path / "1", agreed))
    made.add(make(b"/proposed"))
    shelf.read_log(4, write(tmp_path / "4", made.segments))
    shelf.trim(4)
    assert [segment.crc for segment in shelf.logs[4]] == [segment.crc for segment in agreed]


# --- clocks ---------------------------------------------------------------------------------------


def test_a_segments_time_is_derived_from_its_leaders_clock_despite_jumps(tmp_path: Path) -> None:
    def closed_us(steps: list[ClockOffset]) -> int:
        made = Leader()
        made.add(open_session())
        made.add(CloseSessionTxn(CLOSE_SESSION, SESSION, 0, int(BEGAN_MS) - 55_000, ()))
        history = recording()
        history.connected(SESSION, 4_000_000, b"p" * 16, 1, 0, 0)
        history.ended(60_000_000)
        directory = write(tmp_path / str(len(steps)), made.segments)
        judged(history, {1: directory}, Clocks(BEGAN_MS, {0: 1}, {1: steps}))
        (closing,) = history.closings
        return closing.applied_us

    # This clock is a minute slow from 2 s into the run, so at 5 s into the run it shows 55 s before the start.
    assert closed_us([ClockOffset(0, 0), ClockOffset(2_000_000, -60_000_000)]) == 5_000_000
    # A timestamp that no clock can have shown is ignored. No client saw the segment, so the end of the run is used.
    assert closed_us([ClockOffset(0, 0)]) == 60_000_000


def test_a_session_that_expires_after_the_recording_has_not_expired_early(tmp_path: Path) -> None:
    made = Leader()
    made.add(open_session())
    made.add(CloseSessionTxn(CLOSE_SESSION, SESSION, 0, int(BEGAN_MS) + 4_100, ()))
    history = recording()
    history.connected(SESSION, 4_000_000, b"p" * 16, 1, 0, 0)
    history.ended(1_000_000)
    assert "expiry not early" not in rules(history, {1: write(tmp_path / "1", made.segments)})
    assert [closing.applied_us for closing in history.closings] == [4_100_000]


def test_a_log_is_read_before_its_server_is_corrupted(tmp_path: Path) -> None:
    made, shelf = leader(), CollectedLogs()
    first, last = made.segments[:-1], made.segments[-1]
    shelf.read_log(1, write(tmp_path / "1", [*first, last]))
    shelf.archive(1)
    shelf.read_log(2, write(tmp_path / "2", first))
    verdict, findings = check_logs(recording(), shelf, {2: tmp_path / "2"}, SOUND, ALLOWANCES)
    assert findings == []
    assert not verdict.violations  # What only the corrupted server had may never have been committed.
    assert verdict.counts["agreement"] == 2 * len(first)


MOVED_US, MARGIN_US = 5_000_000, 50_000


def moved(created_us: int) -> DeferredHistory:
    """Return a history in which a local session moved from server 1 to 2. It was upgraded at `created_us`, or never."""
    recording = DeferredHistory(report_us=0, local_sessions=True, upgrades=True)
    for server_id, now_us in ((1, 0), (1, 1_000_000), (2, MOVED_US), (2, MOVED_US + 1)):
        recording.connected(SESSION, 4_000_000, b"p", server_id, now_us, now_us)
    if created_us >= 0:
        made = History()
        made.add(open_session())
        recording.applied(1, made.segments[0], created_us)
    recording.check_moves(MARGIN_US)
    return recording


@pytest.mark.parametrize("created_us", [1, MOVED_US, MOVED_US + MARGIN_US])
def test_an_upgraded_session_may_move(created_us: int) -> None:
    assert moved(created_us).violations == []


@pytest.mark.parametrize("created_us", [-1, MOVED_US + MARGIN_US + 2])
def test_a_local_session_must_not_move(created_us: int) -> None:
    (first, *_) = moved(created_us).violations
    assert first.text.startswith("server 2 resumed the local session")
