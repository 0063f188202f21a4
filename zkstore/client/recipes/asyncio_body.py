"""A `Body` as asyncio's users expect it: it is cancelled once, as by `asyncio.timeout`, so its clean-up can await.

A lost session ends all locks of a task. So nested bodies share one interruption, which travels to the outermost of
those that are cancelled. Unlike asyncio's own cancellation, it waits for the end of an anyio shield: a partition must
not move on while `anyio.to_thread.run_sync` still works on it.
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
"""The bodies that each task is in, the outermost first."""


class AsyncioBody:
    """It may be left in another task than it was entered in."""

    def __init__(self) -> None:
        self._task: asyncio.Task[Any] | None = None  # while it is open
        self._cancels_before = 0  # the task's count at the block's start
        self._scopes_before: list[anyio.CancelScope] = []
        self._has_cancelled_task = False
        self._is_cancelled = False
        self._is_unwinding = False  # An error or a cancellation is on its way out, and clean-up may be running.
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
                raise asyncio.CancelledError from error  # The outer body might catch this block's error and go on.
            return False
        is_own = self._is_cancelled and task.cancelling() <= self._cancels_before
        return is_own and isinstance(error, asyncio.CancelledError)

    def cancel(self) -> None:
        if self._is_cancelled:
            return
        self._is_cancelled = True
        if self._task is not None and _is_current(self._task):
            # A task that cancels itself and leaves the block without an `await` would be hit outside of it.
            self._task.get_loop().call_soon(self._interrupt)
        else:
            self._interrupt()

    def note_error(self) -> None:
        """The first error does a cancellation's job. A second one shows that the body has caught it and goes on."""
        if (task := self._task) is None or not _is_current(task) or self._has_cancelled_task:
            return
        self._errors += 1
        for body in self._inwards(task):
            body._is_unwinding = self._errors == 1
        if self._errors > 1:
            self._is_cancelled = True
            task.get_loop().call_soon(self._interrupt)

    def _inwards(self, task: asyncio.Task[Any]) -> list[AsyncioBody]:
        bodies = _open[task]
        return bodies[bodies.index(self) :]

    def _interrupt(self, _: object = None) -> None:
        if (task := self._task) is None or self._is_unwinding or task.done():
            return
        if self._must_wait(task):
            # Look again after the task's next step.
            if (waiter := getattr(task, "_fut_waiter", None)) is None:
                task.get_loop().call_soon(self._interrupt)
            else:
                waiter.add_done_callback(self._interrupt)
            return
        bodies = self._inwards(task)
        if not any(body._is_unwinding for body in bodies):
            self._has_cancelled_task = task.cancel()
        for body in bodies:
            body._is_unwinding = True
            body._ends_outer |= body is not self

    def _must_wait(self, task: asyncio.Task[Any]) -> bool:
        """Whether anyio shields the task or is cancelling it. A scope would swallow both cancellations as its own."""
        for scope in _scopes_of(task):
            if scope.cancel_called:
                return True
            if scope.shield:
                return scope not in self._scopes_before
        return False


def _scopes_of(task: asyncio.Task[Any]) -> list[anyio.CancelScope]:
    """A task's anyio scopes, the innermost first. anyio has no public way to tell; without this one, none is seen."""
    states = getattr(sys.modules.get("anyio._backends._asyncio"), "_task_states", {})
    scopes, scope = [], getattr(states.get(task), "cancel_scope", None)
    while scope is not None:
        scopes.append(scope)
        scope = getattr(scope, "_parent_scope", None)
    return scopes


def _is_current(task: asyncio.Task[Any]) -> bool:
    return loops.running() == "asyncio" and asyncio.current_task() is task
