"""Checkpoints while the server serves: when one is due, and how it gets to disk without anybody waiting for it.

The tree's changed znodes are captured exactly as of one zxid, in slices taken between two turns of the loop, and
written in another thread. Now and then a snapshot is copied from the checkpoint, and history is purged to its budget:
not after each one, because under full load checkpoints follow each other within seconds.
"""

from __future__ import annotations

import logging
import threading
import time
from pathlib import Path
from typing import Final

import trio

from zkstore import failpoints
from zkstore.errors import DamageError, DiskFullError, GivenUpError, StorageError
from zkstore.limits import SNAPSHOT_EVERY_S
from zkstore.model.tree import Tree
from zkstore.server import memory
from zkstore.storage import former_history
from zkstore.storage.image import Counts
from zkstore.storage.store import Store
from zkstore.summary import Summary

logger = logging.getLogger(__name__)

_SLICE: Final = 250  # znodes captured in one turn: well under a millisecond
_SLICE_MAX: Final = 4_000  # some milliseconds, for which clients wait
_SLICE_BYTES: Final = 4 << 20  # under a limit of memory: a slice keeps its records alive, even overwritten ones
_PACE: Final = 2
"""So many znodes to each txn, or to each znode changed, since the last slice. Under full load a turn of the loop has
thousands, and a checkpoint that does not keep up leaves more and more to the next one, or to a start."""
_ZNODES_PER_TXN: Final = 2  # changed by a create or a delete, the parent's record being one of them
_SNAPSHOT_PARTS: Final = 8  # of the history budget: what the log may grow by until the next snapshot
_LOG_GROWTH_BYTES: Final = 8 << 20  # at least, before its size alone asks for a checkpoint
_MANY_ZNODES: Final = 10_000  # Their checkpoint takes some megabytes.
_LOOK_EVERY_S: Final = 0.25
_RETRY_S: Final = 10.0
_PURGE_STEPS: Final = 4
_NONE_WRITTEN: Final = "no checkpoint is written; the log keeps everything meanwhile"
_LOG_LOOK_S: Final = 0.005
_LOG_PATIENCE_S: Final = 10.0
_LAST_S: Final = 1.0
"""For what is written when the server ends. A start replays in that time about as much as this would spare it."""


