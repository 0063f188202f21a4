"""Runs the user's callbacks outside the client's loop, one at a time and in order."""

import asyncio
import inspect
import logging
from collections import deque
from collections.abc import Callable
from threading import Thread
from typing import NamedTuple

from zkstore.client.background import green
from zkstore.client.threads.waiting import Mutex, ThreadNotifier, in_thread, seconds_until
from zkstore.common.system import clock_s

STUCK_S = 2.0
"""Warn when a callback has been queued this long. The running callback may be waiting for it, which is a deadlock."""

log = logging.getLogger("zkstore.client")


class _Call(NamedTuple):
    callback: object
    run: Callable[[], object]
    added_s: float


class CallbackQueue:
    """Calls functions one at a time, in one thread that lives until `close`, so that thread-local state lasts.

    A feed is one source of calls, such as an iterator over a mirror's changes.
    Each feed's calls keep their order, and the feeds take turns, so that one feed's backlog does not delay the others.
    All watches count as a single feed, because ZooKeeper promises the order of their events.
    """

    def __init__(self) -> None:
        self._arrived: deque[tuple[object, _Call]] = deque()  # Any thread appends to it.
        self._feeds: dict[object, deque[_Call]] = {}  # in the order of their turns
        self._served: set[int] = set()  # the ids of the callbacks that have begun since the last check
        self._thread: Thread | None = None
        self._change = ThreadNotifier()
        self._has_thread = Mutex()
        self._running: _Call | None = None
        self._is_check_scheduled = False
        self._is_closed = False

    def add(self, callback: object, call: Callable[[], object], feed: object = None) -> None:
        """Schedule `call`, which runs the user's `callback` with its arguments and logs its errors.

        `callback` itself only serves to detect and name a callback that is kept waiting.
        """
        self._arrived.append((feed, _Call(callback, call, clock_s())))
        self._change.notify()
        self._start()
        if not self._is_check_scheduled and asyncio._get_running_loop() is not None:
            self._is_check_scheduled = True
            asyncio.get_running_loop().call_later(STUCK_S, self._check_progress, False)

    def close(self) -> None:
        """Let the thread end once no call is left."""
        self._is_closed = True
        self._change.notify()

    def join_if_idle(self, deadline: float) -> None:
        """After `close`, wait for the thread to end, unless that means waiting for a callback."""
        if self._thread is not None and not (self._arrived or self._feeds):
            self._thread.join(seconds_until(deadline))

    def _start(self) -> None:
        if (self._arrived or self._feeds) and self._has_thread.try_acquire():
            try:
                self._thread = in_thread(self._call_all)
            except RuntimeError:
                self._has_thread.release()
                log.exception("no thread could be started for the callbacks; the next event tries again")

    def _call_all(self) -> None:
        try:
            while True:
                change = self._change.next
                is_closed = self._is_closed  # Read it first, so that no call that arrived before the close is missed.
                self._sort_arrivals()
                if self._feeds:
                    self._take_turn()
                elif is_closed:
                    return
                else:
                    change.wait(None)
        finally:  # Calls may be left, for example after a Ctrl-C that the program catches. Start a new thread then.
            self._has_thread.release()
            self._start()

    def _sort_arrivals(self) -> None:
        while self._arrived:
            feed, call = self._arrived.popleft()
            self._feeds.setdefault(feed, deque()).append(call)

    def _take_turn(self) -> None:
        feed, calls = next(iter(self._feeds.items()))
        self._running = calls.popleft()
        self._served.add(id(self._running.callback))
        try:
            self._running.run()
        finally:
            self._running = None  # An idle thread must not keep a dropped client alive.
            self._sort_arrivals()
            del self._feeds[feed]
            if calls:
                self._feeds[feed] = calls

    def _check_progress(self, has_warned: bool) -> None:
        """In the client's loop: warn once if a waiting callback has had no turn since the last check."""
        served, self._served = self._served, set()
        # Copy each collection in one step, because the queue's thread changes them meanwhile.
        waiting = [call for _, call in self._arrived.copy()]
        waiting += [call for calls in self._feeds.copy().values() for call in calls.copy()]
        running = self._running
        self._is_check_scheduled = bool(waiting or running)
        due_s = clock_s() - STUCK_S
        late = [call for call in waiting if call.added_s <= due_s and id(call.callback) not in served]
        if late and running is not None and not has_warned:
            has_warned = True
            log.warning(
                "the callback %r has kept others waiting, such as %r for over %g s; callbacks run one at a time, so"
                " start a thread for slow work",
                running.callback,
                late[0].callback,
                STUCK_S,
            )
        if self._is_check_scheduled:
            asyncio.get_running_loop().call_later(STUCK_S, self._check_progress, has_warned and bool(late))


def check_callback(given: object) -> None:
    """Raise TypeError unless `given` is a plain function. Nothing would await an async one."""
    if not callable(given) or inspect.iscoroutinefunction(given):
        raise TypeError(f"give a plain function, without calling it; not {given!r}")


def call_back(callback: Callable[..., object], *arguments: object) -> None:
    """Call the user's function, and log its error, since no caller is there to catch it."""
    try:
        callback(*arguments)
    except BaseException as error:
        # Under gevent or eventlet, a signal handler raises these two exceptions in whichever greenlet is running.
        # Re-raise them, so that the library's event loop passes them on to the main greenlet.
        if isinstance(error, KeyboardInterrupt | SystemExit) and green.is_patched("_thread"):
            raise
        log.exception("the callback %r failed", callback)
