"""The client's watch table: which watches an event fires, and which are set again on a new connection."""

import sys
from weakref import WeakSet

import pytest
import trio

from zkstore.client.chroot import Chroot
from zkstore.client.watch_table import PathWatch, WatchEvent, WatchTable
from zkstore.client.watching import Watch
from zkstore.errors import SessionLostError, WatchOverflowError
from zkstore.limits import SET_WATCHES_BYTES_MAX, WATCH_EVENTS_MAX
from zkstore.model.watches import EventType, WatchKind
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import SetWatches, SetWatches2
from zkstore.protocol.responses import WatcherEvent

CREATED, DELETED, DATA, CHILDREN = (
    EventType.NODE_CREATED,
    EventType.NODE_DELETED,
    EventType.NODE_DATA_CHANGED,
    EventType.NODE_CHILDREN_CHANGED,
)


@pytest.fixture
def table() -> WatchTable:
    return WatchTable(Chroot("/app").to_user)


def fire(table: WatchTable, event_type: EventType, path: bytes) -> None:
    table.fire(WatcherEvent(event_type, 3, path), 5)


def events(watch: Watch) -> list[tuple[EventType, str]]:
    taken: list[tuple[EventType, str]] = []
    while True:
        try:
            event = watch.receive_nowait()
        except trio.WouldBlock:
            return taken
        taken.append((event.type, event.path))


@pytest.mark.parametrize(
    ("kind", "heard"),
    [
        (PathWatch.DATA, {CREATED, DELETED, DATA}),
        (PathWatch.EXIST, {CREATED, DELETED, DATA}),
        (PathWatch.CHILD, {DELETED, CHILDREN}),
        (PathWatch.PERSISTENT, {CREATED, DELETED, DATA, CHILDREN}),
        (PathWatch.PERSISTENT_RECURSIVE, {CREATED, DELETED, DATA}),
    ],
)
def test_each_kind_of_watch_receives_its_events(table: WatchTable, kind: PathWatch, heard: set[EventType]) -> None:
    for event_type in (CREATED, DELETED, DATA, CHILDREN):
        watch = Watch()
        table.add(kind, b"/app/a", watch)
        fire(table, event_type, b"/app/a")
        assert events(watch) == ([(event_type, "/a")] if event_type in heard else [])
        watch.close()


def test_a_standard_watch_fires_once_and_a_persistent_one_goes_on(table: WatchTable) -> None:
    once, always = Watch(), Watch()
    table.add(PathWatch.DATA, b"/app/a", once)
    table.add(PathWatch.PERSISTENT, b"/app/a", always)
    for _ in range(2):
        fire(table, DATA, b"/app/a")
    assert (len(events(once)), len(events(always))) == (1, 2)


def test_a_recursive_watch_fires_for_descendants_and_not_for_siblings(table: WatchTable) -> None:
    watch = Watch()
    table.add(PathWatch.PERSISTENT_RECURSIVE, b"/app", watch)
    for path in (b"/app/a/b", b"/app", b"/apple", b"/"):
        fire(table, CREATED, path)
    assert events(watch) == [(CREATED, "/a/b"), (CREATED, "/")]


def test_a_watch_registered_in_several_ways_fires_once_per_change(table: WatchTable) -> None:
    watch = Watch()
    for kind in PathWatch:
        table.add(kind, b"/app/a", watch)
    fire(table, DELETED, b"/app/a")
    assert events(watch) == [(DELETED, "/a")]


def test_removing_tells_the_watch_what_kind_it_lost(table: WatchTable) -> None:
    watch = Watch()
    for kind in (PathWatch.DATA, PathWatch.CHILD, PathWatch.PERSISTENT):
        table.add(kind, b"/app/a", watch)
    assert table.remove(WatchKind.CHILDREN, b"/app/a")
    assert table.remove(WatchKind.ANY, b"/app/a")
    assert not table.remove(WatchKind.ANY, b"/app/a")
    assert [event_type for event_type, _ in events(watch)] == [
        EventType.CHILD_WATCH_REMOVED,
        EventType.DATA_WATCH_REMOVED,
        EventType.PERSISTENT_WATCH_REMOVED,
    ]


def test_standard_watches_alone_are_set_again_with_the_older_request(table: WatchTable) -> None:
    for kind, path in ((PathWatch.DATA, b"/d"), (PathWatch.EXIST, b"/e"), (PathWatch.CHILD, b"/c")):
        table.add(kind, path, Watch())
    ((opcode, body),) = table.set_watches(42)
    assert opcode is Opcode.SET_WATCHES
    assert SetWatches.decode(Reader(body)) == SetWatches(42, (b"/d",), (b"/e",), (b"/c",))


def test_persistent_watches_take_the_newer_request(table: WatchTable) -> None:
    table.add(PathWatch.PERSISTENT, b"/p", Watch())
    table.add(PathWatch.PERSISTENT_RECURSIVE, b"/r", Watch())
    ((opcode, body),) = table.set_watches(42)
    assert opcode is Opcode.SET_WATCHES2
    assert SetWatches2.decode(Reader(body)) == SetWatches2(42, (), (), (), (b"/p",), (b"/r",))


