"""What zkstore's other packages need from a client beyond its public methods. This is no interface for users.

Only the modules of this package touch a client's private names, and ruff checks that.
"""

from __future__ import annotations

from collections.abc import Sequence

from zkstore.client.chroot import Chroot
from zkstore.client.operations import Operations
from zkstore.client.session.frames import RequestSender
from zkstore.errors import NoAuthError
from zkstore.model.acl import Identity
from zkstore.model.stat import Stat
lazy from zkstore.client.client import Client
lazy from zkstore.client.recipes.mirror import Mirror


def chroot_of(client: Operations) -> Chroot:
    """Return the chroot, which converts between the client's paths and the server's."""
    return client._chroot


def without_chroot(client: Operations) -> Operations:
    """Return operations on the same session that take the server's paths."""
    return Operations(client._sender, Chroot(""), client._watches)


def sender_of(client: Operations) -> RequestSender:
    """Return the sender, for requests that have no method. They carry the server's paths."""
    return client._sender


def last_zxid_of(client: Client) -> int:
    """Return the newest zxid that the client has seen in a reply."""
    return client._session.last_zxid


async def identities_of(client: Operations) -> list[Identity] | None:
    """Ask the server who the client is. Return None if it does not tell."""
    return await client._identities()


async def get_each(client: Operations, paths: Sequence[str]) -> dict[str, tuple[bytes | None, Stat] | NoAuthError]:
    """Like `get` for many znodes, with pipelined requests. Missing znodes are left out."""
    return await client._get_each(paths)


async def delete_atomically(client: Operations, path: str) -> int | None:
    """Delete a subtree in one txn, and return how many znodes it had. Return None if the server cannot or will not."""
    return await client._delete_atomically(path)


def mirror_down_to(client: Client, path: str, depth: int) -> Mirror:
    """Return a mirror that copies only `depth` levels below `path`."""
    return client.mirror(path)._down_to(depth)
