"""The background thread that runs a blocking client's event loop, and how other threads submit work to it."""

import asyncio
import logging
import os
import sys
import threading
import weakref
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import Context
from functools import partial
from types import TracebackType
from typing import Any, Final, Protocol

import anyio

from zkstore.client.background import exit_hooks, green
from zkstore.client.background.exit_hooks import CLEAN_UP_S_MAX
from zkstore.client.background.private_loop import PrivateLoop
from zkstore.client.client import Client
from zkstore.client.threads.callbacks import CallbackQueue
from zkstore.client.threads.waiting import ThreadLatch, deadline_in, seconds_until
from zkstore.client.watch_table import EventReceiver
from zkstore.common.system import clock_s
from zkstore.errors import LockLostError, SessionLostError
from zkstore.model.integers import hex_text

_LOCAL_CALL_S_MIN: Final = 1.0
"""The minimum time that the loop gets for a call that needs no server, even if the caller's time limit has passed."""

_GRACE_S: Final = 0.1
"""How long a thread whose time limit has passed still waits for the loop to cancel its attempt."""

_CLOSED: Final = "the client is closed"


log = logging.getLogger("zkstore.client")


def _clean_up_deadline() -> float:
    """Return when to stop waiting for a clean-up. A `time_limit` shortens the wait, but not below `_GRACE_S`."""
    return max(deadline_in(CLEAN_UP_S_MAX * 1000) or 0.0, clock_s() + _GRACE_S)


class ParentsLockError(LockLostError, RuntimeError):
    """A forked child has used a lock that its parent holds."""

    def __init__(self, message: str = "") -> None:
        super().__init__(message or "this lock was taken before a fork, so the parent process holds it, not this one")


class LoopJob[T]:
    """An async function that runs as a task of the loop, and its result."""

    __slots__ = ("_error", "_function", "_latches", "_traceback", "_value", "done", "task")

    def __init__(self, function: Callable[[], Awaitable[T]], *latches: ThreadLatch) -> None:
        """`function` normally sets the `latches`. If the job is rejected, `reject` sets them, to wake their waiters."""
        self._function = function
        self._latches = latches
        self._error: BaseException | None = None
        self._traceback: TracebackType | None = None
        self._value: T
        self.done = ThreadLatch()
        self.task: asyncio.Task[None] | None = None

    async def run(self, loop: LoopThread) -> None:
        try:
            self._value = await self._function()
        except asyncio.CancelledError:
            self.reject(loop.end)
        except BaseException as error:  # noqa: BLE001 - `result` raises it in the thread that asked.
            self._error, self._traceback = error, error.__traceback__
        self.done.set()

    def reject(self, why: str) -> None:
        self._error = SessionLostError(why)
        for latch in (self.done, *self._latches):
            latch.set()

    def result(self) -> T:
        if self._error is not None:
            raise self._error.with_traceback(self._traceback)  # Otherwise the traceback would grow with each call.
        return self._value


class Worker(Protocol):
    """Runs the user's code in threads, which has to end before the session does."""

    def stop(self) -> None: ...

    def join(self) -> None:
        """After `stop`, wait for that code, but only for a limited time."""


class KeepAlive:
    """A token held by everything that may still need a client. The client closes once the token is collected."""


