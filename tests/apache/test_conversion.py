import pytest

from tools.harness.fake_apache.server import Server, copy_tree
from zkstore.apache import conversion
from zkstore.apache.tree import ApacheTree
from zkstore.errors import DamageError
from zkstore.model import record as records_
from zkstore.model.acl import READ_ACL
from zkstore.model.tree import Tree


def base() -> ApacheTree:
    return copy_tree(Server(0).trees[0])


def records_of(tree: ApacheTree) -> dict[bytes, bytes]:
    return dict(conversion.records(copy_tree(tree), lambda _: None))


def test_an_empty_server_becomes_our_empty_tree() -> None:
    tree = base()
    conversion.clean_up(tree, 0)
    assert records_of(tree) == Tree.new().records


def test_passwords_are_those_that_apache_derives() -> None:
    assert conversion.password_of(0x0100000000000001).hex() == "054cc74a37327db215e702e20c73f005"
    assert len(conversion.password_of(-5)) == 16


def test_orphaned_ephemerals_are_deleted_and_their_parents_updated() -> None:
    tree = base()
    tree.create(3, 1, b"/e", b"", tree.acls[-1], 5, 1)
    settled = conversion.clean_up(tree, 9)
    assert settled.orphans == [b"/e"]
    assert records_.stat_of(records_of(tree)[b"/"]).pzxid == 9


def test_the_members_of_the_old_ensemble_are_forgotten() -> None:
    tree = base()
    tree.create(3, 1, b"/zookeeper/config", b"server.1=a:1:2;3", READ_ACL, 0, 1)
    settled = conversion.clean_up(tree, 9)
    assert settled.old_members == b"server.1=a:1:2;3"
    record = records_of(tree)[b"/zookeeper/config"]
    assert (records_.data_of(record), records_.stat_of(record).data_length) == (b"", 0)


def test_quota_usage_is_recounted() -> None:
    tree = base()
    for zxid, (path, data) in enumerate(
        [
            (b"/app", b"12"),
            (b"/app/a", b"345"),
            (b"/apple", b"no"),
            (b"/zookeeper/quota/app", b""),
            (b"/zookeeper/quota/app/zookeeper_limits", b"count=1,bytes=-1"),
            (b"/zookeeper/quota/app/zookeeper_stats", b"count=9,bytes=9"),
        ],
        1,
    ):
        tree.create(zxid, 1, path, data, tree.acls[-1], 0, zxid)
    conversion.clean_up(tree, 9)
    record = records_of(tree)[b"/zookeeper/quota/app/zookeeper_stats"]
    assert records_.data_of(record) == b"count=2,bytes=5"
    assert records_.stat_of(record).mzxid == 6


def test_a_znode_whose_parent_was_deleted_is_corruption() -> None:
    tree = base()
    tree.create(1, 1, b"/a", b"", tree.acls[-1], 0, 1)
    tree.create(2, 1, b"/a/b", b"", tree.acls[-1], 0, 1)
    tree.delete(3, b"/a")
    with pytest.raises(DamageError, match="children of b'/a', which does not exist"):
        records_of(tree)
