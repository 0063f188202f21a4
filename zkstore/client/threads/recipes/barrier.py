"""The blocking wrappers of the barriers."""

from collections.abc import Awaitable, Callable
from contextlib import suppress

from zkstore.client.background.exit_hooks import CLEAN_UP_S_MAX
from zkstore.client.recipes.barrier import Barrier, DoubleBarrier
from zkstore.client.threads.wrappers import (
    BlockingWrapper,
    Forwarded,
    blocking_method,
)
from zkstore.errors import SessionLostError


class BlockingBarrier(BlockingWrapper[Barrier]):
    """A `Barrier` for threads: `client.barrier("/migration").wait()`."""

    path = Forwarded[str]()
    set = blocking_method(Barrier.set)
    lift = blocking_method(Barrier.lift)
    wait = blocking_method(Barrier.wait)


class BlockingDoubleBarrier(BlockingWrapper[DoubleBarrier]):
    """A `DoubleBarrier` for threads: `with client.double_barrier("/steps", 3): compute_my_part()`."""

    path = Forwarded[str]()
    count = Forwarded[int]()
    enter = blocking_method(DoubleBarrier.enter)
    leave = blocking_method(DoubleBarrier.leave)
    abandon = blocking_method(DoubleBarrier.abandon)

    def _call[T](self, function: Callable[[], Awaitable[T]]) -> T:
        """Wait until an interrupted member has left, so that it can enter again at once."""
        return self._loop.call_and_join(function, CLEAN_UP_S_MAX)

    def __enter__(self) -> None:
        self.enter()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None:
            self.leave()
        else:
            with suppress(SessionLostError, TimeoutError):  # The body's error takes precedence.
                self.abandon()