class LoopThread:
    """An asyncio loop in a daemon thread. It runs no user code, so it pings however busy the program is.

    Attributes:
        end: the error message for calls that are made after the thread has ended.
        watches: the watches to fail if the thread dies.
        followers: the callbacks of `on_each` that still receive items.
        workers: what `close` stops and awaits before it ends the session.
        callbacks: runs the callbacks of watches and changes.
        state_callbacks: runs the callbacks of `states`. They have a queue of their own, because another callback may
            be waiting for a connection.
        opened_at_s: the `clock_s` time at which the client began to connect.
    """

    def __init__(self, client: Client) -> None:
        self.client = client
        self.end = _CLOSED
        self.watches: weakref.WeakSet[EventReceiver] = weakref.WeakSet()
        self.followers: list[Callable[..., object]] = []
        self.workers: set[Worker] = set()
        self.callbacks = CallbackQueue()
        self.state_callbacks = CallbackQueue()
        self.opened_at_s = 0.0
        self._pid = 0  # set while the thread runs
        self._loop: PrivateLoop | None = None
        self._thread: threading.Thread | None = None
        self._waiting: deque[LoopJob[Any]] = deque()
        self._jobs: set[LoopJob[Any]] = set()
        self._is_woken = False
        self._is_ended = False
        self._gone = ThreadLatch()
        self._root: OpenBlock[Any] | None = None  # the client's own `async with` block
        self._reference: Callable[[], KeepAlive | None] = lambda: None

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a forked child, and the loop's thread stayed in the parent.

        This compares pids, because some programs, such as uWSGI, fork without running Python's at-fork hooks.
        """
        return self._pid != 0 and self._pid != os.getpid()

    @property
    def is_own_thread(self) -> bool:
        return self._loop is not None and asyncio._get_running_loop() is self._loop

    @property
    def is_closing(self) -> bool:
        return self._root is not None and self._root.is_leaving

    def reference(self) -> KeepAlive:
        """Return the token that keeps the client open for as long as anything refers to the token."""
        if (reference := self._reference()) is None:
            reference = KeepAlive()
            self._reference = weakref.ref(reference, lambda _: self.soon(self._close_dropped))
        return reference

    # --- lifecycle --------------------------------------------------------------------------------

    def open(self, manager: AbstractAsyncContextManager[Any], deadline: float | None) -> None:
        """Start the thread and enter `manager` in it. The thread ends when that block does."""
        if self._root is not None:
            raise RuntimeError("this client was opened before; call connect_blocking() again for a new session")
        self._root = OpenBlock(self, manager, keeps_client=False)
        self._loop = PrivateLoop()
        self._pid = os.getpid()
        self.opened_at_s = clock_s()
        exit_hooks.add(self)
        try:
            self._thread = green.start_native_thread(self._run, "zkstore client")
        except RuntimeError:
            self._loop.close()
            self._finish()
            raise
        try:
            self._root.enter(deadline)
        except BaseException:
            self._root.ask_to_leave(is_failed=True)
            self.join(_clean_up_deadline())
            raise

    def close(self) -> None:
        """Stop the workers, leave the client's `async with` block, and wait `CLEAN_UP_S_MAX` for the thread to end."""
        if self._root is None:
            return
        if (claims := self.client._session.claims) is not None:
            claims.note_closer(threading.get_ident())
        may_wait = not self.is_own_thread and not self.is_inherited
        try:
            workers = self.workers.copy() if may_wait else set()
            for worker in workers:
                worker.stop()
            for worker in workers:
                worker.join()
        finally:
            self._root.ask_to_leave(is_failed=not self._root.is_entered)
        if may_wait:
            self.join(clock_s() + CLEAN_UP_S_MAX)

    def close_at_exit(self) -> None:
        assert self._root is not None
        self.client._session.give_up_claims()
        self._root.ask_to_leave(is_failed=True)

    def join(self, deadline_s: float) -> None:
        if self._gone.wait(deadline_s) and self._thread is not None and not green.is_patched("_thread"):
            self._thread.join(seconds_until(deadline_s))
            self.callbacks.join_if_idle(deadline_s)
            self.state_callbacks.join_if_idle(deadline_s)

    def _close_dropped(self) -> None:
        if self._root is not None and not self._root.is_leaving:
            session = hex_text(self.client.session_id)
            log.warning("closing session %s, because its client was dropped; keep the client, or close() it", session)
            self._root.ask_to_leave(is_failed=False)

    def _run(self) -> None:
        loop = self._loop
        root = self._root
        assert loop is not None and root is not None
        try:
            with asyncio.Runner(loop_factory=lambda: loop) as runner:
                try:
                    runner.run(self._serve(root))
                # Record the cause before the runner cancels the jobs, so that they report it.
                except BaseException as error:
                    self.end = f"the client's thread has died from {error!r}; call connect_blocking() again"
                    raise
        except BaseException:
            log.exception("the client's thread has died")
            for watch in list(self.watches):
                watch.fail(SessionLostError(self.end))
        finally:
            self._finish()

    def _finish(self) -> None:
        self._is_ended = True
        self._pid = 0
        for job in list(self._jobs):
            job.reject(self.end)
        self.begin_jobs()
        self.callbacks.close()
        self.state_callbacks.close()
        exit_hooks.discard(self)
        self._gone.set()

    async def _serve(self, root: OpenBlock[Any]) -> None:
        await root.ended.wait()
        self._is_ended = True
        self.begin_jobs()
        if tasks := [job.task for job in self._jobs if job.task is not None]:
            # The end of the session fails most jobs, each with its own error. The runner cancels the others.
            await asyncio.wait(tasks, timeout=0.1)

    # --- work -------------------------------------------------------------------------------------

    def call[T](self, function: Callable[[], Awaitable[T]]) -> T:
        """Run an async function in the loop and wait for it. Ctrl-C and a time limit cancel it."""
        return self.run_job(LoopJob(function), deadline_in(None)).result()  # the caller's `time_limit`, if any

    def call_and_join[T](self, function: Callable[[], Awaitable[T]], clean_up_s: float) -> T:
        """Like `call`, but wait up to `clean_up_s` for a cancelled function to end. Another Ctrl-C ends that wait."""
        self.check_caller()
        job = LoopJob(function)
        try:
            return self.run_job(job, deadline_in(None)).result()
        finally:
            job.done.wait(clock_s() + clean_up_s)

    def run_sync[T](self, function: Callable[[], T]) -> T:
        """Run a non-blocking function between two steps of the loop, or in this thread if the loop is not running."""

        async def in_loop() -> T:
            return function()

        self.check_process()
        if self._loop is not None and not self._is_ended and not self.is_own_thread:
            deadline = deadline_in(None)
            if deadline:
                deadline = max(deadline, clock_s() + _LOCAL_CALL_S_MIN)
            job = self.run_job(LoopJob(in_loop), deadline)
            if job.task is not None:  # Otherwise the loop has ended before the job began.
                return job.result()
        return function()

    def run_job[T](self, job: LoopJob[T], deadline: float | None) -> LoopJob[T]:
        """Start a job and wait for it. Ctrl-C and the deadline cancel it."""
        try:
            self.start(job)
            if not job.done.wait(deadline):
                raise TimeoutError("no reply arrived within the time limit")
        except BaseException:
            self.cancel(job)
            raise
        return job

    def start(self, job: LoopJob[Any]) -> None:
        """Submit a job to the loop. This takes no lock, so a signal handler may use the client too."""
        self.check_caller()
        if "greenlet" in sys.modules:
            self._note_hub()
        self._waiting.append(job)
        if self._is_ended:
            self.begin_jobs()
        elif not self._is_woken:
            self._is_woken = True
            self.soon(self.begin_jobs)

    def _note_hub(self) -> None:
        """If gevent or eventlet has patched threads, give the loop their scheduler (the hub), to run callbacks in."""
        assert self._loop is not None
        if self._loop.hub is None and green.is_patched("_thread") and (hub := green.current_hub()) is not None:
            self._loop.hub = hub
            # Keep one greenlet waiting until the loop ends. Otherwise gevent would think that a program which only
            # waits for a callback is deadlocked.
            hub.spawn(partial(self._gone.wait, None))
        if self._loop.hub is not None:
            self._loop.send_logs_to_hub()

    def check_process(self) -> None:
        if self.is_inherited:
            raise RuntimeError("this was started before a fork and belongs to the parent process; start it again here")

    def check_caller(self) -> None:
        self.check_process()
        if self._loop is None:
            raise RuntimeError("this client is not open; write `with connect_blocking(...) as client:`, or call open()")
        if self.is_own_thread and not self._is_ended:
            raise RuntimeError("the client's own thread cannot wait for the client; call it from another thread")

    def cancel(self, job: LoopJob[Any]) -> None:
        def in_loop() -> None:
            self.begin_jobs()  # Ctrl-C may have come before `start` woke the loop.
            if job.task is not None:
                # Cancel it after its first step, or it would never report that it is done.
                job.task.get_loop().call_soon(job.task.cancel)

        self.soon(in_loop)

    def soon(self, function: Callable[[], object]) -> None:
        """Schedule a function in the loop, unless the loop has ended."""
        if self._loop is not None and not self.is_inherited:
            with suppress(RuntimeError):
                # Use an empty context, because the caller's could tell anyio that trio is running.
                self._loop.call_soon_threadsafe(function, context=Context())

    def begin_jobs(self) -> None:
        """Start a task for each submitted job, or reject the jobs if the loop has ended.

        While the loop runs, only its own thread may call this. Afterwards any thread may.
        """
        assert self._loop is not None
        self._is_woken = False
        with suppress(IndexError):
            while True:
                job = self._waiting.popleft()
                if self._is_ended:
                    job.reject(self.end)
                else:
                    self._jobs.add(job)  # asyncio keeps only weak references to its tasks.
                    job.task = self._loop.create_task(self._do(job))

    async def _do(self, job: LoopJob[Any]) -> None:
        await job.run(self)
        self._jobs.discard(job)


