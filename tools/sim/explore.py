"""Model-check the safety of consensus: try every interleaving of three servers from a given start state.

    python -m tools explore-consensus                      all scenarios, each to its end
    python -m tools explore-consensus "new leader"         one scenario
    python -m tools explore-consensus --states 10000       all scenarios, each up to this many states
    python -m tools explore-consensus --walks 1000         long random walks instead, with seeds from --seed
    python -m tools explore-consensus --takeovers 1000     random walks through a takeover from an Apache ensemble

Exits with 1 if an invariant is violated, and prints the trace that leads there. Exits with 2 if a search has
stopped at `--states`, and so has not tried every interleaving.
"""

import argparse
import sys
import time
from collections.abc import Sequence
from random import Random

from tools.sim.exploration.explorer import ExplorationReport
from tools.sim.exploration.leases import LEASE_SCENARIOS, LeaseSearch
from tools.sim.exploration.scenarios import SCENARIOS, WALK
from tools.sim.takeover_model.transitions import TakeoverExplorer
from tools.sim.takeover_model.world import EventCounts, initial_state
from zkstore.server.takeover.participant_state import TakeoverStage

_WALK_STEPS_MAX = 2_000
_SERVER_STATES_MAX = 100_000
"""Walks share a cache of server states. It is reset at this size, which takes a few hundred megabytes."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the model checker, print the results, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    names = "\n".join(f"  {name}: {scenario.what}" for name, scenario in SCENARIOS.items())
    names += "".join(f"\n  {name}" for name in LEASE_SCENARIOS)
    known = [*SCENARIOS, *LEASE_SCENARIOS]
    parser.add_argument("scenario", nargs="*", metavar="SCENARIO", help=f"one or more of\n{names}")
    parser.add_argument("--states", type=int, help="states per scenario (default: no limit)")
    parser.add_argument("--walks", type=int, help="take this many random walks")
    parser.add_argument("--takeovers", type=int, help="take this many random walks through a takeover")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first walk (default: 0)")
    given = parser.parse_args(arguments)
    if given.takeovers:
        return _take_over(range(given.seed, given.seed + given.takeovers))
    if given.walks:
        return _walk(range(given.seed, given.seed + given.walks))
    unknown = [name for name in given.scenario if name not in known]
    if unknown:
        parser.error(f"there is no scenario {unknown[0]!r}; choose from {', '.join(map(repr, known))}")
    return _explore_all(given.scenario or known, given.states or sys.maxsize)


def _explore_all(names: Sequence[str], states_max: int) -> int:
    reports = {name: _explore(name, states_max) for name in names}
    if broken := [name for name, report in reports.items() if report.violation is not None]:
        print(f"an invariant is broken in: {', '.join(broken)}")
        return 1
    if stopped := [name for name, report in reports.items() if not report.is_complete]:
        print(f"incomplete, because of --states {states_max}: {', '.join(stopped)}")
        return 2
    print("every search is complete, and no invariant is broken")
    return 0


def _explore(name: str, states_max: int) -> ExplorationReport:
    began = time.perf_counter()

    def progress_line(report: ExplorationReport) -> str:
        """Format a progress line. The rate is the average since the start."""
        rate = report.states / max(time.perf_counter() - began, 1e-6)
        counts = f"{report.states:,} states, {report.transitions:,} transitions, depth {report.depth}"
        return f"  {counts}, {rate:,.0f} states/s"

    if name in LEASE_SCENARIOS:
        print(f"{name}: {LEASE_SCENARIOS[name]}")
        report = LeaseSearch().run(LEASE_SCENARIOS[name], states_max)
    else:
        scenario = SCENARIOS[name]
        print(f"{name}: {scenario.what}")
        bounds = ", ".join(
            f"{count} {kind.replace('_', ' ')}" for kind, count in scenario.bounds._asdict().items() if count
        )
        print(f"  at most {bounds}")
        exploration, start = scenario.begin()
        report = exploration.explore(
            start,
            states_max=states_max,
            every=250_000,
            progress=lambda each: print(progress_line(each), flush=True),
        )
    print(f"{progress_line(report)}, {report.server_states:,} states of single servers")
    print("  checked: " + ", ".join(f"{check} {count:,}" for check, count in sorted(report.checks.items())))
    if report.violation is None:
        print("  no invariant broken; " + ("all states were visited" if report.is_complete else "stopped at the bound"))
    else:
        _print_violation(report)
    return report


def _walk(seeds: range) -> int:
    exploration, start = WALK.begin()
    began, steps, leaders, committed = time.perf_counter(), 0, 0, 0
    for seed in seeds:
        if len(exploration.servers) > _SERVER_STATES_MAX:
            exploration, start = WALK.begin()
        report = exploration.walk(start, Random(seed), steps_max=_WALK_STEPS_MAX)
        if report.violation is not None:
            print(f"seed {seed}")
            _print_violation(report)
            return 1
        steps += report.transitions
        leaders += len(report.knowledge.leaders)
        committed += len(report.knowledge.committed) - 1
    seconds = time.perf_counter() - began
    print(f"{len(seeds):,} walks of {steps:,} steps in {seconds:.0f} s")
    print(f"{leaders:,} leaders were established, {committed:,} segments committed; no invariant broken")
    return 0


def _take_over(seeds: range) -> int:
    """Walk takeovers from each stage, with three and five old voters. Walks without delays also check liveness."""
    anything = TakeoverExplorer(EventCounts(proposals=3, partings=1, deaths=1, crashes=1, returns=1, failures=2))
    prompt = TakeoverExplorer(EventCounts(proposals=3, deaths=1, failures=1), is_prompt=True)
    stages = (TakeoverStage.FOLLOWING, TakeoverStage.PREPARED, TakeoverStage.PASSED, TakeoverStage.ARMED)
    three, five = ([prompt.advance_to(initial_state(voters, 3), stage) for stage in stages] for voters in (3, 5))
    kinds = [(anything, three), (anything, five), (prompt, three)]
    began, steps, successes = time.perf_counter(), 0, 0
    for seed in seeds:
        explorer, starts = kinds[seed % len(kinds)]
        report = explorer.walk(starts[seed // len(kinds) % len(starts)], Random(seed))
        if report.violation is not None:
            print(f"seed {seed}\n  BROKEN {report.violation}")
            print("\n".join(f"  {number:3} {event}" for number, event in enumerate(report.trace, 1)))
            return 1
        steps += len(report.trace)
        successes += report.successes > 1
    print(f"{len(seeds):,} takeovers of {steps:,} steps in {time.perf_counter() - began:.0f} s")
    print(f"{successes:,} succeeded; no acknowledged write was lost, and old and new servers never both served")
    return 0


def _print_violation(report: ExplorationReport) -> None:
    print(f"  BROKEN {report.violation}")
    for number, action in enumerate(report.trace, 1):
        print(f"  {number:3} {action}")
