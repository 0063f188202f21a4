"""Reads a pushed subtree from a server, with one request for each folder where the server can answer that."""

from collections.abc import Callable
from contextlib import aclosing
from typing import Final

from zkstore import errors
from zkstore.client import internals
from zkstore.client.client import Client
from zkstore.client.recipes.mirror_copy import Znode
from zkstore.client.transaction import in_batches
from zkstore.deploy.push.pushed_tree import PushedTree
from zkstore.model import paths
from zkstore.model.text_paths import child_of
from zkstore.restoring import pipelining

_READS_IN_FLIGHT_MAX: Final = 100


async def read(client: Client, tree: PushedTree, needs_children: Callable[[str], bool]) -> None:
    """Fill an empty tree with its current top, and the children of each znode in it that `needs_children`.

    Raises ClientError if the top is unreadable.
    """
    await client.sync()
    try:
        tree.add(tree.top, Znode(*await client.get(tree.top)))
    except errors.NoNodeError:
        return
    except errors.NoAuthError:
        raise errors.ClientError(f"you may not read {tree.top}; log in as a user of its ACL") from None

    async def visit(parent: str) -> tuple[dict[str, Znode | None], list[str]]:
        children = await _children(client, parent)
        return children, [
            path.rpartition("/")[2] for path, znode in children.items() if znode and znode.stat.num_children
        ]

    if tree.znodes[tree.top].stat.num_children and needs_children(tree.top):
        async with aclosing(pipelining.subtrees([tree.top], visit, needs_children)) as answers:
            async for parent, children in answers:
                tree.opened.append(parent)
                for path, znode in children.items():
                    tree.add(path, znode)


def is_reserved(client: Client, path: str) -> bool:
    """Return whether a znode belongs to the servers."""
    return paths.is_reserved(internals.chroot_of(client).to_server(path))


async def _children(client: Client, parent: str) -> dict[str, Znode | None]:
    """Return the children by their paths, sorted. None stands for an unreadable one."""
    children: dict[str, Znode | None]
    try:
        try:
            found = await client.children_with_data(parent)
            children = {child_of(parent, name): Znode(*each) for name, each in found.items()}
        except errors.NoAuthError:
            children = await _each_child(client, parent)
    except errors.NoNodeError:
        return {}
    if parent == "/":
        return {path: znode for path, znode in children.items() if not is_reserved(client, path)}
    return children


async def _each_child(client: Client, parent: str) -> dict[str, Znode | None]:
    children: dict[str, Znode | None] = {}
    wanted = [child_of(parent, name) for name in sorted(await client.children(parent))]
    for batch in in_batches(wanted, len, _READS_IN_FLIGHT_MAX):
        for path, each in (await internals.get_each(client, batch)).items():
            children[path] = None if isinstance(each, errors.NoAuthError) else Znode(*each)
    return children
