"""Runs a Python program as `python PROGRAM` would, and then prints what the program's own output does not show.

    python program_probe.py behaviour PROGRAM    the exceptions that it never saw, and its threads
    python program_probe.py cpu PROGRAM          its CPU time in seconds

The two are separate runs, because tracing threads costs CPU time. This script runs with any release of zkstore on the
path, so it imports nothing from `tools`.
"""

import importlib
import logging
import runpy
import sys
import threading
import time
from collections import defaultdict
from types import FrameType
from typing import Final

_THREAD_END_S: Final = 15
"""How long a thread may outlive the program."""

_LIBRARIES: Final = ("asyncio", "trio", "pydantic.main", "zkstore.client", "zkstore.testing.servers")


class _BackgroundErrors(logging.Filter):
    """Collects the types of exceptions that are only logged, or that end a thread or a finaliser."""

    def __init__(self) -> None:
        super().__init__()
        self.names: set[str] = set()

    def filter(self, record: logging.LogRecord) -> bool:
        if record.exc_info:
            _, error, _ = record.exc_info
            self.names.add(type(error).__name__)
        return True

    def note(self, failure: threading.ExceptHookArgs | sys.UnraisableHookArgs) -> None:
        self.names.add(failure.exc_type.__name__)


def _report_behaviour(program: str) -> None:
    threads_by_function: defaultdict[str, set[threading.Thread]] = defaultdict(set)

    def note_call(frame: FrameType, _event: str, _argument: object) -> None:
        if frame.f_code.co_filename == program:
            threads_by_function[frame.f_code.co_name].add(threading.current_thread())

    errors = _BackgroundErrors()
    assert logging.lastResort is not None
    logging.lastResort.addFilter(errors)
    threading.excepthook = errors.note
    sys.unraisablehook = errors.note
    threading.settrace(note_call)  # This applies to new threads, and not to the main one.

    # The program's variables stay alive, so that only closing a client can have ended its threads.
    variables = runpy.run_path(program, run_name="__main__")
    threads_left = _threads_left()
    del variables

    places = []
    for function, threads in sorted(threads_by_function.items()):
        count = "one" if len(threads) == 1 else "several"  # How many threads a pool uses depends on timing.
        places.append(f"{function} in {count}")
    print("background threads:", ", ".join(places) or "none")
    print("threads left:", threads_left)
    print("background errors:", sorted(errors.names))


def _threads_left() -> int:
    """Count the threads that do not end after the program, apart from trio's pool of idle workers."""
    threads = [
        thread
        for thread in threading.enumerate()
        if thread is not threading.main_thread() and not thread.name.startswith("Trio thread")
    ]
    deadline = time.monotonic() + _THREAD_END_S
    for thread in threads:
        thread.join(deadline - time.monotonic())
    return sum(thread.is_alive() for thread in threads)


def _report_cpu(program: str) -> None:
    for library in _LIBRARIES:  # Importing them takes longer than most programs run.
        importlib.import_module(library)
    began = time.process_time()
    runpy.run_path(program, run_name="__main__")
    print(time.process_time() - began)


if __name__ == "__main__":
    _, report, path = sys.argv
    {"behaviour": _report_behaviour, "cpu": _report_cpu}[report](path)
