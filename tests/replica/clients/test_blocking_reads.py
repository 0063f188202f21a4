"""The ordering of history requests among a connection's other requests."""

import pytest

from tests.replica.client import Client
from tests.replica.world import World
from zkstore.errors import UnimplementedError
from zkstore.protocol.history import HISTORY, HistoryRequest, Kind
from zkstore.protocol.opcodes import XID_PING, Opcode
from zkstore.replica.clients.blocking_reads import BlockingRead

ASKED = HistoryRequest(Kind.FACTS).encode()


@pytest.fixture
def begun(world: World) -> list[BlockingRead]:
    """Enable history on the server, and return the list of reads that it has started."""
    history_reads: list[BlockingRead] = []
    world.replica.read_history = history_reads.append
    return history_reads


def ask(client: Client) -> int:
    return client.request(HISTORY, ASKED)


def outcome(client: Client) -> list[tuple[int, int]]:
    return [(reply.xid, reply.code) for reply in client.replies()]


def test_a_server_that_offers_none_answers_as_to_any_unknown_opcode(world: World) -> None:
    client = world.client()
    xid = ask(client)
    assert outcome(client) == [(xid, UnimplementedError.code)]


def test_later_requests_wait_until_it_is_answered(world: World, begun: list[BlockingRead]) -> None:
    client = world.client()
    first, second = ask(client), client.send.create(b"/a")
    world.run_disk()
    assert client.is_blocked
    assert outcome(client) == []
    assert b"/a" not in world.tree.records
    begun[0].reply(0, b"found")
    world.run_disk()
    assert outcome(client) == [(first, 0), (second, 0)]


def test_it_begins_when_the_writes_before_it_are_applied(world: World, begun: list[BlockingRead]) -> None:
    client = world.client()
    write, read, asked = client.send.create(b"/a"), client.send.exists(b"/a"), ask(client)
    assert begun == []
    world.run_disk()
    assert len(begun) == 1
    assert b"/a" in world.tree.records
    begun[0].reply(0, b"")
    assert outcome(client) == [(write, 0), (read, 0), (asked, 0)]


def test_it_begins_after_a_sync(world: World, begun: list[BlockingRead]) -> None:
    client = world.client()
    write, sync, asked = client.send.create(b"/a"), client.send.sync(), ask(client)
    world.run_disk()
    begun[0].reply(0, b"")
    assert outcome(client) == [(write, 0), (sync, 0), (asked, 0)]


def test_a_waiting_client_gets_ping_replies(world: World, begun: list[BlockingRead]) -> None:
    client = world.client()
    asked = ask(client)
    client.request(Opcode.PING, b"", xid=XID_PING)
    begun[0].reply(0, b"")
    assert outcome(client) == [(XID_PING, 0), (asked, 0)]


def test_the_reply_to_a_disconnected_client_is_dropped(world: World, begun: list[BlockingRead]) -> None:
    client = world.client()
    ask(client)
    client.disconnect()
    assert not begun[0].is_wanted
    begun[0].reply(0, b"")
    assert client.output() == b""


def test_requests_that_are_let_in_after_it_keep_their_order() -> None:
    world = World(requests_max=1)
    begun: list[BlockingRead] = []
    world.replica.read_history = begun.append
    client = world.client()
    sent = [client.send.create(b"/a"), ask(client), client.send.create(b"/b"), client.send.create(b"/c")]
    world.run_disk()
    assert len(begun) == 1
    assert b"/b" not in world.tree.records
    begun[0].reply(0, b"")
    world.run_disk()
    assert outcome(client) == [(xid, 0) for xid in sent]
    assert world.tree.stat(b"/b").czxid < world.tree.stat(b"/c").czxid
