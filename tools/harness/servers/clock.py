"""Runs zkstore with a wall clock that a test can step.

    python -m tools.harness.servers.clock FILE serve ...

runs zkstore's command line with a wall clock that is the system's plus the offset currently stored in FILE. The
monotonic clock, which times sessions, is unaffected, as it is when a real machine's clock is set.
"""

import mmap
import runpy
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple

_OFFSET: Final = Struct("<q")  # nanoseconds


class ClockOffset(NamedTuple):
    """From `time_us` on, a server's wall clock was off by `offset_us`."""

    time_us: int
    offset_us: int


def write(path: Path, offset_ms: int) -> None:
    """Set the wall-clock offset of every process that uses this file."""
    path.touch()
    with path.open("r+b") as file:
        file.write(_OFFSET.pack(offset_ms * 1_000_000))


def patch_wall_clock(path: Path) -> None:
    """Patch this process's wall clock to follow the offset in the file."""
    with path.open("rb") as file:
        offset = mmap.mmap(file.fileno(), _OFFSET.size, prot=mmap.PROT_READ)
    true_ns = time.time_ns

    def time_ns() -> int:
        moved: int = true_ns() + _OFFSET.unpack_from(offset)[0]
        return moved

    time.time_ns = time_ns
    time.time = lambda: time_ns() / 1_000_000_000


def main(arguments: Sequence[str]) -> None:
    """Run zkstore's command line with the patched clock."""
    path, *rest = arguments
    patch_wall_clock(Path(path))
    sys.argv[1:] = rest
    runpy.run_module("zkstore", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main(sys.argv[1:])
