"""A quorum replaces a silent leader after a tick, and an election ends however slow the disks are."""

from __future__ import annotations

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


def test_leaders_that_fall_silent_at_once_get_more_and_more_time() -> None:
    world, waits = started(1, 2, 3), []
    for reign_ms in (300, 300, 300, 20_000, 0):
        waits.append(ms_to_replace_leader(world) // TICK_MS)
        world.heal()
        world.run(reign_ms)
    assert waits == [1, 1, 2, 4, 1]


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
