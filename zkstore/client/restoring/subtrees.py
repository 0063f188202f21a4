"""Reads a subtree from a live server as records by path, relocates it, and compares it for the planner."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterable, Mapping

from zkstore.client.client import Client
from zkstore.client.restoring import pipelining
from zkstore.client.restoring.planner import RecordChange, is_ephemeral
from zkstore.errors import NodeExistsError, NoNodeError, UnimplementedError
from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model.acl import Identity
from zkstore.model.paths import ROOT, is_reserved
from zkstore.model.record import acl_of


def relocated(znodes: Iterable[tuple[bytes, bytes]], top: bytes, target: bytes) -> tuple[dict[bytes, bytes], int]:
    """Relocate the subtree at `top` to `target`, without /zookeeper and ephemerals. Also count the ephemerals."""
    by_path: dict[bytes, bytes] = {}
    ephemerals = 0
    for path, each in znodes:
        if is_reserved(path):
            continue
        if is_ephemeral(each):
            ephemerals += 1
        else:
            by_path[target if path == top else target.rstrip(ROOT) + path[len(top.rstrip(ROOT)) :]] = each
    return by_path, ephemerals


async def changes(client: Client, now: Mapping[bytes, bytes], wanted: Mapping[bytes, bytes]) -> list[RecordChange]:
    """Return the changes from `now` to `wanted`. Raises NodeExistsError if a live ephemeral is in the way."""
    result = [RecordChange(path, now.get(path), wanted.get(path)) for path in sorted(now.keys() | wanted.keys())]
    sees_digests = not now or await sees_all_digests(client)
    for at, (path, there, then) in enumerate(result):
        if there is None or then is None:
            continue
        if is_ephemeral(there):  # Fail now, not after half of the writes.
            raise NodeExistsError(path)
        if not sees_digests and acls.may_be_redacted(acl_of(there), acl_of(then)):
            result[at] = RecordChange(
                path, records_.make(records_.data_of(there), records_.stat_of(there), acl_of(then)), then
            )
    return result


def read(
    client: Client, top: str, *, with_zookeepers: bool = False, on_found: Callable[[str], None] = lambda _: None
) -> AsyncGenerator[tuple[str, bytes], None]:
    """Yield the subtree level by level, or nothing if `top` does not exist. Raises NoAuthError.

    Znodes that are deleted meanwhile are omitted. So is /zookeeper, unless `with_zookeepers` is set. `on_found` gets
    each path below `top` before its znode is requested, and may raise to stop the walk.
    """

    def is_wanted(path: str) -> bool:
        if not with_zookeepers and is_reserved(path.encode()):
            return False
        on_found(path)
        return True

    async def read_one(path: str) -> tuple[bytes, list[str]] | None:
        znode = await record(client, path)
        try:
            if znode is not None:
                return znode, await client.children(path) if records_.stat_of(znode).num_children else []
        except NoNodeError:  # It was deleted meanwhile.
            pass
        return None

    return pipelining.subtree(top, read_one, is_wanted)


async def record(client: Client, path: str) -> bytes | None:
    """Return a znode's record, or None if it is missing. To a client, containers and TTL znodes look persistent."""
    try:
        data, stat = await client.get(path)
        return records_.make(data, stat, (await client.get_acl(path))[0], stat.ephemeral_owner)
    except NoNodeError:
        return None


async def identities(client: Client) -> list[Identity] | None:
    """Return this client's identities, or None if the server is older than 3.7 and cannot report them."""
    try:
        return [Identity(scheme or "", user or "") for scheme, user in await client.who_am_i()]
    except UnimplementedError:
        return None


async def sees_all_digests(client: Client) -> bool:
    """Return whether this client sees ACLs unredacted. Others see `x` for a digest if they may only read the znode."""
    return acls.has_super(await identities(client) or ())
