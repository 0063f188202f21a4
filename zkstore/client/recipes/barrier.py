"""The barrier and double barrier recipes."""

import logging
import re
import uuid
from contextlib import suppress
from functools import partial
from typing import Final

import anyio

from zkstore.client import arguments
from zkstore.client.mistakes import AsyncOnly
from zkstore.client.operations import Operations
from zkstore.client.recipes.base import CommitMarker, RecipeBase, WatchGroup, clean_up, seconds_of
from zkstore.client.recipes.protected import ProtectedZnode, RecipeClient, in_any_session, retry
from zkstore.client.recipes.sequence_numbers import NUMBER, oldest_first, steps
from zkstore.client.session_lease import SessionLease
from zkstore.errors import (
    BadVersionError,
    BarrierBrokenError,
    ConfigError,
    NodeExistsError,
    NoNodeError,
    SessionLostError,
)
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.text_paths import child_of, parent_of

# The name of a double barrier's member: "<guid>__of3__0000000007", where 3 is its `count`.
_MEMBER: Final = re.compile(f"[0-9a-f]{{32}}__of[0-9]+__(?P<number>{NUMBER})")
# A member's data: the first and the last sequence number of its round, as in b"0000000007 0000000009".
_ROUND: Final = re.compile(f"({NUMBER}) ({NUMBER})".encode())
_WAITING, _ENTERED, _DONE, _RELEASED = range(4)
"""A member's state is its znode's version. One txn moves a whole round to _ENTERED, and another to _RELEASED."""

_log = logging.getLogger(__name__)


class Barrier(RecipeBase):
    """A barrier that blocks its waiters while its znode exists. `Client.barrier` creates it.

        barrier = client.barrier("/migration")
        await barrier.set()
        await migrate()
        await barrier.lift()

    The barrier remains set if the client that set it dies. It is compatible with kazoo's Barrier and Curator's
    DistributedBarrier on the same path. `set` and `lift` raise ConnectionLossError if the session ends before their
    reply arrives.
    """

    def __init__(self, client: RecipeClient, path: str, *, acl: tuple[Acl, ...] = OPEN_ACL) -> None:
        super().__init__(client, path, acl)
        if path == "/":
            raise ConfigError("a barrier at / could never be lifted; give a path below it")
        self._parent = parent_of(path)

    async def set(self) -> None:
        """Set the barrier, so that calls of `wait` block. Does nothing if it is already set."""

        async def write(marker: CommitMarker) -> None:
            with suppress(NodeExistsError):
                await marker.commit(lambda transaction: transaction.create(self.path, acl=self._acl))

        await self._write_once(self._parent, write)

    async def lift(self) -> bool:
        """Lift the barrier, so that all waiting clients continue. Returns False if it was not set."""

        async def write(marker: CommitMarker) -> bool:
            try:
                await marker.commit(lambda transaction: transaction.delete(self.path))
            except NoNodeError as error:
                if error.path != self.path:
                    raise
            return marker.is_committed

        return await self._write_once(self._parent, write)

    async def wait(self, *, timeout_ms: float | None = None) -> None:
        """Wait until the barrier is lifted.

        The call returns even if the barrier was lifted only briefly and then set again. If the session is lost, the
        wait continues in a new session.

            await client.barrier("/migration").wait()

        Raises TimeoutError after `timeout_ms`. With 0, the call checks the barrier once and does not wait.
        """
        limit_s = seconds_of(timeout_ms)
        czxid = None

        async def is_lifted(ops: Operations) -> bool:
            nonlocal czxid
            watches = WatchGroup(ops)
            try:
                await retry(ops.sync)
                while found := await watches.get(self.path):
                    _, stat = found
                    czxid = czxid or stat.czxid
                    if stat.czxid != czxid:  # The barrier was lifted, and then set again.
                        break
                    if not limit_s:
                        return False
                    await watches.wait()
                return True
            finally:
                if watches.is_watching:
                    await clean_up(self._client, watches.end)

        # A single check still needs a reply. Without a server, it gives up after the session timeout.
        with anyio.move_on_after(limit_s or self._client.timeout_ms / 1000):
            if await in_any_session(self._client, is_lifted, is_patient=True):
                return
        raise self._timeout(f"the barrier {self.path} was not lifted", limit_s)


