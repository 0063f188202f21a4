"""A recipe, and the actor that carries it out at one place.

A recipe's turn is written once, as a coroutine. With a blocking client nothing in it ever suspends, so a plain thread
can drive it. `done`, `entered` and `each` hide the difference between the two clients.
"""

from __future__ import annotations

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

from tools.crash.torture.evidence import BrokenPromise, Evidence, NoteFile

STOP: Final = "stop"
"""An order to stumble: the process pauses itself. Any other order is the seconds for which it blocks."""


@dataclass
class RecipeActor:
    """One task or thread of a worker.

    Attributes:
        client: the worker's, which all its actors share.
        place: the znode at and below which the actor works. It exists.
        seat: which of the place's actors this is, from 0.
        name: of the turn under way. No other turn has it.
        home: the run's directory.
    """

    client: Any
    place: str
    seat: int
    worker: int
    is_thread: bool
    random: Random
    journal: NoteFile
    home: Path
    name: str = ""

    def note(self, what: str, **facts: Any) -> None:
        """Write to the journal. The facts must fit into JSON."""
        self.journal.write(self.place, self.worker, self.name, what, facts)

    @property
    def is_ending(self) -> bool:
        """Whether the run has asked all actors to rest. A turn that waits for others' turns must look at this."""
        return rest_order(self.home).exists()

    async def sleep(self, for_s: float) -> None:
        """Wait, and let the worker's other actors go on."""
        if self.is_thread:
            time.sleep(for_s)
        else:
            await anyio.sleep(for_s)

    def cancelled_after(self, for_s: float) -> AbstractContextManager[object]:
        """Cancel the block after so long. A thread cannot be cancelled, and goes on."""
        return nullcontext() if self.is_thread else anyio.move_on_after(for_s)

    def stumble(self) -> None:
        """Call this where standing still does most harm. The actor blocks or pauses here if a fault has ordered it."""
        path = stumble_order(self.home, self.worker)
        try:
            order = path.read_text()
            path.unlink()
        except FileNotFoundError:
            return
        if order == STOP:
            # Sent to the process, it would go to the main thread, and this one could still make its write.
            signal.raise_signal(signal.SIGSTOP)
        else:
            time.sleep(float(order))


def stumble_order(home: Path, worker: int) -> Path:
    """The file that tells a worker to stumble."""
    return home / f"worker-{worker}.stumble"


def rest_order(home: Path) -> Path:
    """The file that tells all actors to begin no more turns."""
    return home / "rest"


class Recipe(ABC):
    """What actors do at a place, and what must be true of it afterwards. Each actor has an instance of its own.

    Attributes:
        seats: how many workers have an actor at each of its places.
        may_be_broken: a fault may delete an ephemeral znode of the place, as an operator would.
    """

    seats = 3
    may_be_broken = False

    @abstractmethod
    async def turn(self, actor: RecipeActor) -> bool:
        """Use the recipe once, and say whether that was completed.

        A ClientError ends the turn and is counted. Any other exception is a violation.
        """

    @abstractmethod
    def check(self, evidence: Evidence) -> Iterator[BrokenPromise]:
        """The promises that were broken at one place."""

    def figures(self, evidence: Evidence) -> dict[str, int]:
        """Counts for the report, which adds them up over all places."""
        return {}


async def done(call: Any) -> Any:
    """The result of a call to either client."""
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
    """Go through an iterator of either client."""
    return aiter(items) if hasattr(items, "__aiter__") else _Blocking(iter(items))


class _Blocking(AsyncIterator[Any]):
    """It is no generator, since a thread has no loop that would close one."""

    def __init__(self, items: Iterator[Any]) -> None:
        self._items = items

    async def __anext__(self) -> Any:
        for item in self._items:
            return item
        raise StopAsyncIteration
