"""One client connection: framing, reply order, reads after writes, syncs and malformed requests."""

import pytest

from tests.replica.client import Client
from tests.replica.world import World
from zkstore import limits
from zkstore.model.deferred_writes import LONG_BYTES
from zkstore.model.stat import STAT_BYTES
from zkstore.protocol import jute
from zkstore.protocol.opcodes import XID_PING, Opcode
from zkstore.protocol.records import AuthPacket
from zkstore.protocol.responses import event_frame
from zkstore.replica.waiting import ConnectionState

NEVER_A_CLIENTS = {Opcode.NOTIFICATION, Opcode.CHECK, Opcode.DELETE_CONTAINER, Opcode.ERROR, Opcode.CREATE_SESSION}
ENDED_BY_A_BAD_BODY = {Opcode.AUTH, Opcode.SASL}
WITHOUT_BODY = {Opcode.PING, Opcode.WHO_AM_I, Opcode.CLOSE_SESSION} | ENDED_BY_A_BAD_BODY | NEVER_A_CLIENTS


# --- order ----------------------------------------------------------------------------------------


def test_reads_after_own_writes_wait_and_see_exactly_their_state(client: Client) -> None:
    client.create(b"/a", b"0")
    sent = [
        client.send.set_data(b"/a", b"1"),
        client.send.get_data(b"/a"),
        client.send.set_data(b"/a", b"2"),
        client.send.get_data(b"/a"),
        client.send.get_data(b"/a"),
    ]
    assert client.replies() == []
    client.world.run_disk()
    first, read_1, second, read_2, read_2_again = replies = client.replies()
    assert [reply.xid for reply in replies] == sent
    assert (read_1.data, read_1.zxid, read_1.stat) == (b"1", first.zxid, first.stat)
    assert (read_2.data, read_2.zxid, read_2.stat) == (b"2", second.zxid, second.stat)
    assert read_2_again.data == b"2"


@pytest.mark.parametrize("data", [b"", bytes(LONG_BYTES)])
def test_a_read_between_creates_sees_the_parent_as_it_is_then(client: Client, data: bytes) -> None:
    client.create(b"/p", data)
    for number in range(4):
        client.send.create(b"/p/%d" % number)
        client.send.create(b"/q%d" % number)
        client.send.create(b"/p/%d/child" % number)
        client.send.exists(b"/p")
        client.send.exists(b"/p/%d" % number)
    client.world.run_disk()
    stats = [reply.stat for reply in client.replies() if len(reply.body) == STAT_BYTES]
    assert [stat.num_children for stat in stats] == [1, 1, 2, 1, 3, 1, 4, 1]
    assert [stat.cversion for stat in stats] == [1, 1, 2, 1, 3, 1, 4, 1]


def test_other_connections_do_not_wait_and_see_what_is_committed(client: Client) -> None:
    other = client.world.client()
    client.create(b"/a", b"old")
    client.send.set_data(b"/a", b"new")
    client.world.seal()
    other.send.get_data(b"/a")
    (reply,) = other.replies()
    assert reply.data == b"old"
    client.world.finish()
    assert other.get_data(b"/a").data == b"new"


def test_a_failed_write_is_answered_in_its_turn_and_takes_a_zxid(client: Client) -> None:
    client.send.create(b"/a")
    client.send.create(b"/a")
    client.send.create(b"/b")
    client.world.run_disk()
    created, failed, next_created = client.replies()
    assert [created.code, failed.code, next_created.code] == [0, -110, 0]
    assert [created.zxid, failed.zxid, next_created.zxid] == [2, 3, 4]
    assert client.stat(b"/b").czxid == 4


def test_replies_to_reads_carry_the_last_applied_zxid(client: Client) -> None:
    client.create(b"/a")
    for reply in (client.get_data(b"/a"), client.get_data(b"/none"), client.exists(b"/a"), client.who_am_i()):
        assert reply.zxid == 2


def test_writes_are_applied_as_far_as_the_disk_has_come(client: Client) -> None:
    client.send.create(b"/a")
    client.world.seal()
    client.send.create(b"/b")
    client.world.seal()
    client.world.finish()
    assert [reply.path for reply in client.replies()] == [b"/a"]
    client.world.finish()
    assert [reply.path for reply in client.replies()] == [b"/b"]


def test_one_report_of_the_disk_may_cover_several_segments(client: Client) -> None:
    client.send.create(b"/a")
    client.world.seal()
    client.send.create(b"/b")
    last = client.world.seal()
    assert last is not None
    client.world.replica.commit_to(last.last_zxid)
    client.world.segments += client.world.sealed
    client.world.sealed.clear()
    assert [reply.path for reply in client.replies()] == [b"/a", b"/b"]


