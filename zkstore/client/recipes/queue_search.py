"""Finds the oldest free item of a queue and claims it. `queue_layout` describes the znodes.

The cursor is an index of the free items, which all consumers share. A claim is an ephemeral znode that reserves an
item, and its czxid is the consumer's fencing token, or fence.

A consumer reads the cursor and claims the item that it points at. If there is none, or another consumer was faster, it
joins the waiters. Only the first waiter tries to claim an item. So an item costs a few requests, however many consumers
and items there are. A consumer that finds the cursor stale lists the queue, and its claim stores the new cursor.

Waiters, the cursor and a claim's data all count towards a byte quota. At a full quota a consumer does without them.
"""

import logging
import math
import random
import time
import uuid
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

import anyio

from zkstore.client import arguments
from zkstore.client.operations import Operations
from zkstore.client.recipes.base import RecipeBase, WatchGroup, delete_if_exists
from zkstore.client.recipes.protected import RecipeClient, children_or_empty, retry
from zkstore.client.recipes.queue_layout import Cursor, FreeItem, QueuePaths, item_name, read_delays, time_left_ms
from zkstore.client.recipes.queue_waiters import Waiter
from zkstore.client.transaction import Transaction, in_batches
from zkstore.errors import (
    BadVersionError,
    ConnectionLossError,
    NodeExistsError,
    NoNodeError,
    QuotaExceededError,
    RequestError,
    SystemFailureError,
)
from zkstore.model.acl import Acl
from zkstore.model.stat import Stat
from zkstore.model.text_paths import child_of
from zkstore.model.watches import WatchKind

STUCK_S = 1.0
"""Waiters count as stuck if the oldest free item stays unclaimed this long. The first waiter may have been killed."""
CHECK_IDLE_S = 4.0
CHECK_BUSY_S = 0.5
"""Roughly the time between two checks for stuck waiters, in an idle queue and in a busy one.

This counts the checks of all waiters together: the longer the line, the less often each waiter checks.
"""

POSTPONE_MS = 10_000
"""How long a consumer skips an item for which there is no room among the dead items."""

_MISSES_MAX: Final = 16
_NAMES_PER_READ: Final = 50
"""Listing this many names costs about as much as one request."""
_DELETES_AT_ONCE: Final = 1000
_NO_ERROR: Final = "no error was reported: its last consumer died, lost its claim, or allows more tries"

_log = logging.getLogger("zkstore.client.queue")


def now_ms() -> int:
    """Return the wall-clock time that is stored in cursors and delays."""
    return time.time_ns() // 1_000_000


class QueueBase(RecipeBase):
    """The part of `Queue` that a search needs."""

    def __init__(self, client: RecipeClient, path: str, tries_max: int | None, acl: tuple[Acl, ...]) -> None:
        super().__init__(client, path, acl)
        if tries_max is not None:
            arguments.check_count("tries_max", tries_max)
        self.tries_max = tries_max
        self._queue_paths = QueuePaths.below(path)

    def _is_used_up(self, tries: int) -> bool:
        return self.tries_max is not None and tries >= self.tries_max

    async def _count(self, ops: Operations) -> int:
        stat = await retry(partial(ops.exists, self._queue_paths.items))
        return stat.num_children if stat else 0


class ConsumerState:
    """What one client has learnt about a queue from its last take. All its Queue objects for that path share this.

    Attributes:
        turn: ensures that only one task of the client waits at the server.
        had_others: whether other consumers were waiting, too.
        was_idle: whether it had to wait for its item to be put.
        line_length: how many consumers were waiting.
        postponed: the items that it failed to move to the dead items, each with the time of that failure.
    """

    def __init__(self) -> None:
        self.turn = anyio.Lock()
        self.had_others = self.was_idle = False
        self.line_length = 1
        self.postponed: dict[str, int] = {}


class _StoredCursor(NamedTuple):
    """The cursor (None if it is missing or stale), the Stat of its znode, and the waiter that stored it."""

    cursor: Cursor | None
    stat: Stat | None
    stored_by: str


