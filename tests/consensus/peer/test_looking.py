"""What a server without a role votes for, waits for, and joins."""

import pytest

from tests.consensus.election.voting import vote
from tests.consensus.harness import Disk, Node, members, started
from tests.consensus.peer.alone import ANNOUNCEMENT, LAST_ZXID, STORED, pass_ms, restarted, votes_to
from tests.consensus.script import ENSEMBLE, proposal
from zkstore.consensus import effects as fx
from zkstore.consensus.peer import Peer
from zkstore.consensus.settings import SLOW_DISK_MS, DurableState, PeerSettings
from zkstore.consensus.state import PeerState
from zkstore.protocol import messages as m


def writing(*, truncates: bool = False, **options: object) -> Node:
    """Return a server that has lost server 3, its leader in epoch 1, while its disk works on a message from it."""
    node = restarted(**options)
    node.call("on_vote", vote(3, 3, state=m.LEADING, epoch=1))
    node.call("on_dialled", -1, 3)
    node.call("on_message", -1, m.NewEpoch(m.NEW_EPOCH, 1, ENSEMBLE))
    if truncates:
        message = m.Truncate(m.TRUNCATE, LAST_ZXID - 1)
    else:
        node.call("on_message", -1, m.NewLeader(m.NEW_LEADER, 1, *node.disk.end))
        message = proposal(node.disk.end, LAST_ZXID + 1)
    node.is_slow = True
    node.call("on_message", -1, message)
    node.call("on_link_broken", -1)
    assert node.pending_disk and node.peer.state.is_looking
    node.world.queue.clear()
    return node


def joins(node: Node, announcement: m.Vote = ANNOUNCEMENT, after_ms: int = SLOW_DISK_MS) -> bool:
    pass_ms(node, after_ms)
    node.call("on_vote", announcement)
    return node.peer.state.leader_id is not None


@pytest.mark.parametrize(
    "changes",
    [
        {"state": m.FOLLOWING},
        {"leader": 3},
        {"sender": 1, "leader": 1},
        {"sender": 9, "leader": 9},
        {"last_zxid": LAST_ZXID},
        {"adopted_epoch": 1},
    ],
)
def test_a_server_joins_ahead_of_its_disk_only_another_voter_that_has_established_a_later_epoch(changes) -> None:
    node = writing()
    assert not joins(node, ANNOUNCEMENT._replace(**changes))
    assert joins(node)


def test_only_an_enrolled_server_joins_ahead_of_its_disk_and_only_of_slow_appends() -> None:
    assert joins(writing())
    assert not joins(writing(), after_ms=SLOW_DISK_MS - 1)
    assert not joins(writing(), after_ms=PeerSettings(1).sync_ms)
    assert not joins(writing(enrolment=m.FRESH))
    assert not joins(writing(runs_ahead_of_disk=False))
    assert not joins(writing(truncates=True))


def test_a_server_that_is_shutting_down_joins_nobody() -> None:
    node = writing()
    node.peer.hand_over(retires=True)
    node.peer.hand_over()
    assert not joins(node)


@pytest.mark.parametrize(
    ("state", "epoch", "is_behind"), [(m.LEADING, 1, True), (m.LEADING, 2, False), (m.LOOKING, 1, False)]
)
def test_a_server_that_cannot_vote_answers_nobody_and_notices_if_its_leader_goes_on(state, epoch, is_behind) -> None:
    node = writing()
    node.call("on_vote", vote(3, 3, state=state, epoch=epoch))
    assert node.peer.state.is_left_behind is is_behind and not votes_to(node, 3)


def test_a_server_that_follows_or_votes_is_not_left_behind() -> None:
    for node in (started()[1], restarted(members(1, 2, 3, 4, 5))):
        node.call("on_vote", vote(3, 3, state=m.LEADING, epoch=1))
        assert not node.peer.state.is_left_behind


def test_a_server_whose_disk_hangs_sends_early_learners_away_and_sets_no_timer_in_the_past() -> None:
    node = writing()
    node.call("on_accepted", 5)
    pass_ms(node, node.settings.sync_ms)
    assert fx.CloseLink(5, "server 1 has no leader yet") in node.story
    assert node.peer.next_due_ms == node.world.now_ms + node.settings.poll_ms


def test_an_early_learner_may_send_only_one_join() -> None:
    node, join = restarted(), m.Join(m.JOIN, m.VERSION, 2, ENSEMBLE, 1, 0)
    node.call("on_accepted", 5)
    for closed in ([], [5]):
        node.call("on_message", 5, join)
        assert [each.link for each in node.story if isinstance(each, fx.CloseLink)] == closed


@pytest.mark.parametrize(
    ("write_ms", "hands_over", "lower_by"),
    [(SLOW_DISK_MS - 1, False, 0), (SLOW_DISK_MS, False, 1), (SLOW_DISK_MS, True, 0)],
)
def test_a_slow_server_understates_its_log_unless_it_votes_for_a_successor(write_ms, hands_over, lower_by) -> None:
    world = started()
    node = world[1]
    node.is_slow = True
    zxid = world[3].propose().last_zxid
    world.run(write_ms, step_ms=write_ms)
    node.step_disk()
    if hands_over:
        node.call("on_message", -1, m.HandOver(m.HAND_OVER, 2))
    node.call("on_link_broken", -1)
    assert [each.last_zxid for each in votes_to(node, 2)] == [zxid - lower_by]


