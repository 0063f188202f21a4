"""What happens to writes, sessions and connections when the leader changes."""

import pytest

from tests.replica.ensemble import Ensemble
from zkstore.protocol.messages import Commit, LeaderAck, Ping
from zkstore.protocol.versions import DEFAULT_SUPPORT


@pytest.mark.parametrize("unwilling", [(1,), (3,), (1, 2, 3)])
def test_if_a_member_keeps_no_connections_an_election_ends_all_but_no_session(unwilling: tuple[int, ...]) -> None:
    ensemble = Ensemble(
        1, 2, 3, abilities={n: DEFAULT_SUPPORT._replace(keeps_connections=n not in unwilling) for n in (1, 2, 3)}
    )
    clients = [node.client() for node in ensemble.nodes.values()]
    for client in clients:
        client.create(b"/e%x" % client.session_id, flags=1)
    old = ensemble.leader()
    ensemble.crash(old.server_id)
    ensemble.pass_time(1_000)
    new = ensemble.leader()
    assert new is not old
    for client in clients:
        if client.world is not old:
            assert client.is_ended
        again = new.raw_client().connect(session_id=client.session_id, password=client.password)
        assert again.get_ephemerals().children == [b"/e%x" % client.session_id]
    assert new.client().create(b"/a").code == 0
    ensemble.start(old.server_id)
    ensemble.pass_time(2_000)
    ensemble.check()


def test_what_a_leader_proposed_and_a_quorum_has_is_committed_by_the_next_one(ensemble: Ensemble) -> None:
    old = ensemble.leader()
    client = old.client()
    ensemble.held += [Commit, LeaderAck, Ping]
    client.send.create(b"/a", b"x")
    old.is_slow = True
    ensemble.flush()
    old.pending_disk.clear()
    ensemble.deliver()
    ensemble.held.clear()
    ensemble.crash(old.server_id)
    ensemble.pass_time(1_000)
    for node in ensemble.followers():
        assert b"/a" in node.tree.records
    assert client.replies() == []


def test_what_only_a_lost_leader_had_never_happened(ensemble: Ensemble) -> None:
    old = ensemble.leader()
    client = old.client()
    ensemble.isolate(old.server_id)
    client.send.create(b"/lost")
    client.send.exists(b"/lost")
    ensemble.flush()
    ensemble.pass_time(12_000)
    assert client.is_ended
    assert client.replies() == []
    assert ensemble.leader().client().create(b"/kept").code == 0
    ensemble.heal()
    ensemble.pass_time(5_000)
    assert b"/lost" not in old.tree.records
    ensemble.check()


def test_the_zxids_of_a_new_epoch_begin_anew(ensemble: Ensemble) -> None:
    epoch = ensemble.leader().peer.state.epoch
    ensemble.crash(ensemble.leader().server_id)
    ensemble.pass_time(1_000)
    leader = ensemble.leader()
    assert leader.peer.state.epoch > epoch
    client = leader.client()
    assert leader.tree.zxid == (leader.peer.state.epoch << 32) + 1
    assert client.create(b"/a").zxid == (leader.peer.state.epoch << 32) + 2


def test_a_server_without_a_quorum_serves_only_four_letter_words(ensemble: Ensemble) -> None:
    node = ensemble.followers()[0]
    ensemble.isolate(node.server_id)
    ensemble.pass_time(12_000)
    node.replica.words[b"ruok"] = lambda connection, rest: b"imok"
    anonymous, asking, returning = node.raw_client(), node.raw_client(), node.raw_client()
    anonymous.send_connect()
    returning.send_connect(session_id=1)
    asking.receive(b"ruok")
    for refused in (anonymous, returning):
        assert refused.is_ended
        assert "no sessions are served" in (refused.connection.end_reason or "")
        assert not refused.connection.has_hit_limit
        assert refused.output() == b""
    assert asking.output() == b"imok"


def test_a_leader_whose_disk_fails_tells_no_client_what_it_cannot_know(ensemble: Ensemble) -> None:
    leader = ensemble.leader()
    client = leader.client()
    leader.is_slow = True
    client.send.create(b"/a", b"x")
    leader.call("flush")
    leader.fail_disk()
    assert client.is_ended
    assert client.replies() == []
    ensemble.pass_time(3_000)
    assert ensemble.leader() is not leader
    leader.is_slow = False
    leader.call("on_disk_ok")
    ensemble.pass_time(3_000)
    ensemble.check()


def test_leadership_is_handed_over_gracefully(ensemble: Ensemble) -> None:
    leader = ensemble.leader()
    client = leader.client()
    client.create(b"/a")
    leader.call("hand_over")
    ensemble.pass_time(1_000)
    assert ensemble.leader() is not leader
    assert ensemble.leader().client().create(b"/b").code == 0
    ensemble.check()


def test_a_server_that_was_down_for_long_catches_up_from_the_log(ensemble: Ensemble) -> None:
    away = ensemble.followers()[0]
    ensemble.crash(away.server_id)
    client = ensemble.leader().client()
    for number in range(50):
        client.create(b"/n%d" % number, flags=1)
    ensemble.start(away.server_id)
    ensemble.pass_time(2_000)
    ensemble.check()
    assert away.client().set_data(b"/n7", b"x").code == 0
    assert client.get_data(b"/n7").data == b"x"