def test_many_watches_are_set_again_in_bounded_batches(table: WatchTable) -> None:
    paths = {b"/%06d" % number + b"x" * 1000 for number in range(300)}
    for path in paths:
        table.add(PathWatch.CHILD, path, Watch())
    bodies = [body for _, body in table.set_watches(1)]
    assert len(bodies) == 3
    assert max(map(len, bodies)) < SET_WATCHES_BYTES_MAX + 2000
    assert {path for body in bodies for path in SetWatches.decode(Reader(body)).child} == paths


def test_a_znode_that_is_gone_after_a_reconnect_is_reported_once(table: WatchTable) -> None:
    once, always = Watch(), Watch()
    for kind in (PathWatch.DATA, PathWatch.CHILD):
        table.add(kind, b"/app/a", once)
    table.add(PathWatch.PERSISTENT_RECURSIVE, b"/app", always)
    assert len(list(table.set_watches(1))) == 1
    fire(table, DELETED, b"/app/a")  # for its data
    fire(table, DELETED, b"/app/a")  # for its children
    assert events(once) == events(always) == [(DELETED, "/a")]
    fire(table, CREATED, b"/app/a")
    fire(table, DELETED, b"/app/a")
    assert events(always) == [(CREATED, "/a"), (DELETED, "/a")]
    table.on_set_watches_reply()
    for _ in range(2):
        fire(table, DELETED, b"/app/a")
    assert events(always) == [(DELETED, "/a")] * 2


def test_a_closed_watch_is_not_set_again(table: WatchTable) -> None:
    with Watch() as watch:
        table.add(PathWatch.DATA, b"/a", watch)
    assert list(table.set_watches(1)) == []


def test_closed_watches_of_a_znode_that_never_changes_do_not_pile_up(table: WatchTable) -> None:
    lasting = [Watch() for _ in range(3)]
    for watch in lasting:
        table.add(PathWatch.DATA, b"/app/a", watch)
    passing: WeakSet[Watch] = WeakSet()
    for _ in range(1000):
        with Watch() as watch:
            table.add(PathWatch.DATA, b"/app/a", watch)
            passing.add(watch)
    assert len(passing) < 10
    fire(table, DATA, b"/app/a")
    assert [events(watch) for watch in lasting] == [[(DATA, "/a")]] * 3


async def collect(watch: Watch) -> list[WatchEvent]:
    return [event async for event in watch]


@pytest.mark.trio
@pytest.mark.parametrize("kind", [PathWatch.PERSISTENT, PathWatch.DATA])
async def test_a_lost_session_ends_every_watch_after_the_events_that_had_come(
    kind: PathWatch, table: WatchTable
) -> None:
    """This includes a one-shot watch that has already fired."""
    watch = Watch()
    table.add(kind, b"/app/a", watch)
    fire(table, DATA, b"/app/a")
    table.fail(SessionLostError("gone"))
    assert (await watch.receive()).path == "/a"
    with pytest.raises(SessionLostError, match="gone"):
        await watch.receive()


@pytest.mark.trio
async def test_a_closed_watch_ends_quietly() -> None:
    watch = Watch()
    watch.close()
    assert await collect(watch) == []


@pytest.mark.trio
async def test_a_watch_that_nobody_reads_overflows_instead_of_growing(table: WatchTable) -> None:
    watch = Watch()
    table.add(PathWatch.PERSISTENT, b"/app/a", watch)
    for _ in range(WATCH_EVENTS_MAX + 5):
        fire(table, DATA, b"/app/a")
    for _ in range(WATCH_EVENTS_MAX):
        watch.receive_nowait()
    with pytest.raises(WatchOverflowError, match="/a was dropped"):
        await watch.receive()


@pytest.mark.python_alone
def test_recursive_watches_are_found_without_a_step_for_each_ancestor(table: WatchTable) -> None:
    watch, counts = Watch(), []
    table.add(PathWatch.PERSISTENT_RECURSIVE, b"/app/d", watch)
    for depth in (100, 200):
        calls: list[None] = []
        sys.setprofile(lambda *_, calls=calls: calls.append(None))
        try:
            fire(table, DATA, b"/app" + b"/d" * depth)
        finally:
            sys.setprofile(None)
        assert events(watch) == [(DATA, "/d" * depth)]
        counts.append(len(calls))
    assert counts[1] < counts[0] + 100


@pytest.mark.parametrize("end", ["remove", "discard", "reconnect", "fail"])
def test_a_recursive_watch_that_has_ended_leaves_nothing_behind(table: WatchTable, end: str) -> None:
    watch = Watch()
    table.add(PathWatch.PERSISTENT_RECURSIVE, b"/app/a", watch)
    if end == "remove":
        table.remove(WatchKind.ANY, b"/app/a")
    elif end == "discard":
        table.discard(watch)
    elif end == "reconnect":
        watch.close()
        list(table.set_watches(0))
    else:
        table.fail(SessionLostError("gone"))
    assert table._recursive.at_or_above(b"/app/a/b") == []