# --- pings and syncs ------------------------------------------------------------------------------


def test_a_ping_does_not_wait_for_the_disk(client: Client) -> None:
    client.send.create(b"/a")
    client.request(Opcode.PING, b"", xid=XID_PING)
    (reply,) = client.replies()
    assert reply == (XID_PING, 1, 0, b"")


@pytest.mark.parametrize("path", [b"/none", b"", None, b"not a path"])
def test_sync_echoes_any_path(client: Client, path: bytes | None) -> None:
    reply = client.sync(path)
    assert (reply.code, reply.path) == (0, path)


def test_sync_waits_for_what_others_have_in_flight(client: Client) -> None:
    other = client.world.client()
    client.create(b"/a", b"old")
    client.send.set_data(b"/a", b"new")
    other.send.sync(b"/a")
    other.send.get_data(b"/a")
    client.world.seal()
    assert other.replies() == []
    client.world.finish()
    synced, read = other.replies()
    assert (synced.zxid, read.data) == (3 + 1, b"new")


def test_a_sync_between_two_writes_of_one_segment_is_answered_between_them(client: Client) -> None:
    client.send.create(b"/a", b"1")
    client.send.sync(b"/a")
    client.send.get_data(b"/a")
    client.send.set_data(b"/a", b"2")
    client.send.sync(b"/a")
    client.world.run_disk()
    created, synced, read, changed, synced_again = client.replies()
    assert (created.zxid, synced.zxid, read.zxid, read.data) == (2, 2, 2, b"1")
    assert (changed.zxid, synced_again.zxid) == (3, 3)


def test_a_sync_does_not_wait_for_what_came_later(client: Client) -> None:
    other = client.world.client()
    client.send.create(b"/a")
    other.send.sync(b"/a")
    client.world.seal()
    client.send.create(b"/b")
    client.world.finish()
    assert len(other.replies()) == 1
    client.world.run_disk()


def test_a_sync_of_a_client_that_left_harms_nobody(client: Client) -> None:
    other = client.world.client()
    client.send.create(b"/a")
    other.send.sync(b"/a")
    other.disconnect()
    client.world.run_disk()
    assert len(client.replies()) == 1
    assert other.output() == b""


# --- malformed requests ---------------------------------------------------------------------------


@pytest.mark.parametrize("opcode", [*sorted(NEVER_A_CLIENTS), 10, 23, 99, 108, 1 << 30])
def test_an_unknown_opcode_is_answered_and_the_connection_goes_on(client: Client, opcode: int) -> None:
    xid = client.request(opcode, b"")
    (reply,) = client.replies()
    assert reply == (xid, -1, -6, b"")
    assert client.exists(b"/").code == 0


@pytest.mark.parametrize(
    "opcode",
    sorted(set(Opcode) - WITHOUT_BODY),
)
@pytest.mark.parametrize("body", [b"", b"\0\0\0\x7fcut", b"\xff\xff\xff\xfe", b"\x7f\xff\xff\xff"])
def test_a_malformed_body_is_answered_and_the_connection_goes_on(client: Client, opcode: int, body: bytes) -> None:
    xid = client.request(opcode, body)
    client.world.run_disk()
    (reply,) = client.replies()
    assert (reply.xid, reply.code, reply.body) == (xid, -5, b"")
    assert client.exists(b"/").code == 0


@pytest.mark.parametrize(
    ("opcode", "body"),
    [
        (Opcode.GET_DATA, jute.NULL + b"\0"),
        (Opcode.EXISTS, jute.NULL + b"\1"),
        (Opcode.GET_CHILDREN, jute.NULL + b"\0"),
        (Opcode.GET_ACL, jute.NULL),
        (Opcode.GET_ALL_CHILDREN_NUMBER, jute.NULL),
        (Opcode.DELETE, jute.NULL + jute.int32(-1)),
        (Opcode.CREATE, jute.NULL + jute.NULL + jute.NULL + jute.int32(0)),
        (Opcode.ADD_WATCH, jute.NULL + jute.int32(0)),
        (Opcode.ADD_WATCH, jute.buffer(b"/a") + jute.int32(2)),
        (Opcode.REMOVE_WATCHES, jute.buffer(b"/a") + jute.int32(6)),
        (Opcode.CHECK_WATCHES, jute.NULL + jute.int32(0)),
        (Opcode.SET_WATCHES, jute.int64(0) + jute.NULL * 3),
    ],
)
def test_nulls_and_numbers_out_of_range_are_marshalling_errors(client: Client, opcode: int, body: bytes) -> None:
    client.request(opcode, body)
    client.world.run_disk()
    (reply,) = client.replies()
    assert reply.code == -5