class DoubleBarrier(AsyncOnly, RecipeBase):
    """A barrier at which `count` clients, its members, wait for each other before and after a block.

    `Client.double_barrier` creates it.

        async with client.double_barrier("/steps", 3):
            await compute_my_part()

    The block calls `enter` at its start and `leave` at its end. `timeout_ms` limits each of these two waits. The first
    `count` members to arrive form a round, and members that arrive later form the next round.

    If a member of a round dies, raises an exception or is cancelled, `leave` raises BarrierBrokenError in the other
    members. If a member drops out before `count` members have arrived, a warning is logged, and the other members wait
    for a replacement.

    Each DoubleBarrier object represents one member, and can be reused for later rounds. `cleanup` works as for `Lock`.
    The double barriers of kazoo and Curator are not compatible with this one, so give them different paths.
    """

    def __init__(
        self,
        client: RecipeClient,
        path: str,
        count: int,
        *,
        timeout_ms: float | None = None,
        acl: tuple[Acl, ...] = OPEN_ACL,
        cleanup: bool = False,
    ) -> None:
        super().__init__(client, path, acl)
        arguments.check_count("count", count)
        self._limit_s = seconds_of(timeout_ms)
        if not self._limit_s:
            raise ConfigError("timeout_ms=0: members need time to meet; give more, or None to wait without a limit")
        self.count = count
        self._cleanup = cleanup
        self._is_in_use = False
        self._member: _RoundMember | None = None

    async def __aenter__(self) -> None:
        await self.enter()

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None:
            await self.leave()
        else:
            await self.abandon()

    async def enter(self) -> None:
        """Wait until `count` members have arrived.

        Raises TimeoutError after the barrier's `timeout_ms`. Raises BarrierBrokenError if the session is lost, since
        the other members may have gone ahead without you.
        """
        if self._is_in_use:
            raise RuntimeError(f"this member is in {self.path} already; call double_barrier() once for each member")
        self._is_in_use = True
        try:
            with anyio.move_on_after(self._limit_s):
                self._member = _RoundMember(self, await self._client.session_lease())
                await self._member.enter()
                return
            raise self._timeout(f"the {self.count} members of {self.path} did not all come", self._limit_s)
        except BaseException:
            await self.abandon()
            raise

    async def leave(self) -> None:
        """Wait until all members that entered the barrier together with you have called `leave`.

        Raises BarrierBrokenError if a member has dropped out or your session is lost, and TimeoutError after the
        barrier's `timeout_ms`.
        """
        if self._member is None:
            raise RuntimeError(f"this member is not in {self.path}; call enter() first")
        try:
            with anyio.move_on_after(self._limit_s):
                await self._member.leave()
                return
            raise self._timeout(f"the {self.count} members of {self.path} did not all finish", self._limit_s)
        finally:
            await self.abandon()

    async def abandon(self) -> None:
        """Leave the barrier without waiting. The members that entered it together with you get BarrierBrokenError."""
        member = self._member
        self._member = None
        self._is_in_use = False
        if member is not None:
            await clean_up(self._client, member.remove)


def _count_of(name: str) -> int:
    """Return the `count` that is encoded in a member's name."""
    return int(name.split("__")[1].removeprefix("of"))


