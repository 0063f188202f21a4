"""Counts a znode's descendants, for getAllChildrenNumber. Only those count that the client could find by listing.

A small subtree is walked at once. A large one is counted in slices, from a copy of each parent's number of children, so
the result is exact for the moment of the request even though the tree keeps changing.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from functools import cache, partial
from typing import Final

from zkstore.errors import SystemFailureError
from zkstore.model import acl as acls
from zkstore.model.acl import Acl
from zkstore.model.integers import pack_int32
from zkstore.model.large_table import common_paths
from zkstore.model.paths import ROOT, parent_of
from zkstore.model.record import Extras
from zkstore.model.tree import Tree
from zkstore.replica.clients.blocking_reads import counting_memory
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.turns import SLICE_NS

_VISIT_NS: Final = 500  # to visit one parent
_LOOKUP_NS: Final = 40  # to find out whether a child is a parent, or to copy a parent's entry
_COPIED_BYTES: Final = 24  # three references for each parent

_MayRead = Callable[[tuple[Acl, ...]], bool]


def count(replica: ReplicaState, connection: ClientConnection, path: bytes) -> bytes | Generator[int, None, bytes]:
    """Return the response for a znode that the client may read, or a job that returns it."""
    tree = replica.tree
    may_read = cache(partial(replica.allows, permission=acls.READ, identities=connection.identities))
    if path == ROOT and _is_plainly_open(tree, may_read):
        return pack_int32(len(tree.records) - 1)
    copy_ns = _LOOKUP_NS * len(tree.children)
    found, walk_ns = _walk(tree, path, may_read, max(SLICE_NS, copy_ns))
    replica.turns.work_ns += walk_ns
    if found is not None:
        return pack_int32(found)
    size = _COPIED_BYTES * len(tree.children)
    if not connection.try_reserve(size, is_lasting=False):
        raise SystemFailureError
    replica.turns.work_ns += copy_ns
    parents = list(tree.children)
    sizes = list(map(len, tree.children.values()))
    job = _count_copy(path, parents, sizes, list(map(tree.special.get, parents)), may_read)
    return counting_memory(connection, job, lambda: size)


def _is_plainly_open(tree: Tree, may_read: _MayRead) -> bool:
    """Return whether a quick look shows that the client may list every parent."""
    if min(len(tree.special), len(tree.children)) * _VISIT_NS > SLICE_NS:
        return False
    return all(may_read(tree.special[parent].acl) for parent in common_paths(tree.special, tree.children))


def _walk(tree: Tree, path: bytes, may_read: _MayRead, work_ns_max: int) -> tuple[int | None, int]:
    """Return the count, or None if it takes more than `work_ns_max`, and the work that was done."""
    children, special = tree.children, tree.special
    found = work_ns = 0
    parents = [path] if path in children else []
    while parents:
        parent = parents.pop()
        step_ns = _VISIT_NS + _LOOKUP_NS * min(len(children[parent]), len(children))
        if work_ns + step_ns > work_ns_max:
            return None, work_ns
        work_ns += step_ns
        if parent not in special or may_read(special[parent].acl):
            found += len(children[parent])
            parents += common_paths(children[parent], children)
    return found, work_ns


def _count_copy(
    path: bytes, parents: list[bytes], sizes: list[int], extras: list[Extras | None], may_read: _MayRead
) -> Generator[int, None, bytes]:
    """Count from a copy of all the tree's parents."""
    prefix, step = path.rstrip(b"/") + b"/", SLICE_NS // _VISIT_NS
    closed: set[bytes] = set()
    for at in range(0, len(parents), step):
        pairs = zip(parents[at : at + step], extras[at : at + step], strict=True)
        closed.update([each for each, extra in pairs if extra and each.startswith(prefix) and not may_read(extra.acl)])
        yield _LOOKUP_NS * step
    found = 0
    for at in range(0, len(parents), step):
        for parent, size in zip(parents[at : at + step], sizes[at : at + step], strict=True):
            if (parent == path or parent.startswith(prefix)) and not (closed and _is_below(parent, closed)):
                found += size
        yield (_VISIT_NS if closed else _VISIT_NS // 4) * step
    return pack_int32(found)


def _is_below(path: bytes, tops: set[bytes]) -> bool:
    """Return whether a znode or one of its ancestors is in `tops`."""
    while path != ROOT and path not in tops:
        path = parent_of(path)
    return path != ROOT
