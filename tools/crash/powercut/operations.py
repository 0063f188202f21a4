"""Cuts the power throughout one operation, such as a backup or a reset, and leaves the judgement to a test.

for cut in power_cuts(folder, lambda: save(folder / "file", b"new")):
    assert (cut.root / "file").read_bytes() in ([b"new"] if cut.is_done else [b"old", b"new"])
"""

import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from tools.crash.powercut import startup
from tools.crash.powercut.campaign import at_each_cut_point, key_of
from tools.crash.powercut.disk import harsh_choices, make_choice
from tools.crash.powercut.recorder import Recorder


class Cut(NamedTuple):
    """A folder with what a power cut has left, and whether the operation had returned by then."""

    root: Path
    is_done: bool


def power_cuts(root: Path, operation: Callable[[], object]) -> Iterator[Cut]:
    """Run `operation`, and yield what a cut before each sync, or at the end, can leave of `root`.

    All that `root` holds beforehand counts as durable. Nothing is drawn at random.
    """
    recorder = Recorder(root, {})
    try:
        with startup.without_probe():
            operation()
    finally:
        recording = recorder.stop()
    seen = set()
    with tempfile.TemporaryDirectory(dir=startup.MEMORY) as scratch:
        for disk in at_each_cut_point(recording):
            cut = Cut(Path(scratch, "image"), is_done=disk.taken == len(recording.events))
            for kind, number in harsh_choices(disk):
                image = disk.image(make_choice(disk, kind, number))
                if (key := (key_of(image), cut.is_done)) not in seen:
                    seen.add(key)
                    startup.write_image(image, cut.root)
                    yield cut
