"""A long setWatches is served in slices, and restores what a short one would."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.replica.flow.turn_taking import Frames, finish, plant, turn
from tests.replica.world import World
from zkstore.model.watches import EventType
from zkstore.protocol.records import SetWatches, SetWatches2
from zkstore.replica.settings import SliceLimits

pytestmark = pytest.mark.request_path

PATHS = st.lists(st.sampled_from([b"", b"/", b"/old", b"/new", b"/new/child", b"/gone"]), max_size=6).map(tuple)


def test_other_clients_are_served_while_many_watches_are_restored() -> None:
    world, paths = World(is_stepped=True, turn_ns=1), tuple(b"/%d" % number for number in range(20_000))
    returning, other = world.client(), world.client()
    frames = Frames()
    turn(world, (returning, frames.set_watches(SetWatches(0, (), paths, ())) + frames.exists(b"/")))
    while world.replica.turns.is_busy:
        before = world.replica.watches.watch_count
        turn(world, (other, Frames().exists(b"/")))
        assert world.replica.watches.watch_count - before < 1_000
        assert len(other.replies()) == 1
    assert [reply.xid for reply in finish(world, returning)[0]] == [1, 2]
    assert world.replica.watches.held(returning.connection) == list(paths)


def test_a_change_between_two_slices_fires_once_whether_its_watch_is_restored_yet_or_not() -> None:
    world, paths = World(is_stepped=True, turn_ns=1), tuple(b"/%d" % number for number in range(20_000))
    returning, writer = world.client(), world.client()
    turn(world, (returning, Frames().set_watches(SetWatches(world.tree.zxid, (), paths, ()))))
    turn(world, (writer, Frames().create(paths[0]) + Frames().create(paths[-1])))
    assert paths[-1] in world.tree.records and returning.is_blocked
    assert [reply.code for reply in finish(world, returning)[0]] == [0]
    assert returning.events() == [(EventType.NODE_CREATED, paths[0]), (EventType.NODE_CREATED, paths[-1])]


def test_missed_events_come_before_the_reply_and_those_of_changes_between_two_slices_after_it() -> None:
    world, paths = World(is_stepped=True, turn_ns=1), tuple(b"/%d" % number for number in range(20_000))
    plant(world, [paths[-1]])
    returning, writer = world.client(), world.client()
    turn(world, (returning, Frames().set_watches(SetWatches(0, (), paths, ()))))
    turn(world, (writer, Frames().create(paths[1]) + Frames().create(paths[0])))
    assert len(writer.replies()) == 2 and not returning.connection.out
    while returning.connection.waiting:
        turn(world)
    assert returning.connection.out[1][4:8] == (1).to_bytes(4)
    assert returning.events() == [(EventType.NODE_CREATED, path) for path in (paths[-1], paths[1], paths[0])]
    plant(world, [paths[2]])
    assert returning.events() == [(EventType.NODE_CREATED, paths[2])]


def test_a_client_that_leaves_between_two_slices_leaves_no_watch() -> None:
    world, paths = World(is_stepped=True, turn_ns=1), tuple(b"/%d" % number for number in range(20_000))
    returning = world.client()
    turn(world, (returning, Frames().set_watches(SetWatches(0, (), paths, ()))))
    assert world.replica.watches.watchers(paths[0])
    returning.disconnect()
    finish(world)
    assert not any(map(world.replica.watches.watchers, paths))


@given(st.tuples(PATHS, PATHS, PATHS, PATHS, PATHS), st.integers(1, 4))
def test_slices_of_any_size_restore_the_same(lists: tuple[tuple[bytes, ...], ...], size: int) -> None:
    outcomes = []
    for slice_paths in (size, 100):
        world = World(is_stepped=True, turn_ns=1, slices=SliceLimits(items=slice_paths))
        plant(world, [b"/old"])
        seen_zxid = world.tree.zxid
        plant(world, [b"/new", b"/new/child"])
        client = world.client()
        turn(world, (client, Frames().set_watches(SetWatches2(seen_zxid, *lists))))
        restored = finish(world, client)
        plant(world, [b"/gone", b"/gone/child", b"/old/child"])
        outcomes.append((restored, client.events()))
    assert outcomes[0] == outcomes[1]
