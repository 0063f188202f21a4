"""Writes of many znodes obey the laws.

`TESTS_IN_USE_SEEDS=1000:1500 pytest tests/in_use -m long -k drawn` runs the seeds from 1000 to 1499.

A seed takes about two seconds. It draws the user, the subtree and its size, and what the programs do between two of the
command's writes. It also draws an interruption: a lost request, a lost reply, the end of the session, or Ctrl-C. It
does not fix the order of pipelined requests, so you may have to repeat it to see a failure again.

Most tests use one server. The stage `in-use` also uses three, with a default Curator as a further lock holder. There,
only commands of the command line are interrupted.
"""

import os
from collections.abc import Callable

import pytest

from tests.in_use.drawn import OF_UNDO_AND_RESTORE, Conditions, Operator, draw, draw_basics
from tests.in_use.ensemble import LEAKED, WITH_QUOTA, EnsembleInUse, Layout
from tests.in_use.large_writes import LARGE_WRITES
from tools.harness.in_use import laws
from tools.harness.in_use.replay import SYSTEM
from tools.harness.in_use.stepping import Interruption
from tools.harness.in_use.users import ALICE, CLERK

Start = Callable[[Layout], EnsembleInUse]

NAMES = list(LARGE_WRITES)
FIXED_SEEDS = (
    71, 117, 130, 170, 1043, 1092, 2016, 5010, 5155, 5194, 5210, 5419, 5440, 5498, 6234, 7095, 7134, 1549615261482,
)  # fmt: skip
SEEDS = range(*map(int, os.environ.get("TESTS_IN_USE_SEEDS", "0:100").split(":")))


def name_of(seed: int) -> str:
    return NAMES[seed % len(NAMES)]


def id_of(seed: int) -> str:
    return f"{seed}-{name_of(seed)}"


def carry_out(start: Start, name: str, conditions: Conditions) -> EnsembleInUse:
    ensemble = start(conditions.layout)
    ensemble.conclude(LARGE_WRITES[name].do(Operator(ensemble, conditions)))
    return ensemble


@pytest.mark.thorough
@pytest.mark.parametrize("name", NAMES)
def test_if_nothing_disturbs_it_super_gets_all_but_a_forgotten_value(start: Start, name: str) -> None:
    """Without this, a command could obey the laws by refusing everything."""
    ensemble = carry_out(start, name, Conditions())
    task = ensemble.task
    assert task.own_changes(task.began_zxid), "\n".join(ensemble.transcript)
    assert all(task.asked.wanted[path].data == LEAKED for path in laws.left_undone(task))
    assert ensemble.ran.issuperset(LARGE_WRITES[name].runs)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", FIXED_SEEDS, ids=id_of)
def test_the_laws_hold_with_a_few_fixed_seeds(start: Start, seed: int) -> None:
    carry_out(start, name_of(seed), draw_basics(seed))


@pytest.mark.thorough
@pytest.mark.parametrize("interruption", OF_UNDO_AND_RESTORE)
def test_the_printed_command_finishes_a_run_that_has_left_a_queue_closed(
    start: Start, interruption: Interruption
) -> None:
    layout = Layout(has_far_counters=True)
    conditions = Conditions(user=ALICE, layout=layout, turns=["watch"], interruption=interruption, interrupted_write=3)
    ensemble = carry_out(start, "put-back", conditions)
    assert "may have a temporary ACL" in "".join(ensemble.transcript)
    assert not laws.left_undone(ensemble.task)


@pytest.mark.thorough
@pytest.mark.parametrize("write", [9, 10, 11])
@pytest.mark.parametrize("interruption", [Interruption.CTRL_C, Interruption.KILLED])
def test_a_stop_at_a_parents_final_acl_leaves_no_temporary_entry_on_its_new_children(
    start: Start, write: int, interruption: Interruption
) -> None:
    conditions = draw(710_193)._replace(interrupted_write=write, interruption=interruption)
    assert conditions.layout.inherits_acls
    carry_out(start, "restore-merge", conditions)


@pytest.mark.thorough
def test_the_laws_hold_if_a_restore_fills_a_znode_that_has_inherited_its_temporary_entry(start: Start) -> None:
    conditions = Conditions(
        seed=1_750_628_351_204,
        user=CLERK,
        top="/shop",
        layout=Layout(3, inherits_acls=True),
        turns=["report", "recreate", "lock", "produce", "consume"],
    )
    carry_out(start, "put-back", conditions)


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS, ids=id_of)
def test_the_laws_hold_under_drawn_conditions(start: Start, seed: int) -> None:
    carry_out(start, name_of(seed), draw(seed))


@pytest.mark.long
@pytest.mark.parametrize("top", ["/", SYSTEM, WITH_QUOTA])
@pytest.mark.parametrize("name", NAMES)
def test_the_laws_hold_at_the_root_and_where_the_operators_rules_are(start: Start, name: str, top: str) -> None:
    carry_out(start, name, Conditions(top=top))


@pytest.mark.heavy
@pytest.mark.parametrize("seed", SEEDS[: len(NAMES)], ids=id_of)
def test_the_laws_hold_on_three_servers(start: Start, seed: int) -> None:
    carry_out(start, name_of(seed), draw(seed))
