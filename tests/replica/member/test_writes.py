"""Consistency of writes and reads through any server of an ensemble."""

from functools import partial

import pytest

from tests.replica.client import Client, Ops, Reply, WatchEvent
from tests.replica.ensemble import Ensemble
from tests.replica.world import World
from zkstore.model.acl import READ_ACL
from zkstore.protocol import jute
from zkstore.protocol.messages import Commit, Forward, Forwards, LeaderAck, LinkMessage, Ping, Synced, SyncRequest
from zkstore.protocol.opcodes import Opcode

NODE_EXISTS = -110


def names(client: Client, path: bytes) -> list[bytes]:
    return client.get_children(path).children


def test_a_write_through_any_server_is_seen_at_every_server(ensemble: Ensemble) -> None:
    clients = [node.client() for node in ensemble.nodes.values()]
    for number, client in enumerate(clients):
        assert client.create(b"/n%d" % number, b"x").code == 0
    for client in clients:
        assert names(client, b"/") == [b"n0", b"n1", b"n2", b"zookeeper"]
    ensemble.check()


def test_a_forwarded_write_is_answered_when_its_own_server_has_applied_it(ensemble: Ensemble) -> None:
    follower = ensemble.followers()[0]
    client = follower.client()
    ensemble.held += [Commit, LeaderAck, Ping]
    client.send.create(b"/a", b"x")
    ensemble.turn()
    assert b"/a" in ensemble.leader().tree.records
    assert b"/a" not in follower.tree.records
    assert client.replies() == []
    ensemble.held.clear()
    ensemble.settle()
    ensemble.pass_time(1_000)
    (reply,) = client.replies()
    assert (reply.code, reply.path, reply.zxid) == (0, b"/a", follower.tree.zxid)


def test_a_follower_sends_a_lone_reply_early_and_a_leader_tells_its_followers_first(ensemble: Ensemble) -> None:
    leader, follower = ensemble.leader(), ensemble.followers()[0]
    clients, early = [leader.client(), follower.client()], []
    for node in (leader, follower):
        node.replica.send_early = partial(early.append, node)
    for client, path in zip(clients, (b"/a", b"/b"), strict=True):
        leader.replica.ready.clear()
        follower.replica.ready.clear()
        assert client.create(path, b"").code == 0
        assert (follower in early) == (path == b"/b")
    assert leader not in early


def test_what_is_asked_at_once_is_forwarded_together_and_before_what_follows(ensemble: Ensemble) -> None:
    follower = ensemble.followers()[0]
    client, other = follower.client(), follower.client()
    ensemble.log.clear()
    for number in range(3):
        client.send.create(b"/%d" % number)
        other.send.create(b"/%d" % number)
    client.send.sync(b"/")
    client.send.create(b"/last")
    ensemble.settle()
    asked = [type(message) for sender, _, message in ensemble.log if sender == follower.server_id]
    assert [kind for kind in asked if kind in (Forward, Forwards, SyncRequest)] == [Forwards, SyncRequest, Forward]
    assert [reply.code for reply in client.replies()] == [0] * 5
    assert [reply.code for reply in other.replies()] == [NODE_EXISTS] * 3
    ensemble.check()


def test_the_replies_at_a_follower_are_those_of_a_standalone_server(ensemble: Ensemble) -> None:
    alone = World(server_id=1)
    clients = [ensemble.followers()[0].client(), ensemble.leader().client(), alone.client()]
    results: list[list[tuple[int, int]]] = []
    for number, client in enumerate(clients):
        root = b"/%d" % number
        replies = [client.create(root)]
        replies += script(client, root)
        results.append([(reply.code, len(reply.body) - reply.body.count(root)) for reply in replies])
    assert results[0] == results[2]
    assert results[1] == results[2]
    ensemble.check()


def script(client: Client, root: bytes) -> list[Reply]:
    """Writes of every kind, good and bad."""
    ops = Ops
    a, b, e = root + b"/a", root + b"/b", root + b"/e"
    return [
        client.create(a, b"1"),
        client.create(a, b"1"),
        client.create(a + b"/b/c"),
        client.create2(b, None),
        client.create(e, flags=1),
        client.create(e + b"/x"),
        client.create(root + b"/s", flags=2),
        client.create_ttl(root + b"/t", 1_000),
        client.create_ttl(root + b"/u", -1),
        client.create_container(root + b"/c", flags=3),
        client.set_data(a, b"2", 7),
        client.set_data(a, b"2", 0),
        client.set_data(b"nonsense", b"2"),
        client.set_acl(b, READ_ACL),
        client.set_acl(b, ()),
        client.set_data(b, b"2"),
        client.multi(),
        client.multi(ops.check(a, 1), ops.set_data(a, b"3"), ops.delete(a), ops.create(a, b"4")),
        client.multi(ops.create(root + b"/m"), ops.delete(root + b"/none"), ops.check(a)),
        client.multi(ops.create(root + b"/m"), ops.create(b"")),
        answered(client, Opcode.MULTI, b"\0\0\0"),
        answered(client, Opcode.SET_DATA, b"\0\0\0"),
        answered(client, Opcode.CREATE, b"\0\0\0\x01"),
        answered(client, Opcode.RECONFIG, jute.NULL * 3 + jute.int64(-1)),
        client.delete(a, 9),
        client.delete(a),
        client.delete(b),
        client.delete(root),
    ]


def answered(client: Client, opcode: int, body: bytes) -> Reply:
    client.request(opcode, body)
    client.world.run_disk()
    (reply,) = client.replies()
    return reply


