"""The simulator finds every known bug, and the same seeds pass without it."""

from dataclasses import replace
from functools import cache

import pytest

from tools.harness.checkers.invariants import Violation
from tools.harness.plans import plan as planning
from tools.sim import simulation
from tools.sim.known_bugs import SERVER_MUTANTS, Mutant
from tools.sim.known_bugs.biased_plans import Bias
from tools.sim.known_bugs.failover_bugs import lease_by_old_voters
from tools.sim.known_bugs.mutant import Patches, case_of, mutant, violated_invariant

ELSEWHERE = 10_000


def by_name(one: Mutant) -> str:
    return one.name


@cache
def violations_without(bias: Bias | None, is_bare: bool, seed: int) -> tuple[Violation, ...]:
    return simulation.run(case_of(seed, bias, is_bare=is_bare)).violations


@pytest.mark.python_alone
@pytest.mark.parametrize("bug", SERVER_MUTANTS, ids=by_name)
def test_a_known_bug_is_found_and_its_seed_passes_without_it(bug: Mutant) -> None:
    found = bug.search()
    assert found is not None, f"{bug.seeds_max} seeds did not find it: {bug.description}"
    assert not violations_without(bug.bias, bug.is_bare, found.seed), f"the unpatched servers fail: {found.seed}"


@pytest.mark.long
@pytest.mark.python_alone
@pytest.mark.parametrize("bug", SERVER_MUTANTS, ids=by_name)
def test_other_seeds_find_it_as_well(bug: Mutant) -> None:
    assert bug.search(range(ELSEWHERE, ELSEWHERE + bug.seeds_max)) is not None


@pytest.mark.python_alone
def test_ordinary_plans_also_find_a_lease_by_old_voters() -> None:
    assert replace(lease_by_old_voters, bias=None).search() is not None


def test_every_mutant_has_an_origin_and_a_description() -> None:
    assert len(SERVER_MUTANTS) >= 15
    assert len({bug.name for bug in SERVER_MUTANTS}) == len(SERVER_MUTANTS)
    assert all(bug.origin and bug.violates and bug.description.count(".") >= 2 for bug in SERVER_MUTANTS)
    assert max(bug.seeds_max for bug in SERVER_MUTANTS) <= 200


@pytest.mark.python_alone
def test_a_bug_is_gone_when_its_run_is_over() -> None:
    case = planning.make(0, is_bare=True)
    before = simulation.run(case).digest
    for bug in SERVER_MUTANTS:
        with bug.applied():
            pass
    assert simulation.run(case).digest == before


class Parent:
    def greet(self) -> str:
        return "parent"


class Child(Parent):
    name = "child"


def test_patches_are_undone_in_reverse_order_and_leave_nothing_in_a_subclass() -> None:
    patches = Patches()
    assert patches.set(Child, "greet", lambda self: "first") is Parent.greet
    patches.set(Child, "greet", lambda self: "second")
    patches.set(Child, "name", "changed")
    assert Child().greet() == "second"
    patches.undo()
    assert Child().greet() == "parent"
    assert "greet" not in vars(Child)
    assert Child.name == "child"


def test_a_mutant_must_name_existing_invariants() -> None:
    with pytest.raises(AssertionError, match="unknown invariant"):
        mutant("a bug", origin="nobody's", violates={"I99"}, seeds_max=1)


def test_a_server_that_stops_itself_says_which_invariant_it_was() -> None:
    assert violated_invariant(Violation("code", 1, 0, "stops itself: I14: the log is to be cut back")) == "I14"
    assert violated_invariant(Violation("code", 1, 0, "AssertionError: stops itself: I14: no")) == "code"
    assert violated_invariant(Violation("I4", 1, 0, "stops itself: I14: no")) == "I4"


def test_a_bug_that_breaks_nothing_is_not_found() -> None:
    @mutant("nothing", origin="nobody's", violates={"I4"}, seeds_max=1)
    def nothing(patches: Patches) -> None:
        """Nothing is wrong. Nothing falls."""

    assert nothing.search() is None
    assert nothing.description == "Nothing is wrong. Nothing falls."
