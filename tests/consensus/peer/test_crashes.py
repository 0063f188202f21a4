"""Crashes and restarts: committed txns survive, and a restarted server catches up."""

import pytest

from tests.consensus.harness import Disk, World, make_chain, members, started
from zkstore.consensus import effects as fx
from zkstore.consensus.settings import DurableState
from zkstore.protocol import messages
from zkstore.protocol.messages import Propose, SnapshotBegin, Truncate

EPOCH = 1 << 32


def sent(world: World, kind: type, to: int) -> list[messages.Message]:
    return [message for _, receiver, message in world.log if receiver == to and isinstance(message, kind)]


def test_three_servers_elect_commit_and_agree() -> None:
    world = started()
    leader = world.leader()
    for _ in range(5):
        leader.propose(3)
    world.run()
    world.check_agreement()
    assert leader.applied == leader.disk.end.zxid == EPOCH + 15


def test_the_others_go_on_when_the_leader_is_lost_and_it_comes_back_with_what_it_missed() -> None:
    world = started()
    old = world.leader()
    old.propose()
    world.run()
    world.crash(old.server_id)
    world.run(1_000)
    new = world.leader()
    assert new is not old and new.peer.state.epoch == 2
    new.propose()
    world.run()
    world.log.clear()
    world.start(old.server_id)
    world.run(1_000)
    world.check_agreement()
    assert new.applied == 2 * EPOCH + 1
    assert len(sent(world, Propose, old.server_id)) == 1
    assert not sent(world, Truncate, old.server_id) and not sent(world, SnapshotBegin, old.server_id)


def test_what_only_a_lost_leader_had_is_cut_when_it_comes_back() -> None:
    world = started()
    old = world.leader()
    old.propose()
    world.run()
    world.held = [Propose]
    old.propose()
    old.propose()
    assert old.disk.end.zxid == EPOCH + 3 and old.applied == EPOCH + 1
    world.crash(old.server_id)
    world.held = []
    world.run(1_000)
    world.leader().propose()
    world.run()
    world.start(old.server_id)
    world.run(1_000)
    world.check_agreement()
    assert [message.zxid for message in sent(world, Truncate, old.server_id)] == [EPOCH + 1]
    assert fx.Dropped(EPOCH + 1) in old.story


def test_a_server_with_an_empty_disk_serves_once_it_has_all_that_was_committed_when_it_came() -> None:
    world = started(window_bytes=100)
    leader = world.leader()
    replaced = next(node for node in world.nodes.values() if node is not leader)
    for _ in range(50):
        leader.propose()
    world.run()
    world.crash(replaced.server_id)
    replaced.disk, replaced.is_slow = Disk(), True
    world.start(replaced.server_id)
    world.run(500)
    held = []
    while replaced.peer.state.role == messages.LOOKING:
        held.append(replaced.disk.end.zxid)
        replaced.step_disk()
        world.run()
    assert held[-1] > held[0] == 0
    assert replaced.applied == leader.applied == EPOCH + 50


def test_a_server_that_missed_more_than_the_log_holds_gets_a_snapshot() -> None:
    world = started()
    old = world.leader()
    world.crash(old.server_id)
    world.run(1_000)
    new = world.leader()
    for _ in range(4):
        new.propose()
    world.run()
    for node in world.nodes.values():
        if node is not old:
            node.disk.purge(node.applied - 1)
    new.propose()
    world.start(old.server_id)
    world.run(1_000)
    world.check_agreement()
    assert len(sent(world, SnapshotBegin, old.server_id)) == 1
    assert any(isinstance(effect, fx.Replaced) for effect in old.story)
    new.propose()
    world.run()
    world.check_agreement()


def test_observers_learn_what_is_committed_and_never_decide() -> None:
    world = started(1, 2, 3, observers=(4,))
    leader = world.leader()
    leader.propose()
    world.run()
    world.check_agreement()
    assert world[4].peer.state.role == messages.OBSERVING
    voters = [n for n in (1, 2, 3) if n != leader.server_id]
    for voter in voters:
        world.crash(voter)
    leader.propose()
    world.run()
    assert leader.applied == EPOCH + 1, "leader and observer are no quorum"
    assert world[4].disk.end.zxid == EPOCH + 1, "an observer is not sent what is not committed"


def test_a_standalone_server_leads_at_once_without_epochs() -> None:
    world = World(members(1), is_standalone=True)
    world.start()
    alone = world[1]
    assert alone.peer.state.role == messages.LEADING and alone.peer.state.epoch == 0
    for number in range(1, 4):
        alone.propose()
        assert alone.applied == number
    assert alone.disk.promised == 0 and alone.disk.ensemble_id is None


