"""The handle that a lock's holder gets: its fencing token, its remaining time, and guarded transactions."""

import logging
from collections.abc import Awaitable, Callable
from functools import partial

import anyio

from zkstore.client.recipes import early_imports  # noqa: F401
from zkstore.client.recipes.base import seconds_of
from zkstore.client.recipes.body import new_body
from zkstore.client.recipes.contenders import Contender, read_contenders
from zkstore.client.recipes.guarded_commit import GuardedCommits
from zkstore.client.recipes.jobs.counting import BlockOwner, Jobs
from zkstore.client.recipes.jobs.session_jobs import SessionJobs
from zkstore.client.recipes.protected import why_gone
from zkstore.client.reply_errors import error_for
from zkstore.client.session_lease import SessionLease
from zkstore.client.transaction import Transaction, Write, ops_of
from zkstore.errors import ConnectionLossError, LockLostError, NoNodeError, SessionExpiredError, SessionLostError
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.stat import Stat
from zkstore.protocol.multi import Op

_log = logging.getLogger(__name__)


class Held:
    """The handle that you get when you acquire a lock or a semaphore, or win an election.

        async with client.lock("/locks/report") as held:
            await storage.write(row, fence=held.fence)
            await held.transaction().set("/report", data).commit()

    Attributes:
        path: the path of the lock.
        znode: the path of this holder's znode.
        fence: a fencing token: a number that increases with each request for the lock. Send it with each write to an
            external storage system. If that system rejects any token below the largest that it has seen, a former
            holder cannot overwrite your data. A read lock or a semaphore has several holders at once, so their tokens
            may arrive in any order.
    """

    def __init__(self, term: SessionLease, path: str, znode: str, fence: int, acl: tuple[Acl, ...] = OPEN_ACL) -> None:
        self.path = path
        self.znode = znode
        self.fence = fence
        self._lease = term
        self._body = new_body(f"the former holder of {path}")  # the user's block, which a loss of the lock cancels
        self._jobs = Jobs(znode)
        self._session_jobs = SessionJobs.of(term)
        self._over = anyio.Event()
        self._loss = ""  # why the lock was lost; empty until then
        self._is_loss_known = False  # Whether the loop has handled the loss. Any thread may set `_loss`.
        self._is_released = False
        self._is_outlived = False  # whether a job in a thread has outlived the block
        self._uncommitted: dict[GuardedTransaction, None] = {}  # an ordered set
        self._commits = GuardedCommits(term.client, path, znode, acl)
        self._commits_in_doubt = 0  # how many transactions were sent without a known outcome

    def __repr__(self) -> str:
        if self._was_lost:
            state = "lost"
        elif self._is_released:
            state = "released"
        else:
            state = "held"
        return f"<Held {self.path} fence={self.fence} {state}>"

    @property
    def is_lost(self) -> bool:
        """Whether the lock was lost before you released it.

        This checks the clock, so the answer is correct even if the process has just been suspended for a while.

        If the lock's block ends while work that it started in a thread is still running, `is_lost` also becomes true,
        to tell that thread to stop.
        """
        return self._was_lost or self._is_outlived

    @property
    def _was_lost(self) -> bool:
        if not self._loss and not self._is_released and self._lease.is_over:
            self._loss = why_gone(self._lease)  # Any thread may get here, so only the event loop cancels the body.
        return bool(self._loss)

    @property
    def time_left_s(self) -> float:
        """How many seconds you would still hold the lock if no server answered again; 0 if it is lost or released."""
        return 0.0 if self.is_lost or self._is_released else self._lease.time_left_s

    def check(self) -> None:
        """Raise LockLostError unless you still hold the lock.

            for row in rows:
                held.check()
                process(row)

        Call this regularly during long work that has no `await`, because such code cannot be cancelled.
        """
        if self._was_lost:
            self._body.note_error()
            raise self._error()
        if self._is_released:
            raise LockLostError(f"the lock {self.path} was released; use `held` only inside its block")

    async def wait_lost(self, timeout_ms: float | None = None) -> bool:
        """Wait until the lock is lost or released, and return True. Return False if `timeout_ms` passes first.

        held = await lock.acquire()
        while not await held.wait_lost(60_000):
            await run_due_jobs()
        """
        with anyio.move_on_after(seconds_of(timeout_ms)):
            await self._over.wait()
        return self.is_lost or self._is_released

    async def waiting(self) -> list[Contender]:
        """List the clients that are waiting for this lock.

            if await held.waiting():
                return  # release the lock

        They are listed in the order in which they will get the lock.
        """
        self.check()
        try:
            return [each for each in await read_contenders(self._lease.client, self.path) if not each.is_holder]
        except SessionLostError:
            self.check()
            raise

    def transaction(self) -> GuardedTransaction:
        """Return a transaction that the server accepts only while you hold the lock.

        If you do not commit the transaction, it is committed when the lock's block ends without an error.

            held.transaction().set("/report", data).delete("/draft")
        """
        self.check()
        return GuardedTransaction(self)

    # --- for the lock -----------------------------------------------------------------------------

    def _lose(self, reason: str) -> None:
        should_warn = not self._is_loss_known and not self._lease._is_closed
        self._give_up(reason)
        if should_warn:
            _log.warning("%s", self._error())

    def _give_up(self, reason: str) -> None:
        """Mark the lock as lost without a warning, for a loss that is intended."""
        self._loss = self._loss or reason
        self._is_loss_known = True
        self._body.cancel()
        self._over.set()

    def _lose_with_session(self) -> None:
        if not self._is_released:
            self._lose(why_gone(self._lease))

    def _lose_with_znode(self) -> None:
        self._jobs.give_up()
        self._lose(f"its znode {self.znode} was deleted")

    def _begin(self, *, has_block: bool) -> None:
        """Count the jobs that the caller gives to threads, until `_end`."""
        self._jobs.has_block = has_block
        self._jobs.enter(self, BlockOwner(anyio.get_current_task().id))
        self._session_jobs.claims.add(self._jobs)

    async def _end(self, withdraw: Callable[[], Awaitable[object]]) -> None:
        """End the block, and call `withdraw`: now, or in the background once the block's jobs have returned."""
        if self._lease.is_over:
            self._lose_with_session()
        self._is_released = True
        self._jobs.is_interrupted |= self._was_lost
        self._jobs.leave(self)
        self._is_outlived = self._jobs.are_running
        self._over.set()
        if not self._jobs.need_claim:
            self._session_jobs.claims.discard(self._jobs)
            await withdraw()
        elif not self._lease.is_over:
            self._lease._session.spawn(partial(self._after_jobs, withdraw), is_vital=False)

    async def _after_jobs(self, withdraw: Callable[[], Awaitable[object]]) -> None:
        with anyio.CancelScope() as waiting:
            undo = self._lease.on_end(waiting.cancel)
            try:
                await self._jobs.wait()
            finally:
                undo()
                if self._lease.is_over and not self._lease._is_closed:
                    self._jobs.warn_of_lost_session()
        if not self._jobs.need_claim:
            self._session_jobs.claims.discard(self._jobs)
            await withdraw()

    def _error(self) -> LockLostError:
        error = LockLostError(f"lost the lock {self.path} (fence {self.fence}): {self._loss}")
        if self._commits_in_doubt:
            error.add_note("a transaction got no reply: it may have been committed while the lock was still held")
        return error

    async def _commit_the_rest(self) -> None:
        while self._uncommitted:
            for transaction in list(self._uncommitted):  # a copy, because any thread may add to it
                if transaction in self._uncommitted:
                    await transaction.commit()


