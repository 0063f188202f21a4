"""Plans in which one server half fails, and stays so. `sim.world.lasting` checks the others while that lasts."""

from dataclasses import replace
from random import Random
from typing import Final

from tools.harness.plans import faults as fx
from tools.harness.plans import middleboxes
from tools.harness.plans.case import Case
from tools.harness.plans.faults import LEADER, Fault
from tools.harness.plans.typical import typical, with_members
from zkstore.limits import EPOCH_COUNTER_MAX

LASTING: Final = "a fault lasts"

HUNG_DISK: Final = "hung disk"
FROZEN: Final = "frozen process"
SENDS_NO_LARGE: Final = "its large packets are lost"
GETS_NO_LARGE: Final = "large packets to it are lost"
BROKEN_ROUTES: Final = "some of its routes are blocked"
FLAPPING: Final = "flapping network"
CANNOT_BE_DIALLED: Final = "nobody can dial it"
TRICKLE: Final = "links slower than the writes"
LONG_CATCH_UP: Final = "an empty disk behind slow links"
SHORT_OUTAGE: Final = "outage shorter than syncLimit"
DEAF: Final = "it alone does not hear the leader"

KINDS: Final = (
    HUNG_DISK, FROZEN, SENDS_NO_LARGE, GETS_NO_LARGE, BROKEN_ROUTES, FLAPPING, CANNOT_BE_DIALLED, TRICKLE,
    LONG_CATCH_UP, SHORT_OUTAGE, DEAF,
)  # fmt: skip

_SYNC_LIMITS: Final = 8  # how long a fault lasts


def lasting_fault(case: Case, random: Random, kind: str | None = None) -> Case:
    """Return a case with one such fault. Often an election falls into it, or it begins during one."""
    kind = kind or random.choice((*KINDS, *middleboxes.KINDS))
    has_clients = case.clients and Random(f"lasting clients {case.seed}").random() < 0.4
    case = with_members(typical(case, random), random, random.choice((3, 3, 3, 5)))
    tick_ms = random.choice((1_000, 2_000))
    sync_limit = 5 if kind == LONG_CATCH_UP else random.choice((3, 5, 5))
    sync_ms, at_ms = tick_ms * sync_limit, random.randrange(2 * tick_ms, 3 * tick_ms)
    server = -1 if kind in (LONG_CATCH_UP, DEAF) else random.choice((LEADER, LEADER, *case.servers))
    planned: list[Fault] = [fx.Lasting(at_ms, server, kind)]
    if kind in middleboxes.KINDS:
        planned = middleboxes.with_elections(fx.Middlebox(at_ms, server, _SYNC_LIMITS * sync_ms, kind), sync_ms, random)
    elif kind not in (LONG_CATCH_UP, SHORT_OUTAGE, DEAF):
        for election_ms in (at_ms + random.randrange(-30, 30), at_ms + random.randrange(3 * sync_ms, 4 * sync_ms)):
            crash = fx.Crash(election_ms, LEADER, random.randrange(10, 200), 1000, False)
            planned += random.choice(([], [fx.Resign(election_ms)], [crash]))
    return replace(
        case,
        plan=LASTING,
        tick_ms=tick_ms,
        sync_limit=sync_limit,
        clients=5 if has_clients and kind != LONG_CATCH_UP else 0,  # That needs writes at a known rate.
        think_us=tick_ms * 1000,
        keeper_users=0,
        has_team=False,
        asks=(),
        checkpoint_ms=tick_ms if kind == LONG_CATCH_UP else random.choice((0, tick_ms)),
        checkpoint_kept=0,
        epoch_counter_max=EPOCH_COUNTER_MAX,
        calm_ms=at_ms + _SYNC_LIMITS * sync_ms,
        faults=tuple(sorted(planned, key=lambda fault: fault.at_ms)),
    )