def test_a_standalone_server_that_was_in_an_ensemble_leads_an_epoch() -> None:
    world = World(members(1))
    world[1].disk.promised = world[1].disk.adopted = 4
    world.start()
    assert world[1].peer.state.role == messages.LEADING and world[1].peer.state.epoch == 5
    world[1].propose()
    assert world[1].applied == 5 * EPOCH + 1


def test_five_servers_survive_two_losses_and_not_three() -> None:
    world = started(1, 2, 3, 4, 5)
    for _ in range(2):
        lost = world.leader()
        lost.propose()
        world.run()
        world.crash(lost.server_id)
        world.run(1_500)
        world.check_agreement()
    world.crash(world.leader().server_id)
    world.run(15_000)
    with pytest.raises(AssertionError, match="nobody leads"):
        world.leader()


def test_a_leader_that_is_cut_off_steps_down_and_comes_back() -> None:
    world = started()
    old = world.leader()
    world.isolate(old.server_id)
    old.propose()
    world.run(1_000)
    new = world.leader()
    assert new is not old
    new.propose()
    world.run(12_000)
    assert old.peer.state.role == messages.LOOKING
    world.heal()
    world.run(5_000)
    world.check_agreement()
    assert world.leader() is new


def test_a_crash_of_all_loses_nothing_that_was_committed() -> None:
    world = started()
    leader = world.leader()
    leader.propose()
    world.run()
    for server_id in world.nodes:
        world.crash(server_id)
    world.start()
    world.run(1_000)
    world.check_agreement()
    assert world.leader().applied == EPOCH + 1


def test_histories_that_differ_at_one_zxid_are_never_mended() -> None:
    world = World(members(1, 2, 3))
    for server_id, tag in ((1, 7), (2, 0), (3, 0)):
        disk = world[server_id].disk
        disk.promised = disk.adopted = 1
        disk.segments = make_chain(EPOCH + 1, EPOCH + 2, tag=tag)
    world.start()
    world.run(3_000)
    assert world[1].peer.state.role == messages.LOOKING
    assert world[1].disk.end.zxid == EPOCH + 2, "nothing was cut"
    assert any("differ at zxid 0x100000002" in note for note in world.leader().notes)
    assert world.leader().peer.state.epoch == 2, "the others are not disturbed"


@pytest.mark.parametrize(
    ("state", "invariant"),
    [
        (DurableState(promised_epoch=1, adopted_epoch=2), "I2"),
        (DurableState(promised_epoch=1, adopted_epoch=1, last_zxid=2 * EPOCH + 1), "I2"),
        (DurableState(promised_epoch=1, adopted_epoch=1, last_zxid=EPOCH, committed_zxid=EPOCH + 1), "I16"),
    ],
)
def test_a_disk_that_contradicts_itself_stops_the_server(state: DurableState, invariant: str) -> None:
    world = World(members(1, 2, 3))
    node = world[1]
    node.disk.state = lambda: state
    node.boot()
    assert [stop.invariant for stop in node.stops] == [invariant]
    assert not node.pending_disk


@pytest.mark.parametrize("server_id", [1, 3])
def test_a_stopped_server_ignores_all_events(server_id: int) -> None:
    world = started()
    node, leader = world[server_id], world.leader()
    assert leader is world[3]
    node.peer.state.stop("I4", EPOCH, "a test")
    world.take(node)
    end, epochs = node.disk.end, (node.disk.promised, node.disk.adopted)
    link = next(link for me, link in world.ends if me == server_id)
    vote = messages.Vote(messages.VOTE, 2, messages.LOOKING, 9, 2, 9, 0, 0)
    for event in (
        ("tick",),
        ("on_vote", vote),
        ("on_dialled", -9, 2),
        ("on_accepted", 99),
        ("on_message", link, messages.Ping(messages.PING, 1, 0)),
        ("on_link_broken", link),
        ("on_disk_done", fx.Promise(9)),
        ("on_disk_failed", fx.Promise(9), False, "a test"),
        ("on_disk_ok",),
        ("on_snapshot_sent", link, 0, 0),
        ("hand_over",),
    ):
        node.call(*event)
        assert not node.pending_disk
    assert node.peer.state.is_stopped and not node.peer.can_propose
    assert [stop.invariant for stop in node.stops] == ["I4"]
    assert (node.disk.end, (node.disk.promised, node.disk.adopted)) == (end, epochs)
    assert not any(
        isinstance(effect, fx.CloseLink | fx.Look) for effect in node.story[node.story.index(node.stops[0]) :]
    )


def test_a_log_of_an_epoch_that_was_promised_and_not_adopted_is_taken_for_what_it_is() -> None:
    world = World(members(1, 2, 3))
    disk = world[1].disk
    disk.promised, disk.adopted = 3, 1
    disk.segments = make_chain(EPOCH + 1, 2 * EPOCH + 1)
    world.start(1)
    assert disk.adopted == 2
