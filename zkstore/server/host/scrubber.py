"""Schedules scrubs, which slowly read all files to find damage. Repairs damage while memory still holds the data.

The slow read takes no lock. It only asks `Checkpoints` to put off its routine work on that file. If the file changes
anyway, it may look damaged. So a file that fails is read a second time, quickly and under the lock. Only damage that
this second read finds is reported.

A `Place` is one of the files that a scrub checks, such as the log, the checkpoint or a snapshot.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from zkstore.common.alarm import Sleep
from zkstore.common.clock import wall_ms
from zkstore.errors import DamageError, GivenUpError, StorageError
from zkstore.server.health.scrubs import ScrubStatus
from zkstore.server.host.checkpoints import CHECK_SHARE, Checkpoints
from zkstore.storage import checked_json, missing_files
from zkstore.storage.damage import SMALL_FILES, Place
from zkstore.storage.durable_files import replace_file
from zkstore.storage.paced_io import Pacer, Urgency
from zkstore.storage.store import Store
lazy from zkstore.server.host.compactor import Compactor
lazy from zkstore.storage import repair, scrub

logger = logging.getLogger(__name__)

_PROGRESS_NAME: Final = "last-scrub"
_POLL_INTERVAL_S: Final = 0.25
_LOOK_INTERVAL_S: Final = 2.0
_RETRY_S_MAX: Final = 60.0
_COMPACTION_SHARE: Final = 0.5  # The scrub before a compaction hurries, because the disk may be filling up.
_HOUR_MS: Final = 3_600_000


class Scrubber:
    """Scrubs one store every `interval_hours`, or only on request if that is 0. `clock_ms` reads the wall clock.

    Attributes:
        readers: callbacks that run after a compaction. A replaced file takes space until its readers close it.
    """

    def __init__(
        self,
        store: Store,
        checkpoints: Checkpoints,
        status: ScrubStatus,
        interval_hours: float,
        clock_ms: Callable[[], int] = wall_ms,
    ) -> None:
        self.readers: list[Callable[[], None]] = []
        self._store = store
        self._checkpoints = checkpoints
        self._status = status
        self._interval_ms = interval_hours * _HOUR_MS if interval_hours else math.inf
        self._clock_ms = clock_ms
        self._file = store.directory.root / _PROGRESS_NAME
        status.damage = store.damage
        status.last_ms, self._done = _read_progress(self._file)
        self._created_ms = int(store.directory.format.stat().st_mtime * 1000)
        self._stopping = Urgency()
        self._repairing = trio.Lock()
        self._rest_until_s = self._looked_s = -math.inf

    async def run(self, sleep: Sleep = trio.sleep) -> None:
        """Scrub and repair until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_repeat, self._is_due, self.scrub_as_requested, sleep)
            nursery.start_soon(_repeat, self._is_repair_due, self.repair, sleep)
            try:
                await trio.sleep_forever()
            finally:  # The thread must have ended before the store is closed.
                self._stopping.until_s = -math.inf  # A deadline in the past makes the slow read give up.
                self._stopping.set()

    @property
    def is_wanted(self) -> bool:
        """Whether a request or damage calls for work ahead of the schedule."""
        return self._status.is_requested or self._store.damage.is_suspected or bool(self._store.damage.places)

    def _is_due(self) -> bool:
        if self._status.is_requested:
            return True
        # A time far in the future comes from a wrong clock, and must not put the scrubs off.
        is_old = abs(self._clock_ms() - (self._status.last_ms or self._created_ms)) >= self._interval_ms
        return (is_old or self._store.damage.is_suspected) and trio.current_time() >= self._rest_until_s

    def _is_repair_due(self) -> bool:
        """Return whether there is damage, or it is time to look for missing files.

        An idle server writes nothing, so it would not notice otherwise that its files were deleted.
        """
        return bool(self._store.damage.places) or trio.current_time() >= self._looked_s + _LOOK_INTERVAL_S

    async def scrub_as_requested(self) -> bool:
        """Scrub, and then compact if an operator has asked for that. Return the result of the scrub."""
        report = self._status.compaction
        if report is None or report.has_ended:
            return await self.scrub()

        is_complete = await self.scrub(_COMPACTION_SHARE)
        if not is_complete:
            report.failure = self._status.failure
        elif self._store.damage.places:
            report.failure = "a damaged file is not repaired yet"
        else:
            await Compactor(self._store, self._checkpoints, self._stopping).run(report)
            for invalidate in self.readers:
                invalidate()
        if report.failure:
            logger.warning("the files were not compacted: %s", report.failure)
        report.has_ended = True
        return is_complete

    async def scrub(self, share: float = CHECK_SHARE) -> bool:
        """Read all files with this share of a core, and repair them. Return False if one could not be checked."""
        status = self._status
        damage = self._store.damage
        # A routine scrub continues an interrupted one. After a request or a sign of damage, all files are read again.
        if status.is_requested or damage.is_suspected:
            self._done = []
        status.begin()
        began_ms = self._clock_ms()
        began_s = trio.current_time()
        damaged_before = damage.counts.total()

        failure = ""
        for place in await trio.to_thread.run_sync(scrub.places, self._store):
            if str(place) in self._done:
                continue
            try:
                await self._check(place, share)
            except StorageError as error:
                await trio.lowlevel.checkpoint_if_cancelled()
                failure = f"the {place} could not be checked. {error}"
                logger.warning("scrub: %s", failure)
                continue
            if place in damage:
                await self.repair()
            if place not in damage and place not in SMALL_FILES:
                self._done.append(str(place))
                await self._save_progress()

        if not failure:
            status.last_ms = began_ms
            self._done = []
            await self._save_progress()
            took_s = trio.current_time() - began_s
            damaged = damage.counts.total() - damaged_before
            result = f"{damaged} damaged" if damaged else "all are intact"
            logger.info("scrub: read all files in %.1f s; %s", took_s, result)
        status.end(failure)
        return not failure

    async def _check(self, place: Place, share: float) -> None:
        try:
            self._checkpoints.scrubbed = place
            await trio.to_thread.run_sync(lambda: scrub.check(self._store, place, Pacer(self._stopping, share)))
            return
        except DamageError as error:
            logger.debug("scrub: reading the %s again. %s", place, error)
        finally:
            self._checkpoints.scrubbed = None
        used_s = await trio.to_thread.run_sync(self._check_under_lock, place)
        # The second read ran at full speed. Delay the next scrub, so that the average CPU use stays within `share`.
        self._rest_until_s = max(self._rest_until_s, trio.current_time()) + used_s / share

    def _check_under_lock(self, place: Place) -> float:
        """Report the place if it is damaged, and return the CPU time that this took."""
        began_s = time.thread_time()
        with self._checkpoints.lock:
            if not self._checkpoints.may_continue():
                raise GivenUpError("The server is stopping, or is replacing its tree")
            try:
                scrub.check(self._store, place, Pacer(self._store.snapshots.urgency))
            except DamageError as error:
                self._store.report_damage(error, place)
        return time.thread_time() - began_s

    async def repair(self) -> bool:
        """Try to repair all known damage and missing files, and return whether none is left."""
        damage = self._store.damage
        async with self._repairing:
            self._looked_s = trio.current_time()
            is_missing = await trio.to_thread.run_sync(missing_files.any_missing, self._store)
            if is_missing and not await self._checkpoints.write():
                return False
            for place in SMALL_FILES:
                if place not in damage:
                    continue
                try:
                    await trio.to_thread.run_sync(repair.rewrite_small_file, self._store, place)
                except StorageError as error:
                    logger.error("could not repair the %s. %s", place, error)
            if damage.needs_checkpoint:
                await self._checkpoints.write()
        return not damage.places

    async def _save_progress(self) -> None:
        """Record which files are checked, so that a restart can continue the scrub.

        A failure, as on a full disk, is ignored. A restart then only checks some files again.
        """
        content = checked_json.encode({"time_ms": self._status.last_ms or 0, "done": self._done})
        with suppress(StorageError):
            await trio.to_thread.run_sync(replace_file, self._file, content)


async def _repeat(is_due: Callable[[], bool], work: Callable[[], Awaitable[bool]], sleep: Sleep) -> None:
    """Do the work whenever it is due. Wait longer each time that it returns False."""
    pause_s = _POLL_INTERVAL_S
    while True:
        if pause_s == _POLL_INTERVAL_S:
            await sleep(pause_s)
        else:
            await trio.sleep(pause_s)  # On an idle server, `sleep` would end at the next tick.

        has_succeeded = await work() if is_due() else True
        pause_s = _POLL_INTERVAL_S if has_succeeded else min(2 * pause_s, _RETRY_S_MAX)


def _read_progress(file: Path) -> tuple[int | None, list[str]]:
    """Return when the last complete scrub began, and the files that an unfinished scrub has read since."""
    with suppress(OSError, ValueError, TypeError, KeyError):
        fields = checked_json.decode(file.read_bytes())
        return int(fields["time_ms"]) or None, list(fields["done"])
    return None, []
