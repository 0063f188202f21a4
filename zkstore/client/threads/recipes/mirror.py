"""The blocking wrapper of a mirror."""

from collections.abc import Callable, Mapping

from zkstore.client.recipes.mirror import Mirror
from zkstore.client.recipes.mirror_copy import LiveMapping, Znode
from zkstore.client.threads.loop import LoopThread
from zkstore.client.threads.wrappers import (
    Forwarded,
    LiveWrapper,
    blocking_method,
    documented_as,
    iterator_method,
)


class BlockingMirror(LiveWrapper[Mirror], LiveMapping[Znode]):
    """A `Mirror` for threads. It may change between two look-ups; `snapshot()` and `items()` return a consistent copy.

    with client.mirror("/services") as services:
        services.changes().on_each(print)
    """

    path = Forwarded[str]()
    zxid = Forwarded[int]()
    is_behind = Forwarded[bool]()
    is_exact = Forwarded[bool]()
    is_of_one_moment = Forwarded[bool]()
    changes = iterator_method(Mirror.changes)
    snapshots = iterator_method(Mirror.snapshots)
    unreadable = blocking_method(Mirror.unreadable)
    sync = blocking_method(Mirror.sync)

    def __init__(self, loop: LoopThread, inner: Mirror) -> None:
        super().__init__(loop, inner)
        self._fallback = {}

    def _content(self) -> dict[str, Znode]:
        return self._object.snapshot()

    def _read[T](self, read: Callable[[Mapping[str, Znode]], T]) -> T:
        """Read in this thread. If the loop updates the copy at the same time, read again in the loop."""
        if self._shows_fallback():
            return read(self._fallback)
        mirror = self._object
        edits = mirror._copy.edits  # The loop increments this before and after each update.
        is_being_edited = edits % 2 == 1
        if mirror._copy.zxid >= 0 and not is_being_edited:
            value = read(mirror._znodes)
            if mirror._copy.edits == edits:
                return value
        return self._loop_thread.run_sync(lambda: read(mirror))

    def __getitem__(self, path: str) -> Znode:
        if (znode := self._read(lambda znodes: znodes.get(path))) is None:
            raise KeyError(path)
        return znode

    def __len__(self) -> int:
        return self._read(len)

    @documented_as(Mirror.snapshot)
    def snapshot(self) -> dict[str, Znode]:
        return self._read(dict)

    _now = snapshot
