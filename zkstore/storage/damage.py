"""Tracks which files a running server has found damaged, and plans their repair. `repair` does the I/O.

    part         the repair                                                   what is lost
    checkpoint   the next checkpoint writes the whole tree into a new file    nothing
    snapshot     it is removed, and a new one is taken                        past trees that needed this snapshot
    log          a new file gets the segments after the last damaged one      the history before that segment
    the others   they are written again from memory                           nothing

One rule orders the repairs: no txn leaves the log before a checkpoint or snapshot that covers it has passed its check.
Otherwise a repair could remove the last intact copy of a write.
"""

from collections import Counter
from enum import Enum, StrEnum, auto
from typing import Final, NamedTuple


class Part(StrEnum):
    """A kind of file in a data directory. The values appear in JSON and as a metric's label."""

    FORMAT = "format"
    MYID = "myid"
    JOURNAL = "journal"
    CHECKPOINT = "checkpoint"
    LOG = "log"
    SNAPSHOT = "snapshot"


class Place(NamedTuple):
    """A file, or a snapshot's directory, that is checked and repaired as a whole. Only a snapshot has a `zxid`."""

    part: Part
    zxid: int = 0

    def __str__(self) -> str:
        return f"snapshot of {self.zxid:#x}" if self.part is Part.SNAPSHOT else f"{self.part} file"


CHECKPOINT: Final = Place(Part.CHECKPOINT)
LOG: Final = Place(Part.LOG)
SMALL_FILES: Final = (Place(Part.FORMAT), Place(Part.MYID), Place(Part.JOURNAL))
"""These are repaired without a checkpoint."""


class Step(Enum):
    """A step of maintenance or repair that may follow a checkpoint."""

    REMOVE_DAMAGED_SNAPSHOTS = auto()
    TAKE_SNAPSHOT = auto()
    REBUILD_LOG = auto()
    PURGE = auto()


class KnownDamage:
    """The damage in one data directory. Any thread may use it.

    Attributes:
        counts: how often each part was found damaged.
        is_suspected: a read has failed for a reason that may be damage, so a scrub is due.
    """

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter(dict.fromkeys(map(str, Part), 0))
        self.is_suspected = False
        self._places: set[Place] = set()

    def __contains__(self, place: Place) -> bool:
        return place in self._places

    @property
    def places(self) -> list[Place]:
        """What has not been repaired yet."""
        return sorted(self._places)

    @property
    def needs_checkpoint(self) -> bool:
        """Whether there is damage whose repair begins with a checkpoint."""
        return any(place not in SMALL_FILES for place in self.places)

    def add(self, place: Place) -> bool:
        """Record damage, and return whether it was unknown so far."""
        is_new = place not in self._places
        self._places.add(place)
        if is_new:
            self.counts[place.part] += 1
        return is_new

    def remove(self, place: Place) -> None:
        """Record a repair."""
        self._places.discard(place)

    def suspect(self) -> None:
        """Ask for a scrub, which reads all files back to find the damage."""
        self.is_suspected = True

    def steps_after_checkpoint(self, *, is_snapshot_due: bool) -> list[Step]:
        """Return what to do after a checkpoint, in order. The caller stops at a step that finds new damage."""
        if not (is_snapshot_due or self.needs_checkpoint):
            return []
        # A damaged snapshot is removed first, because the new one may have the same name.
        steps = [Step.REMOVE_DAMAGED_SNAPSHOTS, Step.TAKE_SNAPSHOT]
        if LOG in self:
            steps.append(Step.REBUILD_LOG)
        return [*steps, Step.PURGE]


def may_start_log_at(start_zxid: int, *, checkpoint_zxid: int) -> bool:
    """Return whether a rebuilt log may begin after `start_zxid`. If not, the repair waits for a later checkpoint."""
    return start_zxid <= checkpoint_zxid
