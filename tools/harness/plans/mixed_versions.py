"""Plans for ensembles of two releases: rolling upgrades, downgrades, and accidental mixes."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Final

from tools.harness.plans.case import Case
from tools.harness.plans.faults import LEADER, Fault, Replace, Roll
from tools.harness.plans.typical import typical, with_members

LAST_NUMBER: Final = (1 << 31) - 1
"""The last sequence number. After it, a queue's numbers turn negative or restart at 0."""

_UP: Final = (True, False)
_HOLD: Final = (True, True)
_BACK: Final = (False, False)
_ROUNDS: Final = ((_UP,), (_UP, _HOLD, _BACK), (_HOLD, _BACK), (_HOLD, _BACK, _UP), (_BACK, _UP), (_UP, _BACK))
"""Sequences of rolling restarts. Each restart is (`is_later`, `holds`), as in `faults.Replace`."""


def mixed(case: Case, random: Random) -> tuple[Case, list[Fault]]:
    """Return the case with servers of two releases, and the faults that switch servers between them."""
    older = random.choice(
        ((), case.servers, tuple(random.sample(case.servers, random.randrange(1, len(case.servers)))))
    )
    created = LAST_NUMBER - random.randrange(12)
    case = replace(
        case, go_over_ms=random.choice((50, 300, 1_500)), older=tuple(sorted(older)), children_created=created
    )
    planned = _in_rounds(case, random) if random.random() < 0.7 else []
    for _ in range(random.choice((0, 1, 3) if planned else (3, 6, 12))):
        server, release = random.choice((LEADER, *case.servers)), random.choice((_UP, _HOLD, _BACK))
        planned.append(_replaced(random, random.randrange(500, case.calm_ms), server, *release))
    return case, planned


def with_rolling_restarts(case: Case, random: Random) -> tuple[Case, list[Fault]]:
    """Return the case with rolling upgrades and downgrades that follow the manual, in alternating directions."""
    case = replace(case, children_created=random.choice((0, case.children_created)))
    is_later = bool(case.older) and random.random() < 0.5
    planned: list[Fault] = []
    for at_ms in range(random.randrange(500, 2_500), case.calm_ms, random.choice((4_000, 7_000))):
        planned.append(Roll(at_ms, random.choice((10, 100, 500)), is_later, random.random() < 0.4))
        is_later = not is_later
    return case, planned


ROLLING_ONLY: Final = "replaced in peace"
"""The name of the plan that has only rolling restarts. It checks how long they make clients wait."""


def rolling_only(case: Case, random: Random) -> Case:
    """Return a typical case with a rolling upgrade and a rolling downgrade."""
    down_ms, crashes = random.choice((100, 700)), random.random() < 0.5
    case = with_members(typical(case, random), random, 3)
    return replace(
        case,
        go_over_ms=200,
        older=case.servers,
        plan=ROLLING_ONLY,
        faults=(Roll(1_500, down_ms, True, crashes), Roll(6_500, down_ms, False, crashes)),
    )


def is_rolling_only(case: Case) -> bool:
    """Return whether the case has rolling restarts and no other faults."""
    return case.plan == ROLLING_ONLY and all(isinstance(fault, Roll) for fault in case.faults)


def _in_rounds(case: Case, random: Random) -> list[Fault]:
    planned: list[Fault] = []
    at_ms, gap_ms = random.randrange(500, 3_000), random.choice((100, 300, 600))
    for release in random.choice(_ROUNDS):
        for server in random.sample(case.servers, len(case.servers)):
            planned.append(_replaced(random, at_ms, server, *release))
            at_ms += random.randrange(gap_ms // 2, 2 * gap_ms)
        at_ms += random.choice((0, 2 * case.go_over_ms))
    return planned


def _replaced(random: Random, at_ms: int, server: int, is_later: bool, holds: bool) -> Fault:
    """Only an upgrade may follow a crash. The manual says to restart a crashed server before downgrading it."""
    crashes = is_later and random.random() < 0.2
    return Replace(at_ms, server, random.choice((10, 100, 500)), is_later, holds, crashes)
