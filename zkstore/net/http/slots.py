"""Limits an HTTP port's connections, and chooses which one to evict for a new one.

No connection is refused, because it might come from a health probe or from the server's owner. Instead, the port closes
an idle connection, which is one that is waiting for its client (to finish the handshake, send or read) or for its turn.
Remote callers cannot keep every slot busy, because they are limited to:

    a quarter of the slots   for requests in progress; further requests wait for a turn
    another quarter          for streams; further streams are refused

A request that waits for a change gives up its turn and its slot, and takes a place in the `waiter_pool`.
"""

from collections import Counter
from collections.abc import AsyncIterator, Collection, Hashable
from typing import Final

import trio

from zkstore.net.http.messages import HttpError
from zkstore.net.http.waiter_pool import WaiterPool

_GRACE_S: Final = 0.02
"""A connection idle for less than this is not evicted, because its request may have arrived but not been read yet."""


class Slots:
    """The connection slots of one port.

    Attributes:
        waiting: the idle slots and when each became idle, oldest first.
        streaming: the slots that are sending an endless response.
        turns: limits how many requests of remote callers are in progress.
        waiters: the connections in `taken` that do not count against `count_max`, and are never evicted.
    """

    def __init__(self, count_max: int, waiters_max: int = 0) -> None:
        self._count_max = count_max
        self.quarter = max(1, count_max // 4)
        self.taken: set[Slot] = set()
        self.waiting: dict[Slot, float] = {}
        self.streaming: set[Slot] = set()
        self.turns = trio.Semaphore(self.quarter)
        self.waiters = WaiterPool(waiters_max)

    async def take(self, address: str) -> Slot:
        """Return a slot for a connection from `address`, evicting an idle connection if necessary."""
        while len(self.taken) - len(self.waiters) >= self._count_max and not self.evict_one():
            await trio.sleep(_GRACE_S)
        return Slot(self, address)

    def evict_one(self) -> bool:
        """Evict the oldest idle connection of the address that has the most. Return False if none can be evicted."""
        idle = [slot for slot in self.waiting if slot not in self.waiters]
        if not idle:
            return False
        [(address, _)] = Counter(slot.address for slot in idle).most_common(1)
        oldest = next(slot for slot in idle if slot.address == address)
        if trio.current_time() - self.waiting[oldest] < _GRACE_S:
            return False
        oldest.close()
        return True


class Slot:
    """One connection's slot. Closing the slot cancels `scope`, in which the connection is served."""

    def __init__(self, slots: Slots, address: str) -> None:
        self.address = address
        self.chain: list[bytes] = []  # The caller's certificate and its authorities.
        self.scope = trio.CancelScope()
        self._slots = slots
        self._has_turn = False
        slots.taken.add(self)
        self.mark_idle()

    def close(self) -> None:
        """End the connection, and free the slot."""
        self._slots.taken.discard(self)
        self._slots.waiters.remove(self)
        self.mark_idle()  # The slot is no longer taken, so this only releases what it holds.
        self.scope.cancel()

    def mark_idle(self) -> None:
        """Mark the connection as waiting for its client, which makes it eligible for eviction."""
        self.mark_busy()  # This releases the turn, and removes any older entry, so that `waiting` stays in order.
        self._slots.streaming.discard(self)
        if self in self._slots.taken:
            self._slots.waiting[self] = trio.current_time()

    def note_progress(self) -> None:
        """Restart the idle time, because the client has read something."""
        if self in self._slots.waiting:
            self.mark_idle()

    def mark_busy(self) -> None:
        """Protect the connection from eviction, and release its turn if it has one."""
        self._slots.waiting.pop(self, None)
        if self._has_turn:
            self._has_turn = False
            self._slots.turns.release()

    async def take_turn(self) -> None:
        """Wait for a turn to process a remote caller's request, then protect the connection from eviction."""
        await self._slots.turns.acquire()
        self.mark_busy()
        self._has_turn = True

    def begin_wait(self, logins: Collection[Hashable]) -> None:
        """Count the connection as a waiter of these logins until `end_wait`, and release its turn. Raises HttpError."""
        self._slots.waiters.begin_wait(self, logins)
        self.mark_busy()

    def end_wait(self) -> None:
        """Note that the connection's request waits no longer, if it has waited."""
        self._slots.waiters.end_wait(self)

    def begin_stream(self, *, is_local: bool) -> None:
        """Count the connection as a stream. Local callers get an extra quarter of the slots. Raises HttpError."""
        if len(self._slots.streaming) >= self._slots.quarter * (2 if is_local else 1):
            text = "the server has too many open streams; close some of its pages, or try again later"
            raise HttpError(503, text, {"Retry-After": "5"})
        self._slots.streaming.add(self)

    async def read_body(self, body: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Yield a remote caller's body, giving up the turn while waiting for each chunk."""
        while True:
            self.mark_idle()
            piece = await anext(body, None)
            await self.take_turn()
            if piece is None:
                return
            yield piece
