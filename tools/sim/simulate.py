"""Run servers and clients through simulated faults, one seed after another, and report the results.

    python -m tools simulate --seeds 300
    python -m tools simulate --minutes 30 --first-seed 100000 --jobs 8
    python -m tools simulate --recipes --seeds 300
    python -m tools simulate --disks --seeds 300
    python -m tools simulate --slips --seeds 300
    python -m tools simulate --starts --seeds 300
    python -m tools simulate --lasting --seeds 300
    python -m tools simulate --mixed --seeds 1000 --applied-min 3
    python -m tools simulate --seed 4711 --trace
    python -m tools simulate --replay failure.json --trace

A seed determines the servers, disks, networks, clocks, clients and fault plan. A failing case is shrunk for as long as
it fails in the same way. It is then saved for `--replay`, and printed with its trace. With `--recipes`, real clients
take locks and keep mirrors.

Exits with 0 if all seeds passed, and with 1 if one failed. Exits with 2 if the case cannot be read, or if an invariant
has applied in fewer seeds than `--applied-min`. Ctrl-C stops all workers and reports the results so far; the exit code
is then 130, unless a seed failed.
"""

import argparse
import json
import os
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final, TextIO

from tools.harness.plans import plan as planning
from tools.harness.plans import starts
from tools.harness.plans.case import Case
from tools.harness.plans.lasting import lasting_fault
from tools.harness.plans.slips import erring_operator
from tools.sim import simulation, workers
from tools.sim.recipes import world as programs
from tools.sim.simulation import Outcome, Tally
from tools.sim.workers import Died

_TRACE_LINES: Final = 120
_JOBS_MAX: Final = 256
_INTERRUPTED: Final = 130
_PROGRESS_S: Final = 0.2
_CLEAR_LINE: Final = "\r\x1b[K"


@dataclass(frozen=True)
class SeedRun:
    """A picklable callable that runs one seed."""

    servers: int | None = None
    is_bare: bool = False
    has_recipes: bool = False
    has_disk_faults: bool = False
    has_slips: bool = False
    has_lasting_faults: bool = False
    has_starts: bool = False
    is_mixed: bool = False

    def case(self, seed: int) -> Case:
        """Return the case for a seed."""
        if self.is_mixed:
            return _MIX[seed % len(_MIX)](seed)
        if self.has_lasting_faults:
            return lasting_fault(planning.make(seed), Random(f"lasting fault of case {seed}"))
        if self.has_slips:
            return erring_operator(planning.make(seed), Random(f"slip of case {seed}"))
        case = programs.make(seed) if self.has_recipes else planning.make(seed, self.servers, is_bare=self.is_bare)
        if self.has_disk_faults:
            return planning.with_disk_faults(case)
        draw = starts.random_steps if self.has_starts else starts.sometimes
        is_ordinary = not (self.has_recipes or self.is_bare or self.servers)
        return draw(case, Random(f"steps of case {seed}")) if is_ordinary else case

    def __call__(self, seed: int) -> Outcome:
        """Build the seed's case and run it."""
        return simulation.run(self.case(seed))


_MIX: Final[Sequence[Callable[[int], Case]]] = (
    *[SeedRun().case] * 3,
    *[SeedRun(has_lasting_faults=True).case] * 3,
    SeedRun(has_disk_faults=True).case,
    SeedRun(has_slips=True).case,
    SeedRun(has_starts=True).case,
    lambda seed: starts.wiped_majority(planning.make(seed), Random(f"steps of case {seed}")),
    SeedRun(has_recipes=True).case,
    SeedRun(is_bare=True).case,
    partial(planning.make, is_rare=True),
)
"""The kinds of plans that `--mixed` takes in turn. Their number is prime, so that it shares no period with a plan."""


@dataclass
class Results:
    """The results of a range of seeds. `cpu_s` is the CPU time of all workers together."""

    tally: Tally
    failures: list[Outcome | Died]
    took_s: float = 0.0
    cpu_s: float = 0.0
    was_interrupted: bool = False

    @property
    def simulated_s(self) -> float:
        """The simulated time of all runs together."""
        return self.tally.simulated_us / 1e6


def main(arguments: Sequence[str]) -> int:
    """Simulate or replay, print the results, and return the exit code."""
    parser = _parser()
    options = parser.parse_args(arguments)
    if options.recipes and (options.bare or options.servers not in (None, 3)):
        parser.error("--recipes runs three whole servers; leave out --bare and --servers")
    has_plan = options.slips or options.lasting or options.starts or options.mixed
    if has_plan and (options.bare or options.recipes or options.disks or options.servers):
        parser.error(
            "--mixed, --starts, --slips and --lasting have their own plans;"
            " leave out --bare, --recipes, --disks and --servers"
        )
    if options.replay is not None or options.seed is not None:
        if options.applied_min:
            parser.error("--applied-min counts seeds; use it with --seeds or --minutes")
        return _replay(options)
    results = _run_seeds(options)
    failures = [_report_failure(failure, options) for failure in results.failures]
    if options.json:
        print(json.dumps(_as_json(results, failures)))
    else:
        print("\n".join(_as_text(results, failures)))
    if failures:
        return 1
    if results.was_interrupted:
        return _INTERRUPTED
    if rare := results.tally.rarely_applied(options.applied_min):
        sys.stdout.flush()
        print(f"these have applied in fewer than {options.applied_min} seeds: {_counted(rare)}", file=sys.stderr)
        return 2
    return 0


