"""What clients see while a follower has committed more than its leader."""

import pytest

from tests.replica.ensemble import Ensemble
from zkstore.consensus.effects import Send
from zkstore.protocol.messages import ACK, Ack
from zkstore.protocol.versions import DEFAULT_SUPPORT


@pytest.fixture
def ensemble() -> Ensemble:
    """An ensemble whose followers have joined as servers that take LeaderAcks."""
    ensemble = Ensemble(1, 2, 3)
    for node in ensemble.nodes.values():
        node.peer.set_abilities(dict.fromkeys(ensemble.nodes, DEFAULT_SUPPORT))
    ensemble.isolate(ensemble.leader().server_id)
    ensemble.heal()
    ensemble.pass_time(5_000)
    return ensemble


def test_a_follower_replies_although_no_ack_reaches_the_leader(ensemble: Ensemble) -> None:
    client = ensemble.followers()[0].client()
    ensemble.held += [Ack]
    assert client.create(b"/a", b"x").code == 0
    assert b"/a" not in ensemble.leader().tree.records


def test_a_sync_at_the_leader_waits_for_what_a_follower_has_committed(ensemble: Ensemble) -> None:
    writer, reader = ensemble.followers()[0].client(), ensemble.leader().client()
    ensemble.held += [Ack]
    writer.create(b"/a", b"x")
    reader.send.sync(b"/a")
    reader.send.exists(b"/a")
    ensemble.settle()
    assert reader.replies() == []
    ensemble.held.clear()
    writer.create(b"/b", b"x")
    assert [reply.code for reply in reader.replies()] == [0, 0]


def test_what_only_a_follower_has_committed_survives_its_crash_and_the_leaders(ensemble: Ensemble) -> None:
    leader, (ahead, behind) = ensemble.leader(), ensemble.followers()
    client = ahead.client()
    ensemble.cut(leader.server_id, behind.server_id)
    ensemble.held += [Ack]
    assert client.create(b"/a", b"x").code == 0
    ensemble.crash(ahead.server_id)
    ensemble.crash(leader.server_id)
    ensemble.held.clear()
    ensemble.heal()
    leader.boot()
    ensemble.pass_time(15_000)
    assert b"/a" in leader.tree.records and b"/a" in behind.tree.records


def test_segments_that_reach_the_disk_together_share_one_ack(ensemble: Ensemble) -> None:
    follower, client = ensemble.followers()[0], ensemble.leader().client()
    follower.is_slow = True
    client.create(b"/a", b"x")
    client.create(b"/b", b"x")
    assert len(follower.pending_disk) == 2
    for effect in follower.pending_disk:
        follower.disk.carry_out(effect)
        follower.member.on_disk_done(effect)
    sent = [effect.message for effect in follower.member.effects if isinstance(effect, Send)]
    assert sent == [Ack(ACK, follower.disk.end[0])]


def test_a_follower_acknowledges_before_it_applies(ensemble: Ensemble) -> None:
    follower, client, seen = ensemble.followers()[0], ensemble.leader().client(), []
    for each in ensemble.followers():
        each.is_slow = True
    client.send.create(b"/a", b"x")
    ensemble.settle()
    follower.member.send_now = lambda effect: seen.append((effect.message, b"/a" in follower.tree.records))
    (effect,) = follower.pending_disk
    follower.disk.carry_out(effect)
    follower.member.on_disk_done(effect)
    assert seen == [(Ack(ACK, follower.disk.end[0]), False)]
    assert b"/a" in follower.tree.records and not follower.member.effects
