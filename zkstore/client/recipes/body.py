"""The user's code within a block that a recipe may have to cancel, in the way that its event loop's users expect."""

from __future__ import annotations

from types import TracebackType
from typing import Protocol

import anyio

from zkstore.client import loops


class Body(Protocol):
    """A `with` block that swallows the cancellation which its own `cancel` causes."""

    def __enter__(self) -> object: ...

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None, /
    ) -> bool | None: ...

    def cancel(self) -> None:
        """Cancel the block: now, or as soon as it is entered. After its end nothing happens."""

    def note_error(self) -> None:
        """The caller is about to raise the error that the cancellation stands for. Any thread may call it."""


class _ScopeBody:
    """As trio's users expect: every later `await` in the block is cancelled too, unless it is shielded."""

    def __init__(self) -> None:
        self._scope = anyio.CancelScope()

    def __enter__(self) -> object:
        return self._scope.__enter__()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None, /
    ) -> bool | None:
        return self._scope.__exit__(kind, error, traceback)

    def cancel(self) -> None:
        self._scope.cancel()

    def note_error(self) -> None:
        pass


def new_body() -> Body:
    """A body for the running loop."""
    if loops.running() != "asyncio":
        return _ScopeBody()
    from zkstore.client.recipes.asyncio_body import AsyncioBody  # A program under trio does not load asyncio.

    return AsyncioBody()
