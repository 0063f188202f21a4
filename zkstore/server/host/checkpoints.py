"""Schedules checkpoints, and writes them in the background without blocking clients.

A checkpoint captures the changed znodes exactly as of one zxid. The event loop takes them in slices between its other
work, and a thread writes them. From time to time the checkpoint is copied to a snapshot, and history is purged down to
its budget. That does not happen after every checkpoint, because under full load checkpoints are only seconds apart. The
larger the tree, the more the log must grow between two snapshots, so that copies stay a small part of the disk's work.

Invariants:

- A checkpoint is never ahead of the log. Otherwise a crash could leave a log that ends before the checkpoint's zxid.
- If a checkpoint fails, its znodes are marked as changed again. Otherwise the next checkpoint would lack them.
- Whatever writes, copies or replaces the checkpoint holds `Checkpoints.lock`, so no copy sees a half-written file.

For example, /a and /b have changed when a capture begins at zxid 100. The first slice writes /a. Then txn 101 changes
/b, so the tree saves the old record of /b for the capture, and the second slice writes that record. The checkpoint
shows exactly zxid 100. A restart replays txn 101 from the log, and the next checkpoint writes /b again.

A checkpoint also repairs the large files that are known to be damaged; see `storage.damage`.

Copies are throttled, unless the event `machine.urgency` is set. That event also has a deadline, `until_s`, at which
unfinished work is abandoned.
"""

import logging
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.common import failpoints
from zkstore.common.slicing import batches
from zkstore.common.summary import Summary
from zkstore.errors import DamageError, DiskFullError, GivenUpError, MissingFileError, StorageError
from zkstore.limits import SNAPSHOT_EVERY_S
from zkstore.model.capture import Capture
from zkstore.model.tree import Tree
from zkstore.server.host.interfaces import Machine
from zkstore.server.runtime import memory
from zkstore.storage import retention
from zkstore.storage.damage import CHECKPOINT, LOG, Place, Step
from zkstore.storage.tree_image import TreeCounts

logger = logging.getLogger(__name__)

CHECK_SHARE: Final = 0.02
"""The share of one core that a scrub may use. A scrub reads all files to find damage.

Checking new snapshots for damage has a separate share of the same size.
"""

_CHEAP_CHECK_S: Final = 0.05  # A snapshot that uses at most this much CPU time does not delay the next snapshot.
_ATTEMPTS: Final = 4  # The checkpoint, a snapshot and the log may each turn out to be damaged.
_SLICE: Final = 250  # Znodes captured per loop iteration. This takes well under a millisecond.
_SLICE_MAX: Final = 4_000  # The largest slice, which blocks clients for a few milliseconds.
_REWRITE_SLICE: Final = 1_000  # Znodes per slice while a damaged checkpoint is written again in full.
# The largest slice under a memory limit. A slice keeps its records alive, even overwritten ones.
_SLICE_BYTES: Final = 4 << 20
_SLICE_PER_CHANGE: Final = 2
"""Capture this many znodes for each txn, or changed znode, since the last slice.

Under full load one loop iteration handles thousands of txns. A checkpoint that does not keep up leaves more and more
work to the next one, or to recovery.
"""
_ZNODES_PER_TXN: Final = 2  # A create or a delete changes the znode and its parent.
# An interval is `snapCount` txns. At startup, loading this many znodes takes about as long as replaying one interval,
# with the default `snapCount`.
_ZNODES_PER_INTERVAL: Final = 200_000
_INTERVALS_MAX: Final = 3
_LOG_GROWTH_BYTES: Final = 8 << 20  # The least log growth that triggers a checkpoint by size alone.
_MANY_ZNODES: Final = 10_000  # A checkpoint of this many znodes allocates a few megabytes.
_POLL_INTERVAL_S: Final = 0.25
_RETRY_S: Final = 10.0
_PURGE_STEPS: Final = 4  # A purge works in short steps, and each call in a thread does this many.
_NONE_WRITTEN: Final = "skipped a checkpoint; the log still has every txn"
_FAILURES: Final = {
    Step.REMOVE_DAMAGED_SNAPSHOTS: "could not remove a damaged snapshot",
    Step.TAKE_SNAPSHOT: "skipped a snapshot",
    Step.REBUILD_LOG: "could not repair the log yet",
    Step.PURGE: "could not purge history",
}
_RECOVERABLE_ERRORS: Final = (DamageError, DiskFullError, GivenUpError, MissingFileError)
_LOG_POLL_S: Final = 0.005
_LOG_TIMEOUT_S: Final = 10.0
_READER_TIMEOUT_S: Final = 30.0
_SHUTDOWN_DEADLINE_S: Final = 1.0
"""The time allowed for the final checkpoint at shutdown. Replaying the same changes at startup is about as fast."""


