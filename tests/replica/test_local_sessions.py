"""Local sessions: what they can do, when they end, and how they are upgraded to global ones."""

import pytest

from tests.replica.client import Client
from tests.replica.ensemble import AS_ZOOKEEPER, Ensemble, Host
from tests.replica.world import World
from tools.harness.turns import has_outstanding
from zkstore.errors import BadArgumentsError, EphemeralOnLocalSessionError, NoNodeError, PeerMessageError
from zkstore.protocol.messages import FORWARD_LOCAL, Forward
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.clients.sessions import expire_local
from zkstore.replica.connection_throttle import TokenBucket
from zkstore.replica.settings import ReplicaSettings

TIMEOUT_MS = 10_000
EPHEMERAL = 1
REFUSED = EphemeralOnLocalSessionError.code
PLACES = ("leader", "follower", "observer")


def made(*, upgrading: bool = True, **settings: object) -> Ensemble:
    ensemble = Ensemble(1, 2, 3, observers=[4], local_sessions=True, local_sessions_upgrading=upgrading, **settings)
    ensemble.settle()
    return ensemble


@pytest.fixture
def ensemble() -> Ensemble:
    return made()


def at(ensemble: Ensemble, place: str) -> Host:
    if place == "observer":
        return ensemble[4]
    if place == "leader":
        return ensemble.leader()
    return next(host for host in ensemble.followers() if host.server_id != 4)


def back(host: Host, client: Client, password: bytes | None = None) -> Client:
    """Reconnect the client to this server, up to the reply to its handshake."""
    again = host.raw_client()
    again.send_connect(session_id=client.session_id, password=client.password if password is None else password)
    host.world.settle()
    return again


def is_global(ensemble: Ensemble, client: Client) -> bool:
    known = {client.session_id in host.tree.sessions for host in ensemble.nodes.values() if host.is_up}
    assert len(known) == 1
    return known.pop()


@pytest.mark.parametrize("place", PLACES)
def test_a_new_session_takes_no_txn_and_no_other_server_knows_it(ensemble: Ensemble, place: str) -> None:
    host, before = at(ensemble, place), ensemble.leader().tree.zxid
    client = host.client(timeout_ms=TIMEOUT_MS)

    assert ensemble.leader().tree.zxid == before
    assert not is_global(ensemble, client)
    assert [len(each.replica.local_sessions) for each in ensemble.nodes.values() if each is not host] == [0, 0, 0]
    assert client.session_id >> 56 == host.server_id


@pytest.mark.parametrize("place", PLACES)
def test_a_local_session_can_read_write_and_watch(ensemble: Ensemble, place: str) -> None:
    host = at(ensemble, place)
    client, other = host.client(), host.client()

    assert other.exists(b"/a", watch=True).code == NoNodeError.code
    assert client.create(b"/a", b"x").code == 0
    assert other.events() == [(1, b"/a")]
    assert client.set_data(b"/a", b"y").code == 0
    assert client.multi(client.world.ops.create(b"/b"), client.world.ops.delete(b"/a")).code == 0
    assert client.create_container(b"/c").code == 0
    assert client.sync(b"/").code == 0
    assert client.get_data(b"/b").code == 0
    assert client.get_data(b"/a").code == NoNodeError.code
    assert not is_global(ensemble, client)
    ensemble.check()


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("way", ["create", "create2", "sequential", "multi"])
def test_the_first_ephemeral_makes_the_session_known_to_all(ensemble: Ensemble, place: str, way: str) -> None:
    client = at(ensemble, place).client(timeout_ms=TIMEOUT_MS)
    before = ensemble.leader().tree.zxid
    if way == "multi":
        ops = client.world.ops
        asked = ops.create(b"/a"), ops.create(b"/a/e"), ops.create(b"/e", flags=EPHEMERAL, opcode=Opcode.CREATE2)
        assert client.multi(*asked).codes == [0, 0, 0]
    elif way == "create2":
        assert client.create2(b"/e", flags=EPHEMERAL).stat.ephemeral_owner == client.session_id
    else:
        assert client.create(b"/e", flags=3 if way == "sequential" else EPHEMERAL).code == 0
    ensemble.settle()

    assert ensemble.leader().tree.zxid == before + 2
    assert is_global(ensemble, client)
    assert [len(host.replica.local_sessions) for host in ensemble.nodes.values()] == [0] * 4
    assert ensemble.leader().tree.sessions[client.session_id].timeout_ms == TIMEOUT_MS
    assert len(ensemble.leader().tree.ephemerals[client.session_id]) == 1
    ensemble.check()


