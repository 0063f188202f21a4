"""A protocol violation between servers closes a link or stops one server, and harms no other."""

from tests.replica.client import Client
from tests.replica.ensemble import Ensemble
from zkstore.consensus.effects import CloseLink
from zkstore.protocol import segment
from zkstore.protocol.messages import FORWARD, PROPOSE, SYNCED, Forward, Propose, Synced
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.learning import LearnerRole


def test_a_server_whose_tree_differs_stops_and_says_where(ensemble: Ensemble) -> None:
    follower, client = ensemble.followers()[0], ensemble.leader().client()
    there = follower.client()
    client.create(b"/a")
    good = follower.tree.zxid
    follower.tree.touched[b"/a"] = follower.tree.records[b"/a"]
    follower.tree.records[b"/a"] += b"rot"
    client.create(b"/b")
    client.create(b"/c")
    client.create(b"/d")
    (stop,) = follower.stops
    assert stop.invariant == "I15"
    assert stop.zxid > good
    assert follower.member.is_stopped
    assert there.is_ended
    assert "no sessions are served: this server stops" in refusal(follower.raw_client())
    client.create(b"/e")
    assert b"/e" not in follower.tree.records
    assert ensemble.followers()[1].tree.digest == ensemble.leader().tree.digest


def refusal(anonymous: Client) -> str:
    anonymous.send_connect()
    assert anonymous.is_ended
    return anonymous.connection.end_reason or ""


def test_a_learner_that_sends_an_invalid_message_is_disconnected(ensemble: Ensemble) -> None:
    leader = ensemble.leader()
    client = ensemble.followers()[0].client()
    for message in (
        Forward(FORWARD, 1, client.session_id, 1, Opcode.GET_DATA, b"", ()),
        Forward(FORWARD, 1, 77, 1, Opcode.CREATE_SESSION, b"short", ()),
    ):
        link = next(one.link for one in leader.peer.state.learners())
        leader.story.clear()
        leader.call("on_message", link, message)
        assert [effect.link for effect in leader.story if isinstance(effect, CloseLink)] == [link]
        ensemble.pass_time(1_000)
    ensemble.check()


def test_a_leader_that_sends_an_unsolicited_reply_is_disconnected(ensemble: Ensemble) -> None:
    follower = ensemble.followers()[0]
    client = follower.client()
    role = follower.replica.role
    assert isinstance(role, LearnerRole)
    follower.call("on_message", role.link, Synced(SYNCED, 99, 1))
    assert not follower.replica.role.is_serving and (follower.server_id, role.link) not in ensemble.ends
    ensemble.pass_time(1_000)
    assert client.sync().code == 0
    ensemble.check()


def test_a_claim_for_an_unknown_request_stops_a_server(ensemble: Ensemble) -> None:
    leader, follower = ensemble.leader(), ensemble.followers()[0]
    client = leader.client()
    client.send.create(b"/a")
    segment_ = leader.leading.next_segment()
    assert segment_ is not None
    role = follower.replica.role
    assert isinstance(role, LearnerRole)
    claims = ((0, 7, 0, b""),)
    follower.call("on_message", role.link, Propose(PROPOSE, segment_.data, follower.tree.zxid, claims))
    (stop,) = follower.stops
    assert stop.invariant == "I19"


def test_a_segment_that_cannot_be_understood_stops_a_server(ensemble: Ensemble) -> None:
    follower = ensemble.followers()[0]
    role = follower.replica.role
    assert isinstance(role, LearnerRole)
    strange = segment.encode(
        [(99, 0, 0, 0)],  # type: ignore[list-item]
        prev_zxid=follower.tree.zxid,
        first_zxid=follower.tree.zxid + 1,
        digest_zxid=0,
        digest=0,
        prev_crc=follower.replica.applied_crc,
    )
    follower.call("on_message", role.link, Propose(PROPOSE, strange.data, follower.tree.zxid, ()))
    (stop,) = follower.stops
    assert stop.invariant == "I6"


def test_a_stalled_server_does_not_expire_sessions_for_the_stall(ensemble: Ensemble) -> None:
    leader = ensemble.leader()
    client = leader.client(timeout_ms=4_000)
    ensemble.now_ms += 8_000
    leader.call("tick")
    ensemble.settle()
    assert "the server stood still for 8000 ms; sessions get this much longer" in leader.replica.notices
    assert client.session_id in leader.tree.sessions
    assert client.reconnect().exists(b"/").code == 0
