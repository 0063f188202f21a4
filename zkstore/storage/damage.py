"""What a running server knows to be damaged, and what follows from that. Like `retention`, this only decides.

    part         the cure                                                        what is lost
    checkpoint   the next checkpoint writes the whole tree into a new file       nothing
    snapshot     it is removed, and a new one is taken                           the trees that only it led to
    log          a new file gets the segments after the last damaged one         the history before that segment
    the others   they are written again from memory                              nothing

One rule orders the cures: nothing leaves the log before an image that covers it has passed its check.
"""

from __future__ import annotations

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
    """What is checked and repaired as a whole. Only a snapshot has a `zxid`."""

    part: Part
    zxid: int = 0

    def __str__(self) -> str:
        return f"snapshot of {self.zxid:#x}" if self.part is Part.SNAPSHOT else f"{self.part} file"


CHECKPOINT: Final = Place(Part.CHECKPOINT)
LOG: Final = Place(Part.LOG)
SMALL_FILES: Final = (Place(Part.FORMAT), Place(Part.MYID), Place(Part.JOURNAL))
"""These are repaired without a checkpoint."""


class Step(Enum):
    """What may follow a checkpoint."""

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
        """Whether there is damage whose cure begins with a checkpoint."""
        return any(place not in SMALL_FILES for place in self.places)

    def add(self, place: Place) -> bool:
        """Record damage, and return whether it is news."""
        is_new = place not in self._places
        self._places.add(place)
        self.counts[place.part] += is_new
        return is_new

    def remove(self, place: Place) -> None:
        """Record a repair."""
        self._places.discard(place)

    def suspect(self) -> None:
        """Ask for a scrub."""
        self.is_suspected = True

    def steps_after_checkpoint(self, *, is_snapshot_due: bool) -> list[Step]:
        """Return what to do after a checkpoint, in order. A step that finds damage ends the list."""
        if not (is_snapshot_due or self.needs_checkpoint):
            return []
        # A damaged snapshot goes first, because the new one may have the same name.
        steps = [Step.REMOVE_DAMAGED_SNAPSHOTS, Step.TAKE_SNAPSHOT]
        return [*steps, Step.REBUILD_LOG, Step.PURGE] if LOG in self else [*steps, Step.PURGE]


def may_start_log_at(start_zxid: int, *, checkpoint_zxid: int) -> bool:
    """Return whether a rebuilt log may begin after `start_zxid`. If not, the repair waits for a later checkpoint."""
    return start_zxid <= checkpoint_zxid