@pytest.mark.parametrize(
    ("opcode", "body", "code"),
    [
        (Opcode.SET_DATA, jute.NULL + jute.NULL + jute.int32(-1), -8),
        (Opcode.SET_ACL, jute.NULL + jute.NULL + jute.int32(-1), -8),
        (Opcode.CHECK_WATCHES, jute.NULL + jute.int32(1), -121),
        (Opcode.REMOVE_WATCHES, jute.NULL + jute.int32(3), -121),
    ],
)
def test_a_null_path_is_a_bad_one_or_one_that_nobody_watches(
    client: Client, opcode: int, body: bytes, code: int
) -> None:
    client.request(opcode, body)
    client.world.run_disk()
    (reply,) = client.replies()
    assert reply.code == code


def test_a_reconfig_is_refused_and_takes_a_zxid(client: Client) -> None:
    before = client.exists(b"/").zxid
    xid = client.request(Opcode.RECONFIG, jute.NULL * 3 + jute.int64(-1))
    client.world.run_disk()
    assert client.replies() == [(xid, before + 1, -123, b"")]


def test_an_auth_packet_s_xid_comes_back(client: Client) -> None:
    client.request(Opcode.AUTH, AuthPacket(0, "digest", b"user:secret").encode(), xid=77)
    assert client.replies() == [(77, 0, 0, b"")]


@pytest.mark.parametrize("opcode", sorted(ENDED_BY_A_BAD_BODY))
@pytest.mark.parametrize("body", [b"", b"\0\0", b"\0\0\0\x05abc"])
def test_a_malformed_packet_of_a_login_ends_the_connection_without_a_reply(
    client: Client, opcode: int, body: bytes
) -> None:
    client.request(opcode, body)
    assert client.is_ended
    assert client.output() == b""


@pytest.mark.parametrize("token", [b"", b"token"])
def test_a_sasl_token_gets_a_null_one_at_once_because_nobody_can_log_in(client: Client, token: bytes) -> None:
    client.send.create(b"/a")
    xid = client.request(Opcode.SASL, jute.buffer(token))
    assert client.replies() == [(xid, 0, 0, jute.NULL)]
    client.world.run_disk()
    assert [reply.code for reply in client.replies()] == [0]


def test_a_client_that_answers_a_null_token_with_another_is_disconnected(client: Client) -> None:
    client.request(Opcode.SASL, jute.buffer(b""))
    assert len(client.replies()) == 1
    client.request(Opcode.SASL, jute.buffer(b""))
    assert client.is_ended
    assert client.output() == b""


def test_a_sasl_packet_without_a_token_ends_the_connection(client: Client) -> None:
    client.request(Opcode.SASL, jute.NULL)
    assert client.is_ended
    assert client.output() == b""


def test_bytes_after_the_last_field_are_ignored(client: Client) -> None:
    client.request(Opcode.EXISTS, jute.buffer(b"/") + b"\0" + b"more")
    client.request(Opcode.GET_DATA, jute.buffer(b"/") + b"\0" + b"more")
    assert [reply.code for reply in client.replies()] == [0, 0]


@pytest.mark.parametrize("length", [-1, -(1 << 31), 0, 7, limits.FRAME_BYTES_MAX + 1, (1 << 31) - 1])
def test_a_frame_of_impossible_length_ends_the_connection_with_a_reason(client: Client, length: int) -> None:
    client.receive(jute.int32(length))
    assert client.is_ended
    assert str(length) in (client.connection.end_reason or "")
    assert client.output() == b""


def test_what_came_before_an_impossible_frame_is_answered(client: Client) -> None:
    client.send.exists(b"/")
    client.receive(jute.int32(-1))
    assert len(client.replies()) == 1


def test_the_largest_frame_is_still_served(client: Client) -> None:
    overhead = 8 + 4 + len(b"/a") + 4 + 4
    client.create(b"/a")
    assert client.set_data(b"/a", bytes(limits.FRAME_BYTES_MAX - overhead)).code == 0


def test_the_largest_frame_may_be_set(make_world: type[World]) -> None:
    small = make_world(frame_bytes_max=64).client()
    small.receive(jute.int32(64))
    assert not small.is_ended
    small.receive(bytes(64) + jute.int32(65))
    assert small.is_ended


# --- closing --------------------------------------------------------------------------------------


def test_closing_is_answered_and_what_follows_it_is_dropped(client: Client) -> None:
    client.send.close()
    client.send.create(b"/never")
    assert client.connection.state == ConnectionState.CLOSING
    client.world.run_disk()
    (reply,) = client.replies()
    assert (reply.zxid, reply.code, reply.body) == (2, 0, b"")
    assert client.is_ended
    assert client.connection.end_reason is None
    assert b"/never" not in client.world.tree.records


