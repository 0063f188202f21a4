"""Role changes: learners that connect early, and leadership handover."""

import pytest

from tests.consensus.election.voting import vote
from tests.consensus.harness import World, members, started
from tests.consensus.peer.alone import pass_ms, votes_to
from zkstore.consensus import effects as fx
from zkstore.protocol import messages
from zkstore.protocol.versions import DEFAULT_SUPPORT

EPOCH = 1 << 32


def test_a_learner_that_dials_before_the_leader_knows_waits_and_is_served() -> None:
    world = World(members(1, 2, 3))
    node = world[3]
    node.disk.enrolment = messages.ENROLLED
    node.boot()
    join = messages.Join(messages.JOIN, messages.VERSION, 2, b"", 0, 0)
    node.call("on_accepted", 5)
    node.call("on_message", 5, join)
    vote = messages.Vote(messages.VOTE, 2, messages.LOOKING, 1, 3, 0, 0, 0)
    node.call("on_vote", vote)
    node.call("on_vote", vote._replace(sender=1))
    assert node.peer.state.leader_id == 3 and node.disk.promised == 1


def test_an_early_learner_that_sends_more_or_waits_too_long_is_disconnected() -> None:
    world = World(members(1, 2, 3))
    node = world[3]
    node.boot()
    node.call("on_accepted", 5)
    node.call("on_message", 5, messages.Ack(messages.ACK, 1))
    assert any(isinstance(effect, fx.CloseLink) and effect.link == 5 for effect in node.story)
    node.call("on_accepted", 6)
    node.call("on_message", 99, messages.Ack(messages.ACK, 1))
    world.run(20_000, step_ms=1_000)
    assert fx.CloseLink(6, "server 3 has no leader yet") in node.story
    for link in range(100, 165):
        node.call("on_accepted", link)
    assert fx.CloseLink(164, "64 learners are already waiting") in node.story
    node.call("on_link_broken", 100)
    node.call("on_accepted", 165)
    assert not any(isinstance(effect, fx.CloseLink) and effect.link == 165 for effect in node.story)


def test_a_follower_refuses_learners() -> None:
    world = started()
    follower = next(node for node in world.nodes.values() if node is not world.leader())
    follower.call("on_accepted", 77)
    reason = f"server {follower.server_id} follows server {world.leader().server_id}"
    assert follower.story[-1] == fx.CloseLink(77, reason)


def test_a_vote_with_this_servers_id_is_noted() -> None:
    world = started()
    node = world.leader()
    node.call("on_vote", messages.Vote(messages.VOTE, node.server_id, messages.LOOKING, 1, 1, 0, 0, 0))
    assert "with this server's id" in node.notes[-1]


def test_leadership_is_handed_over_without_waiting() -> None:
    world = started()
    old = world.leader()
    old.propose()
    world.run()
    old.call("hand_over")
    world.run(200)
    new = world.leader()
    assert new is not old
    world.run(2_000)
    world.check_agreement()


def test_a_confirmation_needs_a_quorum_and_is_immediate_when_standalone() -> None:
    world = started()
    leader = world.leader()
    ticket = leader.peer.confirm()
    world.take(leader)
    assert leader.confirmed == 0
    world.run()
    assert leader.confirmed == ticket
    alone = World(members(1))
    alone.start()
    assert alone[1].peer.confirm() == 1
    alone.take(alone[1])
    assert alone[1].confirmed == 1


def test_an_ensemble_of_one_has_epochs_and_goes_on_when_somebody_joins() -> None:
    world = World(members(1))
    world.start()
    world[1].propose()
    assert world[1].applied == EPOCH + 1 and world[1].disk.ensemble_id == bytes([1]) * 16
    world[1].call("on_accepted", 9)
    world[1].call("on_message", 9, messages.Join(messages.JOIN, messages.VERSION, 2, b"", 0, 0))
    world.run(200)
    assert world[1].peer.state.role == messages.LEADING and world[1].peer.state.epoch == 1
    world[1].propose()
    assert world[1].applied == EPOCH + 2


def test_a_reconfiguration_brings_a_server_in_and_the_leader_out() -> None:
    world = started(1, 2, 3, observers=(4,))
    old = world.leader()
    keep = [n for n in (1, 2, 3) if n != old.server_id]
    new = members(*keep, 4, observers=(old.server_id,), version=EPOCH + 1)
    old.propose(new_config=new)
    for node in world.nodes.values():
        if node is not old:
            node.call("config_logged", new, EPOCH + 1)
    world.run(3_000)
    world.check_agreement()
    assert world.leader() is not old
    assert all(node.peer.state.config == new for node in world.nodes.values())
    assert old.peer.state.role == messages.OBSERVING and world[4].peer.state.role in (
        messages.FOLLOWING,
        messages.LEADING,
    )


def test_the_status_of_learners_is_known_to_the_leader_only() -> None:
    world = started()
    leader = world.leader()
    leader.propose()
    world.run()
    others = [n for n in (1, 2, 3) if n != leader.server_id]
    status = leader.peer.state.learners()
    assert sorted(one.server_id for one in status) == others
    assert all(one.votes and one.is_up_to_date and one.acked_zxid == EPOCH + 1 for one in status)
    assert world[others[0]].peer.state.learners() == []


def test_the_peer_reports_its_state_to_its_owner() -> None:
    world = started()
    peer = world.leader().peer
    assert (peer.state.epoch, peer.state.promised_epoch, peer.state.adopted_epoch) == (1, 1, 1)
    assert peer.state.ensemble_id == bytes([world.leader().server_id]) * 16
    assert (
        peer.state.leader_id == world.leader().server_id
        and not peer.state.leader.broadcast
        and peer.state.backlog_bytes == 0
    )
    assert peer.state.pending_config is None and peer.state.config == world.config and not peer.state.is_stopped
    assert peer.state.committed_zxid == peer.state.logged_zxid == 0 and not peer.state.has_lost_data
    assert peer.next_due_ms is not None and peer.next_due_ms - world.now_ms <= 1_000
    for node in world.nodes.values():
        assert node.peer.state.leader_id == peer.state.leader_id
        assert node.peer.next_due_ms is not None


