"""Fault plans for real servers: what a seed determines, and what a plan may contain."""

import json

import pytest

from tools.harness.plans.faults import LEADER, Pause, to_json
from tools.harness.real_runs.faults import (
    ENSEMBLE_KINDS,
    KINDS,
    FaultPace,
    Full,
    Isolate,
    Kill,
    KillAll,
    Leave,
    Split,
    Visit,
    from_json,
    plan,
)


def test_a_seed_determines_its_plan() -> None:
    everything = tuple(KINDS)
    assert plan(7, 3, 60_000, everything) == plan(7, 3, 60_000, everything)
    assert plan(7, 3, 60_000, everything) != plan(8, 3, 60_000, everything)


def test_faults_are_sorted_and_within_the_run() -> None:
    times_ms = [fault.at_ms for fault in plan(1, 5, 30_000, tuple(KINDS))]
    assert len(times_ms) > 5
    assert times_ms == sorted(times_ms)
    assert times_ms[-1] < 30_000


def test_the_pace_sets_the_gaps_between_faults() -> None:
    slow, fast = (plan(1, 3, 60_000, ("kill",), FaultPace(gap_ms=(gap_ms, gap_ms + 1))) for gap_ms in (1_000, 100))
    assert len(fast) > 9 * len(slow)


def test_a_plan_has_only_the_requested_kinds() -> None:
    assert {type(fault) for fault in plan(3, 3, 120_000, ("kill", "pause"))} == {Kill, KillAll, Pause}


def test_the_leader_and_every_server_are_hit_sooner_or_later() -> None:
    hit = {fault.server for fault in plan(4, 3, 300_000, ("kill", "partition")) if isinstance(fault, Kill | Isolate)}
    assert hit == {LEADER, 1, 2, 3}


def test_a_standalone_server_is_targeted_by_its_id() -> None:
    faults = plan(4, 1, 120_000, tuple(kind for kind in KINDS if kind not in ENSEMBLE_KINDS))
    assert {fault.server for fault in faults if isinstance(fault, Kill | Pause)} == {1}
    assert not any(isinstance(fault, KillAll) for fault in faults)


def test_two_different_servers_are_split() -> None:
    splits = [fault for fault in plan(5, 3, 300_000, ("partition",)) if isinstance(fault, Split)]
    assert splits
    assert all(fault.one != fault.other for fault in splits)


def test_servers_leave_and_extra_servers_join() -> None:
    assert {type(fault) for fault in plan(5, 3, 300_000, ("members",))} == {Leave, Visit}


@pytest.mark.parametrize("kind", KINDS)
def test_every_kind_can_be_printed_and_written_to_a_file(kind: str) -> None:
    faults = plan(6, 3, 60_000, (kind,))
    assert "at_ms=1500" in str(faults[0])
    assert [from_json(json.loads(json.dumps(to_json(fault)))) for fault in faults] == faults
    assert all(fault.for_ms > 0 for fault in faults if isinstance(fault, Full | Pause))


@pytest.mark.parametrize("fields", [{}, {"fault": "Plague", "at_ms": 1}, {"fault": "Kill", "at_ms": 1}])
def test_an_invalid_fault_is_refused(fields: dict[str, object]) -> None:
    with pytest.raises(ValueError, match="is no fault; the kinds are Kill, "):
        from_json(fields)
