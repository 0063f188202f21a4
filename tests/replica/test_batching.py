"""When a leader proposes its open writes."""

import pytest

from tests.replica.ensemble import Ensemble
from tools.harness.turns import SteppingClock
from zkstore.consensus.effects import Append, Send
from zkstore.consensus.settings import LATE_DISK_MS
from zkstore.model.txns import ERROR, ErrorTxn
from zkstore.protocol.messages import ACK, Ack, Ping, Propose
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.batching import Batching
from zkstore.replica.proposal import Proposal

MS = 1_000_000


class Leader:
    """The leader of three servers. The test plays its disk and its followers, and moves the clock of its batches."""

    def __init__(self) -> None:
        ensemble = Ensemble(1, 2, 3)
        ensemble.settle()
        node = ensemble.leader()
        self.member, self.replica, self.queue = node.member, node.replica, node.leading.queue
        self.clock = SteppingClock(0)
        self.sealed: list[int] = []
        self.sent: list[Send] = []
        self.carried_out = 0
        self._unstored: list[Append] = []
        self.batching = Batching(self.member, self.carry_out, self.clock)

    def ask(self, count: int, after_ns: int = 0) -> None:
        self.clock.now_ns += after_ns
        for _ in range(count):
            self.queue.propose(Proposal(ErrorTxn(ERROR, 0, 0, 0, 0), None, 0, Opcode.CHECK, self.replica.now_ms))
        self.batching.gather()

    def carry_out(self) -> None:
        self.carried_out += 1
        for effect in self.member.effects:
            if isinstance(effect, Append):
                self._unstored.append(effect)
                self.sealed.append(effect.segment.last_zxid - effect.segment.first_zxid + 1)
            elif isinstance(effect, Send):
                self.sent.append(effect)
        self.member.effects.clear()

    def pass_ms(self, duration_ms: int) -> None:
        """Move the clock by which consensus measures the disk."""
        self.member.peer.set_time(self.member.peer.state.running_ms + duration_ms)

    def store(self) -> None:
        while self._unstored:
            self.member.on_disk_done(self._unstored.pop(0))

    def answer(self) -> None:
        self.store()
        link = next(sent.link for sent in self.sent if isinstance(sent.message, Propose))
        self.member.on_message(link, Ack(ACK, self.member.peer.state.logged_zxid))
        assert not self.replica.pending_count


@pytest.fixture
def leader() -> Leader:
    return Leader()


@pytest.mark.parametrize("awaited", ["pending_count", "size_bytes"])
def test_a_server_waits_longer_for_a_commit_than_for_clients(leader: Leader, awaited: str) -> None:
    idle_s = leader.batching.before_wait()
    setattr(leader.replica.window if awaited == "size_bytes" else leader.replica, awaited, 1)
    assert leader.batching.before_wait() > idle_s


def test_what_was_queued_for_a_peer_is_sent_before_the_server_waits(leader: Leader) -> None:
    leader.batching.before_wait()
    assert leader.carried_out == 1


def test_a_lone_writer_waits_for_nobody(leader: Leader) -> None:
    for _ in range(3):
        leader.ask(1)
        leader.answer()
    assert leader.sealed == [1, 1, 1]
    assert not leader.batching.is_waiting


def test_no_write_waits_for_the_round_trip_of_another(leader: Leader) -> None:
    for _ in range(300):
        leader.ask(1, 2 * MS)
        leader.store()
    assert leader.sealed == [1] * 300


def test_writes_that_come_during_a_sync_share_the_next(leader: Leader) -> None:
    for _ in range(8):
        leader.ask(1, MS)
    assert leader.sealed == [1]
    assert leader.carried_out == 8, "what is for others does not wait"
    leader.store()
    leader.ask(0)
    assert leader.sealed == [1, 7]


def test_the_followers_get_a_moment_for_each_segment(leader: Leader) -> None:
    for _ in range(3):
        leader.ask(1)
        leader.store()
    assert leader.batching.before_wait() > 0
    assert leader.batching.is_waiting
    leader.ask(0, 2 * MS)
    assert leader.sealed == [1, 2]


