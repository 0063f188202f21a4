"""A production ensemble with clients violates no rule, and bugs that are patched into it are found."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from itertools import chain
from random import Random
from typing import Any

import pytest

from tests.trials import trials
from tools.harness.plans import plan as planning
from tools.harness.plans.faults import Reconfigure
from tools.harness.plans.typical import typical
from tools.sim.world.with_clients import ServingWorld
from zkstore.replica.leading.leader import LeaderRole
from zkstore.replica.learning import LearnerRole
from zkstore.replica.leases.expiry import Expiry
from zkstore.replica.leases.keep_alive import NoLeases

pytestmark = pytest.mark.request_path

SEEDS = range(8000, 8000 + trials(8))
SEEDS_MAX = 25


def _run(seed: int) -> ServingWorld:
    world = ServingWorld(planning.make(seed))
    world.run()
    return world


def _wrong(world: ServingWorld) -> list[str]:
    verdict = world.verdict
    return [str(one) for one in [*world.observer.violations, *(verdict.violations if verdict else ())]]


@pytest.fixture(scope="module")
def worlds() -> list[ServingWorld]:
    return [_run(seed) for seed in SEEDS]


def test_an_ensemble_breaks_no_rule(worlds: list[ServingWorld]) -> None:
    assert [text for world in worlds for text in _wrong(world)] == []


def test_every_rule_is_checked(worlds: list[ServingWorld]) -> None:
    counts: Counter[str] = Counter()
    further = map(_run, range(SEEDS.stop, SEEDS.start + SEEDS_MAX))
    for world in chain(worlds, further):
        assert world.verdict is not None
        counts.update(world.verdict.counts)
        if all(counts.values()):
            return
    raise AssertionError(f"never looked at: {', '.join(rule for rule, count in counts.items() if not count)}")


def test_a_run_lasts_long_enough_to_notice_sessions_that_never_expire(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Expiry, "wait_ms", lambda self, session_id: 1_000)
    verdict = _run(1).verdict
    assert verdict is not None
    assert "expiry at last" in {violation.rule for violation in verdict.violations}


def test_a_planned_reconfig_changes_the_members_of_whole_servers() -> None:
    case = typical(planning.make(0, 3), Random(0))
    world = ServingWorld(
        replace(case, clients=1, calm_ms=2_000, faults=(Reconfigure(at_ms=1_500, server=1, role="observer"),))
    )
    world.run()
    assert (_wrong(world), world.observer.config.observers) == ([], {1})


def test_clients_are_served_by_all_kinds_of_servers(worlds: list[ServingWorld]) -> None:
    servers = {channel.server_id for world in worlds for channel in world.history.connections if channel.received}
    assert len(servers) > 3
    leaders = {leader for world in worlds for leader in world.observer.leaders.values()}
    assert len(leaders) > 1


def test_the_same_seed_gives_the_same_run(worlds: list[ServingWorld]) -> None:
    again = _run(SEEDS[0])
    assert again.trace.digest == worlds[0].trace.digest
    assert again.history.txns == worlds[0].history.txns


Patch = pytest.MonkeyPatch


def _a_sync_that_asks_nobody(patch: Patch) -> None:
    patch.setattr(LearnerRole, "sync", lambda self, connection, xid, body: None)


def _a_learner_that_does_not_tell_who_was_here(patch: Patch) -> None:
    patch.setattr(NoLeases, "take_for_pong", lambda self: ())


def _a_new_leader_that_gives_sessions_less_time(patch: Patch) -> None:
    begin = LeaderRole.__init__

    def hurry(self: LeaderRole, replica: Any, *arguments: Any) -> None:
        begin(self, replica, *arguments)
        for session_id, session in replica.tree.sessions.items():
            replica.tracker.touch(session_id, replica.now_ms, session.timeout_ms // 4)

    patch.setattr(LeaderRole, "__init__", hurry)


@pytest.mark.parametrize(
    ("put_in", "rule", "first_seed"),
    [
        (_a_sync_that_asks_nobody, "sync", 8004),
        (_a_learner_that_does_not_tell_who_was_here, "expiry not early", 8010),
        (_a_new_leader_that_gives_sessions_less_time, "expiry not early", 8037),
    ],
    ids=lambda value: value.__name__.strip("_") if callable(value) else "",
)
def test_a_bug_in_an_ensemble_is_found(
    put_in: Callable[[Patch], None], rule: str, first_seed: int, monkeypatch: Patch
) -> None:
    """The first seed is chosen to find the bug quickly, as long as seeds keep their plans."""
    put_in(monkeypatch)
    for seed in range(first_seed, first_seed + SEEDS_MAX):
        if any(text.startswith(rule) for text in _wrong(_run(seed))):
            return
    raise AssertionError(f"{SEEDS_MAX} runs did not find it")
