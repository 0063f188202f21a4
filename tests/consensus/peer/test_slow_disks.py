"""One slow or hanging disk of three: the others commit, its server serves on, and it does not lead for long."""

import pytest

from tests.consensus.harness import Node, World, started
from tests.consensus.peer.slow_disks import ensemble, recover, warnings, write
from zkstore.consensus.leading.handover import OFFER_MS
from zkstore.protocol import messages


def make_slow(world: World, node: Node) -> None:
    """Let one write take 300 ms at this server."""
    node.is_slow = True
    world.leader().propose()
    world.run(300)
    node.step_disk()
    node.is_slow = False
    world.deliver()


@pytest.mark.parametrize("sick_id", [1, 3])
def test_a_server_whose_disk_stands_still_applies_each_write_at_once(sick_id: int) -> None:
    world = ensemble()
    leader, sick = world[3], world[sick_id]
    sick.is_slow = True
    write(world, 100)
    for _ in range(3 * leader.settings.in_flight_segments_max):
        assert leader.peer.can_propose and not leader.peer.state.leader.broadcast
        zxid = leader.propose().last_zxid
        world.deliver()
        assert sick.applied == zxid and sick.disk.end.zxid == 0
    recover(world, sick)
    assert world.leader() is leader


def test_a_server_with_a_healthy_disk_applies_only_what_it_has_written() -> None:
    world = ensemble()
    world[3].is_slow = True
    zxid = world[3].propose().last_zxid
    world.deliver()
    assert (world[1].applied, world[3].applied) == (zxid, 0)


def test_a_leader_whose_disk_stands_still_hands_over_and_follows_without_it() -> None:
    world = ensemble()
    old = world[3]
    old.is_slow = True
    write(world, 4_900)
    assert world.leader() is old
    write(world, 600)
    assert world.leader() is world[1] and old.peer.state.role == messages.FOLLOWING
    assert old.applied == world[1].applied and old.disk.end.zxid == 0 and old.disk.promised == 1
    assert old.peer.state.slow_disk_handovers == 1
    assert warnings(old) == [
        "this server hands over its leadership, because its disk is slow: a write takes 5150 ms or more, and its"
        " followers need 0 ms"
    ]
    recover(world, old)


def test_a_server_that_follows_without_its_disk_completes_no_quorum() -> None:
    world = ensemble()
    world[3].is_slow = True
    write(world, 6_000)
    committed = world[1].applied
    world.crash(2)
    write(world, 500)
    assert world[1].applied == world[3].applied == committed
    recover(world, world[3])
    assert world[1].applied > committed


def test_a_server_that_crashes_ahead_of_its_disk_catches_up_after_its_restart() -> None:
    world = ensemble()
    world[3].is_slow = True
    write(world, 6_000)
    world.crash(3)
    world.start(3)
    recover(world, world[3])


def test_applied_txns_that_a_full_disk_refuses_are_written_once_it_has_space() -> None:
    world = ensemble()
    sick = world[3]
    sick.is_slow = True
    write(world, 6_000)
    queued, applied = list(sick.pending_disk), sick.applied
    sick.pending_disk.clear()
    sick.call("on_disk_failed", queued[0], True, "no space left")
    assert sick.peer.state.role == messages.LOOKING and sick.applied == applied
    sick.call("on_disk_ok")
    assert list(sick.pending_disk) == queued
    recover(world, sick)


def test_a_leader_whose_every_write_is_slow_hands_over_and_its_successor_is_more_patient() -> None:
    world = ensemble()
    write(world, 6_000, world[3])
    assert world.leader() is world[1]
    recover(world, world[3])
    write(world, 54_000, world[1])
    assert world.leader() is world[1]
    write(world, 9_000, world[1])
    assert world.leader() is world[2]


