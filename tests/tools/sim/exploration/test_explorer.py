"""No interleaving of three servers violates an invariant."""

import pytest

from tests.tools.sim.exploration.bugs import ESTABLISHED, explored
from tools.sim import explore
from tools.sim.exploration.explorer import Exploration
from tools.sim.exploration.scenarios import SCENARIOS
from tools.sim.exploration.world import Action, EventCounts


@pytest.mark.long
@pytest.mark.parametrize("name", SCENARIOS)
def test_no_interleaving_violates_an_invariant(name: str) -> None:
    assert explore.main([name]) == 0


def test_a_server_that_needs_a_snapshot_is_explored_to_the_end() -> None:
    exploration, start = SCENARIOS["left behind"].begin()
    report = exploration.explore(start, states_max=30_000)
    assert report.violation is None, [str(action) for action in report.trace]
    assert report.is_complete
    assert report.states > 10_000
    # The leader was elected by the scenario's script, whose checks do not count.
    assert "led" not in report.checks
    assert {"acknowledged", "adoption_acknowledged", "applied", "followed", "proposed", "wrote"} <= set(report.checks)


def test_the_search_checks_a_leader_that_is_elected_during_it() -> None:
    exploration, start = SCENARIOS["new leader"].begin()
    report = exploration.explore(start, states_max=50_000)
    assert report.is_complete, report.violation
    assert "led" in report.checks


def test_the_search_reaches_servers_that_apply_and_join_ahead_of_their_disks() -> None:
    exploration, start = SCENARIOS["slow follower"].begin()
    exploration.bounds = exploration.bounds._replace(crashes=0, proposals=1)
    report = exploration.explore(start, states_max=30_000)
    assert report.is_complete, report.violation
    assert {"applied_ahead", "joined_ahead"} <= set(report.checks)


def test_the_state_space_of_two_proposals_keeps_its_size() -> None:
    report = explored(ESTABLISHED, EventCounts(proposals=2), 10_000)
    assert report.is_complete
    assert report.violation is None
    again = explored(ESTABLISHED, EventCounts(proposals=2), 10_000)
    assert (again.states, again.transitions, again.depth) == (report.states, report.transitions, report.depth)


def test_a_crashed_leaders_uncommitted_proposal_is_truncated() -> None:
    exploration = Exploration()
    state = exploration.play(
        exploration.initial_state(),
        *ESTABLISHED,
        Action("loses its link to", 1, 3, 0, is_lossy=True),
        Action("loses its link to", 2, 3, 0, is_lossy=True),
        Action("proposes", 3),
        Action("leads", 2),
        Action("follows", 1, 2),
        Action("proposes", 2),
        Action("crashes", 3),
        Action("starts", 3),
        Action("follows", 3, 2),
    )
    assert exploration.checks["dropped"] == 1
    assert state.knowledge.leaders == {(1, 3), (2, 2)}
    disks = [exploration.servers.summaries[number].disk for number in state.servers]
    assert disks[0] == disks[1] == disks[2]
    assert state.knowledge.committed == disks[0].points
