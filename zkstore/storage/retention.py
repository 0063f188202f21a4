"""The retention policy: decides which old snapshots and log segments to purge, to stay within a byte budget.

Whatever the budget, it keeps the log after the checkpoint, the newest snapshot, and the log after that snapshot. The
latter two are the fallback if the checkpoint becomes unreadable. Without a snapshot, the fallback is the whole log, so
nothing is purged. Everything older is history, which serves learners that are far behind and users who want to see an
earlier tree. The oldest history is purged first.

History can be read from the oldest snapshot that the log continues, or from zxid 0 while the log is complete. So if
only the number of snapshots is too high, the oldest one is kept and one in the middle is purged. That spreads the
snapshots over the log, and little history is lost when the budget later forces out the oldest.

A *timed* snapshot is one that the clock caused, and not the writes. It must cost no history, so the log and the other
snapshots are purged as if it did not exist. Timed snapshots stay as far as the limits leave room, and one stays beyond
the limits while it is the newest snapshot. So does the one before it, if the other snapshots are far behind.

The log that a learner still needs is kept beyond the budget, or its catch-up might never end. A learner whose link is
slower than the writes would fill the disk that way, so the excess may take only half of the free space.

For example, there are snapshots of the zxids 100 and 500, the checkpoint is at 700, and the budget is exceeded. The
purge drops the log up to 100, then the snapshot of 100, then the log up to 500. It stops as soon as the rest fits, and
never goes further than that.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from zkstore.limits import CHECKPOINT_TXNS
from zkstore.model.zxid import txns_between

PURGE_DIVISOR: Final = 8
"""A purge is due when the log has grown by the budget divided by this number."""

PURGE_SEGMENTS: Final = 256
"""How many segments a quiet server purges in one batch. That takes about a millisecond, plus the batch's two syncs."""

_SMALL_TREE_BYTES: Final = 4 << 20
"""A snapshot of a tree this small is so cheap that it is never postponed."""

_LOG_PER_SNAPSHOT: Final = 4  # A snapshot is worth writing once the log has grown by this many times the tree's size.
_TIMED_DIVISOR: Final = 16  # Older timed snapshots go once all together exceed this part of the budget.
_BATCH_BYTES_MIN: Final = 4 << 20
_BATCH_BYTES_MAX: Final = 32 << 20
_PURGED_PER_APPENDED: Final = 8  # A batch may purge this many bytes for each byte that was appended.
_SMALL_SEGMENT_BYTES: Final = 256  # the size that is assumed to estimate the number of appended segments


@dataclass(frozen=True, slots=True)
class RetainedHistory:
    """The snapshots and the log that are currently on disk.

    Attributes:
        snapshots: (zxid, bytes) for each, oldest first.
        log_start_zxid: the zxid that precedes the oldest segment.
        log_bytes: the size of all segments.
        checkpoint_zxid: the checkpoint's zxid, or 0 if there is none.
        timed_zxids: the snapshots that were taken by the clock.
    """

    snapshots: Sequence[tuple[int, int]]
    log_start_zxid: int
    log_bytes: int
    checkpoint_zxid: int
    timed_zxids: frozenset[int] = frozenset()

    @property
    def snapshots_bytes(self) -> int:
        """The size of all snapshots."""
        return sum(size for _, size in self.snapshots)

    @property
    def used_bytes(self) -> int:
        """The size of the log and all snapshots."""
        return self.log_bytes + self.snapshots_bytes

    def without_timed_snapshots(self) -> RetainedHistory:
        """Return what counts against the limits."""
        ignored = self.timed_zxids
        if self.log_start_zxid:  # After damage, or a purge by an older release, history may begin at a timed snapshot.
            ignored -= {next((zxid for zxid, _ in self.snapshots if zxid >= self.log_start_zxid), 0)}
        return replace(self, snapshots=[(zxid, size) for zxid, size in self.snapshots if zxid not in ignored])


@dataclass(frozen=True, slots=True)
class DropSnapshot:
    """Remove the snapshot of `zxid`."""

    zxid: int


@dataclass(frozen=True, slots=True)
class DropLog:
    """Drop segments, oldest first, that end at or before `zxid`."""

    zxid: int


