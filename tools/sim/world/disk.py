"""A simulated disk: its contents, its pending writes, and what survives a crash.

It gives exactly the guarantees of the real storage (`storage.log`, `storage.checkpoint`), and no more:

- Effects are carried out in order. Appends that wait together are batched into one write.
- A crash keeps a prefix of the write in progress. That is a whole number of appends, because recovery drops a torn
  one. Metadata updates, truncations and installs are atomic. Everything queued later is lost.
- An effect can be durable before the server is notified, and a crash can come between the two.
- An incoming snapshot is stored beside the old state, and a crash discards it.
- A full disk rejects a write and is unchanged. A failing disk may have carried out a write that it reports as failed,
  so its server must restart before it trusts the disk again.
- Bits can rot. Segments are kept as bytes and decoded by the production code, which must detect the corruption.
  For the other files, and for repairs, see `files`.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any, Final, NamedTuple, Protocol

from tools.sim.world.clock import Scheduler
from tools.sim.world.files import SimulatedFiles
from zkstore.consensus import lineage
from zkstore.consensus.effects import (
    Adopt,
    Append,
    DiskEffect,
    Install,
    InstallBegin,
    InstallRows,
    Promise,
    SetEnsembleId,
    SetEnsembleVersion,
    TruncateLog,
)
from zkstore.consensus.lineage import EpochStarts
from zkstore.consensus.log_reader import BEGINNING, LogPosition
from zkstore.consensus.settings import DurableState
from zkstore.errors import DamageError
from zkstore.protocol import segment as segments_
from zkstore.protocol.messages import ENROLLED, FRESH
from zkstore.protocol.segment import Segment
from zkstore.protocol.versions import FIRST

_BATCH_MAX: Final = 64
_REPORT_DELAY_US_MAX: Final = 200
_WRITE_US_MAX: Final = 12_000_000  # A large write to a very slow disk must not outlast the fault by minutes.

Sessions = tuple[tuple[int, int, bytes], ...]
Row = tuple[bytes, bytes]


class CheckpointImage(NamedTuple):
    """The state in a checkpoint. `content` is opaque to the disk, and is never modified."""

    zxid: int
    crc: int
    digest: int
    content: Any


class ImageBuilder(Protocol):
    """Builds checkpoint images for the disk, which does not know their format."""

    def built(self, zxid: int, crc: int, digest: int, rows: list[Row], sessions: Sessions) -> CheckpointImage | None:
        """Build an image from received rows. Return None if it does not have this digest."""


@dataclass(slots=True)
class DiskCondition:
    """A disk's current speed and faults. Fault injection changes these fields."""

    write_us: int
    jitter_us: int
    byte_ns: int = 20
    factor: int = 1
    stalled_until_us: int = 0
    is_full: bool = False
    is_failing: bool = False