class GuardedTransaction(Transaction):
    """A lock holder's transaction, which the server rejects if the holder has lost the lock.

        (stat,) = await held.transaction().set("/report", data).commit()

    `Held.transaction` creates it.
    """

    def __init__(self, held: Held) -> None:
        plain = held._lease.client.transaction()
        super().__init__(plain._session, plain._chroot, plain._acl)
        self._held = held

    def _add(self, path: str, op: Op) -> Transaction:
        # In this order, a write from any thread is committed, refused, or logged as dropped at the lock's release.
        super()._add(path, op)
        self._held._uncommitted[self] = None
        self._held.check()
        return self

    async def commit(self) -> list[str | Stat | None]:
        """Apply all writes or none, and return one result per write.

        After a successful commit, the transaction contains no writes, and you can add new ones.

        Raises LockLostError if the lock is lost, or the RequestError of a write that failed. In both cases nothing was
        written.

        If the reply is lost, the client finds out whether the transaction was committed, and sends it again if it was
        not. If it was committed, the client reconstructs the results by reading the znodes. The result of a `set` is
        then None if the znode has changed again since. The result of a sequential `create` is None if the znode has
        been deleted since.

        Raises ConnectionLossError if the lock is lost before the client learns the outcome. The transaction may or may
        not have been committed. If it was committed, that happened while you still held the lock.
        """
        return await super().commit()

    def _begin_commit(self) -> list[Write]:
        self._held._uncommitted.pop(self, None)
        return super()._begin_commit()

    async def _commit(self, writes: list[Write]) -> list[str | Stat | None]:
        held = self._held
        held.check()
        held._commits_in_doubt += 1
        try:
            # The guard is the transaction's first operation, which checks that the holder's znode exists.
            guard, *results = await held._commits.send(ops_of(writes), [path for path, _ in writes])
        except (SessionLostError, SessionExpiredError, NoNodeError) as error:
            if not isinstance(error, NoNodeError):
                held._lose_with_session()
            elif not held._is_released:
                held._lose_with_znode()
            raise ConnectionLossError(
                f"the lock {held.path} was lost before a transaction under it got its reply; "
                "it may or may not have been committed"
            ) from error
        held._commits_in_doubt -= 1
        if guard.code == NoNodeError.code:
            held._lose_with_znode()
            held.check()
        if guard.code != 0:
            raise error_for(guard.code, held.znode)
        values = self._values(results, writes)
        self._forget(writes)
        return values
