"""The `Body` for asyncio. Like `asyncio.timeout`, it cancels the task once, so that clean-up code can await.

Code may swallow a cancellation, as Python 3.11's `wait_for` does if its work ends at the same moment. That cannot be
told from a slow clean-up, so a body that is still open after a grace period is cancelled again, until it ends.

A lost session ends all of a task's locks. Nested bodies therefore share one cancellation, which propagates to the
outermost cancelled body. Unlike asyncio's own cancellation, it waits for the end of an anyio shield, because a
partition must not be handed over while `anyio.to_thread.run_sync` still works on it.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Iterable
from types import TracebackType
from typing import Any, Final
from weakref import WeakKeyDictionary

import anyio

from zkstore.client import loops
from zkstore.errors import LockLostError

_open: Final[WeakKeyDictionary[asyncio.Task[Any], list[AsyncioBody]]] = WeakKeyDictionary()
"""The bodies that each task has entered, outermost first."""

_log = logging.getLogger(__name__)


class AsyncioBody:
    """A `Body` for asyncio. It may be exited by a different task than the one that entered it."""

    def __init__(self, name: str, grace_s: float) -> None:
        self.cancel_called = False
        self._name = name
        self._grace_s = grace_s
        self._task: asyncio.Task[Any] | None = None  # set while the block is open
        self._cancels_before = 0  # `task.cancelling()` when the block was entered
        self._scopes_before: list[anyio.CancelScope] = []
        self._cancels = 0
        self._timer: asyncio.TimerHandle | None = None
        self._awaited: set[asyncio.Task[Any]] = set()  # the tasks to which a cancellation was passed on
        self._is_unwinding = False  # An error or a cancellation is propagating, and clean-up may be running.
        self._ends_outer = False
        self._errors = 0

    def __enter__(self) -> None:
        self._task = task = asyncio.current_task()
        assert task is not None
        self._cancels_before = task.cancelling()
        self._scopes_before = _scopes_of(task)
        _open.setdefault(task, []).append(self)
        if self.cancel_called:
            task.get_loop().call_soon(self._interrupt)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None, /
    ) -> bool:
        task, self._task = self._task, None
        assert task is not None
        _open[task].remove(self)
        for _ in range(self._cancels):
            task.uncancel()
        if not _is_current(task):
            return False
        if self._ends_outer:
            if error is None or isinstance(error, LockLostError):
                # Otherwise the outer body might catch this block's error and continue.
                raise asyncio.CancelledError from error
            return False
        is_own = self.cancel_called and task.cancelling() <= self._cancels_before
        return is_own and isinstance(error, asyncio.CancelledError)

    def cancel(self) -> None:
        if self.cancel_called:
            return
        self.cancel_called = True
        if self._task is not None and _is_current(self._task):
            # Defer it: if the task leaves the block without an `await`, a direct cancel would hit it outside the block.
            self._task.get_loop().call_soon(self._interrupt)
        else:
            self._interrupt()

    def note_error(self) -> None:
        """Record a raised error. The first replaces the cancellation; a second shows that the body has caught it."""
        if (task := self._task) is None or not _is_current(task) or self._cancels:
            return
        self._errors += 1
        for body in self._self_and_nested(task):
            body._is_unwinding = self._errors == 1
        if self._errors > 1:
            self.cancel_called = True
            task.get_loop().call_soon(self._interrupt)

    def _self_and_nested(self, task: asyncio.Task[Any]) -> list[AsyncioBody]:
        bodies = _open[task]
        return bodies[bodies.index(self) :]

    def _interrupt(self, _: object = None) -> None:
        if (task := self._task) is None or task.done():
            return
        if self._timer is None:
            self._start_grace(task.get_loop())
        if self._is_unwinding:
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
            self._awaited |= _awaited_by(task)
            self._cancels += task.cancel()
            for body in _open[task]:
                if body._timer is not None:  # Otherwise another body could interrupt the clean-up that begins now.
                    body._start_grace(task.get_loop())
        for body in bodies:
            body._is_unwinding = True
            body._ends_outer |= body is not self

    def _start_grace(self, loop: asyncio.AbstractEventLoop) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = loop.call_later(self._grace_s, self._cancel_again)

    def _cancel_again(self) -> None:
        """Cancel the body and the tasks that it has waited for. A task group cancels its tasks only once."""
        task = None if self._task is None or self._task.done() else self._task
        self._awaited = _unfinished(self._awaited)
        if task is not None and not self._must_wait(task):
            self._awaited |= _awaited_by(task)
        if task is None and not self._awaited:
            return
        self._start_grace(asyncio.get_running_loop())
        if task is not None and not self._is_unwinding:
            return  # A cancellation is waiting for the end of a shield.
        if task is None or self._awaited or not self._must_wait(task):  # A shielded clean-up may take its time.
            _log.warning("%s had to stop, but still runs after %g s; cancelling it again", self._name, self._grace_s)
        for each in self._awaited:
            _cancel_after_shield(each)
        if task is not None:
            for body in self._self_and_nested(task):
                body._is_unwinding = False
            self._interrupt()

    def _must_wait(self, task: asyncio.Task[Any]) -> bool:
        """Return whether anyio is shielding or cancelling the task. Its scope would swallow both cancellations."""
        for scope in _scopes_of(task):
            if scope.cancel_called:
                return True
            if scope.shield:
                return scope not in self._scopes_before
        return False


def _awaited_by(task: asyncio.Task[Any]) -> set[asyncio.Task[Any]]:
    """Return the tasks that end with `task`: those of `await`, `gather`, `wait_for` and a `TaskGroup`, at any depth."""
    awaited = [getattr(task, "_fut_waiter", None)]
    coroutine: object = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        if frame.f_globals.get("__name__") in ("asyncio.tasks", "asyncio.taskgroups"):
            awaited += [frame.f_locals.get("fut"), *getattr(frame.f_locals.get("self"), "_tasks", ())]
        coroutine = getattr(coroutine, "cr_await", None)
    return _unfinished(awaited)


def _unfinished(futures: Iterable[object]) -> set[asyncio.Task[Any]]:
    found: set[asyncio.Task[Any]] = set()
    for each in futures:
        if not isinstance(each, asyncio.Task):
            found |= _unfinished(getattr(each, "_children", ()))
        elif not each.done() and each not in found:
            found |= {each} if _is_shielded(each) else {each, *_awaited_by(each)}
    return found


def _is_shielded(task: asyncio.Task[Any]) -> bool:
    return any(scope.shield for scope in _scopes_of(task))


def _cancel_after_shield(task: asyncio.Task[Any]) -> None:
    if not _is_shielded(task):
        task.cancel()
    elif (waiter := getattr(task, "_fut_waiter", None)) is not None:
        waiter.add_done_callback(lambda _: _cancel_after_shield(task))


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