class SimulatedLog:
    """The durable chain of segments: a `consensus.log_reader.SegmentChain`."""

    def __init__(self) -> None:
        self.start: LogPosition = BEGINNING
        self._segments: list[Segment] = []
        self._ends: list[int] = []
        self.rotten: dict[int, bytes] = {}
        self.is_stalled: Callable[[], bool] = lambda: False

    @property
    def end(self) -> LogPosition:
        """The end of the last segment."""
        return (self._segments[-1].last_zxid, self._segments[-1].crc) if self._segments else self.start

    def __len__(self) -> int:
        return len(self._segments)

    def prefetch(self, zxid: int, bytes_max: int) -> bool:
        """Return whether the segments after `zxid` can be read now. That is not so while the disk stands still."""
        return zxid >= self.end[0] or not self.is_stalled()

    def end_at_or_before(self, zxid: int) -> LogPosition | None:
        """Return the last segment end at or before `zxid`, or None if that is before the log's start."""
        index = bisect_right(self._ends, zxid)
        if index:
            return self._segments[index - 1].last_zxid, self._segments[index - 1].crc
        return self.start if zxid >= self.start[0] else None

    def read(self, after_zxid: int, bytes_max: int) -> list[Segment]:
        """Return the segments after `after_zxid`, up to `bytes_max` but at least one. Raises DamageError."""
        found: list[Segment] = []
        size = 0
        for index in range(bisect_right(self._ends, after_zxid), len(self._segments)):
            segment = self._segments[index]
            size += len(segment.data)
            if found and size > bytes_max:
                break
            found.append(self._checked(segment) if self.rotten else segment)
        return found

    def holds(self, zxid: int, crc: int) -> bool:
        """Return whether the log contains this position, or starts at or after it."""
        return zxid <= self.start[0] or self.end_at_or_before(zxid) == (zxid, crc)

    def all(self) -> list[Segment]:
        """Decode all segments from their bytes, as recovery does. Raises DamageError."""
        found = []
        zxid, crc = self.start
        for segment in self._segments:
            decoded = segments_.decode(self.rotten.get(segment.last_zxid, segment.data))
            if (decoded.prev_zxid, decoded.prev_crc) != (zxid, crc):
                raise DamageError("a segment does not continue the one before it", zxid=decoded.first_zxid)
            zxid, crc = decoded.last_zxid, decoded.crc
            found.append(decoded)
        return found

    def append(self, segment: Segment) -> None:
        """Append a segment, which must continue the log."""
        assert (segment.prev_zxid, segment.prev_crc) == self.end, "the log is a chain"
        self._segments.append(segment)
        self._ends.append(segment.last_zxid)

    def cut(self, zxid: int) -> list[Segment]:
        """Truncate the log after `zxid`, which must end a segment. Return the removed segments."""
        point = self.end_at_or_before(zxid)
        assert point is not None and point[0] == zxid, f"no segment ends at {zxid:#x}"
        index = bisect_right(self._ends, zxid)
        removed = self._segments[index:]
        del self._segments[index:], self._ends[index:]
        for segment in removed:
            self.rotten.pop(segment.last_zxid, None)
        return removed

    def drop_before(self, zxid: int, kept: int) -> None:
        """Purge the segments that end at or before `zxid`, except the last `kept`. The final segment always stays."""
        index = min(bisect_right(self._ends, zxid) - kept, len(self._segments) - 1)
        if index > 0:
            self.start = self._segments[index - 1].last_zxid, self._segments[index - 1].crc
            for segment in self._segments[:index]:
                self.rotten.pop(segment.last_zxid, None)
            del self._segments[:index], self._ends[:index]

    def restart(self, start: LogPosition) -> None:
        """Drop all segments. The next one continues from `start`."""
        self.start = start
        self._segments, self._ends, self.rotten = [], [], {}

    def rot(self, at: float, bit: int) -> bool:
        """Flip one bit in the segment at `at`, from 0 (oldest) to 1 (newest). Return False if the log is empty."""
        if not self._segments:
            return False
        segment = self._segments[min(int(at * len(self._segments)), len(self._segments) - 1)]
        data = bytearray(segment.data)
        bit %= len(data) * 8
        data[bit // 8] ^= 1 << bit % 8
        self.rotten[segment.last_zxid] = bytes(data)
        return True

    def intact_start(self) -> LogPosition:
        """Return the position after the last segment that cannot be decoded, or else the log's start."""
        for segment in reversed(self._segments):
            try:
                self._checked(segment)
            except DamageError:
                return segment.last_zxid, segment.crc
        return self.start

    def rebuild(self, start: LogPosition) -> None:
        """Keep only the segments after `start`. Unlike a purge, this may leave none."""
        if start == self.end:
            self.restart(start)
        else:
            self.drop_before(start[0], 0)

    def _checked(self, segment: Segment) -> Segment:
        bad = self.rotten.get(segment.last_zxid)
        return segment if bad is None else segments_.decode(bad)


class DiskOwner(Protocol):
    """Receives a disk's notifications."""

    def disk_changed(self, effect: DiskEffect, removed: list[Segment]) -> None:
        """Observe that `effect` is durable, before the server knows. `removed` is what was truncated or replaced."""

    def disk_done(self, effects: list[DiskEffect]) -> None:
        """Notify the server that these effects are durable."""

    def disk_failed(self, effect: DiskEffect, is_full: bool, text: str) -> None:
        """Notify the server that this effect and all later ones have failed."""


class SimulatedDisk:
    """One server's disk.

    Attributes:
        promised_epoch, adopted_epoch, ensemble_id, enrolment, log, checkpoint: its contents.
        overflowed_zxid: the zxid of the last txn in the log that release 0.1.0 cannot read.
        ensemble_version: the newest version whose data it may hold. An older release checks this before it starts.
        condition: its speed and faults.
        trusted: False from a failure until the server restarts.
    """

    def __init__(
        self, scheduler: Scheduler, random: Random, condition: DiskCondition, images: ImageBuilder, owner: DiskOwner
    ) -> None:
        self.promised_epoch = 0
        self.adopted_epoch = 0
        self.ensemble_id: bytes | None = None
        self.enrolment = FRESH
        self.epoch_starts: EpochStarts = ()
        self.log = SimulatedLog()
        self.files = SimulatedFiles(self.log)
        self.log.is_stalled = lambda: scheduler.now_us < self.condition.stalled_until_us
        self.checkpoint: CheckpointImage | None = None
        self.ensemble_version = FIRST
        self.overflowed_zxid = 0
        self.condition = condition
        self.trusted = True
        self._scheduler = scheduler
        self._random = random
        self._images = images
        self._owner = owner
        self._queue: deque[DiskEffect | SetEnsembleVersion] = deque()
        self._pending_version: SetEnsembleVersion | None = None
        self._writing: list[DiskEffect] = []
        self._unreported: list[DiskEffect] = []
        self._write_generation = 0
        self._timer = 0  # Only the newest timer ends the write in progress.
        self._reported_us = 0
        self._incoming: tuple[InstallBegin, list[Row]] | None = None
        self._checkpoint_generation = 0

    # --- requests from the server ---------------------------------------------------------------------

    @property
    def is_busy(self) -> bool:
        """Whether a write is in progress, or is complete but not yet reported."""
        return bool(self._writing or self._unreported)

    def durable_state(self, committed_zxid: int) -> DurableState:
        """Return what a server starts from. Raises DamageError."""
        log, epochs = self.log, (self.promised_epoch, self.adopted_epoch)
        starts = lineage.recover(self.epoch_starts, log)
        return DurableState(*epochs, *log.end, committed_zxid, self.ensemble_id, self.enrolment, starts)

    def ask(self, effect: DiskEffect | SetEnsembleVersion) -> None:
        """Queue an effect after all earlier ones. The completion of a `SetEnsembleVersion` is not reported."""
        self._queue.append(effect)
        if not self._writing:
            self._begin()

    def go_over(self, version: int, overflowed_zxid: int, *, is_ending: bool = False) -> None:
        """Record the ensemble version, like `storage.store.Store.set_version`."""
        overflowed_zxid = max(self.overflowed_zxid, overflowed_zxid)
        if version == FIRST < self.ensemble_version and overflowed_zxid > self.log.start[0]:
            if is_ending and self.checkpoint is not None and overflowed_zxid <= self.checkpoint.zxid:
                self.log.drop_before(overflowed_zxid, 0)
            else:
                version = self.ensemble_version
        self.ensemble_version, self.overflowed_zxid = version, overflowed_zxid if version > FIRST else 0

    def settle(self, image: CheckpointImage, kept: int, ensemble_version: int, overflowed_zxid: int) -> bool:
        """Write the checkpoint and version of a clean shutdown. Return False if the disk is full or failing."""
        assert not self.is_busy, "a write is in progress"
        if self.condition.is_full or self.condition.is_failing or image.zxid > self.log.end[0]:
            return False
        if image.zxid:
            self.checkpoint = image
            self.files.after_checkpoint(image.zxid, kept)
        self.go_over(ensemble_version, overflowed_zxid, is_ending=True)
        return True

    def take_checkpoint(self, image: CheckpointImage, kept: int, lasts_us: int) -> None:
        """Write a checkpoint in the background, then purge the log before it, except for `kept` segments."""
        generation = self._checkpoint_generation

        def finish() -> None:
            """Keep the checkpoint, unless a crash or a snapshot install has happened meanwhile, or the log lags."""
            if image.zxid > self.log.end[0]:
                return
            if generation == self._checkpoint_generation and (
                self.checkpoint is None or self.checkpoint.zxid <= image.zxid
            ):
                self.checkpoint = image
                self.files.after_checkpoint(image.zxid, kept)

        if not self.condition.is_full and not self.condition.is_failing:
            self._scheduler.call_in(lasts_us * self.condition.factor, finish)

    def crash(self, part: float) -> None:
        """Crash the server. The first `part` (0 to 1) of the write in progress becomes durable."""
        writing, self._writing = self._writing, []
        self._queue.clear()
        self._unreported.clear()
        self._write_generation += 1
        self._checkpoint_generation += 1
        for effect in writing[: round(part * len(writing))]:
            self._carry_out(effect)
        self._pending_version = None
        self._incoming = None
        self.trusted = True

    def heal(self) -> None:
        """End all faults, also for the write in progress."""
        condition = self.condition
        condition.factor, condition.stalled_until_us, condition.is_full, condition.is_failing = 1, 0, False, False
        self.log.rotten.clear()
        self.files.rotten.clear()
        if self._writing:
            self._end_in(condition.write_us)

    def wipe(self) -> None:
        """Erase the disk. Its server must be down."""
        assert not self._writing, "the server must be down before its disk is wiped"
        self.promised_epoch = self.adopted_epoch = 0
        self.ensemble_id, self.enrolment, self.epoch_starts = None, FRESH, ()
        self.ensemble_version, self.overflowed_zxid = FIRST, 0
        self.log.restart(BEGINNING)
        self.files.rotten.clear()
        self.checkpoint = None

    # --- internals ------------------------------------------------------------------------------------

    def _begin(self) -> None:
        queue, condition = self._queue, self.condition
        while queue and isinstance(queue[0], SetEnsembleVersion):
            self._pending_version = queue[0]
            queue.popleft()
            if not condition.is_full and not condition.is_failing:
                self._record_version()
        writing: list[DiskEffect] = []
        while queue and len(writing) < _BATCH_MAX and not isinstance(effect := queue[0], SetEnsembleVersion):
            if writing and not (isinstance(effect, Append) and isinstance(writing[0], Append)):
                break
            writing.append(effect)
            queue.popleft()
        if not writing:
            return
        self._writing = writing
        size = sum(len(effect.segment.data) for effect in writing if isinstance(effect, Append))
        lasts_us = (
            condition.write_us + self._random.randrange(condition.jitter_us + 1) + size * condition.byte_ns // 1000
        ) * condition.factor
        self._end_in(min(lasts_us, _WRITE_US_MAX))

    def _end_in(self, delay_us: int) -> None:
        self._timer += 1
        self._scheduler.call_in(delay_us, self._end, self._timer)

    def _record_version(self) -> None:
        """Record a pending version before any later write, like the real server's disk writer."""
        if self._pending_version is not None:
            self.go_over(*self._pending_version)
            self._pending_version = None

    def _end(self, timer: int) -> None:
        if timer != self._timer or not self._writing:
            return
        condition = self.condition
        if self._scheduler.now_us < condition.stalled_until_us:
            self._end_in(condition.stalled_until_us - self._scheduler.now_us)
            return
        writing, self._writing = self._writing, []
        if condition.is_full or condition.is_failing or not self.trusted:
            self._fail(writing)
            return
        for effect in writing:
            if not self._carry_out(effect):
                self._write_generation += 1
                self._queue.clear()
                self._owner.disk_failed(effect, False, "a snapshot does not have the digest that it was announced with")
                return
        self._unreported += writing
        self._reported_us = max(
            self._reported_us, self._scheduler.now_us + self._random.randrange(_REPORT_DELAY_US_MAX)
        )
        self._scheduler.call_at(self._reported_us, self._report, self._write_generation, writing)
        self._begin()

    def _report(self, generation: int, effects: list[DiskEffect]) -> None:
        if generation == self._write_generation:
            del self._unreported[: len(effects)]
            self._owner.disk_done(effects)

    def _fail(self, writing: list[DiskEffect]) -> None:
        """Fail the current write. Earlier writes that succeeded are reported first."""
        unreported, self._unreported = self._unreported, []
        self._write_generation += 1
        self._queue.clear()
        if unreported:
            self._owner.disk_done(unreported)
        if not self.condition.is_full:
            self.trusted = False
            for effect in writing[: self._random.randrange(len(writing) + 1)]:
                self._carry_out(effect)
        self._owner.disk_failed(
            writing[0], self.condition.is_full, "no space is left" if self.condition.is_full else "I/O error"
        )

    def _carry_out(self, effect: DiskEffect) -> bool:
        self._record_version()
        removed: list[Segment] = []
        if isinstance(effect, Append):
            self.log.append(effect.segment)
        elif isinstance(effect, Promise):
            self.promised_epoch = effect.epoch
        elif isinstance(effect, Adopt):
            self.adopted_epoch = effect.epoch
            self.promised_epoch = max(self.promised_epoch, effect.epoch)
            if effect.enrols:
                self.enrolment = ENROLLED
        elif isinstance(effect, SetEnsembleId):
            self.ensemble_id = effect.ensemble_id
        elif isinstance(effect, TruncateLog):
            removed = self.log.cut(effect.zxid)
        elif isinstance(effect, InstallBegin):
            self._incoming = effect, []
        elif isinstance(effect, InstallRows):
            assert self._incoming is not None, "rows arrived without InstallBegin"
            self._incoming[1].extend(effect.rows)
        else:
            assert isinstance(effect, Install) and self._incoming is not None, f"{effect!r:.60} is not a disk effect"
            (begin, rows), self._incoming = self._incoming, None
            assert begin.zxid == effect.zxid, "the snapshot that ends is the one that began"
            image = self._images.built(begin.zxid, begin.crc, begin.digest, rows, effect.sessions)
            if image is None:
                return False
            self._checkpoint_generation += 1
            removed = self.log.cut(self.log.start[0])
            self.checkpoint = image
            self.log.restart((image.zxid, image.crc))
            self.epoch_starts = self.epoch_starts if effect.continues else ()
            self.files.on_install()
        self._owner.disk_changed(effect, removed)
        return True
