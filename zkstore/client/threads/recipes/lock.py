"""The blocking wrappers of locks, semaphores and elections, and of the handle that their holder gets."""

import inspect
import threading
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial, wraps
from typing import (
    Any,
    Final,
    Literal,
    NoReturn,
    overload,
)

from zkstore.client import loops
from zkstore.client.background import green
from zkstore.client.recipes import asyncio_body  # noqa: F401 - The client's thread must not import it during a fork.
from zkstore.client.recipes.held import Held
from zkstore.client.recipes.jobs.counting import BlockOwner
from zkstore.client.recipes.lock import Election, Lock
from zkstore.client.threads.callbacks import call_back, check_callback
from zkstore.client.threads.loop import LoopThread, OpenBlock, ParentsLockError
from zkstore.client.threads.transaction import BlockingTransaction
from zkstore.client.threads.waiting import ThreadLatch, deadline_in, in_thread
from zkstore.client.threads.wrappers import (
    BlockingWrapper,
    ContextWrapper,
    Forwarded,
    blocking_method,
    documented_as,
    factory_method,
)
from zkstore.errors import ConnectionLossError, LockLostError, LockTimeoutError, SessionLostError

_RETURNS_BEFORE_IT_RUNS: Final = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)


_owner: ContextVar[tuple[int, object] | None] = ContextVar("owner", default=None)
"""The current context's identity as a lock's owner: the id of its thread, and a unique object."""


class BlockingHeld(BlockingWrapper[Held]):
    """A `Held` for threads.

    A thread cannot be cancelled, so your code keeps running after the lock is lost. Call `check` regularly to notice
    the loss.

    with client.lock("/locks/report") as held:
        for row in rows:
            held.check()
            storage.write(row, fence=held.fence)

    After a fork, only the parent process holds the lock. In the child, the lock is reported as lost.
    """

    def __init__(self, loop: LoopThread, inner: Held, over: ThreadLatch) -> None:
        super().__init__(loop, inner)
        self._over = over

    path = Forwarded[str]()
    znode = Forwarded[str]()
    fence = Forwarded[int]()
    waiting = blocking_method(Held.waiting)
    transaction = factory_method(Held.transaction, lambda: BlockingTransaction)

    def _forward_target(self) -> Held:
        return self._object

    def _recreated(self) -> NoReturn:
        raise ParentsLockError

    @property
    def is_lost(self) -> bool:
        """Whether the lock was lost before you released it.

        This checks the clock, so the answer is correct even if the process has just been suspended for a while.
        """
        return self._loop_thread.is_inherited or self._object.is_lost

    @property
    def _was_lost(self) -> bool:
        return self._loop_thread.is_inherited or self._object._was_lost

    @property
    def time_left_s(self) -> float:
        """How many seconds you would still hold the lock if no server answered again; 0 if it is lost or released."""
        return 0.0 if self._loop_thread.is_inherited else self._object.time_left_s

    def check(self) -> None:
        """Raise LockLostError unless you still hold the lock. It sends no request, so call it before each step."""
        self._inner.check()

    def wait_lost(self, timeout_ms: float | None = None) -> bool:
        """Wait until the lock is lost or released, and return True. Return False if `timeout_ms` passes first.

        while not held.wait_lost(60_000):
            run_due_jobs()
        """
        deadline = deadline_in(timeout_ms)
        if self._loop_thread.is_inherited or self._over.wait(deadline) or self.is_lost:
            return True
        if deadline == deadline_in(None):  # An enclosing `time_limit` has ended the wait, and not `timeout_ms`.
            raise TimeoutError("the time limit passed while waiting")
        return False

    def on_lost(self, callback: Callable[[], object]) -> None:
        """Call `callback` when the lock is lost, or at once if it is already lost.

            held.on_lost(process.terminate)

        The callback runs in a thread of its own, so no other callback can delay it. If it raises an exception, the
        exception is logged.
        """
        check_callback(callback)

        def wait() -> None:
            if not self._loop_thread.is_inherited:
                self._over.wait(None)
            if self.is_lost:
                call_back(callback)

        in_thread(wait)


