"""The faults of all proofs with real servers. `KINDS` is the table that each proof chooses from.

The nemesis draws a `plan` from a seed before a run, so that the plan can be printed and replayed. Its times are
milliseconds since the clients began, and it names a server by its id or as LEADER: the one that leads at that time.
The proofs beside Apache's servers `strike` one process at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM, Signals
from typing import Any, Final, NamedTuple, Protocol, TypeAlias, get_args

import trio

from tools.harness.plans import faults
from tools.harness.plans.faults import LEADER, Flap, Pause
from zkstore.common.failpoints import FAILPOINTS
from zkstore.errors import ConfigError

IN: Final = "in"
OUT: Final = "out"
BOTH: Final = "both"

_FIRST_MS: Final = 1_500
_ALL_ONE_IN: Final = 6
_PERIOD_MS: Final = (100, 1_000)
_RATES_KBIT_S: Final = (256, 1_000, 8_000)
_POINTS: Final = tuple(FAILPOINTS)
_HITS: Final = (1, 1, 2, 3, 10, 50)
_SYNC_MS: Final = (20, 100, 500)
_JUMPS_MS: Final = (100, 2_000, 60_000, 3_600_000, 400 * 24 * 3_600_000)


class FaultPace(NamedTuple):
    """How faults follow each other, all in milliseconds: from and below.

    Attributes:
        gap_ms: from one fault to the next.
        lasts_ms: how long a fault stays.
        down_ms: how long a server that was killed stays down.
    """

    gap_ms: tuple[int, int] = (300, 4_000)
    lasts_ms: tuple[int, int] = (200, 6_000)
    down_ms: tuple[int, int] = (0, 4_000)


class Kill(NamedTuple):
    """kill -9; started again after `down_ms`."""

    at_ms: int
    server: int
    down_ms: int


class KillAll(NamedTuple):
    """kill -9 of every server at once."""

    at_ms: int
    down_ms: int


class Power(NamedTuple):
    """The power of one server's machine fails: what was not synced is gone. Started again after `down_ms`."""

    at_ms: int
    server: int
    down_ms: int


class PowerAll(NamedTuple):
    """The power of every server's machine fails at once."""

    at_ms: int
    down_ms: int


class CrashPoint(NamedTuple):
    """A server is killed and started anew, and kills itself when it comes by a failpoint the `hit`th time."""

    at_ms: int
    server: int
    point: str
    hit: int


class Damage(NamedTuple):
    """A server is killed, and a page of its data is overwritten: that much of the way through the log's file, or
    through the checkpoint's. Started again after `down_ms`. Never of two servers at a time."""

    at_ms: int
    server: int
    down_ms: int
    of_log: bool
    place_permille: int


class Restart(NamedTuple):
    """SIGTERM; started again once it has ended."""

    at_ms: int
    server: int


class Rolling(NamedTuple):
    """SIGTERM for one server after the other; the next one `gap_ms` after the one before."""

    at_ms: int
    gap_ms: int


class Isolate(NamedTuple):
    """Packets between a server and all others are lost: those to it (IN), from it (OUT), or BOTH. `clients`: its
    clients do not reach it either."""

    at_ms: int
    server: int
    for_ms: int
    way: str
    clients: bool


class Split(NamedTuple):
    """Packets from one server to one other are lost; `way` is BOTH or OUT."""

    at_ms: int
    one: int
    other: int
    for_ms: int
    way: str


class Slow(NamedTuple):
    """All that a server sends leaves at `kbit_s`."""

    at_ms: int
    server: int
    for_ms: int
    kbit_s: int


class Full(NamedTuple):
    """The small disk of the last server is full."""

    at_ms: int
    for_ms: int


class SlowDisk(NamedTuple):
    """Whenever a server waits for its disk, that takes `sync_ms` longer."""

    at_ms: int
    server: int
    for_ms: int
    sync_ms: int


class ClockStep(NamedTuple):
    """A server's wall clock jumps by so much, and goes on from there."""

    at_ms: int
    server: int
    by_ms: int


class Leave(NamedTuple):
    """The ensemble is asked to go on without a server, and to take it back after `for_ms`. Its process stays."""

    at_ms: int
    server: int
    for_ms: int


class Visit(NamedTuple):
    """One server more: it comes as an observer, is made a voter halfway, and goes after `for_ms`."""

    at_ms: int
    for_ms: int


Fault: TypeAlias = (
    Kill
    | KillAll
    | Power
    | PowerAll
    | CrashPoint
    | Damage
    | Pause
    | Restart
    | Rolling
    | Isolate
    | Split
    | Flap
    | Slow
    | Full
    | SlowDisk
    | ClockStep
    | Leave
    | Visit
)

_TYPES: Final[dict[str, Any]] = {kind.__name__: kind for kind in get_args(Fault)}


def from_json(fields: dict[str, Any]) -> Fault:
    """What `plans.faults.to_json` made. Raises ValueError for what is no fault."""
    fault: Fault = faults.read(fields, _TYPES)
    return fault


class _FaultDice(Random):
    """Draws the parts of faults."""

    def __init__(self, seed: int, servers: int, pace: FaultPace) -> None:
        super().__init__(f"nemesis {seed}")
        self.servers = servers
        self._pace = pace

    def server(self) -> int:
        """The server that is hit: often the leader."""
        if self.servers == 1:
            return 1
        return LEADER if self.random() < 0.4 else self.randrange(1, self.servers + 1)

    def hits_all(self) -> bool:
        """Whether all servers are hit, which is rare."""
        return self.servers > 1 and self.randrange(_ALL_ONE_IN) == 0

    def lasts(self) -> int:
        """How long a fault lasts, in milliseconds."""
        return self.randrange(*self._pace.lasts_ms)

    def down(self) -> int:
        """How long a server stays down."""
        return self.randrange(*self._pace.down_ms)