class ItemSearch:
    """One search for an item, within one session.

    Attributes:
        found: the item, as soon as a claim on it may exist.
        cursor: the cursor that this claim stores.
        claim_data: the data of its claim; empty at a full quota.
        owes_cursor: whether its last listing was interrupted, or has found free items; see `store_cursor`.
    """

    def __init__(self, queue: QueueBase, ops: Operations, consumer: ConsumerState) -> None:
        self.found: FreeItem | None = None
        self.cursor: Cursor | None = None
        self.owes_cursor = False
        self._queue = queue
        self._queue_paths = queue._queue_paths
        self._ops = ops
        self._consumer = consumer
        # Identifies our znodes. The session id cannot do that, since tasks share a session.
        self._token = uuid.uuid4().hex.encode()
        self.claim_data = self._token
        self._receipt = ""  # the path of a znode whose name has our token, if a full quota forbids data in the claim
        self._waiter = Waiter(ops, self._queue_paths.waiting, self._token, queue._acl)
        self._watches = WatchGroup(ops)
        self._is_first = False
        self._direct_check_at_s = math.inf  # when to look for an item without waiting for our turn
        self._awaited = ""  # the path of the future item that is being watched
        self._sends = 0  # how often the current transaction was sent

    async def run(self, *, waits: bool) -> int | None:
        """Claim an item, and return the claim's fence. Without `waits`, return None if no item is free."""
        with suppress(QuotaExceededError):
            return await self._run_in_line(waits=waits)

        # The quota is full. The cursor is dropped too, because it has already passed the item that was refused.
        self.claim_data = b""
        self.cursor = None
        has_warned = False
        await self._waiter.leave()
        while True:
            try:
                fence = await self._claim_any(self.cursor)
                if fence is not None or not waits:
                    return fence
            except QuotaExceededError as error:
                if not waits:
                    raise
                if not has_warned:
                    _log.warning("cannot claim an item until its quota has room; still trying: %s", error)
                self.cursor = None
                has_warned = True
            await anyio.sleep(STUCK_S)

    async def _run_in_line(self, *, waits: bool) -> int | None:
        """Like `run`, with the help of the cursor and the waiters. Raises QuotaExceededError at a full quota."""
        consumer = self._consumer
        now_s = anyio.current_time()
        # Once half of the timeout has passed, look for an item without waiting for our turn. Otherwise other waiters or
        # a stale cursor could hide a free item.
        if waits:
            self._direct_check_at_s = (now_s + anyio.current_effective_deadline()) / 2
        # How the last take went: whether it waited for an item, and whether other consumers were waiting.
        was_idle = consumer.was_idle
        had_others = consumer.had_others
        consumer.was_idle = consumer.had_others = False  # These values remain if no item comes.

        # Try to claim an item before joining the waiters, unless the last take suggests that this would fail.
        if waits:
            joins_at_once = was_idle or had_others
        else:
            joins_at_once = had_others and not was_idle
        if not joins_at_once:
            cursor = (await self._read_cursor()).cursor
            if cursor and waits:
                found = await self._first_free(cursor)
            else:
                found = await self._peek(cursor, syncs=not waits)
            if found is not None and (fence := await self._claim(found)) is not None:
                return fence
            if not waits and (found is None or await self._peek(self.cursor, syncs=True) is None):
                return None
            was_idle = found is None

        had_others, fence = await self._wait_until_first(waits=waits, is_idle=was_idle, expects_others=had_others)
        has_waited_for_item = False
        if self._is_first and waits:
            has_waited_for_item, fence = await self._wait_for_item()
        elif self._is_first:
            fence = await self._claim_any(self.cursor)
        if fence is not None:
            consumer.was_idle = has_waited_for_item
            consumer.had_others = had_others
        return fence

    async def end(self) -> None:
        """Leave the waiters, and remove the watches and the znode `_receipt`, if there is one."""
        await self._waiter.leave()
        if self._receipt:
            await delete_if_exists(self._ops, self._receipt)
        await self._watches.end()

    # --- waiting ----------------------------------------------------------------------------------

    async def _wait_until_first(self, *, waits: bool, is_idle: bool, expects_others: bool) -> tuple[bool, int | None]:
        """Wait until this is the first waiter, or until a direct look at the items ends the search.

        Returns whether other consumers were waiting, and the fence if the direct look has claimed an item. A direct
        look is a search for a free item that does not wait for this consumer's turn.
        """
        consumer = self._consumer
        waiter = self._waiter
        waiting = self._queue_paths.waiting
        join = partial(waiter.join, partial(self._queue._ensure, self._ops, waiting))
        predecessor = await join()
        had_others = False
        while True:
            path = child_of(waiting, predecessor)
            if expects_others and await self._watches.get(path) is not None:
                had_others = True
                while not await self._wait_behind(path, self._stuck_check_delay_s(waits=waits, is_idle=is_idle)):
                    if anyio.current_time() >= self._direct_check_at_s:
                        self._direct_check_at_s = math.inf
                        stored = await self._read_cursor()
                        if (fence := await self._claim_any(stored.cursor)) is not None:
                            return True, fence
                    elif not await self._overtake_if_stuck(path, syncs=not waits) and not waits:
                        return True, None

            self.cursor, stat, stored_by = await self._read_cursor(is_watching=waits)
            consumer.line_length = max(1, stat.num_children if stat else 0)
            # Nobody is ahead if this is the only waiter, or if the cursor names our predecessor: only the first waiter
            # puts its name there, and it leaves in the same txn. Otherwise list the waiters.
            ahead = [] if stored_by == predecessor or consumer.line_length == 1 else await waiter.ahead()
            if ahead == []:
                self._is_first = True
                return had_others or consumer.line_length > 1, None
            # `ahead` is None if another consumer has removed our waiter znode.
            predecessor = await join() if ahead is None else ahead[-1]
            expects_others = True

    def _stuck_check_delay_s(self, *, waits: bool, is_idle: bool) -> float:
        if not waits:
            return STUCK_S
        spread_s = self._consumer.line_length * (CHECK_IDLE_S if is_idle else CHECK_BUSY_S)
        return min(STUCK_S + random.uniform(0, spread_s), self._direct_check_at_s - anyio.current_time())

    async def _wait_behind(self, path: str, timeout_s: float) -> bool:
        """Wait for the watch on the waiter at `path`. Returns False if it has not fired within `timeout_s`."""
        with anyio.move_on_after(timeout_s):
            while self._watches.watches(path):
                await self._watches.wait()
        return not self._watches.watches(path)

    async def _overtake_if_stuck(self, path: str, *, syncs: bool) -> bool:
        """Remove the waiters ahead if they are stuck. Returns False if no item is free."""
        if not syncs and not await self._queue._count(self._ops):
            return False
        stored = await self._read_cursor()
        found = await self._peek(stored.cursor, syncs=syncs)
        if found is not None and not await self._wait_behind(path, STUCK_S):
            stat = await retry(partial(self._ops.exists, self._item_path(found.name)))
            if stat is not None and stat.version == found.stat.version:
                _log.info("the consumers ahead have not taken %s of %s; overtaking them", found.name, self._queue.path)
                await self._waiter.overtake()
        return found is not None

    async def _wait_for_item(self) -> tuple[bool, int]:
        """Claim the next free item as the first waiter. Returns whether it had to wait, and the fence."""
        watches = self._watches
        folders = self._queue_paths
        cursor = self.cursor
        has_waited = False
        while True:
            if cursor is None or cursor.first is None:
                cursor = await self._list(is_watching=True)
                if not cursor.size:  # The queue is empty, so only a put can free an item, and the cursor stays valid.
                    while watches.watches(folders.items, WatchKind.CHILDREN):
                        await watches.wait()
                    has_waited = True
                    cursor.since_ms = now_ms()
                    if (found := await self._first_free(cursor)) is None:
                        cursor = None
                    elif (fence := await self._claim(found)) is not None:
                        return True, fence
                    continue

            if not cursor.free:
                path = self._item_path(item_name(cursor.next or 0))
                if await watches.exists(path) is None:
                    has_waited = True
                    if not await self._wait_for_put(path, cursor):
                        cursor = None
                        if self._is_cursor_changed:
                            cursor = (await self._read_cursor(is_watching=True)).cursor
                        continue

            if (found := await self._first_free(cursor)) is None:
                cursor = None
            elif (fence := await self._claim(found)) is not None:
                return has_waited, fence

    @property
    def _is_cursor_changed(self) -> bool:
        return not self._watches.watches(self._queue_paths.waiting)

    async def _wait_for_put(self, path: str, cursor: Cursor) -> bool:
        """Wait for the item at `path` to be put. Returns False if the cursor becomes stale first."""
        watches = self._watches
        if self._awaited not in ("", path):
            await watches.drop(self._awaited)
        self._awaited = path
        with anyio.move_on_after(min(cursor.left_ms(now_ms()) / 1000, self._direct_check_at_s - anyio.current_time())):
            while watches.watches(path) and not self._is_cursor_changed:
                await watches.wait()
        if anyio.current_time() >= self._direct_check_at_s:
            self._direct_check_at_s = math.inf
        return not watches.watches(path)

    # --- finding ----------------------------------------------------------------------------------

    def _item_path(self, name: str) -> str:
        return child_of(self._queue_paths.items, name)

    async def _read_cursor(self, *, is_watching: bool = False) -> _StoredCursor:
        path = self._queue_paths.waiting
        read = None
        if is_watching:
            while (read := await self._watches.get(path)) is None:
                await self._queue._ensure(self._ops, path)
        else:
            with suppress(NoNodeError):
                read = await retry(partial(self._ops.get, path))
        data, stat = read or (None, None)
        if (cursor := Cursor.decode(data)) is None:
            return _StoredCursor(None, stat, "")
        is_stale = not cursor.left_ms(now_ms())
        return _StoredCursor(None if is_stale else cursor, stat, cursor.waiter)

    async def _claim_any(self, cursor: Cursor | None) -> int | None:
        """Try to claim one free item after another. Returns the fence, or None if no item is free."""
        while (found := await self._peek(cursor, syncs=True)) is not None:
            if (fence := await self._claim(found)) is not None:
                return fence
            cursor = self.cursor
        return None

    async def _peek(self, cursor: Cursor | None, *, syncs: bool) -> FreeItem | None:
        """Return the oldest free item. Only a fresh listing can show that there is none."""
        if cursor is not None and (found := await self._first_free(cursor)) is not None:
            return found
        if syncs:
            await retry(self._ops.sync)  # This server may not have the latest put yet.
        while (cursor := await self._list()).free:
            found = await self._first_free(cursor)
            if found is not None or cursor.next is not None:
                return found
        return None

    async def _list(self, *, is_watching: bool = False) -> Cursor:
        """List the queue into a new cursor.

        The delays are read after the claims, because one txn ends an item's claim and creates its delay.
        """
        ops = self._ops
        folders = self._queue_paths
        self.owes_cursor = True
        if is_watching:
            while (items := await self._watches.children_and_stat(folders.items)) is None:
                await self._queue._ensure(ops, folders.items)
        elif (items := await self._children_and_stat(folders.items)) is None:
            self.owes_cursor = False
            return Cursor(free=[], next=0, size=0, claims_zxid=0, since_ms=now_ms(), length_ms=0)
        names, stat = items

        claimed: set[str] = set()
        claims_zxid = 0
        claims = await self._children_and_stat(folders.claims) if names else None
        if claims is not None:
            claim_names, claims_stat = claims
            claimed = {claim.partition(".")[0] for claim in claim_names}
            claims_zxid = claims_stat.pzxid

        delays = {} if claimed.issuperset(names) else await self._read_delays()
        cursor = Cursor.of(names, stat, claimed, claims_zxid, delays, now_ms())
        self.owes_cursor = bool(cursor.free)
        return cursor

    async def _children_and_stat(self, path: str) -> tuple[list[str], Stat] | None:
        try:
            return await retry(partial(self._ops.children_and_stat, path))
        except NoNodeError:
            return None

    async def _read_delays(self) -> dict[str, int]:
        """Return the remaining time of each delay, and delete the expired ones."""
        delays, over = read_delays(await children_or_empty(self._ops, self._queue_paths.delays), now_ms())
        for part in in_batches((child_of(self._queue_paths.delays, name) for name in over), len, _DELETES_AT_ONCE):
            transaction = self._ops.transaction()
            for path in part:
                transaction.delete(path)
            with suppress(NoNodeError):  # Another consumer is deleting them too. The next listing shows what is left.
                await retry(transaction.commit)
        for name, since_ms in self._consumer.postponed.copy().items():
            if left_ms := time_left_ms(since_ms, POSTPONE_MS, now_ms()):
                delays[name] = left_ms
            else:
                del self._consumer.postponed[name]
        return delays

    async def _first_free(self, cursor: Cursor) -> FreeItem | None:
        """Advance the cursor past its first free item, and return that. Items without tries left move to `dead`."""
        self.cursor = cursor
        misses = 0
        while (number := cursor.first) is not None:
            name = item_name(number)
            try:
                data, stat = await retry(partial(self._ops.get, self._item_path(name)))
            except NoNodeError:
                if not cursor.free:
                    return None
                found = None
            else:
                found = await self._if_free(FreeItem(name, data or b"", stat, []), cursor)
            cursor.advance()
            if found is None:
                misses += 1
                if misses > _MISSES_MAX + cursor.size // _NAMES_PER_READ:  # A new listing is cheaper.
                    cursor.free = []
                    cursor.next = None
            elif self._queue._is_used_up(found.tries):
                await self.move_to_dead(found, found.stat.version, _NO_ERROR)
            else:
                return found
        return None

    async def _if_free(self, found: FreeItem, cursor: Cursor) -> FreeItem | None:
        """Return the item with its children, or None if it is claimed or delayed."""
        # At version 0 it has never been claimed. A restored item is at version 0 too, but may have children.
        if not found.stat.version and not found.stat.num_children:
            return found
        last_claim = child_of(self._queue_paths.claims, f"{found.name}.{found.stat.version}")
        if await retry(partial(self._ops.exists, last_claim)):
            return None
        if found.stat.mzxid > cursor.claims_zxid and found.name in await self._read_delays():
            return None  # It was claimed and has failed since the listing.
        # The last claim may have added a child since the item was read.
        return found._replace(unseen=await children_or_empty(self._ops, self._item_path(found.name)))

    # --- writing ----------------------------------------------------------------------------------

    async def store_cursor(self) -> None:
        """List the queue and store the cursor, after a search that has ended before its claim could do that.

        Otherwise a timeout that is shorter than a listing would keep every later search from getting an item.
        """
        path = self._queue_paths.waiting
        with suppress(RequestError, ConnectionLossError):  # For example, another consumer has stored a newer cursor.
            stored = await self._read_cursor()
            if stored.cursor is not None and stored.cursor.free:
                return
            cursor = await self._list()
            if not cursor.free:
                return
            if stored.stat is None:
                await self._ops.create(path, cursor.encode(), acl=self._queue._acl)
            else:
                await self._ops.set(path, cursor.encode(), version=stored.stat.version)

    async def _claim(self, found: FreeItem) -> int | None:
        self.found = found
        self._sends = 0
        try:
            fence = await self.send_claim()
        except RequestError:
            self.found = None
            raise
        if fence is None:
            self.found = None
        return fence

    async def send_claim(self) -> int | None:
        """Claim `found` and leave the waiters. Returns None if another consumer was faster. It is idempotent."""
        found = self.found
        cursor = self.cursor
        waiter = self._waiter
        folders = self._queue_paths
        assert found is not None
        assert cursor is not None

        proof = claim = child_of(folders.claims, found.claim)
        transaction = self._ops.transaction().set(self._item_path(found.name), found.data, version=found.stat.version)
        transaction.create(claim, self.claim_data, acl=self._queue._acl, ephemeral=True)
        if self.claim_data:
            transaction.set(folders.waiting, replace(cursor, waiter=waiter.name if self._is_first else "").encode())
        else:
            proof = self._receipt = f"{claim}.{self._token.decode()}"
            transaction.create(proof, acl=self._queue._acl, ephemeral=True)
        if waiter.name:
            transaction.delete(waiter.path)

        try:
            stat, *_ = await self.commit(transaction, found, {claim: folders.claims, folders.waiting: folders.waiting})
        except (NoNodeError, BadVersionError, NodeExistsError) as error:
            if waiter.name and error.path == waiter.path:  # Another consumer has removed our waiter znode.
                waiter.name = ""
                return await self.send_claim()
            if self._sends > 1:  # An earlier send may have succeeded, with its reply lost.
                with suppress(NoNodeError):
                    proof_data, stat = await retry(partial(self._ops.get, proof))
                    if proof_data == self.claim_data:
                        waiter.name = ""
                        return stat.czxid
            return None
        assert isinstance(stat, Stat)
        waiter.name = ""
        return stat.mzxid

    async def commit(
        self, transaction: Transaction, found: FreeItem, folders: Mapping[str, str], *, waits_for_room: bool = True
    ) -> list[str | Stat | None]:
        """Commit a transaction that is safe to resend.

        `folders` maps a written path to the znode that must be created first if that write fails with NoNode.
        """
        path = self._item_path(found.name)
        is_first = not self._sends

        async def send() -> list[str | Stat | None]:
            nonlocal is_first
            if not is_first:  # If the queue was deleted meanwhile, another item may have this name and version.
                await self._ops.sync()
                stat = await self._ops.exists(path)
                if stat is not None and stat.czxid != found.stat.czxid:
                    raise NoNodeError(path)
            self._sends += 1
            is_first = False
            return await transaction.commit()

        while True:
            try:
                return await retry(send, waits_for_room=waits_for_room)
            except NoNodeError as error:
                if error.path is None or error.path not in folders:
                    raise
                self._sends -= 1
                await self._queue._ensure(self._ops, folders[error.path])

    def remove(self, transaction: Transaction, found: FreeItem, version: int) -> Transaction:
        """Add the writes that delete an item."""
        path = self._item_path(found.name)
        for name in found.unseen:
            transaction.delete(child_of(path, name))
        return transaction.delete(path, version=version)

    async def move_to_dead(self, found: FreeItem, version: int, error_text: str) -> None:
        """Move an item to the dead items. If the server has no room for that, skip the item for `POSTPONE_MS`."""
        queue = self._queue
        folders = self._queue_paths
        name = found.name
        while True:
            dead = child_of(folders.dead, name)
            note = child_of(folders.errors, name)
            transaction = self.remove(self._ops.transaction(), found, version).create(dead, found.data, acl=queue._acl)
            transaction.create(note, error_text.encode(errors="backslashreplace"), acl=queue._acl)
            self._sends = 0
            try:
                await self.commit(transaction, found, {dead: folders.dead, note: folders.errors}, waits_for_room=False)
            except (QuotaExceededError, SystemFailureError) as error:
                self._consumer.postponed[found.name] = now_ms()
                _log.warning(
                    "%s of the queue %s is dead (%s), but cannot be moved: %s", name, queue.path, error_text, error
                )
                return
            except NodeExistsError as refusal:
                if refusal.path == note:  # The error znode is left over from an earlier item.
                    await delete_if_exists(self._ops, note)
                else:  # An older dead item has this name, because sequence numbers restart if `items` is deleted.
                    name = f"{found.name}-{random.getrandbits(31):010d}"
                continue
            except NoNodeError, BadVersionError:
                if self._sends == 1:  # Another consumer was faster.
                    return
            tries = version - found.unseen_count
            _log.warning("%s of the queue %s is dead after try %d: %s", name, queue.path, tries, error_text)
            return
