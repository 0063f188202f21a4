"""Closes the sessions of the client's threads when the process exits, so that others need not wait for them to expire.

That also works in worker processes that skip the `atexit` handlers.
"""

import atexit
import os
import sys
import threading
from collections.abc import Callable
from functools import cache, partial
from typing import Final, Protocol

from zkstore.client.background import green
from zkstore.client.session.frames import CLOSE_S_MAX
from zkstore.common.system import clock_s

CLEAN_UP_S_MAX: Final = CLOSE_S_MAX + 1
"""How long a thread that gives up, or a program that exits, waits for a client's thread to clean up."""


class SessionThread(Protocol):
    """A thread that keeps a session alive."""

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a forked child, and the thread stayed in the parent."""

    def close_at_exit(self) -> None:
        """Begin to close the session. Keep no claim: only daemon threads are left, which end with the process."""

    def join(self, deadline_s: float) -> None:
        """Wait for the thread to end, at most until that `clock_s` time."""


_running: Final[set[SessionThread]] = set()
"""A forked child keeps its parent's threads in this set forever.

If their tasks were garbage-collected, the tasks' clean-up code would act on the parent's socket.
"""


def add(thread: SessionThread) -> None:
    """Close the thread's session when this process exits."""
    _call_at_exit_of_worker(_close_all, os.getpid())
    _running.add(thread)


def discard(thread: SessionThread) -> None:
    _running.discard(thread)


def _close_all() -> None:
    deadline_s = clock_s() + CLEAN_UP_S_MAX
    threads = [thread for thread in _running.copy() if not thread.is_inherited]
    for thread in threads:
        thread.close_at_exit()
    for thread in threads:
        thread.join(deadline_s)


def _call_at_exit(function: Callable[[], None]) -> None:
    """Call `function` at exit, after the program's threads and after any exit handlers that are registered later."""
    atexit.register(function)
    if not green.may_start_daemons():  # Python would wait for the client's thread before it runs `atexit`.
        threading._register_atexit(_after_other_threads, function)  # type: ignore[attr-defined]


@cache
def _call_at_exit_of_worker(function: Callable[[], None], _pid: int) -> None:
    """Like `_call_at_exit`, for a worker of Celery's prefork pool or of multiprocessing. Call it in the worker.

    `_pid` is only a key for the cache, so that each process registers once.
    """
    signals = sys.modules.get("celery.signals")
    billiard = sys.modules.get("billiard.process")
    # Connect only in the worker, so that this runs after the handlers that the program connected at import.
    if signals is not None and billiard is not None and billiard.current_process().name != "MainProcess":
        signals.worker_process_shutdown.connect(lambda **_: function(), weak=False)
    if (util := sys.modules.get("multiprocessing.util")) is None:
        return

    def register(_: object = None) -> None:
        # The low priority makes it run after the program's own finalizers.
        util.Finalize(None, partial(_after_other_threads, function), exitpriority=-1000)

    if sys.modules["multiprocessing.process"].parent_process() is not None:
        register()
    else:
        # This may be a worker that is still importing the program. After the import, multiprocessing clears the
        # worker's finalizers and then runs the after-fork hooks, so register in such a hook.
        util.register_after_fork(function, register)


def _after_other_threads(function: Callable[[], None]) -> None:
    """Call `function` once the program's non-daemon threads have ended, because they may still use a client."""

    def others() -> list[threading.Thread]:
        ours = threading.main_thread(), threading.current_thread()
        awaited = (each for each in threading.enumerate() if not each.daemon and each.is_alive() and each not in ours)
        return [each for each in awaited if not each.name.startswith("zkstore ")]

    def call_last() -> None:
        while threads := others():
            threads[0].join()
        function()

    if others():
        threading.Thread(target=call_last, name="zkstore exit").start()
    else:
        function()


_call_at_exit(_close_all)