@pytest.mark.parametrize("place", PLACES)
def test_the_order_of_a_connections_requests_holds_across_the_upgrade(ensemble: Ensemble, place: str) -> None:
    host = at(ensemble, place)
    client = host.client()
    client.send.create(b"/a")
    client.send.get_data(b"/e")
    client.send.create(b"/e", flags=EPHEMERAL)
    client.send.sync(b"/")
    client.send.get_data(b"/e")
    client.send.delete(b"/a")
    client.send.create(b"/f", flags=EPHEMERAL)
    client.send.close()
    ensemble.settle()

    replies = client.replies()
    assert [reply.xid for reply in replies] == list(range(1, 9))
    assert [reply.code for reply in replies] == [0, NoNodeError.code, 0, 0, 0, 0, 0, 0]
    assert client.is_ended
    assert not is_global(ensemble, client)
    assert not ensemble.leader().tree.ephemerals
    assert not ensemble.leader().leading.sessions.opening
    ensemble.pass_time(1_000)
    ensemble.check()


@pytest.mark.parametrize("place", PLACES)
def test_without_upgrading_an_ephemeral_is_refused_and_nothing_else(place: str) -> None:
    ensemble = made(upgrading=False)
    client = at(ensemble, place).client()

    assert client.create(b"/e", flags=EPHEMERAL).code == REFUSED
    assert client.create2(b"/none/e", flags=EPHEMERAL).code == REFUSED
    assert client.create(b"bad", flags=3).code == REFUSED
    assert client.create(b"/e", flags=77).code == BadArgumentsError.code
    ops = client.world.ops
    asked = ops.create(b"/a"), ops.create(b"/e", flags=EPHEMERAL), ops.create(b"/b")
    assert client.multi(*asked).codes == [0, REFUSED, -2]
    assert client.create(b"/a").code == 0
    assert not is_global(ensemble, client)
    ensemble.check()


@pytest.mark.parametrize("place", PLACES)
def test_a_failed_create_of_an_ephemeral_upgrades_as_well(ensemble: Ensemble, place: str) -> None:
    client = at(ensemble, place).client()
    assert client.create(b"/none/e", flags=EPHEMERAL).code == NoNodeError.code
    ensemble.settle()
    assert is_global(ensemble, client)


@pytest.mark.parametrize("place", PLACES)
def test_a_client_that_comes_back_to_its_server_finds_its_session(ensemble: Ensemble, place: str) -> None:
    host = at(ensemble, place)
    client = host.client()
    client.disconnect()
    again = back(host, client)
    assert again.connect_response().session_id == client.session_id
    assert again.create(b"/a").code == 0


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("is_upgraded", [False, True])
def test_a_wrong_password_is_refused_and_disturbs_nobody(ensemble: Ensemble, place: str, is_upgraded: bool) -> None:
    host = at(ensemble, place)
    client = host.client()
    if is_upgraded:
        assert client.create(b"/e", flags=EPHEMERAL).code == 0
    assert back(host, client, password=bytes(16)).connect_response().timeout_ms == 0
    assert client.exists(b"/").code == 0
    assert back(host, client).connect_response().timeout_ms > 0
    assert client.is_ended


@pytest.mark.parametrize("place", PLACES)
def test_another_server_does_not_know_the_session(ensemble: Ensemble, place: str) -> None:
    host = at(ensemble, place)
    client = host.client()
    for other in ensemble.nodes.values():
        if other is not host:
            refused = back(other, client)
            assert refused.connect_response().timeout_ms == 0
            assert refused.is_ended
    assert back(host, client).connect_response().timeout_ms > 0


@pytest.mark.parametrize("place", PLACES)
def test_an_upgraded_session_moves_as_any_other(ensemble: Ensemble, place: str) -> None:
    host = at(ensemble, place)
    client = host.client()
    assert client.create(b"/e", flags=EPHEMERAL).code == 0
    for other in ensemble.nodes.values():
        moved = back(other, client)
        assert moved.connect_response().session_id == client.session_id
        assert moved.set_data(b"/e", b"at %d" % other.server_id).code == 0
    ensemble.check()


