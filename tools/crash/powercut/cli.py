"""Simulates power cuts throughout a store's work, and checks that it recovers everything that it acknowledged.

    python -m tools test-power-cuts --images 20000
    python -m tools test-power-cuts --images 100000 --seed 100 --jobs 2
    python -m tools test-power-cuts --loads "appends,installs" --images 5000
    python -m tools test-power-cuts --replay power-cut-appends-3-1

The tool records every write and sync that a load makes to real LMDB files. It then builds the disk images that a power
cut can leave, starts the store on each, and compares the result with what had been acknowledged by then.
`tools.crash.powercut` describes the disk model. A seed determines the load, but not a server's thread scheduling or a
log's keys. So a failed case is saved whole, with its recording and its image, for `--replay`.

Every load runs, and is cut at each of its syncs, however small `--images` is.

Exits with 0 on success, 1 on failure, and 2 if it cannot be run or is interrupted.
"""

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from tools.crash.powercut import run, startup
from tools.crash.powercut.campaign import CutStats
from tools.crash.powercut.run import BatchOutcome
from tools.harness.real_runs.faults import kinds_in

_BATCH_IMAGES: Final = 1_000
_JOBS_MAX: Final = 256
_FRUITLESS_MAX: Final = 3
"""Give up after this many recordings in a row produce no image, but not before each load was tried."""


def main(arguments: Sequence[str]) -> int:
    """Try the images or replay a case. Return 1 on failure, and 2 if a load or some images were not tried."""
    options = _parser().parse_args(arguments)
    unknown = set(options.loads) - set(run.NAMES)
    if unknown or not options.loads:
        print(
            f"power_cuts: no such load: {', '.join(sorted(unknown)) or '(none)'}; give some of {', '.join(run.NAMES)}",
            file=sys.stderr,
        )
        return 2
    with tempfile.TemporaryDirectory(prefix="zkstore-power-", dir=startup.MEMORY) as scratch:
        if options.replay is not None:
            return _replay(options.replay, Path(scratch))
        return _run(options, Path(scratch))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Simulate power cuts, and check that the store recovers all acknowledged writes.",
        epilog="example: python -m tools test-power-cuts --images 20000 --jobs 2",
    )
    parser.add_argument(
        "--images", type=_positive, default=10_000, metavar="N", help="minimum number of disk images (default 10000)"
    )
    parser.add_argument("--seed", type=int, default=0, metavar="S", help="the first seed (default 0)")
    parser.add_argument("--loads", type=kinds_in, default=run.NAMES, metavar="L,...", help=f"{', '.join(run.NAMES)}")
    parser.add_argument("--jobs", type=_jobs, default=1, metavar="N", help="processes at a time (default 1)")
    parser.add_argument("--servers", type=int, default=2, metavar="N", help="real servers per recording (default 2)")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write a JSON report to this file")
    parser.add_argument("--output", type=Path, default=Path(), metavar="DIR", help="where failed cases go (default .)")
    parser.add_argument("--replay", type=Path, metavar="CASE", help="only replay this saved case")
    return parser


def _positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"give a number from 1, not '{text}'")
    return int(text)


def _jobs(text: str) -> int:
    if not text.isdecimal() or not 1 <= int(text) <= _JOBS_MAX:
        raise argparse.ArgumentTypeError(f"give a number of processes from 1 to {_JOBS_MAX}, not '{text}'")
    return int(text)


def _run(options: argparse.Namespace, scratch: Path) -> int:
    started_s = time.monotonic()
    each = min(_BATCH_IMAGES, max(50, options.images // len(options.loads)))
    work = run.batches(options.loads, options.seed, each, options.servers, scratch, options.output)
    done: list[BatchOutcome] = []
    images = fruitless = 0
    results = run.outcomes(work, options.jobs)
    try:
        for outcome in results:
            done.append(outcome)
            images += outcome.tally.images
            took_s = time.monotonic() - started_s
            _progress(f"{images} images of {options.images}, {images / took_s:.0f}/s: {_line(outcome)}")
            for finding, case in zip(outcome.findings, [*outcome.cases, ""], strict=False):
                print(f"WRONG {finding}" + (f" (replay with --replay {case})" if case else ""), flush=True)
            fruitless = 0 if outcome.tally.images else fruitless + 1
            gave_up = fruitless >= max(_FRUITLESS_MAX, len(options.loads))
            if gave_up:
                print(f"power_cuts: giving up: {fruitless} recordings in a row produced no image", file=sys.stderr)
            has_run_all = set(options.loads) <= {each.batch.load for each in done}
            if gave_up or (has_run_all and images >= options.images):
                break
    except KeyboardInterrupt:
        print("interrupted; results so far:", file=sys.stderr)
    finally:
        results.close()
    report = _report(done, options.loads, time.monotonic() - started_s)
    print("\n".join(_summary(report)))
    if options.json is not None:
        options.json.write_text(json.dumps(report) + "\n")
    if report["findings"]:
        return 1
    return 0 if images >= options.images and not report["not_run"] else 2


def _progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def _line(outcome: BatchOutcome) -> str:
    wrong = f"{len(outcome.findings)} WRONG" if outcome.findings else "nothing wrong"
    return f"{outcome.batch.load}, seed {outcome.batch.seed}, {outcome.tally.images} images, {wrong}"


def _report(done: list[BatchOutcome], loads: Sequence[str], took_s: float) -> dict[str, Any]:
    tally = CutStats()
    by_load: dict[str, int] = {}
    for outcome in done:
        tally.add(outcome.tally)
        by_load[outcome.batch.load] = by_load.get(outcome.batch.load, 0) + outcome.tally.images
    return {
        "images": tally.images,
        "judged": tally.judged,
        "moments": tally.moments,
        "second_ways": tally.second_ways,
        "servers": sum(outcome.servers for outcome in done),
        "recordings": sum(outcome.recordings for outcome in done),
        "kinds": dict(tally.kinds),
        "loads": by_load,
        "not_run": [load for load in loads if not by_load.get(load)],
        "findings": [finding for outcome in done for finding in outcome.findings],
        "cases": [case for outcome in done for case in outcome.cases],
        "took_s": round(took_s, 1),
    }


def _summary(report: dict[str, Any]) -> Iterator[str]:
    yield f"images      {report['images']} different ones, {report['images'] / max(report['took_s'], 0.1):.0f}/s"
    yield f"checks      {report['judged']}, at {report['moments']} cut points of {report['recordings']} recordings"
    yield f"fallbacks   {report['second_ways']} were started without their checkpoint, too"
    yield f"servers     {report['servers']} were started as processes and queried"
    yield f"loads       {', '.join(f'{name} {count}' for name, count in report['loads'].items())}"
    yield f"wrong       {len(report['findings'])}"
    if report["not_run"]:
        yield f"not run     {', '.join(report['not_run'])}"


def _replay(case: Path, scratch: Path) -> int:
    try:
        complaint = run.replay(case, scratch / "image", print)
    except (OSError, ValueError, TypeError) as error:
        print(f"{case} cannot be replayed: {error}; give a case directory from --output", file=sys.stderr)
        return 2
    print("nothing is wrong" if complaint is None else f"WRONG {complaint}")
    return 0 if complaint is None else 1
