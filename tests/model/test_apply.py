"""What each txn does to the tree: fields of znode and parent, and nothing else."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.model import apply
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.deferred_writes import LONG_BYTES
from zkstore.model.paths import CONFIG
from zkstore.model.record import CONTAINER_OWNER, data_of, extras_of, is_stored_only, make, stat_of, ttl_owner
from zkstore.model.stat import ZERO_STAT
from zkstore.model.tree import Tree
from zkstore.model.txns import (
    CLOSE_SESSION,
    CREATE,
    CREATE_SESSION,
    DELETE,
    ERROR,
    MULTI,
    RECONFIG,
    SET_ACL,
    SET_DATA,
    CloseSessionTxn,
    CreateSessionTxn,
    CreateTxn,
    DeleteTxn,
    ErrorTxn,
    MultiTxn,
    ReconfigTxn,
    SetAclTxn,
    SetDataTxn,
    Txn,
)

SESSION = 0x0100000000000001
READ_ONLY = (Acl(1, "world", "anyone"),)
LONG_ACL = (Acl(31, "digest", "u" * LONG_BYTES + ":x"),)
PARENT_DATA = b"data of the parent"
LONG = bytes(LONG_BYTES)
CREATED_AT_6 = ZERO_STAT._replace(czxid=6, mzxid=6, pzxid=6, ctime_ms=1_000, mtime_ms=1_000)


@pytest.fixture
def tree() -> Tree:
    """A tree at zxid 5 that has /p with data."""
    tree = Tree.new()
    tree.zxid = 4
    apply.apply(tree, 5, create(b"/p", PARENT_DATA))
    return tree


def create(path: bytes, data: bytes | None = b"", acl: object = None, owner: int = 0) -> CreateTxn:
    return CreateTxn(CREATE, SESSION, 1, 1_000, path, data, acl, owner)


def everything_but(tree: Tree, *paths: bytes) -> dict[bytes, bytes]:
    return {path: record for path, record in tree.records.items() if path not in paths}


@pytest.mark.parametrize(
    ("data", "acl", "owner", "shown_owner"),
    [
        (None, None, 0, 0),
        (b"", None, 0, 0),
        (b"data", READ_ONLY, 0, 0),
        (b"data", None, SESSION, SESSION),
        (b"data", READ_ONLY, SESSION, SESSION),
        (None, None, CONTAINER_OWNER, 0),
        (b"data", READ_ONLY, ttl_owner(5), 0),
        (b"data", None, -5, -5),  # a session of a server with a high id
    ],
)
def test_a_create(tree: Tree, data: bytes | None, acl: object, owner: int, shown_owner: int) -> None:
    others, parent = everything_but(tree, b"/p"), tree.stat(b"/p")
    apply.apply(tree, 6, create(b"/p/n", data, acl, owner))
    stat = CREATED_AT_6._replace(ephemeral_owner=shown_owner, data_length=len(data or b""))
    assert tree.records[b"/p/n"] == make(data, stat, acl or OPEN_ACL, owner)
    assert tree.stat(b"/p") == parent._replace(cversion=1, num_children=1, pzxid=6)
    assert data_of(tree.records[b"/p"]) == PARENT_DATA
    assert everything_but(tree, b"/p", b"/p/n") == others
    assert tree.zxid == 6


def test_a_parents_cversion_wraps_at_32_bits(tree: Tree) -> None:
    tree.put(b"/p", make(PARENT_DATA, tree.stat(b"/p")._replace(cversion=(1 << 31) - 2), OPEN_ACL))
    apply.apply_segment(tree, 6, [create(b"/p/%d" % number) for number in range(3)])
    assert (tree.stat(b"/p").cversion, tree.stat(b"/p").num_children) == (-(1 << 31) + 1, 3)


def test_a_delete(tree: Tree) -> None:
    apply.apply(tree, 6, create(b"/p/n"))
    parent = tree.stat(b"/p")
    apply.apply(tree, 9, DeleteTxn(DELETE, 0, 0, 0, b"/p/n"))
    assert b"/p/n" not in tree.records
    assert tree.stat(b"/p") == parent._replace(cversion=2, num_children=0, pzxid=9)


@pytest.mark.parametrize("data", [None, b"", b"short", b"longer than before" * 5])
@pytest.mark.parametrize("acl", [None, READ_ONLY])
def test_new_data(tree: Tree, data: bytes | None, acl: object) -> None:
    apply.apply(tree, 6, create(b"/p/n", b"before", acl))
    before, others = tree.stat(b"/p/n"), everything_but(tree, b"/p/n")
    record = apply.set_data(tree, 7, SetDataTxn(SET_DATA, 0, 0, 2_000, b"/p/n", data, 4))
    assert record == tree.records[b"/p/n"]
    assert tree.stat(b"/p/n") == before._replace(mzxid=7, mtime_ms=2_000, version=4, data_length=len(data or b""))
    assert data_of(record) == data
    assert tree.acl(b"/p/n") == (acl or OPEN_ACL)
    assert everything_but(tree, b"/p/n") == others


@pytest.mark.parametrize("owner", [0, SESSION, CONTAINER_OWNER])
@pytest.mark.parametrize(("first", "then"), [(None, READ_ONLY), (READ_ONLY, OPEN_ACL)])
def test_a_new_acl(tree: Tree, owner: int, first: object, then: tuple[Acl, ...]) -> None:
    apply.apply(tree, 6, create(b"/p/n", b"data", first, owner))
    before = tree.stat(b"/p/n")
    apply.apply(tree, 7, SetAclTxn(SET_ACL, 0, 0, 2_000, b"/p/n", then, 1))
    assert tree.stat(b"/p/n") == before._replace(aversion=1)
    assert (tree.acl(b"/p/n"), tree.stored_owner(b"/p/n")) == (then, owner)
    assert data_of(tree.records[b"/p/n"]) == b"data"
    assert tree.extras_by_path.get(b"/p/n") == extras_of(tree.records[b"/p/n"])
    assert (b"/p/n" in tree.reapable) == (owner == CONTAINER_OWNER)


def test_a_parent_with_extras_keeps_them(tree: Tree) -> None:
    apply.apply(tree, 6, create(b"/c", b"data", READ_ONLY, CONTAINER_OWNER))
    apply.apply(tree, 7, create(b"/c/n"))
    assert (tree.acl(b"/c"), tree.stored_owner(b"/c")) == (READ_ONLY, CONTAINER_OWNER)
    assert extras_of(tree.records[b"/c"]) == (CONTAINER_OWNER, READ_ONLY, False)


def test_a_childs_cversion_wraps(tree: Tree) -> None:
    stat = tree.stat(b"/p")._replace(cversion=0x7FFFFFFF)
    tree.put(b"/p", make(b"", stat))
    apply.apply(tree, 6, create(b"/p/n"))
    assert tree.stat(b"/p").cversion == -0x80000000


def test_sessions_open_and_close_with_their_ephemerals(tree: Tree) -> None:
    apply.apply(tree, 6, CreateSessionTxn(CREATE_SESSION, SESSION, 0, 0, 30_000, b"p" * 16))
    assert tree.sessions == {SESSION: (30_000, b"p" * 16)}
    apply.apply(tree, 7, create(b"/p/e", owner=SESSION))
    apply.apply(tree, 8, create(b"/p/f", owner=SESSION))
    apply.apply(tree, 9, CloseSessionTxn(CLOSE_SESSION, SESSION, 0, 0, (b"/p/e", b"/p/f")))
    assert (tree.sessions, tree.ephemerals) == ({}, {})
    assert (tree.stat(b"/p").pzxid, tree.stat(b"/p").num_children) == (9, 0)


def test_a_session_that_leaves_ephemerals_behind_is_an_impossible_state(tree: Tree) -> None:
    apply.apply(tree, 6, create(b"/p/e", owner=SESSION))
    with pytest.raises(AssertionError, match="left ephemerals behind"):
        apply.apply(tree, 7, CloseSessionTxn(CLOSE_SESSION, SESSION, 0, 0, ()))


def test_a_multi_is_its_changes_under_one_zxid(tree: Tree) -> None:
    changes = (create(b"/p/n"), SetDataTxn(SET_DATA, 0, 0, 1_000, b"/p/n", b"x", 1), create(b"/p/n/c"))
    apply.apply(tree, 6, MultiTxn(MULTI, 0, 0, 1_000, changes))
    assert tree.stat(b"/p/n") == CREATED_AT_6._replace(version=1, cversion=1, data_length=1, num_children=1)
    assert tree.stat(b"/p/n/c").czxid == 6


def test_new_members_are_the_data_of_one_znode_without_a_version() -> None:
    tree = Tree.new()
    before = tree.stat(CONFIG)
    apply.apply(tree, 6, ReconfigTxn(RECONFIG, SESSION, 1, 1_000, b"server.1=..."))
    assert data_of(tree.records[CONFIG]) == b"server.1=..."
    assert tree.stat(CONFIG) == before._replace(mzxid=6, mtime_ms=1_000, version=-1, data_length=12)
    assert tree.acl(CONFIG) == Tree.new().acl(CONFIG)
    assert tree.zxid == 6


def test_an_error_only_takes_a_zxid(tree: Tree) -> None:
    before = dict(tree.records)
    apply.apply(tree, 6, ErrorTxn(ERROR, SESSION, 1, 0, -101))
    assert (tree.records, tree.zxid) == (before, 6)


def test_a_segment_seals_and_its_zxids_are_consecutive(tree: Tree) -> None:
    tree.seal()
    txns: list[Txn] = [create(b"/a"), create(b"/b"), DeleteTxn(DELETE, 0, 0, 0, b"/a")]
    apply.apply_segment(tree, 1 << 32 | 1, txns)
    assert tree.zxid == 1 << 32 | 3
    assert tree.stat(b"/b").czxid == 1 << 32 | 2
    assert tree.touched == {}
    whole = tree.digest
    assert Tree.load(tree.records.items(), {}, tree.zxid, whole).digest == whole


PATHS = st.sampled_from([b"/a", b"/b", b"/a/x", b"/a/y", b"/a/x/z"])


@given(st.lists(st.tuples(PATHS, st.sampled_from([None, READ_ONLY, LONG_ACL]), st.sampled_from([0, 1, 1, 2]))))
@pytest.mark.parametrize("is_multi", [False, True])
def test_a_segment_is_what_its_txns_make_one_by_one(is_multi: bool, steps) -> None:
    one_by_one, at_once = Tree.new(), Tree.new()
    txns: list[Txn] = []
    for path, acl, stays in steps:
        txn: Txn = create(path, LONG if stays else None, acl)
        if path in one_by_one.records:
            txn = DeleteTxn(DELETE, SESSION, 1, 1_000, path)
            if stays == 2:
                txn = SetAclTxn(SET_ACL, SESSION, 1, 1_000, path, acl or OPEN_ACL, 1)
            elif stays or one_by_one.children.get(path):
                data, version = LONG if acl is None else b"new", one_by_one.stat(path).version + 1
                txn = SetDataTxn(SET_DATA, SESSION, 1, 1_000, path, data, version)
        elif (path.rpartition(b"/")[0] or b"/") not in one_by_one.records:
            txn = ErrorTxn(ERROR, SESSION, 1, 1_000, -101)
        txns.append(txn)
        apply.apply(one_by_one, 1 if is_multi else len(txns), txn)
    one_by_one.seal()
    if is_multi and txns:
        txns = [MultiTxn(MULTI, SESSION, 1, 1_000, tuple(txn for txn in txns if type(txn) is not ErrorTxn))]
    apply.apply_segment(at_once, 1, txns)
    for each in (one_by_one, at_once):
        each.touched = {}
    assert not at_once.deferred_writes.owed
    names = set(Tree.__slots__) - {"deferred_writes", "quota_trie"}
    assert all(getattr(at_once, name) == getattr(one_by_one, name) for name in names)


def test_a_long_parents_data_is_not_copied_for_each_child(tree: Tree) -> None:
    owned = tuple(b"/p/%d" % number for number in range(9))
    apply.apply_segment(tree, 6, [SetDataTxn(SET_DATA, 0, 0, 1_000, b"/p", LONG, 1)])
    before, stat = tree.records[b"/p"], tree.stat(b"/p")
    tree.deferred_writes.begin()
    for zxid, path in enumerate(owned, 7):
        apply.create(tree, zxid, create(path, owner=SESSION))
    apply.close_session(tree, 16, CloseSessionTxn(CLOSE_SESSION, SESSION, 0, 0, owned[1:] + owned[:1]))
    assert tree.records[b"/p"] is before
    tree.seal()
    assert tree.stat(b"/p") == stat._replace(cversion=18, pzxid=16)


def test_a_set_of_another_parent_does_not_copy_a_long_parent(tree: Tree) -> None:
    apply.apply_segment(tree, 6, [create(b"/long", LONG)])
    before = tree.records[b"/long"]
    tree.deferred_writes.begin()
    for path in (b"/long/a", b"/p/a", b"/p/b"):
        apply.create(tree, 7, create(path))
    record = apply.set_data(tree, 7, SetDataTxn(SET_DATA, 0, 0, 1_000, b"/p", b"", 1))
    assert stat_of(record).pzxid == 7
    assert tree.records[b"/long"] is before


def test_a_long_acl_is_not_copied_for_each_set_and_other_threads_see_whole_records(tree: Tree) -> None:
    apply.apply_segment(tree, 6, [create(b"/n", b"", LONG_ACL)])
    before = tree.records[b"/n"]
    tree.deferred_writes.begin()
    apply.begin_changes(tree, ())
    for version in range(1, 4):
        assert len(apply.set_data(tree, 7, SetDataTxn(SET_DATA, 0, 0, 1_000, b"/n", b"x", version))) < 100
        assert tree.records[b"/n"] is before
    apply.end_changes(tree)
    assert tree.records[b"/n"] == make(b"x", tree.stat(b"/n"), LONG_ACL)
    assert tree.stat(b"/n").version == 3


@pytest.mark.parametrize("acl", [None, READ_ONLY, LONG_ACL])
def test_the_digest_is_right_whatever_comes_between_the_children_of_a_long_parent(tree: Tree, acl: object) -> None:
    """The digest of a parent whose counts are deferred is cached. Any other change must invalidate it."""
    between: tuple[Txn, ...] = (
        create(b"/p/l/1"),
        SetDataTxn(SET_DATA, 0, 0, 1_000, b"/p/l", LONG + b"other", 1),
        SetAclTxn(SET_ACL, 0, 0, 1_000, b"/p/l", READ_ONLY, 1),
        MultiTxn(MULTI, 0, 0, 1_000, (create(b"/p/l/2"), SetDataTxn(SET_DATA, 0, 0, 1_000, b"/p/l", LONG, 2))),
        MultiTxn(MULTI, 0, 0, 1_000, (create(b"/p/l/3"), DeleteTxn(DELETE, 0, 0, 0, b"/p/l/3"))),
    )
    apply.apply_segment(tree, 6, [create(b"/p/l", LONG, acl)])
    for number, txn in enumerate(between):
        apply.apply_segment(tree, tree.zxid + 1, [txn])
        apply.apply_segment(tree, tree.zxid + 1, [create(b"/p/l/after%d" % number, owner=SESSION)])
        Tree.load(tree.records.items(), {}, tree.zxid, tree.digest)
    assert tree.stat(b"/p/l").num_children == len(tree.children[b"/p/l"]) == 7


def test_a_segment_with_an_old_zxid_is_an_impossible_state(tree: Tree) -> None:
    with pytest.raises(AssertionError, match="does not follow"):
        apply.apply_segment(tree, 5, [create(b"/a")])


@pytest.mark.parametrize(("owner", "is_hidden"), [(0, False), (SESSION, False), (-5, False), (CONTAINER_OWNER, True)])
def test_which_owners_a_stat_does_not_show(owner: int, is_hidden: bool) -> None:
    assert is_stored_only(owner) is is_hidden
    assert is_stored_only(ttl_owner(1))
