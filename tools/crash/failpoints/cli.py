"""Triggers every failpoint in real servers under recorded clients, and checks the resulting history.

    python -m tools test-failpoints
    python -m tools test-failpoints log.append checkpoint.finish --action crash
    python -m tools test-failpoints --json --output kept > report.json

For each failpoint and action, servers run under load with the failpoint armed. After it fires, servers that exited are
restarted without repair, and the recorded history is checked. A failpoint that is never reached fails the sweep.

Exits with 0 on success, 1 on failure, and 2 if it cannot be run.
"""

import argparse
import json
import shutil
import sys
import tempfile
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from tools.crash.failpoints.loads import Load
from tools.crash.failpoints.trial import Trial, TrialOutcome, trials
from tools.harness.servers.fork_server import ForkServer
from zkstore.common.failpoints import FAILPOINTS

_PARALLEL: Final = 2


def main(arguments: Sequence[str]) -> int:
    """Run the selected trials. Return 1 if any found a problem, and 2 if the options select none."""
    options = _parser().parse_args(arguments)
    names = [name for name in FAILPOINTS if not options.words or any(word in name for word in options.words)]
    chosen = [trial for name in names for trial in trials(name) if trial[1].startswith(options.action)]
    if options.load:
        chosen = [trial for trial in chosen if trial[2].__name__ == options.load]
    if not chosen:
        print("failpoint_sweep: no trial matches that name, action and load", file=sys.stderr)
        return 2
    outcomes = sweep(chosen, options.output, options.parallel, lambda line: print(line, file=sys.stderr, flush=True))
    if options.json:
        print(json.dumps([outcome.to_json() for outcome in outcomes], indent=1))
    else:
        print("\n".join(summary(outcomes)))
    return 1 if any(outcome.problems for outcome in outcomes) else 0


def sweep(
    chosen: Sequence[tuple[str, str, Load]], output: Path, parallel: int, tell: Callable[[str], None]
) -> list[TrialOutcome]:
    """Run these trials. The files of failed trials are kept below `output`."""
    nurseries = [ForkServer() for _ in range(parallel)]
    idle = nurseries.copy()

    def run(trial: tuple[str, str, Load]) -> TrialOutcome:
        fork_server = idle.pop()
        try:
            return _one(trial, output, tell, fork_server)
        finally:
            idle.append(fork_server)

    try:
        with ThreadPoolExecutor(parallel) as pool:
            return list(pool.map(run, chosen))
    finally:
        for fork_server in nurseries:
            fork_server.close()


def summary(outcomes: Sequence[TrialOutcome]) -> list[str]:
    """Return the lines of the report."""
    failed = [outcome for outcome in outcomes if outcome.problems]
    names = {outcome.name for outcome in outcomes}
    fired = {outcome.name for outcome in outcomes if outcome.has_struck}
    lines = [
        f"failpoints {len(names)}, of which {len(fired)} were reached",
        f"trials     {len(outcomes)}, of which {len(failed)} failed",
        f"requests   {sum(outcome.answered for outcome in outcomes)} answered",
        f"refusals   {sum(outcome.refused for outcome in outcomes)} servers exited with an error message",
    ]
    return lines + [f"FAILED     {one.name}={one.action} in {one.load}: {one.problems[0]}" for one in failed]


def _one(
    trial: tuple[str, str, Load], output: Path, tell: Callable[[str], None], fork_server: ForkServer
) -> TrialOutcome:
    name, action, load = trial
    with tempfile.TemporaryDirectory(prefix="zkstore-sweep-") as root:
        outcome = Trial(name, action, load, Path(root), fork_server).run()
        verdict = "WRONG" if outcome.problems else "ok"
        tell(f"{verdict:<5} {name}={action} in {load.__name__}: {outcome.answered} replies, {outcome.took_s} s")
        for problem in outcome.problems[:5]:
            tell(f"      {problem}")
        if outcome.problems:
            shutil.copytree(root, output / f"{name}-{action}-{load.__name__}", dirs_exist_ok=True)
        return outcome


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Trigger every failpoint in real servers, and check that nothing is lost.",
        epilog="example: python -m tools test-failpoints log.append --action crash",
    )
    parser.add_argument("words", nargs="*", metavar="WORD", help="only failpoints with one of these in their names")
    parser.add_argument("--action", default="", help="only actions with this prefix: crash, delay, fail")
    parser.add_argument("--load", default="", help="only the load with this name")
    parser.add_argument("--parallel", type=int, default=_PARALLEL, metavar="N", help="parallel trials (default 2)")
    parser.add_argument("--json", action="store_true", help="report as JSON; progress goes to stderr")
    parser.add_argument("--output", type=Path, default=Path(), metavar="DIR", help="where failed trials go (default .)")
    return parser
