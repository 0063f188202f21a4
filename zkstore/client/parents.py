"""Creates a znode's missing parents, and chooses their ACL.

The parent's ACL alone decides who may create and delete its children. Below an open parent, anybody could delete a
private znode and create another in its place. Below a private parent, other teams could create no znodes of their own.
"""

from collections.abc import Callable
from typing import Final, Protocol

from zkstore.client.chroot import Chroot
from zkstore.model.acl import ADMIN, ALL, CREATE, OPEN_ACL, READ, WRITE, Acl
from zkstore.model.text_paths import parent_of

_SHARED: Final = Acl(READ | CREATE, "world", "anyone")


class PathMaker(Protocol):
    """The part of `Operations` that this module needs. `Operations` itself imports this module."""

    _chroot: Chroot

    async def _make_path(self, path: str, acl_for: Callable[[str], tuple[Acl, ...]], container: bool) -> None: ...


def acl_of_parents(acl: tuple[Acl, ...]) -> tuple[Acl, ...]:
    """Return the ACL for the parents of a znode with `acl`.

    Anybody may list and add children, and the znode's owners get all permissions. The owners are the identities that
    may administer the znode. If there are none, the owners are the identities that may write it. If there are none of
    those either, every identity in `acl` is an owner. Other identities in `acl` keep their permissions.
    """
    named = [each for each in acl if each.scheme != "world"]
    if not named or any(each.perms & ADMIN for each in acl if each.scheme == "world"):
        return OPEN_ACL
    admins = [each for each in named if each.perms & ADMIN]
    writers = [each for each in named if each.perms & WRITE]
    owners = admins or writers or named
    entries = [each._replace(perms=ALL) if each in owners else each for each in named]
    return (*entries, _SHARED)


async def make_parents(ops: PathMaker, path: str, acl: tuple[Acl, ...], *, container: bool = False) -> None:
    """Create the missing ancestors of `path`, where a znode with `acl` is about to be created."""
    shared = acl_of_parents(acl)
    await ops._make_path(parent_of(path), lambda _: shared, container)


async def make_within(ops: PathMaker, home: str, path: str, acl: tuple[Acl, ...], *, container: bool = False) -> None:
    """Create `path`, which is a recipe's `home` or below it. `home` is the path that the user gave to the recipe.

    `home` and the znodes below it get `acl` itself. The ancestors of `home` get `acl_of_parents(acl)`.
    """
    shared = acl_of_parents(acl)
    home_length = len(ops._chroot.to_server(home).decode())
    await ops._make_path(path, lambda each: shared if len(each) < home_length else acl, container)
