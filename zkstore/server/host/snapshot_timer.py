"""Takes snapshots by the clock, so that a lightly used server has recent ones too.

The timer's work is extra. It purges no log, and `Checkpoints` schedules its own checkpoints, snapshots and purges as if
there were no timer. `storage.retention` says when there is room for a timed snapshot, and purges such snapshots first.
"""

from __future__ import annotations

import logging
import math
import os
from typing import Final

import trio

from zkstore.common.clock import wall_ms
from zkstore.errors import DamageError, GivenUpError, StorageError
from zkstore.limits import SNAPSHOT_INTERVAL_S
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.storage import disk_space
from zkstore.storage.damage import LOG
from zkstore.storage.retention import SMALL_TREE_BYTES
from zkstore.storage.store import Store

logger = logging.getLogger(__name__)

_GOLDEN_RATIO: Final = (1 + math.sqrt(5)) / 2  # Its multiples spread evenly over an interval, however many there are.


def first_delay_s(interval_s: float, server_id: int | None, wall_s: float) -> float:
    """Return the time from a start to the first snapshot. `server_id` is None for a standalone server.

    Each member has its own moment within the interval, by the wall clock, so that it does not matter when it started.
    """
    if server_id is None:
        return interval_s
    moment_s = server_id * _GOLDEN_RATIO * interval_s
    return interval_s / 2 + (moment_s - wall_s) % interval_s


class SnapshotTimer:
    """Writes a checkpoint and a snapshot every `interval_s` if anything has changed, or never if that is 0.

    None stands for the default interval. The timer then writes only if the tree is small and its snapshot can be kept.
    A larger tree costs many writes. After a checkpoint alone, the recent past must be replayed from an older snapshot.
    """

    def __init__(self, store: Store, checkpoints: Checkpoints, interval_s: float | None, server_id: int | None) -> None:
        self._store = store
        self._checkpoints = checkpoints
        self._interval_s = SNAPSHOT_INTERVAL_S if interval_s is None else interval_s
        self._is_default = interval_s is None
        self._server_id = server_id
        self._done_zxid = self._checkpoint_zxid()

    async def run(self) -> None:
        """Write at each interval, until cancelled. Moments that pass during a write are skipped."""
        interval_s = self._interval_s
        if not interval_s:
            return
        first_s = trio.current_time() + first_delay_s(interval_s, self._server_id, wall_ms() / 1000)
        await trio.sleep_until(first_s)
        while True:
            await self.write()
            await trio.sleep(interval_s - (trio.current_time() - first_s) % interval_s)

    async def write(self) -> None:
        """Do the work of one interval. Whatever fails or must wait is left to the next interval."""
        checkpoints = self._checkpoints
        # A file that changes during a scrub would have to be read again.
        if checkpoints.tree.zxid == self._done_zxid or checkpoints.scrubbed not in (None, LOG):
            return
        if not await trio.to_thread.run_sync(self._is_worthwhile):
            return
        if checkpoints.tree.zxid == self._checkpoint_zxid() or await checkpoints.write(is_timed=True):
            await trio.to_thread.run_sync(self._take_snapshot)

    def _is_worthwhile(self) -> bool:
        tree_bytes = self._tree_bytes()
        if self._is_default and (
            tree_bytes > SMALL_TREE_BYTES or not self._store.has_room_for_timed_snapshot(tree_bytes)
        ):
            return False
        directory = self._store.directory
        # A refused checkpoint stops the server, although its log may still take writes.
        for path in (directory.root, directory.tree, directory.tree / "data.mdb"):
            if os.path.lexists(path) and not os.access(path, os.W_OK):
                logger.warning("skipped a timed snapshot, because %s is read-only. Check its owner and its disk", path)
                return False
        try:
            space = disk_space.DiskSpace.at(directory.root)
        except OSError as error:
            logger.warning("skipped a timed snapshot. %s", error)
            return False
        if space.free_bytes < space.needed_bytes(2 * tree_bytes):  # Leave room for the work that is necessary.
            logger.warning("skipped a timed snapshot, because the disk has only %s", space)
            return False
        return True

    def _take_snapshot(self) -> None:
        with self._checkpoints.lock:
            if not self._checkpoints.may_continue() or self._store.damage.needs_checkpoint:
                return
            try:
                if snapshot := self._store.take_timed_snapshot(self._tree_bytes()):
                    logger.info("snapshot at zxid %#x, by the clock", snapshot.zxid)
                self._done_zxid = self._checkpoint_zxid()
            except DamageError as error:
                self._store.report_damage(error)
            except StorageError as error:
                level = logging.INFO if isinstance(error, GivenUpError) else logging.WARNING
                logger.log(level, "skipped a timed snapshot. %s", error)

    def _checkpoint_zxid(self) -> int:
        mark = self._store.checkpoint_mark
        return 0 if mark is None else mark.zxid

    def _tree_bytes(self) -> int:
        tree = self._checkpoints.tree
        return disk_space.tree_bytes(len(tree.records), tree.data_bytes)
