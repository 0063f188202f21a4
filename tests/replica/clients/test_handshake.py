"""The connect handshake: creating, resuming and refusing sessions."""

import pytest

from tests.replica.client import Client
from tests.replica.world import World
from tools.harness.turns import NO_PEERS
from zkstore.replica.waiting import ConnectionState


@pytest.mark.parametrize(("asked_ms", "granted_ms"), [(30_000, 30_000), (1, 4_000), (-5, 4_000), (1 << 30, 40_000)])
def test_the_timeout_is_kept_within_bounds(world: World, asked_ms: int, granted_ms: int) -> None:
    assert world.client(timeout_ms=asked_ms).timeout_ms == granted_ms


def test_every_session_has_its_own_id_password_and_zxid(world: World) -> None:
    first, second = world.client(), world.client()
    assert first.session_id != second.session_id
    assert first.password != second.password
    assert world.tree.zxid == 2
    assert world.tree.sessions[first.session_id] == (30_000, first.password)


def test_the_reply_waits_for_the_disk(world: World) -> None:
    anonymous = world.raw_client()
    anonymous.send_connect()
    assert anonymous.connection.state == ConnectionState.CONNECTING
    world.seal()
    assert anonymous.frames() == []
    world.finish()
    assert anonymous.connect_response().session_id


def test_requests_after_the_connect_request_wait_for_the_session_and_run_in_order(world: World) -> None:
    anonymous = world.raw_client()
    anonymous.send_connect()
    anonymous.send.create(b"/a", b"1")
    anonymous.send.get_data(b"/a")
    assert world.replica.role.outstanding_count == 1
    world.run_disk()
    connected, created, read = anonymous.frames()
    assert len(connected) == 37
    assert created.endswith(b"/a")
    assert read[16:].startswith(b"\0\0\0\1" + b"1")


def test_requests_after_a_reconnect_run_at_once(client: Client) -> None:
    client.create(b"/a", b"1")
    again = client.world.raw_client()
    again.receive(b"")
    again.send_connect(session_id=client.session_id, password=client.password)
    assert again.connect_response().session_id == client.session_id
    assert again.get_data(b"/a").data == b"1"


def test_a_handshake_and_a_request_in_one_receive_after_a_reconnect(client: Client) -> None:
    """Both frames arrive at once, and nothing has to come after them for the second to be answered."""
    recorder = client.world.raw_client()
    frames: list[bytes] = []
    again = client.world.raw_client()
    again.receive = frames.append
    again.send_connect(session_id=client.session_id, password=client.password)
    again.send.exists(b"/")
    recorder.receive(b"".join(frames))
    assert [len(frame) for frame in recorder.frames()] == [37, 16 + 68]


def test_a_reconnect_takes_the_session_over_and_ends_the_old_connection_silently(client: Client) -> None:
    again = client.reconnect()
    assert (again.session_id, again.password) == (client.session_id, client.password)
    assert client.is_ended
    assert client.connection.end_reason is None
    assert client.output() == b""
    assert client.world.replica.by_session == {again.session_id: again.connection}


def test_a_reconnect_writes_nothing_keeps_ephemerals_and_forgets_watches_and_identities(client: Client) -> None:
    client.create(b"/e", flags=1)
    client.get_data(b"/e", watch=True)
    client.add_auth("digest", b"user:secret")
    zxid = client.world.tree.zxid
    again = client.reconnect()
    assert client.world.tree.zxid == zxid
    assert again.get_ephemerals().children == [b"/e"]
    again.set_data(b"/e", b"x")
    assert again.events() == []
    assert again.who_am_i().identities == {("ip", "127.0.0.1")}


@pytest.mark.parametrize(("seen_zxid", "is_resumed"), [(1, True), (2, False), (8 << 32 | 7, False), (9 << 32, True)])
def test_a_client_that_has_seen_undone_txns_cannot_keep_its_session(seen_zxid: int, is_resumed: bool) -> None:
    world = World(given_up_zxids=(1, 9 << 32))
    client = world.client()
    world.leading = world.replica.lead(9, NO_PEERS)
    deadlines = world.replica.tracker.buckets()
    world.pass_time(10_000)
    again = world.raw_client()
    again.send_connect(session_id=client.session_id, password=client.password, last_zxid_seen=seen_zxid)
    assert (bool(again.frames()), again.is_ended) == (is_resumed, not is_resumed)
    assert (world.replica.tracker.buckets() != deadlines) == is_resumed


def test_a_reconnect_may_change_the_timeout(client: Client) -> None:
    assert client.reconnect(timeout_ms=5_000).timeout_ms == 5_000


