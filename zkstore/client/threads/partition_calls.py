"""Runs the calls of a blocking partitioner in threads, and stops them before their client closes."""

import asyncio
import logging
import math
import threading
from collections.abc import Callable

import anyio

from zkstore.client.recipes.held import Held
from zkstore.client.recipes.jobs.counting import BlockOwner
from zkstore.client.recipes.lock import is_loss_error
from zkstore.client.recipes.partitioner import HANDOVER_S, MOVED, Partitioner
from zkstore.client.threads.loop import LoopJob, LoopThread
from zkstore.client.threads.waiting import ThreadLatch, deadline_in, in_thread
from zkstore.common.system import clock_s

log = logging.getLogger("zkstore.client")


class _Call:
    """`settled` is set when the call has ended, or is itself closing the client, and so cannot be awaited."""

    def __init__(self, partition: str | int) -> None:
        self.partition = partition
        self.thread: int | None = None  # the id of the thread that runs the call; None until it starts
        self.settled = ThreadLatch()


class PartitionCalls:
    """One `run` of a blocking partitioner. `function` also gets a latch that is set when it has to stop."""

    def __init__(
        self, loop: LoopThread, partitioner: Partitioner, function: Callable[[str | int, Held, ThreadLatch], object]
    ) -> None:
        self._loop = loop
        self._partitioner = partitioner
        self._function = function
        self._job = LoopJob(self._be_member)
        self._calls: set[_Call] = set()
        self._deadline = math.inf  # until when the calls are awaited, once they were told to stop

    def run(self) -> None:
        """Be a member, until an error, Ctrl-C, a time limit or the client's `close`."""
        self._loop.check_caller()
        try:
            self._loop.run_job(self._job, deadline_in(None)).result()
        finally:
            # The caller may close the client next, which would hand over partitions whose threads are still at work.
            self._begin_waiting()
            try:
                self._job.done.wait(self._deadline)
            except BaseException:  # After another Ctrl-C, `close` must not wait either.
                self._deadline = clock_s()
                raise

    def stop(self) -> None:
        """Tell the calls to stop."""
        if self._deadline == math.inf:
            self._begin_waiting()
            self._loop.cancel(self._job)
        for call in self._calls.copy():
            if call.thread == threading.get_ident():
                call.settled.set()

    def join(self) -> None:
        """After `stop`, wait for the calls. Warn of those that still run when their time is up."""
        if late := [call.partition for call in self._calls.copy() if not call.settled.wait(self._deadline)]:
            log.warning(
                "closing the client while the calls for the partitions %r of %s still run, so the next member"
                " waits for them, or for this process to end; let each call return once `held.is_lost` is true",
                sorted(late, key=str),
                self._partitioner.path,
            )

    def _begin_waiting(self) -> None:
        self._deadline = min(self._deadline, clock_s() + HANDOVER_S)

    async def _be_member(self) -> None:
        self._loop.workers.add(self)
        try:
            await self._partitioner.run(self._work)
        finally:
            self._loop.workers.discard(self)

    async def _work(self, partition: str | int, held: Held) -> None:
        over = ThreadLatch()
        ended = asyncio.Event()
        errors: list[Exception] = []
        call = _Call(partition)

        def run_call() -> None:
            call.thread = threading.get_ident()
            try:
                # `join` has not seen a call that begins after `stop`.
                if self._deadline == math.inf:
                    self._function(partition, held, over)
            except Exception as error:
                errors.append(error)
                if held.is_lost and not is_loss_error(error):  # `run` raises only the errors before a loss.
                    path = self._partitioner.path
                    log.exception("the call for the partition %r of %s failed as it stopped", partition, path)
            except BaseException as error:  # It must neither count as a return, nor end the client's loop.
                errors.append(RuntimeError(f"the call for the partition {partition!r} ended with {error!r}"))
                raise
            finally:
                self._calls.discard(call)
                held._jobs.leave(call)
                call.settled.set()
                self._loop.soon(ended.set)

        self._calls.add(call)
        held._jobs.enter(call, BlockOwner(is_daemon_thread=True))  # `close` waits for it in `join` instead.
        try:
            in_thread(run_call)
        except RuntimeError:  # No thread could be started.
            self._calls.discard(call)
            held._jobs.leave(call)
            raise
        try:
            await ended.wait()
        except asyncio.CancelledError:
            held._give_up(MOVED)
            over.set()
            with anyio.CancelScope(shield=True) as waiting:
                undo = held._lease.on_end(waiting.cancel)  # If the session ends, the partition is released anyway.
                await ended.wait()
            undo()
            raise
        finally:
            over.set()
        if errors:
            raise errors[0]
