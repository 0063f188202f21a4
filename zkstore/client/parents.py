"""The znodes that a client creates on the way to the one that it was asked for, and their ACL.

Only a parent's ACL says who may create and delete its children. So an open parent would let a stranger replace a
secret, and a private one would keep the next team from creating anything beside it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from zkstore.client.chroot import Chroot
from zkstore.model.acl import ADMIN, ALL, CREATE, OPEN_ACL, READ, WRITE, Acl

_SHARED: Final = Acl(READ | CREATE, "world", "anyone")


class PathMaker(Protocol):
    """What is needed of `Operations`, which creates parents by this rule too."""

    _chroot: Chroot

    async def _make_path(self, path: str, acl_for: Callable[[str], tuple[Acl, ...]], container: bool) -> None: ...


def acl_of_parents(acl: tuple[Acl, ...]) -> tuple[Acl, ...]:
    """The ACL for the parents of a znode with `acl`: everybody may list and add children, and its owners may do all.

    The owners are those who may administer the znode; failing that, those who may write it; failing that, all it names.
    Anybody else whom `acl` names keeps those rights.
    """
    named = [each for each in acl if each.scheme != "world"]
    if not named or any(each.perms & ADMIN for each in acl if each.scheme == "world"):
        return OPEN_ACL
    owners = [each for each in named if each.perms & ADMIN] or [each for each in named if each.perms & WRITE] or named
    return (*(each._replace(perms=ALL) if each in owners else each for each in named), _SHARED)


async def make_parents(ops: PathMaker, path: str, acl: tuple[Acl, ...], *, container: bool = False) -> None:
    """Create what is missing above `path`, where a znode with `acl` is to be created."""
    shared = acl_of_parents(acl)
    await ops._make_path(path.rpartition("/")[0] or "/", lambda _: shared, container)


async def make_within(ops: PathMaker, home: str, path: str, acl: tuple[Acl, ...], *, container: bool = False) -> None:
    """Create `path`, which is a recipe's `home` or below it. From `home` down the znodes get `acl` itself."""
    shared, length = acl_of_parents(acl), len(ops._chroot.to_server(home).decode())
    await ops._make_path(path, lambda each: shared if len(each) < length else acl, container)
