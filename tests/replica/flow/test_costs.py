"""The estimates of work: a request that will cost much in a commit, which cannot pause, must count as much before."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.replica.client import Client, Ops
from tests.replica.flow.turn_taking import Frames, finish, plant, turn
from tests.replica.world import World
from zkstore import limits
from zkstore.model.acl import ALL, OPEN_ACL, Acl, Identity
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import AddWatchMode, Opcode
from zkstore.replica.clients.authentication import add_identities
from zkstore.replica.flow import costs

pytestmark = pytest.mark.request_path

LONG_ACL = (*(Acl(ALL, "digest", f"user{number}:x") for number in range(limits.ACL_ENTRIES_MAX - 1)), *OPEN_ACL)
DEEP = b"/d" * 500
FRAMES = Frames()


def prepared() -> tuple[World, Client]:
    """Return a world with a long ACL on /long, and a client with many identities and ephemerals."""
    world = World(is_stepped=True, turn_ns=limits.TURN_NS)
    plant(world, [b"/long"], LONG_ACL)
    client = world.client()
    add_identities(world.replica, client.connection, [Identity("digest", f"{number}:x") for number in range(200)])
    turn(world, (client, b"".join(FRAMES.create(b"/%d" % number, flags=1) for number in range(1_000))))
    finish(world, client)
    return world, client


@pytest.mark.parametrize(
    ("frame", "in_flight_max"),
    [
        pytest.param(FRAMES.get_data(b"/long"), 100, id="getData"),
        pytest.param(FRAMES.get_acl(b"/long"), 20, id="getACL"),
        pytest.param(FRAMES.multi_read(*[Ops.get_data(b"/long")] * 4), 20, id="multiRead"),
        pytest.param(FRAMES.who_am_i(), 120, id="whoAmI"),
        pytest.param(FRAMES.get_ephemerals(b"/"), 120, id="getEphemerals"),
        pytest.param(FRAMES.set_data(b"/long"), 100, id="setData"),
        pytest.param(FRAMES.delete(b"/long/child"), 100, id="delete"),
        pytest.param(FRAMES.multi(*[Ops.check(b"/long")] * 10), 10, id="multi"),
        pytest.param(FRAMES.create(b"/no/parent", acl=LONG_ACL), 10, id="create"),
        pytest.param(FRAMES.set_acl(b"/missing", LONG_ACL), 10, id="setACL"),
        pytest.param(FRAMES.set_data(DEEP), 120, id="deep path"),
        pytest.param(FRAMES.set_data(b"/", bytes(100_000)), 30, id="large value"),
        pytest.param(FRAMES.create(b"/zookeeper/quota/a/zookeeper_stats"), 20, id="new quota"),
        pytest.param(FRAMES.multi(Ops.create(b"/zookeeper/quota/a/zookeeper_stats")), 20, id="new quota in a multi"),
    ],
)
def test_few_costly_requests_wait_for_one_commit_and_all_get_their_replies(frame: bytes, in_flight_max: int) -> None:
    world, client = prepared()
    turn(world, (client, FRAMES.set_data(b"/") + frame * 150), has_disk=False)
    while world.replica.turns.is_busy:
        turn(world, has_disk=False)
    assert 1 < len(client.connection.waiting) <= in_flight_max
    assert len(finish(world, client)[0]) == 151


@pytest.mark.parametrize(
    ("path", "mode"), [(b"/q", AddWatchMode.PERSISTENT), (b"/", AddWatchMode.PERSISTENT_RECURSIVE)]
)
def test_a_writer_is_expected_to_cause_as_many_events_as_it_has_just_caused(path: bytes, mode: int) -> None:
    def in_flight(client: Client) -> int:
        turn(world, (client, FRAMES.create(b"/q/item", flags=2) * 3_000), has_disk=False)
        while world.replica.turns.is_busy:
            turn(world, has_disk=False)
        count = len(client.connection.waiting)
        finish(world, client)
        return count

    world = World(is_stepped=True, turn_ns=limits.TURN_NS)
    plant(world, [b"/q"])
    writer, *watchers = [world.client() for _ in range(limits.CROWD_WATCHERS_MIN)]
    for watcher in watchers:
        watcher.add_watch(path, mode)
    unwatched = in_flight(writer)
    assert in_flight(writer) < unwatched / 3
    for watcher in watchers:
        watcher.disconnect()
    in_flight(writer)
    assert in_flight(writer) == pytest.approx(unwatched, rel=0.1)


def test_a_multi_takes_less_of_the_window_than_its_operations_would_one_by_one() -> None:
    def work_ns(frames: bytes) -> int:
        world = World()
        world.client().receive(frames)
        return world.replica.window.work_ns

    assert 0.4 < work_ns(FRAMES.multi(*[Ops.set_data(b"/")] * 100)) / work_ns(FRAMES.set_data(b"/") * 100) < 0.7


def test_syncs_that_wait_count_in_the_window() -> None:
    world = World(is_stepped=True, turn_ns=limits.TURN_NS)
    client = world.client()
    turn(world, (client, FRAMES.set_data(b"/") + FRAMES.sync() * 5_000), has_disk=False)
    while world.replica.turns.is_busy:
        turn(world, has_disk=False)
    assert 1_000 < len(client.connection.waiting) < 2_500
    assert len(finish(world, client)[0]) == 5_001
    assert world.replica.window.work_ns == 0


def test_long_acls_that_are_read_behind_a_write_count_as_memory() -> None:
    world = World()
    plant(world, [b"/long"], LONG_ACL)
    client = world.client()
    client.receive(FRAMES.set_data(b"/") + FRAMES.get_acl(b"/long") * 10)
    estimated = client.connection.deferred_bytes
    world.run_disk()
    assert len(client.output()) / 2 < estimated


@given(st.sampled_from(Opcode), st.lists(st.sampled_from([b"\0\0\0\1", b"\xff" * 4, b"\x7f" * 4, b"\0", b"/"])))
def test_a_malformed_request_has_a_modest_cost(opcode: int, parts: list[bytes]) -> None:
    world = World()
    plant(world, [b"/closed"], (Acl(ALL, "ip", "127.0.0.1"),))
    replica, connection, body = world.replica, world.client().connection, b"".join(parts)
    assert 0 <= costs.operation_ns(replica, connection, opcode, Reader(body)) < limits.TURN_NS
    assert 0 < costs.request_ns(replica, connection, opcode, Reader(body)) < limits.TURN_NS


def test_a_set_acl_costs_as_much_as_copying_its_znode() -> None:
    world = World(is_stepped=True, turn_ns=limits.TURN_NS)
    client = world.client()
    turn(world, (client, FRAMES.set_data(b"/", bytes(900_000))))
    finish(world, client)
    turn(world, (client, FRAMES.set_acl(b"/", OPEN_ACL) * 150), has_disk=False)
    while world.replica.turns.is_busy:
        turn(world, has_disk=False)
    assert 1 < len(client.connection.waiting) <= 50
    assert len(finish(world, client)[0]) == 150


def test_a_long_acl_does_not_shrink_a_commit_where_acls_are_skipped() -> None:
    world = World(is_stepped=True, turn_ns=limits.TURN_NS, skip_acl=True)
    plant(world, [b"/long"], LONG_ACL)
    client = world.client()
    turn(world, (client, FRAMES.set_data(b"/long") * 150), has_disk=False)
    while world.replica.turns.is_busy:
        turn(world, has_disk=False)
    assert len(client.connection.waiting) == 150
