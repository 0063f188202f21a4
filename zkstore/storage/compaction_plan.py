"""Decides what a compaction does, and how much room that needs. Nothing here writes a file.

A newer checkpoint drops deleted znodes, and a new snapshot lets more of the log go, but both also take space. So each
combination of the two is worked out, with the purge that would follow. The one that frees the most is chosen.
"""

import sys
from bisect import bisect_left
from collections import Counter
from contextlib import closing
from dataclasses import replace
from typing import Final, NamedTuple

from zkstore.common.slicing import batches
from zkstore.storage import retention, snapshots, tree_image
from zkstore.storage.durable_files import storage_errors
from zkstore.storage.image_size import PAGE_BYTES, ImageSize
from zkstore.storage.lmdb_file.scan import Pause
from zkstore.storage.retention import RetainedHistory
from zkstore.storage.store import Store

# Even a new copy has a few free pages. So a copy must free this much, plus a small part of its own size.
_GAIN_BYTES_MIN: Final = 64 * PAGE_BYTES
_GAIN_DIVISOR: Final = 64
_SLICE_ZNODES: Final = 64


class NewerTree(NamedTuple):
    """The tree in memory, which differs from the checkpoint in `changed_znodes`."""

    zxid: int
    size: ImageSize
    changed_znodes: int


class Plan(NamedTuple):
    """The steps of a compaction, in their order.

    Attributes:
        freed_bytes: by how much the files will shrink. With 0, there is nothing to do.
        tree_room_bytes: the most that the checkpoint and the snapshots grow at any time.
        added_bytes: by how much they may have grown when the log is copied.
        log_room_bytes: the size of the log's copy.
    """

    updates_checkpoint: bool = False
    rewrites_checkpoint: bool = False
    takes_snapshot: bool = False
    rewrites_log: bool = False
    freed_bytes: int = 0
    tree_room_bytes: int = 0
    added_bytes: int = 0
    log_room_bytes: int = 0


class _CheckpointSizes(NamedTuple):
    """The checkpoint's file, its pages in use, two kinds of those, and all its pages after a rewrite."""

    file_bytes: int = 0
    used_bytes: int = 0
    leaf_bytes: int = 0
    meta_bytes: int = 0
    rewritten_bytes: int = 0


class Planner:
    """Measures a store, in which no checkpoint or purge may run meanwhile. Raises DamageError and StorageError."""

    def __init__(self, store: Store, newer: NewerTree | None, pause: Pause) -> None:
        self._store = store
        self._newer = newer
        self._needed_zxid = store.needed_zxid
        self._history = history = store.history()
        self._checkpoint = _measure_checkpoint(store, pause)
        with storage_errors(store.log.path):
            self._log_file_bytes = (store.log.path / "data.mdb").stat().st_size
        ends = {zxid for zxid, _ in history.snapshots} | {history.checkpoint_zxid, self._needed_zxid or 0}
        self._log_shares = _log_shares_after(store, sorted(ends | {newer.zxid if newer else 0}), pause)

    def plan(self, history_bytes_max: int) -> Plan:
        """Return the plan that frees the most with this budget. A further step must be worth its writes."""
        best = Plan()
        for newer in (None, self._newer) if self._newer else (None,):
            for takes_snapshot in (False, True):
                plan = self._plan(history_bytes_max, newer, takes_snapshot)
                if _is_worthwhile(plan.freed_bytes - best.freed_bytes, plan.added_bytes):
                    best = plan
        return best

    def _plan(self, budget_bytes: int, newer: NewerTree | None, takes_snapshot: bool) -> Plan:
        history, old = self._history, self._checkpoint
        added_bytes = tree_room_bytes = 0
        if newer is None:
            rewrites_checkpoint = _is_worthwhile(old.file_bytes - old.rewritten_bytes, old.rewritten_bytes)
            image_bytes = old.rewritten_bytes if rewrites_checkpoint else old.used_bytes
            tree_room_bytes = image_bytes if rewrites_checkpoint else 0
        else:
            rewrites_checkpoint = True
            image_bytes = newer.size.total_bytes + old.meta_bytes
            if 0 < history.checkpoint_zxid == history.log_start_zxid:  # See `Store.snapshot_installed_tree`.
                history = _with_snapshot(history, old.used_bytes)
                added_bytes = history.snapshots_bytes - self._history.snapshots_bytes
            history = replace(history, checkpoint_zxid=newer.zxid)
            tree_room_bytes = added_bytes + self._update_room_bytes(newer, image_bytes)
        growth_bytes = image_bytes - old.file_bytes if rewrites_checkpoint else 0
        added_bytes += max(growth_bytes, 0)

        history = self._purged(history, budget_bytes)
        is_over_budget = history.without_timed_snapshots().used_bytes > budget_bytes
        takes_snapshot = takes_snapshot and is_over_budget and history.checkpoint_zxid > 0
        if takes_snapshot:
            extended = _with_snapshot(history, image_bytes)
            added_bytes += extended.snapshots_bytes - history.snapshots_bytes
            history = self._purged(extended, budget_bytes)

        freed_bytes = self._history.snapshots_bytes - history.snapshots_bytes - growth_bytes
        rewrites_log = _is_worthwhile(self._log_file_bytes - history.log_bytes, history.log_bytes)
        if rewrites_log:
            freed_bytes += self._log_file_bytes - history.log_bytes
        return Plan(
            updates_checkpoint=newer is not None,
            rewrites_checkpoint=rewrites_checkpoint,
            takes_snapshot=takes_snapshot,
            rewrites_log=rewrites_log,
            freed_bytes=freed_bytes,
            tree_room_bytes=max(tree_room_bytes, added_bytes),
            added_bytes=added_bytes,
            log_room_bytes=history.log_bytes if rewrites_log else 0,
        )

    def _update_room_bytes(self, newer: NewerTree, image_bytes: int) -> int:
        """Return the most that it takes to update the checkpoint in place, and then to rewrite it."""
        old, size = self._checkpoint, newer.size
        # Each change copies a leaf page, and may split it. No page is copied twice, and a split leaves it half full.
        leaf_bytes = min(2 * PAGE_BYTES * newer.changed_znodes, old.leaf_bytes + 2 * size.leaf_bytes)
        overflow_bytes = min(size.overflow_bytes_max * newer.changed_znodes, size.overflow_bytes)
        # Near a memory limit, the update goes into a copy of the file. That replaces the file before the rewrite.
        copy_bytes = 0 if self._store.checkpoint.batch_bytes_max is None else old.file_bytes
        return leaf_bytes + overflow_bytes + max(copy_bytes, image_bytes)

    def _purged(self, history: RetainedHistory, budget_bytes: int) -> RetainedHistory:
        """Return what `Store.purge` would leave. The log that a learner needs stays, as it does if there is room."""
        while drop := retention.next_drop(
            history,
            history_bytes_max=budget_bytes,
            snapshots_kept=self._store.snapshots_kept,
            needed_zxid=self._needed_zxid,
            free_bytes=sys.maxsize,
        ):
            if isinstance(drop, retention.DropSnapshot):
                kept = [(zxid, size) for zxid, size in history.snapshots if zxid != drop.zxid]
                history = replace(history, snapshots=kept)
                continue
            log_bytes = round(self._history.log_bytes * self._log_shares[drop.zxid])
            allowed_bytes = budget_bytes - history.without_timed_snapshots().snapshots_bytes
            if log_bytes < allowed_bytes:  # The purge stops as soon as the rest fits.
                history = replace(history, log_bytes=allowed_bytes)
            else:
                history = replace(history, log_bytes=log_bytes, log_start_zxid=drop.zxid)
        return history


