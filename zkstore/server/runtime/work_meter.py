"""Adds up the processor time that a request costs in worker threads.

The time that a request takes says little about its cost: it also grows while the process is frozen, waits for a silent
member, or serves others.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final


@dataclass(slots=True)
class Meter:
    """The processor time that has been counted so far."""

    work_s: float = 0.0


_METER: Final = ContextVar[Meter | None]("work meter", default=None)


@contextmanager
def measuring() -> Iterator[Meter]:
    """Yield a meter for the calls of `counted` in this block. trio hands it on to the block's tasks and threads."""
    meter = Meter()
    with _METER.set(meter):
        yield meter


def counted[*Arguments, T](work: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
    """Call `work`, and add its processor time to the current meter, if there is one."""
    begin_s = time.thread_time()
    try:
        return work(*arguments)
    finally:
        if (meter := _METER.get()) is not None:
            meter.work_s += time.thread_time() - begin_s
