"""Locks, read-write locks, semaphores and elections. All use one fair queue, and differ in who may hold it together."""

import inspect
import logging
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Hashable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from functools import partial, wraps
from types import TracebackType
from typing import Any, Final, Literal, NamedTuple, cast, get_args, overload
from weakref import WeakKeyDictionary

import anyio

from zkstore.client import arguments
from zkstore.client.mistakes import AsyncOnly
from zkstore.client.recipes.base import RecipeBase
from zkstore.client.recipes.claim import Claim
from zkstore.client.recipes.contenders import Contender, Naming, new_prefix, read_contenders
from zkstore.client.recipes.detection import Kind
from zkstore.client.recipes.held import Held
from zkstore.client.recipes.jobs.counting import counts_for_caller
from zkstore.client.recipes.protected import RecipeClient, in_any_session, why_gone
from zkstore.common.caches import drop_oldest
from zkstore.errors import ConfigError, ConnectionLossError, LockLostError, LockTimeoutError, SessionLostError
from zkstore.model.acl import OPEN_ACL, Acl

_NAME_BYTES_MAX: Final = 65_536
_LEASES_MAX: Final = 10**100 - 1
"""The number of leases is part of each contender's name, and other contenders parse at most 100 digits."""
_RELEASE_S_MAX: Final = 1.0
"""How long a release waits for the server's reply. After that it continues in the background."""

_LOSS_ERRORS: Final = (LockLostError, SessionLostError, ConnectionLossError)

_holdings: Final[dict[tuple[RecipeClient, str, Hashable], list[Lock]]] = {}
"""The locks that each owner holds at each path, to detect an owner that would wait for itself."""

_losses: Final[WeakKeyDictionary[RecipeClient, dict[str, bool]]] = WeakKeyDictionary()
"""The paths of the locks that each client has lost recently, to log when it regains them."""
_LOSSES_MAX: Final = 1000

_log = logging.getLogger(__name__)


class _OpenTurn(NamedTuple):
    """An acquisition that is not released yet, and the task that began it."""

    task: Hashable
    turn: AbstractAsyncContextManager[Held]


