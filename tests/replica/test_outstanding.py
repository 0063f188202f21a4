"""`Outstanding`: the leader's view of the tree with all outstanding txns applied."""

from __future__ import annotations

import pytest

from zkstore.model import apply
from zkstore.model.record import CONTAINER_OWNER, ttl_owner
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, SET_DATA, CreateTxn, SetDataTxn
from zkstore.replica.outstanding import ChangeRecord, Outstanding

SESSION = 0x1234


@pytest.fixture
def tree() -> Tree:
    return Tree.new()


@pytest.fixture
def outstanding(tree: Tree) -> Outstanding:
    return Outstanding(tree)


def change_record(zxid: int, **changes: object) -> ChangeRecord:
    return ChangeRecord(zxid, True, 0, 0, 0, 0, 0, ())._replace(**changes)


def test_without_change_records_the_tree_is_consulted(tree: Tree, outstanding: Outstanding) -> None:
    apply.create(tree, 5, CreateTxn(CREATE, 0, 0, 0, b"/c", b"data", ((1, "ip", "::1"),), CONTAINER_OWNER))
    apply.create(tree, 6, CreateTxn(CREATE, 0, 0, 0, b"/c/n", None, None, SESSION))
    container, ephemeral = outstanding.get(b"/c"), outstanding.get(b"/c/n")
    assert container == (0, True, 0, 0, 1, 1, CONTAINER_OWNER, ((1, "ip", "::1"),))
    assert ephemeral == (0, True, 0, 0, 0, 0, SESSION, ((31, "world", "anyone"),))
    assert outstanding.get(b"/none") is None
    assert outstanding.get(b"/") == (0, True, 0, 0, 1, 2, 0, ((31, "world", "anyone"),))


@pytest.mark.parametrize(("owner", "is_ephemeral"), [(0, False), (SESSION, True), (-5, True)])
def test_only_a_sessions_znode_is_ephemeral(owner: int, is_ephemeral: bool) -> None:
    assert change_record(1, owner=owner).is_ephemeral is is_ephemeral
    assert not change_record(1, owner=CONTAINER_OWNER).is_ephemeral
    assert not change_record(1, owner=ttl_owner(1)).is_ephemeral


def test_the_last_change_record_of_a_znode_holds_until_its_own_txn_is_applied(outstanding: Outstanding) -> None:
    outstanding.put(b"/a", change_record(7))
    outstanding.put(b"/a", change_record(8, version=1))
    outstanding.retire(b"/a", 7)
    assert outstanding.get(b"/a") == change_record(8, version=1)
    outstanding.retire(b"/a", 8)
    assert outstanding.get(b"/a") is None
    assert len(outstanding) == 0


def test_what_will_be_deleted_is_not_there(outstanding: Outstanding) -> None:
    outstanding.put(b"/zookeeper", change_record(7, exists=False))
    assert outstanding.get(b"/zookeeper") is None
    outstanding.clear()
    assert outstanding.get(b"/zookeeper") is not None


def test_changes_since_begin_can_be_rolled_back(outstanding: Outstanding) -> None:
    outstanding.put(b"/a", change_record(7))
    outstanding.begin()
    outstanding.put(b"/a", change_record(8, exists=False))
    outstanding.put(b"/a", change_record(8, version=3))
    outstanding.put(b"/b", change_record(8))
    outstanding.rollback()
    assert outstanding.get(b"/a") == change_record(7)
    assert outstanding.get(b"/b") is None
    assert len(outstanding) == 1


def test_changes_since_begin_can_be_committed(outstanding: Outstanding) -> None:
    outstanding.begin()
    outstanding.put(b"/a", change_record(8))
    outstanding.commit()
    assert outstanding.get(b"/a") == change_record(8)


def test_a_sessions_ephemerals_are_those_of_the_tree_and_those_in_flight(tree: Tree, outstanding: Outstanding) -> None:
    for name in (b"/kept", b"/deleted", b"/taken"):
        apply.create(tree, 5, CreateTxn(CREATE, 0, 0, 0, name, None, None, SESSION))
    outstanding.put(b"/deleted", change_record(6, exists=False))
    outstanding.put(b"/taken", change_record(6, owner=99))
    outstanding.put(b"/born", change_record(6, owner=SESSION))
    outstanding.add_ephemeral(SESSION, b"/born")
    outstanding.add_ephemeral(SESSION, b"/born")
    outstanding.retire_ephemeral(SESSION, b"/born")
    assert outstanding.ephemerals(SESSION) == [b"/kept", b"/born"]
    outstanding.retire_ephemeral(SESSION, b"/born")
    outstanding.retire_ephemeral(SESSION, b"/never born")
    assert outstanding.ephemerals(SESSION) == [b"/kept"]
    assert outstanding.ephemerals(99) == []


def set_to(version: int) -> SetDataTxn:
    return SetDataTxn(SET_DATA, SESSION, 1, 0, b"/zookeeper", b"", version)


def test_of_a_znode_that_is_only_set_the_last_set_is_kept(outstanding: Outstanding) -> None:
    before = outstanding.get(b"/zookeeper")
    assert before is not None
    earlier, last = set_to(1), set_to(2)
    outstanding.sets[b"/zookeeper"] = last
    assert outstanding.get(b"/zookeeper") == before._replace(version=2)
    assert len(outstanding) == 1
    outstanding.retire_set(earlier, 6)
    assert outstanding.get(b"/zookeeper") == before._replace(version=2)
    outstanding.retire_set(last, 7)
    assert outstanding.get(b"/zookeeper") == before
    assert len(outstanding) == 0


def test_a_change_record_replaces_a_set_until_it_is_rolled_back(outstanding: Outstanding) -> None:
    outstanding.sets[b"/zookeeper"] = set_to(1)
    outstanding.begin()
    outstanding.put(b"/zookeeper", change_record(8, exists=False))
    assert outstanding.get(b"/zookeeper") is None
    assert not outstanding.sets
    outstanding.rollback()
    assert outstanding.sets == {b"/zookeeper": set_to(1)}
    assert not outstanding.changes