def test_reads_before_the_close_are_answered_before_it(client: Client) -> None:
    client.send.create(b"/a")
    client.send.get_data(b"/a")
    client.send.close()
    client.world.run_disk()
    assert [reply.code for reply in client.replies()] == [0, 0, 0]


def test_a_connection_that_is_lost_forgets_its_replies_but_not_its_writes(client: Client) -> None:
    client.send.create(b"/a")
    client.send.get_data(b"/a")
    client.disconnect()
    client.world.run_disk()
    assert client.output() == b""
    assert b"/a" in client.world.tree.records
    assert not client.world.replica.connections
    assert client.session_id in client.world.tree.sessions


def test_a_connection_with_bytes_to_send_is_ready(client: Client) -> None:
    other = client.world.client()
    client.get_data(b"/", watch=True)
    client.world.is_stepped = True
    other.send.set_data(b"/", b"x")
    assert list(client.world.replica.ready) == []
    client.world.run_disk()
    assert list(client.world.replica.ready) == [client.connection, other.connection]


def test_a_slow_reader_of_replies_is_not_read(client: Client) -> None:
    client.create(b"/a", bytes(1 << 19))
    request = jute.buffer(jute.int32(1) + jute.int32(Opcode.GET_DATA) + jute.buffer(b"/a") + b"\0")
    client.receive(request * 4)
    assert client.is_blocked
    answered = len(client.replies())
    assert answered == 2
    while client.is_blocked or client.has_unread_input:
        answered += len(client.replies())
    assert answered + len(client.replies()) == 4


def test_a_slow_reader_of_events_is_cut_off(world: World) -> None:
    watcher = world.client()
    watcher.add_watch(b"/", 1)
    path = b"/" + bytes([97]) * 1_000_000
    connection = watcher.connection
    for _ in range(limits.UNSENT_BYTES_MAX // len(path) + 2):
        connection.send_event(event_frame(3, path, 1))
    assert watcher.is_ended
    assert "does not read" in (connection.end_reason or "")
    assert connection.out == []
    assert not world.replica.watches.has(b"/", connection, 3)


def test_reads_after_a_write_cannot_fill_the_memory(client: Client) -> None:
    client.create(b"/big", bytes(1_000_000))
    client.send.create(b"/a")
    for _ in range(1_000):
        client.send.get_data(b"/big")
    client.world.run_disk()
    assert client.connection.out_bytes <= limits.UNSENT_BYTES_MAX + (2 << 20)


# --- stats ----------------------------------------------------------------------------------------


def test_a_connection_counts_what_it_receives_and_sends(client: Client) -> None:
    connection = client.connection
    client.create(b"/a")
    client.world.replica.now_ms += 7
    client.get_data(b"/a")
    assert (connection.stats.received, connection.stats.sent) == (3, 3)
    assert (connection.stats.last_opcode, connection.stats.last_xid, connection.stats.last_zxid) == (
        Opcode.GET_DATA,
        2,
        2,
    )
    connection.stats.reset()
    assert (
        connection.stats.received,
        connection.stats.sent,
        connection.stats.last_xid,
        connection.stats.last_zxid,
    ) == (0, 0, -1, -1)


def test_a_client_that_only_reads_has_last_response_stats(client: Client) -> None:
    reader = client.world.client()
    connection = reader.connection
    assert (connection.stats.last_opcode, connection.stats.last_xid) == (Opcode.CREATE_SESSION, 0)
    zxid = connection.stats.last_zxid
    assert zxid == client.world.replica.tree.zxid
    client.create(b"/a")
    client.world.replica.now_ms += 7
    reader.get_data(b"/a")
    assert connection.stats.last_zxid == zxid + 1
    assert connection.stats.last_response_ms == client.world.replica.now_ms
    assert connection.stats.last_latency_ms == 0


def test_latency_is_from_reading_to_the_reply(client: Client) -> None:
    client.send.create(b"/a")
    client.world.replica.now_ms += 25
    client.world.run_disk()
    connection, stats = client.connection, client.world.replica.stats
    assert (connection.stats.last_latency_ms, connection.stats.latency_max_ms, connection.stats.latency_total_ms) == (
        25,
        25,
        25,
    )
    assert (stats.update_count, stats.update_total_ms, stats.latency_max_ms) == (1, 25, 25)
    assert stats.proposals == 2
    stats.reset()
    assert (stats.update_count, stats.update_total_ms, stats.latency_max_ms, stats.proposals) == (0, 0, 0, 0)
