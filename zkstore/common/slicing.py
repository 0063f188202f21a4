"""Divides work on long lists into short steps.

A call into C, such as a sort, keeps the GIL until it returns. So even a worker thread can stall the server that way.
"""

from collections.abc import Callable, Iterable, Iterator
from heapq import merge
from itertools import islice
from typing import Any, Final

SLICE_ITEMS: Final = 512
"""The number of items in one step. At a microsecond or two per item, a step takes about a millisecond."""
_RUN_SIZE: Final = 4096  # `sorted_in_steps` sorts this many items at a time, and then merges the sorted runs.


def let_threads_run() -> None:
    """Let a waiting thread take the GIL.

    The empty body is enough: the interpreter offers the GIL whenever it enters a Python function. Compiled code never
    offers it, so a long compiled loop calls this function.
    """


def batches[T](items: Iterable[T], size: int = SLICE_ITEMS) -> Iterator[list[T]]:
    """Yield the items in lists of up to `size`."""
    rest = iter(items)
    while batch := list(islice(rest, size)):
        yield batch


def sorted_in_steps[T](items: Iterable[T], key: Callable[[T], Any] | None = None) -> list[T]:
    """Like `sorted`, but other threads get to run meanwhile."""
    runs: list[list[Any]] = []
    for run in batches(items, _RUN_SIZE):
        runs.append(run)
        runs[-1].sort(key=key)
    return runs[0] if len(runs) == 1 else list(merge(*runs, key=key))
