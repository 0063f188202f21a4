"""Takes snapshots by the clock, so that a lightly used server has recent ones too.

A changed tree is due one interval after the newest snapshot, whatever has caused that snapshot. The server takes it at
its *moment* that is nearest to that time, or at its next moment if it is overdue. Moments follow the wall clock and
differ between members, so that the members do not all load their disks at once, whenever they have started.
For a standalone server, any time is a moment.

Once the checkpoint has advanced, the trees just before it must be replayed from the previous snapshot. So if writes
cause a checkpoint in the second half of a default interval, the timer copies that one, early. Thus the timer at most
doubles a replay. Such a copy costs half as much as a checkpoint and its copy, so a day costs no more.

The timer's work is extra. It purges no log, and `Checkpoints` schedules its own checkpoints, snapshots and purges as if
there were no timer. `storage.retention` says which timed snapshots stay.
"""

import logging
import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from zkstore.errors import DamageError, GivenUpError, StorageError
from zkstore.model.tree import Tree
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.interfaces import Machine
from zkstore.storage import disk_space
from zkstore.storage.damage import LOG

logger = logging.getLogger(__name__)

_INTERVAL_S_MIN: Final = 300.0
_INTERVAL_S_MAX: Final = 86_400.0
_BYTES_PER_INTERVAL: Final = 4 << 20  # Each such part of the tree adds `_INTERVAL_S_MIN` to the default interval.
_RETRY_S: Final = 10.0
_PAUSE_S_MIN: Final = 0.01  # A sleep that ends a little early must not be followed by another for the same moment.
_POLL_INTERVAL_S: Final = 0.25
_SETTLING_SHARE: Final = 0.1  # After a start, clients come first for this part of an interval, or for `_RETRY_S`.
_GOLDEN_RATIO: Final = (1 + math.sqrt(5)) / 2  # Its multiples spread evenly over a period, however many there are.
_SPARSE_FACTOR: Final = 2  # LMDB's pages may stay half empty.
_FAILED: Final = "writing it has failed; see the server's log"


def default_interval_s(tree_bytes: int) -> float:
    """Return the interval at which the snapshots of a tree cost about as many bytes a day as those of any other."""
    return min(max(_INTERVAL_S_MIN * tree_bytes / _BYTES_PER_INTERVAL, _INTERVAL_S_MIN), _INTERVAL_S_MAX)


def pause_s(period_s: float, server_id: int, wall_s: float) -> float:
    """Return the time until a server's next moment. It has one in each period."""
    moment_s = server_id * _GOLDEN_RATIO * period_s
    return _PAUSE_S_MIN + (moment_s - wall_s - _PAUSE_S_MIN) % period_s