class Checkpoints:
    """Keeps a store's checkpoint close behind its in-memory tree.

    Attributes:
        backups: each returns whether a backup is reading the checkpoint. The timer then waits.
        before_purge: runs in a thread before the log may lose its oldest segments.
        duration_ms: how long checkpoints took.
        is_compacting: a compaction is running. It has planned the room on the disks, so no snapshot is due.
        lock: held while the checkpoint is written, copied or replaced.
        scrubbed: the file that a scrub is reading. Routine work leaves that file alone, unless the log grows too much.
        skipped_zxid: the zxid at which a snapshot was last skipped to spare the disk. A learner should not be sent an
            older snapshot.
    """

    def __init__(
        self, tree: Tree, machine: Machine, *, checkpoint_txns: int, snapshot_every_s: float = SNAPSHOT_EVERY_S
    ) -> None:
        self.backups: set[Callable[[], bool]] = set()
        self.before_purge: Callable[[], None] | None = None
        self.duration_ms = Summary()
        self.is_compacting = False
        self.lock = machine.tree_lock
        self.scrubbed: Place | None = None
        self.skipped_zxid = 0
        self._rest_until_s = -math.inf  # A snapshot before this time would exceed `CHECK_SHARE`.
        self._is_paused = self._is_stopping = False
        self._tree = tree
        self._machine = machine
        self._store = machine.store
        self._in_thread = machine.in_thread
        self._checkpoint_txns = checkpoint_txns
        self._snapshot_every_s = snapshot_every_s
        self._log_growth_max = self._store.history_bytes_max // retention.PURGE_DIVISOR
        self._log_bytes_at_checkpoint = 0
        self._snapshot_s: float | None = None  # when the last snapshot began; None if there was none since the start
        self._log_bytes_at_snapshot = 0
        self._log_bytes_at_purge = self._log_bytes()
        self._znodes_at_checkpoint = len(tree.records)
        # Replayed txns count towards the next checkpoint; otherwise repeated crashes would make the replay ever longer.
        mark = self._store.checkpoint_mark
        self._done_zxid = 0 if mark is None else mark.zxid
        # Timed checkpoints restart no count. Otherwise a light load would never make a purge due.
        self._counted_from_zxid = self._done_zxid
        self._timed_znodes = 0  # the znodes that timed checkpoints have written since that zxid

    @property
    def tree(self) -> Tree:
        """The tree that is being saved."""
        return self._tree

    async def run(self, sleep: Callable[[float], Awaitable[None]] | None = None) -> None:
        """Write a checkpoint whenever one is due, until cancelled. `sleep` waits between two polls."""
        sleep = sleep or self._machine.sleep
        while True:
            await sleep(_POLL_INTERVAL_S)
            if self._is_due():
                if not await self.write():
                    await self._machine.sleep(_RETRY_S)
            elif self._log_bytes() - self._log_bytes_at_purge > self._growth_max() and self.scrubbed != LOG:
                self.skipped_zxid = self._tree.zxid
                await self._purge()

    def _is_due(self) -> bool:
        """Return whether enough was written to justify a checkpoint. The log can only be purged up to a checkpoint.

        Both txns and changed znodes count: one txn may change thousands of znodes, and thousands of txns may change the
        same znode. Recovery has to replay either.
        """
        if self.scrubbed == CHECKPOINT and self._can_wait(self._log_bytes_at_checkpoint):
            return False
        txns = self._tree.zxid - self._counted_from_zxid
        if max(txns, self._tree.dirty_count // _ZNODES_PER_TXN) >= self._checkpoint_txns * self._intervals():
            return True
        # A few txns with large values are quick to replay. So the log's growth in bytes justifies a checkpoint only if
        # a snapshot is to be copied from that checkpoint.
        growth_max = self._growth_max() if self._is_snapshot_worthwhile() else math.inf
        batch_bytes_max = self._machine.batch_bytes_max()
        if batch_bytes_max is not None:
            # Under a memory limit, a checkpoint is written in batches, and several batches need a copy of the file.
            # So write the checkpoint early, while the changes still fit into one batch.
            growth_max = min(growth_max, max(batch_bytes_max // 2, _SLICE_BYTES))
        return txns > 0 and self._log_bytes() - self._log_bytes_at_checkpoint > growth_max

    def _intervals(self) -> float:
        """Return the number of txns that the next checkpoint waits for, as a multiple of `snapCount`.

        Changes that are scattered over a large tree rewrite most of the file, so such checkpoints are made rarer.
        """
        znodes = len(self._tree.records)
        # Do not count created and deleted znodes. Their number is estimated from the change in the tree's size.
        rewritten_count = self._tree.dirty_count + self._timed_znodes - abs(znodes - self._znodes_at_checkpoint)
        if rewritten_count < _MANY_ZNODES:
            return 1
        return min(max(1, znodes / _ZNODES_PER_INTERVAL), _INTERVALS_MAX)

    def _growth_max(self) -> int:
        return max(self._log_growth_max, _LOG_GROWTH_BYTES)

    def _is_snapshot_worthwhile(self) -> bool:
        tree_bytes = memory.estimate_bytes(self._tree.data_bytes, len(self._tree.records))  # A copy is about as large.
        growth_min = retention.log_bytes_between_snapshots(tree_bytes, self._store.history_bytes_max)
        return self._snapshot_s is None or max(0, self._log_bytes() - self._log_bytes_at_snapshot) >= growth_min

    def _can_wait(self, log_bytes_then: int) -> bool:
        """Return whether work may still be postponed for a scrub, or to save the CPU time of a snapshot's checks.

        Work may wait until the log has grown by half of its budget, counted from the earlier size `log_bytes_then`.
        """
        return self._log_bytes() - log_bytes_then < self._store.history_bytes_max // 2

    def _log_bytes(self) -> int:
        return self._store.log.added_bytes()

    def pause(self) -> None:
        """Start no checkpoint until `resume`, because the tree or the log is about to be replaced."""
        self._is_paused = True
        self._machine.urgency.set()

    def may_continue(self) -> bool:
        """Return whether a long job may keep `lock`, because nothing urgent needs it."""
        return not (self._is_paused or self._is_stopping)

    def resume(self, tree: Tree) -> None:
        """Resume checkpointing. `tree` is the tree to save from now on."""
        self._is_paused = False
        self._throttle_copies()
        if tree is not self._tree:
            self._tree = tree
            self._done_zxid = self._counted_from_zxid = tree.zxid
            self._timed_znodes = 0
            self._znodes_at_checkpoint = len(tree.records)
            self.skipped_zxid = 0

    async def write(self, *, with_snapshot: bool = False, is_timed: bool = False) -> bool:
        """Bring the checkpoint up to the current tree.

        `with_snapshot` also copies it to a snapshot, even if none is due, and at full speed because a caller is
        waiting. `is_timed` leaves the history and the schedule as they are; see `snapshot_timer`.

        Returns False if the disk is full, the server is stopping, or the tree is about to be replaced.
        """
        if with_snapshot:
            self._machine.urgency.set()  # This also speeds up a copy that is already running.
        await self._in_thread(self.lock.acquire)
        try:
            # An attempt that finds new damage is followed by another, which repairs it.
            for _ in range(_ATTEMPTS):
                damage_count = self._store.damage.counts.total()
                is_written = False
                if not self._is_paused:
                    is_written = await self._write(with_snapshot, is_timed)
                if self._store.damage.counts.total() == damage_count:
                    break
            return is_written
        finally:
            self.lock.release()
            if with_snapshot:
                self._throttle_copies()

    async def write_for_readers(self) -> None:
        """Write a checkpoint now if memory is limited.

        Code that reads the tree from the files has to keep every change since the last checkpoint in memory.
        """
        if self._machine.batch_bytes_max() is not None and self._tree.zxid > self._done_zxid:
            await self.write()

    async def await_log_for_reader(self, zxid: int) -> None:
        """Give a slow disk time to log the applied txns up to `zxid`. The reader itself reports if they are missing."""
        with suppress(DiskFullError):
            await self._await_log(zxid, _READER_TIMEOUT_S)

    async def copy_history(self, copy: Callable[[], Path]) -> Path:
        """Run `copy` in a thread, once the files hold all committed history.

        No checkpoint or purge runs meanwhile. Raises StorageError.
        """
        self._machine.urgency.set()
        await self._in_thread(self.lock.acquire)
        try:
            log = self._store.log
            await self._await_log(self._tree.zxid)
            await self._in_thread(lambda: log.set_committed_epoch(log.epochs.accepted))
            await self._in_thread(self._store.snapshot_installed_tree)
            return await self._in_thread(copy)
        finally:
            self.lock.release()
            self._throttle_copies()

    def begin_shutdown(self) -> None:
        """Finish running work at full speed and within a short deadline, because the server is stopping."""
        self._is_stopping = True
        self._machine.urgency.until_s = self._precise_s() + _SHUTDOWN_DEADLINE_S
        self._machine.urgency.set()

    async def write_final(self) -> None:
        """Write a last checkpoint if that is quick, so that the next start need not replay the log."""
        self.begin_shutdown()
        # This is the last chance to repair the files from memory.
        if self._store.damage.needs_checkpoint or self._machine.lacks_files():
            self._machine.urgency.until_s = math.inf
            await self.write()
        elif (self._tree.dirty_count or self._timed_znodes) and self._tree.zxid:
            await self.write()

    def _throttle_copies(self) -> None:
        """Throttle snapshot copies again, unless a new tree or the shutdown is still waiting."""
        if not (self._is_paused or self._is_stopping):
            self._machine.urgency.clear()

    async def _write(self, with_snapshot: bool, is_timed: bool) -> bool:
        """Write one checkpoint, and return whether that has succeeded. The caller holds `lock`."""
        started_s = self._precise_s()
        if not await self._in_thread(self._restore_files):
            return False

        is_afresh = CHECKPOINT in self._store.damage  # A damaged checkpoint cannot be updated in place.
        try:
            if is_afresh:
                await self._put_all_znodes()
            else:
                # If the log starts at the old checkpoint, as after a leader's snapshot, history needs a copy of it.
                await self._in_thread(self._store.snapshot_installed_tree)
        except _RECOVERABLE_ERRORS as error:
            self._on_failure(_NONE_WRITTEN, error)
            return False
        if self._is_paused:  # Paused while the thread was running.
            self._store.abandon_checkpoint()
            return False

        failpoints.hit("checkpoints.captured")
        capture = self._tree.begin_capture()
        log_bytes = self._log_bytes()
        try:
            is_written = await self._write_capture(capture, is_afresh)
        except BaseException:
            self._store.abandon_checkpoint()
            self._tree.abandon_capture()
            raise
        self._tree.end_capture()
        if not is_written:
            return False

        self._done_zxid = capture.zxid
        if is_afresh:
            self._store.report_repair(CHECKPOINT, "the whole tree was written again from memory")
        took_ms = (self._precise_s() - started_s) * 1000
        self.duration_ms.add(took_ms)
        logger.info("checkpoint at zxid %#x: %d changed znodes in %.0f ms", capture.zxid, capture.count, took_ms)
        if capture.count >= _MANY_ZNODES:
            # This frees one dict at a time. Returning would free them all at once, and block the event loop.
            await self._in_thread(capture.paths.clear)
        if is_timed and not is_afresh:
            self._timed_znodes += capture.count
        else:
            self._counted_from_zxid = capture.zxid
            self._timed_znodes = 0
            self._znodes_at_checkpoint = capture.tree_znodes
            self._log_bytes_at_checkpoint = log_bytes
            await self._update_history(needs_snapshot=with_snapshot or is_afresh)

        # Release memory only when idle, or after a repair. Under load, the next checkpoint reuses it.
        is_idle = capture.count >= _MANY_ZNODES and self._tree.dirty_count < _SLICE
        if (is_idle or is_afresh) and not self._is_stopping:
            await self._in_thread(self._machine.release_free_memory)
        return True

    async def _write_capture(self, capture: Capture, is_afresh: bool) -> bool:
        """Write the changed znodes in slices. If that fails, mark them as changed again, and return False."""
        counts = TreeCounts(capture.tree_znodes, capture.tree_data_bytes, capture.tree_ephemerals)
        try:
            if not is_afresh:
                await self._in_thread(self._store.begin_checkpoint)
            await self._put_slices(capture)
            await self._await_log(capture.zxid)
            await self._in_thread(self._store.finish_checkpoint, capture.zxid, capture.digest, capture.sessions, counts)
        except _RECOVERABLE_ERRORS as error:
            self._on_failure(_NONE_WRITTEN, error)
            for paths in batches(capture.paths, _SLICE_MAX):  # Like `abandon_capture`, but in slices.
                self._tree.mark_dirty(paths)
                await self._machine.sleep(0)
            await self._in_thread(self._store.abandon_checkpoint)
            return False
        failpoints.hit("checkpoints.written")
        return True

    async def _put_slices(self, capture: Capture) -> None:
        """Pass the captured znodes to the store. The slices grow with the rate of writes, so that they keep up."""
        is_limited = self._machine.batch_bytes_max() is not None
        slice_size = 1 if is_limited else _SLICE  # Under a memory limit, begin with one znode to learn its size.
        zxid = self._tree.zxid
        dirty_count = self._tree.dirty_count
        while znodes := capture.take(slice_size):
            if self._precise_s() >= self._machine.urgency.until_s:
                raise GivenUpError("The server is stopping, and the next start replays the log")
            await self._in_thread(self._store.put_checkpoint, znodes)

            new_changes = max(self._tree.zxid - zxid, self._tree.dirty_count - dirty_count)
            slice_size = min(max(_SLICE, _SLICE_PER_CHANGE * new_changes), _SLICE_MAX)
            if is_limited:  # Without a limit there is only one batch, which keeps its records until the end.
                capture.release(znodes)
                size = sum([len(path) + len(record or b"") for path, record in znodes])
                # Take as many znodes as fit into `_SLICE_BYTES` at the last slice's average size, and at least one.
                slice_size = min(slice_size, 1 + _SLICE_BYTES * len(znodes) // (1 + size))
            zxid = self._tree.zxid
            dirty_count = self._tree.dirty_count

    def _precise_s(self) -> float:
        return self._machine.precise_ns() / 1e9

    def _restore_files(self) -> bool:
        """Write deleted files of the data directory again, and return whether that has succeeded.

        A failure must not stop the server, because its memory may hold the only copy of the data.
        """
        try:
            self._machine.report_missing_checkpoint()
            self._machine.restore_files()
        except StorageError as error:
            logger.error("could not write the missing files again. Keep the server running: it tries again. %s", error)
            return False
        return True

    async def _put_all_znodes(self) -> None:
        """Begin a checkpoint in a new file, and write every znode.

        The znodes are not all from the same zxid. The capture that follows corrects that, because it has every znode
        that changes meanwhile.
        """
        try:
            await self._in_thread(self._machine.begin_checkpoint_afresh)
            for paths in batches(list(self._tree.records), _REWRITE_SLICE):
                if self._is_paused or self._precise_s() >= self._machine.urgency.until_s:
                    raise GivenUpError("The server is stopping, or is replacing its tree")
                await self._in_thread(self._store.put_checkpoint, self._tree.read_for_checkpoint(paths))
        except BaseException:
            self._store.abandon_checkpoint()
            raise

    async def _await_log(self, zxid: int, timeout_s: float = _LOG_TIMEOUT_S) -> None:
        """Wait until the log reaches `zxid`. Raises DiskFullError if that takes too long.

        A checkpoint must not be ahead of the log, which lags behind the tree on an observer or a slow disk.
        """
        until_s = self._machine.loop_time_s() + timeout_s
        while self._store.log.end.zxid < zxid:
            if self._machine.loop_time_s() >= until_s:
                raise DiskFullError(f"the log has not reached {zxid:#x} yet")
            await self._machine.sleep(_LOG_POLL_S)

    async def _update_history(self, *, needs_snapshot: bool) -> None:
        """Take a snapshot and purge after a checkpoint, as far as these are due."""
        is_due = self._is_snapshot_due() and not self.is_compacting
        needs_snapshot = needs_snapshot or (is_due and self._is_snapshot_worthwhile())
        if steps := self._store.damage.steps_after_checkpoint(is_snapshot_due=needs_snapshot):
            self._snapshot_s = self._machine.loop_time_s()
            await self._snapshot_and_purge(steps)
        elif is_due:
            self.skipped_zxid = self._done_zxid
            await self._snapshot_and_purge([Step.PURGE])

    async def _purge(self) -> None:
        """Keep the history within its budget while no checkpoint is due."""
        if self.may_continue() and not self._store.damage.needs_checkpoint and self.lock.acquire(blocking=False):
            try:
                await self._snapshot_and_purge([Step.PURGE])
            finally:
                self.lock.release()

    def _is_snapshot_due(self) -> bool:
        """Return whether the snapshot interval has passed, or the log has grown by a good part of the budget."""
        if self.scrubbed == LOG and self._can_wait(self._log_bytes_at_purge):
            return False
        now_s = self._machine.loop_time_s()
        if now_s < self._rest_until_s and self._can_wait(self._log_bytes_at_snapshot):
            return False
        if self._snapshot_s is None or now_s - self._snapshot_s >= self._snapshot_every_s:
            return True
        return self._log_bytes() - self._log_bytes_at_snapshot > self._log_growth_max

    async def _snapshot_and_purge(self, steps: list[Step]) -> None:
        """Copy the checkpoint to a snapshot, then purge history down to its budget, even if the disk is full."""
        for step in steps:
            try:
                await self._run_step(step)
            except _RECOVERABLE_ERRORS as error:
                self._on_failure(_FAILURES[step], error)
                # If a snapshot did not fit on the disk, go on, because the purge frees space.
                if not (step is Step.TAKE_SNAPSHOT and isinstance(error, DiskFullError)):
                    return

    async def _run_step(self, step: Step) -> None:
        if step is Step.PURGE and self.before_purge is not None:
            await self._in_thread(self.before_purge)
        match step:
            case Step.REMOVE_DAMAGED_SNAPSHOTS:
                await self._in_thread(self._machine.remove_damaged_snapshots)
            case Step.TAKE_SNAPSHOT:
                failpoints.hit("checkpoints.before_snapshot")
                began_s = self._machine.loop_time_s()
                # Normally both the checkpoint and its copy are checked for damage. If this snapshot comes sooner than
                # `CHECK_SHARE` allows, only the copy is checked, which halves the cost.
                checks_source = began_s >= self._rest_until_s
                used_s = await self._in_thread(self._machine.take_snapshot, checks_source)
                # Delay the next snapshot until this one's CPU time is only `CHECK_SHARE` of the time since it began.
                self._rest_until_s = began_s + (used_s - _CHEAP_CHECK_S) / CHECK_SHARE
                self._log_bytes_at_snapshot = self._log_bytes_at_checkpoint
                took_ms = (self._machine.loop_time_s() - began_s) * 1000
                logger.info("snapshot at zxid %#x in %.0f ms", self._done_zxid, took_ms)
            case Step.REBUILD_LOG:
                await self._in_thread(self._machine.rebuild_log)
            case Step.PURGE:
                failpoints.hit("checkpoints.before_purge")
                self._log_bytes_at_purge = self._log_bytes()
                while await self._in_thread(self._store.purge, _PURGE_STEPS):
                    pass

    def _on_failure(self, what: str, error: StorageError) -> None:
        """Log a full disk as an error, because it needs the operator. Giving up at shutdown is only informational."""
        if isinstance(error, DamageError):
            self._store.report_damage(error)
            logger.warning("%s. %s", what, error.problem)
        else:
            logger.log(logging.INFO if isinstance(error, GivenUpError) else logging.ERROR, "%s. %s", what, error)