class _RoundMember:
    """One member of one round. Once the round is formed, its znode holds the round's first and last sequence number."""

    def __init__(self, barrier: DoubleBarrier, lease: SessionLease) -> None:
        self._path = barrier.path
        self._count = barrier.count
        self._ops = lease.client
        self._watches = WatchGroup(lease.client)
        prefix = f"{uuid.uuid4().hex}__of{barrier.count}__"
        self._znode = ProtectedZnode(lease, barrier.path, prefix, b"", barrier._acl, cleanup=barrier._cleanup)
        self._round = b""

    def _broken(self, reason: str) -> BarrierBrokenError:
        error = BarrierBrokenError(f"the round at the double barrier {self._path} is broken: {reason}")
        _log.warning("%s", error)
        return error

    async def _read_members(self) -> tuple[dict[str, int], int]:
        """Return all members with their sequence numbers, oldest first, and our own state, which is read last."""
        names = await self._znode.without_duplicates(await self._watches.children(self._path) or [])
        found = await self._watches.get(self._znode.path)
        if found is None:
            raise self._broken(f"{self._znode.path} was deleted")
        data, stat = found
        self._round = data or b""
        return oldest_first(names, _MEMBER), stat.version

    async def _is_waiting(self, name: str) -> bool | None:
        """Return whether a member still waits for its round, or None if it is gone."""
        stat = await retry(partial(self._ops.exists, child_of(self._path, name)))
        return None if stat is None else stat.version == _WAITING

    async def _advance(self, names: list[str], state: int, data: bytes) -> None:
        """Move all the members in `names` from `state` to the next state.

        Nothing happens if one of them is gone or in another state, so it is safe to resend the transaction.
        """
        transaction = self._ops.transaction()
        for name in names:
            transaction.set(child_of(self._path, name), data, version=state)
        with suppress(NoNodeError, BadVersionError):
            await retry(transaction.commit)

    async def enter(self) -> None:
        try:
            await self._znode.create()
            others: set[str] = set()  # the members that were last seen waiting, to warn if one goes
            while True:
                numbers, state = await self._read_members()
                if state != _WAITING:
                    return

                oldest = next(iter(numbers))
                theirs = _count_of(oldest)
                if theirs != self._count:
                    raise ConfigError(
                        f"{self._path} is in use with count={theirs}, and you gave {self._count}; all must agree"
                    )
                line = [name for name in numbers if _count_of(name) == theirs]
                if others.difference(line):
                    _log.warning("a member has gone from %s before its round was full; waiting for another", self._path)
                at = line.index(self._znode.name)
                others = set(line[at:])
                if at and await self._is_waiting(line[at - 1]):
                    others.add(line[at - 1])
                if at == len(line) - 1:
                    await self._form_rounds(line, numbers)
                await self._watches.wait()
        except SessionLostError as error:
            raise self._broken("your session ended") from error

    async def _form_rounds(self, line: list[str], numbers: dict[str, int]) -> None:
        """Form a round if enough members are waiting. Only the newest member calls this.

        `line` lists the members oldest first, so the waiting members are at its end.
        """
        start = len(line) - self._count
        if start < 0 or not await self._is_waiting(line[start]):
            return
        while start:
            is_waiting = await self._is_waiting(line[start - 1])
            if is_waiting is None:
                return  # A member is gone, so the children watch will wake `enter`, which lists them again.
            if not is_waiting:
                break
            start -= 1
        names = line[start : start + self._count]
        await self._advance(names, _WAITING, b"%010d %010d" % (numbers[names[0]], numbers[names[-1]]))
        self._watches.wake()  # Enough members may be left for another round.

    async def leave(self) -> None:
        try:
            if (ends := _ROUND.fullmatch(self._round)) is None:
                raise self._broken(f"the data of {self._znode.path} was changed")
            first, last = map(int, ends.groups())
            await self._advance([self._znode.name], _ENTERED, self._round)
            has_tried = False
            while True:
                numbers, state = await self._read_members()
                if state >= _RELEASED:
                    return
                names = [
                    name
                    for name, number in numbers.items()
                    # `steps` is the distance between two sequence numbers, even if they have wrapped around.
                    if steps(first, number) <= steps(first, last) and _count_of(name) == self._count
                ]
                if len(names) < self._count:
                    raise self._broken(f"{self._count - len(names)} of its {self._count} members died or gave up")
                if not has_tried:  # This succeeds only for the last member to finish.
                    await self._advance(names, _DONE, self._round)
                    has_tried = True
                await self._watches.wait()
        except SessionLostError as error:
            raise self._broken("your session ended") from error

    async def remove(self) -> None:
        await self._znode.delete()
        await self._watches.end()