def _is_worthwhile(freed_bytes: int, written_bytes: int) -> bool:
    return freed_bytes >= _GAIN_BYTES_MIN + written_bytes // _GAIN_DIVISOR


def _with_snapshot(history: RetainedHistory, size_bytes: int) -> RetainedHistory:
    """Return the history after `Store.take_snapshot`, which adopts a snapshot that exists."""
    zxid = history.checkpoint_zxid
    sizes = {zxid: size_bytes} | dict(history.snapshots)
    return replace(history, snapshots=sorted(sizes.items()), timed_zxids=history.timed_zxids - {zxid})


def _measure_checkpoint(store: Store, pause: Pause) -> _CheckpointSizes:
    if store.checkpoint_mark is None:
        return _CheckpointSizes()
    path, size = store.checkpoint.path, ImageSize()
    with closing(snapshots.open_image(path)) as env, storage_errors(path):
        for znodes in batches(tree_image.znodes(env), _SLICE_ZNODES):
            size.add(znodes)
            pause()
        with env.view() as view:
            used = {name: env.bytes_in(view, name) for name in tree_image.DATABASES}
        file_bytes = (path / "data.mdb").stat().st_size
    used_bytes, meta_bytes = sum(used.values()), used[b"meta"]
    leaf_bytes = used_bytes - size.overflow_bytes
    return _CheckpointSizes(file_bytes, used_bytes, leaf_bytes, meta_bytes, size.total_bytes + meta_bytes)


def _log_shares_after(store: Store, zxids: list[int], pause: Pause) -> dict[int, float]:
    """Return the share of the log's bytes that stays in a purge up to each of these sorted zxids."""
    sizes: Counter[int] = Counter()  # by the number of zxids that precede the segment's end
    end_zxid = store.log.end.zxid
    for segment in store.log.read(store.log.start.zxid):
        if segment.last_zxid >= end_zxid:  # The newest segment is never purged.
            sizes[len(zxids)] += len(segment.data)
            break
        sizes[bisect_left(zxids, segment.last_zxid)] += len(segment.data)
        pause()
    total_bytes = max(sizes.total(), 1)
    return {
        zxid: sum(size for count, size in sizes.items() if count > index) / total_bytes
        for index, zxid in enumerate(zxids)
    }
