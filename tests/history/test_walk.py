"""Events replayed from the log match those that a persistent recursive watch received at the time."""

import pytest

from tests.replica.client import WatchEvent
from tests.replica.world import World
from zkstore.history import walk
from zkstore.history.access import HistoryAccess
from zkstore.model.acl import ADMIN, CREATE, READ, WRITE, Acl, ip_identity
from zkstore.model.txns import RECONFIG, ReconfigTxn
from zkstore.model.watches import EventType
from zkstore.protocol.opcodes import AddWatchMode
from zkstore.protocol.segment import encode

CLOSED = (Acl(31, "digest", "me:x"),)
CLOSED_TO_READERS = (Acl(WRITE | CREATE | ADMIN, "world", "anyone"),)
HERE = (Acl(READ, "ip", "127.0.0.1"), Acl(31, "ip", "127.0.0.1"))


@pytest.fixture
def world() -> World:
    return World()


def live_and_replayed(world: World, path: bytes) -> tuple[list[WatchEvent], list[WatchEvent]]:
    """Return the events that a watcher of `path` receives live, and those replayed from the log afterwards."""
    watcher, client = world.client(), world.client()
    watcher.add_watch(path, AddWatchMode.PERSISTENT_RECURSIVE)
    begin = world.tree.zxid
    ops = world.ops
    client.create(b"/a", b"1")
    client.create(b"/ab")
    client.create(b"/a/b", acl=HERE)
    client.set_data(b"/a/b", b"2")
    client.set_acl(b"/a/b", HERE[:1])
    client.set_data(b"/a", b"3")
    client.multi(ops.create(b"/a/c"), ops.set_data(b"/a/c", b"4"), ops.delete(b"/a/c"), ops.check(b"/a"))
    client.delete(b"/nothing")
    client.create(b"/a/e", flags=1)
    client.create(b"/e", flags=1)
    client.delete(b"/a/b")
    client.close()
    live = [item for item in watcher.take() if isinstance(item, WatchEvent)]
    found, looked_to, end = walk.events(world.segments, begin, world.tree.zxid, path, None, 1 << 20)
    assert looked_to == end == world.tree.zxid
    return live, [WatchEvent(kind, where, zxid) for zxid, _, kind, where in found]


def test_replayed_events_match_a_watch_on_a_subtree(world: World) -> None:
    live, past = live_and_replayed(world, b"/a")
    assert len(live) == 10
    assert past == live


def test_replayed_events_match_a_watch_on_the_root(world: World) -> None:
    live, past = live_and_replayed(world, b"/")
    assert len(live) == 13
    assert past == live


def visible_events(world: World, after: int, before: dict[bytes, bytes], path: bytes = b"/") -> list[tuple[int, bytes]]:
    """Return the events that a local client may see. `before` holds the records as of the start of the log."""
    access = HistoryAccess((ip_identity("127.0.0.1"),))
    hearing = walk.ForwardEventFilter(access, path, world.tree.records.get, before.get)
    found, _, _ = walk.events(world.segments, after, world.tree.zxid, path, hearing, 1 << 20)
    return [(kind, path) for _, _, kind, path in found]


def test_events_of_a_znode_that_is_now_restricted_or_deleted_are_hidden(world: World) -> None:
    client = world.client()
    client.create(b"/open")
    client.create(b"/closed", acl=CLOSED)
    client.create(b"/closes")
    client.set_data(b"/closes", b"1")
    client.set_acl(b"/closes", CLOSED)
    client.create(b"/goes")
    client.delete(b"/goes")
    assert visible_events(world, 0, {}) == [(EventType.NODE_CREATED, b"/open")]


def test_events_of_a_znode_that_was_restricted_at_the_time_are_hidden(world: World) -> None:
    client = world.client()
    client.create(b"/a", acl=HERE)
    client.set_acl(b"/a", CLOSED_TO_READERS)
    client.set_data(b"/a", b"hidden")
    client.create(b"/a/hidden")
    client.set_acl(b"/a", HERE)
    client.set_data(b"/a", b"shown")
    client.create(b"/a/shown")
    told = [
        (EventType.NODE_CREATED, b"/a"),
        (EventType.NODE_DATA_CHANGED, b"/a"),
        (EventType.NODE_CREATED, b"/a/shown"),
    ]
    assert visible_events(world, 0, {}) == told
    assert visible_events(world, 0, {}, b"/a") == told