class Checkpoints:
    """Keeps one store's checkpoint close behind one tree.

    Attributes:
        duration_ms: how long checkpoints took.
        lock: held while the checkpoint is written or copied. Code that replaces it holds the lock, too.
    """

    def __init__(
        self,
        tree: Tree,
        store: Store,
        *,
        checkpoint_txns: int,
        snapshot_every_s: float = SNAPSHOT_EVERY_S,
    ) -> None:
        self.duration_ms = Summary()
        self.lock = threading.Lock()
        self._is_held = self._is_ending = False
        self._tree = tree
        self._store = store
        self._checkpoint_txns = checkpoint_txns
        mark = store.checkpoint.mark()
        self._snapshot_every_s = snapshot_every_s
        self._log_growth_max = store.history_bytes_max // _SNAPSHOT_PARTS
        self._log_bytes_done = 0
        self._snapshot_s: float | None = None
        self._log_bytes_then = 0
        self._done_zxid = 0 if mark is None else mark.zxid  # What was replayed counts: else crashes would add it up.

    async def run(self) -> None:
        """Write a checkpoint whenever one is due, until cancelled."""
        while True:
            await trio.sleep(_LOOK_EVERY_S)
            if self._is_due() and not await self.write():
                await trio.sleep(_RETRY_S)

    def _is_due(self) -> bool:
        """Whether so much was written that a checkpoint is worth its while: the log before it can never be dropped.

        One txn may change thousands of znodes, and thousands of txns the same one: a start replays both.
        """
        txns = self._tree.zxid - self._done_zxid
        if max(txns, self._tree.dirty_count // _ZNODES_PER_TXN) >= self._checkpoint_txns:
            return True
        growth_max = max(self._log_growth_max, _LOG_GROWTH_BYTES)
        batch_bytes_max = self._store.checkpoint.batch_bytes_max
        if batch_bytes_max is not None:  # One that comes in time fits into one batch, and needs no copy of the file.
            growth_max = min(growth_max, max(batch_bytes_max // 2, _SLICE_BYTES))
        return txns > 0 and self._store.log.used_bytes() - self._log_bytes_done > growth_max

    def hold(self) -> None:
        """Begin no checkpoint until `go_on`: another tree is about to take the place of this one, or another log."""
        self._is_held = True
        self._store.snapshots.haste.set()

    def may_go_on(self) -> bool:
        """Whether a long job may keep `lock`, because nothing urgent is about to need it."""
        return not (self._is_held or self._is_ending)

    def go_on(self, tree: Tree) -> None:
        """Keep the checkpoint of this tree from now on."""
        self._is_held = False
        self._spare_the_disk()
        if tree is not self._tree:
            self._tree = tree
            self._done_zxid = tree.zxid

    async def write(self, *, with_snapshot: bool = False) -> bool:
        """Bring the checkpoint up to the tree as it is now; `with_snapshot`, copy it, too, whether that is due or not,
        and at full speed, because a caller waits for it.

        False if the disk was full, the server ends, or another tree is about to take this one's place.
        """
        if with_snapshot:
            self._store.snapshots.haste.set()  # for a copy that is under way, too
        await trio.to_thread.run_sync(self.lock.acquire)
        try:
            return not self._is_held and await self._write(with_snapshot)
        finally:
            self.lock.release()
            if with_snapshot:
                self._spare_the_disk()

    async def spare_readers(self) -> None:
        """Under a limit of memory, write a checkpoint now: a reader holds all that has changed since the last one."""
        if self._store.checkpoint.batch_bytes_max is not None and self._tree.zxid > self._done_zxid:
            await self.write()

    def expect(self, tree: Tree | None) -> None:
        """See `Store.expect`."""
        self._store.expect(tree)

    async def copy_past(self) -> Path:
        """Copy all that can be seen of the past, which is committed, into a data directory of its own, before the
        leader's tree replaces it.

        Raises StorageError.
        """
        in_thread = trio.to_thread.run_sync
        self._store.snapshots.haste.set()
        await in_thread(self.lock.acquire)
        try:
            log = self._store.log
            await self._await_log(self._tree.zxid)
            await in_thread(log.set_settled_epoch, log.epochs.accepted)
            await in_thread(self._store.keep_base)
            return await in_thread(former_history.copy, self._store.directory, self._store.history_bytes_max)
        finally:
            self.lock.release()
            self._spare_the_disk()

    def hurry(self) -> None:
        """The server ends, and waits for what is under way, but not for long."""
        self._is_ending = True
        haste = self._store.snapshots.haste
        haste.until_s = time.perf_counter() + _LAST_S
        haste.set()

    async def write_last(self) -> None:
        """Spare the next start the replay, where that is soon done."""
        self.hurry()
        if self._tree.dirty_count and self._tree.zxid:
            await self.write()

    def _spare_the_disk(self) -> None:
        """The caller has what it waited for. Copy slowly again, unless a new tree or the stop is waiting."""
        if not (self._is_held or self._is_ending):
            self._store.snapshots.haste.clear()

    async def _write(self, with_snapshot: bool) -> bool:
        started_s = time.perf_counter()
        try:
            await trio.to_thread.run_sync(self._store.keep_base)
        except (DiskFullError, GivenUpError) as error:
            _tell(_NONE_WRITTEN, error)
            return False
        if self._is_held:  # since this one was begun
            return False
        failpoints.hit("checkpoints.captured")
        capture = self._tree.begin_capture()
        counts = Counts(capture.tree_znodes, capture.tree_data_bytes, capture.tree_ephemerals)
        in_thread = trio.to_thread.run_sync
        try:
            await in_thread(self._store.begin_checkpoint)
            is_limited = self._store.checkpoint.batch_bytes_max is not None
            slice_, zxid, dirty_count = 1 if is_limited else _SLICE, self._tree.zxid, self._tree.dirty_count
            while znodes := capture.take(slice_):
                if time.perf_counter() >= self._store.snapshots.haste.until_s:
                    raise GivenUpError("The server is stopping, and the next start replays the log")
                await in_thread(self._store.put_checkpoint, znodes)
                written = max(self._tree.zxid - zxid, self._tree.dirty_count - dirty_count)
                slice_ = min(max(_SLICE, _PACE * written), _SLICE_MAX)
                if is_limited:  # Else all is one batch, which keeps its records to the end.
                    capture.release(znodes)
                    size = sum([len(path) + len(record or b"") for path, record in znodes])
                    slice_ = min(slice_, 1 + _SLICE_BYTES * len(znodes) // (1 + size))
                zxid, dirty_count = self._tree.zxid, self._tree.dirty_count
            await self._await_log(capture.zxid)
            await in_thread(self._store.finish_checkpoint, capture.zxid, capture.digest, capture.sessions, counts)
        except (DiskFullError, GivenUpError) as error:
            _tell(_NONE_WRITTEN, error)
            self._store.abandon_checkpoint()
            self._tree.abandon_capture()
            return False
        except trio.Cancelled:
            self._store.abandon_checkpoint()
            self._tree.abandon_capture()
            raise
        failpoints.hit("checkpoints.written")
        self._tree.end_capture()
        self._done_zxid = capture.zxid
        took_ms = (time.perf_counter() - started_s) * 1000
        self.duration_ms.add(took_ms)
        logger.info("checkpoint at zxid %#x: %d changed znodes in %.0f ms", capture.zxid, capture.count, took_ms)
        if with_snapshot or self._is_snapshot_due():
            self._snapshot_s = trio.current_time()
            await self._keep_history()
            self._log_bytes_then = (
                self._store.log.used_bytes()
            )  # Without what was purged, or the log would grow by that.
        self._log_bytes_done = self._store.log.used_bytes()
        # Under load the next checkpoint will use that memory again.
        if capture.count >= _MANY_ZNODES and self._tree.dirty_count < _SLICE and not self._is_ending:
            await in_thread(memory.give_back)
        return True

    async def _await_log(self, zxid: int) -> None:
        """An observer's log is a little behind its tree (`disk.OwedSegments`), and what is kept of a tree must not be
        ahead of the log. Raises DiskFullError where that takes too long."""
        with trio.move_on_after(_LOG_PATIENCE_S):
            while self._store.log.end.zxid < zxid:
                await trio.sleep(_LOG_LOOK_S)
            return
        raise DiskFullError(f"the log has not reached {zxid:#x} yet")

    def _is_snapshot_due(self) -> bool:
        """Whether some time has passed since the last one, or the log has grown by a good part of the budget."""
        if self._snapshot_s is None or trio.current_time() - self._snapshot_s >= self._snapshot_every_s:
            return True
        return self._store.log.used_bytes() - self._log_bytes_then > self._log_growth_max

    async def _keep_history(self) -> None:
        """A snapshot of the checkpoint, then as much purging as the budget asks for: most of all on a full disk."""
        try:
            failpoints.hit("checkpoints.before_snapshot")
            try:
                await trio.to_thread.run_sync(self._store.take_snapshot)
            except DiskFullError as error:
                _tell("no snapshot is copied", error)
            failpoints.hit("checkpoints.before_purge")
            while await trio.to_thread.run_sync(self._store.purge, _PURGE_STEPS):
                pass
        except GivenUpError as error:
            _tell("no snapshot is copied", error)
        except DiskFullError as error:
            _tell("history is not purged", error)
        except DamageError as error:
            logger.error("history is not purged: %s", error)


def _tell(what: str, error: StorageError) -> None:
    """Log a full disk, which needs the operator; an ending server does not."""
    logger.log(logging.INFO if isinstance(error, GivenUpError) else logging.ERROR, "%s. %s", what, error)