class Lock(AsyncOnly, RecipeBase):
    """A lock for one holder at a time, granted in the order of the requests.

    `Client.lock` and `Client.write_lock` create it.

        async with client.lock("/locks/report", name="worker 1", timeout_ms=5000) as held:
            await storage.write(row, fence=held.fence)

    Entering the block waits for your turn, and keeps waiting after a lost connection or session. It raises
    LockTimeoutError after `timeout_ms`. With 0, the client tries once and does not wait.

    If the lock is lost, the body is cancelled and the block raises LockLostError. Under asyncio, clean-up code such as
    a `finally` clause can still await, but is cancelled too if it is still running 2 s later.

    Any number of tasks may share one Lock object, and each waits for its own turn. The lock is not reentrant. Instead
    of a block, you can call `acquire` and `release`, or use the lock as a decorator of an async function.

    `name` identifies you to other clients, in `contenders()`. `acl` applies to the znode that the lock creates for you,
    and to `path` if `path` has to be created.

    The lock is compatible with kazoo's Lock, WriteLock and ReadLock on the same path. With `naming="curator"`, it is
    instead compatible with InterProcessMutex from the Java library Curator. Do not use kazoo and Curator on one path,
    because they ignore each other's znodes.

    With `cleanup=True`, a missing `path` and its missing parents are created as container znodes. The server deletes
    such a znode, including its data, some time after its last child is gone.
    """

    _kind: Kind = "exclusive"
    _leases = 0

    def __init__(
        self,
        client: RecipeClient,
        path: str,
        *,
        name: str = "",
        timeout_ms: float | None = None,
        acl: tuple[Acl, ...] = OPEN_ACL,
        naming: Naming = "kazoo",
        cleanup: bool = False,
    ) -> None:
        super().__init__(client, path, acl)
        arguments.check_wait_ms(timeout_ms)
        if naming not in (get_args(Naming) if self._kind == "exclusive" else ("kazoo",)):
            raise ConfigError(f"naming={naming!r}: give 'kazoo', or 'curator' for an exclusive lock")
        self.name = name
        self.timeout_ms = timeout_ms
        self._data = _data_of(name)
        self._naming = naming
        self._cleanup = cleanup
        self._blocks: list[_OpenTurn] = []  # the turns that `async with` began
        self._acquired: list[_OpenTurn] = []  # the turns that `acquire` began

    async def contenders(self) -> list[Contender]:
        """List the holders and the waiters, in order.

            names = [each.name for each in await client.lock("/locks/report").contenders()]

        The call does not request the lock.
        """
        return await in_any_session(self._client, partial(read_contenders, path=self.path))

    async def __aenter__(self) -> Held:
        return await self._enter(self._blocks, self.held_by)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._pop_turn(self._blocks).__aexit__(kind, error, traceback)

    @overload
    async def acquire(self, blocking: Literal[True] = True, *, timeout_ms: float | None = None) -> Held: ...

    @overload
    async def acquire(self, blocking: bool, *, timeout_ms: float | None = None) -> Held | None: ...

    @counts_for_caller
    async def acquire(self, blocking: bool = True, *, timeout_ms: float | None = None) -> Held | None:
        """Take the lock, and hold it until you call `release`. Use this if your code does not fit into one block.

            held = await lock.acquire(timeout_ms=5000)
            try:
                await storage.write(row, fence=held.fence)
            finally:
                await lock.release()

        Raises LockTimeoutError after `timeout_ms`, which defaults to the lock's own `timeout_ms`. With
        `blocking=False`, the call tries once, and returns None if the lock is taken. Losing the lock does not cancel
        your code, so call `held.check()` or `held.wait_lost()` to notice the loss.
        """
        limit_ms = self._limit_ms(blocking, timeout_ms)
        try:
            return await self._enter(
                self._acquired, lambda task: self._turn(task, limit_ms, cancels=False, commits=False)
            )
        except LockTimeoutError:
            if blocking:
                raise
            return None

    async def release(self) -> None:
        """Release the lock that `acquire` took, from any task. Raises LockLostError if it was lost meanwhile.

        `release` cannot know whether your work succeeded, so it does not commit the writes that you added to
        `held.transaction()`. If such writes are still uncommitted, it releases the lock and raises RuntimeError, unless
        another exception is already propagating.
        """
        await self._pop_turn(self._acquired).__aexit__(None, None, None)

    def __call__[**P, T](self, function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
        """As a decorator: hold the lock during each call of an async function."""
        if not inspect.iscoroutinefunction(function):
            raise TypeError(f"this lock decorates async functions, not {function!r}; for others use connect_blocking()")

        @wraps(function)
        async def locked(*args: P.args, **kwargs: P.kwargs) -> T:
            async with self:
                result: T = await function(*args, **kwargs)
            return result

        return locked

    def held_by(self, owner: Hashable) -> AbstractAsyncContextManager[Held]:
        """Like `async with lock`, but the lock belongs to `owner` instead of the current task.

        `owner` can be any hashable value, such as a request id.

            async with lock.held_by(request_id) as held:
                await handle(request, held)

        The client uses `owner` only to detect that an owner tries to take a lock that it already holds.
        """
        return self._turn(owner, self.timeout_ms, cancels=True, commits=True)

    def _limit_ms(self, blocking: bool, timeout_ms: float | None) -> float | None:
        """Validate the arguments of `acquire`, and return its time limit."""
        if not isinstance(blocking, bool):
            raise TypeError(f"blocking is True or False, not {blocking!r}; give a time limit as timeout_ms=...")
        arguments.check_wait_ms(timeout_ms)
        if not blocking and timeout_ms:
            raise ConfigError("blocking=False tries once; give either blocking=False or timeout_ms, not both")
        if not blocking:
            return 0
        return self.timeout_ms if timeout_ms is None else timeout_ms

    async def _enter(
        self, turns: list[_OpenTurn], make: Callable[[Hashable], AbstractAsyncContextManager[Held]]
    ) -> Held:
        task = _current_task()
        turn = make(task)
        held = await turn.__aenter__()
        turns.append(_OpenTurn(task, turn))
        return held

    def _pop_turn(self, turns: list[_OpenTurn]) -> AbstractAsyncContextManager[Held]:
        """Remove and return the current task's latest acquisition, or else the only acquisition that there is.

        A notebook cell or a fixture may release a lock that another task has acquired.
        """
        task = _current_task()
        own = [entry for entry in turns if entry.task is task]
        if not turns:
            raise self._not_acquired()
        if not own and len(turns) > 1:
            raise RuntimeError(
                f"{len(turns)} other tasks hold {self.path} by this object, so it is unclear which turn to end; "
                "make an object for each holder"
            )
        entry = (own or turns)[-1]
        turns.remove(entry)
        return entry.turn

    def _not_acquired(self) -> RuntimeError:
        return RuntimeError(f"{self.path} was not acquired by this object; call release() once after each acquire()")

    @asynccontextmanager
    async def _turn(
        self, owner: Hashable, timeout_ms: float | None, *, cancels: bool, commits: bool
    ) -> AsyncIterator[Held]:
        """Acquire the lock, hold it during the block, and release it.

        With `cancels`, losing the lock cancels the block. With `commits`, the holder's pending transactions are
        committed when the block ends without an error.
        """
        key = (self._client, self.path, owner)
        claim, held = await self._acquire(_holdings.get(key, []), timeout_ms)
        _holdings.setdefault(key, []).append(self)
        held._begin(has_block=commits)
        try:
            if _losses.get(self._client, {}).pop(self.path, False):
                _log.info("got the lock %s again (fence %d)", self.path, held.fence)
            try:
                with held._body if cancels else nullcontext():
                    yield held
                    if commits:
                        await held._commit_the_rest()
            finally:
                await held._body.wait_for_tasks(is_lost=held.is_lost)
        except Exception as error:
            if not held.is_lost or not is_loss_error(error) or isinstance(error, LockLostError):
                raise
            raise held._error() from error
        finally:
            _holdings[key].remove(self)
            if not _holdings[key]:
                del _holdings[key]
            if held.is_lost:
                self._note_loss()
            await held._end(partial(self._withdraw, claim))
        if held._was_lost:
            raise held._error()
        if held._uncommitted:
            self._report_dropped_writes(held, has_block=commits)
        if claim.error is not None:
            raise claim.error

    def _report_dropped_writes(self, held: Held, *, has_block: bool) -> None:
        if has_block:  # Another thread has added them after the block's commit.
            _log.warning("writes under %s were dropped: add them inside its block", self.path)
            return
        text = f"writes under {self.path} were dropped: call commit() before release()"
        if not held._jobs.is_interrupted:
            raise RuntimeError(text)
        _log.warning("%s", text)  # An error would hide the one that is under way.

    def _note_loss(self) -> None:
        paths = _losses.setdefault(self._client, {})
        paths[self.path] = True
        drop_oldest(paths, _LOSSES_MAX)

    async def _acquire(self, own: list[Lock], timeout_ms: float | None) -> tuple[Claim, Held]:
        """Contend until the lock is held, across sessions. `own` has the locks that this owner holds at the path."""
        tries_once = timeout_ms == 0
        # An owner that waits for its own lock would hang. A single try does not wait, so it is refused only if it uses
        # the same `Lock` object again. With another object, it goes ahead and finds that the lock is taken.
        if self._waits_for_itself(own) and (self in own or not tries_once):
            raise self._reentry_error()
        # An owner's second read lock must not wait: a writer ahead of it may be waiting for the owner's first one.
        waits = not tries_once and not (own and self._kind == "read")
        # A single try still needs a reply. Without a server, it gives up after the session timeout.
        limit_ms = self._client.timeout_ms if tries_once else timeout_ms
        is_retry = False
        with anyio.move_on_after(math.inf if limit_ms is None else limit_ms / 1000):
            while True:
                lease = await self._client.session_lease()
                if is_retry:
                    _log.info("waiting for %s again", self.path)
                prefix = new_prefix(self._kind, self._leases, self._naming)
                claim = Claim(lease, self.path, prefix, self._data, self._acl, waits=waits, cleanup=self._cleanup)
                self._client.in_background(claim.run)
                try:
                    await claim.decided.wait()
                except BaseException:
                    await self._withdraw(claim)
                    raise
                if claim.held is not None and not claim.held.is_lost:
                    return claim, claim.held

                await self._withdraw(claim)
                if claim.error is not None:
                    raise claim.error
                if claim.is_busy:
                    raise LockTimeoutError(f"{self.path} is taken") if tries_once else self._reentry_error()
                if claim.held is None and not lease._is_closed:
                    _log.warning("lost the place in the queue for %s: %s", self.path, why_gone(lease))
                is_retry = True
        reason = "others were first" if self._client.state.is_connected else f"no server: {self._client.failure}"
        raise LockTimeoutError(f"did not get {self.path} within {limit_ms:.0f} ms ({reason})")

    def _waits_for_itself(self, own: list[Lock]) -> bool:
        if self._kind == "lease":
            return len(own) >= self._leases and all(each._leases == self._leases for each in own)
        return self in own or any("exclusive" in (self._kind, each._kind) for each in own)

    def _reentry_error(self) -> RuntimeError:
        return RuntimeError(
            f"you hold {self.path} already, and would wait for yourself; "
            "locks are not reentrant, so pass `held` to the code that needs it"
        )

    async def _withdraw(self, claim: Claim) -> None:
        claim.withdraw()
        if self._client.state.is_connected and not claim.finished.is_set():
            with anyio.move_on_after(_RELEASE_S_MAX, shield=True):
                await claim.finished.wait()


class ReadLock(Lock):
    """A lock that many readers can hold at once. `Client.read_lock` creates it.

    A reader waits for every writer that holds the lock, or that requested it earlier.

        async with client.read_lock("/locks/catalog"):
            rows = await storage.read()

    The writers are `Client.write_lock` and `Client.lock` on the same path, and kazoo's WriteLock. kazoo's plain Lock
    does not wait for readers. Everything else works as for `Lock`.
    """

    _kind = "read"


class Semaphore(Lock):
    """A lock for up to `leases` holders at a time, granted in the order of the requests. `Client.semaphore` creates it.

        async with client.semaphore("/limits/downloads", 3):
            await download(url)

    Entering the block raises ConfigError if other clients are using the same path with a different value of `leases`.
    The semaphores of kazoo and Curator are not compatible with this one, so give them different paths. Everything else
    works as for `Lock`.
    """

    _kind = "lease"

    def __init__(
        self,
        client: RecipeClient,
        path: str,
        leases: int,
        *,
        name: str = "",
        timeout_ms: float | None = None,
        acl: tuple[Acl, ...] = OPEN_ACL,
        cleanup: bool = False,
    ) -> None:
        arguments.check_count("leases", leases)
        if leases > _LEASES_MAX:
            raise ConfigError(f"leases for {path} has over 100 digits; give the number of holders that you allow")
        super().__init__(client, path, name=name, timeout_ms=timeout_ms, acl=acl, cleanup=cleanup)
        self._leases = leases

    @property
    def leases(self) -> int:
        """The maximum number of holders at a time."""
        return self._leases


class Election(Lock):
    """A leader election: a lock whose holder is the leader. `Client.election` creates it.

        async with client.election("/leaders/nightly", name="worker 1") as held:
            await run_nightly_jobs(held)

    The election is compatible with kazoo's Election on the same path.
    """

    async def leader(self) -> Contender | None:
        """Return the current leader.

        The result is None if there are no candidates.
        """
        return next(iter(await self.contenders()), None)

    async def run[T](self, function: Callable[[Held], Awaitable[T]]) -> T:
        """Call `function(held)` each time you become the leader.

        When `function` returns or raises, `run` ends with the same result or exception.

        If you lose the leadership, `function` is cancelled and you rejoin the election.

            await client.election("/leaders/nightly").run(run_nightly_jobs)
        """
        if not callable(function):
            raise TypeError(f"give run() an async function that takes `held`, without calling it; not {function!r}")
        while True:
            held = None
            try:
                async with self as held:
                    return await function(held)
            except LockLostError:
                if held is None or not held._was_lost:
                    raise  # The error comes from another lock.


def _current_task() -> Hashable:
    # Identify the task by its coroutine instead of its id, because a lock may outlive its task, and ids are reused.
    return cast("Hashable", anyio.get_current_task().coro)


def is_loss_error(error: Exception) -> bool:
    """Return whether the error, or every error in a group, reports a lost lock, session or connection."""
    if isinstance(error, ExceptionGroup):
        _, other_errors = error.split(_LOSS_ERRORS)
        return other_errors is None
    return isinstance(error, _LOSS_ERRORS)


def _data_of(name: object) -> bytes:
    if not isinstance(name, str):
        raise TypeError(f"name is a str, not {type(name).__name__}: {name!r}")
    data = name.encode("utf-8", "replace")
    if len(data) > _NAME_BYTES_MAX:
        raise ConfigError(f"name has {len(data):,} bytes; give at most {_NAME_BYTES_MAX:,}")
    return data
