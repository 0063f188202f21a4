"""`Outstanding`: the leader's view of the tree with all outstanding txns applied."""

import pytest

from zkstore.model import apply
from zkstore.model.record import CONTAINER_OWNER, ttl_owner
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, CreateTxn
from zkstore.replica.outstanding import ChangeRecord, Outstanding

SESSION = 0x1234


@pytest.fixture
def tree() -> Tree:
    return Tree.new()


@pytest.fixture
def outstanding(tree: Tree) -> Outstanding:
    return Outstanding(tree)


def put(outstanding: Outstanding, path: bytes, zxid: int, **changes: object) -> None:
    """Change a znode's record in place, as `prepare` does."""
    record = outstanding.get(path) or ChangeRecord(0, ())
    outstanding.change(path, record, zxid)
    for name, value in changes.items():
        setattr(record, name, value)


def fields(record: ChangeRecord | None) -> tuple[object, ...]:
    assert record is not None and record.exists
    return record.zxid, record.version, record.aversion, record.created, record.num_children, record.owner, record.acl


def test_without_change_records_the_tree_is_consulted(tree: Tree, outstanding: Outstanding) -> None:
    apply.create(tree, 5, CreateTxn(CREATE, 0, 0, 0, b"/c", b"data", ((1, "ip", "::1"),), CONTAINER_OWNER))
    apply.create(tree, 6, CreateTxn(CREATE, 0, 0, 0, b"/c/n", None, None, SESSION))
    container, ephemeral = outstanding.get(b"/c"), outstanding.get(b"/c/n")
    assert fields(container) == (0, 0, 0, 1, 1, CONTAINER_OWNER, ((1, "ip", "::1"),))
    assert fields(ephemeral) == (0, 0, 0, 0, 0, SESSION, ((31, "world", "anyone"),))
    assert outstanding.get(b"/none") is None
    assert fields(outstanding.get(b"/")) == (0, 0, 0, 1, 2, 0, ((31, "world", "anyone"),))


@pytest.mark.parametrize(("owner", "is_ephemeral"), [(0, False), (SESSION, True), (-5, True)])
def test_only_a_sessions_znode_is_ephemeral(owner: int, is_ephemeral: bool) -> None:
    assert ChangeRecord(owner, ()).is_ephemeral() is is_ephemeral
    assert not ChangeRecord(CONTAINER_OWNER, ()).is_ephemeral()
    assert not ChangeRecord(ttl_owner(1), ()).is_ephemeral()


def test_the_last_change_record_of_a_znode_holds_until_its_own_txn_is_applied(outstanding: Outstanding) -> None:
    put(outstanding, b"/a", 7)
    put(outstanding, b"/a", 8, version=1)
    outstanding.retire(b"/a", 7)
    assert fields(outstanding.get(b"/a"))[:2] == (8, 1)
    outstanding.retire(b"/a", 8)
    assert outstanding.get(b"/a") is None
    assert len(outstanding) == 0


def test_what_will_be_deleted_is_not_there(outstanding: Outstanding) -> None:
    put(outstanding, b"/zookeeper", 7, exists=False)
    assert outstanding.get(b"/zookeeper") is None
    outstanding.clear()
    assert outstanding.get(b"/zookeeper") is not None


def test_changes_since_begin_can_be_rolled_back(outstanding: Outstanding) -> None:
    put(outstanding, b"/a", 7)
    outstanding.begin()
    put(outstanding, b"/a", 8, version=2)
    put(outstanding, b"/a", 8, exists=False)
    put(outstanding, b"/a", 8, version=3)
    put(outstanding, b"/b", 8)
    outstanding.rollback()
    assert fields(outstanding.get(b"/a"))[:2] == (7, 0)
    assert outstanding.get(b"/b") is None
    assert len(outstanding) == 1


def test_changes_since_begin_can_be_committed(outstanding: Outstanding) -> None:
    outstanding.begin()
    put(outstanding, b"/a", 8)
    outstanding.commit()
    assert fields(outstanding.get(b"/a"))[:2] == (8, 0)


def test_a_sessions_ephemerals_are_those_of_the_tree_and_those_in_flight(tree: Tree, outstanding: Outstanding) -> None:
    for name in (b"/kept", b"/deleted", b"/taken"):
        apply.create(tree, 5, CreateTxn(CREATE, 0, 0, 0, name, None, None, SESSION))
    put(outstanding, b"/deleted", 6, exists=False)
    put(outstanding, b"/taken", 6, owner=99)
    put(outstanding, b"/born", 6, owner=SESSION)
    outstanding.add_ephemeral(SESSION, b"/born")
    outstanding.add_ephemeral(SESSION, b"/born")
    outstanding.retire_ephemeral(SESSION, b"/born")
    assert outstanding.ephemerals(SESSION) == [b"/kept", b"/born"]
    outstanding.retire_ephemeral(SESSION, b"/born")
    outstanding.retire_ephemeral(SESSION, b"/never born")
    assert outstanding.ephemerals(SESSION) == [b"/kept"]
    assert outstanding.ephemerals(99) == []


def test_a_rollback_leaves_a_znode_without_earlier_changes_to_the_tree(outstanding: Outstanding) -> None:
    before = fields(outstanding.get(b"/zookeeper"))
    outstanding.begin()
    put(outstanding, b"/zookeeper", 8, version=1, num_children=3)
    outstanding.rollback()
    assert fields(outstanding.get(b"/zookeeper")) == before
    assert len(outstanding) == 0
