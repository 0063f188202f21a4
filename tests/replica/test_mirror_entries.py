"""Which znodes a mirror's client may see. The streams are tested in test_mirrors.py."""

import pytest

from tests.model.tree_changes import created, grow
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.tree import Tree
from zkstore.protocol.mirror import Levels
from zkstore.replica.mirror_entries import EntryBuilder

CHAIN = [b"/d" * depth for depth in range(1, 201)]


@pytest.mark.parametrize("closed", [0, 63, 64, 65, 66, 150, 199])
def test_a_closed_ancestor_at_any_depth_hides_exactly_what_is_below_it(closed: int) -> None:
    tree, secret = Tree.new(), (Acl(31, "digest", "other:x"),)
    grow(tree, *(created(path, acl=secret) if path == CHAIN[closed] else created(path) for path in CHAIN))
    builders = (EntryBuilder(Levels(b"/d"), tree.acl, OPEN_ACL.__eq__, None, tree.parent_of) for _ in CHAIN)
    assert list(map(EntryBuilder.is_visible, builders, CHAIN, strict=False)) == [
        at < closed for at in range(len(CHAIN))
    ]
