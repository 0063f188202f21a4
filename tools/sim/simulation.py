"""Runs a case, shrinks a failing one, and sums up the outcomes of many."""

import logging
from collections import Counter
from dataclasses import dataclass, field

from tools.harness.checkers.invariants import INVARIANTS, Violation
from tools.harness.checkers.verdict import RECIPE_RULES, RULES
from tools.harness.plans.case import Case
from tools.harness.plans.lasting import LASTING
from tools.harness.plans.shrink import shrunk
from tools.harness.plans.slips import SLIPS, SPLIT
from tools.harness.plans.starts import STARTS
from tools.sim.recipes.world import ProgramWorld
from tools.sim.world.lasting import LastingServingWorld, LastingWorld
from tools.sim.world.slips import SlipWorld
from tools.sim.world.split import SplitWorld
from tools.sim.world.starts import StartWorld
from tools.sim.world.with_clients import ServingWorld
from tools.sim.world.world import World


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of one run.

    Attributes:
        digest: the hash of the trace. Identical runs have the same digest.
        simulated_us: the simulated duration.
        served_us: the time from the end of the faults until the ensemble served, or -1 if it never did.
        lines: the trace, if it was requested.
    """

    case: Case
    violations: tuple[Violation, ...]
    digest: str
    simulated_us: int
    served_us: int
    events: int
    operations: int
    faults: Counter[str]
    checks: Counter[str]
    lines: tuple[str, ...] = ()


def run(case: Case, *, with_trace: bool = False) -> Outcome:
    """Run a case from start to end."""
    kind = ProgramWorld if case.recipe else ServingWorld if case.clients else World
    kind = SlipWorld if case.plan == SLIPS else LastingWorld if case.plan == LASTING else kind
    kind = SplitWorld if case.plan == SPLIT else StartWorld if case.plan == STARTS else kind
    kind = LastingServingWorld if kind is LastingWorld and case.clients else kind
    world = kind(case, with_trace=with_trace)
    server_log = logging.getLogger("zkstore.server")
    level = server_log.level
    server_log.setLevel(logging.CRITICAL)  # The servers would log every fault.
    try:
        world.run()
    finally:
        server_log.setLevel(level)
    checks = Counter(world.observer.counts)
    operations = world.counts["writes"] + world.counts["syncs"]
    if isinstance(world, ProgramWorld):
        operations = world.counts.pop("requests", 0)
        checks.update(world.checks)
    elif isinstance(world, ServingWorld):
        operations = world.history.calls_count
        if world.verdict is not None:
            checks.update(world.verdict.counts)
    return Outcome(
        case=case,
        violations=_violations(world),
        digest=world.trace.digest,
        simulated_us=world.scheduler.now_us,
        served_us=world.served_us,
        events=world.scheduler.count,
        faults=world.counts,
        operations=operations,
        checks=checks,
        lines=tuple(world.trace.lines),
    )


def _violations(world: World) -> tuple[Violation, ...]:
    found = list(world.observer.violations)
    if isinstance(world, ServingWorld) and world.verdict is not None:
        found += [Violation(one.rule, 0, one.zxid, one.text) for one in world.verdict.violations]
    return tuple(found)


def smallest(outcome: Outcome, *, runs_max: int = 400) -> Case:
    """Return a smaller case that violates the same invariant as `outcome`."""
    broken = outcome.violations[0].invariant
    reason = _signature(outcome.violations[0])

    def fails(case: Case) -> bool:
        violations = run(case).violations
        return bool(violations) and violations[0].invariant == broken and _signature(violations[0]) == reason

    return shrunk(outcome.case, fails, runs_max=runs_max)


def _signature(violation: Violation) -> str:
    """Return the text that tells apart failures of the "code" invariant, which covers all exceptions."""
    return violation.text[:24] if violation.invariant == "code" else ""


@dataclass(slots=True)
class Tally:
    """Totals over many outcomes. `applied_in` has, for each invariant, the number of runs in which it has applied."""

    runs: int = 0
    simulated_us: int = 0
    events: int = 0
    operations: int = 0
    slowest_us: int = 0
    slowest_seed: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    checks: Counter[str] = field(default_factory=Counter)
    applied_in: Counter[str] = field(default_factory=Counter)
    plans: Counter[str] = field(default_factory=Counter)

    def add(self, outcome: Outcome) -> None:
        """Add one outcome to the totals."""
        self.runs += 1
        self.simulated_us += outcome.simulated_us
        self.events += outcome.events
        self.operations += outcome.operations
        # Break ties by the lowest seed, because outcomes from several processes arrive in any order.
        if (-outcome.served_us, outcome.case.seed) < (-self.slowest_us, self.slowest_seed):
            self.slowest_us, self.slowest_seed = outcome.served_us, outcome.case.seed
        self.faults.update(outcome.faults)
        self.checks.update(outcome.checks)
        self.applied_in.update(name for name, count in outcome.checks.items() if count)
        self.plans[outcome.case.plan] += 1

    def rarely_applied(self, runs_min: int) -> dict[str, int]:
        """Return the invariants and rules that have applied in fewer runs than that, each with its number of runs."""
        names = [*INVARIANTS, *RULES, *RECIPE_RULES]
        names.remove("code")  # It stands for any exception, so it has no check to count.
        return {name: self.applied_in[name] for name in names if self.applied_in[name] < runs_min}