def test_a_late_disk_of_the_leader_is_not_awaited(leader: Leader) -> None:
    leader.ask(1)
    leader.ask(1, LATE_DISK_MS * MS)
    leader.ask(1, 2 * MS)
    assert leader.sealed == [1, 1, 1]


@pytest.mark.parametrize("heavy", ["a job", "a full window", "a held pipeline", "long writes"])
def test_beside_heavy_work_a_batch_waits_neither_for_the_disk_nor_for_clients(leader: Leader, heavy: str) -> None:
    window = leader.replica.window
    if heavy == "a job":
        leader.replica.turns.start(iter([None]))
    window.work_ns = (window.work_ns_max + 1) * (heavy == "a full window")
    window.holds_pipeline = heavy == "a held pipeline"
    window.size_bytes = (1 << 20) * (heavy == "long writes")
    leader.ask(8)
    leader.ask(2, 2 * MS)
    leader.answer()
    window.holds_pipeline = heavy == "a held pipeline"  # A commit releases the pipeline, which then fills again.
    leader.ask(1)
    assert leader.sealed == [8, 2, 1]


def test_a_small_batch_is_sealed_although_reads_keep_the_loop_busy(leader: Leader) -> None:
    leader.ask(8)
    leader.answer()
    leader.ask(1)
    assert leader.sealed == [8]
    leader.ask(0, 2 * MS)
    assert leader.sealed == [8, 1]


def test_two_groups_of_clients_that_take_turns_at_the_disk_become_one(leader: Leader) -> None:
    leader.ask(2)
    leader.ask(3)
    leader.answer()
    leader.ask(0)
    assert leader.batching.before_wait() == 0.0
    leader.ask(2)
    assert leader.sealed == [2, 5]


@pytest.mark.parametrize(
    ("disk_ms", "size_bytes", "sealed"),
    [(0, 500_000, [2, 3]), (8, 500_000, [2, 5]), (8, 5_000_000, [2, 3]), (9_000, 5_000_000, [2, 3])],
)
def test_clients_with_large_values_share_a_sync_that_takes_longer_than_their_bytes(
    leader: Leader, disk_ms: int, size_bytes: int, sealed: list[int]
) -> None:
    leader.replica.window.size_bytes = size_bytes
    leader.ask(2)
    leader.pass_ms(disk_ms)
    leader.ask(3, 2 * MS)
    leader.answer()
    leader.ask(2)
    assert leader.sealed[:2] == sealed


def test_a_batch_is_awaited_only_while_its_requests_keep_coming(leader: Leader) -> None:
    leader.ask(10)
    leader.answer()
    for _ in range(6):
        leader.ask(1)
        assert leader.batching.before_wait() == 0.0
        leader.clock.now_ns += 40_000
        assert leader.batching.before_wait() == 0.0
    leader.clock.now_ns += MS // 4
    assert leader.batching.before_wait() > 0
    assert leader.sealed == [10, 6]


def test_a_leader_that_cannot_propose_goes_to_sleep(leader: Leader) -> None:
    leader.ask(1)
    leader.store()
    leader.member.hand_over()
    leader.ask(1, 2 * MS)
    assert leader.batching.before_wait() > 0
    assert not leader.batching.is_waiting
    assert leader.sealed == [1]


def test_a_leader_stays_awake_for_a_check_that_it_has_yet_to_send(leader: Leader) -> None:
    for _ in range(2):  # The second check waits, because the first one's Ping is from this millisecond.
        leader.member.confirm_leadership()
    assert leader.batching.before_wait() == 0.001
    assert leader.batching.is_waiting
    leader.pass_ms(1)
    leader.batching.before_wait()
    assert not leader.batching.is_waiting
    assert [type(sent.message) for sent in leader.sent] == [Ping] * 4, "two for each follower"
