"""A quorum replaces a silent leader after a tick, and an election ends however slow the disks are."""

import pytest

from tests.consensus.harness import World, started
from zkstore.consensus.effects import Look
from zkstore.protocol.messages import LOOKING
from zkstore.protocol.versions import DEFAULT_SUPPORT

TICK_MS = 2_000


def ms_to_replace_leader(world: World) -> int:
    old, began_ms = world.leader(), world.now_ms
    old.propose()
    world.deliver()
    world.mute(old.server_id)
    while any(
        node.peer.state.role == LOOKING or node.peer.state.epoch == old.peer.state.epoch
        for node in world.nodes.values()
        if node is not old
    ):
        world.run(50)
    return world.now_ms - began_ms


@pytest.mark.parametrize("voters", [(1, 2, 3), (1, 2, 3, 4, 5)])
def test_voters_and_observers_have_a_new_leader_a_tick_after_the_old_one_fell_silent(voters: tuple[int, ...]) -> None:
    world = started(*voters, observers=(6,))
    assert TICK_MS <= ms_to_replace_leader(world) <= TICK_MS + 100
    world.heal()
    world.run(TICK_MS + 100)
    world.check_agreement()


def test_where_an_election_closes_connections_a_leader_may_be_silent_for_the_sync_limit() -> None:
    assert ms_to_replace_leader(started(ability=DEFAULT_SUPPORT._replace(keeps_connections=False))) > 5 * TICK_MS


@pytest.mark.parametrize("is_third_down", [False, True])
def test_one_servers_suspicion_changes_nothing(is_third_down: bool) -> None:
    world = started()
    if is_third_down:
        world.crash(2)
    world.mute(1, 3)
    world.run(4 * TICK_MS)
    world.heal()
    world.run(TICK_MS)
    assert [sum(isinstance(each, Look) for each in world[n].story) for n in (1, 3)] == [1, 1]


def test_once_a_replaced_leader_has_come_back_the_next_ones_get_the_sync_limit_for_a_while() -> None:
    world, waits = started(1, 2, 3), []
    for reign_ms in (3_000, 100_000, 100_000, 160_000, 0):
        waits.append(round(ms_to_replace_leader(world) / TICK_MS))
        world.heal()
        world.run(reign_ms, step_ms=250)
    assert waits == [1, 5, 5, 5, 1]


@pytest.mark.parametrize(("timeout_ms_max", "ticks"), [(40_000, 1), (200_000, 5)])
def test_patience_outlasts_the_longest_session_timeout(timeout_ms_max: int, ticks: int) -> None:
    world = started(1, 2, 3)
    for node in world.nodes.values():
        node.peer.set_session_timeout_max(timeout_ms_max)
    ms_to_replace_leader(world)
    world.heal()
    world.run(210_000, step_ms=250)
    assert round(ms_to_replace_leader(world) / TICK_MS) == ticks


def test_a_silent_leader_that_is_killed_and_started_again_makes_nobody_patient() -> None:
    world = started(1, 2, 3)
    for _ in range(3):
        old = world.leader().server_id
        assert ms_to_replace_leader(world) // TICK_MS == 1
        world.crash(old)
        world.heal()
        world.start(old)
        world.run(TICK_MS)


def test_a_leader_that_comes_back_only_when_zookeeper_would_have_replaced_it_too_makes_nobody_patient() -> None:
    world = started(1, 2, 3)
    ms_to_replace_leader(world)
    world.run(6 * TICK_MS)
    world.heal()
    world.run(2 * TICK_MS)
    assert ms_to_replace_leader(world) // TICK_MS == 1


@pytest.mark.parametrize(("init_limit", "sync_limit", "write_ms"), [(10, 5, 7_800), (5, 2, 3_600), (5, 2, 7_000)])
def test_the_first_election_ends_if_each_write_fits_the_limits(init_limit: int, sync_limit: int, write_ms: int) -> None:
    world = started(init_limit=init_limit, sync_limit=sync_limit)
    world.crash(3)
    world[1].is_slow = world[2].is_slow = True
    for _ in range(4):
        world.run(write_ms, step_ms=200)
        for node in [node for node in (world[1], world[2]) if node.pending_disk]:
            node.step_disk()
    world.run(100)
    world.check_agreement()
    assert world.leader().peer.state.epoch == 2
