"""Draws what real servers suffer more often than a crash: slowness that lasts, suspends, and a missed change of voters.

These come on top of a case's other faults and settings. `sim.world.slowness` carries the slowness out, and
`checkers.progress` checks that the ensemble gets on meanwhile.
"""

from dataclasses import replace
from random import Random
from typing import Final

from tools.harness.plans import faults as fx
from tools.harness.plans.case import Case, Slowness
from tools.harness.plans.faults import LEADER, Fault
from zkstore.limits import EPOCH_COUNTER_MAX

DISTANT: Final = "distant"
"""Each message to or from the server takes `for_ms` longer."""

NARROW: Final = "narrow links"
"""A megabyte takes `for_ms` to leave the server, or to reach it."""

STALLS: Final = "stalls"
"""The server stands still for `for_ms` in each `every_ms`. With LEADER, each stall hits whoever leads then."""

ALWAYS_LATE: Final = "always late"
"""The same, but the server hardly runs between two stalls."""

_CALM_MS: Final = 15_000  # A few of the longest timeouts
_CUT_MS: Final = 600  # after the leader was chosen


def with_slowness(case: Case) -> Case:
    """Return the case, in a part of the seeds with lasting slowness, a suspend or a missed change of voters."""
    random = Random(f"slowness of case {case.seed}")
    if len(case.voters) < 3:
        return case
    if random.random() < 0.3:
        case = _slowed(case, random)
    if random.random() < 0.08:
        case = _with_faults(case, _suspend(case, random))
    if not case.is_grouped and random.random() < 0.15:
        case = replace(case, tick_ms=random.choice((case.tick_ms, 500, 500)))  # Sessions end well within syncLimit.
        case = with_missed_changes(case, random)
    return _in_order_of_time(case)


def with_missed_changes(case: Case, random: Random) -> Case:
    """Return the case with a change of voters every four seconds, which one follower misses."""
    for at_ms in range(random.randrange(1_500, 2_500), case.calm_ms - 2_000, 4_000):
        case = _with_faults(case, _missed_change(case, at_ms, random))
        # A client that writes is soon sent away from a server that is cut off. One that only pings stays.
        idle_ms = at_ms + _CUT_MS // 2, at_ms + _CUT_MS + case.tick_ms * case.sync_limit
        case = replace(case, idle_phases_ms=tuple(sorted((*case.idle_phases_ms, idle_ms))))
    return case


def _with_faults(case: Case, added: list[Fault]) -> Case:
    return _in_order_of_time(replace(case, faults=(*case.faults, *added)))


def _in_order_of_time(case: Case) -> Case:
    return replace(case, faults=tuple(sorted(case.faults, key=lambda fault: fault.at_ms)))


def _slowed(case: Case, random: Random) -> Case:
    """Add slowness. Often the other faults end early, because each of them excuses a lack of progress for a while."""
    kinds = random.sample((DISTANT, DISTANT, NARROW, STALLS, STALLS, ALWAYS_LATE), random.choice((1, 1, 1, 2)))
    tick_ms = random.choice((300, 400, 500)) if STALLS in kinds else case.tick_ms
    until_ms = random.choice((0, 0, 3_000, 6_000, _CALM_MS))
    if until_ms < _CALM_MS:  # Full epochs and an operator's changes would excuse it too.
        case = replace(case, epoch_counter_max=EPOCH_COUNTER_MAX, has_operator=False)
    planned = [fault for fault in case.faults if fault.at_ms < until_ms]
    if not planned and random.random() < 0.3:
        planned.append(fx.Crash(1_000, -1, _CALM_MS, 0, False))
    slowness = tuple(_slowness(kind, case, tick_ms, random) for kind in kinds)
    return replace(case, tick_ms=tick_ms, calm_ms=_CALM_MS, faults=tuple(planned), slowness=slowness)


def _slowness(kind: str, case: Case, tick_ms: int, random: Random) -> Slowness:
    server = random.choice((LEADER, LEADER, LEADER, random.choice(case.servers)))
    at_ms = random.randrange(1_000, 1_500) if server == LEADER else 0
    if kind == STALLS:
        for_ms = random.randrange(500, 7 * tick_ms // 2)
        return Slowness(kind, at_ms, server, for_ms, for_ms + random.randrange(500, 2_000))
    if kind == ALWAYS_LATE:
        for_ms = random.randrange(230, 400)
        return Slowness(kind, at_ms, server, for_ms, for_ms + random.randrange(10, 50))
    share = random.choice((0.2, 0.3, 0.3, 0.5, 1)) if kind == DISTANT else random.choice((0.5, 1, 3))
    return Slowness(kind, at_ms, server, int(share * tick_ms))


def _suspend(case: Case, random: Random) -> list[Fault]:
    """Stop a whole machine. Unlike in a pause, its kernel takes no packets either."""
    at_ms, server = random.randrange(1_000, case.calm_ms), random.choice((LEADER, *case.servers))
    for_ms = random.choice((300, 1_200, 3_000, 6_000))
    return [
        fx.Pause(at_ms, server, for_ms),
        fx.Partition(at_ms, for_ms, (server,)),
        fx.ClientsBlocked(at_ms, server, for_ms),
    ]


def _missed_change(case: Case, at_ms: int, random: Random) -> list[Fault]:
    """Cut one follower off from the leader alone, and meanwhile give votes to some servers, or take them away."""
    leader, cut_off, *others = random.sample(case.voters, len(case.voters))
    cut_ms, for_ms = at_ms + _CUT_MS, case.tick_ms * case.sync_limit
    planned: list[Fault] = [fx.Offer(at_ms, leader)]
    planned += [fx.OneWay(cut_ms, for_ms, leader, cut_off), fx.OneWay(cut_ms, for_ms, cut_off, leader)]
    changes = [(each, "voter") for each in (*case.observers, *case.spares)]
    changes += [(each, "observer") for each in others[: len(others) - (not changes)]]
    for number, (server, role) in enumerate(changes, 1):
        planned.append(fx.Reconfigure(cut_ms + 40 * number, server, role))
        planned.append(fx.Reconfigure(cut_ms + for_ms + 40 * number, server, "voter"))
    return planned