class OpenBlock[T]:
    """An `async with` block that a task holds open on behalf of a thread.

    Entering and exiting cannot be separate jobs, because a cancel scope must be exited by the task that entered it.

    Attributes:
        settled: set once the block is entered, or never will be.
        body_over: set once the block's body has ended, also if the manager cancelled it, as a lost lock does.
        unattended: the name under which a failure to enter the block is logged. It is empty while a thread waits to
            enter, because that thread gets the error instead.
        on_leave: called in the thread that leaves the block or gives it up, perhaps more than once.
    """

    def __init__(self, loop: LoopThread, manager: AbstractAsyncContextManager[T], *, keeps_client: bool = True) -> None:
        """With `keeps_client`, the client stays open during this block, even if the program drops all references."""
        self.loop = loop
        self.is_entered = False
        self.is_leaving = False
        self.unattended = ""
        self.on_leave: Callable[[], None] = lambda: None
        self.settled = ThreadLatch()
        self.body_over = ThreadLatch()
        self.ended = asyncio.Event()
        self._reference = loop.reference() if keeps_client else None
        self._manager = manager
        self._value: T
        self._settled = asyncio.Event()
        self._leave = asyncio.Event()
        self._scope: anyio.CancelScope | None = None
        self._job = LoopJob(self._hold, self.settled, self.body_over)

    def begin(self) -> None:
        """Start entering the block, without waiting."""
        self.loop.start(self._job)

    def enter(self, deadline: float | None) -> T:
        """Wait until the block is entered. If this raises, the caller must call `give_up`."""
        self.begin()
        if not self.settled.wait(deadline):
            raise TimeoutError("the time limit passed while waiting")
        return self.value()

    def value(self) -> T:
        """Return the value for `as` once the block is settled, or raise the error from entering it."""
        if not self.is_entered:
            self._job.done.wait(None)
            self._job.result()
        return self._value

    async def wait_entered(self) -> None:
        """Wait, in another task of the loop, until the block is entered. Raises the error from entering it."""
        await self._settled.wait()
        if not self.is_entered:
            self._job.result()

    def leave(self, *, is_failed: bool) -> None:
        """Exit the block, and raise any error from the context manager.

        `is_failed` means that the thread's `with` body has raised an error. That error takes precedence, so the
        manager's error is not raised.
        """
        if self.loop.is_inherited:
            if not is_failed:
                raise ParentsLockError
            return
        self.ask_to_leave(is_failed=is_failed)
        self._job.done.wait(clock_s() + CLEAN_UP_S_MAX if is_failed else None)
        self._reference = None
        if not is_failed:
            self._job.result()

    def give_up(self) -> None:
        """Cancel an attempt to enter. If the time limit passes, the loop finishes the clean-up on its own."""
        self.ask_to_leave(is_failed=True)
        if not self.loop.is_inherited:
            self._job.done.wait(_clean_up_deadline())
        self._reference = None

    def ask_to_leave(self, *, is_failed: bool) -> None:
        def in_loop() -> None:
            self.loop.begin_jobs()  # Ctrl-C may have come before `start` woke the loop.
            self._leave.set()
            if is_failed and self._scope is not None:
                self._scope.cancel()

        self.is_leaving = True
        self.on_leave()
        self.loop.soon(in_loop)

    async def _hold(self) -> None:
        try:
            if self._leave.is_set():
                raise SessionLostError(_CLOSED)
            with anyio.CancelScope() as self._scope:
                async with self._manager as self._value:
                    self.is_entered = True
                    self._settle()
                    try:
                        await self._leave.wait()
                        await anyio.lowlevel.checkpoint_if_cancelled()
                    finally:
                        self.body_over.set()
            if not self.is_entered:
                raise SessionLostError(_CLOSED)
        except Exception as error:
            if self.unattended and not (self.is_entered or self.loop.is_closing or self.is_leaving):
                log.warning("cannot open %s: %s", self.unattended, error)
            raise
        finally:
            self._settle()
            self.ended.set()

    def _settle(self) -> None:
        self._settled.set()
        self.settled.set()
