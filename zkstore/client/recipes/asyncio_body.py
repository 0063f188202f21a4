"""The `Body` for asyncio. Like `asyncio.timeout`, it cancels the task only once, so that clean-up code can await.

A lost session ends all of a task's locks. Nested bodies therefore share one cancellation, which propagates to the
outermost cancelled body. Unlike asyncio's own cancellation, it waits for the end of an anyio shield, because a
partition must not be handed over while `anyio.to_thread.run_sync` still works on it.
"""

from __future__ import annotations

import asyncio
import sys
from types import TracebackType
from typing import Any, Final
from weakref import WeakKeyDictionary

import anyio

from zkstore.client import loops
from zkstore.errors import LockLostError

_open: Final[WeakKeyDictionary[asyncio.Task[Any], list[AsyncioBody]]] = WeakKeyDictionary()
"""The bodies that each task has entered, outermost first."""


class AsyncioBody:
    """A `Body` for asyncio. It may be exited by a different task than the one that entered it."""

    def __init__(self) -> None:
        self._task: asyncio.Task[Any] | None = None  # set while the block is open
        self._cancels_before = 0  # `task.cancelling()` when the block was entered
        self._scopes_before: list[anyio.CancelScope] = []
        self._has_cancelled_task = False
        self._is_cancelled = False
        self._is_unwinding = False  # An error or a cancellation is propagating, and clean-up may be running.
        self._ends_outer = False
        self._errors = 0

    def __enter__(self) -> None:
        self._task = task = asyncio.current_task()
        assert task is not None
        self._cancels_before = task.cancelling()
        self._scopes_before = _scopes_of(task)
        _open.setdefault(task, []).append(self)
        if self._is_cancelled:
            task.get_loop().call_soon(self._interrupt)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None, /
    ) -> bool:
        task, self._task = self._task, None
        assert task is not None
        _open[task].remove(self)
        if self._has_cancelled_task:
            task.uncancel()
        if not _is_current(task):
            return False
        if self._ends_outer:
            if error is None or isinstance(error, LockLostError):
                # Otherwise the outer body might catch this block's error and continue.
                raise asyncio.CancelledError from error
            return False
        is_own = self._is_cancelled and task.cancelling() <= self._cancels_before
        return is_own and isinstance(error, asyncio.CancelledError)

    def cancel(self) -> None:
        if self._is_cancelled:
            return
        self._is_cancelled = True
        if self._task is not None and _is_current(self._task):
            # Defer it: if the task leaves the block without an `await`, a direct cancel would hit it outside the block.
            self._task.get_loop().call_soon(self._interrupt)
        else:
            self._interrupt()

    def note_error(self) -> None:
        """Record a raised error. The first replaces the cancellation; a second shows that the body has caught it."""
        if (task := self._task) is None or not _is_current(task) or self._has_cancelled_task:
            return
        self._errors += 1
        for body in self._self_and_nested(task):
            body._is_unwinding = self._errors == 1
        if self._errors > 1:
            self._is_cancelled = True
            task.get_loop().call_soon(self._interrupt)

    def _self_and_nested(self, task: asyncio.Task[Any]) -> list[AsyncioBody]:
        bodies = _open[task]
        return bodies[bodies.index(self) :]

    def _interrupt(self, _: object = None) -> None:
        if (task := self._task) is None or self._is_unwinding or task.done():
            return
        if self._must_wait(task):
            # Check again after the task's next step.
            if (waiter := getattr(task, "_fut_waiter", None)) is None:
                task.get_loop().call_soon(self._interrupt)
            else:
                waiter.add_done_callback(self._interrupt)
            return
        bodies = self._self_and_nested(task)
        if not any(body._is_unwinding for body in bodies):
            self._has_cancelled_task = task.cancel()
        for body in bodies:
            body._is_unwinding = True
            body._ends_outer |= body is not self

    def _must_wait(self, task: asyncio.Task[Any]) -> bool:
        """Return whether anyio is shielding or cancelling the task. Its scope would swallow both cancellations."""
        for scope in _scopes_of(task):
            if scope.cancel_called:
                return True
            if scope.shield:
                return scope not in self._scopes_before
        return False


def _scopes_of(task: asyncio.Task[Any]) -> list[anyio.CancelScope]:
    """Return a task's anyio cancel scopes, innermost first. This needs anyio's internals, and is empty without them."""
    states = getattr(sys.modules.get("anyio._backends._asyncio"), "_task_states", {})
    scopes, scope = [], getattr(states.get(task), "cancel_scope", None)
    while scope is not None:
        scopes.append(scope)
        scope = getattr(scope, "_parent_scope", None)
    return scopes


def _is_current(task: asyncio.Task[Any]) -> bool:
    return loops.running() == "asyncio" and asyncio.current_task() is task