def test_a_leader_that_retires_is_succeeded_without_its_vote() -> None:
    world = started()
    world[3].peer.hand_over(retires=True)
    world.take(world[3])
    world.deliver()
    assert world[1].peer.state.role == messages.LEADING, "no time has passed, and nobody has waited for the old one"
    assert world[3].peer.state.role == messages.LOOKING and not world[3].peer.state.is_electing
    world.run(10_000)
    assert world[3].peer.state.role == messages.LOOKING
    assert [world[n].peer.state.leader_id for n in (1, 2)] == [1, 1]


def test_the_last_of_three_does_not_count_on_a_leader_that_has_retired() -> None:
    world = started()
    world.crash(1)
    world.run(100)
    world[3].peer.hand_over(retires=True)
    world.take(world[3])
    world.deliver()
    assert world[2].peer.state.role == messages.LOOKING and world[2].peer.state.leader_id is None, (
        "it looks, and wishes nothing"
    )
    world.crash(3)
    world.run(1_000)
    assert world[2].peer.state.leader_id is None
    world.start(1)
    world.run(1_000)
    assert world.leader().server_id in (1, 2)


def test_a_leader_that_is_slow_to_answer_gets_more_time_after_each_failure() -> None:
    world = World(members(1, 2, 3))
    world.dial = lambda me, link, server_id: None  # type: ignore[method-assign]
    world.start()
    world.run(60_000, 500)
    reasons = [effect.reason for effect in world[1].story if isinstance(effect, fx.Look)]
    limits_ms = [int(reason.split()[-2]) for reason in reasons if "could not be reached within" in reason]
    assert limits_ms == sorted(limits_ms) and (limits_ms[0], limits_ms[-1]) == (2_000, 10_000)


def test_a_stopped_leader_asks_for_no_confirmation_and_names_no_successor() -> None:
    world = started()
    peer = world.leader().peer
    peer.confirm()
    assert not peer.has_unsent_check
    peer.confirm()
    assert peer.has_unsent_check and peer.state.takes_part
    peer.state.stop("I1", 0, "two leaders")
    peer.take_effects()
    peer.set_time(world.now_ms + 1)
    peer.send_check()
    peer.offer_leadership(1)
    peer.hand_over()
    assert not peer.take_effects()
    assert not (peer.has_unsent_check or peer.can_propose or peer.state.takes_part or peer.state.is_handing_over)


def test_a_leader_announces_itself_once_a_tick_and_only_to_members_that_are_not_in_sync() -> None:
    world = started()
    world.crash(1)
    world.deliver()
    for step_ms, receivers in ((1, [1]), (1_999, []), (1, [1])):
        pass_ms(world[3], step_ms)
        assert [to for to, _, message in world.queue if isinstance(message, messages.Vote)] == receivers
        world.deliver()


@pytest.mark.parametrize("work", ["none", "a write", "a commit", "a silent leader"])
def test_a_follower_asks_for_frequent_ticks_only_while_it_waits_for_something(work: str) -> None:
    world = started(1, 2, 3, 4, 5, ability=DEFAULT_SUPPORT._replace(keeps_connections=False))
    node = world[1]
    node.is_slow = work == "a write"
    world.held = [messages.Ack] if work == "a commit" else []
    world.leader().propose()
    world.deliver()
    pass_ms(node, node.settings.suspicion_ms if work == "a silent leader" else 50)
    assert (node.peer.next_due_ms > world.now_ms + node.settings.poll_ms) is (work == "none")


@pytest.mark.parametrize(
    ("sender", "state", "epoch", "failed"),
    [
        (3, messages.LOOKING, -1, 3),
        (3, messages.LOOKING, 0, None),
        (3, messages.FOLLOWING, -1, None),
        (2, messages.LOOKING, -1, None),
    ],
)
def test_only_a_leader_that_abstains_counts_as_failed(sender: int, state: int, epoch: int, failed: int | None) -> None:
    node = started()[1]
    node.call("on_vote", vote(sender, 0, state=state, round=2, epoch=epoch))
    assert node.peer.state.evidence.failed_leader == failed


@pytest.mark.parametrize(("silent_ms", "answers"), [(1, [messages.FOLLOWING]), (2_000, [])])
def test_a_follower_does_not_vouch_for_a_silent_leader(silent_ms: int, answers: list[int]) -> None:
    node = started(1, 2, 3, 4, 5)[1]
    pass_ms(node, silent_ms)
    votes_to(node, 2)
    node.call("on_vote", vote(2, 2, round=2))
    assert [each.state for each in votes_to(node, 2)] == answers


@pytest.mark.parametrize(("is_full", "role"), [(True, messages.LEADING), (False, messages.LOOKING)])
def test_a_sole_voter_leads_on_after_a_failed_write_only_if_its_disk_is_merely_full(is_full: bool, role: int) -> None:
    node = started(1).leader()
    node.is_slow = True
    node.propose()
    node.call("on_disk_failed", node.pending_disk.pop(), is_full, "the write has failed")
    assert node.peer.state.role == role and not node.peer.state.is_read_only


def test_an_idle_standalone_server_needs_no_timer() -> None:
    node = started(1, is_standalone=True).leader()
    pass_ms(node, node.settings.sync_ms)
    assert node.peer.next_due_ms is None
