"""The limit on an HTTP port's connections, and which connection makes room for a new one.

No connection is refused, because any could be a probe's or the owner's. Instead the port closes one that waits: for its
client to shake hands, send or read, or for its turn. Strangers cannot keep all slots from waiting:

    a quarter of the slots   for strangers' requests that the server works on; further ones wait for their turn
    a quarter                for strangers' streams; further ones are refused
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator
from typing import Final

import trio

from zkstore.net.http.messages import HttpError

_GRACE_S: Final = 0.02
"""A connection that has waited less is not closed. Its request may be there already, and only not be read yet."""


class Slots:
    """The slots of one port.

    Attributes:
        waiting: since when each has waited, the oldest first.
        streaming: those that send an endless answer.
        turns: how many more requests of strangers the server takes on.
    """

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self.quarter = max(1, count_max // 4)
        self.taken: set[Slot] = set()
        self.waiting: dict[Slot, float] = {}
        self.streaming: set[Slot] = set()
        self.turns = trio.Semaphore(self.quarter)

    async def take(self, address: str) -> Slot:
        """A slot for a connection from `address`."""
        while len(self.taken) >= self._count_max and not self.close_one():
            await trio.sleep(_GRACE_S)
        return Slot(self, address)

    def close_one(self) -> bool:
        """Close the connection that has waited longest, of the address with most waiting. False if there is none."""
        if not self.waiting:
            return False
        [(address, _)] = Counter(slot.address for slot in self.waiting).most_common(1)
        oldest = next(slot for slot in self.waiting if slot.address == address)
        if trio.current_time() - self.waiting[oldest] < _GRACE_S:
            return False
        oldest.close()
        return True


class Slot:
    """One connection's slot. The connection is served within `scope`."""

    def __init__(self, slots: Slots, address: str) -> None:
        self.address = address
        self.scope = trio.CancelScope()
        self._slots = slots
        self._has_turn = False
        slots.taken.add(self)
        self.wait()

    def close(self) -> None:
        """End the connection, and free the slot."""
        self._slots.taken.discard(self)
        self.wait()
        self.scope.cancel()

    def wait(self) -> None:
        """From now on the connection waits for its client, and may have to make room."""
        self.hold()
        self._slots.streaming.discard(self)
        if self in self._slots.taken:
            self._slots.waiting[self] = trio.current_time()

    def note_progress(self) -> None:
        """The client has read something, so others have waited longer."""
        if self in self._slots.waiting:
            self.wait()

    def hold(self) -> None:
        """From now on the connection keeps its slot, without using up a turn."""
        self._slots.waiting.pop(self, None)
        if self._has_turn:
            self._has_turn = False
            self._slots.turns.release()

    async def take_turn(self) -> None:
        """Wait until the server takes on a stranger's request; then keep the slot."""
        await self._slots.turns.acquire()
        self.hold()
        self._has_turn = True

    def begin_stream(self, *, is_local: bool) -> None:
        """Count the connection as a stream. Local callers have another quarter. Raises HttpError."""
        if len(self._slots.streaming) >= self._slots.quarter * (2 if is_local else 1):
            text = "the server has too many open streams; close some of its pages, or try again later"
            raise HttpError(503, text, {"Retry-After": "5"})
        self._slots.streaming.add(self)

    async def waiting_for(self, body: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """The body of a stranger's request. While the next piece is missing, the turn is somebody else's."""
        while True:
            self.wait()
            piece = await anext(body, None)
            await self.take_turn()
            if piece is None:
                return
            yield piece
