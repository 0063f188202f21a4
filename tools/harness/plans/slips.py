"""Plans in which an operator makes one mistake. `sim.world.slips` carries it out, and checks what follows."""

from dataclasses import replace
from random import Random
from typing import Final

from tools.harness.plans import faults as fx
from tools.harness.plans.case import Case
from tools.harness.plans.faults import LEADER, Fault
from tools.harness.plans.typical import typical
from zkstore.limits import EPOCH_COUNTER_MAX

SLIPS: Final = "an operator errs"

LONE_START: Final = "lone start"
OLD_LONE_START: Final = "lone start of an older release"
COPY: Final = "copy at other addresses"
CLONE: Final = "clone at the same addresses"
OLD_DISK: Final = "old disk"
RESTORE: Final = "restore"
RESTORE_ALONE: Final = "restore and lone start"
WRONG_LINES: Final = "wrong lines"
CUT_OFF_LINES: Final = "only its own line, while cut off"
LOST_RETURN: Final = "forced quorum whose lost servers return"
MISSED_RECONFIG: Final = "reconfig that one server misses"
SPLIT: Final = "forced quorum beside servers that go on"
"""This one is a plan of its own, for `sim.world.split`."""

KINDS: Final = (
    LONE_START, OLD_LONE_START, COPY, CLONE, OLD_DISK, RESTORE, RESTORE_ALONE, WRONG_LINES, CUT_OFF_LINES,
    LOST_RETURN, MISSED_RECONFIG, SPLIT,
)  # fmt: skip

AWAY_MS: Final = 2_500
"""From the start of a slip until the servers meet again. It is enough to force new members."""

BACK_MS: Final = 4_000
"""From then until the operator reads the log, and does what it says."""


def erring_operator(case: Case, random: Random, kind: str | None = None) -> Case:
    """Return a case with one slip. Often the healthy servers have to elect a leader when the odd one is back."""
    kind = kind or random.choice((*KINDS, *[SPLIT] * 5))
    voters = tuple(range(1, random.choice((3, 3, 3, 5)) + 1))
    slip = fx.Slip(random.randrange(1_000, 2_000), random.choice(voters), kind)
    back_ms = slip.at_ms + AWAY_MS
    planned: list[Fault] = [slip, *(fx.Resign(random.randrange(400, 900)) for _ in range(random.randrange(3)))]
    healthy = [voter for voter in voters if voter != slip.server]
    if kind == SPLIT:
        planned = [slip]
    elif kind != LOST_RETURN:  # Lost servers that come up while they cannot reach the survivor go on, and rightly so.
        for _ in range(random.choice((0, 1, 1, 2))):
            # An old disk has forgotten what it acknowledged. No protocol bears a second fault before it has caught up.
            at_ms = back_ms + random.randrange(500 if kind == OLD_DISK else -200, 1_000)
            hit = random.choice(([LEADER], [random.choice(healthy)], healthy, []))
            planned += [fx.Crash(at_ms, one, random.randrange(20, 600), 1000, random.random() < 0.3) for one in hit]
            planned += [] if hit else [fx.Resign(at_ms)]
    elif random.random() < 0.5:
        planned.append(fx.Partition(slip.at_ms - 200, 300, (slip.server,)))
    # Clients would see the writes that an operator gives up. Without them, an ensemble can also be idle.
    has_clients = kind not in (LOST_RETURN, SPLIT) and random.random() < 0.25
    return replace(
        typical(case, random),
        plan=SPLIT if kind == SPLIT else SLIPS,
        voters=voters,
        drifts_ppm=(0,) * len(voters),
        tick_ms=100,
        clients=3 if has_clients else 0,
        asks=case.asks if has_clients else (),
        checkpoint_ms=0 if kind in (CUT_OFF_LINES, LOST_RETURN, SPLIT) else case.checkpoint_ms,  # Purges blur counts.
        think_us=200_000,
        keeper_users=0,
        has_team=False,
        epoch_counter_max=EPOCH_COUNTER_MAX,
        calm_ms=back_ms + BACK_MS + 100,
        faults=tuple(sorted(planned, key=lambda fault: fault.at_ms)),
    )