def log_bytes_between_snapshots(tree_bytes: int, history_bytes_max: int) -> int:
    """Return how much the log must grow before another copy of the tree is worth writing.

    The result is a multiple of the tree's size. The budget caps it, because the log after the newest snapshot cannot be
    purged. If two snapshots fit into the budget, so must the log between them, or no past tree could be read after a
    purge.
    """
    if tree_bytes <= _SMALL_TREE_BYTES:
        return 0
    wanted = min(_LOG_PER_SNAPSHOT * tree_bytes, history_bytes_max // 2)
    between_purges = history_bytes_max // PURGE_DIVISOR
    # What the budget leaves for the log, beside two snapshots and the log's growth until the next purge.
    room = history_bytes_max - 2 * tree_bytes - between_purges
    if room <= 0:
        return wanted  # Two snapshots do not fit anyway.
    # However small the room is, it does not make snapshots more frequent than purges.
    return min(wanted, max(room, between_purges))


def batch_limits(appended_bytes: int) -> tuple[int, int]:
    """Return the most segments and bytes to drop in one batch, given what was appended since the previous batch.

    Appends and batches take turns, and each costs two syncs. A batch is short so that an append waits little. But it
    must be much larger than the appends, or the purge would take half of the syncs, or never catch up.
    """
    segments = max(PURGE_SEGMENTS, appended_bytes // _SMALL_SEGMENT_BYTES)
    return segments, min(max(_BATCH_BYTES_MIN, _PURGED_PER_APPENDED * appended_bytes), _BATCH_BYTES_MAX)


def next_drop(
    history: RetainedHistory,
    *,
    history_bytes_max: int,
    snapshots_kept: int,
    needed_zxid: int | None = None,
    free_bytes: int = 0,
) -> DropSnapshot | DropLog | None:
    """Return what to purge next, or None if the limits are met or nothing more may be purged.

    `snapshots_kept` is a maximum, and at least one snapshot is always kept. Call this again after every step, because
    the space that a step frees cannot be predicted. A learner needs the log after `needed_zxid`.
    """
    if zxid := surplus_timed_snapshot(history, history_bytes_max=history_bytes_max, snapshots_kept=snapshots_kept):
        return DropSnapshot(zxid)
    history = history.without_timed_snapshots()
    snapshots = history.snapshots
    if len(snapshots) > max(snapshots_kept, 1):
        return DropSnapshot(_least_useful_snapshot(history, history_bytes_max))
    if history.used_bytes <= history_bytes_max or not snapshots:
        return None

    oldest_snapshot_zxid, _ = snapshots[0]
    _, newest_snapshot_bytes = snapshots[-1]
    oldest_zxid = min(oldest_snapshot_zxid, history.checkpoint_zxid)
    # The excess over the budget must stay below the space that is still free, so it takes at most half of what was
    # free. The next checkpoint and its snapshot need room too, each about as much as the newest snapshot.
    has_room = history.used_bytes - history_bytes_max + 2 * newest_snapshot_bytes < free_bytes
    if needed_zxid is not None and needed_zxid < oldest_zxid and has_room:
        return DropLog(needed_zxid) if history.log_start_zxid < needed_zxid else None
    if history.log_start_zxid < oldest_zxid:
        return DropLog(oldest_zxid)
    if len(snapshots) > 1:
        return DropSnapshot(oldest_snapshot_zxid)
    return None


def _least_useful_snapshot(history: RetainedHistory, history_bytes_max: int) -> int:
    """Return the zxid of the least useful snapshot: the first that is too close to its predecessor, or the oldest."""
    start_zxid = history.log_start_zxid
    zxids = [zxid for zxid, _ in history.snapshots]
    begins = zxids if start_zxid else [0, *zxids]  # the zxids from which the log can be replayed
    gaps = len(begins) - 2  # the intervals between those zxids, once a snapshot has been removed
    if zxids[0] < start_zxid or not gaps:
        return zxids[0]
    distances = [txns_between(begins[at], begins[at + 1]) for at in range(len(begins) - 1)]
    log_budget_bytes = history_bytes_max - history.snapshots_bytes
    # The first and the last entry of `begins` are not candidates. `txns` counts the txns since the previous entry.
    for zxid, txns in zip(begins[1:-1], distances, strict=False):
        # A snapshot is too close if the log since its predecessor is smaller than an even share of the budget:
        # txns / sum(distances) * log_bytes < log_budget_bytes / gaps, here without the divisions.
        if txns * history.log_bytes * gaps < log_budget_bytes * sum(distances):
            return zxid
    return zxids[0]


def surplus_timed_snapshot(
    history: RetainedHistory, *, history_bytes_max: int, snapshots_kept: int, keeps_previous: bool = True
) -> int | None:
    """Return the oldest timed snapshot if a limit is exceeded, but never the newest snapshot.

    With `keeps_previous`, the one before the newest stays too if the recent past would otherwise be slow to read.
    """
    untimed = history.without_timed_snapshots()
    room_bytes = min(history_bytes_max // _TIMED_DIVISOR, history_bytes_max - untimed.used_bytes)
    if len(history.snapshots) <= snapshots_kept and history.used_bytes - untimed.used_bytes <= room_bytes:
        return None
    older = history.snapshots[:-1]
    if keeps_previous and older:
        # The timer has advanced the checkpoint, so a tree just before it must be replayed from an older snapshot.
        untimed_zxid = max((zxid for zxid, _ in untimed.snapshots), default=0)
        newest_zxid, _ = history.snapshots[-1]
        if txns_between(untimed_zxid, newest_zxid) > CHECKPOINT_TXNS:
            older = older[:-1]
    return next((zxid for zxid, size in older if (zxid, size) not in untimed.snapshots), None)
