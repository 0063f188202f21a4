"""Synchronisation primitives, time limits and callbacks that work for both threads and greenlets."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Final

from zkstore.client.background import green
from zkstore.client.background.private_loop import hub_of_running_loop
from zkstore.common.system import clock_s
from zkstore.errors import ConfigError

_GREEN_WAIT_S_MAX: Final = 3600.0
"""A greenlet always waits with a timeout. Without one, gevent would see nothing that could wake it, and raise."""

_deadline: ContextVar[float | None] = ContextVar("deadline", default=None)
_native_lock: Final[Callable[[], threading.Lock]] = green.original("_thread", "allocate_lock")


def deadline_in(timeout_ms: float | None) -> float | None:
    """Return the deadline for a wait of this thread: after `timeout_ms`, or sooner inside a `time_limit`."""
    outer = _deadline.get()
    if timeout_ms is None:
        return outer
    if not timeout_ms >= 0:  # This rejects NaN too.
        raise ConfigError(f"timeout_ms={timeout_ms}: give 0 or more, or None to wait without a limit")
    own = clock_s() + timeout_ms / 1000
    return own if outer is None else min(own, outer)


def seconds_until(deadline: float) -> float:
    """Return the time until `deadline`, clamped to the range that locks and threads accept."""
    return min(max(0.0, deadline - clock_s()), threading.TIMEOUT_MAX)


@contextmanager
def time_limit(timeout_ms: float | None) -> Iterator[None]:
    """Make this thread's calls raise TimeoutError if they are still waiting `timeout_ms` from now.

        with client.time_limit(500):
            data, stat = client.get("/config")

    A write that times out may still be applied. The limit does not apply to leaving a lock's block or closing the
    client. Some calls need time to clean up before they raise TimeoutError: up to 1 s for a double barrier, and up to
    10 s for a partitioner.
    """
    token = _deadline.set(deadline_in(timeout_ms))
    try:
        yield
    finally:
        _deadline.reset(token)


class ThreadLatch:
    """A flag that is set once, by any thread. A greenlet that waits for it lets the others run.

    It is cheaper than threading.Event, and a Ctrl-C in a waiting thread cannot make `set` block.
    """

    __slots__ = ("_greenlets", "_lock", "is_set")

    def __init__(self) -> None:
        self.is_set = False
        self._greenlets: list[Callable[[], None]] = []  # a wake-up function for each waiting greenlet
        self._lock = _native_lock()
        self._lock.acquire()

    def set(self) -> None:
        if not self.is_set:
            self.is_set = True
            self._lock.release()
            for wake in self._greenlets.copy():
                wake()

    def wait(self, deadline: float | None) -> bool:
        """Wait for the flag, and return whether it was set before `deadline`."""
        if self.is_set:
            return True
        if (hub := green.current_hub()) is not None:
            self._wait_in(hub, float("inf") if deadline is None else deadline)
        elif self._lock.acquire(timeout=-1 if deadline is None else seconds_until(deadline)):
            self._lock.release()
        return self.is_set

    def _wait_in(self, hub: green.Hub, deadline: float) -> None:
        event = hub.event()
        wake = partial(hub.soon, event.set)
        try:
            self._greenlets.append(wake)
            while not self.is_set and clock_s() < deadline:
                event.wait(min(seconds_until(deadline), _GREEN_WAIT_S_MAX))
        finally:
            self._greenlets.remove(wake)


class ThreadNotifier:
    """Wakes all threads that wait for a change.

    A waiter takes the latch `next`, checks its condition, and then waits for that latch. So it misses no change that
    comes between the check and the wait.
    """

    def __init__(self) -> None:
        self.next = ThreadLatch()

    def notify(self) -> None:
        current, self.next = self.next, ThreadLatch()
        current.set()


class Mutex:
    """A lock that threads and greenlets may share."""

    def __init__(self) -> None:
        self._lock = _native_lock()
        self._released = ThreadNotifier()

    def try_acquire(self) -> bool:
        return self._lock.acquire(blocking=False)

    def acquire(self, deadline: float | None) -> bool:
        """Acquire the lock, and return whether that succeeded before `deadline`."""
        while True:
            released = self._released.next
            if self.try_acquire():
                return True
            if not released.wait(deadline):
                return False

    def release(self) -> None:
        self._lock.release()
        self._released.notify()


def in_thread(function: Callable[[], object]) -> threading.Thread | None:
    """Run user code in a thread or a greenlet that does not keep the program from exiting. Return the thread.

    If gevent or eventlet has patched threads, the code runs in a greenlet, and the result is None.
    """
    if (hub := hub_of_running_loop()) is not None:
        hub.soon(partial(hub.spawn, function))
    elif green.is_patched("_thread") and (hub := green.current_hub()) is not None:
        hub.spawn(function)
    else:
        return green.start_native_thread(function, "zkstore callback")
    return None
