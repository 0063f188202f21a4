"""What a change of leader has to be tried with: elections in a row, pauses of the load, and ZooKeeper's behaviour."""

from dataclasses import replace
from random import Random
from typing import Final

from tools.harness.plans import faults as fx
from tools.harness.plans.case import Case
from tools.harness.plans.faults import LEADER, Fault
from tools.harness.plans.typical import typical, with_members
from zkstore.limits import EPOCH_COUNTER_MAX

CLEAN_CHANGES: Final = "clean changes of leader"
"""The name of the plan in which one server at a time fails, and the clients of the others must notice nothing."""

IN_A_ROW: Final = "elections in a row"


def clean_changes(case: Case, random: Random) -> Case:
    """Return a typical case in which one server after another hands over, crashes, freezes or is cut off."""
    case = with_members(typical(case, random), random, random.choice((3, 3, 5)))
    planned: list[Fault] = []
    at_ms = random.randrange(1_500, 2_000)
    while at_ms < 12_000:
        for_ms = random.choice((100, 900, 2_000, 3_000))
        gap_ms = random.choice((5, 30, 100))
        choices: tuple[list[Fault], ...] = (
            [fx.Resign(at_ms + number * gap_ms) for number in range(random.randint(1, 4))],
            [fx.Offer(at_ms, random.choice(case.voters))],
            [fx.Crash(at_ms, LEADER, for_ms, random.choice((0, 1000)), False)],
            [fx.Crash(at_ms, LEADER, for_ms, 0, True)],
            [fx.Pause(at_ms, LEADER, for_ms)],
            [fx.Pause(at_ms, -1, for_ms)],
            [fx.Partition(at_ms, for_ms, (random.choice((LEADER, LEADER, -1)),))],
        )
        planned += random.choice(choices)
        at_ms += random.randrange(500, 800) + (0 if isinstance(planned[-1], fx.Resign | fx.Offer) else for_ms + 800)
    case = replace(
        case,
        plan=CLEAN_CHANGES,
        tick_ms=500,
        think_us=random.choice((60_000, 200_000)),
        checkpoint_ms=0,  # A server that needs a snapshot closes its connections.
        epoch_counter_max=EPOCH_COUNTER_MAX,
        disconnecting=(),
        calm_ms=at_ms,
        faults=tuple(planned),
    )
    return with_idle_phases(case, random)


def changed_timeouts(case: Case, random: Random) -> Case:
    """Return a case of clean changes in which a rolling restart, in any order, raises or lowers `maxSessionTimeout`."""
    case = clean_changes(case, random)
    members = (*case.voters, *case.observers)
    planned: list[Fault] = []
    at_ms = random.randrange(2_000, 2_500)
    for server_id in random.sample(members, len(members)):
        planned.append(fx.Crash(at_ms, server_id, 100, 1000, False))
        at_ms += random.randrange(800, 1_600)
    planned.append(fx.Offer(at_ms, random.choice(case.voters)))
    calm_ms = at_ms + 3_000
    return replace(
        case,
        clients=24,  # Only a few get their new timeout before the next leader restarts.
        think_us=600_000,
        timeouts_ms_max=random.choice(((1_000, 15_000), (15_000, 1_000))),
        idle_phases_ms=random.choice(((), ((1_500, calm_ms),))),
        calm_ms=calm_ms,
        faults=tuple(planned),
    )


def elections_in_a_row(case: Case, random: Random) -> list[Fault]:
    """Take each new leader away before the writes of the last one are settled."""
    planned: list[Fault] = []
    for first_ms in range(1_500, case.calm_ms - 1_000, 2_500):
        at_ms = first_ms
        for _ in range(random.choice((3, 6, 15))):
            crash = fx.Crash(at_ms, LEADER, random.randrange(10, 100), random.choice((0, 1000)), False)
            trap = fx.CrashAt(at_ms, LEADER, "Append", 1, random.choice((fx.BEFORE, fx.AFTER)), 30)
            planned.append(random.choice((crash, trap, fx.Resign(at_ms), fx.Reset(at_ms, random.choice((LEADER, -1))))))
            at_ms += random.choice((3, 10, 30, 100, 250))
    return planned


def with_idle_phases(case: Case, random: Random) -> Case:
    """Let the load pause around some faults, in half of the cases. Then no later write covers up a lost message."""
    phases = []
    for fault in random.sample(case.faults, min(len(case.faults), random.choice((0, 0, 1, 2)))):
        since_ms = max(1_000, fault.at_ms - random.choice((0, 0, 50, 1_500)))
        phases.append((since_ms, min(case.calm_ms, since_ms + random.randrange(1_000, 4_000))))
    asks = tuple(ask for ask in case.asks if not any(since <= ask.at_ms < until for since, until in phases))
    return replace(case, idle_phases_ms=tuple(sorted(phases)), asks=asks)


def disconnecting(servers: tuple[int, ...], random: Random, share: float) -> tuple[int, ...]:
    """Return the servers that have `keepConnections=false`: in that share of the cases, all of them or one."""
    return random.choice((servers, (random.choice(servers),))) if random.random() < share else ()
