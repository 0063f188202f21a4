"""The base class of recipe tests, and the actor that runs one at a place.

A recipe's turn is written once, as a coroutine. With a blocking client it never suspends, so a plain thread can drive
it. `done`, `entered` and `each` hide the difference between the two clients.
"""

import inspect
import signal
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Final

import anyio

from tools.crash.torture.evidence import Evidence, Journal, Violation

STOP: Final = "stop"
"""A stall request that makes the process pause itself. Any other request is a number of seconds to block."""


@dataclass
class RecipeActor:
    """One task or thread of a worker.

    Attributes:
        client: the worker's client, which all its actors share.
        place: the existing znode at and below which the actor works.
        seat: the actor's index among those of its place, from 0.
        name: the unique name of the current turn.
        home: the run's directory.
    """

    client: Any
    place: str
    seat: int
    worker: int
    is_thread: bool
    random: Random
    journal: Journal
    home: Path
    name: str = ""

    def note(self, what: str, **facts: Any) -> None:
        """Write an entry to the journal. The facts must be JSON-serialisable."""
        self.journal.write(self.place, self.worker, self.name, what, facts)

    @property
    def is_ending(self) -> bool:
        """Whether the run has asked all actors to stop. A turn that waits for other turns must check this."""
        return stop_file(self.home).exists()

    async def sleep(self, for_s: float) -> None:
        """Sleep without blocking the worker's other actors."""
        if self.is_thread:
            time.sleep(for_s)
        else:
            await anyio.sleep(for_s)

    def cancelled_after(self, for_s: float) -> AbstractContextManager[object]:
        """Cancel the block after `for_s`. In a thread, which cannot be cancelled, do nothing."""
        return nullcontext() if self.is_thread else anyio.move_on_after(for_s)

    def stall(self) -> None:
        """Block or pause here if a fault has requested it. Call this where a stall does the most harm."""
        path = stall_file(self.home, self.worker)
        try:
            order = path.read_text()
            path.unlink()
        except FileNotFoundError:
            return
        if order == STOP:
            # A signal sent to the process would go to the main thread, and this thread could still make its write.
            signal.raise_signal(signal.SIGSTOP)
        else:
            time.sleep(float(order))


def stall_file(home: Path, worker: int) -> Path:
    """Return the file that asks a worker to stall."""
    return home / f"worker-{worker}.stall"


def stop_file(home: Path) -> Path:
    """Return the file that asks all actors to start no more turns."""
    return home / "rest"


class Recipe(ABC):
    """The test of one recipe: what actors do at a place, and what must hold afterwards. Each actor has its own
    instance.

    Attributes:
        seats: the number of actors at each place, each in a different worker.
        may_be_broken: a fault may delete one of the place's ephemeral znodes, as an operator might.
    """

    seats = 3
    may_be_broken = False

    @abstractmethod
    async def turn(self, actor: RecipeActor) -> bool:
        """Use the recipe once, and return whether that completed.

        A ClientError ends the turn and is counted. Any other exception is a violation.
        """

    @abstractmethod
    def check(self, evidence: Evidence) -> Iterator[Violation]:
        """Yield the violations at one place."""

    def stats(self, evidence: Evidence) -> dict[str, int]:
        """Return counts for the report, which sums them over all places."""
        return {}


async def done(call: Any) -> Any:
    """Return the result of a call to either client."""
    return await call if inspect.isawaitable(call) else call


@asynccontextmanager
async def entered(manager: Any) -> AsyncIterator[Any]:
    """Enter a context manager of either client."""
    if hasattr(manager, "__aenter__"):
        async with manager as value:
            yield value
    else:
        with manager as value:
            yield value


def each(items: Any) -> AsyncIterator[Any]:
    """Iterate over an iterator of either client."""
    return aiter(items) if hasattr(items, "__aiter__") else _Blocking(iter(items))


class _Blocking(AsyncIterator[Any]):
    """Adapts a blocking iterator. It is not an async generator, because a thread has no event loop to close one."""

    def __init__(self, items: Iterator[Any]) -> None:
        self._items = items

    async def __anext__(self) -> Any:
        for item in self._items:
            return item
        raise StopAsyncIteration
