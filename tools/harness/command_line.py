"""Helpers for the programs: lists of names, seed ranges, a work directory that is kept on failure, and SIGTERM."""

import argparse
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import count
from pathlib import Path
from typing import Protocol

Reporter = Callable[[str], None]


class _HasProblems(Protocol):
    @property
    def problems(self) -> Sequence[str]: ...


def subset_parser(measures: Collection[str]) -> Callable[[str], tuple[str, ...]]:
    """Return an argparse type that parses a comma-separated subset of `measures`."""

    def names(given: str) -> tuple[str, ...]:
        """Split the list. Raise ArgumentTypeError, listing the valid names, if a name is unknown."""
        chosen = tuple(dict.fromkeys(name.strip() for name in given.split(",")))
        if unknown := set(chosen) - set(measures):
            raise argparse.ArgumentTypeError(f"{', '.join(sorted(unknown))}: choose from {','.join(measures)}")
        return chosen

    return names


def seeds(first: int, until_s: float, stride: int = 1) -> Iterator[int]:
    """Yield seeds until the wall-clock time `until_s`, and at least one."""
    for seed in count(first, stride):
        yield seed
        if time.time() >= until_s:
            return


def in_new_directory[Outcome: _HasProblems](
    name: str, parent: Path | None, play: Callable[[Path], Outcome]
) -> tuple[Outcome, Path]:
    """Call `play` with a new directory, which is kept if the run has problems or raises, and removed otherwise."""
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
    # A shell starts background jobs with SIGINT ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
