"""The request throttle, which holds writes while too many are in flight."""

import pytest

from tests.replica.client import Client, Reply
from tests.replica.world import World
from zkstore.protocol import jute
from zkstore.protocol.opcodes import XID_AUTH, XID_PING, Opcode
from zkstore.protocol.records import AuthPacket

THROTTLED = -127


@pytest.fixture
def world() -> World:
    """A server that allows two writes in flight."""
    return World(requests_max=2)


def codes(client: Client) -> list[tuple[int, int]]:
    return [(reply.xid, reply.code) for reply in client.replies()]


def test_writes_in_flight_stay_within_the_limit(world: World) -> None:
    client = world.client()
    xids = [client.send.create(b"/n%d" % number) for number in range(5)]
    assert world.replica.role.outstanding_count == 2
    world.seal()
    world.finish()
    assert world.replica.role.outstanding_count == 2
    assert codes(client) == [(xid, 0) for xid in xids[:2]]
    world.run_disk()
    assert codes(client) == [(xid, 0) for xid in xids[2:]]
    assert world.replica.stats.requests_queued == 3


def test_sets_are_answered_and_give_their_turn_to_the_next(world: World) -> None:
    client = world.client()
    client.create(b"/a")
    xids = [client.send.set_data(b"/a", b"%d" % number) for number in range(5)]
    world.run_disk()
    assert codes(client) == [(xid, 0) for xid in xids]


def test_a_client_with_many_writes_does_not_keep_out_one_with_few(world: World) -> None:
    many, few = world.client(), world.client()
    for client in [many] * 20 + [few]:
        client.send.create(b"/n-", flags=2)
    world.run_disk()
    assert [reply.path for reply in few.replies()] == [b"/n-%010d" % 4]
    assert len(many.replies()) == 20


def test_a_read_waits_only_behind_its_own_clients_writes(world: World) -> None:
    client, other = world.client(), world.client()
    for number in range(3):
        client.send.create(b"/n%d" % number)
    own, others = client.send.exists(b"/n2"), other.send.exists(b"/n2")
    assert (codes(client), codes(other)) == ([], [(others, -101)])
    world.run_disk()
    assert codes(client)[-1] == (own, 0)


def test_where_nothing_is_in_flight_nobody_waits(world: World) -> None:
    client = world.client()
    assert client.create(b"/a").code == 0
    client.send.get_data(b"/a")
    assert [reply.code for reply in client.replies()] == [0]
    assert world.replica.stats.requests_queued == 0


def test_pings_do_not_wait(world: World) -> None:
    client = world.client()
    for number in range(4):
        client.send.create(b"/n%d" % number)
    client.request(Opcode.PING, b"", xid=XID_PING)
    assert codes(client) == [(XID_PING, 0)]


def test_a_login_does_not_wait_for_other_clients(world: World) -> None:
    client, other = world.client(), world.client()
    for number in range(4):
        other.send.create(b"/n%d" % number)
    assert client.add_auth("digest", b"bob:secret") == 0


def test_a_login_behind_a_request_that_has_waited_for_too_long_counts_for_what_comes_after_it() -> None:
    world = World(requests_max=1, request_wait_ms_max=100)
    client, other = world.client(), world.client()
    other.send.create(b"/n0")
    late = client.send.delete(b"/n0")
    client.request(Opcode.AUTH, AuthPacket(0, "digest", b"bob:secret").encode(), xid=XID_AUTH)
    world.replica.now_ms += 101
    mine = client.send.create(b"/mine", acl=((31, "auth", ""),))
    world.run_disk()
    assert codes(client) == [(late, THROTTLED), (XID_AUTH, 0), (mine, 0)]


def test_a_request_in_pieces_takes_its_turn_when_it_is_whole(world: World) -> None:
    client, slow = world.client(), world.client()
    frame = jute.buffer(jute.int32(9) + jute.int32(Opcode.DELETE) + jute.buffer(b"/n1") + jute.int32(-1))
    slow.receive(frame[:10])
    for number in range(3):
        client.send.create(b"/n%d" % number)
    slow.receive(frame[10:])
    assert not slow.frames()
    world.run_disk()
    assert codes(slow) == [(9, 0)]