def _run_seeds(options: argparse.Namespace) -> Results:
    """Run seeds until they are done, time is up, enough have failed, or the user interrupts."""
    started, cpu_before_s = time.monotonic(), _cpu_s()
    results = Results(Tally(), [])
    seeds = _seeds(options, started)
    progress = Progress(sys.stderr, started)
    try:
        with closing(workers.outcomes(seeds, _seed_run(options), options.jobs)) as done:
            for outcome in done:
                if isinstance(outcome, Outcome):
                    results.tally.add(outcome)
                if isinstance(outcome, Died) or outcome.violations:
                    results.failures.append(outcome)
                    if len(results.failures) >= options.failures:
                        break
                progress.show(results)
    except KeyboardInterrupt:
        results.was_interrupted = True
    progress.clear()
    results.failures.sort(key=_seed_of)
    results.took_s, results.cpu_s = time.monotonic() - started, _cpu_s() - cpu_before_s
    return results


def _seed_run(options: argparse.Namespace) -> SeedRun:
    return SeedRun(
        options.servers,
        is_bare=options.bare,
        has_recipes=options.recipes,
        has_disk_faults=options.disks,
        has_slips=options.slips,
        has_lasting_faults=options.lasting,
        has_starts=options.starts,
        is_mixed=options.mixed,
    )


def _cpu_s() -> float:
    """Return the user CPU time of this process and of its finished children."""
    times = os.times()
    return times.user + times.children_user


def _seed_of(failure: Outcome | Died) -> int:
    return failure.seed if isinstance(failure, Died) else failure.case.seed


class Progress:
    """A progress line that is redrawn in place. It is shown only on a terminal."""

    def __init__(self, stream: TextIO, started: float) -> None:
        self._stream = stream if stream.isatty() else None
        self._started = self._shown = started

    def show(self, results: Results) -> None:
        """Redraw the line, unless it was drawn very recently."""
        now = time.monotonic()
        if self._stream is not None and now - self._shown >= _PROGRESS_S:
            self._shown = now
            rate = results.tally.runs / (now - self._started)
            text = f"{results.tally.runs} seeds, {rate:.1f} a second, {len(results.failures)} failed"
            self._stream.write(f"{_CLEAR_LINE}{text}")
            self._stream.flush()

    def clear(self) -> None:
        """Erase the line."""
        if self._stream is not None:
            self._stream.write(_CLEAR_LINE)
            self._stream.flush()


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Run the servers, with their clients, through simulated failures.",
        epilog="example: python -m tools simulate --seeds 300",
    )
    amount = parser.add_mutually_exclusive_group()
    amount.add_argument("--seeds", type=int, default=100, metavar="N", help="run this many seeds (default 100)")
    amount.add_argument("--minutes", type=float, metavar="M", help="run seeds for this many minutes")
    amount.add_argument("--seed", type=int, metavar="S", help="run this seed only")
    amount.add_argument("--replay", type=Path, metavar="FILE", help="run the case in this file only")
    parser.add_argument("--first-seed", type=int, default=0, metavar="S", help="the first seed (default 0)")
    parser.add_argument("--jobs", type=_jobs, default=1, metavar="N", help="number of worker processes (default 1)")
    parser.add_argument("--servers", type=int, choices=(3, 5, 7), help="number of voters (default: set by the seed)")
    parser.add_argument("--bare", action="store_true", help="run the servers without clients")
    parser.add_argument("--recipes", action="store_true", help="run real clients with locks, elections and mirrors")
    parser.add_argument("--disks", action="store_true", help="add many slow, hanging and full disks, and handovers")
    plans = parser.add_mutually_exclusive_group()
    plans.add_argument("--lasting", action="store_true", help="let one server half fail, and check while that lasts")
    plans.add_argument("--slips", action="store_true", help="let an operator make a mistake with one server")
    plans.add_argument("--starts", action="store_true", help="only plans that wipe disks and edit lines at random")
    plans.add_argument("--mixed", action="store_true", help="take all kinds of plans in turn")
    parser.add_argument(
        "--applied-min", type=int, default=0, metavar="N", help="require each invariant to apply in N seeds or more"
    )
    parser.add_argument("--trace", action="store_true", help="print the whole trace")
    parser.add_argument("--json", action="store_true", help="report as JSON")
    parser.add_argument("--failures", type=int, default=1, metavar="N", help="stop after N failures (default 1)")
    parser.add_argument("--shrink-runs", type=int, default=400, metavar="N", help="runs spent on shrinking a failure")
    parser.add_argument(
        "--output", type=Path, default=Path(), metavar="DIR", help="where to save failing cases (default: .)"
    )
    return parser


