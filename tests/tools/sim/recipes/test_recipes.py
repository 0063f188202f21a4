"""The real recipes keep their guarantees in the simulator, and each client mutant is found."""

import json
from collections import Counter
from dataclasses import replace

import pytest

from tools.harness.checkers.verdict import RECIPE_RULES
from tools.harness.plans.case import Case
from tools.sim import simulate, simulation
from tools.sim.known_bugs import Mutant
from tools.sim.known_bugs.client_bugs import CLIENT_MUTANTS
from tools.sim.recipes import world
from tools.sim.recipes.program import FAULTS
from zkstore.client.recipes import claim

FOUND_BY = {
    "creates_again": 0,
    "adopts_old_znode": 2,
    "unlocks_twice": 0,
    "releases_unshielded": 0,
    "keeps_parents": 0,
    "sorts_by_number": 0,
    "wakes_everybody": 0,
    "has_no_deadline": 1,
    "trusts_pings": 1,
    "sleeps_through": 1,
    "compares_versions": 1,
    "misses_the_gap": 0,
    "writes_unguarded": 2,
    "stands_still_silently": 0,
}
"""The seed that finds each mutant. Any change to the client shifts all runs, so the search continues from there."""


def by_function(mutant: Mutant) -> str:
    return mutant.build.__name__


def test_every_recipe_keeps_every_rule_through_all_faults() -> None:
    checks: Counter[str] = Counter()
    for seed in range(len(world.WORKLOADS)):
        outcome = simulation.run(replace(world.make(seed), program_faults=FAULTS))
        assert not outcome.violations, f"seed {seed}: {outcome.violations[0]}"
        checks += outcome.checks
    assert [rule for rule in RECIPE_RULES if not checks[rule]] == []


@pytest.mark.parametrize("recipe", ["lock", "read-write lock"])
def test_the_markers_of_a_long_wait_queue_keep_every_rule(recipe: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(claim, "_LONG_LINE", 1)
    outcome = simulation.run(replace(world.make(0), recipe=recipe, program_faults=FAULTS))
    assert not outcome.violations, outcome.violations[0]


@pytest.mark.parametrize("mutant", CLIENT_MUTANTS, ids=by_function)
def test_a_client_mutant_is_found(mutant: Mutant) -> None:
    first = FOUND_BY[by_function(mutant)]
    found = mutant.search(range(first, first + mutant.seeds_max))
    assert found is not None, f"{mutant.seeds_max} seeds did not find it: {mutant.description}"


@pytest.mark.long
@pytest.mark.parametrize("mutant", CLIENT_MUTANTS, ids=by_function)
def test_the_seed_that_finds_a_mutant_passes_without_it(mutant: Mutant) -> None:
    found = mutant.search()
    assert found is not None
    assert not simulation.run(mutant.case(found.seed)).violations


def test_a_stored_case_gives_the_same_run_as_its_seed(capsys: pytest.CaptureFixture[str]) -> None:
    assert simulate.main(["--recipes", "--seed", "0"]) == 0
    output = capsys.readouterr().out
    stored = Case.from_json(json.loads(json.dumps(world.make(0).to_json())))
    assert "of the recipe lock" in output
    assert output.endswith(f"hash {simulation.run(stored).digest}\n")


def test_recipes_need_whole_servers(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        simulate.main(["--recipes", "--bare"])
    assert "leave out --bare" in capsys.readouterr().err


@pytest.mark.long
@pytest.mark.parametrize("first", range(100, 300, 20))
def test_more_seeds_find_nothing(first: int) -> None:
    assert [seed for seed in range(first, first + 20) if simulation.run(world.make(seed)).violations] == []
