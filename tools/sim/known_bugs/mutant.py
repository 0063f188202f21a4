"""Mutants: known bugs that can be patched into the simulated servers, and the invariants that must catch them.

The server code has no hooks for this. A mutant replaces a few class attributes within `with mutant.applied()`. It
counts as found only when a run violates one of the invariants that the mutant names. Other failures of the patched
code do not count.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from inspect import cleandoc
from random import Random
from typing import Any, Final, NamedTuple

from tools.harness.checkers.invariants import INVARIANTS, Violation
from tools.harness.checkers.verdict import RECIPE_RULES, RULES
from tools.harness.compiled_code import ignores_patch
from tools.harness.plans import plan as planning
from tools.harness.plans.case import Case
from tools.sim import simulation
from tools.sim.known_bugs.biased_plans import Bias

_STOPS: Final = re.compile(r"stops itself: (\w+):")
_ABSENT: Final = sentinel("_ABSENT")


class Patches:
    """A set of attribute replacements that can be undone."""

    def __init__(self) -> None:
        self._before: list[tuple[Any, str, Any]] = []

    def set(self, owner: Any, name: str, value: Any) -> Any:
        """Replace an attribute of a class or module, and return its old value."""
        assert not ignores_patch(owner, name), f"{name} is compiled, so this needs ZKSTORE_COMPILED=false"
        was = getattr(owner, name)
        self._before.append((owner, name, vars(owner).get(name, _ABSENT)))
        setattr(owner, name, value)
        return was

    def undo(self) -> None:
        """Restore all attributes, in reverse order."""
        while self._before:
            owner, name, before = self._before.pop()
            if before is _ABSENT:
                delattr(owner, name)
            else:
                setattr(owner, name, before)


class Detection(NamedTuple):
    """The first seed that found a bug, and the violation that it caused."""

    seed: int
    violation: Violation


@dataclass(frozen=True)
class Mutant:
    """One known bug.

    Attributes:
        name: what is wrong, in a few words.
        origin: the project that had the bug, with its issue number and year if known.
        description: what happened.
        violates: the invariants and rules that count as finding the bug.
        seeds_max: the number of seeds, counted from 0, within which it must be found.
        is_bare: whether the servers run without clients.
        bias: changes each seed's fault plan. None if ordinary plans find the bug.
        needs: what an ordinary seed must have drawn to show the bug. The others count, but are not run.
    """

    name: str
    origin: str
    description: str
    violates: frozenset[str]
    seeds_max: int
    is_bare: bool
    bias: Bias | None
    build: Callable[[Patches], None]
    needs: Callable[[Case], bool] | None = None

    def case(self, seed: int) -> Case:
        """Return the case for a seed, with this mutant's bias."""
        return case_of(seed, self.bias, is_bare=self.is_bare)

    @contextmanager
    def applied(self) -> Iterator[None]:
        """Patch the bug into all servers for the duration of the block."""
        patches = Patches()
        try:
            self.build(patches)
            yield
        finally:
            patches.undo()

    def search(self, seeds: range | None = None) -> Detection | None:
        """Run the seeds in order until one finds the bug."""
        for seed in range(self.seeds_max) if seeds is None else seeds:
            case = self.case(seed)
            if self.needs is not None and not self.needs(case):
                continue
            with self.applied():
                outcome = simulation.run(case)
            for violation in outcome.violations:
                if violated_invariant(violation) in self.violates:
                    return Detection(seed, violation)
        return None


def case_of(seed: int, bias: Bias | None, *, is_bare: bool) -> Case:
    """Return the case for a seed, with the bias applied if there is one."""
    drawn = planning.make(seed, is_bare=is_bare, may_be_slow=bias is None)
    case = replace(
        drawn,
        local_sessions=False,
        upgrades_sessions=False,
        historians=0,
        keeper_users=0,
        has_team=False,
        greedy_clients=0,
        idle_phases_ms=() if bias or drawn.slowness else drawn.idle_phases_ms,  # They would hide a lack of progress.
        socket_bytes=0,
        timeouts_ms_max=() if bias else drawn.timeouts_ms_max,
    )
    return case if bias is None else bias(case, Random(f"focus {seed}"))


def violated_invariant(violation: Violation) -> str:
    """Return the violated invariant. If a server stopped itself, return the invariant that it named."""
    stop = _STOPS.match(violation.text) if violation.invariant == "code" else None
    return stop[1] if stop else violation.invariant


def mutant(
    name: str,
    *,
    origin: str,
    violates: set[str],
    seeds_max: int,
    is_bare: bool = True,
    bias: Bias | None = None,
    needs: Callable[[Case], bool] | None = None,
) -> Callable[[Callable[[Patches], None]], Mutant]:
    """Turn a function that patches a bug in into a `Mutant`. Its docstring becomes the description."""
    assert violates <= {*INVARIANTS, *RULES, *RECIPE_RULES}, f"{violates} contains an unknown invariant or rule"

    def make(build: Callable[[Patches], None]) -> Mutant:
        description = " ".join(cleandoc(build.__doc__ or "").split())
        return Mutant(name, origin, description, frozenset(violates), seeds_max, is_bare, bias, build, needs)

    return make