@pytest.mark.parametrize("place", PLACES)
def test_local_sessions_expire_and_are_kept_alive_without_the_leader(ensemble: Ensemble, place: str) -> None:
    host, before = at(ensemble, place), ensemble.leader().tree.zxid
    silent, lively = host.client(timeout_ms=TIMEOUT_MS), host.client(timeout_ms=TIMEOUT_MS)
    for _ in range(8):
        lively.request(Opcode.PING, b"", xid=-2)
        ensemble.pass_time(TIMEOUT_MS // 4)
    assert silent.is_ended
    assert not lively.is_ended
    assert back(host, silent).connect_response().timeout_ms == 0
    assert ensemble.leader().tree.zxid == before
    assert host.replica.stats.sessions_expired == 1


def test_no_session_expires_before_its_time(ensemble: Ensemble) -> None:
    host = at(ensemble, "follower")
    client = host.client(timeout_ms=TIMEOUT_MS)
    ensemble.pass_time(TIMEOUT_MS - 100)
    assert not client.is_ended


@pytest.mark.parametrize("place", PLACES)
def test_closing_takes_no_txn_and_is_answered_in_its_turn(ensemble: Ensemble, place: str) -> None:
    host = at(ensemble, place)
    client, idle = host.client(), host.client()
    idle.send.close()
    assert [reply.code for reply in idle.replies()] == [0]
    before = ensemble.leader().tree.zxid
    client.send.create(b"/a")
    client.send.close()
    client.send.create(b"/b")
    ensemble.settle()
    assert [(reply.xid, reply.code) for reply in client.replies()] == [(1, 0), (2, 0)]
    assert client.is_ended and idle.is_ended
    assert ensemble.leader().tree.zxid == before + 1
    assert back(host, client).connect_response().timeout_ms == 0
    assert len(host.replica.local_sessions) == 0


@pytest.mark.parametrize("place", PLACES)
def test_a_request_in_flight_when_the_session_expires_happens_and_harms_nobody(ensemble: Ensemble, place: str) -> None:
    host = at(ensemble, place)
    client = host.client(timeout_ms=TIMEOUT_MS)
    client.send.create(b"/a")
    host.replica.now_ms += 3 * TIMEOUT_MS
    expire_local(host.replica)
    assert client.is_ended
    ensemble.settle()
    assert host.client().get_data(b"/a").code == 0
    ensemble.check()


@pytest.mark.parametrize("place", PLACES)
def test_a_client_that_leaves_in_the_middle_of_its_upgrade_finds_its_session_and_its_ephemeral(
    ensemble: Ensemble, place: str
) -> None:
    host = at(ensemble, place)
    client = host.client(timeout_ms=TIMEOUT_MS)
    client.send.create(b"/e", flags=EPHEMERAL)
    client.disconnect()
    again = host.raw_client()
    again.send_connect(session_id=client.session_id, password=client.password, timeout_ms=TIMEOUT_MS)
    ensemble.settle()
    assert again.connect_response().session_id == client.session_id
    assert again.get_data(b"/e").code == 0
    again.disconnect()
    ensemble.pass_time(3 * TIMEOUT_MS)
    assert not ensemble.leader().tree.ephemerals
    ensemble.check()


def test_an_upgrade_that_expires_before_it_is_applied_leaves_nothing_behind() -> None:
    ensemble = Ensemble(1, 2, 3, abilities=AS_ZOOKEEPER, local_sessions=True, local_sessions_upgrading=True)
    host = ensemble.leader()
    client = host.client(timeout_ms=TIMEOUT_MS)
    client.send.create(b"/e", flags=EPHEMERAL)
    host.replica.now_ms += 3 * TIMEOUT_MS
    host.leading.tick()
    ensemble.settle()
    assert client.is_ended
    assert not is_global(ensemble, client)
    assert not host.tree.ephemerals and not has_outstanding(host.replica)
    assert host.client().exists(b"/e").code == NoNodeError.code
    ensemble.check()


def test_a_session_outlives_a_change_of_leaders_at_its_server_with_its_whole_timeout(ensemble: Ensemble) -> None:
    host = at(ensemble, "follower")
    client = host.client(timeout_ms=TIMEOUT_MS)
    old = ensemble.leader()
    ensemble.crash(old.server_id)
    ensemble.pass_time(2 * TIMEOUT_MS)
    assert client.is_ended
    assert ensemble.leader() is not old
    assert len(host.replica.local_sessions) == 0  # since it was silent for too long while the new leader led

    later = host.client(timeout_ms=TIMEOUT_MS)
    host.replica.go_idle("it is to be so")
    assert later.is_ended
    host.replica.now_ms += 3 * TIMEOUT_MS
    host.replica.tick()
    assert later.session_id in host.replica.local_sessions  # nobody could come back meanwhile
    host.replica.follow(host.member, 1)
    host.replica.tick()
    again = host.raw_client()
    again.send_connect(session_id=later.session_id, password=later.password)
    assert again.connect_response().session_id == later.session_id


def test_writes_go_on_under_another_leader(ensemble: Ensemble) -> None:
    host = at(ensemble, "observer")
    client = host.client(timeout_ms=TIMEOUT_MS)
    assert client.create(b"/a").code == 0
    ensemble.crash(ensemble.leader().server_id)
    ensemble.pass_time(TIMEOUT_MS // 2)
    assert client.set_data(b"/a", b"x").code == 0
    again = back(host, client)
    assert again.connect_response().session_id == client.session_id
    assert again.set_data(b"/a", b"y").code == 0
    assert again.create(b"/e", flags=EPHEMERAL).code == 0
    assert is_global(ensemble, client)


def test_a_restart_forgets_the_sessions_and_gives_new_ones_other_ids(ensemble: Ensemble) -> None:
    host = at(ensemble, "follower")
    client = host.client(timeout_ms=TIMEOUT_MS)
    ensemble.crash(host.server_id)
    ensemble.pass_time(200)
    host.boot()
    ensemble.pass_time(5_000)
    assert back(host, client).connect_response().timeout_ms == 0
    assert host.client().session_id != client.session_id


def test_two_new_sessions_never_share_an_id_though_one_is_local(ensemble: Ensemble) -> None:
    host = at(ensemble, "follower")
    client, other = host.client(), host.client()
    assert client.create(b"/e", flags=EPHEMERAL).code == 0
    ensemble.settle()
    host.replica.next_session_id = min(client.session_id, other.session_id)
    assert host.client().session_id not in (client.session_id, other.session_id)


def test_a_server_without_the_setting_leads_those_with_it() -> None:
    ensemble = Ensemble(1, 2, 3)
    leader = ensemble.leader()
    host = next(host for host in ensemble.followers())
    host.replica_settings |= {"local_sessions": True, "local_sessions_upgrading": True}
    ensemble.crash(host.server_id)
    ensemble.pass_time(200)
    host.boot()
    ensemble.pass_time(5_000)
    assert ensemble.leader() is leader

    client = host.client()
    assert client.create(b"/a").code == 0
    assert not is_global(ensemble, client)
    assert client.create(b"/e", flags=EPHEMERAL).code == 0
    assert is_global(ensemble, client)
    assert leader.client().session_id in leader.tree.sessions


def test_a_client_that_only_reads_keeps_its_session_through_the_time_without_a_leader() -> None:
    ensemble = made(read_only_mode=True)
    host = at(ensemble, "follower")
    client = host.client()
    ensemble.isolate(host.server_id)
    ensemble.pass_time(20_000)
    assert host.replica.role.is_read_only
    again = host.raw_client()
    again.send_connect(session_id=client.session_id, password=client.password, read_only=True)
    connect_response = again.connect_response()
    assert (connect_response.session_id, connect_response.read_only) == (client.session_id, True)
    again.send.create(b"/e", flags=EPHEMERAL)
    host.call("flush")
    assert [reply.code for reply in again.replies()] == [-119]

    ensemble.heal()
    ensemble.pass_time(5_000)
    assert not host.replica.role.is_read_only
    third = back(host, client)
    assert third.connect_response().session_id == client.session_id
    assert third.create(b"/e", flags=EPHEMERAL).code == 0


def test_closing_a_local_session_does_not_involve_the_leader(ensemble: Ensemble) -> None:
    with pytest.raises(PeerMessageError, match="only the learner knows"):
        ensemble.leader().leading.on_message(1, 2, Forward(FORWARD_LOCAL, 1, 7, 1, Opcode.CLOSE_SESSION, b"", ()))


def test_a_stall_of_the_server_expires_no_session(ensemble: Ensemble) -> None:
    host = at(ensemble, "leader")
    client = host.client(timeout_ms=TIMEOUT_MS)
    host.replica.now_ms += 5 * TIMEOUT_MS
    host.replica.on_paused(5 * TIMEOUT_MS, is_long=False)
    host.replica.tick()
    assert not client.is_ended


def test_a_lost_upgrade_leaves_no_session_that_cannot_end() -> None:
    world = World(local_sessions=True, local_sessions_upgrading=True)
    client = world.client()
    client.send.create(b"/e", flags=EPHEMERAL)
    assert client.session_id in world.replica.tracker
    world.lose()
    assert client.is_ended
    assert client.session_id not in world.replica.tracker
    assert not world.tree.sessions


def test_a_new_session_takes_the_tokens_of_a_local_one() -> None:
    bucket = TokenBucket(ReplicaSettings(throttle_tokens=2, throttle_weighs=True))
    assert [bucket.take(0, is_local=True) for _ in range(7)] == [True] * 6 + [False]
    bucket = TokenBucket(ReplicaSettings(throttle_tokens=2, throttle_weighs=True))
    assert [bucket.take(0, is_renewed=True, is_local=True) for _ in range(4)] == [True] * 3 + [False]