def test_events_of_an_earlier_incarnation_are_hidden_even_if_it_ends_in_the_same_txn(world: World) -> None:
    client, ops = world.client(), world.ops
    client.create(b"/a")
    client.create(b"/b", b"first")
    client.multi(ops.set_data(b"/b", b"last words"), ops.delete(b"/b"), ops.create(b"/b"), ops.set_data(b"/b", b"new"))
    client.set_data(b"/b", b"newer")
    assert visible_events(world, 0, {}, b"/b") == [
        (EventType.NODE_CREATED, b"/b"),
        (EventType.NODE_DATA_CHANGED, b"/b"),
        (EventType.NODE_DATA_CHANGED, b"/b"),
    ]


def test_the_names_of_open_znodes_below_a_restricted_one_are_hidden(world: World) -> None:
    client = world.client()
    client.create(b"/a")
    client.create(b"/a/b")
    client.create(b"/a/b/c")
    client.set_acl(b"/a/b", CLOSED)
    assert visible_events(world, 0, {}) == [(EventType.NODE_CREATED, b"/a")]
    # A caller that knows the path may read it.
    assert visible_events(world, 0, {}, b"/a/b/c") == [(EventType.NODE_CREATED, b"/a/b/c")]


def test_a_znode_older_than_the_log_is_checked_by_its_acl_at_the_time(world: World) -> None:
    client = world.client()
    for path in (b"/a", b"/b"):
        client.create(path, acl=HERE)
    client.set_acl(b"/a", CLOSED_TO_READERS)
    client.set_acl(b"/b", HERE)
    begin, before = world.tree.zxid, dict(world.tree.records)
    client.set_data(b"/a", b"1")
    client.set_data(b"/b", b"1")
    client.set_acl(b"/a", HERE)
    assert visible_events(world, begin, before) == [(EventType.NODE_DATA_CHANGED, b"/b")]


def test_long_replies_are_split_between_txns_and_nothing_is_lost(world: World) -> None:
    live, past = live_and_replayed(world, b"/")
    begin, end = live[0].zxid - 1, world.tree.zxid
    pieces: list[WatchEvent] = []
    looked_to, calls = begin, 0
    while looked_to < end:
        found, looked_to, _ = walk.events(world.segments, looked_to, end, b"/", None, 1)
        pieces += [WatchEvent(kind, where, zxid) for zxid, _, kind, where in found]
        calls += 1
    assert pieces == past
    assert calls > 5


def test_no_event_after_the_end_zxid_is_returned(world: World) -> None:
    client = world.client()
    client.create(b"/a")
    end = world.tree.zxid
    client.create(b"/b")
    found, looked_to, _ = walk.events(world.segments, 0, end, b"/", None, 1 << 20)
    assert [path for _, _, _, path in found] == [b"/a"]
    assert looked_to == end


@pytest.mark.parametrize("path", [b"/", b"/zookeeper", b"/zookeeper/config"])
def test_a_reconfiguration_is_reported_as_a_data_change_though_its_txn_names_no_path(path: bytes) -> None:
    txn = ReconfigTxn(RECONFIG, 0, 0, 5, b"server.1=a:1:2:participant")
    segment = encode([txn], prev_zxid=6, first_zxid=7, digest_zxid=6, digest=0, prev_crc=0)
    found, _, _ = walk.events([segment], 6, 7, path, None, 1 << 20)
    assert found == [(7, 5, EventType.NODE_DATA_CHANGED, b"/zookeeper/config")]


def test_where_a_reply_ends_reveals_nothing_about_restricted_znodes(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(walk, "_SCAN_BYTES_MAX", 1)
    client = world.client()
    client.create(b"/closed", b"/right-guess", acl=CLOSED)
    client.create(b"/later")
    right, wrong = (
        walk.events(world.segments, 0, world.tree.zxid, guess, None, 1 << 20)
        for guess in (b"/right-guess", b"/wrong-guess")
    )
    assert right == wrong == ([], world.segments[0].last_zxid, world.tree.zxid)
