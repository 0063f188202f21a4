"""Large tables: they behave like dicts, and none of their dicts grows large. The limits are lowered for this."""

import random
from collections import Counter

import pytest

from tests.model.tree_changes import SESSION, changed, created, deleted, grow
from zkstore import limits
from zkstore.history.trees import TreeInMemory
from zkstore.model.acl import Acl
from zkstore.model.large_table import LargeTable, Table, common_paths, fitted, parts_of
from zkstore.model.record import CONTAINER_OWNER
from zkstore.model.tree import Tree

MOST = 64
CLOSED = (Acl(1, "world", "anyone"),)


@pytest.fixture(autouse=True)
def _low_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DICT_PATHS_MAX", MOST)
    monkeypatch.setattr(limits, "ORDERED_DICT_PATHS_MAX", MOST)


def path_of(number: int) -> bytes:
    return b"/%d" % number


@pytest.mark.parametrize("is_ordered", [False, True])
def test_a_table_equals_a_dict_while_it_grows_and_shrinks(is_ordered: bool) -> None:
    chance, kinds = random.Random(1), []
    table: Table[int] = {}
    model: dict[bytes, int] = {}
    for step in range(8000):
        path = path_of(chance.randrange(500))
        if step % 4000 < 1000 and chance.random() < 0.8:
            table[path] = model[path] = step
        else:
            assert table.pop(path, None) == model.pop(path, None)
        table = fitted(table, is_ordered=is_ordered)
        assert (len(table), path in table, table.get(path, -1)) == (len(model), path in model, model.get(path, -1))
        if step % 100 == 0:
            kinds.append(type(table))
            assert table == model == table.copy()
            assert list(table.items()) == list(zip(table.keys(), table.values(), strict=True))
            if is_ordered:
                assert list(table) == list(model) == list(reversed(table))[::-1]
    assert dict in kinds[kinds.index(LargeTable) :]


@pytest.mark.parametrize("is_ordered", [False, True])
def test_a_missing_path_is_a_key_error(is_ordered: bool) -> None:
    table = LargeTable({b"/a": 1}, is_ordered=is_ordered)
    with pytest.raises(KeyError):
        table[b"/b"]
    with pytest.raises(KeyError):
        del table[b"/b"]
    assert len(table) == 1


def test_a_queue_that_leaves_some_paths_behind_does_not_collect_dicts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ORDERED_DICT_PATHS_MAX", most := 1000)
    table: LargeTable[None] = LargeTable({}, is_ordered=True)
    for number in range(20 * most):
        table.append(path_of(number), None)
        if number >= 2 * most and number % most:
            del table[path_of(number - 2 * most)]
    assert [len(part) for part in table.parts] == [18, most, most]


def test_the_dicts_of_an_unordered_table_fill_at_different_rates() -> None:
    shares = Counter(map(id, LargeTable({}, is_ordered=False)._shard_by_hash)).values()
    assert len(set(shares)) == len(shares)
    assert max(shares) / min(shares) == pytest.approx(2, abs=0.1)


def test_common_paths_are_found_in_tables_of_either_kind() -> None:
    large = LargeTable({b"/a": 1, b"/b": 2}, is_ordered=False)
    large[b"/c"] = 3
    assert common_paths(large, {b"/c": 0, b"/d": 0}) == common_paths({b"/c": 0, b"/d": 0}, large) == [b"/c"]


# --- in a tree ------------------------------------------------------------------------------------


def large_tree(count: int) -> Tree:
    """Return a tree with `count` containers, each with an ACL and an ephemeral child."""
    tree = Tree.new()
    for path in map(path_of, range(count)):
        grow(tree, created(path, owner=CONTAINER_OWNER, acl=CLOSED), created(path + b"/e", owner=SESSION))
    return tree


def tables_of(tree: Tree) -> list[Table[object]]:
    lists = [*tree.children.values(), *tree.ephemerals.values()]
    return [tree.records, tree.extras_by_path, tree.children, tree.reapable, tree._dirty, *lists]


def test_no_dict_of_a_growing_tree_exceeds_the_limit_by_more_than_a_segment() -> None:
    tree = large_tree(8 * MOST)
    assert max(len(part) for table in tables_of(tree) for part in parts_of(table)) <= MOST + 2
    assert list(tree.children[b"/"])[1:] == list(map(path_of, range(8 * MOST)))


def test_the_large_dicts_of_a_loaded_tree_never_grow_again() -> None:
    tree = large_tree(8 * MOST)
    loaded = Tree.load(tree.records.items(), {}, tree.zxid, tree.digest)
    assert (loaded.records, loaded.extras_by_path, loaded.reapable) == (
        tree.records,
        tree.extras_by_path,
        tree.reapable,
    )
    records, children = loaded.records, loaded.children[b"/"]
    grow(loaded, changed(b"/0", b"x"))
    grow(loaded, created(b"/new"))
    assert b"/new" in loaded.records
    assert list(loaded.children[b"/"])[-1] == b"/new"
    assert parts_of(loaded.records)[0] is records
    assert parts_of(loaded.children[b"/"])[0] is children
    assert b"/new" not in records.keys() | children.keys()


def test_a_tree_that_has_shrunk_has_plain_dicts_again() -> None:
    tree = large_tree(2 * MOST)
    for path in map(path_of, range(2 * MOST)):
        grow(tree, deleted(path + b"/e"), deleted(path))
    tree.begin_capture()
    assert {type(table) for table in tables_of(tree)} == {dict}
    assert list(tree.children[b"/"]) == [b"/zookeeper"]


def test_a_large_capture_has_each_changed_znode_once() -> None:
    tree = large_tree(2 * MOST)
    tree.mark_dirty([b"/1/e"])  # A checkpoint may have it, then.
    grow(tree, changed(b"/0", b"x"), deleted(b"/1/e"))
    capture, taken = tree.begin_capture(), []
    while znodes := capture.take(10):
        taken += znodes
        capture.release(znodes)
    assert dict(taken) == {**tree.records, b"/1/e": None}
    assert len(taken) == len(tree.records) + 1
    tree.abandon_capture()
    assert dict(tree.begin_capture().take(len(taken) + 1)) == dict(taken)


def test_a_small_capture_is_in_order_of_change() -> None:
    taken = large_tree(MOST // 4).begin_capture().take(MOST)
    assert [path for path, _ in taken[4:]] == [path_of(n) + end for n in range(MOST // 4) for end in (b"", b"/e")]


def test_the_changed_znodes_need_no_more_dicts_when_checkpoints_fall_further_behind() -> None:
    assert len(parts_of(large_tree(MOST)._dirty)) == len(parts_of(large_tree(8 * MOST)._dirty)) > 1


def test_a_reader_of_the_live_tree_gets_no_znode_twice_although_all_are_created_again() -> None:
    tree = large_tree(2 * MOST)
    before, seen = sorted(tree.records), []
    for rows in TreeInMemory(tree, {}).slices(b"/"):
        seen += [path for path, _ in rows]
        for path in [path for path, _ in rows if path.endswith(b"/e")]:
            grow(tree, deleted(path), created(path))
    assert sorted(seen) == before
