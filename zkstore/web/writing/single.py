"""Writes of one znode.

`bytes_max` is the size limit for one request. The server would close the connection on a larger request, so such a
write raises RequestTooLargeError before it is sent.
"""

from collections.abc import Sequence
from typing import Any, Final

from zkstore import errors
from zkstore.client.chroot import Chroot
from zkstore.client.operations import Operations
from zkstore.client.transaction import create_operation
from zkstore.history.tree_at import RecordOf
from zkstore.model.acl import Acl
from zkstore.model.paths import parent_of
from zkstore.model.stat import Stat
from zkstore.protocol.records import DeleteRequest, SetAclRequest, SetDataRequest

ANY_VERSION: Final = -1
_HEADER_BYTES: Final = 8  # a request's xid and opcode
_MULTI_HEADER_BYTES: Final = 9  # before each operation of a multi, and after the last


class ConflictError(errors.ZkStoreError):
    """The tree differs from what the user saw when submitting the request."""


def _check_size(path: str, body: bytes, bytes_max: int) -> None:
    if (size := _HEADER_BYTES + len(body)) > bytes_max:
        raise errors.RequestTooLargeError(path, size, bytes_max)


def check_path_size(path: str, bytes_max: int) -> None:
    """Raise RequestTooLargeError if the path alone is too long for a read or delete request."""
    _check_size(path, DeleteRequest(path.encode(), version=-1).encode(), bytes_max)


def check_acl_size(path: str, acl: tuple[Acl, ...], bytes_max: int) -> None:
    """Raise RequestTooLargeError if the request to set this ACL would be too large."""
    _check_size(path, SetAclRequest(path.encode(), acl, ANY_VERSION).encode(), bytes_max)


def missing_parents(record_of: RecordOf, path: str, bytes_max: int) -> list[str]:
    """Return the ancestors of `path` that do not exist, from the top down. They must fit into one request."""
    missing = []
    size = 0
    parent = parent_of(path.encode())
    while record_of(parent) is None:
        if (size := size + len(parent)) > bytes_max:
            raise errors.RequestTooLargeError(path, size, bytes_max)
        missing.append(parent.decode())
        parent = parent_of(parent)
    return missing[::-1]


def nearest_existing(record_of: RecordOf, path: str, bytes_max: int) -> str:
    """Return `path` if it exists, or else its nearest ancestor that does. Raises like `missing_parents`."""
    if record_of(path.encode()) is not None:
        return path
    missing = missing_parents(record_of, path, bytes_max)
    topmost = missing[0] if missing else path
    return parent_of(topmost.encode()).decode()


async def create(
    client: Operations,
    path: str,
    data: bytes | None,
    *,
    bytes_max: int,
    acl: tuple[Acl, ...],
    parents: Sequence[str] = (),
    **kind: Any,
) -> str:
    """Like `Client.create`, but check the request's size first. The same txn creates `parents`, with the same ACL."""
    request = create_operation(Chroot(""), path, data, acl, **kind).request.encode()
    if not parents:
        _check_size(path, request, bytes_max)
        return await client.create(path, data, acl=acl, **kind)

    transaction = client.transaction()
    size = _HEADER_BYTES + len(request) + 2 * _MULTI_HEADER_BYTES
    for parent in parents:
        size += _MULTI_HEADER_BYTES + len(create_operation(Chroot(""), parent, b"", acl).request.encode())
        if size > bytes_max:
            raise errors.RequestTooLargeError(path, size, bytes_max)
        transaction.create(parent, b"", acl=acl)
    transaction.create(path, data, acl=acl, **kind)
    return str((await transaction.commit())[-1])


async def set_data(client: Operations, path: str, data: bytes | None, version: int, *, bytes_max: int) -> Stat:
    """Like `Client.set`, but check the request's size first."""
    _check_size(path, SetDataRequest(path.encode(), data, version).encode(), bytes_max)
    return await client.set(path, data, version=version)


async def require_same_znode(client: Operations, path: str, czxid: int | None) -> None:
    """Raise BadVersionError if the znode was recreated since the user read its `czxid`.

    A recreated znode counts its versions from 0 again, so a version check cannot detect this.
    """
    if czxid is None:
        return
    await client.sync()
    stat = await client.exists(path)
    if stat is not None and stat.czxid != czxid:
        raise errors.BadVersionError(path)


def missing_parent_error(path: str) -> ConflictError:
    """Return an error that names the missing parent. The server's own error names only the new znode."""
    return ConflictError(
        f"{path} cannot be created because its parent {parent_of(path.encode()).decode()} does not exist"
    )
