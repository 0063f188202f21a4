"""Under a memory limit, the connection that holds too much is refused or closed, and the others are served."""

import tracemalloc
from collections.abc import Callable
from itertools import count

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.replica.client import Client, Ops
from tests.replica.world import World
from zkstore import limits
from zkstore.model.watches import Watches, WatchKind
from zkstore.protocol import jute
from zkstore.protocol.mirror import MIRROR, MirrorRequest, Verb
from zkstore.protocol.records import SetWatches

OK, SYSTEM_ERROR, NO_NODE, THROTTLED = 0, -1, -101, -127
MIB = 1 << 20
HELD_MAX = 2 * MIB
LONG = bytes(100_000)


@pytest.fixture
def world() -> World:
    return limited()


def limited() -> World:
    world = World()
    world.replica.memory.set_limit(limits.CONNECTIONS_PARTS_MIN * HELD_MAX, room_bytes=1 << 30)
    owner = world.client()
    owner.create(b"/long", LONG)
    owner.create(b"/grows")
    owner.create(b"/p")
    owner.multi(*(Ops.create(b"/p/%060d" % number) for number in range(1_000)))
    owner.close()
    owner.disconnect()
    return world


def opening(number: int, path: bytes) -> bytes:
    return MirrorRequest(Verb.OPEN, number, path=path).encode()


def watches(client: Client, number: int) -> None:
    for each in range(100):
        client.send.exists(b"/%d-%d" % (number, each), watch=True)
    client.output()


def long_watches(client: Client, number: int) -> None:
    client.send.exists(b"/%050000d" % number, watch=True)


def persistent_watches(client: Client, number: int) -> None:
    for each in range(50):
        client.send.add_watch(b"/%d-%d" % (number, each), each % 2)
    client.output()


def watches_set_again(client: Client, number: int) -> None:
    client.send.set_watches(SetWatches(0, (), tuple(b"/%d-%d" % (number, each) for each in range(200)), ()))


def mirrors(client: Client, number: int) -> None:
    client.request(MIRROR, opening(number, b"/p"))


def idle_mirrors(client: Client, number: int) -> None:
    for each in range(5):
        client.request(MIRROR, opening(5 * number + each, b"/grows"))
    client.output()


def queued_changes(client: Client, number: int) -> None:
    client.request(MIRROR, opening(number, b"/grows"))
    client.send.set_data(b"/grows", LONG[:30_000])
    client.world.run_disk()
    client.output()


def listings(client: Client, number: int) -> None:
    client.send.create(b"/p/", flags=2)
    client.send.get_children2(b"/p")


def multi_reads(client: Client, number: int) -> None:
    client.send.multi_read(Ops.get_data(b"/long"))


def reads_after_a_write(client: Client, number: int) -> None:
    client.send.set_data(b"/grows", bytes(2_000))
    for _ in range(30):
        client.send.get_data(b"/grows")
    client.send.set_data(b"/grows")


def unread_events(client: Client, number: int) -> None:
    client.send.add_watch(b"/", 1)
    client.send.create(b"/%020000d" % number)
    client.send.delete(b"/%020000d" % number)


def withheld_events(client: Client, number: int) -> None:
    path = b"/%020000d" % number
    client.send.exists(path, watch=True)
    client.send.create(path, acl=((30, "world", "anyone"),))
    client.send.delete(path)
    client.world.run_disk()
    client.output()


def half_a_request(client: Client, number: int) -> None:
    client.receive(LONG[:9_000] if client.has_unread_input else jute.int32(1_000_000))


def identities(client: Client, number: int) -> None:
    for each in range(2):
        client.request(100, jute.int32(0) + jute.buffer(b"digest") + jute.buffer(b"%04000d:x" % (2 * number + each)))
    client.output()


Load = Callable[[Client, int], None]
LOADS = [
    watches, long_watches, persistent_watches, watches_set_again, mirrors, queued_changes, listings, multi_reads,
    reads_after_a_write, unread_events, withheld_events,
]  # fmt: skip