def _jobs(text: str) -> int:
    if not text.isdecimal() or not 0 < int(text) <= _JOBS_MAX:
        raise argparse.ArgumentTypeError(f"give a number of processes from 1 to {_JOBS_MAX}, not {text!r}")
    return int(text)


def _seeds(options: argparse.Namespace, started: float) -> Iterator[int]:
    seed = options.first_seed
    while seed < options.first_seed + options.seeds or options.minutes is not None:
        if options.minutes is not None and time.monotonic() - started > options.minutes * 60:
            return
        yield seed
        seed += 1


def _replay(options: argparse.Namespace) -> int:
    if options.replay is not None:
        try:
            case = Case.from_json(json.loads(options.replay.read_text()))
        except (OSError, ValueError) as error:
            print(
                f"{options.replay} cannot be replayed: {error}; give a file that --output has written", file=sys.stderr
            )
            return 2
    else:
        case = _seed_run(options).case(options.seed)
    outcome = simulation.run(case, with_trace=True)
    print("\n".join(case.describe()))
    _print_trace(outcome, len(outcome.lines) if options.trace else _TRACE_LINES)
    for violation in outcome.violations:
        print(f"VIOLATED {violation}")
    print(f"{outcome.simulated_us / 1e6:.3f} s simulated, {outcome.events} events, hash {outcome.digest}")
    return 1 if outcome.violations else 0


def _print_trace(outcome: Outcome, lines: int) -> None:
    if len(outcome.lines) > lines:
        print(f"... {len(outcome.lines) - lines} lines before this")
    for line in outcome.lines[-lines:]:
        print(line)


def _report_failure(failure: Outcome | Died, options: argparse.Namespace) -> dict[str, Any]:
    """Shrink, save and print a failing case. Return its entry for the report."""
    if isinstance(failure, Died):
        if not options.json:
            print(f"{failure}; look at it with --seed {failure.seed}")
        return {"seed": failure.seed, "violations": [str(failure)], "case": None}
    if not options.json:  # Shrinking can take minutes.
        print(f"seed {failure.case.seed}: VIOLATED {failure.violations[0]}", flush=True)
    case = simulation.smallest(failure, runs_max=options.shrink_runs)
    options.output.mkdir(parents=True, exist_ok=True)
    path = options.output / f"failure-{case.seed}.json"
    path.write_text(json.dumps(case.to_json()) + "\n")
    if not options.json:
        print(f"Shrunk case (replay with --replay {path}):")
        print("\n".join(case.describe()))
        small = simulation.run(case, with_trace=True)
        _print_trace(small, len(small.lines) if options.trace else _TRACE_LINES)
        print(f"VIOLATED {small.violations[0]}", flush=True)
    return {"seed": case.seed, "violations": [str(one) for one in failure.violations], "case": str(path)}


def _as_json(results: Results, failures: list[dict[str, Any]]) -> dict[str, Any]:
    tally = results.tally
    return {
        "seeds": tally.runs,
        "failures": failures,
        "interrupted": results.was_interrupted,
        "simulated_s": results.simulated_s,
        "took_s": round(results.took_s, 3),
        "cpu_s": round(results.cpu_s, 3),
        "speed": round(results.simulated_s / results.took_s, 1),
        "events": tally.events,
        "operations": tally.operations,
        "slowest_to_serve_s": tally.slowest_us / 1e6,
        "happened": dict(tally.faults),
        "checks": dict(tally.checks),
        "applied_in_seeds": dict(tally.applied_in),
        "plans": dict(tally.plans),
    }


def _as_text(results: Results, failures: list[dict[str, Any]]) -> Iterator[str]:
    tally = results.tally
    if results.was_interrupted:
        yield "interrupted; results so far:"
    yield f"seeds      {tally.runs}, of which {len(failures)} failed: {[failure['seed'] for failure in failures]}"
    per_core = f", {results.simulated_s / results.cpu_s:.0f} times per core" if results.cpu_s else ""
    yield (
        f"simulated  {results.simulated_s / 3600:.2f} hours in {results.took_s:.1f} s"
        f" ({results.cpu_s:.1f} s of processor time):"
        f" {results.simulated_s / results.took_s:.0f} times real time{per_core}"
    )
    yield f"events     {tally.events}, of which {tally.operations} client requests"
    yield f"recovery   at most {tally.slowest_us / 1e6:.1f} s until all served again (seed {tally.slowest_seed})"
    yield f"plans      {_counted(tally.plans)}"
    yield f"happened   {_counted(tally.faults)}"
    yield f"checks     {_counted(tally.checks)}"
    yield f"in seeds   {_counted(tally.applied_in)}"


def _counted(counts: Any) -> str:
    return ", ".join(f"{name} {count}" for name, count in sorted(counts.items(), key=lambda item: (-item[1], item[0])))