@pytest.mark.parametrize("password", [bytes(16), b"short", b"", None])
def test_a_wrong_password_is_refused_and_the_sessions_client_stays_connected(
    client: Client, password: bytes | None
) -> None:
    anonymous = client.world.raw_client()
    anonymous.send_connect(session_id=client.session_id, password=password)
    response = anonymous.connect_response()
    assert (response.timeout_ms, response.session_id, response.password) == (0, 0, bytes(16))
    assert anonymous.is_ended
    assert client.exists(b"/").code == 0
    assert not client.reconnect().is_ended
    assert client.is_ended


def test_an_unknown_session_is_refused(world: World) -> None:
    anonymous = world.raw_client()
    anonymous.send_connect(session_id=0x1234)
    assert anonymous.connect_response().timeout_ms == 0
    assert anonymous.is_ended


def test_a_session_that_is_closing_is_refused_once_it_is_closed(client: Client) -> None:
    client.send.close()
    anonymous = client.world.raw_client()
    anonymous.send_connect(session_id=client.session_id, password=client.password)
    assert anonymous.output() == b""
    client.world.run_disk()
    assert anonymous.connect_response().session_id == 0
    assert anonymous.is_ended


def test_a_session_whose_close_is_lost_is_given_back(client: Client) -> None:
    client.send.close()
    anonymous = client.world.raw_client()
    anonymous.send_connect(session_id=client.session_id, password=client.password)
    client.world.lose()
    assert anonymous.connect_response().session_id == client.session_id
    assert anonymous.exists(b"/").code == 0


@pytest.mark.parametrize("is_new", [True, False])
def test_a_client_that_has_seen_a_later_zxid_is_disconnected_without_a_reply(client: Client, is_new: bool) -> None:
    anonymous = client.world.raw_client()
    identity = {} if is_new else {"session_id": client.session_id, "password": client.password}
    anonymous.send_connect(last_zxid_seen=client.world.tree.zxid + 1, **identity)
    assert anonymous.output() == b""
    assert anonymous.is_ended
    assert "zxid 0x2" in (anonymous.connection.end_reason or "")
    assert not client.is_ended


def test_a_client_that_has_seen_everything_is_welcome(client: Client) -> None:
    assert client.reconnect(last_zxid_seen=client.world.tree.zxid).session_id == client.session_id


def test_a_null_password_does_for_a_new_session(world: World) -> None:
    assert world.client(password=None).session_id


def test_a_client_that_leaves_while_its_session_is_made_leaves_a_session_that_expires(world: World) -> None:
    anonymous = world.raw_client()
    anonymous.send_connect()
    anonymous.disconnect()
    world.run_disk()
    assert len(world.tree.sessions) == 1
    world.pass_time(40_000)
    world.run_disk()
    assert not world.tree.sessions


@pytest.mark.parametrize(
    "handshake", [b"\0\0\0\0", b"\0\0\0\x04\0\0\0\0", b"\xff\xff\xff\xff", b"GET / HTTP/1.1\r\n\r\n"]
)
def test_what_is_no_connect_request_ends_the_connection_with_a_reason(world: World, handshake: bytes) -> None:
    anonymous = world.raw_client()
    anonymous.receive(handshake)
    assert anonymous.output() == b""
    assert anonymous.is_ended
    assert anonymous.connection.end_reason
    assert not world.replica.connections


def test_while_a_session_is_made_a_client_cannot_fill_the_memory(world: World) -> None:
    anonymous = world.raw_client()
    anonymous.send_connect()
    assert world.replica.gate.on_sent(anonymous.connection)
    for _ in range(10):
        anonymous.receive(bytes(1 << 16))
    assert not world.replica.gate.on_sent(anonymous.connection)


def test_four_letter_words_are_answered_in_place_of_a_handshake(world: World) -> None:
    world.replica.words[b"ruok"] = lambda connection, rest: b"imok"
    anonymous = world.raw_client()
    for byte in b"ruok\n":
        anonymous.receive(bytes([byte]))
    assert anonymous.output() == b"imok"
    assert anonymous.is_ended


def test_a_word_may_wait_for_its_argument(world: World) -> None:
    world.replica.words[b"stmk"] = lambda connection, rest: rest[:8] if len(rest) >= 8 else None
    anonymous = world.raw_client()
    anonymous.receive(b"stmk")
    anonymous.receive(b"1234")
    assert not anonymous.is_ended
    anonymous.receive(b"5678")
    assert anonymous.output() == b"12345678"
