"""The cache of encoded child lists: what is cached, invalidation and eviction."""

from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.replica.client import Client, Ops
from tests.replica.flow.turn_taking import TURN_NS, Frames, finish, plant, turn
from tests.replica.world import World
from tests.trials import trials
from zkstore import limits
from zkstore.errors import NoNodeError
from zkstore.model.record import stat_bytes_of
from zkstore.model.tree import Tree
from zkstore.protocol import jute
from zkstore.protocol.multi import Op

LARGE = 140
ENDS_AND_MIDDLE = (b"/large/n000", b"/large/n500", b"/large/n999")


def fill(client: Client, parent: bytes, count: int = LARGE) -> None:
    """Create a znode with `count` children."""
    children = [World.ops.create(b"%s/n%03d" % (parent, number)) for number in range(count)]
    assert client.multi(World.ops.create(parent), *children).code == 0


def expected(tree: Tree, parent: bytes) -> bytes:
    """Compute the encoded list from the paths of all znodes."""
    prefix = parent if parent == b"/" else parent + b"/"
    names = [path[len(prefix) :] for path in tree.children.get(parent, {}) if path.startswith(prefix)]
    return jute.buffers(names)


def test_a_large_listing_is_made_once(client: Client) -> None:
    fill(client, b"/large")
    listings = client.world.replica.children_cache
    listing = listings.get(b"/large")
    assert b"".join(listing) == expected(client.world.tree, b"/large")
    assert listings.get(b"/large") is listing


def test_small_listings_are_not_kept(client: Client) -> None:
    fill(client, b"/small", 3)
    listings = client.world.replica.children_cache
    assert listings.get(b"/small") == (jute.buffers([b"n000", b"n001", b"n002"]),)
    assert listings.get(b"/small/n000") == (jute.buffers([]),)
    assert listings.kept_bytes == 0


@pytest.mark.parametrize("change", [World.ops.create(b"/large/new"), *map(World.ops.delete, ENDS_AND_MIDDLE)])
def test_a_change_leaves_all_chunks_but_one_as_they_are(client: Client, change: Op) -> None:
    fill(client, b"/large", 1_000)
    listings = client.world.replica.children_cache
    _, *before = listings.get(b"/large")
    assert client.multi(change).code == 0
    count, *after = listings.get(b"/large")
    assert b"".join([count, *after]) == expected(client.world.tree, b"/large")
    assert len(before) > 5
    assert len(set(map(id, after)) - set(map(id, before))) == 1


def test_chunks_do_not_accumulate_while_children_come_and_go(client: Client) -> None:
    fill(client, b"/queue", 200)
    for number in range(200, 600):
        client.multi(World.ops.create(b"/queue/n%03d" % number), World.ops.delete(b"/queue/n%03d" % (number - 100)))
        assert len(client.world.replica.children_cache.get(b"/queue")) <= 8


def test_many_new_names_are_encoded_in_slices_and_the_reply_shows_the_last_moment() -> None:
    world = World(is_stepped=True, turn_ns=TURN_NS)
    plant(world, [b"/large", *(b"/large/%d" % number for number in range(12_000))])
    first, second, writer = world.client(), world.client(), world.client()
    change = Frames().multi(Ops.delete(b"/large/11000"), Ops.create(b"/large/11000"), Ops.delete(b"/large/0"))
    listings = (first, Frames().get_children2(b"/large", watch=True)), (second, Frames().get_children(b"/large"))
    world.clock.step_ns = TURN_NS
    turn(world, *listings, (writer, change))
    assert b"/large/0" not in world.tree.records
    assert first.replies() == second.replies() == []
    (with_stat,), (plain,), _ = finish(world, first, second, writer)
    assert plain.body == expected(world.tree, b"/large")
    assert with_stat.body == plain.body + stat_bytes_of(world.tree.records[b"/large"])
    assert world.replica.watches.watch_count == 1


def test_a_multi_read_encodes_many_new_names_in_slices_and_shows_one_moment() -> None:
    world = World(is_stepped=True, turn_ns=TURN_NS)
    plant(world, [b"/large", *(b"/large/%d" % number for number in range(12_000))])
    reader, writer = world.client(), world.client()
    reads = Frames().multi_read(Ops.get_data(b"/large"), Ops.get_children(b"/large"), Ops.get_children(b"/none"))
    change = Frames().multi(Ops.delete(b"/large/0"), Ops.set_data(b"/large", b"late"))
    world.clock.step_ns = TURN_NS
    turn(world, (reader, reads), (writer, change))
    assert reader.replies() == []
    (reply,), _ = finish(world, reader, writer)
    assert reply.codes == [0, 0, NoNodeError.code]
    assert world.tree.records[b"/large"] in reply.body
    assert expected(world.tree, b"/large") in reply.body


def test_a_multi_read_that_is_too_large_closes_its_connection_after_slices_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 4_000)
    world = World(is_stepped=True, turn_ns=TURN_NS, frame_bytes_max=4_000)
    plant(world, [b"/large", *(b"/large/%d" % number for number in range(12_000))])
    reader = world.client()
    turn(world, (reader, Frames().multi_read(Ops.get_data(b"/"), Ops.get_children(b"/large"))))
    finish(world)
    assert reader.connection.end_reason == "the reply to its multiRead is too large (jute.maxbuffer)"
    assert reader.connection.has_hit_limit


