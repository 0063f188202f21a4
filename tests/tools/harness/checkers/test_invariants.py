"""The invariant checker detects a violation of each invariant, and accepts a correct run."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace

import pytest

from tools.harness.checkers.invariants import INVARIANTS, InvariantChecker
from tools.sim.world.disk import SimulatedLog
from zkstore.consensus import membership as memberships
from zkstore.consensus.log_reader import BEGINNING, LogPosition
from zkstore.consensus.membership import Membership
from zkstore.model.txns import SET_DATA, SetDataTxn
from zkstore.model.zxid import make
from zkstore.protocol import messages
from zkstore.protocol import segment as segments
from zkstore.protocol.messages import LOOKING, VOTE, Ack, EpochAck, LinkMessage, NewEpoch, NewLeaderAck, Position, Vote
from zkstore.protocol.segment import Segment


@dataclass
class FakeDisk:
    promised_epoch: int = 0
    adopted_epoch: int = 0
    log: SimulatedLog = field(default_factory=SimulatedLog)


def members(*voters: int) -> Membership:
    return memberships.parse("\n".join(f"server.{voter}=h{voter}:1:2;3" for voter in voters))


def segment(zxid: int, after: LogPosition = BEGINNING, data: bytes = b"") -> Segment:
    txn = SetDataTxn(SET_DATA, 1, 1, 1, b"/x", data, 1)
    return segments.encode([txn], prev_zxid=after[0], first_zxid=zxid, digest_zxid=0, digest=0, prev_crc=after[1])


def vote_for_itself(sender: int, *, adopted_epoch: int, last_zxid: int) -> Vote:
    candidate = {"leader": sender, "adopted_epoch": adopted_epoch, "last_zxid": last_zxid}
    return Vote(VOTE, sender, LOOKING, round=1, config_version=0, **candidate)


def end(of: Segment) -> LogPosition:
    return of.last_zxid, of.crc


ONE = segment(make(1, 1))
TWO = segment(make(1, 2), end(ONE))
THREE = segment(make(1, 3), end(TWO))
FORK = segment(make(1, 2), end(ONE), b"another")
SKIPPED = segment(make(1, 3), end(ONE))
BEHIND = segment(make(2, 1), end(TWO))


class Stage:
    """Three servers. The first leads epoch 1, which all have promised and adopted."""

    def __init__(self) -> None:
        self.observer = InvariantChecker(members(1, 2, 3))
        self.disks = {server_id: FakeDisk() for server_id in (1, 2, 3)}
        for server_id, disk in self.disks.items():
            self.observer.watch(server_id, disk)
            self.observer.booted(server_id, 0, 0)
            disk.promised_epoch = disk.adopted_epoch = 1
            self.observer.disk_changed(server_id, ())
        self.observer.led(1, 1)

    def propose(self, *proposed: Segment, server_id: int = 1) -> None:
        for one in proposed:
            self.observer.proposed(server_id, one, None)

    def log(self, *logged: Segment, on: tuple[int, ...] = (1, 2, 3)) -> None:
        for server_id in on:
            for one in logged:
                self.disks[server_id].log.append(one)
                self.observer.appended(server_id, one)
                self.observer.disk_changed(server_id, ())

    def apply(self, *applied: Segment, on: tuple[int, ...] = (1,)) -> None:
        for server_id in on:
            for one in applied:
                self.observer.applied(server_id, one)

    def broken(self) -> list[str]:
        return [violation.invariant for violation in self.observer.violations]


@pytest.fixture
def stage() -> Stage:
    return Stage()


def test_a_wiped_server_may_start_over_without_a_violation(stage: Stage) -> None:
    observer = stage.observer
    stage.propose(ONE, TWO)
    stage.log(ONE, on=(1, 2, 3))
    stage.apply(ONE, on=(1, 2, 3))
    stage.log(TWO, on=(1, 2))
    observer.sent(2, Ack(messages.ACK, TWO.last_zxid))
    stage.disks[2].promised_epoch = stage.disks[2].adopted_epoch = 0
    stage.disks[2].log.cut(0)
    observer.wiped(2)
    stage.apply(TWO, on=(1,))  # Its acknowledgement was in flight.
    observer.booted(2, 0, 0)
    observer.sent(2, vote_for_itself(2, adopted_epoch=1, last_zxid=TWO.last_zxid))  # Others remember what it had.
    stage.disks[2].promised_epoch = 1
    observer.disk_changed(2, ())
    assert stage.broken() == []
    observer.enrolled(2)
    stage.propose(THREE)
    stage.log(THREE, on=(1,))
    stage.apply(THREE, on=(1,))
    assert stage.broken() == ["I18"]


def test_a_correct_run_violates_nothing(stage: Stage) -> None:
    stage.propose(ONE, TWO)
    stage.log(ONE, TWO)
    stage.observer.sent(2, Ack(messages.ACK, TWO.last_zxid))
    stage.apply(ONE, TWO, on=(1, 2, 3))
    stage.observer.followed(2, 1, 1)
    stage.observer.acknowledged(1, TWO.last_zxid)
    stage.observer.digest(1, TWO.last_zxid, 5)
    stage.observer.digest(2, TWO.last_zxid, 5)
    for server_id in (2, 3):
        stage.disks[server_id].promised_epoch = stage.disks[server_id].adopted_epoch = 2
        stage.observer.disk_changed(server_id, ())
    stage.observer.led(2, 2)
    stage.propose(BEHIND, server_id=2)
    stage.log(BEHIND, on=(2, 3))
    stage.apply(BEHIND, on=(2, 3))
    assert stage.broken() == []
    assert stage.observer.committed == [BEGINNING, end(ONE), end(TWO), end(BEHIND)]


def test_two_leaders_of_one_epoch_are_detected(stage: Stage) -> None:
    stage.observer.led(2, 1)
    assert "I1" in stage.broken()


def test_a_leader_whose_epoch_no_quorum_has_adopted_is_detected(stage: Stage) -> None:
    stage.disks[2].promised_epoch = stage.disks[2].adopted_epoch = 2
    stage.observer.led(2, 2)
    assert stage.broken() == ["I1"]


@pytest.mark.parametrize(("promised", "adopted"), [(0, 0), (1, 0), (1, 2)])
def test_epochs_that_decrease_or_are_adopted_without_a_promise_are_detected(
    stage: Stage, promised: int, adopted: int
) -> None:
    stage.disks[3].promised_epoch, stage.disks[3].adopted_epoch = promised, adopted
    stage.observer.disk_changed(3, ())
    assert stage.broken() == ["I2"]


def test_a_log_in_an_epoch_that_was_never_promised_is_detected(stage: Stage) -> None:
    stage.disks[3].log.append(segment(make(2, 1)))
    stage.observer.disk_changed(3, ())
    assert stage.broken() == ["I2"]


def test_two_txns_with_the_same_zxid_are_detected(stage: Stage) -> None:
    stage.propose(ONE, TWO)
    stage.log(ONE, on=(3,))
    stage.log(FORK, on=(3,))
    assert stage.broken() == ["I3"]


def test_a_leader_that_lacks_a_committed_segment_is_detected(stage: Stage) -> None:
    stage.propose(ONE)
    stage.log(ONE, on=(1, 2))
    stage.apply(ONE)
    for server_id in (2, 3):
        stage.disks[server_id].promised_epoch = stage.disks[server_id].adopted_epoch = 2
    stage.observer.led(3, 2)
    assert stage.broken() == ["I4"]


def test_servers_that_apply_different_segments_are_detected(stage: Stage) -> None:
    stage.propose(ONE, TWO)
    stage.log(ONE, TWO)
    stage.apply(ONE, TWO)
    stage.apply(ONE, FORK, on=(2,))
    assert stage.broken() == ["I5"]


def test_a_server_that_skips_a_segment_is_detected(stage: Stage) -> None:
    stage.propose(ONE, TWO)
    stage.log(ONE, TWO)
    stage.apply(ONE, TWO)
    stage.apply(TWO, on=(2,))
    assert "I5" in stage.broken()


def test_applying_a_segment_that_was_never_proposed_is_detected(stage: Stage) -> None:
    for disk in stage.disks.values():
        disk.log.append(ONE)
    stage.apply(ONE)
    assert stage.broken() == ["I6"]


def test_a_gap_within_an_epoch_is_detected(stage: Stage) -> None:
    stage.propose(ONE, SKIPPED)
    assert stage.broken() == ["I8"]
    stage.log(ONE, SKIPPED)
    stage.apply(ONE, SKIPPED)
    assert stage.broken() == ["I8", "I8"]


def test_a_lower_epoch_after_a_higher_one_is_detected(stage: Stage) -> None:
    higher = segment(make(2, 1))
    # zkstore's own code would never build this segment.
    lower = replace(ONE, prev_zxid=higher.last_zxid, prev_crc=higher.crc)
    for disk in stage.disks.values():
        disk.log.append(higher)
        disk.log.append(lower)
    stage.apply(higher, lower)
    assert "I9" in stage.broken()


@pytest.mark.parametrize(
    ("message", "invariant"),
    [
        (Ack(messages.ACK, make(1, 9)), "I11"),
        (Position(messages.POSITION, make(1, 9), 3), "I11"),
        (EpochAck(messages.EPOCH_ACK, epoch=1, adopted_epoch=1, last_zxid=make(1, 9), last_crc=3), "I11"),
        (EpochAck(messages.EPOCH_ACK, epoch=1, adopted_epoch=0, last_zxid=0, last_crc=0), "I11"),
        (EpochAck(messages.EPOCH_ACK, epoch=2, adopted_epoch=1, last_zxid=0, last_crc=0), "R2"),
        (NewEpoch(messages.NEW_EPOCH, 2, b"e" * 16), "R2"),
        (NewLeaderAck(messages.NEW_LEADER_ACK, 2), "I12"),
        (vote_for_itself(3, adopted_epoch=1, last_zxid=make(1, 9)), "R6"),
        (vote_for_itself(3, adopted_epoch=2, last_zxid=0), "R6"),
    ],
)
def test_a_message_that_claims_more_than_is_on_disk_is_detected(
    stage: Stage, message: LinkMessage | Vote, invariant: str
) -> None:
    stage.observer.sent(3, message)
    assert stage.broken() == [invariant]


def test_a_lost_learner_may_precede_its_disk_only_with_replies_that_do_not_count(stage: Stage) -> None:
    stage.observer.sent(3, messages.Join(messages.JOIN, messages.VERSION, 3, b"", 1, 0, messages.LOST))
    stage.observer.sent(3, EpochAck(messages.EPOCH_ACK, epoch=2, adopted_epoch=-1, last_zxid=make(1, 9), last_crc=3))
    stage.observer.sent(3, NewLeaderAck(messages.NEW_LEADER_ACK, 2))
    assert stage.broken() == []
    stage.observer.sent(3, EpochAck(messages.EPOCH_ACK, epoch=1, adopted_epoch=1, last_zxid=make(1, 9), last_crc=3))
    assert stage.broken() == ["I11"]


def test_an_epoch_that_is_acknowledged_twice_is_detected(stage: Stage) -> None:
    reply = EpochAck(messages.EPOCH_ACK, epoch=1, adopted_epoch=1, last_zxid=0, last_crc=0)
    stage.observer.sent(3, reply)
    stage.observer.sent(3, reply._replace(adopted_epoch=-1))
    assert stage.broken() == []
    stage.observer.sent(3, reply)
    assert stage.broken() == ["I1"]


def test_a_vote_with_an_epoch_that_was_not_adopted_is_detected(stage: Stage) -> None:
    stage.disks[3].promised_epoch = 2
    stage.disks[3].log.append(segment(make(2, 1)))
    stage.observer.sent(3, vote_for_itself(3, adopted_epoch=1, last_zxid=make(2, 1)))
    assert stage.broken() == ["R3"]


def test_following_or_proposing_without_a_leader_is_detected(stage: Stage) -> None:
    stage.observer.followed(2, 1, 3)
    stage.propose(ONE, server_id=2)
    assert stage.broken() == ["I13", "I13"]


def test_truncating_a_committed_segment_is_detected(stage: Stage) -> None:
    stage.propose(ONE, TWO)
    stage.log(ONE, TWO)
    stage.apply(ONE)
    stage.observer.disk_changed(3, stage.disks[3].log.cut(ONE.last_zxid))
    assert stage.broken() == []
    stage.observer.disk_changed(3, stage.disks[3].log.cut(0))
    assert stage.broken() == ["I14"]


def test_a_different_digest_is_detected(stage: Stage) -> None:
    stage.observer.digest(1, 5, 77)
    stage.observer.digest(2, 5, 78)
    assert stage.broken() == ["I15"]


def test_losing_an_acknowledged_segment_is_detected_at_startup(stage: Stage) -> None:
    stage.propose(ONE, TWO)
    stage.log(ONE, TWO)
    stage.observer.sent(3, Ack(messages.ACK, TWO.last_zxid))
    stage.disks[3].log.cut(ONE.last_zxid)
    stage.observer.booted(3, 0, 0)
    assert stage.broken() == ["I16"]


def test_a_state_that_was_never_committed_is_detected(stage: Stage) -> None:
    stage.observer.booted(3, make(1, 7), 1)
    stage.observer.installed(2, make(1, 7), 1)
    assert stage.broken() == ["I16", "I5"]


def test_a_commit_without_a_quorum_is_detected(stage: Stage) -> None:
    stage.propose(ONE)
    stage.log(ONE, on=(1,))
    stage.apply(ONE)
    assert stage.broken() == ["I18"]


def test_a_commit_that_counts_servers_without_the_epoch_is_detected(stage: Stage) -> None:
    stage.propose(ONE)
    stage.log(ONE)
    stage.disks[2].promised_epoch = stage.disks[2].adopted_epoch = 2
    stage.apply(ONE, on=(2,))
    assert stage.broken() == ["I18"]


def test_a_reconfiguration_needs_both_quorums(stage: Stage) -> None:
    stage.observer.proposed(1, ONE, members(1, 4, 5))
    stage.log(ONE, on=(1, 2))
    stage.apply(ONE)
    assert stage.broken() == ["I18"]
    assert stage.observer.config.voters == {1, 4, 5}


@pytest.mark.parametrize(
    ("is_edited", "pending", "voters"),
    [(True, (1, 2), {2, 3}), (False, (1, 2), {1, 2, 3}), (True, (2, 3, 4), {1, 2, 3})],
)
def test_a_leader_may_force_only_edited_lines_that_lack_a_quorum(
    stage: Stage, is_edited: bool, pending: tuple[int, ...], voters: set[int]
) -> None:
    lines = members(2, 3)
    if is_edited:
        stage.observer.edited_voters.add(lines.voters)
    stage.observer.proposed(1, ONE, members(*pending))
    stage.observer.accept_forced_lines(lines, ONE.last_zxid)
    assert stage.observer.config.voters == voters


def test_showing_clients_an_uncommitted_write_is_detected(stage: Stage) -> None:
    stage.observer.acknowledged(1, make(1, 1))
    assert stage.broken() == ["I4"]


def test_a_deposed_leader_that_is_confirmed_is_detected(stage: Stage) -> None:
    stage.propose(ONE)
    stage.log(ONE)
    stage.apply(ONE, on=(2,))
    stage.observer.acknowledged(2, ONE.last_zxid)
    stage.observer.confirm_requested(1, 1, 5)
    stage.observer.confirmed(1, 1, 5)
    assert stage.broken() == ["R17"]


def test_a_learners_sync_must_cover_what_clients_had_seen_before_its_request_and_no_more(stage: Stage) -> None:
    stage.propose(ONE)
    stage.log(ONE)
    stage.apply(ONE, on=(2,))
    stage.observer.sync_requested(3, -1, 1)
    stage.observer.acknowledged(2, ONE.last_zxid)
    stage.observer.sync_requested(3, -1, 2)
    stage.observer.sync_requested(3, -1, 3)
    stage.observer.synced(3, -1, 1, 0)
    stage.observer.synced(3, -1, 2, ONE.last_zxid)
    assert stage.broken() == []
    stage.observer.synced(3, -1, 3, 0)
    assert stage.broken() == ["R17"]


def test_pending_confirmations_are_discarded_when_a_role_ends(stage: Stage) -> None:
    stage.observer.confirm_requested(1, 1, 5)
    stage.observer.discard_confirms(1)
    stage.observer.confirmed(1, 1, 5)
    assert stage.observer.counts["R17"] == 0


def test_a_violation_names_its_invariant_and_location(stage: Stage) -> None:
    stage.observer.violate("I3", 2, 0x100000001, "something")
    assert str(stage.observer.violations[0]) == f"I3 at server 2, zxid 0x100000001: something [{INVARIANTS['I3']}]"
    for _ in range(100):
        stage.observer.violate("reads", 0, 0, "a client's view")
    assert len(stage.observer.violations) == 20
    assert str(stage.observer.violations[-1]).startswith("reads: a client's view [a read equals")


def test_a_standalone_server_needs_no_epochs() -> None:
    observer = InvariantChecker(members(1))
    disk = FakeDisk()
    observer.watch(1, disk)
    observer.booted(1, 0, 0)
    observer.led(1, 0)
    first = segment(1)
    add: Callable[[Segment], None] = disk.log.append
    observer.proposed(1, first, None)
    add(first)
    observer.appended(1, first)
    observer.disk_changed(1, ())
    observer.applied(1, first)
    assert observer.violations == []
