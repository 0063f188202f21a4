"""The cache of encoded child lists: what is cached, invalidation and eviction."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.replica.client import Client
from tests.replica.world import World
from tests.trials import trials
from zkstore.model.tree import Tree
from zkstore.protocol import jute
from zkstore.protocol.multi import Op
from zkstore.replica.children_cache import ChildrenCache

LARGE = 60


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
    assert listing == expected(client.world.tree, b"/large")
    assert listings.get(b"/large") is listing
    assert listings.kept_bytes == len(listing)


def test_small_listings_are_not_kept(client: Client) -> None:
    fill(client, b"/small", 3)
    listings = client.world.replica.children_cache
    assert listings.get(b"/small") == jute.buffers([b"n000", b"n001", b"n002"])
    assert listings.get(b"/small/n000") == jute.buffers([])
    assert listings.kept_bytes == 0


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


def test_the_oldest_listings_are_evicted(client: Client) -> None:
    for parent in (b"/a", b"/b", b"/c"):
        fill(client, parent)
    tree = client.world.tree
    size = len(expected(tree, b"/a"))
    listings = ChildrenCache(tree, bytes_max=2 * size)
    first, second = listings.get(b"/a"), listings.get(b"/b")
    assert listings.get(b"/c") == expected(tree, b"/c")
    assert listings.kept_bytes == 2 * size
    assert listings.get(b"/b") is second
    again = listings.get(b"/a")
    assert again == first and again is not first


def test_a_listing_larger_than_the_cache_evicts_nothing(client: Client) -> None:
    fill(client, b"/a")
    fill(client, b"/larger", 2 * LARGE)
    listings = ChildrenCache(client.world.tree, bytes_max=len(expected(client.world.tree, b"/a")))
    kept = listings.get(b"/a")
    assert listings.get(b"/larger") == expected(client.world.tree, b"/larger")
    assert listings.get(b"/a") is kept


changes = st.builds(
    lambda create, parent, number: (World.ops.create if create else World.ops.delete)(b"%s/n%03d" % (parent, number)),
    st.booleans(),
    st.sampled_from([b"/a", b"/b", b"/a/n001"]),
    st.integers(0, LARGE + 10),
)


@settings(max_examples=trials(40))
@given(batches=st.lists(st.lists(changes, min_size=1, max_size=4), max_size=15))
def test_a_listing_is_always_that_of_the_tree(make_world: type[World], batches: list[list[Op]]) -> None:
    world = make_world()
    client = world.client()
    fill(client, b"/a")
    fill(client, b"/b", 48)
    for batch in batches:
        client.multi(*batch)
        for parent in (b"/", b"/a", b"/b"):
            assert world.replica.children_cache.get(parent) == expected(world.tree, parent)