@pytest.mark.parametrize(
    ("config", "possible", "wait_ms"), [(STORED, {2, 3}, 2_000), (STORED, {2}, 100), (members(1, 2, 3), {2, 3}, 100)]
)
def test_a_restarted_member_waits_a_tick_for_a_voter_that_may_reveal_a_fork(config, possible, wait_ms) -> None:
    node = restarted(config)
    node.peer.set_peers(possible=possible, established=set())
    node.call("on_vote", vote(2, 2, epoch=1, zxid=LAST_ZXID))
    pass_ms(node, wait_ms - 1)
    assert node.peer.state.leader_id is None
    pass_ms(node, 1)
    assert node.peer.state.leader_id == 2


def test_a_server_that_has_not_started_neither_votes_nor_forces_members() -> None:
    peer = Peer(PeerState(PeerSettings(1, local_members=members(1)), STORED, DurableState(), Disk(), 0))
    peer.config_committed(STORED)
    peer.set_time(peer.state.settings.init_ms)
    peer.tick()
    assert not peer.take_effects()


@pytest.mark.parametrize(("promised", "ensemble_id", "epoch"), [(0, None, 0), (0, ENSEMBLE, 1), (4, None, 5)])
def test_a_standalone_server_takes_an_epoch_once_its_data_has_met_an_ensemble(promised, ensemble_id, epoch) -> None:
    disk = DurableState(promised, ensemble_id=ensemble_id)
    peer = Peer(PeerState(PeerSettings(1, is_standalone=True), members(1), disk, Disk(), 0))
    peer.start()
    assert peer.state.epoch == epoch


def test_a_server_without_a_role_ignores_what_was_meant_for_one() -> None:
    peer = restarted().peer
    peer.on_dialled(-1, 3)
    peer.on_snapshot_rows(-1, list)
    peer.on_snapshot_sent(5, 0, 0)
    peer.offer_leadership(2)
    peer.hand_over()
    peer.send_check()
    assert not peer.take_effects()
    assert not (peer.can_propose or peer.has_unsent_check or peer.state.is_read_only or peer.state.is_handing_over)


def test_a_server_reports_its_adopted_epoch_until_its_new_leader_names_another() -> None:
    node = restarted()
    node.call("on_vote", ANNOUNCEMENT)
    assert (node.peer.state.leader_id, node.peer.state.epoch) == (2, 1)


@pytest.mark.parametrize(
    ("has_failed", "is_stopped", "retries"), [(True, False, 1), (True, True, 0), (False, False, 0)]
)
def test_an_applied_txn_is_written_again_only_after_a_failure_and_not_after_a_stop(has_failed, is_stopped, retries):
    world = started()
    node = world[1]
    node.is_slow = True
    world[3].propose()
    world.run(100)
    append = node.pending_disk.pop()
    if has_failed:
        node.call("on_disk_failed", append, True, "no space left")
    if is_stopped:
        node.peer.state.stop("I15", node.applied, "the trees differ")
    node.call("on_disk_ok")
    assert list(node.pending_disk) == [append] * retries


def test_a_learner_that_is_stopped_sends_no_join_and_stores_no_snapshot() -> None:
    dialling, receiving = restarted(), restarted()
    for node in (dialling, receiving):
        node.call("on_vote", ANNOUNCEMENT)
    receiving.call("on_dialled", -1, 2)
    receiving.call("on_message", -1, m.NewEpoch(m.NEW_EPOCH, 2, ENSEMBLE))
    receiving.call("on_message", -1, m.SnapshotBegin(m.SNAPSHOT_BEGIN, LAST_ZXID + 5, 7, 0))
    for peer in (dialling.peer, receiving.peer):
        peer.state.stop("I15", LAST_ZXID, "the trees differ")
        peer.on_dialled(-1, 2)
        peer.on_snapshot_rows(-1, list)
        assert [type(effect) for effect in peer.take_effects()] == [fx.Stop]


def test_the_pause_before_an_election_grows_from_the_second_refusal_in_a_row() -> None:
    node = restarted()
    for attempt, pause_ms in enumerate((0, 50, 150), 1):
        node.call("on_vote", ANNOUNCEMENT)
        node.call("on_dialled", -attempt, 2)
        node.call("on_message", -attempt, m.Refusal(m.REFUSAL, "not now"))
        if pause_ms:
            assert not node.peer.state.is_electing and node.peer.next_due_ms == node.world.now_ms + pause_ms
            pass_ms(node, pause_ms)
        assert node.peer.state.is_electing and node.peer.next_due_ms > node.world.now_ms


@pytest.mark.parametrize(("is_refused", "leader_id"), [(False, 2), (True, None)])
def test_an_election_waits_for_the_old_leaders_vote_unless_its_link_broke(is_refused: bool, leader_id) -> None:
    node = started()[1]
    if is_refused:
        node.call("on_message", -1, m.Refusal(m.REFUSAL, "not now"))
    node.call("on_link_broken", -1)
    node.call("on_vote", vote(2, 2, round=2, epoch=1))
    assert node.peer.state.leader_id == leader_id


def test_a_learner_reports_progress_only_while_it_catches_up() -> None:
    node = restarted()
    assert node.peer.state.catch_up() is None
    node.call("on_vote", ANNOUNCEMENT)
    node.call("on_dialled", -1, 2)
    assert node.peer.state.catch_up() is None
    node.call("on_message", -1, m.NewEpoch(m.NEW_EPOCH, 2, ENSEMBLE))
    assert node.peer.state.catch_up().done_bytes == 0


def test_a_server_whose_disk_has_failed_takes_no_part_until_the_disk_works_again() -> None:
    node = writing()
    node.call("on_disk_failed", node.pending_disk.pop(), False, "input/output error")
    assert not joins(node) and not node.peer.state.expects_leader and not votes_to(node, 2)
    node.call("on_disk_ok")
    assert node.peer.state.expects_leader and votes_to(node, 2)