@pytest.mark.thorough
@pytest.mark.own_process
@pytest.mark.parametrize("connections", [20, pytest.param(1, marks=pytest.mark.long)])
def test_greedy_clients_hold_no_more_than_the_limit_and_a_neighbour_is_served(connections: int) -> None:
    rounds = dict.fromkeys(LOADS, 200 // connections)
    if connections > 1:  # A single connection cannot reach the limit with these loads.
        rounds |= {half_a_request: 40, identities: 30}
    else:
        rounds[idle_mirrors] = 200
    for load, times in rounds.items():
        world = limited()
        tracemalloc.start()
        held = held_after(world, load, connections, times)
        tracemalloc.stop()
        assert held < HELD_MAX * (2 if load is watches_set_again else 1) * 5 // 4, load.__name__


def held_after(world: World, load: Load, connections: int, rounds: int) -> int:
    """Return the memory that Python frees when the connections of this load are closed."""
    neighbour = world.client()
    assert neighbour.exists(b"/news", watch=True).code == NO_NODE
    greedy, numbers = [world.client() for _ in range(connections)], count()
    for _ in range(rounds):
        for client in greedy:
            if not client.is_ended:
                load(client, next(numbers))
        world.run_disk()
        world.segments.clear()
        world.pass_time(10)
    has_reached_limit = bool(world.replica.notices) or any(client.is_ended for client in greedy)
    # A single client that reads no replies meets another limit first: its requests wait while its output is full.
    has_full_output = connections == 1 and greedy[0].connection.out_bytes > limits.OUTPUT_BYTES_MAX
    assert has_reached_limit or has_full_output, f"{load} has not reached the limit"
    assert neighbour.get_data(b"/", watch=True).code == OK
    assert neighbour.create(b"/news").code == OK
    assert neighbour.events() == [(1, b"/news")]

    held = tracemalloc.get_traced_memory()[0]
    while greedy:
        greedy.pop().disconnect()
    del client
    world.replica.ready.clear()
    assert world.replica.memory.counted_bytes < 20_000, "only the neighbour is counted now"
    return held - tracemalloc.get_traced_memory()[0]


def fill_with_watches(client: Client) -> int:
    """Set watches until one is refused, and return how many were accepted."""
    return next(
        n for n in count() if client.exists(b"/%d/%01000d" % (client.session_id, n), watch=True).code != NO_NODE
    )


def test_a_watch_that_is_refused_gets_system_error_and_is_not_set(world: World) -> None:
    client = world.client()
    taken = fill_with_watches(client)
    assert HELD_MAX // 2 < taken * 1_200 < HELD_MAX
    while client.exists(b"/%d" % taken, watch=True).code == NO_NODE:
        taken += 1
    assert {client.exists(b"/more-%d" % number, watch=True).code for number in range(100)} == {SYSTEM_ERROR}
    path = b"/long"
    replies = [client.get_data(path, watch=True), client.get_children(path, watch=True), client.add_watch(path, 0)]
    assert [reply.code for reply in replies] == [SYSTEM_ERROR] * 3
    assert world.replica.watches.watch_count == taken
    assert [client.get_data(path).code, client.create(b"/new").code] == [OK, OK]
    (notice,) = world.replica.notices
    assert f"refused to 127.0.0.1:{client.connection.peer[1]}" in notice


def test_a_client_may_watch_again_once_it_has_removed_watches(world: World) -> None:
    client = world.client()
    fill_with_watches(client)
    for number in range(100):
        assert client.remove_watches(b"/%d/%01000d" % (client.session_id, number), WatchKind.ANY).code == OK
    assert client.get_data(b"/", watch=True).code == OK


def test_a_client_that_holds_far_less_gets_its_watches_at_the_cost_of_the_largest(world: World) -> None:
    first, second = world.client(), world.client()
    taken = fill_with_watches(first)
    world.pass_time(10)
    assert fill_with_watches(second) > taken // 2
    assert first.is_ended
    assert "this connection holds the most" in str(first.connection.end_reason)
    assert first.connection.has_hit_limit
    assert first.reconnect().session_id == first.session_id


def test_watches_that_cannot_be_set_again_end_the_connection_because_clients_ignore_the_error(world: World) -> None:
    client = world.client()
    client.send.set_watches(SetWatches(0, (), tuple(b"/%d" % number for number in range(20_000)), ()))
    assert client.is_ended
    assert (world.replica.watches.watch_count, world.replica.memory.refused_watches) == (0, 1)


@pytest.mark.parametrize(("room_mib", "are_restored"), [(100, True), (2, False)])
def test_the_watches_of_a_lost_servers_clients_may_use_what_the_tree_leaves(
    world: World, room_mib: int, are_restored: bool
) -> None:
    world.replica.memory.set_limit(limits.CONNECTIONS_PARTS_MIN * HELD_MAX, room_mib * MIB)
    paths = tuple(b"/%d" % number for number in range(1_000))
    clients = [world.client() for _ in range(14)]
    for client in clients:
        client.send.set_watches(SetWatches(0, (), paths, ()))
    assert (world.replica.watches.watch_count == 14_000) == are_restored
    if are_restored:
        assert clients[0].replies() and clients[0].get_data(b"/", watch=True).code == OK
        for client in clients:
            client.disconnect()
        world.replica.memory.set_limit(limits.CONNECTIONS_PARTS_MIN * HELD_MAX, room_mib * MIB)
        assert world.replica.memory.bytes_max == HELD_MAX


@pytest.mark.parametrize(("watcher_count", "ephemerals"), [(20, 2_000), (100, 400)], ids=["one by one", "a crowd"])
def test_the_end_of_a_large_session_cuts_off_no_watcher(world: World, watcher_count: int, ephemerals: int) -> None:
    owner, paths = world.client(), [b"/grows/%060d" % number for number in range(ephemerals)]
    owner.multi(*(Ops.create(path, flags=1) for path in paths))
    watchers = [world.client() for _ in range(watcher_count)]
    for watcher in watchers:
        watcher.add_watch(b"/grows", 1)
    owner.close()
    assert sum(watcher.connection.out_bytes for watcher in watchers) > HELD_MAX
    assert [len(watcher.events()) for watcher in watchers] == [ephemerals] * watcher_count


def test_a_mirror_without_memory_is_throttled_and_opens_when_there_is_room_again(world: World) -> None:
    client, other = world.client(), world.client()
    other.create(b"/quiet")
    fill_with_watches(client)
    xid = client.request(MIRROR, opening(1, b"/quiet"))
    assert [(reply.xid, reply.code) for reply in client.replies()] == [(xid, THROTTLED)]
    assert not world.replica.mirrors.streams
    other.request(MIRROR, opening(1, b"/quiet"))
    assert list(world.replica.mirrors.streams) == [b"/quiet"]


def test_a_reply_that_does_not_fit_is_refused_and_the_connection_goes_on(world: World) -> None:
    client = world.client()
    assert client.multi_read(*[Ops.get_data(b"/long")] * 30).code == SYSTEM_ERROR
    assert len(client.multi_read(*[Ops.get_data(b"/long")] * 10).results) == 10


def test_a_value_or_a_listing_that_waits_for_many_clients_counts_once(world: World) -> None:
    world.client().multi(*(Ops.create(b"/p/%061d" % number) for number in range(1_000)))
    clients = [world.client() for _ in range(60)]
    for client in clients:
        client.send.get_data(b"/long")
        client.send.get_children2(b"/p")
    assert [[reply.code for reply in client.replies()] for client in clients] == [[OK, OK]] * 60


def test_the_replies_of_an_ended_connection_count_until_its_socket_is_closed(world: World) -> None:
    leaving, other = world.client(), world.client()
    leaving.send.multi_read(*[Ops.get_data(b"/long")] * 15)
    leaving.receive(jute.int32(-1))
    assert leaving.is_ended and leaving.connection.out
    world.is_stepped = True
    assert other.multi_read(*[Ops.get_data(b"/long")] * 6).code == OK
    assert not leaving.connection.out and leaving.connection in world.replica.ready


def test_the_address_that_holds_the_most_yields_however_it_spreads_its_load(world: World) -> None:
    alone = world.client("10.0.0.1")
    alone.receive(jute.int32(1_000_000) + LONG * 3)
    crowd = [world.raw_client("10.0.0.2") for _ in range(30)]
    for each in crowd:
        each.receive(jute.int32(1_000_000) + LONG)
    assert not alone.is_ended
    assert 10 < sum(each.is_ended for each in crowd) < 20


def test_idle_connections_are_refused_before_they_cost_others_theirs(world: World) -> None:
    memory, accepted = world.replica.memory, []
    while memory.refusal_reason(limits.CONNECTION_BYTES) is None:
        accepted.append(world.raw_client())
    assert HELD_MAX // 2 < len(accepted) * limits.CONNECTION_BYTES < HELD_MAX
    assert not any(each.is_ended for each in accepted)
    accepted.pop().disconnect()
    assert memory.refusal_reason(limits.CONNECTION_BYTES) is None


@pytest.mark.parametrize(("room_mib", "held_mib"), [(1_000, 80), (30, 45), (0, 15), (-50, 15)])
def test_connections_get_a_third_while_there_is_room_and_a_sixteenth_always(room_mib: int, held_mib: int) -> None:
    memory = World().replica.memory
    memory.set_limit(240 * MIB, room_mib * MIB)
    assert memory.bytes_max == held_mib * MIB


def test_http_borrows_only_what_connections_leave(world: World) -> None:
    memory = world.replica.memory
    assert memory.reserve_for_http(MIB) and not memory.reserve_for_http(MIB)
    memory.release_for_http(MIB)
    client = world.client()
    fill_with_watches(client)
    assert not memory.reserve_for_http(MIB)
    assert not client.is_ended


@given(st.lists(st.tuples(st.sampled_from([b"/a", b"/" + b"b" * 100]), st.integers(0, 9))))
def test_watches_that_are_gone_weigh_only_their_tables(steps: list[tuple[bytes, int]]) -> None:
    table: Watches[str] = Watches()
    for path, step in steps:
        if step < 2:
            (table.watch_data, table.watch_children)[step](path, "it")
        elif step < 4:
            table.add_persistent(path, "it", recursive=step == 2)
        elif step < 9:
            table.remove(path, "it", step - 3)
        else:
            table.deleted(path, b"/")
        assert table.weight_bytes("it") >= sum(map(len, table.held("it")))
    for path in table.held("it"):
        table.remove(path, "it", WatchKind.ANY)
    assert not any(table._data.more_bytes.values()) and not any(table._child.more_bytes.values())
