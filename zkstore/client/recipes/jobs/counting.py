"""Counts what works under one claim: its open blocks, and the jobs that they have given to threads.

A job is counted when a task submits it, by the claims in that task's context. So it does not matter how, or in
which task, it is awaited.
"""

import inspect
import logging
import sys
import weakref
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from contextvars import ContextVar
from functools import partial, update_wrapper, wraps
from typing import Any, Final, NamedTuple, Protocol

import anyio
import anyio.lowlevel

from zkstore.client import loops
from zkstore.common.abridging import first_few
from zkstore.errors import ClientError

WARN_EVERY_S = 10.0

_entered: Final[ContextVar[tuple[_Entry, ...]]] = ContextVar("entered", default=())
"""The claims of this context. One that has ended stays until the next begins, because any task may end it."""

_log = logging.getLogger(__name__)


class BlockOwner(NamedTuple):
    """The task or thread in which a block is open. `id` is None if that is not known."""

    id: int | None = None
    is_daemon_thread: bool = False


class Jobs:
    """The blocks and jobs of the claim whose znode is `znode`. Any thread may use it.

    A claim of the blocking client has two blocks: one in the client's loop, and one in the program's thread.

    Attributes:
        is_interrupted: whether a block has ended by an exception, a cancellation or the loss of the claim.
        has_block: False for `acquire()`, after which a program may close its client without a `release()`.
    """

    def __init__(self, znode: str) -> None:
        self.znode = znode
        self.is_interrupted = False
        self.has_block = True
        self._is_wanted = True
        self._blocks: dict[object, BaseException | None] = {}  # each with the exception that was handled at its start
        self._owners: dict[object, BlockOwner] = {}  # by block
        self._jobs: dict[Future[Any], tuple[str, Callable[[], bool]]] = {}  # as in `count`
        self._wakers: set[Callable[[], None]] = set()

    @property
    def are_in_threads(self) -> bool:
        """Whether a job has not returned yet."""
        return bool(self._jobs)

    @property
    def are_running(self) -> bool:
        """Whether a job or a block has not ended yet."""
        return self.are_in_threads or (self.has_block and bool(self._blocks))

    @property
    def need_claim(self) -> bool:
        return self._is_wanted and self.are_running

    def is_worth_waiting_for(self, closers: set[int]) -> bool:
        """Return whether `close` should wait for this claim. `closers` has the ids of the tasks and threads in `close`.

        Their own blocks cannot end meanwhile. A daemon thread usually stays in its block until the process exits.
        """
        owners = list(self._owners.copy().values()) if self.has_block else []
        if any(owner.id in closers for owner in owners):
            return False
        return self.are_in_threads or not any(owner.is_daemon_thread for owner in owners)

    def enter(self, block: object, owner: BlockOwner | None = None) -> None:
        """Count the jobs of this context, and of the tasks that it starts, until `leave`. `block` is only a key."""
        if owner is not None:
            self._owners[block] = owner
        self._blocks[block] = sys.exception()
        _enter(_Entry(self))

    def leave(self, block: object) -> None:
        """End a block, unless it has ended already. Call this while its exception, if any, is being handled."""
        error = sys.exception()
        self._owners.pop(block, None)
        if self._blocks.pop(block, error) is not error:
            self.is_interrupted = True
        if not self._blocks and not self.is_interrupted:
            self._drop_uncancelled()
        self._wake_if_done()

    def give_up(self) -> None:
        """Wait for nothing any more, because the znode is gone or the process exits."""
        self._is_wanted = False
        self._wake_if_done()

    async def wait(self) -> None:
        """Wait until the claim may go, and warn meanwhile."""
        while self.need_claim:
            done = ThreadSafeLatch()
            self._wakers.add(done.set)
            try:
                if self.need_claim:  # The last job may have returned before it could wake us.
                    await done.wait(WARN_EVERY_S)
            finally:
                self._wakers.discard(done.set)
            if self.need_claim:
                names = sorted({name for name, _ in self._jobs.copy().values()})
                _log.warning(
                    "%s stays, and the next holder waits, because %s still runs. Let the thread return once"
                    " `held.is_lost` is true, and give its waits a timeout. Start a task that is not part of the work"
                    " outside the block",
                    self.znode,
                    f"a thread with {first_few(names, 3)}" if names else "its block",
                )

    def warn_of_lost_session(self) -> None:
        if self.need_claim:
            _log.warning(
                "%s is lost with its session, but a thread still works under it; only `held.fence` protects the next"
                " holder now",
                self.znode,
            )

    def _drop_uncancelled(self) -> None:
        """Stop counting the jobs that nobody has cancelled.

        After a normal end, a job that some task still awaits was left in the background on purpose.
        """
        for job, (_, is_cancelled) in self._jobs.copy().items():
            if not is_cancelled():
                self._jobs.pop(job, None)

    def _add(self, job: Future[Any], name: str, is_cancelled: Callable[[], bool]) -> None:
        self._jobs[job] = name, is_cancelled
        job.add_done_callback(self._remove)

    def _remove(self, job: Future[Any]) -> None:
        self._jobs.pop(job, None)
        self._wake_if_done()

    def _wake_if_done(self) -> None:
        if self._wakers and not self.need_claim:
            for wake in self._wakers.copy():
                wake()


