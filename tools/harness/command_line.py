"""What the programs that run proofs share: seeds for a time, a directory that is kept on failure, an orderly end."""

from __future__ import annotations

import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from pathlib import Path
from typing import Protocol, TypeVar

Tell = Callable[[str], None]


class _Judged(Protocol):
    @property
    def problems(self) -> Sequence[str]: ...


_Outcome = TypeVar("_Outcome", bound=_Judged)


def seeds(first: int, until_s: float, stride: int = 1) -> Iterator[int]:
    """Seeds until that time of day; one at least."""
    for seed in count(first, stride):
        yield seed
        if time.time() >= until_s:
            return


def in_new_directory(name: str, parent: Path | None, play: Callable[[Path], _Outcome]) -> tuple[_Outcome, Path]:
    """Play a run in a new directory. The directory stays if the run has problems or fails, and is removed otherwise."""
    if parent is not None:
        parent.mkdir(parents=True, exist_ok=True)
    home = Path(tempfile.mkdtemp(prefix=f"zkstore-{name}-", dir=parent))
    is_kept = False
    try:
        outcome = play(home)
        is_kept = bool(outcome.problems)
    except Exception as error:
        is_kept = True
        error.add_note(f"data and logs are kept in {home}")
        raise
    finally:
        if not is_kept:
            shutil.rmtree(home)
    return outcome, home


def clean_up_on_sigterm() -> None:
    """Let SIGTERM unwind the program as Ctrl-C does, so that it stops its servers and removes networks and disks."""
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    # A shell has its background jobs ignore SIGINT.
    signal.signal(signal.SIGINT, signal.default_int_handler)