class SnapshotTimer:
    """Writes a checkpoint and a snapshot of a changed tree at each interval.

    An `interval_s` of None stands for `default_interval_s`, and 0 for never. A standalone server has no `server_id`.

    Attributes:
        skip_reason: why the snapshot that is due was not taken, or "". Anybody may read it, so it names no file.
    """

    def __init__(
        self, machine: Machine, checkpoints: Checkpoints, interval_s: float | None, server_id: int | None
    ) -> None:
        self.skip_reason = ""
        self._machine = machine
        self._store = machine.store
        self._checkpoints = checkpoints
        self._set_interval_s = interval_s
        self._server_id = server_id
        self._newest_zxid: int | None = None  # of the newest snapshot, when the timer last looked
        self._newest_bytes = 0
        self._counted_from_s = -math.inf  # by the loop's clock, which nobody sets
        self._seen_checkpoint_zxid = self._checkpoint_zxid()
        self._seen_checkpoint_s = -math.inf  # when the timer first saw that checkpoint

    async def run(self, sleep: Callable[[float], Awaitable[None]] | None = None) -> None:
        """Write whenever a snapshot is due, until cancelled. `sleep` waits between two polls."""
        if self._set_interval_s == 0:
            return
        await self._look_at_newest()
        settled_s = self._machine.loop_time_s() + min(_RETRY_S, self._interval_s() * _SETTLING_SHARE)
        while True:
            await self._sleep_until_moment(sleep or self._machine.sleep)
            self._look_at_checkpoint()
            if self._machine.loop_time_s() < settled_s:
                continue
            if not (self._is_due() or self._is_due_early() or self.skip_reason):
                continue
            await self._look_at_newest()  # Writes, or a learner, may have caused a snapshot meanwhile.
            if self._is_due():
                await self.write()
            elif self._is_due_early():
                await self.write(is_early=True)

    async def _sleep_until_moment(self, poll: Callable[[float], Awaitable[None]]) -> None:
        if self.skip_reason:  # Without earlier retries, a regular backup could coincide with each moment.
            period_s = min(self._interval_s(), _RETRY_S)
        elif self._server_id is None:
            await poll(_POLL_INTERVAL_S)  # Any moment will do, so an idle server need not wake for one.
            return
        else:
            period_s = self._period_s()
        await self._machine.sleep(pause_s(period_s, self._server_id or 0, self._machine.wall_ms() / 1000))

    def _interval_s(self) -> float:
        # A snapshot shows how well this tree fills LMDB's pages, unless the tree has shrunk since.
        estimate_bytes = _tree_bytes(self._checkpoints.tree)
        tree_bytes = min(max(estimate_bytes, self._newest_bytes), _SPARSE_FACTOR * estimate_bytes)
        return self._set_interval_s or default_interval_s(tree_bytes)

    def _period_s(self) -> float:
        """Return the time between two moments. It does not follow the tree's size, so all members agree on it."""
        if self._server_id is None:
            return _POLL_INTERVAL_S
        interval_s = self._set_interval_s or _INTERVAL_S_MIN
        return interval_s / math.ceil(interval_s / _INTERVAL_S_MIN)  # A set interval must end at a moment.

    def _is_due(self) -> bool:
        if self._checkpoints.tree.zxid == self._newest_zxid:
            return False
        return self._machine.loop_time_s() - self._counted_from_s >= self._interval_s() - self._period_s() / 2

    def _is_due_early(self) -> bool:
        """Return whether a checkpoint from the second half of a default interval has no snapshot yet."""
        if self._set_interval_s or self._seen_checkpoint_zxid == self._newest_zxid:
            return False
        return self._seen_checkpoint_s - self._counted_from_s >= max(self._interval_s() / 2, _INTERVAL_S_MIN)

    def _look_at_checkpoint(self) -> None:
        if (zxid := self._checkpoint_zxid()) != self._seen_checkpoint_zxid:
            self._seen_checkpoint_zxid, self._seen_checkpoint_s = zxid, self._machine.loop_time_s()

    async def _look_at_newest(self) -> None:
        """Count the interval from the newest snapshot, unless it is already known."""
        try:
            newest = await self._machine.in_thread(self._store.describe_newest_snapshot)
        except StorageError:
            return  # The snapshot stays due, and the attempt to write it reports the error.
        if newest.zxid != self._newest_zxid:
            self._newest_zxid, self._newest_bytes = newest.zxid, newest.size_bytes
            self.skip_reason = ""
            age_s = (self._machine.wall_ms() - newest.time_ms) / 1000
            # A time in the future means that the clock was set back. That must not put the next snapshot off.
            self._counted_from_s = self._machine.loop_time_s() - age_s if age_s >= 0 else -math.inf

    async def write(self, *, is_early: bool = False) -> None:
        """Take a timed snapshot now, or set `skip_reason`. An early one copies the checkpoint as it is."""
        began_s = self._machine.loop_time_s()
        try:
            reason = await self._try_to_write(not is_early and self._is_checkpoint_behind())
        except DamageError as error:
            self._store.report_damage(error)
            reason = _FAILED
        except GivenUpError:
            reason = ""  # The server is stopping, or is replacing its tree.
        except StorageError as error:
            logger.warning("could not take a periodic snapshot. %s", error)
            reason = _FAILED

        if reason in ("", _FAILED):  # A failed attempt may cost as much as a snapshot, so it is not repeated sooner.
            self._counted_from_s = began_s
        elif reason != self.skip_reason:
            logger.info("a periodic snapshot has to wait, because %s", reason)
        self.skip_reason = reason

    async def _try_to_write(self, updates_checkpoint: bool) -> str:
        """Write the checkpoint and its copy. Return why that was not done, or "". Raises StorageError."""
        checkpoints = self._checkpoints
        if reason := self._why_busy() or await self._locked_in_thread(partial(self._prepare, updates_checkpoint)):
            return reason
        if updates_checkpoint and not await checkpoints.write(is_timed=True):
            return _FAILED if checkpoints.may_continue() else ""
        return await self._locked_in_thread(self._copy_checkpoint)

    def _why_busy(self) -> str:
        """Name the work that would have to begin again, or to replay the log in memory, if the checkpoint changed."""
        checkpoints = self._checkpoints
        if checkpoints.scrubbed not in (None, LOG) or checkpoints.is_compacting:
            return "a scrub is running"
        return "a backup is running" if any(is_running() for is_running in checkpoints.backups) else ""

    async def _locked_in_thread(self, work: Callable[[], str]) -> str:
        checkpoints = self._checkpoints
        await self._machine.in_thread(checkpoints.lock.acquire)
        try:
            if not checkpoints.may_continue():
                raise GivenUpError("The server is stopping, or is replacing its tree")
            if self._store.damage.needs_checkpoint:
                return "a damaged file is not repaired yet"
            return await self._machine.in_thread(work)
        finally:
            checkpoints.lock.release()

    def _prepare(self, updates_checkpoint: bool) -> str:
        """Remove the timed snapshots that the next one replaces. Return why the disk cannot take it, or ""."""
        # A refused checkpoint stops the server, although its log may still take writes.
        if self._machine.is_tree_read_only():
            return "the data directory or its checkpoint is read-only; check their owner and their disk"
        self._store.drop_timed_snapshots(keeps_previous=False)
        if not updates_checkpoint:
            return ""
        # At worst, each page of the checkpoint is written anew.
        added_bytes = _SPARSE_FACTOR * _tree_bytes(self._checkpoints.tree)
        if self._checkpoint_zxid() == self._store.log.start.zxid:
            added_bytes += self._machine.checkpoint_bytes()  # for `Store.snapshot_installed_tree`
        return self._why_no_room(added_bytes)

    def _copy_checkpoint(self) -> str:
        size_bytes = self._machine.checkpoint_bytes()
        if reason := self._why_no_room(size_bytes):
            return reason
        zxid = self._checkpoint_zxid()
        if self._store.take_timed_snapshot():
            logger.info("snapshot at zxid %#x, by the clock", zxid)
        self._newest_zxid, self._newest_bytes = zxid, size_bytes
        return ""

    def _why_no_room(self, added_bytes: int) -> str:
        space = self._machine.disk_space()
        needed_bytes = space.low_bytes(_tree_bytes(self._checkpoints.tree)) + added_bytes
        if not space.total_bytes or space.free_bytes >= needed_bytes:
            return ""
        return "the disk of dataDir is low on space, or would then be; free some space, or enlarge it"

    def _is_checkpoint_behind(self) -> bool:
        return self._checkpoints.tree.zxid != self._checkpoint_zxid()

    def _checkpoint_zxid(self) -> int:
        mark = self._store.checkpoint_mark
        return 0 if mark is None else mark.zxid


def _tree_bytes(tree: Tree) -> int:
    return disk_space.tree_bytes(len(tree.records), tree.data_bytes)
