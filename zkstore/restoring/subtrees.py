"""Reads a subtree from a live server as records by path, relocates it, and compares it for the planner.

A server hides the password digests in an ACL from a client without the admin permission.
"""

from collections.abc import AsyncGenerator, Callable, Iterable, Mapping
from functools import partial

from zkstore.client.client import Client
from zkstore.client.operations import Operations
from zkstore.errors import NoNodeError, StorageError
from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model.paths import is_reserved
from zkstore.model.record import acl_of
from zkstore.model.roles import is_at_or_below_roles
from zkstore.restoring import logins, pipelining
from zkstore.restoring.planner import RecordChange, is_ephemeral, with_content


def relocated(znodes: Iterable[tuple[bytes, bytes]], top: bytes, target: bytes) -> tuple[dict[bytes, bytes], int]:
    """Relocate the subtree at `top` to `target`, without /zookeeper and ephemerals. Also count the ephemerals.

    No znode becomes a role, since its old ACL would name the members. Raises StorageError for a path among the roles.
    """
    refuse_roles(top, target)
    by_path: dict[bytes, bytes] = {}
    ephemerals = 0
    for path, each in znodes:
        new_path = relocated_path(path, top, target)
        if is_reserved(path) or is_at_or_below_roles(new_path):
            continue
        if is_ephemeral(each):
            ephemerals += 1
        else:
            by_path[new_path] = each
    return by_path, ephemerals


def refuse_roles(*paths: bytes) -> None:
    """Raise StorageError if a path is at or below /zookeeper/roles, where an old ACL could bring a leaver back."""
    if any(map(is_at_or_below_roles, paths)):
        raise StorageError(
            "undo, restore, import and copy leave roles alone, so nothing was written",
            advice="Change a role's members with `zkstore access role:NAME`",
        )


def relocated_path(path: bytes, top: bytes, target: bytes) -> bytes:
    """Return where a path at or below `top` is, once `top` is at `target`."""
    below_top = path[len(top.rstrip(b"/")) :]  # It starts with a slash, even if `top` is the root.
    return target if path == top else target.rstrip(b"/") + below_top


async def changes(client: Client, current: Mapping[bytes, bytes], wanted: Mapping[bytes, bytes]) -> list[RecordChange]:
    """Return the changes from `current` to `wanted`.

    Two ACLs count as equal if they differ only in digests that the server hides from the client.
    """
    result = [
        RecordChange(path, current.get(path), wanted.get(path)) for path in sorted(current.keys() | wanted.keys())
    ]
    if not current or (await logins.rights_of(client)).is_super:
        return result
    return [change._replace(current=with_known_digests(change.current, change.wanted)) for change in result]


def with_known_digests(read: bytes | None, known: bytes | None) -> bytes | None:
    """Put the hidden digests back into the record `read`, if its ACL may be a redacted form of the ACL of `known`."""
    if read is None or known is None or not acls.may_be_redacted(acl_of(read), acl_of(known)):
        return read
    return with_content(read, records_.data_of(read), acl_of(known))


def read(
    client: Operations, top: str, *, with_zookeepers: bool = False, on_found: Callable[[str], None] = lambda _: None
) -> AsyncGenerator[tuple[str, bytes]]:
    """Yield the subtree level by level, or nothing if `top` does not exist. Raises NoAuthError.

    Znodes that are deleted meanwhile are omitted. So is /zookeeper, unless `with_zookeepers` is set. `on_found` gets
    each path below `top` before its znode is requested, and may raise to stop the walk.
    """

    def is_wanted(path: str) -> bool:
        if not with_zookeepers and is_reserved(path.encode()):
            return False
        on_found(path)
        return True

    return pipelining.subtrees([top], partial(record_and_children, client), is_wanted)


async def record_and_children(client: Operations, path: str) -> tuple[bytes, list[str]] | None:
    """Return a znode's record and the names of its children, or None if it is missing."""
    znode = await record(client, path)
    try:
        if znode is not None:
            return znode, await client.children(path) if records_.stat_of(znode).num_children else []
    except NoNodeError:  # It was deleted meanwhile.
        pass
    return None


async def record(client: Operations, path: str) -> bytes | None:
    """Return a znode's record, or None if it is missing. To a client, containers and TTL znodes look persistent."""
    try:
        data, stat = await client.get(path)
        acl, _ = await client.get_acl(path)
        return records_.make(data, stat, acl, stat.ephemeral_owner)
    except NoNodeError:
        return None
