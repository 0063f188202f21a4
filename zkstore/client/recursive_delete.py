"""Deletes a subtree: atomically if the server can, and otherwise znode by znode, while other clients may change it."""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from zkstore.client import keeper_requests
from zkstore.client.chroot import Chroot
from zkstore.client.reply_errors import error_for
from zkstore.client.session.frames import PlannedRequest, RequestSender
from zkstore.client.transaction import first_failure, in_batches
from zkstore.errors import BadArgumentsError, NoAuthError, NoNodeError, NotEmptyError, ZkStoreError
from zkstore.model.paths import ROOT, is_reserved
from zkstore.protocol.multi import Op
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import DeleteRequest, PathWatchRequest
from zkstore.protocol.responses import ChildrenResponse

_IN_FLIGHT_MAX: Final = 500
"""The most requests in flight at once. The session's other calls have to wait behind them."""
_ROUNDS_MAX: Final = 50
_DELETE_BYTES: Final = 17  # the size of a delete in a multi, without its path


class SubtreeDeletion:
    """One call of `delete(recursive=True)`. Internally it uses server paths, which include the chroot."""

    def __init__(self, sender: RequestSender, chroot: Chroot, path: str) -> None:
        self._sender = sender
        self._chroot = chroot
        self._top = chroot.to_server(path)
        self._unreadable: set[bytes] = set()
        if self._top == ROOT or is_reserved(self._top):
            raise BadArgumentsError(path, reason="it belongs to the server, and cannot be deleted with all below it")

    async def run(self, version: int) -> None:
        """Delete the subtree if its top znode has `version`. A descendant that has already gone is not an error."""
        atomic_code = await keeper_requests.remove_recursive(self._sender, self._top, version)
        if atomic_code == 0:
            return
        # Try the top znode first: the server checks the permission and the version before it checks for children.
        code = (await self._sender.request(Opcode.DELETE, DeleteRequest(self._top, version).encode())).code
        if code == 0:
            return
        if code != NotEmptyError.code:
            raise self._error(code, self._top, Opcode.DELETE)
        # If an ACL has refused the atomic delete, deleting in steps could remove part of the subtree and then fail too.
        # So try a multi, which deletes all or nothing.
        if atomic_code == NoAuthError.code and await self._delete_together(version):
            return
        for _ in range(_ROUNDS_MAX):
            if await self._delete_all(reversed(await self._list_all()), version):
                return
        raise NotEmptyError(self._chroot.to_user(self._top), reason="other clients keep creating znodes below it")

    async def _list_all(self) -> list[bytes]:
        """Return all paths of the subtree, parents before their children."""
        paths, self._unreadable = await list_subtree(self._sender, self._chroot, self._top)
        return paths

    async def _delete_together(self, version: int) -> bool:
        """Try to delete the whole subtree in one multi, and return whether that worked.

        `run` has already tried removeRecursive, ClickHouse Keeper's atomic delete. Unlike that request, a multi reveals
        which znode's delete was refused.
        """
        paths = (await self._list_all())[::-1]
        first_batch = next(in_batches(paths, lambda path: len(path) + _DELETE_BYTES, len(paths)))
        if first_batch != paths:  # The deletes do not fit into one request.
            return False
        ops = [Op(Opcode.DELETE, self._request_for(path, version)) for path in paths]
        index, code = await first_failure(self._sender, ops)
        self._check_deleted(code, paths[index])
        return code == 0

    async def _delete_all(self, paths: Iterable[bytes], version: int) -> bool:
        """Delete `paths`, and return whether the top znode is gone. It stays if another client has added a znode."""
        code = 0
        for batch in _in_batches(paths):
            requests = [PlannedRequest(Opcode.DELETE, self._request_for(path, version).encode()) for path in batch]
            for path, reply in zip(batch, await self._sender.request_all(requests), strict=True):
                code = reply.code
                self._check_deleted(code, path)
        return code != NotEmptyError.code

    def _request_for(self, path: bytes, version: int) -> DeleteRequest:
        return DeleteRequest(path, version if path == self._top else -1)

    def _check_deleted(self, code: int, path: bytes) -> None:
        """Raise the error of a delete, unless another client's change may have caused it."""
        if code == NotEmptyError.code and path in self._unreadable:
            raise self._error(NoAuthError.code, path, Opcode.GET_CHILDREN)
        if code not in (0, NoNodeError.code, NotEmptyError.code):
            raise self._error(code, path, Opcode.DELETE)

    def _error(self, code: int, path: bytes, opcode: int) -> ZkStoreError:
        return error_for(code, self._chroot.to_user(path), opcode, self._chroot.prefix)


async def list_subtree(
    sender: RequestSender, chroot: Chroot, top: bytes, on_listed: Callable[[int], None] = lambda _: None
) -> tuple[list[bytes], set[bytes]]:
    """Return the server paths of a subtree, parents first, and those among them whose children may not be listed."""
    paths = [top]
    unreadable = set()
    listed = 0
    while listed < len(paths):
        batch = next(_in_batches(paths[listed : listed + _IN_FLIGHT_MAX]))
        listed += len(batch)
        requests = [PlannedRequest(Opcode.GET_CHILDREN, PathWatchRequest(path, watch=False).encode()) for path in batch]
        for path, reply in zip(batch, await sender.request_all(requests), strict=True):
            if reply.code == 0:
                paths += (path + b"/" + name for name in ChildrenResponse.decode(reply.body).children)
            elif reply.code == NoAuthError.code:  # It can still be deleted if it has no children.
                unreadable.add(path)
            elif reply.code != NoNodeError.code:
                raise error_for(reply.code, chroot.to_user(path), Opcode.GET_CHILDREN, chroot.prefix)
        on_listed(listed)
    return paths, unreadable


def _in_batches(paths: Iterable[bytes]) -> Iterator[list[bytes]]:
    return in_batches(paths, len, _IN_FLIGHT_MAX)
