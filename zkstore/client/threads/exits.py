"""The ways in which a Python process ends in order. Not all of them run `atexit`."""

from __future__ import annotations

import atexit
import sys
import threading
from collections.abc import Callable
from functools import cache, partial

from zkstore.client.threads import green


def call_at_exit(function: Callable[[], None]) -> None:
    """Call `function` after the program's threads, and after the exit handlers that it registers from now on."""
    atexit.register(function)
    if not green.may_start_daemons():  # Python would wait for the client's thread before it runs `atexit`.
        threading._register_atexit(_after_other_threads, function)  # type: ignore[attr-defined]


@cache
def call_at_exit_of_worker(function: Callable[[], None], _pid: int) -> None:
    """The same in a worker of Celery's prefork pool or of multiprocessing; once for each process."""
    signals, billiard = sys.modules.get("celery.signals"), sys.modules.get("billiard.process")
    # Only in the worker, so that it comes after the handlers that the program has connected at import.
    if signals is not None and billiard is not None and billiard.current_process().name != "MainProcess":
        signals.worker_process_shutdown.connect(lambda **_: function(), weak=False)
    if (util := sys.modules.get("multiprocessing.util")) is None:
        return

    def register(_: object = None) -> None:
        util.Finalize(None, partial(_after_other_threads, function), exitpriority=-1000)  # after the program's own

    if sys.modules["multiprocessing.process"].parent_process() is not None:
        register()
    else:  # This may be a worker that still imports the program. It forgets its finalizers after that.
        util.register_after_fork(function, register)


def _after_other_threads(function: Callable[[], None]) -> None:
    """For an exit that comes before Python has waited for the program's threads, which may still use a client."""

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