def _kill(dice: _FaultDice, at_ms: int) -> Fault:
    down_ms = dice.down()
    return KillAll(at_ms, down_ms) if dice.hits_all() else Kill(at_ms, dice.server(), down_ms)


def _power(dice: _FaultDice, at_ms: int) -> Fault:
    down_ms = dice.down()
    return PowerAll(at_ms, down_ms) if dice.hits_all() else Power(at_ms, dice.server(), down_ms)


def _damage(dice: _FaultDice, at_ms: int) -> Fault:
    return Damage(at_ms, dice.server(), dice.down(), dice.random() < 0.5, dice.randrange(1_000))


def _restart(dice: _FaultDice, at_ms: int) -> Fault:
    return Rolling(at_ms, dice.randrange(500, 2_500)) if dice.hits_all() else Restart(at_ms, dice.server())


def _partition(dice: _FaultDice, at_ms: int) -> Fault:
    if dice.random() < 0.3:
        one, other = dice.sample(range(1, dice.servers + 1), 2)
        return Split(at_ms, one, other, dice.lasts(), dice.choice((BOTH, OUT)))
    way = dice.choice((BOTH, BOTH, IN, OUT))
    return Isolate(at_ms, dice.server(), dice.lasts(), way, dice.random() < 0.3)


def _flap(dice: _FaultDice, at_ms: int) -> Fault:
    return Flap(at_ms, server=dice.server(), for_ms=dice.lasts(), period_ms=dice.randrange(*_PERIOD_MS))


def _members(dice: _FaultDice, at_ms: int) -> Fault:
    for_ms = 2_000 + 2 * dice.lasts()  # A change of the members takes a while.
    return Leave(at_ms, dice.server(), for_ms) if dice.random() < 0.6 else Visit(at_ms, for_ms)


class FaultKind(NamedTuple):
    """A row of `KINDS`.

    Attributes:
        draw: makes a fault of this kind for a time in a plan.
        by_signal: the signal that does it to any process, where one does.
        word: what a report calls a process that got that signal.
    """

    draw: Callable[[_FaultDice, int], Fault]
    by_signal: Signals | None = None
    word: str = ""


KINDS: Final = {
    "kill": FaultKind(_kill, SIGKILL, "killed"),
    "power": FaultKind(_power),
    "crash-point": FaultKind(lambda dice, at: CrashPoint(at, dice.server(), dice.choice(_POINTS), dice.choice(_HITS))),
    "damage": FaultKind(_damage),
    "pause": FaultKind(lambda dice, at: Pause(at, dice.server(), dice.lasts()), SIGSTOP, "paused"),
    "restart": FaultKind(_restart, SIGTERM, "stopped"),
    "partition": FaultKind(_partition),
    "flap": FaultKind(_flap),
    "slow": FaultKind(lambda dice, at: Slow(at, dice.server(), dice.lasts(), dice.choice(_RATES_KBIT_S))),
    "full-disk": FaultKind(lambda dice, at: Full(at, dice.lasts())),
    "slow-disk": FaultKind(lambda dice, at: SlowDisk(at, dice.server(), dice.lasts(), dice.choice(_SYNC_MS))),
    "clock": FaultKind(lambda dice, at: ClockStep(at, dice.server(), dice.choice((-1, 1)) * dice.choice(_JUMPS_MS))),
    "members": FaultKind(_members),
}

OF_A_PROCESS: Final = tuple(name for name, kind in KINDS.items() if kind.by_signal)
OF_THE_NETWORK: Final = frozenset({"partition", "flap", "slow"})
OF_SEVERAL: Final = OF_THE_NETWORK | {"members", "damage"}
"""Kinds that cannot happen to a server alone."""


def kinds_in(text: str) -> tuple[str, ...]:
    """The names in a comma-separated flag."""
    return tuple(kind.strip() for kind in text.split(",") if kind.strip())


def refuse_unknown(kinds: Sequence[str]) -> None:
    """Raises ConfigError for a name that is not in `KINDS`."""
    if unknown := set(kinds) - set(KINDS):
        raise ConfigError(f"there is no kind {min(unknown)!r}; choose from {', '.join(KINDS)}")


def plan(seed: int, servers: int, for_ms: int, kinds: Sequence[str], pace: FaultPace | None = None) -> list[Fault]:
    """Faults of these kinds for so long, the earliest first. Some overlap."""
    pace = pace or FaultPace()
    dice = _FaultDice(seed, servers, pace)
    planned: list[Fault] = []
    at_ms = _FIRST_MS
    while at_ms < for_ms:
        planned.append(KINDS[dice.choice(kinds)].draw(dice, at_ms))
        at_ms += dice.randrange(*pace.gap_ms)
    return planned


class Victim(Protocol):
    """A server of any program, as far as `strike` needs it."""

    def send(self, number: Signals) -> None:
        """Send its process a signal."""

    def wait(self) -> None:
        """Wait until its process has ended."""

    def start(self) -> None:
        """Start it again."""


async def strike(victim: Victim, kind: str, for_s: float) -> None:
    """Do a fault of `OF_A_PROCESS` to a server, and undo it after so long."""
    number = KINDS[kind].by_signal
    assert number is not None, f"no signal does {kind}"
    victim.send(number)
    if number == SIGSTOP:
        await trio.sleep(for_s)
        victim.send(SIGCONT)
    else:
        await trio.to_thread.run_sync(victim.wait)
        await trio.sleep(for_s)
        victim.start()
