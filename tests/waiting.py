"""Waits for a condition that another thread, task or process fulfils, with one deadline for all tests."""

import inspect
import time
from collections.abc import Callable
from typing import Final

import anyio

DEADLINE_S: Final = 120.0
"""Only a test that fails waits this long, so it can be generous enough for the busiest machine."""

DEADLINE_MS: Final = int(DEADLINE_S * 1000)

_POLL_S: Final = 0.005
_POLL_MAX_S: Final = 0.1  # A long wait polls rarely, to leave the CPU to the work that it waits for.


def _pause_s(waited_s: float, condition: Callable[[], object], complaint: str | Callable[[], object]) -> float:
    """Return how long to sleep before the next poll. Fail the test once the deadline has passed."""
    if waited_s >= DEADLINE_S:
        said = complaint if isinstance(complaint, str) else complaint()
        raise AssertionError(f"after {DEADLINE_S:.0f} s: {said or f'{condition} is still false'}")
    return min(max(_POLL_S, waited_s / 20), _POLL_MAX_S)


def wait_until[T](condition: Callable[[], T], complaint: str | Callable[[], object] = "") -> T:
    """Return the first true value of `condition`. A failure says `complaint`, or what that returns."""
    began_s = time.monotonic()
    while not (value := condition()):
        time.sleep(_pause_s(time.monotonic() - began_s, condition, complaint))
    return value


async def until(condition: Callable[[], object], complaint: str | Callable[[], object] = "") -> None:
    """`wait_until` under asyncio or trio, by the loop's clock. The condition may be async."""
    began_s = anyio.current_time()
    while not (await value if inspect.isawaitable(value := condition()) else value):
        await anyio.sleep(_pause_s(anyio.current_time() - began_s, condition, complaint))
