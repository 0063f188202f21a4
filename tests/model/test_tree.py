"""The tree: initial state, indexes, loading and captures. See also tests/replica/test_properties.py."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tests.model.tree_changes import SESSION, changed, created, deleted, grow
from zkstore.errors import DamageError
from zkstore.model import apply
from zkstore.model.acl import Acl
from zkstore.model.paths import parent_of
from zkstore.model.record import CONTAINER_OWNER, digest_of, make
from zkstore.model.stat import ZERO_STAT, Stat
from zkstore.model.tree import SessionRecord, Tree, session_digest


@pytest.fixture
def tree() -> Tree:
    return Tree.new()


# --- the start ------------------------------------------------------------------------------------


def test_a_new_tree_has_zookeepers_reserved_znodes(tree: Tree) -> None:
    assert list(tree.records) == [b"/", b"/zookeeper", b"/zookeeper/quota", b"/zookeeper/config"]
    assert list(tree.children) == [b"/", b"/zookeeper"]
    assert tree.acl(b"/zookeeper/config") == ((1, "world", "anyone"),)
    assert (tree.zxid, tree.data_bytes) == (0, len(b"//zookeeper/zookeeper/quota/zookeeper/config"))
    assert tree.digest == sum(digest_of(*item) for item in tree.records.items())


def test_equal_new_trees_have_equal_digests() -> None:
    assert Tree.new().digest == Tree.new().digest != 0


# --- indexes --------------------------------------------------------------------------------------


def test_the_ancestors_of_a_deep_znode_are_not_copied_and_do_not_outlive_it(tree: Tree) -> None:
    chain = [b"/d" * depth for depth in range(1, 201)]
    grow(tree, *map(created, chain))
    loaded = Tree.load(reversed(list(tree.records.items())), {}, tree.zxid, tree.digest)
    for each in (tree, loaded):
        stored = {path: path for path in each.records}
        assert list(map(each.parent_of, chain)) == list(map(parent_of, chain))
        assert all(each.parent_of(path) is stored[parent_of(path)] for path in chain[100:])
    grow(tree, *map(deleted, reversed(chain)))
    assert not tree._deep
    assert tree.parent_of(chain[-1]) == chain[-2]


def test_indexes_follow_creates_and_deletes(tree: Tree) -> None:
    read_only = (Acl(1, "world", "anyone"),)
    grow(
        tree,
        created(b"/e", owner=SESSION),
        created(b"/c", owner=CONTAINER_OWNER),
        created(b"/r", acl=read_only),
        created(b"/r/n", b"data"),
    )
    assert tree.ephemerals == {SESSION: {b"/e": None}}
    assert tree.reapable == {b"/c": CONTAINER_OWNER}
    assert set(tree.extras_by_path) == {b"/zookeeper/config", b"/c", b"/r"}
    assert tree.children[b"/r"] == {b"/r/n": None}
    assert [tree.stored_owner(path) for path in (b"/e", b"/c", b"/r")] == [SESSION, CONTAINER_OWNER, 0]
    assert tree.acl(b"/r/n") == ((31, "world", "anyone"),)
    grow(tree, deleted(b"/e"), deleted(b"/c"), deleted(b"/r/n"), deleted(b"/r"))
    assert (tree.ephemerals, tree.reapable, set(tree.extras_by_path)) == ({}, {}, {b"/zookeeper/config"})
    assert b"/r" not in tree.children


def test_znodes_with_equal_acls_share_one(tree: Tree) -> None:
    """Otherwise a tree in which all znodes have an ACL takes twice the memory."""
    grow(tree, *(created(b"/%d" % owner, owner=owner, acl=(Acl(1, "ip", "::1"),)) for owner in (0, 0x10, 0x20)))
    for each in (tree, Tree.load(tree.records.items(), {}, tree.zxid, tree.digest)):
        assert len({id(each.acl(b"/%d" % owner)) for owner in (0, 0x10, 0x20)}) == 1


def test_the_few_that_are_left_of_many_are_found_without_passing_the_others(tree: Tree) -> None:
    """A queue that was long once."""
    paths = [b"/q/%d" % number for number in range(3_000)]
    grow(tree, created(b"/q"), *(created(path, owner=SESSION) for path in paths))
    grow(tree, *map(deleted, paths[:-5]))
    for left in (tree.children[b"/q"], tree.ephemerals[SESSION]):
        assert list(left) == paths[-5:]
        assert left.__sizeof__() < 20_000


def test_the_size_of_the_data_is_that_of_paths_and_data(tree: Tree) -> None:
    empty = tree.data_bytes
    grow(tree, created(b"/abc", b"12345"))
    assert tree.data_bytes == empty + 4 + 5
    grow(tree, changed(b"/abc", b"1"))
    assert tree.data_bytes == empty + 4 + 1
    grow(tree, created(b"/null", None), deleted(b"/abc"))
    assert tree.data_bytes == empty + 5


# --- sessions and the digest ----------------------------------------------------------------------


def test_sessions_count_in_the_digest_and_may_be_closed_twice(tree: Tree) -> None:
    before, session = tree.digest, SessionRecord(30_000, b"p" * 16)
    tree.open_session(SESSION, session)
    assert tree.digest == (before + session_digest(SESSION, session)) % (1 << 64)
    tree.close_session(SESSION)
    tree.close_session(SESSION)
    assert (tree.digest, tree.sessions) == (before, {})


def test_the_digest_depends_on_the_content_and_not_on_the_way_to_it() -> None:
    def digest_after(first: bytes, last: bytes) -> int:
        return grow(Tree.new(), created(b"/a", first), created(b"/b"), changed(b"/a", last)).digest

    assert digest_after(b"one", b"x") == digest_after(b"other", b"x") != digest_after(b"one", b"y")


# --- loading --------------------------------------------------------------------------------------


def test_a_loaded_tree_may_come_in_any_order(tree: Tree) -> None:
    grow(tree, created(b"/e", owner=SESSION), created(b"/c", owner=CONTAINER_OWNER), created(b"/c/n", b"data"))
    tree.open_session(SESSION, SessionRecord(30_000, b"p" * 16))
    items = list(tree.records.items())
    for order in (items, items[::-1], sorted(items, key=lambda item: item[1])):
        loaded = Tree.load(order, tree.sessions, tree.zxid, tree.digest)
        for name in (
            "records",
            "children",
            "ephemerals",
            "extras_by_path",
            "reapable",
            "sessions",
            "data_bytes",
            "zxid",
        ):
            assert getattr(loaded, name) == getattr(tree, name), name
        assert loaded.dirty_count == 0


@pytest.mark.parametrize("rows", [1, 2, 3, 1000])
def test_a_loaded_tree_may_come_in_slices_of_any_size(tree: Tree, rows: int) -> None:
    items = sorted(tree.records.items())
    slices = [tuple(zip(*items[at : at + rows], strict=True)) for at in range(0, len(items), rows)]
    loaded = Tree.load_slices(slices, tree.sessions, tree.zxid, tree.digest)
    for name in ("records", "extras_by_path", "children", "ephemerals", "reapable", "quotas", "data_bytes", "digest"):
        assert getattr(loaded, name) == getattr(tree, name), name


def test_slices_of_siblings_and_of_others_make_the_same_families() -> None:
    paths = [b"/", b"/a", b"/a!", b"/a/b", b"/a/b/1", b"/a/b/2", b"/a/b/2/x", b"/a/b/3", b"/a/c", b"/b", b"/b/a"]
    record = make(b"", ZERO_STAT)
    digest = sum(digest_of(path, record) for path in paths)
    families = {}
    for path in paths[1:]:
        families.setdefault(parent_of(path), []).append(path)
    for size in range(1, len(paths) + 1):
        slices = [(paths[at : at + size], [record] * len(paths[at : at + size])) for at in range(0, len(paths), size)]
        loaded = Tree.load_slices(slices, {}, 1, digest)
        assert {parent: list(children) for parent, children in loaded.children.items()} == families


def test_one_special_znode_among_many_alike_is_seen() -> None:
    stat = Stat(*(1,) * 7, 0, *(1,) * 3)
    plain = make(bytes(40), stat)
    closed = make(b"", stat, (Acl(1, "world", "anyone"),))
    closed = make(bytes(40 - len(closed) + len(make(b"", stat))), stat, (Acl(1, "world", "anyone"),))
    owned = [make(bytes(40), stat._replace(ephemeral_owner=1 << bit), owner=1 << bit) for bit in range(63)]
    for extras_by_path in (*owned, closed):
        assert len(extras_by_path) == len(plain)
        rows = {b"/": plain} | {b"/%d" % number: plain for number in range(9)} | {b"/5": extras_by_path}
        digest = sum(digest_of(*row) for row in rows.items())
        loaded = Tree.load(rows.items(), {}, 1, digest)
        assert len(loaded.ephemerals) + len(loaded.extras_by_path) == 1


def test_a_duplicate_path_is_corruption(tree: Tree) -> None:
    rows = [*tree.records.items(), next(iter(tree.records.items()))]
    slices = [([path], [record]) for path, record in rows]
    with pytest.raises(DamageError, match="1 paths appear twice"):
        Tree.load_slices(slices, tree.sessions, tree.zxid, tree.digest)


def test_a_loaded_tree_goes_on_as_the_one_that_was_stored(tree: Tree) -> None:
    grow(tree, created(b"/a"))
    loaded = Tree.load(tree.records.items(), tree.sessions, tree.zxid, tree.digest)
    for each in (tree, loaded):
        grow(each, created(b"/a/b"), changed(b"/a", b"x"))
    assert loaded.records == tree.records
    assert loaded.digest == tree.digest


def damaged(record: bytes, at: int) -> bytes:
    return record[:at] + bytes([record[at] ^ 0x40]) + record[at + 1 :]


@pytest.mark.parametrize("at", [0, 1, 3, 4, 10, 50, -1])
def test_a_changed_bit_is_found(tree: Tree, at: int) -> None:
    items = dict(tree.records)
    items[b"/zookeeper/config"] = damaged(items[b"/zookeeper/config"], at % len(items[b"/zookeeper/config"]))
    with pytest.raises(DamageError):
        Tree.load(items.items(), tree.sessions, tree.zxid, tree.digest)


@pytest.mark.parametrize(
    "change",
    [
        lambda items: items.pop(b"/"),
        lambda items: items.pop(b"/zookeeper/quota"),
        lambda items: items.update({b"/more": items[b"/"]}),
        lambda items: items.update({b"no slash": items[b"/"]}),
        lambda items: items.update({b"/": b""}),
        lambda items: items.update({b"/": b"\x7f\xff\xff\xff"}),
        lambda items: items.update({b"/": items[b"/"] + b"\xc1"}),
        lambda items: items.update({b"/": items[b"/"] + b"\x01"}),
    ],
)
def test_a_missing_a_foreign_and_a_broken_znode_are_found(tree: Tree, change: object) -> None:
    items = dict(tree.records)
    change(items)
    with pytest.raises(DamageError):
        Tree.load(items.items(), {}, tree.zxid, tree.digest)


def test_a_missing_and_a_changed_session_are_found(tree: Tree) -> None:
    tree.open_session(SESSION, SessionRecord(30_000, b"p" * 16))
    for sessions in ({}, {SESSION: SessionRecord(30_001, b"p" * 16)}, {SESSION + 1: tree.sessions[SESSION]}):
        with pytest.raises(DamageError, match="digest"):
            Tree.load(tree.records.items(), sessions, tree.zxid, tree.digest)


# --- captures -------------------------------------------------------------------------------------


def test_the_first_capture_has_everything_and_the_next_what_has_changed(tree: Tree) -> None:
    grow(tree, created(b"/a"), created(b"/b"))
    first = tree.begin_capture()
    assert dict(first.take(100)) == tree.records
    tree.end_capture()
    assert tree.dirty_count == 0
    grow(tree, changed(b"/a", b"x"), deleted(b"/b"))
    assert tree.dirty_count == 3
    second = tree.begin_capture()
    assert (second.zxid, second.digest, second.count) == (tree.zxid, tree.digest, 3)
    taken = dict(second.take(100))
    assert taken == {b"/a": tree.records[b"/a"], b"/b": None, b"/": tree.records[b"/"]}
    assert second.take(100) == []


def test_a_capture_does_not_see_what_happens_after_it_began(tree: Tree) -> None:
    grow(tree, created(b"/a", b"old"), created(b"/b", b"old"))
    expected = dict(tree.records)
    tree.open_session(SESSION, SessionRecord(1, b""))
    capture = tree.begin_capture()
    tree.close_session(SESSION)
    grow(tree, changed(b"/a", b"new"), deleted(b"/b"), created(b"/c"))
    grow(tree, changed(b"/a", b"newer", version=2), created(b"/b", b"again"))
    assert capture.sessions == {SESSION: (1, b"")}
    assert dict(capture.take(100)) == expected
    assert tree.dirty_count == 4


def test_a_znode_that_comes_and_goes_between_two_captures_is_in_neither(tree: Tree) -> None:
    tree.begin_capture()
    tree.end_capture()
    grow(tree, created(b"/a"), created(b"/b"), deleted(b"/b"))
    grow(tree, changed(b"/a", b"x"))
    grow(tree, deleted(b"/a"))
    assert list(tree.begin_capture().paths) == [b"/"]


@given(st.lists(st.sampled_from(["a", "b", "aa", "ab", "begin", "end", "abandon"]), min_size=8))
@example(["a", "begin", "end", "a", "a", "a"])
@example(["a", "begin", "end", "a", "begin", "a", "abandon", "a"])
@example(["a", "begin", "end", "a", "begin", "a", "a", "abandon"])
def test_the_captures_that_ended_add_up_to_the_tree(steps: list[str]) -> None:
    """A step of letters is a segment, in which each of these znodes is created, or deleted if it exists."""
    tree, capture = Tree.new(), None
    stored: dict[bytes, bytes | None] = {}
    for step in (*steps, "end", "begin", "end"):
        if step == "begin":
            capture = capture or tree.begin_capture()
        elif step not in ("end", "abandon"):
            for path in (b"/%c" % letter for letter in step.encode()):
                apply.apply(tree, tree.zxid + 1, deleted(path) if path in tree.records else created(path))
            tree.seal()
        elif capture is not None:
            if step == "end":
                stored.update(capture.take(100))
                tree.end_capture()
            else:
                tree.abandon_capture()
            capture = None
    assert {path: record for path, record in stored.items() if record} == tree.records


def test_slices_are_of_the_asked_size_and_together_everything_once(tree: Tree) -> None:
    capture = tree.begin_capture()
    slices = [capture.take(3), capture.take(3), capture.take(3)]
    assert [len(taken) for taken in slices] == [3, 1, 0]
    assert dict(slices[0] + slices[1]) == tree.records


def test_a_capture_hands_out_znodes_in_the_order_in_which_they_were_changed(tree: Tree) -> None:
    """If that is path order, the checkpoint's LMDB pages are full. In reverse order they are half full."""
    paths = [b"/%d" % number for number in range(5)]
    grow(tree, *map(created, paths))
    capture = tree.begin_capture()
    taken = capture.take(3)
    grow(tree, deleted(b"/1"), deleted(b"/4"))
    while more := capture.take(3):
        taken += more
    assert [path for path, _ in taken if path in paths] == paths
    assert None not in dict(taken).values()


