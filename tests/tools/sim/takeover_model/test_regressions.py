"""Takeover executions that once went wrong, replayed step by step."""

from random import Random

import pytest

from tools.sim.takeover_model import frozen_logic
from tools.sim.takeover_model.transitions import TakeoverExplorer
from tools.sim.takeover_model.world import (
    Event,
    EventCounts,
    ModelState,
    Transition,
    UnsafeTakeoverError,
    initial_state,
)
from zkstore.server.takeover.coordinator import Step
from zkstore.server.takeover.participant_state import TakeoverStage

VOTERS = 3
LEADER = 2


ACTS = {"prepare": 2, "stop": 2, "ask": 2, "arm": 2}
"""The number of actions that the command carries out in each step."""

PASSED = [*(f"ask {new}" for new in (0, 1)), *(f"{what} {link}" for what in ("hear", "take_in") for link in (3, 4))]
"""Both new servers have their barrier."""


def play(bounds: EventCounts, *lines: str) -> ModelState:
    """Play a script. Each line is an event or a step of the command: its kind, then the servers' numbers."""
    explorer, state = TakeoverExplorer(bounds), initial_state(VOTERS, 2)
    for line in lines:
        kind, *numbers = line.split()
        if line in ACTS:
            state = explorer.play(state, [Event("act")] * ACTS[line])
        else:
            state = explorer.play(state, [Event(kind, *map(int, numbers))])
    return state


def test_a_voter_stopped_under_another_leader_may_have_committed_what_the_old_leader_lacks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    bounds = EventCounts(proposals=1, partings=1)
    deposed = (f"part {LEADER}", "elect", "propose 1", "take_in 0", "hear 0", "prepare")
    command = frozen_logic.takeover(play(bounds, *deposed, "act").command)
    assert command.step is Step.CALLED_OFF and "follow" in command.reason

    monkeypatch.setattr(Transition, "_follows", lambda self, voter: True)
    with pytest.raises(UnsafeTakeoverError, match="lost"):
        play(bounds, *deposed, "stop", "ask", *PASSED, "report 0", "report 1", "arm", "act", "act", "act")


def test_the_old_ensemble_ends_as_soon_as_the_remaining_voters_are_no_quorum() -> None:
    explorer = TakeoverExplorer(EventCounts(deaths=1), is_prompt=True)
    state = explorer.advance_to(initial_state(5, 3), TakeoverStage.ARMED)
    state = explorer.play(state, [Event("act")] * 3 + [Event("die")])
    assert explorer.walk(state, Random(0)).violation is None


def test_a_port_that_refused_before_the_voter_was_stopped_proves_nothing() -> None:
    play(
        EventCounts(proposals=1, crashes=1, returns=1, deaths=1),
        *("prepare", "look_at 0 0", "look_at 0 1"),
        *("crash 1", "look_at 0 1", "come_back 1", f"join 1 {LEADER}"),
        *("stop", "ask", *PASSED, "report 0", "report 1", "arm"),
        *("act", "look_at 0 0", "die"),
        *("pass_time", "pass_time", "thaw 1", f"propose {LEADER}", "take_in 1", "hear 1"),
    )
