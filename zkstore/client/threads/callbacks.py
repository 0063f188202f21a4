"""Runs the user's callbacks outside the client's loop, one at a time and in order."""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections import deque
from collections.abc import Callable

from zkstore.client.threads import green
from zkstore.client.threads.waiting import Mutex, in_thread

STUCK_S = 2.0
"""A callback that keeps others waiting for this long is logged. It may be waiting for one of them."""

log = logging.getLogger("zkstore.client")


class CallbackQueue:
    """Calls functions in the order in which they were added. Its thread lives only while calls are pending."""

    def __init__(self) -> None:
        self._pending: deque[tuple[object, Callable[[], object]]] = deque()
        self._calling = Mutex()
        self._running: tuple[object, Callable[[], object]] | None = None
        self._is_watched = False

    def add(self, callback: object, call: Callable[[], object]) -> None:
        """Schedule `call`, which passes the user's `callback` to `call_back`."""
        self._pending.append((callback, call))
        self._start()
        if not self._is_watched and asyncio._get_running_loop() is not None:
            self._check_progress(None, None)

    def _start(self) -> None:
        if self._pending and self._calling.try_acquire():
            try:
                in_thread(self._call_all)
            except RuntimeError:
                self._calling.release()
                log.exception("no thread could be started for the callbacks; the next event tries again")

    def _call_all(self) -> None:
        try:
            while self._pending:
                self._running = self._pending.popleft()
                self._running[1]()
        finally:  # A program may catch its Ctrl-C and go on.
            self._running = None
            self._calling.release()
            self._start()

    def _check_progress(self, earlier: object, logged: object) -> None:
        running, self._is_watched = self._running, bool(self._pending)
        if not self._is_watched:
            return
        if running is not None and running is earlier and running is not logged:
            logged = running
            log.warning(
                "the callback %r has kept others waiting for over %g s; callbacks run one at a time, so start a"
                " thread for work that waits",
                running[0],
                STUCK_S,
            )
        asyncio.get_running_loop().call_later(STUCK_S, self._check_progress, running, logged)


def check_callback(given: object) -> None:
    """Raise TypeError unless `given` is a plain function. Nothing would await an async one."""
    if not callable(given) or inspect.iscoroutinefunction(given):
        raise TypeError(f"give a plain function, without calling it; not {given!r}")


def call_back(callback: Callable[..., object], *arguments: object) -> None:
    """Call the user's function, and log its error, since no caller is there to catch it."""
    try:
        callback(*arguments)
    except BaseException as error:
        # Greenlets share the main thread, so signal handlers raise these in whichever one runs. The hub passes them on.
        if isinstance(error, KeyboardInterrupt | SystemExit) and green.is_patched("_thread"):
            raise
        log.exception("the callback %r failed", callback)
