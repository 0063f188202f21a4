"""What a leader does about a server whose history is ahead of its own, or has forked from it."""

import pytest

from tests.consensus.leading.learners import EMPTY_LINEAGE, Elected
from tests.consensus.script import kinds
from zkstore.consensus import effects as fx
from zkstore.consensus.forks import EPOCH_GAP_MAX, NO_WRITES, Fork, ForkedPeer, ForkKind
from zkstore.protocol import messages as m

E1 = 1 << 32
WRITES = m.Writes(found=3, unread=0, since_ms=1)
LED = EMPTY_LINEAGE._replace(has_leader=True)
AHEAD = EMPTY_LINEAGE._replace(promised_epoch=2, has_leader=False)
FORCING = ForkedPeer(Fork(ForkKind.FORCED, is_here=False), LED, 0, ours=WRITES, theirs=WRITES)
OMITTED = ForkedPeer(Fork(ForkKind.FORCED, is_here=True), AHEAD, 0, ours=WRITES, theirs=NO_WRITES)


def confront(script: Elected, peer: ForkedPeer) -> Elected:
    script.core.forked.has_leader = True
    script.core.forked.by_id[3] = peer
    script.role.outlive(3, peer.lineage or EMPTY_LINEAGE)
    return script


@pytest.mark.parametrize(("epoch", "zxid", "is_later"), [(1, E1 + 1, False), (2, E1 + 1, True), (1, E1 + 2, True)])
def test_an_established_leader_refuses_a_later_history_and_proposes_a_no_op(
    epoch: int, zxid: int, is_later: bool
) -> None:
    script = Elected().lead(2)
    script.write(2)
    replies = script.join_as(3, promised_epoch=epoch, lineage=m.Lineage((), zxid, zxid, epoch, epoch, 0))
    assert kinds(replies) == ["Refusal" if is_later else "NewEpoch"]
    assert bool(script.all(fx.ProposeNoop)) == is_later and script.core.leaving is None


@pytest.mark.parametrize(
    ("peer", "proposes"),
    [
        (FORCING, True),
        (FORCING._replace(ours=None), False),
        (FORCING._replace(theirs=None), False),
        (FORCING._replace(ours=NO_WRITES), False),
        (FORCING._replace(lineage=LED._replace(is_waiting=True)), False),
        (FORCING._replace(lineage=None), False),
    ],
)
def test_an_omitted_leader_proves_its_quorum_while_both_sides_serve_and_have_counted_their_writes(
    peer: ForkedPeer, proposes: bool
) -> None:
    assert bool(confront(Elected().lead(2), peer).all(fx.ProposeNoop)) == proposes


@pytest.mark.parametrize("peer", [FORCING, OMITTED])
def test_a_leader_does_nothing_about_a_fork_before_its_epoch_is_established(peer: ForkedPeer) -> None:
    script = confront(Elected().begin().syncing(2), peer)
    assert script.take() == [] and script.core.leaving is None


@pytest.mark.parametrize(
    ("promised", "last_zxid", "next_epoch"),
    [
        (1, E1 + 1, None),
        (1, E1 + 2, 2),
        (2, 0, 3),
        (EPOCH_GAP_MAX + 1, 0, EPOCH_GAP_MAX + 2),
        (EPOCH_GAP_MAX + 2, 0, None),
    ],
)
def test_forced_members_overtake_the_epoch_and_zxid_of_an_omitted_server_unless_that_would_use_up_epochs(
    promised: int, last_zxid: int, next_epoch: int | None
) -> None:
    script = Elected().lead(2)
    script.write(2)
    confront(script, OMITTED._replace(lineage=AHEAD._replace(promised_epoch=promised, last_zxid=last_zxid)))
    if next_epoch is None:
        assert script.core.leaving is None
    else:
        assert script.core.leaving == f"server 3 has gone on to epoch {promised}, without any write"
        assert script.lead(2).role.epoch == next_epoch


@pytest.mark.parametrize(
    "peer",
    [
        OMITTED._replace(theirs=WRITES),
        OMITTED._replace(theirs=None),
        OMITTED._replace(lineage=AHEAD._replace(has_leader=True)),
        OMITTED._replace(fork=Fork(ForkKind.DIVERGED)),
    ],
)
def test_a_forked_server_that_could_not_rejoin_causes_no_election(peer: ForkedPeer) -> None:
    assert confront(Elected().lead(2), peer).core.leaving is None


def test_a_leader_in_discovery_leaves_it_to_the_promises_to_compare_histories() -> None:
    script = Elected().begin()
    assert script.join_as(2, promised_epoch=1, lineage=m.Lineage((), E1 + 1, E1 + 1, 1, 1, 0)) == []
    assert script.all(fx.Promise) == [fx.Promise(2)]
