"""Sessions in an ensemble: they move with their clients, and end everywhere at once."""

import pytest

from tests.replica.ensemble import AS_ZOOKEEPER, Ensemble
from zkstore.model.txns import ERROR
from zkstore.protocol import segment
from zkstore.protocol.messages import FORWARD, Forward, Propose
from zkstore.protocol.opcodes import Opcode

MOVED = -118


def test_a_session_moves_with_its_client(ensemble: Ensemble) -> None:
    one, other = ensemble.followers()
    for here, there in ((one, other), (other, ensemble.leader()), (ensemble.leader(), one)):
        client = here.client()
        path = b"/e%x" % client.session_id
        assert client.create(path, flags=1).code == 0
        again = there.raw_client().connect(session_id=client.session_id, password=client.password)
        assert (again.session_id, again.password) == (client.session_id, client.password)
        assert again.get_ephemerals().children == [path]
        assert again.set_data(path, b"x").code == 0


def test_a_write_by_the_server_that_a_session_has_left_fails_and_ends_the_connection() -> None:
    ensemble = Ensemble(1, 2, 3, abilities=AS_ZOOKEEPER)
    one, other = ensemble.followers()
    client = one.client()
    again = other.raw_client().connect(session_id=client.session_id, password=client.password)
    client.send.create(b"/a")
    client.send.exists(b"/")
    ensemble.settle()
    assert client.is_ended
    assert client.replies() == []
    assert "moved" in (client.connection.end_reason or "")
    txn = segment.txns(ensemble.leader().disk.segments[-1])[-1]
    assert (txn[0], txn[1], txn[-1]) == (ERROR, client.session_id, MOVED)
    assert again.exists(b"/a").code == -101
    ensemble.check()


def test_a_client_that_asks_for_its_session_anew_before_it_was_answered_has_one_connection(ensemble: Ensemble) -> None:
    follower = ensemble.followers()[0]
    client = follower.client()
    client.disconnect()
    first, second = follower.raw_client(), follower.raw_client()
    for each in (first, second):
        each.send_connect(session_id=client.session_id, password=client.password)
    ensemble.settle()
    assert first.is_ended
    assert second.connect_response().session_id == client.session_id
    assert second.exists(b"/").code == 0


def test_a_session_that_leaves_the_leader_ends_its_connection_there(ensemble: Ensemble) -> None:
    client = ensemble.leader().client()
    ensemble.followers()[0].raw_client().connect(session_id=client.session_id, password=client.password)
    assert client.is_ended


@pytest.mark.parametrize("where", ["leader", "follower"])
def test_a_session_cannot_be_resumed_without_its_password(ensemble: Ensemble, where: str) -> None:
    node = ensemble.leader() if where == "leader" else ensemble.followers()[0]
    client = ensemble.followers()[1].client()
    for changes in ({"password": b"x" * 16}, {"session_id": 0x1234}):
        thief = node.raw_client()
        thief.send_connect(**{"session_id": client.session_id, "password": client.password, **changes})
        ensemble.settle()
        assert thief.connect_response().timeout_ms == 0
        assert thief.is_ended
    assert client.create(b"/a").code == 0


@pytest.mark.parametrize("where", ["leader", "follower"])
def test_a_session_that_the_leader_has_not_applied_yet_is_not_refused(ensemble: Ensemble, where: str) -> None:
    leader, (follower, other) = ensemble.leader(), ensemble.followers()
    leader.hold_disk()
    client = follower.client()
    assert client.session_id
    assert client.session_id not in leader.tree.sessions
    returning = (leader if where == "leader" else other).raw_client()
    returning.send_connect(session_id=client.session_id, password=client.password)
    ensemble.settle()
    assert returning.output() == b""
    leader.is_slow = False
    ensemble.take(leader)
    while leader.pending_disk:
        leader.step_disk()
    ensemble.settle()
    assert returning.connect_response().session_id == client.session_id
    assert returning.create(b"/a").code == 0


def test_a_client_may_write_before_the_leader_has_applied_that_its_session_exists(ensemble: Ensemble) -> None:
    leader, follower = ensemble.leader(), ensemble.followers()[0]
    leader.hold_disk()
    client = follower.client()
    assert client.session_id not in leader.tree.sessions
    assert client.create(b"/a", flags=1).code == 0
    leader.is_slow = False
    ensemble.take(leader)
    while leader.pending_disk:
        leader.step_disk()
    ensemble.settle()
    assert list(leader.tree.ephemerals[client.session_id]) == [b"/a"]
    assert leader.leading.has_session(client.session_id)
    assert not leader.leading.sessions.opening
    ensemble.check()


