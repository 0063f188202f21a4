"""Sends steps as transactions that fit into the server's request limit.

A step is one write of a restore or an undo (a "run"). An ADVANCE step skips one sequence number: it creates a child and
deletes it in the same transaction, so no client can ever read that child.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import lru_cache
from itertools import pairwise
from typing import Final

import anyio.lowlevel

from zkstore import errors
from zkstore.client.client import Client
from zkstore.client.transaction import Transaction, commit_as_step
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.text_paths import child_of
from zkstore.model.txns import CreateTxn, DeleteTxn, Txn, parts_of
from zkstore.restoring.planner import StepVerb, SubtreeWrite

STEPS_MAX: Final = 1_000
"""The most steps per transaction when there are several, so that other clients do not wait long."""

_STEP_BYTES: Final = 40  # a write's overhead in a request, besides its path, data and ACL
_SINGLE_REQUEST_BYTES: Final = {StepVerb.CREATE: 42, StepVerb.SET: 38, StepVerb.DELETE: 34, StepVerb.SET_ACL: 20}
"""The exact overhead of a request with a single write."""
_TTL_BYTES: Final = 8
_LOSSES_MAX: Final = 3  # A single write that loses its connection this often is taken to be too large.
_FILLER_NAME: Final = "~zkstore"


class Sender:
    """Commits steps for one run. `bytes_max` is the server's request limit, as far as it is known."""

    def __init__(self, client: Client, bytes_max: int, *, resends: bool = True) -> None:
        self._client = client
        self._resends = resends
        self._bytes_max = bytes_max
        self.has_lost_a_reply = False

    async def commit(
        self,
        steps: list[SubtreeWrite],
        adjust: Callable[[list[SubtreeWrite]], Awaitable[list[SubtreeWrite]]] | None = None,
    ) -> list[SubtreeWrite]:
        """Commit as many leading steps as fit into one request, and return them as `adjust` has changed them.

        A server does not report its request limit: it just closes the connection on a larger request. The first lost
        request of a run is resent unchanged. After each further loss, requests are limited to half the lost one's size.
        """
        losses = 0
        while True:
            part = steps[: self._count_fitting(steps)]
            if part[0].skips and bytes_of(part[0]) > self._bytes_max:  # `adjust` then closes the znode instead.
                part = [part[0]._replace(skips=0)]
            if adjust is not None:
                part = await adjust(part)
            await anyio.lowlevel.checkpoint()  # Once a request is queued, a cancellation may no longer stop it.
            try:
                await _send(self._client, part)
                return part
            except errors.ConnectionLossError as error:
                is_first_loss = not self.has_lost_a_reply
                self.has_lost_a_reply = True
                if await self._was_applied(part):
                    return part
                if not self._resends:
                    raise
                size = sum(map(bytes_of, part))
                if len(part) == 1 and not part[0].skips:
                    losses += 1
                if losses == _LOSSES_MAX:
                    raise errors.ClientError(
                        f"the server closes the connection at the write of {part[0].path}, which has about {size:,}"
                        " bytes. Raise jute.maxbuffer at the server if it is below that"
                    ) from error
                if not is_first_loss:
                    self._bytes_max = min(self._bytes_max, size // 2)

    def _count_fitting(self, steps: Sequence[SubtreeWrite]) -> int:
        size = 0
        for count, step in enumerate(steps):
            size += bytes_of(step)
            if size > self._bytes_max:
                return max(1, count)
        return len(steps)

    async def _was_applied(self, part: Sequence[SubtreeWrite]) -> bool:
        """Return whether a transaction was applied although its reply was lost.

        This checks the first and the last write that a Stat can show. Another client may have made those writes too,
        but they have the same zxid only if one transaction has made both.
        """
        await self._client.sync()
        detectable = [step for step in part if _leaves_a_trace(step)]
        zxids = set()
        for step in detectable[:1] + detectable[-1:]:
            stat = await self._client.exists(step.path)
            # The znode must be missing after a delete, and exist after any other write.
            if (stat is None) != (step.verb is StepVerb.DELETE):
                return False
            if stat is not None:
                # A plan creates no ephemerals, and a set would have raised the version.
                if stat.ephemeral_owner or stat.version == step.version:
                    return False
                # A new znode with other data was created by another client.
                if stat.version == 0 and stat.data_length != len(step.data or b""):
                    return False
                zxids.add(stat.czxid if step.verb is StepVerb.CREATE else stat.mzxid)
        return bool(detectable) and len(zxids) <= 1


def _leaves_a_trace(step: SubtreeWrite) -> bool:
    """Return whether a Stat shows that the step was applied. The other steps can safely be repeated."""
    return step.verb in (StepVerb.CREATE, StepVerb.DELETE) or step.version is not None


async def _send(client: Client, steps: Sequence[SubtreeWrite]) -> None:
    transaction = client.transaction()
    for step in steps:
        version = -1 if step.version is None else step.version
        if step.verb is StepVerb.CREATE:
            transaction.create(step.path, step.data, acl=step.acl, container=step.is_container, ttl_ms=step.ttl_ms)
            _skip(transaction, step.path, step.skips)
        elif step.verb is StepVerb.SET:
            transaction.set(step.path, step.data, version=version)
        elif step.verb is StepVerb.ADVANCE:
            _skip(transaction, step.path, 1)
        else:
            transaction.delete(step.path, version=version)
    await commit_as_step(transaction)


def _skip(transaction: Transaction, parent: str, count: int) -> None:
    for _ in range(count):
        transaction.create(_filler_below(parent), None, acl=OPEN_ACL).delete(_filler_below(parent))


def _filler_below(parent: str) -> str:
    return child_of(parent, _FILLER_NAME)


def fillers_in(txn: Txn) -> set[bytes]:
    """Return the paths that a logged txn creates and deletes only to skip sequence numbers."""
    suffix = f"/{_FILLER_NAME}".encode()
    return {
        first.path
        for first, second in pairwise(parts_of(txn))
        if isinstance(first, CreateTxn) and first.path.endswith(suffix)
        if isinstance(second, DeleteTxn) and second.path == first.path
    }


def written_path(step: SubtreeWrite) -> str:
    """Return the path in a step's request. If the step fails, the error has the same path."""
    return _filler_below(step.path) if step.verb is StepVerb.ADVANCE else step.path


def room_after(steps: Iterable[SubtreeWrite], bytes_max: int) -> int:
    """Return how many bytes the steps leave free in one transaction, or a negative number if they do not fit."""
    for step in steps:
        bytes_max -= bytes_of(step)
        if bytes_max < 0:
            break
    return bytes_max


def bytes_of(step: SubtreeWrite) -> int:
    """Return an upper bound for a step's share of a transaction."""
    if step.verb is StepVerb.ADVANCE:
        return _skip_bytes(step.path)
    acl_bytes = _acl_bytes(step.acl) if step.verb is StepVerb.CREATE else 0
    skip_bytes = step.skips * _skip_bytes(step.path) if step.skips else 0
    return len(step.path.encode()) + len(step.data or b"") + acl_bytes + skip_bytes + _STEP_BYTES


def _skip_bytes(parent: str) -> int:
    return 2 * (len(_filler_below(parent).encode()) + _STEP_BYTES)


def request_bytes(step: SubtreeWrite) -> int:
    """Return the exact size of a request with only this step."""
    size = _SINGLE_REQUEST_BYTES.get(step.verb, 0) + len(step.path.encode()) + len(step.data or b"")
    if step.verb in (StepVerb.CREATE, StepVerb.SET_ACL):
        size += _acl_bytes(step.acl) + (0 if step.ttl_ms is None else _TTL_BYTES)
    return size


@lru_cache(maxsize=16)  # Most znodes have the ACL of their neighbours.
def _acl_bytes(acl: tuple[Acl, ...]) -> int:
    # Each entry has three 4-byte integers: its permissions, and the lengths of its scheme and id.
    return sum(12 + len(entry.scheme.encode()) + len(entry.id.encode()) for entry in acl)
