"""The scan for large values and lists: what it finds, and that its slices stay short while the tree changes."""

import pytest

from tests.server.health.znode_writes import put
from zkstore.model.paths import parent_of
from zkstore.model.tree import Tree
from zkstore.protocol import jute
from zkstore.server.health.large_znodes import SLICE_ZNODES, LargeZnodes

LARGE = 1000


def scanned(tree: Tree) -> LargeZnodes:
    found = LargeZnodes(lambda: tree, LARGE)
    list(found.scan())
    return found


def test_a_value_is_large_from_the_threshold_on_at_any_depth() -> None:
    tree = Tree.new()
    for path, size in {b"/": LARGE, b"/a": LARGE - 1, b"/a/b": 0, b"/a/b/c": LARGE + 1}.items():
        put(tree, path, size)
    assert scanned(tree).values() == {b"/": LARGE, b"/a/b/c": LARGE + 1}


@pytest.mark.parametrize("parent", [b"/", b"/" + b"long" * 100])
def test_a_list_counts_as_its_names_do_in_a_reply(parent: bytes) -> None:
    tree = Tree.new()
    put(tree, parent)
    put(tree, b"/zookeeper/" + b"n" * (LARGE - 100))
    for number in range(2 * SLICE_ZNODES + 7):
        put(tree, parent.rstrip(b"/") + b"/%d" % number)
    names = [path.rpartition(b"/")[2] for path in tree.children[parent]]
    assert scanned(tree).lists() == {parent: sum(len(jute.buffer(name)) for name in names)}


def test_what_shrinks_or_is_deleted_is_dropped_without_another_scan() -> None:
    tree = Tree.new()
    children = [b"/list/%096d" % number for number in range(10)]
    for path in (b"/list", *children):
        put(tree, path)
    put(tree, b"/shrinks", LARGE)
    put(tree, b"/goes", LARGE)
    found = scanned(tree)
    assert (len(found.values()), found.lists()) == (2, {b"/list": LARGE})

    put(tree, b"/shrinks", 1)
    tree.remove(b"/goes", b"/")
    tree.remove(children[0], b"/list")
    assert (found.values(), found.lists()) == ({}, {})


@pytest.mark.parametrize("per_parent", [1, 5 * SLICE_ZNODES])
def test_a_scan_takes_slices_and_survives_changes_between_them(per_parent: int) -> None:
    tree = Tree.new()
    leaves = [b"/p%d/%d" % divmod(number, per_parent) for number in range(5 * SLICE_ZNODES)]
    for path in leaves:
        put(tree, parent_of(path))
        put(tree, path)
    put(tree, leaves[0], LARGE)
    found = LargeZnodes(lambda: tree, LARGE)
    slices = 0
    for slices, _ in enumerate(found.scan(), 1):
        tree.remove(leaves[slices], parent_of(leaves[slices]))
        put(tree, b"/p0/new%d" % slices)
    assert slices >= 5
    assert found.values() == {leaves[0]: LARGE}


def test_a_tree_that_is_replaced_during_a_scan_leaves_nothing_behind() -> None:
    tree = Tree.new()
    for number in range(2 * SLICE_ZNODES):
        put(tree, b"/%d" % number, LARGE)
    found = LargeZnodes(lambda: tree, LARGE)
    for _ in found.scan():
        tree = Tree.new()
    assert (found.values(), found.lists()) == ({}, {})