def test_a_request_that_has_waited_for_too_long_is_refused_in_its_place() -> None:
    world = World(requests_max=1, request_wait_ms_max=100)
    client = world.client()
    xids = [client.send.create(b"/n%d" % number) for number in range(2)]
    world.replica.now_ms += 100
    xids.append(client.send.create(b"/n2"))
    world.replica.now_ms += 1
    world.run_disk()
    assert codes(client) == [(xids[0], 0), (xids[1], THROTTLED), (xids[2], 0)]
    assert world.tree.records.keys() >= {b"/n0", b"/n2"}
    assert b"/n1" not in world.tree.records
    assert world.replica.stats.requests_throttled == 1


def test_a_refusal_comes_after_what_was_asked_before() -> None:
    world = World(requests_max=2, request_wait_ms_max=100)
    client, other = world.client(), world.client()
    other.send.create(b"/n0")
    world.seal()
    first = client.send.create(b"/n1")
    late = client.send.create(b"/n2")
    world.replica.now_ms += 101
    world.finish()  # only the other client's write
    assert not client.frames(), "a refusal has passed the answer to what was asked before"
    world.run_disk()
    assert codes(client) == [(first, 0), (late, THROTTLED)]


def test_closing_a_session_is_never_refused() -> None:
    world = World(requests_max=1, request_wait_ms_max=100, check_request_age=True)
    client = world.client()
    client.send.create(b"/n", flags=1)
    xid = client.send.close()
    world.replica.now_ms += 40_000
    world.run_disk()
    assert codes(client)[-1] == (xid, 0)
    assert client.is_ended
    assert b"/n" not in world.tree.records


def test_a_request_older_than_its_sessions_timeout_ends_the_connection_where_that_is_asked_for() -> None:
    for drops, checks_age in ((True, True), (True, False), (False, True)):
        drops_stale = drops and checks_age
        world = World(requests_max=1, drop_stale_requests=drops, check_request_age=checks_age)
        client = world.client()
        client.send.create(b"/n0")
        client.send.create(b"/n1")
        client.send.create(b"/n2")
        world.replica.now_ms += client.timeout_ms + 1
        world.run_disk()
        assert client.is_ended == drops_stale
        assert (b"/n1" in world.tree.records, b"/n2" in world.tree.records) == (not drops_stale, not drops_stale)
        assert world.replica.stats.requests_dropped == drops_stale


def test_requests_of_a_disconnected_client_are_dropped(world: World) -> None:
    client, other = world.client(), world.client()
    for number in range(4):
        client.send.create(b"/n%d" % number)
    other.send.create(b"/o")
    client.disconnect()
    world.run_disk()
    assert set(world.tree.records) & {b"/n2", b"/n3"} == set()
    assert [code for _, code in codes(other)] == [0]


def test_an_invalid_frame_ends_the_connection_after_the_queued_requests(world: World) -> None:
    client = world.client()
    client.send.create(b"/a")
    client.receive(jute.int32(1 << 30))
    assert client.is_ended
    world.run_disk()
    assert b"/a" in world.tree.records


def test_a_packet_that_cannot_be_read_ends_its_own_connection_and_nothing_else(world: World) -> None:
    client, other = world.client(), world.client()
    for number in range(3):
        other.send.create(b"/n%d" % number)
    client.send.set_data(b"/")
    client.request(Opcode.AUTH, b"\0\0")
    other.send.create(b"/n3")
    world.run_disk()
    assert client.is_ended
    assert [code for _, code in codes(other)] == [0] * 4


def test_queued_requests_proceed_after_the_disk_was_full(world: World) -> None:
    client = world.client()
    xids = [client.send.create(b"/n%d" % number) for number in range(4)]
    world.seal()
    world.lose()
    assert codes(client) == [(xid, -1) for xid in xids[:2]]
    world.run_disk()
    assert codes(client) == [(xid, 0) for xid in xids[2:]]


def test_replies_are_those_of_a_server_without_limits() -> None:
    def play(world: World) -> list[list[Reply]]:
        clients = [world.client() for _ in range(3)]
        for number in range(30):
            client = clients[number % 3]
            client.send.create(b"/%d-%d" % (number % 3, number % 7), b"%d" % number)
            client.send.get_data(b"/%d-%d" % (number % 3, number % 5))
            client.send.set_data(b"/%d-%d" % (number % 3, number % 4), b"x")
            client.send.sync()
        world.run_disk()
        return [client.replies() for client in clients]

    def without_zxids(replies: list[list[Reply]]) -> list[list[tuple[int, int, int]]]:
        return [[(reply.xid, reply.code, len(reply.body)) for reply in each] for each in replies]

    assert without_zxids(play(World(requests_max=1))) == without_zxids(play(World()))
