"""How a server behaves while its disk is slow, full or inconsistent."""

import pytest

from tests.consensus.harness import World, make_chain, members, started
from zkstore.consensus import effects as fx
from zkstore.consensus.reasons import Reason
from zkstore.protocol import messages

EPOCH = 1 << 32


def test_a_server_does_not_vote_until_disk_writes_of_its_earlier_role_are_done() -> None:
    world = started()
    follower = next(node for node in world.nodes.values() if node is not world.leader())
    follower.is_slow = True
    world.leader().propose()
    world.run()
    assert len(follower.pending_disk) == 1 and follower.disk.end.zxid == 0
    world.isolate(follower.server_id)
    world.run()
    assert follower.peer.state.role == messages.LOOKING and not follower.peer.state.is_electing
    follower.step_disk()
    assert follower.peer.state.logged_zxid == EPOCH + 1 and follower.peer.state.is_electing
    world.heal()
    follower.is_slow = False
    world.run(5_000)
    world.check_agreement()


def test_a_commit_from_an_earlier_role_is_reported_when_the_disk_reaches_it() -> None:
    world = started()
    follower = next(node for node in world.nodes.values() if node is not world.leader())
    follower.hold_disk()
    world.leader().propose()
    world.run(1_100)
    world.isolate(follower.server_id)
    world.run()
    assert follower.applied == 0
    follower.step_disk()
    assert follower.applied == EPOCH + 1


def test_a_leader_whose_disk_is_full_gives_up_and_comes_back_as_a_follower() -> None:
    world = started()
    old = world.leader()
    old.is_slow = True
    first = old.propose()
    old.propose()
    lost = old.pending_disk[0]
    assert isinstance(lost, fx.Append) and lost.segment == first
    old.pending_disk.clear()
    old.call("on_disk_failed", lost, True, "no space left")
    assert old.peer.state.role == messages.LOOKING and fx.Dropped(0) in old.story
    assert fx.Look("the disk is full: no space left", Reason.DISK_FULL) in old.story
    world.run(2_000)
    assert world.leader() is not old and not old.peer.state.is_electing, "without a disk it does not even vote"
    old.is_slow = False
    old.call("on_disk_ok")
    world.run(2_000)
    world.check_agreement()


def test_the_only_voter_leads_on_while_its_disk_is_full_and_its_observers_ask_anew() -> None:
    world = started(1, observers=(2,))
    leader = world[1]
    leader.propose()
    world.run(2_000)
    leader.is_slow = True
    leader.propose()
    lost = leader.pending_disk.popleft()
    leader.call("on_disk_failed", lost, True, "no space left")
    assert leader.peer.state.role == messages.LEADING and fx.Dropped(EPOCH + 1) in leader.story
    leader.is_slow = False
    leader.propose(3)
    world.run(2_000)
    assert world[2].applied == leader.applied == EPOCH + 4
    world.check_agreement()


@pytest.mark.parametrize("refused", [fx.Promise, fx.Adopt])
def test_the_only_voter_lets_clients_read_before_its_full_disk_has_taken_the_epoch(refused: type) -> None:
    world = started(1, observers=(2,))
    leader = world[1]
    leader.propose()
    world.run(2_000)
    world.crash(1)
    leader.is_slow = True
    world.start(1)
    while type(leader.pending_disk[0]) is not refused:
        leader.step_disk()
    for _ in range(2):  # The second time, the disk has accepted a probe and nothing else.
        leader.call("on_disk_failed", leader.pending_disk.popleft(), True, "no space left")
        assert leader.peer.state.role == messages.LEADING
        assert leader.peer.state.is_read_only and not leader.peer.can_propose and not leader.peer.state.takes_part
        world.run(60_000)
        assert world[2].peer.state.role == messages.LOOKING and not leader.pending_disk
        leader.call("on_disk_ok")
    leader.is_slow = False
    leader.call("tick")
    assert [effect for effect in leader.story if isinstance(effect, fx.Lead)] == [fx.Lead(2)]
    leader.propose(3)
    world.run(2_000)
    assert world[2].applied == leader.applied == 2 * EPOCH + 3
    world.check_agreement()


def test_the_only_voter_gives_up_if_somebody_else_has_what_its_full_disk_refused() -> None:
    world = started(1, 2)
    leader = world.leader()
    other = world[3 - leader.server_id]
    leader.propose()
    world.run(1_000)
    changed = members(leader.server_id, observers=(other.server_id,), version=EPOCH + 2)
    leader.is_slow = True
    leader.propose(new_config=changed)
    leader.propose()
    world.deliver()
    assert other.disk.end.zxid == EPOCH + 3
    leader.step_disk()
    world.deliver()
    assert leader.peer.state.config.voters == {leader.server_id}
    lost = leader.pending_disk.popleft()
    leader.call("on_disk_failed", lost, True, "no space left")
    assert leader.peer.state.role == messages.LOOKING


def test_a_slow_disk_costs_the_only_voter_no_client() -> None:
    world = started(1)
    leader = world[1]
    leader.is_slow = True
    leader.propose()
    world.run(60_000)
    assert leader.peer.state.role == messages.LEADING
    leader.step_disk()
    assert leader.applied == EPOCH + 1


def test_a_disk_that_holds_something_else_after_a_failure_stops_the_server() -> None:
    world = started()
    node = world.leader()
    node.is_slow = True
    node.propose()
    effect = node.pending_disk.popleft()
    node.disk.carry_out(effect)
    node.call("on_disk_failed", effect, False, "input/output error")
    node.call("on_disk_ok")
    assert [stop.invariant for stop in node.stops] == ["I16"]
    node.call("tick")
    assert not node.peer.state.effects, "nothing is done after a stop"


def test_a_disk_that_fails_while_nobody_leads_ends_the_election_here() -> None:
    world = World(members(1, 2, 3))
    node = world[1]
    node.is_slow = True
    node.disk.promised, node.disk.adopted = 3, 1
    node.disk.segments = make_chain(EPOCH + 1, 2 * EPOCH + 1)
    node.boot()
    effect = node.pending_disk.popleft()
    assert effect == fx.Adopt(2)
    node.call("on_disk_failed", effect, False, "input/output error")
    assert node.notes[-1] == "disk error: input/output error" and not node.peer.state.is_electing
    node.call("on_disk_ok")
    assert node.pending_disk.popleft() == fx.Adopt(2)
