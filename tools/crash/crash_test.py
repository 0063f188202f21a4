"""Repeats the nemesis in parallel, and reports what was lost and how long each recovery took.

This is only a command line for `nemesis.parallel_runs`. To test a disk, use `zkstore crash-test`.

    python -m tools test-crashes                                          one server, kill -9, one minute
    python -m tools test-crashes --minutes 10 --parallel 2                two independent servers in parallel
    python -m tools test-crashes --servers 3 --faults kill,pause,partition --minutes 5
    python -m tools test-crashes --faults all --json report.json --picture timeline.svg

Every request and reply is recorded, and a server's log is read whenever its process ends. The final check requires that
no acknowledged write is missing, that every read matches the tree at its zxid, and that sessions, watches and
ephemerals keep their guarantees. The servers are configured to checkpoint, take snapshots and purge history often.

Servers use new temporary directories and free ports, and nothing else is touched. Some faults need root. `--faults all`
selects those that are available here.

Exits with 0 on success, 1 on failure, and 2 if it cannot be run. After a failure it keeps the data, the logs and a case
to replay, and prints where they are. Ctrl-C stops it early and reports the runs that have finished.
"""

from __future__ import annotations

import argparse
import json
import signal
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from tools.crash.nemesis import report
from tools.crash.nemesis.case import NemesisCase, read_case
from tools.crash.nemesis.parallel_runs import ParallelRuns, ParallelRunsError
from tools.harness.command_line import clean_up_on_sigterm
from tools.harness.real_runs.faults import KINDS, PROCESS_KINDS, FaultPace, kinds_in, refuse_unknown
from zkstore.errors import ConfigError

_INTERRUPTED = 128 + signal.SIGINT
_ALL = "all"
_STANDALONE_KINDS = ("kill",)
_STANDALONE = NemesisCase(
    0,
    servers=1,
    think_us=10_000,
    timeouts_ms=(1_000, 2_000),
    calm_ms=2_000,
    checkpoint_txns=150,
    history_bytes_max=24 << 20,
    pace=FaultPace(gap_ms=(5, 500), lasts_ms=(100, 1_000), down_ms=(0, 1)),
    in_turn=True,
    forks=True,
)
_ENSEMBLE = NemesisCase(
    0, think_us=20_000, calm_ms=6_000, checkpoint_txns=300, pace=FaultPace((300, 2_500), (200, 4_000), (0, 2_000))
)


def main(arguments: Sequence[str]) -> int:
    """Run the test. Return 1 if a run failed or none was checked, 2 if it cannot run, and 130 if no run finished."""
    options = _parser().parse_args(arguments)
    clean_up_on_sigterm()
    began_s = time.monotonic()
    try:
        first = _first_case(options)
        runs = ParallelRuns(
            first, options.output, options.parallel, 60 * options.minutes, is_replay=bool(options.replay)
        )
        records = runs.run()
    except ConfigError as error:
        print(f"crash_test: {error}", file=sys.stderr)
        return 2
    except ParallelRunsError as error:
        print(f"crash_test: {error}", file=sys.stderr)
        return 1
    if not records:
        print("crash_test: interrupted before any run finished, so there is no result", file=sys.stderr)
        return _INTERRUPTED
    found = report.summary(records, first.kinds, time.monotonic() - began_s)
    print("\n".join(report.text(found, "test-crashes")))
    if options.json:
        options.json.write_text(json.dumps({"summary": found, "runs": records}, indent=1) + "\n")
    if options.picture:
        options.picture.write_text(report.picture(records, _subtitle(first.servers, found)))
    return 1 if found["problems"] or found["not_judged"] == found["runs"] else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Crash real servers under a recorded load, and check that nothing is lost.",
        epilog="example: python -m tools test-crashes --servers 3 --faults kill,pause --picture timeline.svg",
    )
    parser.add_argument(
        "--servers", type=int, choices=(1, 3, 5, 7), default=1, help="ensemble size (default 1: standalone)"
    )
    parser.add_argument(
        "--faults",
        default="",
        metavar="F,...",
        help=f"any of {', '.join(KINDS)}; or {_ALL} (default {','.join(_STANDALONE_KINDS)}; for an ensemble"
        f" {','.join(PROCESS_KINDS)})",
    )
    parser.add_argument("--minutes", type=float, default=1.0, metavar="M", help="total duration (default 1)")
    parser.add_argument("--seconds", type=float, default=30.0, metavar="S", help="duration of each run (default 30)")
    parser.add_argument("--parallel", type=int, default=1, metavar="N", help="parallel runs (default 1)")
    parser.add_argument("--clients", type=int, default=8, metavar="N", help="clients per run (default 8)")
    parser.add_argument("--seed", type=int, default=0, metavar="S", help="seed of the first run (default 0)")
    parser.add_argument("--replay", type=Path, metavar="FILE", help="replay the case that a failed run saved")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write a JSON report to this file")
    parser.add_argument("--picture", type=Path, metavar="FILE.svg", help="write an SVG timeline to this file")
    parser.add_argument("--output", type=Path, default=Path(), metavar="DIR", help="where failed runs go (default .)")
    return parser


def _first_case(options: argparse.Namespace) -> NemesisCase:
    """Return the case of the first run. Raise ConfigError for invalid options."""
    if options.replay:
        return read_case(options.replay)
    usual = _STANDALONE if options.servers == 1 else _ENSEMBLE
    kinds = kinds_in(options.faults)
    if kinds == (_ALL,):
        kinds = ()
    elif not kinds:
        kinds = _STANDALONE_KINDS if options.servers == 1 else PROCESS_KINDS
    refuse_unknown(kinds)
    if options.parallel < 1 or options.seconds <= 0 or options.minutes < 0 or options.clients < 1:
        raise ConfigError("--parallel, --seconds, --clients and --minutes must be positive")
    return replace(
        usual,
        seed=options.seed,
        servers=options.servers,
        for_ms=int(min(options.seconds, max(1.0, 60 * options.minutes)) * 1000),
        clients=options.clients,
        kinds=kinds,
    )


def _subtitle(servers: int, found: dict[str, Any]) -> str:
    counted = ", ".join(f"{name} {count:,}" for name, count in found["faults"].items()) or "no faults"
    wrong = f"{len(found['problems'])} problems" if found["problems"] else "nothing was lost, nothing wrong"
    return f"{servers} server{'s' if servers > 1 else ''}; {counted}; {wrong}"
