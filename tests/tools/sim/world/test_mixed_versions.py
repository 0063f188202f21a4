"""A simulated ensemble of two releases upgrades and downgrades without losing a server."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from tools.harness.plans import mixed_versions
from tools.harness.plans import plan as planning
from tools.harness.plans.case import Case
from tools.harness.plans.faults import DiskFull, DiskStall, Fault, Replace, Roll, WipeDisk
from tools.sim import simulation
from tools.sim.simulation import Outcome
from tools.sim.world.with_clients import ServingWorld
from zkstore.model.txns import CreateTxn

LAST_NUMBER = (1 << 31) - 1
UP, HOLDING, BACK = (True, False), (True, True), (False, False)


@pytest.fixture(scope="module")
def quiet() -> Case:
    """Return a case with three servers of the older release, some clients, and no faults."""
    case = planning.make(3, 3)
    return replace(
        case,
        faults=(),
        observers=(),
        spares=(),
        drifts_ppm=(0, 0, 0),
        loses_servers=False,
        clients=4,
        historians=0,
        calm_ms=5_000,
        go_over_ms=200,
        older=(1, 2, 3),
        children_created=0,
    )


def rolled(at_ms: int, release: tuple[bool, bool], servers: tuple[int, ...] = (1, 2, 3)) -> list[Fault]:
    """Return the faults that restart one server after another as this release."""
    return [Replace(at_ms + 400 * index, server, 20, *release, False) for index, server in enumerate(servers)]


def run(case: Case, *faults: Fault) -> Outcome:
    outcome = simulation.run(replace(case, faults=tuple(sorted(faults, key=lambda fault: fault.at_ms))))
    assert outcome.violations == ()
    assert sum(outcome.faults[kind.__name__] for kind in set(map(type, faults))) == len(faults)
    return outcome


def test_the_version_switches_once_all_servers_are_upgraded(quiet: Case) -> None:
    assert run(quiet, *rolled(500, UP)).faults["version 6"] == 3


def test_sequence_numbers_wrap_below_zero_after_the_switch(quiet: Case) -> None:
    many = replace(quiet, clients=6, think_us=20_000, calm_ms=2_000)
    world = ServingWorld(replace(many, older=(), go_over_ms=50, children_created=LAST_NUMBER - 2))
    world.run()
    assert world.observer.violations == []
    assert world.verdict is not None and world.verdict.violations == []
    made = [txn.path for _, txn in world.history.txns if isinstance(txn, CreateTxn)]
    assert made.index(b"/queue/i-2147483647") < made.index(b"/queue/i--2147483648")


def test_one_server_of_the_older_release_prevents_the_switch(quiet: Case) -> None:
    outcome = run(quiet, *rolled(500, UP, (1, 2)))
    assert outcome.faults["version 6"] == outcome.faults["too old"] == 0


def test_all_servers_can_be_downgraded_while_they_hold_the_old_version(quiet: Case) -> None:
    outcome = run(replace(quiet, older=()), *rolled(800, HOLDING), *rolled(3_000, BACK))
    assert outcome.faults["version 6"] >= 3
    assert outcome.faults["too old"] == 0


def test_a_server_that_is_too_old_is_refused_and_restarted_as_the_newer_release(quiet: Case) -> None:
    outcome = run(replace(quiet, older=()), *rolled(2_000, BACK, (2,)))
    assert outcome.faults["too old"] == 1


def test_a_non_member_does_not_delay_the_switch_and_is_sent_nothing_it_cannot_read(quiet: Case) -> None:
    with_guest = replace(quiet, spares=(4,), drifts_ppm=(0,) * 4, older=(1, 2, 3, 4))
    outcome = run(with_guest, *rolled(500, UP))
    assert outcome.faults["version 6"] == 4
    assert outcome.faults["too old"] == 1


@pytest.mark.parametrize("crashes", [False, True], ids=["in order", "by a crash each"])
def test_all_servers_can_be_downgraded_after_a_downgrade_request(quiet: Case, crashes: bool) -> None:
    outcome = run(
        replace(quiet, older=(), calm_ms=8_000), Roll(at_ms=1_500, down_ms=20, is_later=False, crashes=crashes)
    )
    assert outcome.faults["version 6"] >= 3
    assert (outcome.faults["orders done"], outcome.faults["rolled"], outcome.faults["too old"]) == (1, 1, 0)


def test_a_queue_with_wrapped_numbers_is_recreated_before_a_downgrade(quiet: Case) -> None:
    many = replace(quiet, older=(), clients=6, think_us=20_000, children_created=LAST_NUMBER - 2, calm_ms=8_000)
    outcome = run(many, Roll(at_ms=1_500, down_ms=20, is_later=False, crashes=False))
    assert (outcome.faults["orders done"], outcome.faults["rolled"]) == (1, 1)


@pytest.fixture(scope="module")
def overflowing(quiet: Case) -> Case:
    """Return a case of the newer release, in which a queue's numbers wrap within two seconds and no log is purged."""
    return replace(quiet, older=(), clients=6, think_us=40_000, children_created=LAST_NUMBER - 2, checkpoint_ms=0)


def test_an_empty_older_server_may_read_plain_txns_from_before_a_downgrade(quiet: Case) -> None:
    case = replace(quiet, older=(), calm_ms=4_000, checkpoint_ms=0)
    outcome = run(
        case, Roll(at_ms=1_000, down_ms=20, is_later=False, crashes=True), WipeDisk(at_ms=3_000, server=-1, down_ms=20)
    )
    assert (outcome.faults["rolled"], outcome.faults["version 6"], outcome.faults["too old"]) == (1, 4, 0)


def test_an_empty_older_server_gets_the_tree_instead_of_txns_that_it_cannot_read(overflowing: Case) -> None:
    outcome = run(
        replace(overflowing, calm_ms=4_000),
        Roll(at_ms=2_000, down_ms=700, is_later=False, crashes=False),
        WipeDisk(at_ms=2_900, server=-1, down_ms=700),
    )
    assert (outcome.faults["orders done"], outcome.faults["disk Install"], outcome.faults["too old"]) == (1, 1, 0)


def test_a_disk_that_stalls_from_upgrade_to_downgrade_and_then_is_full_records_the_higher_version(
    overflowing: Case,
) -> None:
    case = replace(overflowing, calm_ms=6_000, go_over_ms=600, window_bytes=1 << 20)
    outcome = run(
        case,
        DiskStall(at_ms=500, server=-2, for_ms=2_500),
        Roll(at_ms=2_000, down_ms=3_000, is_later=False, crashes=False),
        DiskFull(at_ms=2_999, server=-2, for_ms=300),
    )
    assert (outcome.faults["orders done"], outcome.faults["version 6"]) == (1, 3)


@pytest.mark.parametrize("seed", [0, 1])
def test_writes_continue_during_a_rolling_upgrade_and_downgrade(seed: int) -> None:
    outcome = simulation.run(mixed_versions.rolling_only(planning.make(seed, 3), Random(f"peace {seed}")))
    assert outcome.violations == ()
    assert outcome.checks["V4"] > 100
    assert (outcome.faults["rolled"], outcome.faults["orders done"], outcome.faults["too old"]) == (2, 1, 0)