class BlockingLock(ContextWrapper[Lock]):
    """A `Lock` for threads. Each thread that enters it waits for its own turn.

        with client.lock("/locks/report", timeout_ms=5000) as held:
            held.transaction().set("/report", data)

    If the lock was lost meanwhile, the end of the block raises LockLostError, unless the body raised another error.
    """

    path = Forwarded[str]()
    name = Forwarded[str]()
    timeout_ms = Forwarded[float | None]()
    contenders = blocking_method(Lock.contenders)

    def __enter__(self) -> BlockingHeld:
        return self._enter(self._inner.held_by(_current_owner()), self._held)

    def _held(self, held: Held, block: OpenBlock[Held]) -> BlockingHeld:
        keep_for_this_thread(held, block)
        return BlockingHeld(self._loop, held, block.body_over)

    @overload
    def acquire(self, blocking: Literal[True] = True, *, timeout_ms: float | None = None) -> BlockingHeld: ...

    @overload
    def acquire(self, blocking: bool, *, timeout_ms: float | None = None) -> BlockingHeld | None: ...

    def acquire(self, blocking: bool = True, *, timeout_ms: float | None = None) -> BlockingHeld | None:
        """Take the lock, and hold it until you call `release`. Use this if your code does not fit into one block.

            held = lock.acquire(timeout_ms=5000)
            try:
                storage.write(row, fence=held.fence)
            finally:
                lock.release()

        Raises LockTimeoutError after `timeout_ms`, which defaults to the lock's own `timeout_ms`. With
        `blocking=False`, the call tries once, and returns None if the lock is taken.
        """
        lock = self._inner
        turn = lock._turn(_current_owner(), lock._limit_ms(blocking, timeout_ms), cancels=True, commits=False)
        try:
            return self._enter(turn, self._held)
        except LockTimeoutError:
            if blocking:
                raise
            return None

    @documented_as(Lock.release)
    def release(self) -> None:
        if not self._entries:
            raise self._object._not_acquired()
        self.__exit__(None)

    def __call__[**P, T](self, function: Callable[P, T]) -> Callable[P, T]:
        """As a decorator: hold the lock during each call of a plain function."""
        if not callable(function) or any(each(function) for each in _RETURNS_BEFORE_IT_RUNS):
            raise TypeError(
                f"this lock decorates plain functions, not {function!r}; use it in a `with` block inside that function"
            )

        @wraps(function)
        def locked(*args: P.args, **kwargs: P.kwargs) -> T:
            with self:
                return function(*args, **kwargs)

        return locked


def keep_for_this_thread(held: Held, block: OpenBlock[Any]) -> None:
    """Keep the claim until this thread has left `block`, even if the client is closed meanwhile."""
    block.on_leave = partial(held._jobs.leave, block)
    held._jobs.enter(block, BlockOwner(threading.get_ident(), threading.current_thread().daemon))
    if held._lease._is_closed:  # `close` may have looked before this thread had entered.
        raise SessionLostError("the client is closed")


def _current_owner() -> object:
    """Return the identity that is used to detect a caller that takes its own lock again.

    A pool's thread may take a lock for one request and then serve another, as with FastAPI's dependencies, so in
    such a thread each `contextvars` context is a separate owner. In the main thread or an event loop's thread, a
    context that waited for another context's lock would block the thread that has to release it. So in those threads,
    the thread itself is the owner.
    """
    thread = threading.get_ident()
    if (thread == threading.main_thread().ident or loops.running()) and green.current_hub() is None:
        return thread
    owner = _owner.get()
    if owner is None or owner[0] != thread:
        owner = (thread, object())
        _owner.set(owner)
    return owner


class BlockingSemaphore(BlockingLock):
    """A `Semaphore` for threads: `with client.semaphore("/limits/downloads", 3): download(url)`."""

    leases = Forwarded[int]()


class BlockingElection(BlockingLock):
    """An `Election` for threads: `with client.election("/leaders/nightly") as held: run_nightly_jobs(held)`."""

    leader = blocking_method(Election.leader)

    def run[T](self, function: Callable[[BlockingHeld], T]) -> T:
        """Call `function(held)` in this thread each time you become the leader.

        If `function` returns while you lead, `run` returns its result. The client cannot interrupt a thread, so
        `function` must notice a lost leadership and end by itself, for example by calling `held.check()` regularly.
        After such a loss, `run` discards the result and rejoins the election.
        """
        check_callback(function)
        while True:
            held = None
            try:
                with self as held:
                    return function(held)
            except LockLostError, SessionLostError, ConnectionLossError:
                if held is None or not held._was_lost:
                    raise
