"""What a server remembers of a forked peer, what it tells that peer, and when it stops serving for it."""

import pytest

from tests.consensus.harness import Disk, a_segment, make_chain
from tests.consensus.lineages import AHEAD, EMPTY, FORCED, FOUNDED, MEMBER, RESTORED
from tests.consensus.script import Script
from zkstore.consensus.forks import EPOCH_GAP_MAX, MEMORY_MS, NO_WRITES, Fork, ForkedPeer, ForkedPeers, ForkKind
from zkstore.model.txns import DELETE, DeleteTxn
from zkstore.model.zxid import make
from zkstore.protocol.messages import Lineage, Writes

ONE_WRITE = Writes(found=1, unread=0, since_ms=0)
SURVIVOR = ForkedPeer(Fork(ForkKind.FORCED), FORCED, 0, make(1, 9), ours=NO_WRITES, theirs=ONE_WRITE)
STRANGER = ForkedPeer(Fork(ForkKind.FOREIGN), FORCED, 0, theirs=NO_WRITES)


def knowing(peer: ForkedPeer) -> ForkedPeers:
    peers = ForkedPeers()
    peers.by_id[3] = peer
    return peers


@pytest.mark.parametrize(
    ("changes", "has_other_data", "serves_other_history", "empty_epoch"),
    [
        ({}, False, True, 2),
        ({"theirs": None}, False, True, 2),
        ({"theirs": ONE_WRITE}, True, True, 0),
        ({"shared_zxid": 5}, False, False, 0),
        ({"shared_zxid": 5, "theirs": ONE_WRITE}, False, False, 0),
        ({"shared_zxid": 5, "lineage": RESTORED}, True, False, 0),
        ({"lineage": RESTORED}, False, False, 0),
        ({"lineage": None}, False, False, 0),
        ({"lineage": None, "theirs": ONE_WRITE}, False, False, 0),
    ],
)
def test_a_peers_data_leader_and_epoch_matter_only_if_no_txn_is_proved_shared(
    changes: dict[str, object], has_other_data: bool, serves_other_history: bool, empty_epoch: int
) -> None:
    peer = STRANGER._replace(**changes)
    assert (peer.has_other_data, peer.serves_other_history) == (has_other_data, serves_other_history)
    assert peer.empty_epoch == empty_epoch


@pytest.mark.parametrize(
    ("changes", "with_leader", "without_leader"),
    [
        ({}, True, True),
        ({"fork": Fork(ForkKind.DIVERGED)}, False, False),
        ({"lineage": None}, False, False),
        ({"lineage": FORCED._replace(is_waiting=True)}, False, False),
        ({"ours": None}, False, True),
        ({"theirs": None}, False, True),
        ({"theirs": None, "fork": Fork(ForkKind.FORCED, is_here=True)}, False, False),
    ],
)
def test_a_server_waits_only_for_a_forced_side_that_serves_and_with_a_leader_only_after_the_count(
    changes: dict[str, object], with_leader: bool, without_leader: bool
) -> None:
    peers = knowing(SURVIVOR._replace(**changes))
    assert peers.must_wait is without_leader
    peers.has_leader = True
    assert peers.must_wait is with_leader
    peers.follows = True
    assert not peers.must_wait, "its leader decides"


@pytest.mark.parametrize(
    ("changes", "is_waiting"),
    [({}, True), ({"ours": None}, False), ({"theirs": None}, False), ({"theirs": NO_WRITES}, False)],
)
def test_a_server_says_that_it_waits_only_once_both_counts_have_decided_it(changes, is_waiting: bool) -> None:
    peers = knowing(SURVIVOR._replace(**changes))
    assert peers.addressed(MEMBER, 3).is_waiting is is_waiting
    assert peers.addressed(MEMBER, 2) == MEMBER


@pytest.mark.parametrize(("theirs", "stays"), [(ONE_WRITE, True), (NO_WRITES, False), (None, False)])
def test_a_silent_peer_is_forgotten_unless_its_writes_make_this_server_wait(theirs: Writes | None, stays: bool) -> None:
    peers = knowing(SURVIVOR._replace(theirs=theirs))
    peers.expire(MEMORY_MS - 1)
    assert 3 in peers.by_id
    peers.expire(MEMORY_MS)
    assert (3 in peers.by_id) is stays


