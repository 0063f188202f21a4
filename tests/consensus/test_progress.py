"""Progress counts as life, and heartbeats do not. `tests/tools/sim/world/test_lasting.py` has whole networks."""

import pytest

from tests.consensus.harness import World
from tests.consensus.peer.slow_disks import ensemble, recover, warnings, write
from zkstore.consensus.evidence import Evidence
from zkstore.consensus.progress import Abstention, CatchUpMeter, StallKind
from zkstore.consensus.settings import PeerSettings
from zkstore.protocol import messages
from zkstore.protocol.messages import FOLLOWING, LEADING, LOOKING

SYNC_MS, TICK_MS = 10_000, 2_000


def roles(world: World) -> list[int]:
    return [node.peer.state.role for node in world.nodes.values()]


def in_sync(world: World) -> set[int]:
    return {learner.server_id for learner in world.leader().peer.state.learners() if learner.is_up_to_date}


def stall_leader(world: World, leader: int = 3) -> None:
    """Lose all Acks until the leader has stepped down."""
    world.held = [messages.Ack]
    world[leader].propose()
    world.run(SYNC_MS)
    assert world[leader].peer.state.role == LEADING
    world.run(TICK_MS + 100)
    world.held = []
    assert "nothing was committed" in warnings(world[leader])[0]


def test_a_follower_whose_disk_hangs_counts_as_missing_until_it_has_caught_up() -> None:
    world = ensemble()
    world[1].is_slow = True
    world[3].propose()
    world.run(SYNC_MS - 100)
    assert (in_sync(world), world[1].peer.state.stall()) == ({1, 2}, None)
    world.run(2 * SYNC_MS)
    assert (in_sync(world), world[1].peer.state.role) == ({2}, LOOKING)
    assert world[1].peer.state.stall() == (StallKind.DISK, 3 * SYNC_MS - 100)
    assert len(warnings(world[1])) == 1 and not world[1].peer.state.expects_leader
    recover(world, world[1])
    assert (in_sync(world), world[1].peer.state.stall()) == ({1, 2}, None)


def test_a_follower_that_stores_too_slowly_is_dropped_and_the_leader_says_so() -> None:
    world = ensemble()
    world[1].is_slow = True
    for _ in range(14):
        write(world, 1_000)
        world[1].step_disk()
    assert (in_sync(world), world[1].peer.state.role) == ({2}, LOOKING)
    assert "server 1 is 12000 ms behind" in warnings(world[3])[0]
    recover(world, world[1])


def test_a_leader_that_commits_nothing_steps_down_and_others_are_preferred_from_then_on() -> None:
    world = ensemble()
    stall_leader(world)
    assert world[3].peer.state.stall().kind is StallKind.NO_COMMITS and not world[3].peer.state.is_lagging
    world.run(500)
    assert (roles(world), world[3].peer.state.stall()) == ([FOLLOWING, LEADING, FOLLOWING], None)
    world.crash(2)
    world.run(500)
    assert world.leader() is world[1]


def test_a_failed_leader_is_not_chosen_as_a_successor() -> None:
    world = ensemble()
    world[3].call("hand_over")
    world.run(500)
    stall_leader(world, 1)
    world.run(500)
    world[3].call("hand_over")
    world.run(500)
    assert world.leader() is world[2]


def test_a_failed_leader_votes_again_if_the_others_cannot_do_without_it() -> None:
    world = ensemble()
    world.crash(1)
    stall_leader(world)
    world.run(2 * TICK_MS + 500)
    world.check_agreement()


def test_a_message_that_takes_longer_than_the_timeout_ends_no_link() -> None:
    world = ensemble()
    world.held = [messages.Ping]
    for _ in range(30):
        for server_id, link in [end for end in world.ends if end[0] != 3]:
            world[server_id].call("on_partial_message", link)
        world.run(1_000)
    assert (world.leader().peer.state.epoch, in_sync(world)) == (1, {1, 2})


@pytest.mark.parametrize(("stuck", "leader"), [([{1}], 3), ([{1}, {1}], 3), ([{1}, {2}], 2), ([{1, 2}], 2)])
def test_a_leader_steps_down_if_the_links_from_both_followers_get_stuck(stuck: list[set[int]], leader: int) -> None:
    world = ensemble()
    send, lost = world.send, set()
    world.send = lambda me, link, message: (me, link) in lost or send(me, link, message)
    for server_ids in stuck:
        lost |= {end for end in world.ends if end[0] in server_ids}
        world.run(SYNC_MS + TICK_MS + 500)
    world.check_agreement()
    assert world.leader() is world[leader]


def test_a_snapshot_shows_its_progress_and_the_time_left() -> None:
    meter = CatchUpMeter(is_snapshot=True)
    meter.set_left(24_000_000, 1_000)
    meter.add(6_000_000, 6_000_000)
    assert str(meter.read(7_000)) == "6.0 of about 24.0 MB of the leader's snapshot; about 18 s are left"
    meter.add(20_000_000, 20_000_000)
    assert meter.read(27_000)[:3] == (26_000_000, 26_000_000, 0)


def test_the_time_left_for_the_log_allows_for_the_writes_meanwhile() -> None:
    meter = CatchUpMeter(is_snapshot=False)
    meter.add(1_000_000, 100)
    assert str(meter.read(0)) == "1.0 MB of the txns that it lacks"
    meter.set_left(1_000, 0)
    meter.add(2_000_000, 200)
    meter.set_left(900, 1_000)
    assert meter.read(1_000)[:3] == (3_000_000, 12_000_000, 9_000)
    meter.set_left(1_100, 2_000)
    assert meter.read(2_000).left_ms is None
    meter.set_left(1_000, 3_000)
    assert meter.read(3_000).left_ms == 10_000


@pytest.mark.parametrize(
    ("worked_ms", "silent_ms", "stuck"), [(999, 1_000, {1}), (1_000, TICK_MS, set()), (5, 999, set())]
)
def test_a_link_that_ends_during_a_new_leaders_sync_is_stuck_only_if_it_was_silent_from_the_start(
    worked_ms: int, silent_ms: int, stuck: set[int]
) -> None:
    evidence = Evidence(ensemble()[3].peer.state.settings, running_ms=0)
    link, lost_ms = 7, worked_ms + silent_ms
    evidence.link_heard_ms[link] = worked_ms
    evidence.on_link_lost_in_sync(link, follower=1, began_ms=0, running_ms=lost_ms)
    assert evidence.stuck_links(lost_ms) == stuck


def test_a_transfer_has_no_estimate_before_anything_has_arrived() -> None:
    meter = CatchUpMeter(is_snapshot=True)
    meter.set_left(24_000_000, 0)
    assert str(meter.read(1_000)) == "0.0 MB of the leader's snapshot"


def test_the_time_left_allows_for_the_time_in_which_a_transfer_got_no_closer() -> None:
    meter = CatchUpMeter(is_snapshot=False)
    meter.add(1_000, 100)
    for running_ms, left in ((0, 100), (1_000, 100), (2_000, 50)):
        meter.set_left(left, running_ms)
    assert meter.read(2_000).left_ms == 2_000


def test_a_failed_leader_announces_its_abstention_with_each_heartbeat_for_two_ticks() -> None:
    abstention = Abstention(PeerSettings(1))
    abstention.begin(0)
    assert list(filter(abstention.should_announce, range(0, SYNC_MS, 100))) == [0, 1_000, 2_000, 3_000]
