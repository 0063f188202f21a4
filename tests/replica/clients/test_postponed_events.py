"""A read in slices has the effect that it would have had in one step: its reply, and then the events in order."""

import random
from typing import Any

import pytest

from tests.replica.client import Client, Ops, Reply, WatchEvent
from tests.replica.keeper import frames
from tests.replica.keeper.exchanges import exchange, turn
from tests.replica.keeper.frames import CHANGED, CHILD, PERSISTENT, Request, filtered_list, multi_read, read
from tests.replica.world import World
from zkstore.model.acl import OPEN_ACL, READ, Acl
from zkstore.protocol.opcodes import XID_PING, Opcode
from zkstore.protocol.records import SetWatches2
from zkstore.replica.settings import SliceLimits

PATHS = (b"/a", b"/a/a", b"/a/b", b"/b", b"/b/a", b"/c")
UNREADABLE = (Acl(31 - READ, "world", "anyone"),)


@pytest.mark.parametrize(
    "listing", [multi_read(read(8, b"/p", True)), filtered_list(b"/p", PERSISTENT, True)], ids=["multi", "filtered"]
)
def test_a_child_that_is_made_during_a_long_listing_has_its_event_in_order_and_with_its_zxid(listing: Request) -> None:
    filled = World()
    frames.make(filled.client(), b"/other", b"/p", *(b"/p/%d" % number for number in range(11_000)))
    world = World(filled.tree, is_stepped=True, turn_ns=1)
    reader, writer = world.client(), world.client()
    frames.read_flags(reader)
    reader.get_data(b"/other", watch=True)
    world.clock.step_ns = 500_000
    zxid = world.tree.zxid
    reader.request(*listing)
    writer.create(b"/p/new")
    writer.set_data(b"/other")
    reply, *events = exchange(reader)
    assert (reply.zxid, b"new" in reply.body) == (zxid, False)
    assert events == [WatchEvent(CHILD, b"/p", zxid + 1), WatchEvent(CHANGED, b"/other", zxid + 2)]


def test_a_ping_that_overtakes_a_read_in_slices_shows_no_later_zxid() -> None:
    world = World(is_stepped=True, turn_ns=1, slices=SliceLimits(items=1, work_ns=0))
    reader, writer = world.client(), world.client()
    frames.read_flags(reader)
    zxid = world.tree.zxid
    reader.request(*multi_read(*[read(4, b"/")] * 200))
    world.clock.step_ns = 500_000
    writer.create(b"/new")
    reader.request(Opcode.PING, b"", xid=XID_PING)
    ping, reply = exchange(reader)
    assert (ping.xid, ping.zxid, reply.zxid) == (XID_PING, zxid, zxid)
    reader.request(Opcode.PING, b"", xid=XID_PING)
    assert [each.zxid for each in exchange(reader)] == [zxid + 1]


def change(writer: Client, chance: random.Random) -> None:
    def operation() -> Any:
        return chance.choice((Ops.create, Ops.create, Ops.delete, Ops.set_data))(chance.choice(PATHS))

    if chance.random() < 0.1:
        writer.set_acl(chance.choice(PATHS), chance.choice((OPEN_ACL, UNREADABLE)))
    else:
        writer.multi(*(operation() for _ in range(chance.choice((1, 1, 2, 3)))))


def draw_request(chance: random.Random, zxid: int) -> Request:
    some = [tuple(chance.choices(PATHS, k=3)) for _ in range(3)]
    parts = [read(chance.choice((3, 4, 8)), chance.choice(PATHS), watch=True) for _ in range(8)]
    return chance.choice(
        (
            multi_read(*parts),
            multi_read(*parts),
            Request(Opcode.SET_WATCHES2, SetWatches2(zxid - chance.randrange(4), *some, (), ()).encode()),
            filtered_list(b"/a", PERSISTENT, watch=True),
            Request(Opcode.GET_ALL_CHILDREN_NUMBER, frames.text(b"/a")),
        )
    )


def outcome(seed: int, slices: SliceLimits) -> object:
    """Return all that a client gets, and the watches that it has left, if changes follow its request."""
    chance = random.Random(seed)
    world = World(is_stepped=True, turn_ns=1, slices=slices, crowd_watchers_min=chance.choice((1, 32)))
    reader, writer = world.client(), world.client()
    frames.read_flags(reader)
    for _ in range(20):
        change(writer, chance)
    reader.exists(chance.choice(PATHS), watch=True)
    reader.add_watch(chance.choice(PATHS), chance.randrange(2))
    reader.request(*draw_request(chance, world.tree.zxid))
    for _ in range(8):
        for _ in range(3):
            change(writer, chance)
        turn(world)
    output = [
        each._replace(body=bytes(sorted(each.body))) if isinstance(each, Reply) else each for each in exchange(reader)
    ]  # Children that were deleted meanwhile may come in another order.
    assert not world.replica.watches.listeners
    return output, sorted(world.replica.watches.held(reader.connection)), sorted(reader.connection.withheld)


@pytest.mark.parametrize("seeds", [range(60), pytest.param(range(60, 2_000), marks=pytest.mark.long)], ids=str)
def test_changes_between_the_slices_give_what_changes_after_one_step_give(seeds: range) -> None:
    for seed in seeds:
        assert outcome(seed, SliceLimits(1, 1, 16, 1)) == outcome(seed, SliceLimits()), seed
