"""Cuts the power repeatedly at the cut points of one recording, and starts and checks each resulting disk image.

Images are deduplicated by content. A repeated image is not started again, but it is checked again, because a later cut
point requires more of it.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import NamedTuple

from tools.crash.powercut import startup
from tools.crash.powercut.disk import DRAWN, Image, RecordedDisk, harsh_choices, make_choice, plain_choices
from tools.crash.powercut.events import Event, Marker, Recording, Sync, Write
from tools.crash.powercut.oracle import Expectation, Oracle, RecoveredState

_ROUNDS_MAX = 10_000
_FRESH_MIN = 3
_FALLBACK_EVERY = 16


class PowerCut(NamedTuple):
    """A power cut after `taken` events. `kind` and `number` select which unsynced writes reached the disk.

    With `is_second_way`, the checkpoint is corrupted too, so that startup must use its fallback.
    """

    taken: int
    kind: str
    number: int
    is_second_way: bool = False


class Defect(NamedTuple):
    """A problem found after a power cut."""

    plan: PowerCut
    message: str


@dataclass(slots=True)
class CutStats:
    """Counts of what was tested.

    Attributes:
        moments: cut points, over all recordings.
        images: distinct images, each of which was started.
        judged: checks of an image at a cut point.
        second_ways: images that were also started without their checkpoint.
        kinds: checks by kind of choice.
    """

    moments: int = 0
    images: int = 0
    judged: int = 0
    second_ways: int = 0
    kinds: Counter[str] = field(default_factory=Counter)

    def add(self, other: CutStats) -> None:
        """Add another recording's counts."""
        self.moments += other.moments
        self.images += other.images
        self.judged += other.judged
        self.second_ways += other.second_ways
        self.kinds.update(other.kinds)


class Campaign:
    """All cuts of one recording. Images are written to `scratch`, which should be in memory.

    `about_to` is called with each cut before its image is started, because an invalid page can crash the process.
    """

    def __init__(
        self,
        recording: Recording,
        scratch: Path,
        *,
        seed: int = 0,
        about_to: Callable[[PowerCut], None] = lambda plan: None,
    ) -> None:
        self.recording = recording
        self.tally = CutStats()
        self._oracle = Oracle(recording)
        self._scratch = scratch
        self._random = Random(seed)
        self._about_to = about_to
        self._seen: dict[frozenset[tuple[str, int]], RecoveredState] = {}
        self.tally.moments = len(set(cut_points(recording.events)))

    def run(self, images_max: int) -> Iterator[Defect]:
        """Yield defects until `images_max` distinct images were tried, or a round finds almost no new ones."""
        with startup.without_probe():
            for round_number in range(_ROUNDS_MAX):
                before = self.tally.images
                yield from self._round(round_number, images_max)
                if self.tally.images >= images_max or (round_number > 3 and self.tally.images - before < _FRESH_MIN):
                    return

    def sweep(self, draws: int = 0) -> Iterator[Defect]:
        """Yield the defects at every cut point, with the harsh choices and `draws` random ones.

        A `run` with few images spends them all on the beginning of the recording.
        """
        with startup.without_probe():
            for disk in at_each_cut_point(self.recording):
                drawn = [(DRAWN, self._random.getrandbits(48)) for _ in range(draws)]
                for kind, choice in [*harsh_choices(disk), *drawn]:
                    yield from self._cut(disk, PowerCut(disk.taken, kind, choice))

    def _round(self, round_number: int, images_max: int) -> Iterator[Defect]:
        for disk in at_each_cut_point(self.recording):
            drawn = [(DRAWN, self._random.getrandbits(48)) for _ in range(3)]
            for kind, choice in drawn if round_number else plain_choices(disk):
                if self.tally.images >= images_max:
                    return
                yield from self._cut(disk, PowerCut(disk.taken, kind, choice))

    def _cut(self, disk: RecordedDisk, plan: PowerCut) -> Iterator[Defect]:
        image = disk.image(make_choice(disk, plan.kind, plan.number))
        expected = self._oracle.expectation(plan.taken)
        self.tally.judged += 1
        self.tally.kinds[plan.kind] += 1
        key = key_of(image)
        found = self._seen.get(key)
        if found is None:
            self.tally.images += 1
            found = self._seen[key] = self._start(image, plan)
            if self.tally.images % _FALLBACK_EVERY == 0:
                yield from self._try_fallback(image, plan, expected)
        complaint = self._oracle.judge(found, expected, is_corrupted=is_corrupted(self.recording, plan))
        if complaint is not None:
            yield Defect(plan, complaint)

    def _try_fallback(self, image: Image, plan: PowerCut, expected: Expectation) -> Iterator[Defect]:
        """Start the image with a corrupt checkpoint, if a snapshot or the complete log must allow recovery."""
        corrupted = without_checkpoint(image)
        starts = [chain.ends[0] == (0, 0) and chain.image is None for chain, _, _ in expected.chains]
        if corrupted is None or not (expected.snapshots or all(starts)):
            return
        self.tally.second_ways += 1
        plan = plan._replace(is_second_way=True)
        complaint = self._oracle.judge(self._start(corrupted, plan), expected, is_corrupted=True)
        if complaint is not None:
            yield Defect(plan, f"without its checkpoint, {complaint}")

    def _start(self, image: Image, plan: PowerCut) -> RecoveredState:
        self._about_to(plan)
        startup.write_image(image, self._scratch)
        return startup.start(self._scratch, self.recording.about)


def key_of(image: Image) -> frozenset[tuple[str, int]]:
    """Return a small value that is the same for images with the same content."""
    return frozenset((path, hash(content)) for path, content in image.items() if not path.endswith("lock.mdb"))


def is_corrupted(recording: Recording, plan: PowerCut) -> bool:
    """Return whether the image has corruption beyond what the power cut caused."""
    return plan.is_second_way or bool(recording.about.get("sets_aside"))


def cut_points(events: list[Event]) -> Iterator[int]:
    """Yield the cut points: before each sync, when most is unsynced, and after each marker, when most is required."""
    for number, event in enumerate(events):
        if isinstance(event, Sync) or (isinstance(event, Write) and event.is_durable):
            yield number
        elif isinstance(event, Marker):
            yield number + 1
    yield len(events)


def at_each_cut_point(recording: Recording) -> Iterator[RecordedDisk]:
    """Apply the recording to one disk, and yield that disk at each cut point."""
    disk = RecordedDisk(recording)
    for point in sorted(set(cut_points(recording.events))):
        for event in recording.events[disk.taken : point]:
            disk.take(event)
        yield disk


def image_of(recording: Recording, plan: PowerCut) -> Image:
    """Return the disk image that a cut leaves."""
    disk = RecordedDisk(recording)
    for event in recording.events[: plan.taken]:
        disk.take(event)
    image = disk.image(make_choice(disk, plan.kind, plan.number))
    return (without_checkpoint(image) or image) if plan.is_second_way else image


def without_checkpoint(image: Image) -> Image | None:
    """Return the image with its checkpoint zeroed, or None if it has no checkpoint."""
    path = f"{startup.DATA}/tree/data.mdb"
    content = image.get(path)
    return {**image, path: bytes(len(content))} if content else None
