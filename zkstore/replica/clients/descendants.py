"""Counts and lists a znode's descendants. The result has only the znodes that the client could find with getChildren.

A large subtree is read in slices. The result is still exact for the moment of the request (`model.frozen_tree`).
"""

from collections import deque
from collections.abc import Iterator
from functools import cache, partial
from typing import Final

from zkstore.common.slicing import SLICE_ITEMS, batches
from zkstore.errors import SystemFailureError
from zkstore.model import acl as acls
from zkstore.model.acl import Identity
from zkstore.model.frozen_tree import FrozenTree, MayRead
from zkstore.model.integers import pack_int32
from zkstore.model.large_table import common_paths
from zkstore.model.path_trie import PathTrie
from zkstore.model.paths import ROOT
from zkstore.model.tree import Tree
from zkstore.replica.clients.frozen_reads import FrozenRead, Pieces
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState

_LOOKUPS_PER_VISIT: Final = 25  # Visiting one parent takes as long as checking this many znodes for children.
_COPIED_BYTES: Final = 24  # up to three references for each copied path


def reader_of(replica: ReplicaState, with_roles: tuple[Identity, ...]) -> MayRead:
    """Return a function that says whether an ACL lets these identities and roles read."""
    return cache(partial(replica.allows_as_of, permission=acls.READ, with_roles=with_roles))


# --- counting -------------------------------------------------------------------------------------


def count(replica: ReplicaState, connection: ClientConnection, path: bytes) -> bytes | FrozenRead:
    """Serve getAllChildrenNumber for a znode that the client may read.

    Return the response, or for a large subtree a read that produces the response in slices.
    """
    tree = replica.tree
    may_read = reader_of(replica, tree.roles.added_to(connection.identities))
    if path == ROOT and _is_plainly_open(tree, may_read):
        return pack_int32(len(tree.records) - 1)  # Every znode but the root.
    # First try to walk the subtree at once. The walk may take as long as one slice, or half as long as looking up every
    # parent in the tree, whichever is longer.
    visits = max(replica.settings.slices.items, len(tree.children) // _LOOKUPS_PER_VISIT // 2)
    found = _walk(tree, path, may_read, visits)
    return _SlicedCount(replica, connection, path, sets_watches=False) if found is None else pack_int32(found)


def _is_plainly_open(tree: Tree, may_read: MayRead) -> bool:
    """Return whether a quick look shows that the client may list every parent.

    Only the znodes with extras can have an ACL other than the open one.
    """
    if min(len(tree.extras_by_path), len(tree.children)) > SLICE_ITEMS:
        return False
    return all(may_read(tree.extras_by_path[parent].acl) for parent in common_paths(tree.extras_by_path, tree.children))


def _walk(tree: Tree, path: bytes, may_read: MayRead, visits: int) -> int | None:
    """Return the number of descendants, or None if counting them takes more work than visiting `visits` parents."""
    children = tree.children
    extras_by_path = tree.extras_by_path
    found = 0
    parents = [path] if path in children else []
    while parents:
        parent = parents.pop()
        visits -= 1 + min(len(children[parent]), len(children)) // _LOOKUPS_PER_VISIT
        if visits < 0:
            return None
        if parent not in extras_by_path or may_read(extras_by_path[parent].acl):
            found += len(children[parent])
            parents += common_paths(children[parent], children)
    return found


class _SlicedCount(FrozenRead):
    """Counts from a list of all the tree's parents. Unlike a walk, this never looks at the leaves.

    `pieces` yields None to end a slice, and finally yields the response.
    """

    def pieces(self) -> Pieces:
        replica = self._replica
        frozen = self.frozen
        size = replica.settings.slices.items
        self._kept_bytes = _COPIED_BYTES * len(replica.tree.children)
        if not self._connection.try_reserve(self._kept_bytes, is_lasting=False):
            raise SystemFailureError
        parents = list(replica.tree.children)
        may_read = reader_of(replica, self._identities)
        yield None

        # All unreadable parents must be known before counting starts, because each one hides its whole subtree.
        readable_batches: list[list[bytes]] = []
        unreadable = PathTrie()
        while parents:
            in_subtree = list(filter(frozen.covers, parents[-size:]))
            del parents[-size:]
            readable = frozen.readable(in_subtree, may_read)
            readable_batches.append(readable)
            for parent in set(in_subtree).difference(readable):
                unreadable.add(parent)
            yield None

        found = 0
        while readable_batches:
            if readable := readable_batches.pop():
                found += sum([frozen.child_count(each) for each in readable if not unreadable.at_or_above(each)])
                yield None
        yield pack_int32(found)


# --- listing --------------------------------------------------------------------------------------


def collect(frozen: FrozenTree, top: bytes, count_max: int, may_read: MayRead, found: list[bytes]) -> Iterator[int]:
    """Add up to `count_max` paths below a readable znode to `found`, breadth first.

    After each step, yield the number of znodes that the step has examined.
    """
    parents = deque([top])
    while parents and len(found) < count_max:
        children = frozen.children(parents.popleft())
        below = []
        yield 1
        for batch in batches(children):
            wanted = frozen.readable(batch, may_read)[: count_max - len(found)]
            below += frozen.parents(wanted)
            found += wanted
            yield len(batch)
            if len(found) == count_max:
                break
        parents += sorted(below)