def test_a_server_that_is_too_far_behind_gets_the_whole_tree(ensemble: Ensemble) -> None:
    away, leader = ensemble.followers()[0], ensemble.leader()
    ensemble.crash(away.server_id)
    client = leader.client()
    for number in range(5):
        client.create(b"/n%d" % number, flags=1)
    for node in ensemble.nodes.values():
        if node is not away:
            node.disk.purge(node.tree.zxid)
    client.create(b"/behind")
    ensemble.start(away.server_id)
    ensemble.pass_time(2_000)
    assert away.disk.start[0] > 0
    ensemble.check()
    assert away.client().get_data(b"/behind").code == 0
    assert away.replica.applied_crc == leader.replica.applied_crc
    ensemble.crash(away.server_id)
    ensemble.start(away.server_id)
    ensemble.pass_time(2_000)
    ensemble.check()


def test_observers_serve_clients_too() -> None:
    ensemble = Ensemble(1, 2, 3, observers=[4])
    ensemble.settle()
    client = ensemble[4].client()
    assert client.create(b"/a", b"x", flags=1).code == 0
    assert client.get_data(b"/a").data == b"x"
    assert client.sync().code == 0
    assert client.set_data(b"/a", b"y", 7).code == -103
    ensemble.check()


# --- clients that look for a server meanwhile -----------------------------------------------------


def test_a_client_that_connects_during_an_election_waits_for_the_leader(ensemble: Ensemble) -> None:
    old, followers = ensemble.leader(), ensemble.followers()
    clients = [node.client() for node in followers]
    ensemble.cut(*(node.server_id for node in followers))
    ensemble.crash(old.server_id)
    ensemble.deliver()
    for node in followers:
        assert not node.replica.role.is_serving
    new = [node.raw_client() for node in followers]
    again = [node.raw_client() for node in followers]
    for client in new:
        client.send_connect()
    for anonymous, client in zip(again, reversed(clients), strict=True):
        anonymous.send_connect(session_id=client.session_id, password=client.password)
    assert not any(client.is_ended for client in new + again)
    ensemble.heal()
    ensemble.pass_time(1_000)
    assert [client.connect_response().session_id != 0 for client in new] == [True, True]
    assert [client.connect_response().session_id for client in again] == [
        client.session_id for client in reversed(clients)
    ]


def test_a_client_that_connected_before_the_leaders_silence_was_noticed_stays(ensemble: Ensemble) -> None:
    old, followers = ensemble.leader(), ensemble.followers()
    client = followers[0].client()
    ensemble.isolate(old.server_id)
    ensemble.pass_time(2_000)
    new, again = (followers[1].raw_client() for _ in range(2))
    new.send_connect()
    again.send_connect(session_id=client.session_id, password=client.password)
    ensemble.pass_time(12_000)
    assert new.connect_response().session_id
    assert again.connect_response().session_id == client.session_id
    ensemble.heal()
    ensemble.pass_time(5_000)
    ensemble.check()


def test_without_a_quorum_nobody_is_kept_for_longer_than_a_tick(ensemble: Ensemble) -> None:
    node = ensemble.followers()[0]
    for other in ensemble.nodes.values():
        if other is not node:
            ensemble.crash(other.server_id)
    ensemble.deliver()
    waiting = node.raw_client()
    waiting.send_connect()
    ensemble.pass_time(1_500)
    assert not waiting.is_ended
    ensemble.pass_time(700)
    assert waiting.is_ended
    assert waiting.output() == b""


def test_a_server_that_is_about_to_stop_keeps_nobody_waiting(ensemble: Ensemble) -> None:
    leader = ensemble.leader()
    leader.member.hand_over(retires=True)
    ensemble.take(leader)
    ensemble.pass_time(300)
    anonymous = leader.raw_client()
    anonymous.send_connect()
    assert anonymous.is_ended


def test_a_leader_survives_a_check_that_begins_just_as_it_steps_down() -> None:
    ensemble = Ensemble(1, 2, 3, abilities=dict.fromkeys((1, 2, 3), DEFAULT_SUPPORT))
    leader = ensemble.leader()
    late = leader.raw_client()
    late.send_connect(session_id=7, password=bytes(16))
    leader.peer.set_abilities(dict.fromkeys((1, 2, 3), DEFAULT_SUPPORT._replace(keeps_connections=False)))
    leader.call("hand_over")
    ensemble.pass_time(1_000)
    assert late.is_ended and ensemble.leader() is not leader
    ensemble.check()


def test_a_brief_pause_of_all_servers_unseats_no_leader_however_short_the_tick_is() -> None:
    ensemble = Ensemble(1, 2, 3)
    for node in ensemble.nodes.values():
        node.settings = node.settings._replace(tick_ms=500)
        ensemble.crash(node.server_id)
        ensemble.start(node.server_id)
    ensemble.run(2_000)
    epoch = ensemble.leader().peer.state.epoch
    for step_ms in range(50, 300, 50):
        ensemble.run(step_ms)
        ensemble.now_ms += 490
        for node in (*ensemble.followers(), ensemble.leader()):
            node.call("tick")
            ensemble.deliver()
    ensemble.run(1_000)
    assert ensemble.leader().peer.state.epoch == epoch