@pytest.mark.parametrize("takes_ms", [300, 9_500])
@pytest.mark.parametrize("slow_ids", [(1, 2, 3), (2, 3)])
def test_the_leader_stays_if_no_quorum_is_faster(slow_ids: tuple[int, ...], takes_ms: int) -> None:
    world = ensemble()
    write(world, 30_000, *(world[each] for each in slow_ids), takes_ms=takes_ms)
    assert world.leader() is world[3] and world[3].peer.state.epoch == 1


def test_stalls_that_pass_cause_no_handover() -> None:
    world = ensemble()
    for _ in range(4):
        write(world, 3_000, world[3], takes_ms=3_000)
        recover(world, world[3])
        write(world, 100)
    assert world.leader() is world[3]


def test_a_leader_hands_over_at_once_if_no_more_txns_may_wait_for_its_disk() -> None:
    world = ensemble(in_flight_bytes_max=300)
    world[3].is_slow = True
    write(world, 900)
    assert world.leader() is world[1]


@pytest.mark.parametrize("is_memory_tight", [False, True])
def test_a_follower_leaves_if_no_more_txns_may_wait_for_its_disk(is_memory_tight: bool) -> None:
    world = ensemble(window_bytes=1 << 20 if is_memory_tight else 500)
    sick = world[1]
    sick.is_slow, sick.peer.state.is_memory_tight = True, is_memory_tight
    write(world, 1_500)
    assert sick.peer.state.role == messages.LOOKING and not sick.peer.state.expects_leader
    assert "this server leaves the ensemble" in warnings(sick)[0]
    backlog_bytes = sick.peer.state.backlog_bytes
    world[3].call("hand_over")
    write(world, 1_000)
    assert sick.peer.state.backlog_bytes == backlog_bytes
    recover(world, sick)


def test_a_slow_follower_is_not_chosen_as_the_successor() -> None:
    world = ensemble()
    make_slow(world, world[1])
    world[3].call("hand_over")
    world.run(300)
    assert world.leader() is world[2]


def test_a_slow_server_loses_the_election_against_an_equal_log() -> None:
    world = ensemble()
    make_slow(world, world[2])
    world.crash(3)
    world.run(500)
    assert world.leader() is world[1]


def test_a_slow_server_still_wins_if_only_it_has_the_last_txn() -> None:
    world = ensemble()
    world.cut(2, 3)
    make_slow(world, world[1])
    zxid = world[1].disk.end.zxid
    world.crash(3)
    world.run(3_000)
    assert world.leader() is world[1] and world[2].applied == zxid


def test_an_elected_server_whose_disk_stands_still_makes_way() -> None:
    world = ensemble(1, 2, 3, 4, 5)
    world[4].is_slow = True
    world.crash(5)
    world.run(1_000)
    assert world.leader() is world[3] and world[4].peer.state.role == messages.FOLLOWING


def test_leadership_goes_to_the_follower_that_it_is_offered_to() -> None:
    world = started()
    world[3].propose()
    world[3].call("offer_leadership", 2)
    world.run(100)
    assert world.leader() is world[2] and not world[3].peer.state.slow_disk_handovers
    world.check_agreement()


def test_a_leader_goes_on_if_the_follower_that_it_asked_does_not_catch_up() -> None:
    world = started()
    world[2].is_slow = True
    world[3].propose()
    world[3].call("offer_leadership", 2)
    assert world[3].peer.state.is_handing_over and not world[3].peer.can_propose
    world.run(OFFER_MS)
    assert world[3].peer.can_propose and world[3].peer.state.epoch == 1


def test_a_learner_waits_for_a_log_that_is_slow_to_read_while_the_others_go_on(monkeypatch: pytest.MonkeyPatch) -> None:
    world = ensemble()
    world.crash(1)
    write(world, 200)
    with monkeypatch.context() as slow:
        slow.setattr(world[3].disk, "prefetch", lambda zxid, bytes_max: False)
        slow.setattr(world[3].disk, "read", None)
        world.start(1)
        write(world, 1_000)
        assert world[1].applied == 0 and world[2].applied == world[3].disk.end.zxid
    recover(world)
