"""Reads behind a write may produce far more than was forecast. A client that reads gets all the replies."""

import pytest

from tests.replica.client import Client, Ops
from tests.replica.flow.turn_taking import Frames, finish, turn
from tests.replica.world import World
from zkstore import limits
from zkstore.replica.flow.turns import Turns

MIB = 1 << 20
READS = 100


@pytest.fixture
def client(monkeypatch: pytest.MonkeyPatch) -> Client:
    monkeypatch.setattr(limits, "UNSENT_BYTES_MAX", 2 * MIB)
    client = World(is_stepped=True).client()
    client.create(b"/p")
    return client


def pipeline(client: Client, verb: str, last: str | None = None) -> None:
    """Commit a write after which each of the reads behind it has a reply of 50 kB."""
    frames = Frames()
    data = frames.multi(*(Ops.create(b"/p/%0250d" % number, flags=1) for number in range(200)))
    for _ in range(READS):
        data += frames.multi_read(Ops.get_children(b"/p")) if verb == "multi_read" else getattr(frames, verb)(b"/p")
    if last is not None:
        data += getattr(frames, last)(b"/p/last")
    turn(client.world, (client, data), has_disk=False)
    turns: Turns = client.world.replica.turns
    while turns.is_busy:
        turn(client.world, has_disk=False)
    client.world.run_disk()


@pytest.mark.parametrize("verb", ["get_children", "get_children2", "get_ephemerals", "multi_read"])
def test_the_reads_wait_until_the_client_has_read_and_hold_up_nobody(client: Client, verb: str) -> None:
    pipeline(client, verb)
    assert client.connection.out_bytes < limits.OUTPUT_BYTES_MAX + 60_000
    assert client.world.replica.window.work_ns == 0
    turn(client.world, (client, Frames().delete(b"/p/%0250d" % 0)))
    *replies, deleted = finish(client.world, client)[0]
    assert [(reply.xid, reply.code) for reply in replies] == [(1 + number, 0) for number in range(1 + READS)]
    assert len({reply.body for reply in replies[1:]}) == 1
    assert (deleted.code, client.world.replica.window.work_ns, client.connection.deferred_bytes) == (0, 0, 0)


@pytest.mark.parametrize("last", ["create", "sync"])
def test_reads_before_another_write_or_a_sync_cannot_wait_and_close_nothing(client: Client, last: str) -> None:
    client.world.replica.memory.set_limit(9 * MIB, 1 << 30)
    client.add_watch(b"/p", 1)
    pipeline(client, "get_children", last)
    replies = finish(client.world, client)[0]
    assert [reply.code for reply in replies] == [0] * (2 + READS)
    assert {len(reply.children) for reply in replies[1:-1]} == {200}
