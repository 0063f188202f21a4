"""Gives disk space back: purges history to its budget, and rewrites the checkpoint and the log without free pages.

An LMDB file reuses its free pages, but never shrinks. Each copy is verified, and has the same content as the file that
it replaces (see `lmdb_rewrite`). So a crash at any point loses only the history that exceeded the budget.
`compaction_plan` decides which steps are worth doing.
"""

import math
from collections.abc import Callable
from typing import Final

from zkstore.common import system
from zkstore.errors import DiskFullError, GivenUpError
from zkstore.storage import disk_space, missing_files
from zkstore.storage.compaction_plan import Plan
from zkstore.storage.disk_space import DiskSpace
from zkstore.storage.durable_files import storage_errors
from zkstore.storage.lmdb_file.scan import Pause
from zkstore.storage.lmdb_rewrite import rewrite_checkpoint
from zkstore.storage.store import Store

_MIB: Final = 1 << 20
_MARGIN_DIVISOR: Final = 16  # A copy has a few free pages of its own, and clients write while it is made.
_LOOK_INTERVAL_S: Final = 0.02
_GROWTH_BYTES_MIN: Final = 256 << 20  # The log may always grow by this much during a compaction.


def compact(store: Store, plan: Plan, pause: Pause, before_purge: Callable[[], None] | None = None) -> None:
    """Compact a store whose files have passed a scrub. Appends may continue, but no checkpoint or purge may run.

    The caller has called `require_room`, and has updated the checkpoint if the plan says so. Raises DamageError,
    DiskFullError, GivenUpError and StorageError, and leaves no unfinished copy behind.
    """
    pause = _Watch(store, pause)
    pause()
    if before_purge is not None:
        before_purge()
    _purge(store, pause)
    if plan.rewrites_checkpoint:  # This comes first, because a snapshot's pages are as full as the checkpoint's.
        rewrite_checkpoint(store.checkpoint, pause)
    if plan.takes_snapshot:  # The log is purged only up to a snapshot.
        store.take_snapshot()
        _purge(store, pause)
    if plan.rewrites_log:
        store.log.rewrite(lambda segment: segment, dict, pause)


def require_room(store: Store, plan: Plan) -> None:
    """Raise DiskFullError, which says how much is missing on each disk, unless a compaction fits beside new writes."""
    directory = store.directory
    needs = {directory.root: plan.tree_room_bytes, directory.log: plan.log_room_bytes}
    lacks = []
    with storage_errors(directory.root):
        if disk_space.shares_space(directory.root, directory.log):
            needs[directory.log] += plan.added_bytes
        if directory.root.stat().st_dev == directory.log.stat().st_dev:
            needs = {directory.root: max(needs.values())}  # Only one copy exists at a time.
        for path, size_bytes in needs.items():
            space = DiskSpace.at(path)
            missing_bytes = size_bytes + size_bytes // _MARGIN_DIVISOR + space.full_bytes - space.free_bytes
            if space.total_bytes and missing_bytes > 0:
                # One more MiB covers the small files that the server writes as soon as it has room again.
                missing_mib = math.ceil(missing_bytes / _MIB) + 1
                lacks.append(f"{missing_mib:,} MiB are missing on the disk of {path.absolute()} ({space})")
    if lacks:
        raise DiskFullError(
            f"there is no room for the copies, so nothing was purged: {', and '.join(lacks)}",
            advice='Free that much, or see "A full disk" in `zkstore manual recovery`',
        )


def _purge(store: Store, pause: Pause) -> None:
    while store.purge(steps_max=1):
        pause()


class _Watch:
    """A `Pause` that also ends the compaction before it harms the server."""

    def __init__(self, store: Store, pause: Pause) -> None:
        self._store = store
        self._pause = pause
        self._looked_s = -math.inf
        self._log_bytes_max = store.log.added_bytes() + max(store.history_bytes_max, _GROWTH_BYTES_MIN)

    def __call__(self) -> None:
        self._pause()
        if system.clock_s() >= self._looked_s + _LOOK_INTERVAL_S:
            self._look()
            self._looked_s = system.clock_s()

    def _look(self) -> None:
        store = self._store
        if store.damage.places or missing_files.any_missing(store):
            raise GivenUpError("a file is damaged or missing, and its repair comes first", advice="Try again")
        if store.log.added_bytes() > self._log_bytes_max:  # Nothing is purged until the copy has caught up.
            raise GivenUpError("clients write faster than the log is copied", advice="Try again at a quieter time")
        for path in (store.directory.root, store.directory.log):
            with storage_errors(path):
                space = DiskSpace.at(path)
            if space.is_full:
                raise DiskFullError("the disk has filled up meanwhile", where=path, advice="Free space, and try again")
