"""Long requests are reassembled from many pieces, within a shared memory bound."""

import pytest

from tests.replica.client import Client
from tests.replica.world import World
from zkstore import limits
from zkstore.model.acl import OPEN_ACL
from zkstore.protocol import jute
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest
from zkstore.replica.long_requests import COPIES

MIB = 1 << 20


@pytest.fixture
def world() -> World:
    return World(frame_bytes_max=1 << 30)


def frame(path: bytes, size: int, xid: int = 1) -> bytes:
    body = CreateRequest(path, bytes(size), OPEN_ACL, 0).encode()
    return jute.buffer(jute.int32(xid) + jute.int32(Opcode.CREATE) + body)


def begin(client: Client, length: int) -> None:
    """Send the first bytes of a request of the given length."""
    client.receive(jute.int32(length) + jute.int32(1) + jute.int32(Opcode.CREATE) + bytes(100))


@pytest.mark.parametrize("piece", [700, 1 << 16, 99_991])
def test_a_long_request_is_whole_in_the_end_and_so_is_what_follows(world: World, piece: int) -> None:
    client = world.client()
    sent = frame(b"/a", 3 * MIB) + frame(b"/b", 5, xid=2) + frame(b"/c", 2 * MIB, xid=3)
    for at in range(0, len(sent), piece):
        client.receive(sent[at : at + piece])
    world.run_disk()
    assert [reply.code for reply in client.replies()] == [0, 0, 0]
    assert [len(client.get_data(path).data or b"") for path in (b"/a", b"/b", b"/c")] == [3 * MIB, 5, 2 * MIB]
    assert world.replica.long_requests.reserved_bytes == 0


def test_a_client_that_sends_a_long_request_slowly_is_alive(world: World) -> None:
    client = world.client()
    begin(client, 2 * MIB)
    for _ in range(10):
        world.pass_time(client.timeout_ms // 2)
        client.receive(b"some more")
    assert not client.is_ended


def test_long_requests_that_come_at_once_are_bounded_together_and_one_alone_is_not(world: World) -> None:
    first, second, third = world.client(), world.client(), world.client()
    begin(first, 1 << 30)
    begin(second, 2 * MIB)
    assert second.is_ended and not first.is_ended
    first.disconnect()
    begin(third, limits.LONG_REQUESTS_BYTES_MAX + 1)
    assert not third.is_ended


def test_a_request_that_memory_has_no_room_for_is_not_waited_for(world: World) -> None:
    world.replica.long_requests.room_bytes = 100 * MIB
    client, other = world.client(), world.client()
    begin(client, 100 * MIB // COPIES + 1)
    begin(other, 100 * MIB // COPIES)
    assert client.is_ended and not other.is_ended
    assert "MiB are left" in str(client.connection.end_reason)


def test_a_connection_without_a_session_cannot_send_long_requests(world: World) -> None:
    anonymous = world.raw_client()
    anonymous.receive(jute.int32(limits.FRAME_BYTES_MAX + 1))
    assert anonymous.is_ended


def test_a_client_that_is_being_sent_a_long_znode_still_gets_events_and_replies(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "UNSENT_BYTES_MAX", 2 * MIB)
    world = World(frame_bytes_max=4 * MIB, output_bytes_max=8 * MIB)
    reader, writer = world.client(), world.client()
    writer.receive(frame(b"/long", 3 * MIB))
    world.run_disk()
    writer.replies()
    reader.exists(b"/", watch=True)
    reader.send.get_data(b"/long")
    writer.set_data(b"/")
    reader.send.set_data(b"/")
    reader.send.get_data(b"/long")
    reader.send.exists(b"/")
    world.run_disk()
    assert not reader.is_ended
    assert [type(each).__name__ for each in reader.take()] == ["Reply", "WatchEvent", *["Reply"] * 3]