def test_a_capture_holds_a_record_only_until_it_is_released(tree: Tree) -> None:
    grow(tree, created(b"/a"))
    record = tree.records[b"/a"]
    capture = tree.begin_capture()
    grow(tree, deleted(b"/a"))
    taken = capture.take(100)
    assert (b"/a", record) in taken
    capture.release(taken)
    assert record not in capture.paths.values()


def test_discarded_znodes_are_not_kept_for_a_checkpoint(tree: Tree) -> None:
    grow(tree, created(b"/a"))
    tree.discard_znodes()
    assert (list(tree.records), tree.children, tree.dirty_count) == ([b"/", b"/zookeeper/config"], {}, 0)


def test_what_an_abandoned_capture_had_is_in_the_next_one(tree: Tree) -> None:
    tree.begin_capture().take(100)
    tree.end_capture()
    grow(tree, created(b"/a"))
    tree.begin_capture().take(1)
    grow(tree, created(b"/b"))
    tree.abandon_capture()
    assert dict(tree.begin_capture().take(100)) == {path: tree.records[path] for path in (b"/", b"/a", b"/b")}


def test_only_one_capture_at_a_time_and_only_between_segments(tree: Tree) -> None:
    apply.apply(tree, 1, created(b"/a"))
    with pytest.raises(AssertionError, match="between segments"):
        tree.begin_capture()
    tree.seal()
    tree.begin_capture()
    with pytest.raises(AssertionError, match="in progress"):
        tree.begin_capture()
    tree.end_capture()
    with pytest.raises(AssertionError, match="no capture"):
        tree.abandon_capture()
