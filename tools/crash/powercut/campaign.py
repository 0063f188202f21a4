"""Cuts the power at the moments of one recording, again and again, and has each image started and judged.

Images are told apart by their content. One that was seen before is not started again, but judged again all the same:
at a later moment more is demanded of it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import NamedTuple

from tools.crash.powercut import startup
from tools.crash.powercut.disk import DRAWN, Image, RecordedDisk, make_choice, plain_choices
from tools.crash.powercut.events import Event, Milestone, Recording, Sync, Write
from tools.crash.powercut.oracle import Expectation, FoundState, Oracle

_ROUNDS_MAX = 10_000
_FRESH_MIN = 3
_SECOND_WAY_EVERY = 16


class PowerCut(NamedTuple):
    """A power cut: when so many events were taken, and what reached the disk.

    `is_second_way`: the checkpoint is spoilt as well, so that the start must find another way back.
    """

    taken: int
    kind: str
    number: int
    is_second_way: bool = False


class Defect(NamedTuple):
    """Something that is wrong after a power cut."""

    plan: PowerCut
    message: str


@dataclass(slots=True)
class CutTally:
    """What was looked at.

    Attributes:
        moments: of all recordings.
        images: different ones, each started.
        judged: images at their moments.
        second_ways: images that were started once more without their checkpoint.
        kinds: choices by kind.
    """

    moments: int = 0
    images: int = 0
    judged: int = 0
    second_ways: int = 0
    kinds: Counter[str] = field(default_factory=Counter)

    def add(self, other: CutTally) -> None:
        """Count another recording's, too."""
        self.moments += other.moments
        self.images += other.images
        self.judged += other.judged
        self.second_ways += other.second_ways
        self.kinds.update(other.kinds)


class Campaign:
    """All cuts of one recording. `scratch` is where images are laid out, best in memory.

    `about_to` is called with each plan before its image is started: a page that makes no sense may end the process.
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
        self.tally = CutTally()
        self._oracle = Oracle(recording)
        self._scratch = scratch
        self._random = Random(seed)
        self._about_to = about_to
        self._seen: dict[frozenset[tuple[str, int]], FoundState] = {}
        self._moments = frozenset(moments(recording.events))
        self.tally.moments = len(self._moments)

    def run(self, images_max: int) -> Iterator[Defect]:
        """Until there were so many different images, or hardly any new one is found."""
        with startup.unprobed():
            for round_number in range(_ROUNDS_MAX):
                before = self.tally.images
                yield from self._round(round_number, images_max)
                if self.tally.images >= images_max or (round_number > 3 and self.tally.images - before < _FRESH_MIN):
                    return

    def _round(self, round_number: int, images_max: int) -> Iterator[Defect]:
        disk = RecordedDisk(self.recording)
        for number, event in enumerate(self.recording.events):
            if number in self._moments:
                drawn = [(DRAWN, self._random.getrandbits(48)) for _ in range(3)]
                for kind, choice in drawn if round_number else plain_choices(disk):
                    if self.tally.images >= images_max:
                        return
                    yield from self._cut(disk, PowerCut(number, kind, choice))
            disk.take(event)

    def _cut(self, disk: RecordedDisk, plan: PowerCut) -> Iterator[Defect]:
        image = disk.image(make_choice(disk, plan.kind, plan.number))
        expected = self._oracle.expectation(plan.taken)
        self.tally.judged += 1
        self.tally.kinds[plan.kind] += 1
        key = frozenset((path, hash(content)) for path, content in image.items() if not path.endswith("lock.mdb"))
        found = self._seen.get(key)
        if found is None:
            self.tally.images += 1
            found = self._seen[key] = self._start(image, plan)
            if self.tally.images % _SECOND_WAY_EVERY == 0:
                yield from self._second_way(image, plan, expected)
        complaint = self._oracle.judge(found, expected, is_spoilt=is_spoilt(self.recording, plan))
        if complaint is not None:
            yield Defect(plan, complaint)

    def _second_way(self, image: Image, plan: PowerCut, expected: Expectation) -> Iterator[Defect]:
        """The checkpoint is worth nothing: a snapshot, or the beginning, and the log after it must do."""
        spoilt = without_checkpoint(image)
        starts = [chain.ends[0] == (0, 0) and chain.image is None for chain, _, _ in expected.chains]
        if spoilt is None or not (expected.snapshots or all(starts)):
            return
        self.tally.second_ways += 1
        plan = plan._replace(is_second_way=True)
        complaint = self._oracle.judge(self._start(spoilt, plan), expected, is_spoilt=True)
        if complaint is not None:
            yield Defect(plan, f"without its checkpoint, {complaint}")

    def _start(self, image: Image, plan: PowerCut) -> FoundState:
        self._about_to(plan)
        startup.lay_out(image, self._scratch)
        return startup.start(self._scratch, self.recording.about)


def is_spoilt(recording: Recording, plan: PowerCut) -> bool:
    """Whether there is damage that no loss of power has made."""
    return plan.is_second_way or bool(recording.about.get("sets_aside"))


def moments(events: list[Event]) -> Iterator[int]:
    """When to cut: before each sync, when the most is unsafe, and after each mark, when the most is demanded."""
    for number, event in enumerate(events):
        if isinstance(event, Sync) or (isinstance(event, Write) and event.is_durable):
            yield number
        elif isinstance(event, Milestone):
            yield number + 1
    yield len(events) - 1


def image_of(recording: Recording, plan: PowerCut) -> Image:
    """The image that a plan makes."""
    disk = RecordedDisk(recording)
    for event in recording.events[: plan.taken]:
        disk.take(event)
    image = disk.image(make_choice(disk, plan.kind, plan.number))
    return (without_checkpoint(image) or image) if plan.is_second_way else image


def without_checkpoint(image: Image) -> Image | None:
    """The image with nonsense for its checkpoint; None where it has none."""
    path = f"{startup.DATA}/tree/data.mdb"
    content = image.get(path)
    return {**image, path: bytes(len(content))} if content else None