@pytest.mark.parametrize(
    ("other", "kinds"),
    [(MEMBER, [ForkKind.DIVERGED]), (EMPTY, []), (RESTORED._replace(adopted_epoch=1_001), [ForkKind.RESTORED])],
)
def test_a_leader_that_would_discard_commits_stays_forked_until_it_is_empty(other: Lineage, kinds) -> None:
    peers = ForkedPeers()
    peers.add_diverged(3, 0)
    peers.compare(3, MEMBER, other, 0, leads=True)
    assert [peer.fork.kind for peer in peers.by_id.values()] == kinds


def test_a_fork_ends_when_the_peer_shows_our_history() -> None:
    peers = knowing(SURVIVOR)
    peers.compare(3, MEMBER, AHEAD, 0, leads=False)
    assert not peers.by_id


@pytest.mark.parametrize(("shared_zxid", "theirs"), [(make(1, 9), ONE_WRITE), (make(1, 8), None)])
def test_a_peers_count_holds_while_the_logs_part_at_the_same_zxid(shared_zxid: int, theirs: Writes | None) -> None:
    peers = knowing(SURVIVOR._replace(shared_zxid=shared_zxid))
    peers.compare(3, AHEAD, FORCED, 0, leads=True)
    assert peers.by_id[3].theirs == theirs


def test_a_peer_has_proved_its_quorum_from_its_first_commit_as_a_leader_until_it_waits() -> None:
    peers = ForkedPeers()
    for counter, leads, is_waiting, is_committing in (
        (10, True, False, False),
        (11, False, False, False),
        (12, True, False, True),
        (12, False, False, True),
        (12, False, True, False),
    ):
        other = MEMBER._replace(last_zxid=make(1, counter), committed_zxid=make(1, counter), is_waiting=is_waiting)
        peers.compare(3, FORCED, other, 0, leads=leads)
        assert peers.by_id[3].is_committing is is_committing


@pytest.mark.parametrize(
    ("other", "purged_zxid", "all_writes"), [(RESTORED, 0, NO_WRITES), (RESTORED, make(1, 1), None), (FORCED, 0, None)]
)
def test_the_whole_log_is_counted_only_if_it_is_there_and_a_peer_has_other_data(other, purged_zxid, all_writes) -> None:
    disk, peers = Disk(), knowing(SURVIVOR._replace(lineage=other))
    disk.segments = make_chain(*range(make(1, 1), MEMBER.last_zxid + 1))
    disk.purge(purged_zxid)
    peers.count(disk, MEMBER, MEMBER.last_zxid)
    assert peers.all_writes == all_writes


@pytest.mark.parametrize(
    ("gap", "is_emptied", "is_overtaken"),
    [(5, True, True), (5, False, False), (EPOCH_GAP_MAX, True, True), (EPOCH_GAP_MAX + 1, True, False)],
)
def test_the_epoch_of_a_peer_that_has_given_way_is_overtaken_unless_it_is_implausible(
    gap: int, is_emptied: bool, is_overtaken: bool
) -> None:
    core = Script(*make_chain(make(1, 1)), promised=1, adopted=1, committed=make(1, 1)).core
    other = MEMBER._replace(starts=(FOUNDED._replace(time_ms=7),), promised_epoch=1 + gap)
    assert core.is_forked_from(3, other)
    assert core.is_forked_from(3, EMPTY if is_emptied else other) is not is_emptied
    assert core.highest_promise == (1 + gap if is_overtaken else 0)


def test_the_whole_log_is_read_only_until_a_write_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    disk, peers = Disk(), knowing(SURVIVOR._replace(lineage=RESTORED))
    disk.segments = make_chain(make(1, 1))
    peers.count(disk, MEMBER, disk.end.zxid)
    assert peers.all_writes.found == 0
    for counter in (2, 3):
        disk.segments.append(a_segment(disk.end, make(1, counter), DeleteTxn(DELETE, 7, 1, 1, b"/a")))
        peers.count(disk, MEMBER, disk.end.zxid)
        assert peers.all_writes.found == 1
        monkeypatch.setattr(disk, "read", lambda *arguments: pytest.fail("the log is read again"))