def test_a_session_that_ends_before_the_leader_has_applied_that_it_exists_is_over(ensemble: Ensemble) -> None:
    leader, follower = ensemble.leader(), ensemble.followers()[0]
    leader.hold_disk()
    client = follower.client()
    client.close()
    late = Forward(FORWARD, 9, client.session_id, 1, Opcode.CREATE, b"", ())
    link = next(one.link for one in leader.peer.state.learners() if one.server_id == follower.server_id)
    leader.call("on_message", link, late)
    leader.is_slow = False
    ensemble.take(leader)
    leader.step_disk()
    assert client.session_id in leader.tree.sessions
    assert not leader.leading.has_session(client.session_id), "or its client could write after its end"
    while leader.pending_disk:
        leader.step_disk()
    assert client.session_id not in leader.tree.sessions
    assert not leader.leading.sessions.opening


def test_a_deposed_leader_that_does_not_know_it_yet_refuses_no_session(ensemble: Ensemble) -> None:
    deposed = ensemble.leader()
    anonymous, gone = deposed.raw_client(), deposed.raw_client()
    ensemble.isolate(deposed.server_id)
    anonymous.send_connect(session_id=0x77, password=b"p" * 16)
    gone.send_connect(session_id=0x77, password=b"p" * 16)
    gone.disconnect()
    ensemble.settle()
    assert anonymous.output() == b""
    ensemble.pass_time(12_000)
    assert anonymous.is_ended
    assert anonymous.output() == gone.output() == b""


def test_clients_who_leave_while_they_wait_for_the_leader_are_forgotten(ensemble: Ensemble) -> None:
    follower = ensemble.followers()[0]
    client = follower.client()
    new_client, returning = follower.raw_client(), follower.raw_client()
    new_client.send_connect()
    returning.send_connect(session_id=client.session_id, password=client.password)
    for who in (new_client, returning):
        who.disconnect()
    ensemble.settle()
    assert new_client.output() == returning.output() == b""
    assert not follower.replica.by_session
    assert len(follower.tree.sessions) == 2


def test_pings_through_a_follower_keep_a_session_alive_and_silence_ends_it_everywhere(ensemble: Ensemble) -> None:
    follower = ensemble.followers()[0]
    alive, silent = follower.client(timeout_ms=4_000), follower.client(timeout_ms=4_000)
    for client in (alive, silent):
        client.create(b"/e%x" % client.session_id, flags=1)
    for _ in range(10):
        ensemble.pass_time(1_500)
        alive.request(Opcode.PING, b"")
    assert follower.tree.sessions.keys() == {alive.session_id}
    assert silent.is_ended
    assert not alive.is_ended
    ensemble.check()
    for node in ensemble.nodes.values():
        assert node.tree.ephemerals.keys() == {alive.session_id}


def test_only_the_leader_ends_sessions(ensemble: Ensemble) -> None:
    follower = ensemble.followers()[0]
    client = follower.client(timeout_ms=4_000)
    follower.replica.now_ms += 100_000
    follower.replica.tick()
    ensemble.turn()
    assert client.session_id in follower.tree.sessions
    assert not client.is_ended


def test_a_closed_session_ends_with_its_ephemerals_on_every_server(ensemble: Ensemble) -> None:
    client = ensemble.followers()[0].client()
    watching = ensemble.followers()[1].client()
    client.create(b"/e", flags=1)
    watching.exists(b"/e", watch=True)
    assert client.close().code == 0
    assert client.is_ended
    assert watching.events() == [(2, b"/e")]
    for node in ensemble.nodes.values():
        assert client.session_id not in node.tree.sessions
        assert b"/e" not in node.tree.records
    ensemble.check()


def test_a_request_of_a_session_that_has_expired_meanwhile_fails(ensemble: Ensemble) -> None:
    follower, leader = ensemble.followers()[0], ensemble.leader()
    client = follower.client()
    ensemble.held += [Propose]
    leader.replica.tracker.remove(client.session_id)
    ensemble.held.clear()
    assert client.create(b"/a").code == -112


def test_without_leases_a_new_leader_gives_every_session_its_whole_timeout() -> None:
    ensemble = Ensemble(1, 2, 3, abilities=AS_ZOOKEEPER)
    client = ensemble.followers()[0].client(timeout_ms=10_000)
    client.disconnect()
    ensemble.pass_time(8_000)
    ensemble.crash(ensemble.leader().server_id)
    ensemble.pass_time(3_000)
    assert client.session_id in ensemble.leader().tree.sessions
    ensemble.pass_time(13_000)
    assert client.session_id not in ensemble.leader().tree.sessions
