"""Crowds of watchers get exactly what they would get one by one, at a fraction of the work."""

from collections.abc import Callable

from hypothesis import given
from hypothesis import strategies as st

from tests.replica.client import Client, Ops
from tests.replica.flow.turn_taking import Frames
from tests.replica.world import World
from zkstore.model.acl import ALL, OPEN_ACL, READ, Acl
from zkstore.model.watches import WatchKind
from zkstore.protocol.opcodes import AddWatchMode

CLIENTS = 4
PATHS = (b"/", b"/a", b"/a/b", b"/c")
FOR_ONE_READER = (Acl(ALL - READ, "world", "anyone"), Acl(READ, "ip", "127.0.0.1"))
REQUESTS: dict[str, Callable[[Client, bytes], object]] = {
    "create": lambda client, path: client.send.create(path),
    "create ephemeral": lambda client, path: client.send.create(path, flags=1),
    "set": lambda client, path: client.send.set_data(path),
    "multi": lambda client, path: client.send.multi(Ops.set_data(path), Ops.set_data(b"/"), Ops.set_data(path)),
    "delete": lambda client, path: client.send.delete(path),
    "hide": lambda client, path: client.send.set_acl(path, FOR_ONE_READER),
    "show": lambda client, path: client.send.set_acl(path, OPEN_ACL),
    "exists": lambda client, path: client.send.exists(path, watch=True),
    "list": lambda client, path: client.send.get_children(path, watch=True),
    "persistent": lambda client, path: client.send.add_watch(path, AddWatchMode.PERSISTENT),
    "recursive": lambda client, path: client.send.add_watch(path, AddWatchMode.PERSISTENT_RECURSIVE),
    "remove": lambda client, path: client.send.remove_watches(path, WatchKind.ANY),
    "sync": lambda client, path: client.send.sync(),
    "close": lambda client, path: client.send.close(),
    "expire": lambda client, path: client.world.leading.sessions.closer.close(client.session_id),
}
Step = tuple[str, int, bytes]


def steps(*names: str) -> st.SearchStrategy[list[Step]]:
    step = st.tuples(st.sampled_from(names), st.integers(0, CLIENTS - 1), st.sampled_from(PATHS))
    return st.lists(step, min_size=6, max_size=25)


def outputs(crowd_min: int, segments: list[list[Step]]) -> list[tuple[bytes, int]]:
    world = World(crowd_watchers_min=crowd_min)
    clients = [world.client(f"127.0.0.{number + 1}") for number in range(CLIENTS)]
    clients[0].create(b"/a")
    for each in segments:
        for name, number, path in each:
            REQUESTS[name](clients[number], path)
        world.run_disk()
    return [(client.output(), client.connection.stats.sent) for client in clients]


@given(steps("persistent", "recursive"), steps(*REQUESTS, *["set", "multi", "create"] * 3), st.integers(1, 2))
def test_every_client_gets_the_same_bytes_as_without_crowds(first: list[Step], then: list[Step], least: int) -> None:
    assert outputs(least, [first, then, then]) == outputs(CLIENTS + 1, [first, then, then])


def test_a_crowd_shares_one_piece_for_a_whole_segment(world: World) -> None:
    writer, *watchers = [world.client() for _ in range(41)]
    for watcher in watchers:
        watcher.add_watch(b"/", AddWatchMode.PERSISTENT_RECURSIVE)
    paths = [b"/%d" % number for number in range(100)]
    for path in paths:
        writer.send.create(path)
    world.run_disk()
    assert len({id(piece) for watcher in watchers for piece in watcher.connection.out}) == 1
    assert all([path for _, path in watcher.events()] == paths for watcher in watchers)


def test_events_stay_in_order_with_more_audiences_than_are_held_at_once() -> None:
    world = World(crowd_watchers_min=1)
    writer, watcher = world.client(), world.client()
    paths = [b"/%d" % number for number in range(70)]
    for path in paths:
        watcher.add_watch(path, AddWatchMode.PERSISTENT)
        writer.create(path)
    for path in paths:
        writer.send.set_data(path)
    world.run_disk()
    assert [path for _, path in watcher.events()] == 2 * paths


def test_fewer_writes_are_in_flight_if_they_have_many_watchers() -> None:
    def count_taken(watches: bool) -> int:
        world = World(is_stepped=True, turn_ns=200_000, window_ns=800_000)
        writer, *watchers = [world.client() for _ in range(101)]
        for watcher in watchers:
            world.replica.turns.begin()
            watcher.exists(b"/", watch=watches)
        world.replica.turns.begin()
        writer.receive(500 * Frames().set_data(b"/"))
        while world.replica.turns.is_busy:
            world.replica.serve_queue()
        return world.leading.unsealed_count

    assert 3 * count_taken(True) < count_taken(False)
