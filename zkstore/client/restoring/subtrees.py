"""Subtrees as records by path: read from a live server, put at another path, and compared for the planner."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable, Mapping

from zkstore.client.client import Client
from zkstore.client.restoring import pipelining
from zkstore.client.restoring.planner import RecordChange, is_ephemeral
from zkstore.errors import NodeExistsError, NoNodeError, UnimplementedError
from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model.acl import Identity
from zkstore.model.paths import ROOT, is_zookeepers
from zkstore.model.record import acl_of


def placed(znodes: Iterable[tuple[bytes, bytes]], top: bytes, target: bytes) -> tuple[dict[bytes, bytes], int]:
    """The subtree at `top` as it is to be at `target`, and how many ephemerals were left out. /zookeeper is, too."""
    by_path: dict[bytes, bytes] = {}
    ephemerals = 0
    for path, each in znodes:
        if is_zookeepers(path):
            continue
        if is_ephemeral(each):
            ephemerals += 1
        else:
            by_path[target if path == top else target.rstrip(ROOT) + path[len(top.rstrip(ROOT)) :]] = each
    return by_path, ephemerals


async def changes(client: Client, now: Mapping[bytes, bytes], wanted: Mapping[bytes, bytes]) -> list[RecordChange]:
    """From what `read` has found to what is wanted. Raises NodeExistsError where a living ephemeral is in the way."""
    result = [RecordChange(path, now.get(path), wanted.get(path)) for path in sorted(now.keys() | wanted.keys())]
    sees_digests = not now or await sees_all_digests(client)
    for at, (path, there, then) in enumerate(result):
        if there is None or then is None:
            continue
        if is_ephemeral(there):  # else it would only show when half of the writes are made
            raise NodeExistsError(path)
        if not sees_digests and acls.may_be_redacted(acl_of(there), acl_of(then)):
            result[at] = RecordChange(
                path, records_.make(records_.data_of(there), records_.stat_of(there), acl_of(then)), then
            )
    return result


def read(client: Client, top: str, *, with_zookeepers: bool = False) -> AsyncGenerator[tuple[str, bytes], None]:
    """The subtree as it is, level by level; nothing if `top` is not there. Raises NoAuthError.

    Znodes that are deleted meanwhile are left out. So is /zookeeper, unless `with_zookeepers` is set.
    """

    async def read_one(path: str) -> tuple[bytes, list[str]] | None:
        znode = await record(client, path)
        try:
            if znode is not None:
                return znode, await client.children(path) if records_.stat_of(znode).num_children else []
        except NoNodeError:  # gone meanwhile
            pass
        return None

    return pipelining.subtree(top, read_one, lambda path: with_zookeepers or not is_zookeepers(path.encode()))


async def record(client: Client, path: str) -> bytes | None:
    """A znode as a client sees it: containers and TTL znodes look like others. None where it is not there."""
    try:
        data, stat = await client.get(path)
        return records_.make(data, stat, (await client.get_acl(path))[0], stat.ephemeral_owner)
    except NoNodeError:
        return None


async def identities(client: Client) -> list[Identity] | None:
    """This client's identities; None at a server before 3.7, which does not tell."""
    try:
        return [Identity(scheme or "", user or "") for scheme, user in await client.who_am_i()]
    except UnimplementedError:
        return None


async def sees_all_digests(client: Client) -> bool:
    """Whether ACLs are shown to this client as they are stored; other clients see `x` for a digest if they may only
    read the znode."""
    return acls.has_super(await identities(client) or ())