def test_requests_of_one_connection_are_answered_in_order_and_see_their_own_writes(ensemble: Ensemble) -> None:
    for node in ensemble.nodes.values():
        client, root = node.client(), b"/%d" % node.server_id
        sent = [client.send.create(root, b"0")]
        for number in range(1, 20):
            sent.append(client.send.get_data(root))
            if number % 5 == 0:
                sent.append(client.send.sync(root))
            sent.append(client.send.set_data(root, b"%d" % number))
            sent.append(client.send.set_data(root, b"-", 99))
        sent.append(client.send.get_data(root))
        ensemble.settle()
        replies = client.replies()
        assert [reply.xid for reply in replies] == sent
        reads = [reply.data for reply in replies if len(reply.body) > 72]
        assert reads == [b"%d" % number for number in range(20)]
        zxids = [reply.zxid for reply in replies]
        assert zxids == sorted(zxids)
    ensemble.check()


def test_watches_at_a_follower_tell_of_writes_elsewhere_before_its_reads_show_them(ensemble: Ensemble) -> None:
    one, other = (node.client() for node in ensemble.followers())
    one.exists(b"/a", watch=True)
    other.create(b"/a", b"x")
    one.send.get_data(b"/a")
    ensemble.settle()
    first, second = one.take()
    assert isinstance(first, WatchEvent)
    assert (first.type, first.path) == (1, b"/a")
    assert isinstance(second, Reply)
    assert second.data == b"x"


def test_a_client_that_has_seen_more_than_a_server_must_look_for_another(ensemble: Ensemble) -> None:
    behind, client = ensemble.followers()[0], ensemble.leader().client()
    ensemble.held += [Commit, LeaderAck, Ping]
    seen = client.create(b"/a").zxid
    assert seen > behind.tree.zxid
    anonymous = behind.raw_client()
    anonymous.send_connect(session_id=client.session_id, password=client.password, last_zxid_seen=seen)
    assert anonymous.is_ended


@pytest.mark.parametrize("where", ["leader", "follower"])
def test_a_read_after_a_sync_sees_what_was_written_elsewhere(ensemble: Ensemble, where: str) -> None:
    node = ensemble.leader() if where == "leader" else ensemble.followers()[0]
    reader, writer = node.client(), ensemble.followers()[1].client()
    ensemble.held += [Commit, LeaderAck, Ping] if where == "follower" else []
    writer.send.create(b"/a", b"x")
    ensemble.turn()
    reader.send.sync(b"/a")
    reader.send.get_data(b"/a")
    ensemble.turn()
    if where == "follower":
        assert reader.replies() == []
    ensemble.held.clear()
    ensemble.settle()
    ensemble.pass_time(1_000)
    sync, read = reader.replies()
    assert (sync.code, sync.path) == (0, b"/a")
    assert read.data == b"x"


def test_a_deposed_leader_that_does_not_know_it_yet_answers_no_sync(ensemble: Ensemble) -> None:
    deposed = ensemble.leader()
    client = deposed.client()
    ensemble.isolate(deposed.server_id)
    client.send.sync(b"/")
    client.send.exists(b"/")
    ensemble.turn()
    assert client.replies() == []
    ensemble.pass_time(12_000)
    assert client.is_ended
    assert client.replies() == []


def test_a_sync_at_a_follower_of_three_takes_one_round_trip(ensemble: Ensemble) -> None:
    client = ensemble.followers()[0].client()
    ensemble.log.clear()
    client.send.sync(b"/")
    ensemble.turn()
    assert [reply.code for reply in client.replies()] == [0]
    assert [type(message) for _, _, message in ensemble.log if isinstance(message, LinkMessage)] == [
        SyncRequest,
        Synced,
    ]


@pytest.mark.parametrize(("voters", "observers"), [((1, 2, 3, 4, 5), ()), ((2, 3, 4), (1,))])
def test_a_learner_gets_no_sync_from_a_leader_with_which_it_is_no_quorum(
    voters: tuple[int, ...], observers: tuple[int, ...]
) -> None:
    ensemble = Ensemble(*voters, observers=observers)
    ensemble.settle()
    client, leader_id = ensemble[1].client(), ensemble.leader().server_id
    assert leader_id != 1
    ensemble.mute(leader_id, *(ensemble.nodes.keys() - {1, leader_id}))
    client.send.sync(b"/")
    ensemble.settle()
    assert client.replies() == []
    ensemble.heal()
    ensemble.settle()
    assert [reply.code for reply in client.replies()] == [0]


@pytest.mark.parametrize("where", ["leader", "follower"])
def test_a_later_write_that_is_committed_confirms_a_sync_before_it(where: str) -> None:
    """A quorum that accepts a later write confirms the leader as well as a heartbeat round would."""
    ensemble = Ensemble(1, 2, 3, 4, 5)  # With three, a follower's sync would need no confirmation.
    ensemble.settle()
    client = (ensemble.leader() if where == "leader" else ensemble.followers()[0]).client()
    ensemble.held += [Ping]
    sent = [client.send.create(b"/a"), client.send.sync(b"/"), client.send.exists(b"/b"), client.send.create(b"/b")]
    ensemble.turn()
    replies = client.replies()
    assert [reply.xid for reply in replies] == sent
    assert [reply.code for reply in replies] == [0, 0, -101, 0]
    ensemble.held.clear()
    client.send.sync()
    ensemble.pass_time(2_000)
    assert [reply.code for reply in client.replies()] == [0]
