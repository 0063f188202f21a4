"""Plans in which an operator acts at random on directories and settings. `sim.world.starts` carries them out.

No step knows of the others. Each hits any number of servers, so that wiped majorities, forced lines and ensembles that
give way come about by themselves.
"""

from dataclasses import replace
from random import Random
from typing import Final

from tools.harness.plans.case import Case
from tools.harness.plans.faults import Step
from tools.harness.plans.typical import typical
from zkstore.limits import EPOCH_COUNTER_MAX

STARTS: Final = "an operator acts at random"

STOP: Final = "stop"
START: Final = "start"
WIPE: Final = "wipe"
OLD_DIRECTORY: Final = "put an older directory back"
OLD_LOG: Final = "put an older log back"
KEEP: Final = "keep only these lines"
REVOKE: Final = "keep only these lines, and revoke the other certificates"
ALL_LINES: Final = "give all lines"
OBSERVERS: Final = "give all lines, with only these as observers"
FOUNDERS: Final = "name the founders"
CUT: Final = "cut off"
WRITE: Final = "let clients write here only"

KINDS: Final = {
    STOP: 3, START: 3, WIPE: 5, OLD_DIRECTORY: 1, OLD_LOG: 2, KEEP: 2, REVOKE: 2, ALL_LINES: 1, FOUNDERS: 1, CUT: 1,
    WRITE: 2, OBSERVERS: 1,
}  # fmt: skip
"""Each kind of step, and how often it is drawn."""

_SHARE: Final = 0.15


def sometimes(case: Case, random: Random) -> Case:
    """Return the case of an ordinary seed: mostly this one, and otherwise one with an operator's steps."""
    return random_steps(case, random) if random.random() < _SHARE else case


def random_steps(case: Case, random: Random) -> Case:
    """Return a case of up to five voters, maybe with observers and weights, and a few steps."""
    count = random.choice((2, 3, 3, 3, 3, 4, 5, 5))
    voters, observers = tuple(range(1, count + 1)), tuple(range(count + 1, count + 1 + random.choice((0, 0, 1, 1, 2))))
    weights = [(voter, random.choice((0, 0, 2))) for voter in voters[1:] if random.random() < 0.12]
    servers = (*voters, *observers)
    at_ms, steps = random.randrange(1_000, 1_500), [Step(0, WRITE, servers)]
    if random.random() < 0.6:
        steps.append(Step(at_ms - 100, WRITE, ()))
    for kind in random.choices(list(KINDS), list(KINDS.values()), k=random.randint(2, 7)):
        some = random.sample(servers, random.randint(0, len(servers)))
        hit = random.choice((some, some, random.sample(voters, 1), random.sample(voters, count // 2 + 1), voters))
        steps.append(Step(at_ms, kind, tuple(sorted(hit))))
        at_ms += random.choice((0, random.randrange(300), random.randrange(1_000, 3_000)))
    return replace(
        typical(case, random),
        plan=STARTS,
        voters=voters,
        observers=observers,
        is_grouped=bool(weights),
        weights=tuple(weights),
        drifts_ppm=(0,) * len(servers),
        tick_ms=100,
        clients=0,
        keeper_users=0,
        has_team=False,
        asks=(),
        far_server=0,
        checkpoint_ms=random.choice((0, 700)),
        epoch_counter_max=EPOCH_COUNTER_MAX,
        calm_ms=at_ms + 2_000,
        faults=tuple(steps),
    )


def wiped_majority(case: Case, random: Random) -> Case:
    """Return a case in which a wiped majority begins anew while the others are down, and may then have to give way.

    Random steps lead there too rarely to test F6.
    """
    case = random_steps(case, random)
    wiped = tuple(sorted(random.sample(case.voters, len(case.voters) // 2 + 1)))
    steps = (
        Step(at_ms=0, kind=WRITE, servers=case.servers),
        Step(at_ms=2_000, kind=WRITE, servers=()),
        Step(at_ms=2_200, kind=STOP, servers=tuple(server for server in case.servers if server not in wiped)),
        Step(at_ms=2_500, kind=WIPE, servers=wiped),
        Step(at_ms=random.randrange(4_000, 5_000), kind=WRITE, servers=random.choice(((), wiped))),
    )
    return replace(case, faults=steps, calm_ms=5_000)