class _Entry:
    """A claim of a context. It has no `jobs` while `acquire` waits, or if that has failed."""

    def __init__(self, jobs: Jobs | None) -> None:
        self.jobs = jobs
        self.acquiring: Callable[[], Any] = lambda: None

    @property
    def is_pending(self) -> bool:
        """Whether `acquire` may still succeed. If it is cancelled before its first step, none of its code runs."""
        return getattr(self.acquiring(), "cr_frame", None) is not None

    @property
    def is_open(self) -> bool:
        return self.jobs is not None and bool(self.jobs._blocks)


class _Handle(Protocol):
    _jobs: Jobs


def _enter(entry: _Entry) -> None:
    _entered.set((*[each for each in _entered.get() if each.is_pending or each.is_open], entry))


def counts_for_caller[**P, H: _Handle | None](
    acquire: Callable[P, Coroutine[Any, Any, H]],
) -> Callable[P, Coroutine[Any, Any, H]]:
    """Decorate `acquire`, so that its claim counts the jobs of its caller, even if another task awaits it."""

    @wraps(acquire)
    async def fill(entry: _Entry, /, *args: Any, **options: Any) -> H:
        held = await acquire(*args, **options)
        if held is not None:
            entry.jobs = held._jobs
        return held

    @wraps(acquire)
    def call(*args: P.args, **options: P.kwargs) -> Coroutine[Any, Any, H]:
        entry = _Entry(None)
        _enter(entry)
        entry.acquiring = weakref.ref(coroutine := fill(entry, *args, **options))
        return coroutine

    inspect.markcoroutinefunction(call)
    return call


def open_claims() -> list[Jobs]:
    """Return the claims that count a job which this context submits now."""
    return [entry.jobs for entry in _entered.get() if entry.jobs is not None and entry.is_open]


def count(job: Future[Any], name: str, is_cancelled: Callable[[], bool]) -> None:
    """Make this context's claims wait for `job`. `is_cancelled` tells whether the wait for it was cancelled."""
    for jobs in open_claims():
        jobs._add(job, name, is_cancelled)


def name_of(function: object) -> str:
    """Name a job's function without its arguments, which may be secret."""
    while isinstance(function, partial):
        function = function.func
    return getattr(function, "__qualname__", type(function).__qualname__)


def private_function(owner: Any, name: str) -> Any:
    """Return a function of a library that a hook wraps. Raises ClientError if this version has none."""
    if not hasattr(owner, name):
        raise ClientError(
            f"{owner.__name__}.{name} is missing, so a lock cannot wait for its threads; upgrade zkstore, or go back"
            " to the earlier version of Python or anyio"
        )
    return getattr(owner, name)


class CountedCall:
    """Counts one `run_sync` of trio or anyio, which shows no future. Use it as a `with` block around that call.

    Attributes:
        function: what the thread must run in place of the user's function.
        error: what the user's function has raised, if anything.
    """

    def __init__(self, function: Callable[..., object], is_cancelling: Callable[[], bool]) -> None:
        self.function = update_wrapper(partial(self._run, function), function, updated=())  # trio names its thread so.
        self.error: Exception | None = None
        self._name = name_of(function)
        self._is_cancelling = is_cancelling
        self._is_awaited = True
        self._job = Future[None]()

    def __enter__(self) -> None:
        count(self._job, self._name, lambda: not self._is_awaited or self._is_cancelling())

    def __exit__(self, *_: object) -> None:
        self._is_awaited = False
        self._job.cancel()  # This succeeds only if no thread has begun it, and then none will.

    def _run(self, function: Callable[..., object], /, *args: object) -> object:
        if not self._job.set_running_or_notify_cancel():
            return None
        try:
            return function(*args)
        except Exception as error:
            self.error = error
            raise
        finally:
            self._job.set_result(None)


class ThreadSafeLatch:
    """A signal for one task of the current loop, which any thread may set."""

    def __init__(self) -> None:
        self._loop = loops.current()
        self._latch = self._loop.latch()
        self._token = anyio.lowlevel.current_token()

    def set(self) -> None:
        with suppress(anyio.RunFinishedError):
            self._token.try_run_sync_soon(loops.release, self._latch)

    async def wait(self, timeout_s: float) -> None:
        await self._loop.wait(self._latch, timeout_s)
