"""No interleaving of a takeover is unsafe, and the model checker finds weakened rules."""

from collections.abc import Callable, Iterator
from itertools import count
from random import Random

import pytest

from tests.trials import trials
from tools.sim.takeover_model import apache_model, frozen_logic
from tools.sim.takeover_model.apache_model import last_zxid
from tools.sim.takeover_model.transitions import TakeoverExplorer, is_served
from tools.sim.takeover_model.world import Event, EventCounts, Transition, initial_state
from zkstore.server.takeover.participant_state import ParticipantState, Place, TakeoverStage

Patch = pytest.MonkeyPatch

ANYTHING = EventCounts(proposals=3, partings=1, deaths=1, crashes=1, returns=1, failures=2)


@pytest.fixture
def patch(monkeypatch: Patch) -> Iterator[Patch]:
    """Patch in bugs, and keep their results out of the step cache."""
    frozen_logic.clear_caches()
    yield monkeypatch
    frozen_logic.clear_caches()


def test_every_execution_without_faults_ends_with_an_ensemble_that_serves() -> None:
    report = TakeoverExplorer(EventCounts(), is_prompt=True).explore(initial_state(3, 2), states_max=20_000)
    assert report.violation is None, report.trace
    assert report.is_complete and report.states > 1_000


@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize("stage", [TakeoverStage.FOLLOWING, TakeoverStage.PASSED, TakeoverStage.ARMED])
def test_no_fault_loses_an_acknowledged_write(voters: int, stage: TakeoverStage) -> None:
    explorer = TakeoverExplorer(ANYTHING)
    start = explorer.advance_to(initial_state(voters, 3), stage)
    reports = [explorer.walk(start, Random(seed)) for seed in range(trials(100))]
    assert [(seed, each.violation, each.trace) for seed, each in enumerate(reports) if each.violation] == []


@pytest.mark.parametrize("voters", [3, 5])
def test_all_new_servers_take_over_when_there_is_no_fault(voters: int) -> None:
    explorer = TakeoverExplorer(EventCounts(proposals=3), is_prompt=True)
    for seed in range(trials(20)):
        assert explorer.walk(initial_state(voters, 3), Random(seed)).successes == 3


@pytest.mark.parametrize("stage", [TakeoverStage.FOLLOWING, TakeoverStage.ARMED])
def test_a_takeover_ends_in_time_even_if_the_command_or_a_new_server_dies(stage: TakeoverStage) -> None:
    explorer = TakeoverExplorer(EventCounts(proposals=1, deaths=1, failures=1), is_prompt=True)
    start = explorer.advance_to(initial_state(3, 3), stage)
    reports = [explorer.walk(start, Random(seed)) for seed in range(trials(100))]
    assert [(seed, each.violation, each.trace) for seed, each in enumerate(reports) if each.violation] == []


@pytest.mark.parametrize("voters", [3, 5])
def test_an_ensemble_serves_without_a_timeout_whenever_the_old_leader_dies(voters: int) -> None:
    explorer = TakeoverExplorer(EventCounts(proposals=1, crashes=1), is_prompt=True)
    for seed in range(trials(100)):
        random, state = Random(seed), initial_state(voters, 2)
        dies_at = random.randrange(40)
        for step in count():
            work = [each for each in explorer.work(state) if each.kind not in ("pass_time", "thaw")]
            if step == dies_at and state.old.voters[-1].is_alive:
                work = [Event("crash", voters - 1)]
            if not work:
                break
            state = explorer.after(state, random.choice(work))
        assert is_served(state), f"with seed {seed} nobody serves"


def test_equal_states_compare_equal_whatever_path_led_to_them() -> None:
    places = [(f"old{number}", 3888) for number in range(20)]
    one, other = ParticipantState(), ParticipantState()
    for place, opposite in zip(places, reversed(places), strict=True):
        one.accepted(place)
        other.accepted(opposite)
    assert frozen_logic.freeze(one) == frozen_logic.freeze(other)


# --- bugs -----------------------------------------------------------------------------------------


def there_is_no_barrier(patch: Patch) -> None:
    def ask(self: Transition, number: int, _: int) -> None:
        self._decide(number, "passed", last_zxid(self._new_servers[number].log))

    patch.setattr(Transition, "ask", ask)


def who_runs_again_is_killed_all_the_same(patch: Patch) -> None:
    def kill(self: Transition, voter: int) -> None:
        self._old = apache_model.kill(self._old, voter)
        self._notify_command("killed", voter)

    patch.setattr(Transition, "_kill", kill)


def a_refused_connection_is_believed_at_any_time(patch: Patch) -> None:
    def refused(
        self: ParticipantState,
        place: Place,
        now_ms: int,
        once: Callable[[ParticipantState, Place, int], None] = ParticipantState.refused,
    ) -> None:
        once(self, place, 0)

    patch.setattr(ParticipantState, "refused", refused)


def each_begins_at_its_own_end(patch: Patch) -> None:
    def arm(
        self: ParticipantState,
        name: str,
        after_zxid: int,
        now_ms: int,
        once: Callable[[ParticipantState, str, int, int], str] = ParticipantState.arm,
    ) -> str:
        return once(self, name, self.barrier_zxid, now_ms)

    patch.setattr(ParticipantState, "arm", arm)


def found(stage: TakeoverStage, bounds: EventCounts) -> str:
    """Return the invariant that some execution from this stage violates."""
    explorer = TakeoverExplorer(bounds)
    start = explorer.advance_to(initial_state(3, 2), stage)
    reports = (explorer.walk(start, Random(seed)) for seed in range(2_000))
    return next((each.violation.partition(":")[0] for each in reports if each.violation is not None), "")


@pytest.mark.parametrize(
    ("bug", "stage", "bounds", "laws"),
    [
        (there_is_no_barrier, TakeoverStage.PREPARED, EventCounts(proposals=3), {"lost"}),
        (who_runs_again_is_killed_all_the_same, TakeoverStage.ARMED, EventCounts(proposals=3), {"lost"}),
        (
            a_refused_connection_is_believed_at_any_time,
            TakeoverStage.ARMED,
            EventCounts(proposals=3, crashes=2, deaths=1),
            {"lost", "two truths"},
        ),
        (
            each_begins_at_its_own_end,
            TakeoverStage.FOLLOWING,
            EventCounts(proposals=3),
            {"different histories", "lost"},
        ),
    ],
)
def test_a_weakened_rule_is_found(
    bug: Callable[[Patch], None], stage: TakeoverStage, bounds: EventCounts, laws: set[str], patch: Patch
) -> None:
    bug(patch)
    assert found(stage, bounds) in laws
