"""Runs a compaction (`storage.compaction`) in a serving server, after the scrub that was requested with it."""

import logging

import trio

from zkstore.common.slicing import batches, sorted_in_steps
from zkstore.errors import DamageError, GivenUpError, StorageError
from zkstore.server.health.scrubs import Compaction, DiskUsage
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.storage import compaction, tree_image
from zkstore.storage.compaction_plan import NewerTree, Plan, Planner
from zkstore.storage.disk_space import mib_text
from zkstore.storage.image_size import ImageSize
from zkstore.storage.lmdb_file.scan import Pause
from zkstore.storage.paced_io import Pacer, Urgency
from zkstore.storage.store import HistoryGauge, Store

logger = logging.getLogger(__name__)


class Compactor:
    """Compacts one store. The work ends early at the deadline of `stopping`."""

    def __init__(self, store: Store, checkpoints: Checkpoints, stopping: Urgency) -> None:
        self._store = store
        self._checkpoints = checkpoints
        self._stopping = stopping

    async def run(self, report: Compaction) -> None:
        """Compact, and fill in the report. A failure is reported there too, and does not stop the server."""
        self._checkpoints.is_compacting = True
        try:
            report.before = before = await trio.to_thread.run_sync(self._measure)
            try:
                planner = await trio.to_thread.run_sync(self._planner, await self._newer_tree())
                plan = planner.plan(self._store.history_bytes_max)
                if plan.freed_bytes:
                    await self._carry_out(plan)
                else:
                    report.advice = _advice(planner)
            finally:  # Even a compaction that fails may have purged history.
                report.after = after = await trio.to_thread.run_sync(self._measure)
        except DamageError as error:
            self._store.damage.suspect()
            report.failure = f"{error.problem}. Keep the server running, and try again"
        except StorageError as error:
            report.failure = str(error)
        else:
            sizes = f"from {mib_text(before.total_bytes)} to {mib_text(after.total_bytes)}"
            logger.info("%s", report.advice or f"compacted the files {sizes}")
        finally:
            self._checkpoints.is_compacting = False

    async def _newer_tree(self) -> NewerTree | None:
        """Measure the tree in slices, unless the checkpoint has it already."""
        tree, mark = self._checkpoints.tree, self._store.checkpoint_mark
        if tree.zxid == (0 if mark is None else mark.zxid):
            return None
        size = ImageSize()
        ordered = await trio.to_thread.run_sync(sorted_in_steps, list(tree.records), tree_image.image_order)
        for paths in batches(ordered):
            size.add((path, record) for path in paths if (record := tree.records.get(path)) is not None)
            await trio.lowlevel.checkpoint()
        return NewerTree(tree.zxid, size, tree.dirty_count)

    def _planner(self, newer: NewerTree | None) -> Planner:
        with self._checkpoints.lock:
            return Planner(self._store, newer, self._pause())

    async def _carry_out(self, plan: Plan) -> None:
        await trio.to_thread.run_sync(compaction.require_room, self._store, plan)
        if plan.updates_checkpoint and not await self._checkpoints.write():
            raise GivenUpError("no checkpoint could be written", advice="See the server's log, and try again")
        await trio.to_thread.run_sync(self._compact, plan)

    def _compact(self, plan: Plan) -> None:
        with self._checkpoints.lock:
            compaction.compact(self._store, plan, self._pause(), self._checkpoints.before_purge)

    def _pause(self) -> Pause:
        """Return the pause for a thread that holds the checkpoints' lock."""
        pacer = Pacer(self._stopping)

        def pause() -> None:
            # A learner that waits for a snapshot may be needed for a quorum, so it must not wait for a compaction.
            if self._store.snapshots.urgency.is_set() or not self._checkpoints.may_continue():
                raise GivenUpError("the server needed its files for a snapshot, or is stopping", advice="Try again")
            pacer()

        return pause

    def _measure(self) -> DiskUsage:
        sizes = self._store.sizes()
        history = HistoryGauge(self._store).measure()
        return DiskUsage(
            total_bytes=sizes.total_bytes,
            log_bytes=sizes.log_file_bytes,
            checkpoint_bytes=sizes.tree_bytes,
            snapshots_bytes=sizes.snapshots_bytes,
            history_bytes_max=history.budget_bytes,
            oldest_zxid=hex(history.oldest_zxid),
            oldest_time_ms=history.oldest_ms,
        )


def _advice(planner: Planner) -> str:
    """Say what would free space, after a compaction has found nothing to free."""
    cure = "The tree itself needs this space; delete znodes, and compact again"
    if freed_bytes := planner.plan(history_bytes_max=0).freed_bytes:
        cure = (
            f"Less history would free up to {mib_text(freed_bytes)}: restart the server with a lower"
            " zkstore.historyBytesMax, and compact again"
        )
    return f"nothing can be freed, so nothing was written. {cure}"
