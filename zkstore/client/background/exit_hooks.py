"""Runs a function when the process exits normally, even in worker processes that skip the `atexit` handlers."""

import atexit
import sys
import threading
from collections.abc import Callable
from functools import cache, partial

from zkstore.client.background import green


def call_at_exit(function: Callable[[], None]) -> None:
    """Call `function` at exit, after the program's threads and after any exit handlers that are registered later."""
    atexit.register(function)
    if not green.may_start_daemons():  # Python would wait for the client's thread before it runs `atexit`.
        threading._register_atexit(_after_other_threads, function)  # type: ignore[attr-defined]


@cache
def call_at_exit_of_worker(function: Callable[[], None], _pid: int) -> None:
    """Like `call_at_exit`, for a worker of Celery's prefork pool or of multiprocessing. Call it in the worker.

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
