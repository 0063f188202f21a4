"""Keeper's reads may be as large as the plain reads that they stand for, and still take little memory."""

import random
import sys
from typing import Any

import pytest

from tests.replica.client import Client, Reply, WatchEvent
from tests.replica.clients.subtrees import with_subtree, write
from tests.replica.keeper.exchanges import MIB, exchange, turn
from tests.replica.keeper.frames import (
    CHANGED,
    CREATED,
    END,
    MARSHALLING,
    NO_NODE,
    PERSISTENT,
    SYSTEM_ERROR,
    Request,
    call,
    create,
    filtered_list,
    list_recursive,
    list_with,
    multi,
    multi_read,
    read,
    read_flags,
    result,
    set_data,
)
from tests.replica.world import World
from zkstore import limits
from zkstore.errors import BadArgumentsError
from zkstore.protocol import jute
from zkstore.protocol.opcodes import XID_PING, Opcode
from zkstore.replica.settings import SliceLimits

VALUE = bytes(MIB // 2)
MISSING = read(3, b"/" + b"x" * 500)
TEN_VALUES = [read(4, b"/value")] * 10
THROTTLES = pytest.mark.parametrize("requests_max", [0, 1], ids=["plain", "throttled"])


def clickhouse(**settings: Any) -> Client:
    filled = World()
    filled.client().create(b"/value", VALUE)
    client = World(filled.tree, is_stepped=True, turn_ns=limits.TURN_NS, **settings).client()
    read_flags(client)
    return client


def stall(client: Client, request: Request) -> None:
    """Let the server send what it will to a client that does not read."""
    client.request(*request)
    while client.world.replica.turns.is_busy:
        turn(client.world)
    assert 0 < client.connection.out_bytes < 2 * MIB


@THROTTLES
@pytest.mark.parametrize(("frame_bytes_max", "count"), [(1_000, 5), (limits.FRAME_BYTES_MAX, 4_000)])
def test_a_multi_read_may_exceed_jute_maxbuffer(requests_max: int, frame_bytes_max: int, count: int) -> None:
    client, change = clickhouse(requests_max=requests_max, frame_bytes_max=frame_bytes_max), set_data(b"/", b"")
    client.world.replica.long_requests.room_bytes = 0  # The tree is full.
    first, reply, last = exchange(client, change, multi_read(*[MISSING] * count), change)
    assert (first.stat.version, last.stat.version) == (1, 2)
    assert reply.body == result(3, code=NO_NODE) * count + END


@THROTTLES
@pytest.mark.parametrize("size", [1_000, MIB])
def test_a_client_that_was_told_a_larger_size_keeps_its_connection_after_a_large_write(
    requests_max: int, size: int
) -> None:
    client, change = clickhouse(requests_max=requests_max, frame_bytes_max=size), set_data(b"/", b"")
    assert client.get_data(b"/keeper/max_request_size").data == b"%d" % limits.MULTI_READ_BYTES_MAX
    replies = exchange(client, change, set_data(b"/", bytes(size)), change)
    assert [reply.code for reply in replies] == [0, BadArgumentsError.code, 0]
    assert (replies[2].stat.version, client.world.replica.stats.large_requests) == (2, 1)
    exchange(client, set_data(b"/", bytes(size)))
    assert sum("jute.maxbuffer" in line for line in client.world.replica.notices) == 1


def test_other_large_requests_close_the_connection_as_in_zookeeper() -> None:
    writer, boundless = clickhouse(), clickhouse()
    without_flags = writer.world.client()
    assert exchange(writer, set_data(b"/", bytes(MIB))) == exchange(without_flags, multi_read(*[MISSING] * 4_000)) == []
    boundless.receive(jute.int32(limits.MULTI_READ_BYTES_MAX + 1))
    assert writer.is_ended and without_flags.is_ended and boundless.is_ended


def test_a_multi_read_that_does_not_fit_into_memory_fails_alone() -> None:
    client = clickhouse()
    client.world.replica.memory.set_limit(16 * MIB, -MIB)
    replies = exchange(client, multi_read(*[MISSING] * 4_000), MISSING)
    assert [reply.code for reply in replies] == [SYSTEM_ERROR, NO_NODE]


def test_a_reply_may_be_far_larger_than_the_memory_for_connections() -> None:
    client = clickhouse()
    client.world.replica.memory.set_limit(64 * MIB, -4 * MIB)
    (reply,) = exchange(client, multi_read(*TEN_VALUES * 7))
    assert len(reply.body) > limits.REPLY_BYTES_MAX
    assert [each.response.data == VALUE for each in reply.results] == [True] * 70


@pytest.mark.parametrize("count", [50, limits.NEW_NAMES_AT_ONCE + 1], ids=["at once", "in slices"])
def test_a_plain_list_may_exceed_the_usual_limit_after_the_flags(monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    filled = World()
    writer = filled.client()
    writer.create(b"/p")
    call(writer, multi(*[create(b"/p/%030d" % number) for number in range(count)]))
    requests = read(8, b"/p"), read(12, b"/p", watch=True), filtered_list(b"/p", 0)
    expected = [call(writer, request).body for request in requests]

    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 1_000)
    world = World(filled.tree, is_stepped=True, frame_bytes_max=1_000, slices=SliceLimits(reply_bytes=1_000))
    client = world.client()
    assert [reply.code for reply in exchange(client, *requests)] == [MARSHALLING] * 3
    read_flags(client)
    assert [reply.body for reply in exchange(client, *requests)] == expected
    assert world.replica.watches.watch_count == 1


def test_a_reply_that_no_frame_can_hold_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LONG_REPLY_BYTES_MAX", 4 * MIB)
    assert [each.code for each in exchange(clickhouse(), multi_read(*TEN_VALUES), MISSING)] == [MARSHALLING, NO_NODE]


def test_other_output_follows_a_reply_that_is_partly_sent() -> None:
    client = clickhouse()
    writer = client.world.client()
    zxid = client.world.tree.zxid
    stall(client, multi_read(*TEN_VALUES, read(4, b"/value", watch=True), read(3, b"/new", watch=True)))
    writer.set_data(b"/value", b"late")
    writer.create(b"/new")
    client.request(Opcode.PING, b"", xid=XID_PING)
    reply, ping, *events = exchange(client)
    assert (reply.zxid, reply.codes, ping.xid) == (zxid, [0] * 11 + [NO_NODE], XID_PING)
    assert ping.zxid == zxid, "a client that resumed from a later zxid would miss the events"
    assert events == [WatchEvent(CHANGED, b"/value", zxid + 1), WatchEvent(CREATED, b"/new", zxid + 2)]
    assert client.world.replica.watches.watch_count == 0


def test_a_client_that_never_reads_its_reply_expires_and_leaves_nothing() -> None:
    world = (client := clickhouse()).world
    stall(client, multi_read(*TEN_VALUES))
    for _ in range(40):
        world.pass_time(1_000)
        turn(world)
    assert client.is_ended
    assert (world.tree.on_seal, world.replica.gate._jobs) == ([], {})


@pytest.mark.parametrize("is_read", [True, False])
def test_a_request_is_freed_without_a_garbage_collection(is_read: bool) -> None:
    client, (opcode, body) = clickhouse(), multi_read(*TEN_VALUES, *[MISSING] * 100)
    frame = jute.buffer(jute.int32(1) + jute.int32(opcode) + body)
    references = sys.getrefcount(frame)
    client.receive(frame)
    turn(client.world)
    assert sys.getrefcount(frame) > references
    if is_read:
        exchange(client)
    else:
        client.disconnect()
    client.world.pass_time(100)
    turn(client.world)
    assert sys.getrefcount(frame) == references


def test_the_old_values_that_a_waiting_reply_keeps_count_as_its_memory() -> None:
    world = (client := clickhouse()).world
    writer = world.client()
    stall(client, multi_read(*TEN_VALUES))
    before = client.connection.queued_bytes()
    writer.delete(b"/value")
    world.pass_time(100)
    turn(world)
    assert client.connection.queued_bytes() > before + len(VALUE)


def content(reply: Reply) -> list[object]:
    """Return a multiRead's results, whatever the order of the children."""
    return [
        (code, [sorted(field) if type(field) in (tuple, list) else field for field in response or ()])
        for _, code, response in reply.results
    ]


@pytest.mark.parametrize("seed", range(6))
def test_changes_during_either_pass_do_not_show(seed: int) -> None:
    world = World(is_stepped=True, turn_ns=1, slices=SliceLimits(work_ns=1, reply_bytes=100))
    writer = with_subtree(world, chance := random.Random(seed))
    parts = [list_recursive(b"/t", 2)]
    for path in (b"/t", b"/t/a", b"/t/b/c", b"/tt/a", b"/keeper/api_version", b"/\0"):
        parts += [read(opcode, path) for opcode in (3, 4, 8, 12)]
        parts += [list_with(path), filtered_list(path, PERSISTENT), list_recursive(path)]
    reader, quiet = world.client(), World(world.check_chain()).client()
    read_flags(reader)
    alone = [result(part.opcode, (each := call(quiet, part)).body, each.code) for part in parts]
    reader.request(*multi_read(*parts))
    (reply,) = exchange(reader, meanwhile=lambda: write(writer, chance))
    assert content(reply) == content(reply._replace(body=b"".join(alone) + END))