def test_replies_and_multi_reads_share_their_bytes_and_count_them_once(client: Client) -> None:
    world = client.world
    client.create(b"/large")
    for first in range(0, 128, 4):  # Each name is a chunk.
        client.multi(*[World.ops.create(b"/large/%0140000d" % number) for number in range(first, first + 4)])
    world.replica.memory.set_limit(160 << 20, 160 << 20)
    listers = [world.client() for _ in range(20)]
    for number, lister in enumerate(listers):
        client.create(b"/large/new%d" % number)
        if number % 2:
            lister.send.get_children(b"/large")
        else:
            lister.send.multi_read(World.ops.get_children(b"/large"), World.ops.get_data(b"/"))
    assert all(lister.connection.out_bytes > 17_000_000 for lister in listers)
    parts = {id(part): len(part) for lister in listers for part in lister.connection.out}
    assert sum(parts.values()) < 19_000_000


def test_a_client_sees_each_child_that_comes_or_goes(client: Client) -> None:
    fill(client, b"/large")
    assert len(client.get_children(b"/large").children) == LARGE
    client.create(b"/large/new")
    assert b"new" in client.get_children(b"/large").children
    client.delete(b"/large/n000")
    assert b"n000" not in client.children2(b"/large").children
    client.multi(World.ops.create(b"/large/other"), World.ops.delete(b"/large/new"))
    names = client.get_children(b"/large").children
    assert b"other" in names and b"new" not in names


def test_ephemerals_that_end_with_their_session_leave_the_listing(client: Client) -> None:
    fill(client, b"/large")
    other = client.world.client()
    other.create(b"/large/mine", flags=1)
    assert b"mine" in client.get_children(b"/large").children
    other.close()
    assert b"mine" not in client.get_children(b"/large").children


def test_a_parent_that_was_made_anew_has_a_new_listing(client: Client) -> None:
    fill(client, b"/large")
    before = client.get_children(b"/large").children
    client.multi(*[World.ops.delete(b"/large/" + name) for name in before], World.ops.delete(b"/large"))
    children = [World.ops.create(b"/large/m%03d" % number) for number in range(LARGE)]
    client.multi(World.ops.create(b"/large"), *children)
    after = client.get_children(b"/large").children
    assert len(after) == LARGE and not set(before) & set(after)


def test_other_changes_keep_the_cached_listing(client: Client) -> None:
    fill(client, b"/large")
    listing = client.world.replica.children_cache.get(b"/large")
    client.set_data(b"/large", b"data")
    client.set_acl(b"/large", ((31, "world", "anyone"), (1, "ip", "127.0.0.1")))
    client.create(b"/large/n000/grandchild")
    assert client.world.replica.children_cache.get(b"/large") is listing


def test_the_least_recently_used_listings_are_evicted(client: Client) -> None:
    for parent in (b"/a", b"/b", b"/c"):
        fill(client, parent)
    listings = client.world.replica.children_cache
    first = listings.get(b"/a")
    listings.bytes_max = listings.kept_bytes  # The largest one does not count.
    second = listings.get(b"/b")
    assert listings.get(b"/a") is first
    listings.get(b"/c")
    assert listings.get(b"/a") is first
    again = listings.get(b"/b")
    assert again == second and again is not second


def test_a_listing_larger_than_the_cache_is_kept_beside_the_others(client: Client) -> None:
    fill(client, b"/a")
    fill(client, b"/larger", 2 * LARGE)
    listings = client.world.replica.children_cache
    kept = listings.get(b"/a")
    listings.bytes_max = listings.kept_bytes
    larger = listings.get(b"/larger")
    assert listings.get(b"/a") is kept
    assert listings.get(b"/larger") is larger


def test_a_listing_is_dropped_when_nobody_requests_it_or_most_children_are_gone(client: Client) -> None:
    fill(client, b"/a")
    listings = client.world.replica.children_cache
    listings.get(b"/a")
    for minutes in (10, 20):
        assert listings.kept_bytes > 0
        listings.tick(client.world.replica.now_ms + minutes * 60_000)
    assert listings.kept_bytes == 0
    listings.get(b"/a")
    client.multi(*[World.ops.delete(b"/a/n%03d" % number) for number in range(LARGE - 1)])
    assert listings.kept_bytes == 0


PARENTS = st.sampled_from([b"/a", b"/b"])
STEPS = st.tuples(st.sampled_from(["create", "delete", "list", "prepare", "encode"]), PARENTS, st.integers(0, 320))


@settings(max_examples=trials(40))
@given(steps=st.lists(st.tuples(STEPS, st.sampled_from([1, 1, 3, 70])), max_size=25))
def test_a_listing_is_always_that_of_the_tree(
    make_world: type[World], steps: list[tuple[tuple[str, bytes, int], int]]
) -> None:
    world = make_world()
    client, listings = world.client(), world.replica.children_cache
    fill(client, b"/a", 300)
    fill(client, b"/b", 126)
    job: Iterator[int] = iter(())
    for (verb, parent, first), count in steps:
        paths = [b"%s/n%03d" % (parent, number) for number in range(first, first + count)]
        if verb == "list":
            assert b"".join(listings.get(parent)) == expected(world.tree, parent)
        elif verb == "prepare" and parent in world.tree.children:
            job = listings.prepare(parent)
        elif verb == "create":
            client.multi(*[World.ops.create(path) for path in paths if path not in world.tree.records])
        elif verb == "delete":
            client.multi(*[World.ops.delete(path) for path in paths if path in world.tree.records])
        else:
            next(job, None)
    for parent in (b"/", b"/a", b"/b"):
        assert b"".join(listings.get(parent)) == expected(world.tree, parent)
