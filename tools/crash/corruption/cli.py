"""Corrupts a small store in every way in turn, and checks that no acknowledged write goes in silence.

    python -m tools test-corruption
    python -m tools test-corruption --each 1000 --seed 7 --only log/ --state crashed

For each file and each kind of damage, the sweep draws `--each` cases from these:

- every bit that LMDB reads of its meta pages, and every other byte of them;
- every page of every LMDB file, in several ways;
- every whole file: missing, empty, foreign, truncated, or swapped with another;
- every file and folder: of an earlier stop, of earlier in the same run, of a restored copy, or of another owner;
- every combination of older and missing parts of the directory;
- every sector zeroed, and the bits that no checksum covers;
- single bits at random positions;
- an I/O error on every page of every file, if a file system can be mounted.

Each is tried on a stopped server, a running one, and three that have crashed. A start, `backup`, `export` and
`verify --repair-to` must then have every write, or fail and say why. `verify` must report what a start has noticed.
A command, or a start that refuses, must change no file, and a start must keep every checkpoint that it does not use.
Exits with 1 if a trial failed, with 2 if it had to skip some or tried none, and otherwise with 0.
"""

import argparse
import json
import os
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from itertools import chain
from pathlib import Path
from random import Random
from typing import Final

from tools.crash.corruption import bad_page
from tools.crash.corruption.damage import DirectoryDamage, damages, kind_of_file, some_of_each, unreadable
from tools.crash.corruption.sample_store import STATES, Sample
from tools.crash.corruption.trial import RIGHT, TrialResult, attempts
from zkstore.cli.main import main as zkstore

_SHOWN_MAX: Final = 20
_MEMORY: Final = Path("/dev/shm")
_PROGRESS_S: Final = 10.0


def main(arguments: Sequence[str]) -> int:
    """Try every selected corruption and print the results. Return 1 if any trial failed."""
    options = _parser().parse_args(arguments)
    counts: Counter[tuple[str, str, str]] = Counter()
    wrong: list[tuple[DirectoryDamage, TrialResult, str]] = []
    skipped = 0
    began_s = told_s = time.monotonic()
    for state in options.state or STATES:
        with tempfile.TemporaryDirectory(prefix="zkstore-damage-", dir=options.directory or _memory()) as text:
            sample = Sample(Path(text), state)
            chosen = _chosen(sample, options)
            if not bad_page.is_available(Path(text, "page")):
                skipped += sum(damage.unreadable is not None for damage in chosen)
                chosen = [damage for damage in chosen if damage.unreadable is None]
            for damage, found in attempts(sample, chosen, Path(text), run=zkstore, parallel=options.parallel):
                counts[kind_of_file(damage), damage.kind, found.outcome] += 1
                if found.outcome not in RIGHT:
                    wrong.append((damage, found, state))
                    if len(wrong) <= _SHOWN_MAX:
                        print(_line(damage, found, state), file=sys.stderr, flush=True)
                if time.monotonic() > told_s + _PROGRESS_S:
                    told_s = time.monotonic()
                    print(f"{told_s - began_s:.0f} s: {counts.total()} corruptions", file=sys.stderr, flush=True)
    if options.json:
        rows = [[*key, count] for key, count in sorted(counts.items())]
        print(json.dumps({"counts": rows, "wrong": [_line(*one) for one in wrong], "skipped": skipped}, indent=1))
    else:
        print("\n".join(_table(counts)))
        note = f"; {skipped} unreadable pages were skipped, because no file system can be mounted" if skipped else ""
        print(f"{counts.total()} corruptions in {time.monotonic() - began_s:.0f} s; {len(wrong)} of them failed{note}")
    return 1 if wrong else 2 if skipped or not counts else 0


def _chosen(sample: Sample, options: argparse.Namespace) -> list[DirectoryDamage]:
    every = chain(unreadable(sample), damages(sample, Random(options.seed), options.flips))
    wanted = (damage for damage in every if options.only in damage.file and options.kind in damage.kind)
    return some_of_each(wanted, options.each, Random(options.seed))[:: options.every]


def _memory() -> Path | None:
    """Return a directory in memory, if there is one. It is faster, and no trial depends on a real disk."""
    return _MEMORY if os.access(_MEMORY, os.W_OK) else None


def _line(damage: DirectoryDamage, found: TrialResult, state: str) -> str:
    at = "".join(f" at {change.at}" for change in damage.changes[:1] if change.at is not None)
    return f"{damage.file}, {damage.kind}{at}, {state}: {found.outcome}: {found.text}"


def _table(counts: Counter[tuple[str, str, str]]) -> list[str]:
    rows = sorted({(file, kind) for file, kind, _ in counts})
    lines = [f"{'file':<22} {'damage':<24} {''.join(f'{word:>8}' for word in RIGHT)} {'wrong':>6}"]
    for file, kind in rows:
        told = [counts[file, kind, outcome] for outcome in RIGHT]
        other = sum(count for key, count in counts.items() if key[:2] == (file, kind)) - sum(told)
        lines.append(f"{file:<22} {kind:<24} {''.join(f'{count:>8}' for count in told)} {other:>6}")
    return lines


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Corrupt a small store in every way in turn, and check a start and the commands.",
        epilog="example: python -m tools test-corruption --every 50",
    )
    parser.add_argument("--each", type=int, default=3, metavar="N", help="cases per file and kind (default 3)")
    parser.add_argument("--state", action="append", choices=STATES, help="only servers in this state")
    parser.add_argument("--flips", type=int, default=2_000, metavar="N", help="random bit flips (default 2000)")
    parser.add_argument("--seed", type=int, default=0, help="seed of the random choices (default 0)")
    parser.add_argument("--only", default="", metavar="WORD", help="only files with this in their names")
    parser.add_argument("--kind", default="", metavar="WORD", help="only corruptions with this in their kind")
    parser.add_argument("--parallel", type=int, default=2, metavar="N", help="parallel processes (default 2)")
    parser.add_argument("--every", type=int, default=1, metavar="N", help="only every N-th corruption (default 1)")
    parser.add_argument("--directory", type=Path, metavar="DIR", help="work directory (default: in memory)")
    parser.add_argument("--json", action="store_true", help="report as JSON")
    return parser
