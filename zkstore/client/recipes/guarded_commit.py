"""Commits a lock holder's transaction exactly once, however many replies are lost.

The transaction also creates a marker, an ephemeral znode beside the holder's. After a lost reply the holder tries to
create that marker itself, with other data. Only one of the two creates can succeed, so the marker's data tells the
outcome, and a request that is still in flight can no longer commit. The czxid of a committed marker is the
transaction's zxid. The holder uses that zxid to find the lost reply's results in the tree.
"""

import uuid
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from zkstore.client.operations import Operations
from zkstore.client.recipes.base import SENDS_MAX, delete_if_exists
from zkstore.client.recipes.protected import children_or_empty, retry
from zkstore.client.transaction import Transaction, ops_of
from zkstore.errors import ConnectionLossError, NoAuthError, NodeExistsError, QuotaExceededError, ZkStoreError
from zkstore.model.acl import Acl
from zkstore.model.text_paths import child_of
from zkstore.protocol.multi import Op, OpResponse, Result
from zkstore.protocol.opcodes import CreateMode, Opcode
from zkstore.protocol.records import CreateRequest, CreateTtlRequest
from zkstore.protocol.responses import PathResponse, StatResponse

_ABORTED: Final = b"aborted"
_SEQUENTIAL: Final = (CreateMode.PERSISTENT_SEQUENTIAL, CreateMode.EPHEMERAL_SEQUENTIAL, CreateMode.TTL_SEQUENTIAL)


class GuardedCommits:
    """Commits the transactions of one lock holder. `path` is the lock's path, and `znode` is the holder's znode."""

    def __init__(self, ops: Operations, path: str, znode: str, acl: tuple[Acl, ...]) -> None:
        self._ops = ops
        self._path = path
        self._znode = znode
        self._acl = acl
        self._markers: set[str] = set()

    async def send(self, writes: tuple[Op, ...], paths: Sequence[str]) -> Sequence[Result]:
        """Return the result of the guard, which checks that the holder's znode exists, and then those of `writes`.

        The outcome is unknown if this raises SessionLostError, or NoNodeError because the holder's znode is gone.
        """
        for _ in range(SENDS_MAX):
            # Curator treats every child as a contender. It sorts this name after all real contenders.
            marker = child_of(self._path, f"ticket-{uuid.uuid4().hex}")
            self._markers.add(marker)
            head = self._marking(marker, b"")
            try:
                guard, marked, *results = await head._send((*ops_of(head._writes), *writes))
            except ConnectionLossError:
                if (zxid := await self._committed_at(marker)) is None:
                    continue
                return [Result(Opcode.CHECK, 0, None), *await self._results_at(zxid, writes, paths)]

            with suppress(ZkStoreError):  # If this delete fails, `discard_markers` deletes the marker later.
                if marked.opcode != Opcode.ERROR:
                    await self._ops.delete(marker)
                self._markers.discard(marker)

            is_over_quota = any(each.code == QuotaExceededError.code for each in (marked, *results))
            if marked.code == NoAuthError.code or is_over_quota:
                # The marker may be the cause of the refusal, so try the writes without it.
                guard_op, _ = ops_of(head._writes)
                return await head._send((guard_op, *writes))
            if marked.code and not guard.code:
                # Report the marker's error in the guard's place, since the caller does not know of the marker.
                return [marked, *results]
            return [guard, *results]
        raise ConnectionLossError(
            f"a transaction under the lock {self._path} failed {SENDS_MAX} times in a row, and was not committed; "
            "it may be larger than the server accepts"
        )

    async def discard_markers(self) -> None:
        """Delete the remaining markers.

        Call this only once the holder's znode is gone. Until then, a marker keeps a late request from committing.
        """
        while self._markers:
            await delete_if_exists(self._ops, self._markers.pop())

    def _marking(self, marker: str, data: bytes) -> Transaction:
        """Return a transaction of two operations: the guard, and the create of the marker."""
        return self._ops.transaction().check(self._znode).create(marker, data, acl=self._acl, ephemeral=True)

    async def _committed_at(self, marker: str) -> int | None:
        """Return the zxid of the transaction with this marker, or None if it is not committed and never will be."""
        try:
            with suppress(NodeExistsError):
                await retry(lambda: self._marking(marker, _ABORTED).commit())
                return None
            data, stat = await retry(partial(self._ops.get, marker))
        except (NoAuthError, QuotaExceededError) as error:
            raise ConnectionLossError(
                f"a transaction under the lock {self._path} got no reply, and may or may not have been committed; "
                f"the server refuses the marker znode that would show the outcome: {error}"
            ) from error
        return None if data == _ABORTED else stat.czxid

    async def _results_at(self, zxid: int, writes: Sequence[Op], paths: Sequence[str]) -> list[Result]:
        """Read the results of the txn `zxid` from the tree. A result stays empty if a later write has replaced it."""
        responses: dict[int, OpResponse] = {}
        last_sets: dict[str, int] = {}
        sequential: dict[str, list[int]] = {}
        for at, ((opcode, request), path) in enumerate(zip(writes, paths, strict=True)):
            if opcode == Opcode.SET_DATA:
                last_sets[path] = at
            elif isinstance(request, CreateRequest | CreateTtlRequest):
                if request.flags in _SEQUENTIAL:
                    sequential.setdefault(path, []).append(at)
                else:
                    responses[at] = PathResponse(request.path)

        with suppress(ZkStoreError):  # The transaction is committed, so no error may suggest otherwise.
            for path, at in last_sets.items():
                stat = await retry(partial(self._ops.exists, path))
                if stat is not None and stat.mzxid == zxid:
                    responses[at] = StatResponse(stat)
            for path, places in sequential.items():
                suffixes = await self._suffixes_at(zxid, path)
                if len(suffixes) == len(places):
                    for at, suffix in zip(places, suffixes, strict=True):
                        responses[at] = PathResponse((writes[at].request.path or b"") + suffix.encode())
        return [Result(write.opcode, 0, responses.get(at)) for at, write in enumerate(writes)]

    async def _suffixes_at(self, zxid: int, path: str) -> list[str]:
        """Return the sequence numbers that the txn `zxid` has appended to `path`, in order."""
        parent, _, prefix = path.rpartition("/")
        names = await children_or_empty(self._ops, parent or "/")
        found = []
        # A sequence number has ten digits. Go from the newest child back to the first that is older than the txn.
        for suffix in sorted((name[-10:] for name in names if name[:-10] == prefix), reverse=True):
            if suffix.isdecimal() and (stat := await retry(partial(self._ops.exists, path + suffix))):
                if stat.czxid < zxid:
                    break
                if stat.czxid == zxid:
                    found.append(suffix)
        return found[::-1]
