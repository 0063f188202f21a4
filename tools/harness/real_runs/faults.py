"""The faults of all tests with real servers. Each test chooses from the table `KINDS`.

The nemesis draws a `plan` from a seed before a run, so that the plan can be printed and replayed. Its times are
milliseconds since the clients started. It names a server by its id, or as LEADER for the leader at that time.

The tests of the observer and the takeover `inject` one fault into one process at a time.
"""

from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM, Signals
from typing import Any, Final, NamedTuple, Protocol, get_args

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
JUMPS_MS: Final = (100, 2_000, 60_000, 3_600_000, 400 * 24 * 3_600_000)


class FaultPace(NamedTuple):
    """The timing of faults, as half-open ranges in milliseconds.

    Attributes:
        gap_ms: the time from one fault to the next.
        lasts_ms: how long a fault lasts.
        down_ms: how long a killed server stays down.
    """

    gap_ms: tuple[int, int] = (300, 4_000)
    lasts_ms: tuple[int, int] = (200, 6_000)
    down_ms: tuple[int, int] = (0, 4_000)


class Kill(NamedTuple):
    """A server gets SIGKILL, and restarts after `down_ms`."""

    at_ms: int
    server: int
    down_ms: int


class KillAll(NamedTuple):
    """All servers get SIGKILL at once."""

    at_ms: int
    down_ms: int


class Power(NamedTuple):
    """A server loses power, and with it all unsynced writes. It restarts after `down_ms`."""

    at_ms: int
    server: int
    down_ms: int


class PowerAll(NamedTuple):
    """All servers lose power at once."""

    at_ms: int
    down_ms: int


class CrashPoint(NamedTuple):
    """A server is restarted with a failpoint armed, and kills itself when it reaches it for the `hit`th time."""

    at_ms: int
    server: int
    point: str
    hit: int


class Damage(NamedTuple):
    """A server is killed, and one page of its log or checkpoint file is overwritten. It restarts after `down_ms`.

    `place_permille` is the position in the file. Only one server is damaged at a time.
    """

    at_ms: int
    server: int
    down_ms: int
    of_log: bool
    place_permille: int


class Restart(NamedTuple):
    """A server gets SIGTERM, and restarts after `down_ms`, or once it has exited."""

    at_ms: int
    server: int
    down_ms: int = 0


class Rolling(NamedTuple):
    """A rolling restart, which sends SIGTERM to one server every `gap_ms`."""

    at_ms: int
    gap_ms: int


class Isolate(NamedTuple):
    """Packets between a server and all its peers are dropped: incoming (IN), outgoing (OUT) or BOTH.

    With `clients`, its clients cannot reach it either.
    """

    at_ms: int
    server: int
    for_ms: int
    way: str
    clients: bool


class Split(NamedTuple):
    """Packets from one server to another are dropped. `way` is OUT, or BOTH for both directions."""

    at_ms: int
    one: int
    other: int
    for_ms: int
    way: str


class Slow(NamedTuple):
    """A server's outgoing bandwidth is limited to `kbit_s`."""

    at_ms: int
    server: int
    for_ms: int
    kbit_s: int


class Full(NamedTuple):
    """The last server's small disk is full."""

    at_ms: int
    for_ms: int


class SlowDisk(NamedTuple):
    """Each disk sync of a server takes `sync_ms` longer."""

    at_ms: int
    server: int
    for_ms: int
    sync_ms: int


class ClockStep(NamedTuple):
    """A server's wall clock jumps by `by_ms`, and keeps running from there."""

    at_ms: int
    server: int
    by_ms: int


class Leave(NamedTuple):
    """A reconfig removes a server, and another adds it back after `for_ms`. Its process keeps running."""

    at_ms: int
    server: int
    for_ms: int


class Visit(NamedTuple):
    """An extra server joins as an observer, becomes a voter halfway, and leaves after `for_ms`."""

    at_ms: int
    for_ms: int


class ClientFault(NamedTuple):
    """A client's process or its traffic suffers one of `CLIENT_KINDS`. `seed` decides the details."""

    at_ms: int
    kind: str
    for_ms: int
    seed: int


ServerFault = (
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
Fault = ServerFault | ClientFault

_TYPES: Final[dict[str, Any]] = {kind.__name__: kind for kind in get_args(Fault)}


def from_json(fields: dict[str, Any]) -> Fault:
    """Parse the output of `plans.faults.to_json`. Raise ValueError if it is not a valid fault."""
    fault: Fault = faults.read(fields, _TYPES)
    return fault


class FaultDice(Random):
    """Draws random fault parameters."""

    def __init__(self, seed: int, servers: int, pace: FaultPace) -> None:
        super().__init__(f"nemesis {seed}")
        self.servers = servers
        self._pace = pace

    def server(self) -> int:
        """Choose the target server, with a bias towards the leader."""
        if self.servers == 1:
            return 1
        return LEADER if self.random() < 0.4 else self.randrange(1, self.servers + 1)

    def hits_all(self) -> bool:
        """Choose whether the fault hits all servers, which is rare."""
        return self.servers > 1 and self.randrange(_ALL_ONE_IN) == 0

    def lasts(self) -> int:
        """Choose how long a fault lasts, in milliseconds."""
        return self.randrange(*self._pace.lasts_ms)

    def down(self) -> int:
        """Choose how long a server stays down, in milliseconds."""
        return self.randrange(*self._pace.down_ms)


def _kill(dice: FaultDice, at_ms: int) -> Fault:
    down_ms = dice.down()
    return KillAll(at_ms, down_ms) if dice.hits_all() else Kill(at_ms, dice.server(), down_ms)


def _power(dice: FaultDice, at_ms: int) -> Fault:
    down_ms = dice.down()
    return PowerAll(at_ms, down_ms) if dice.hits_all() else Power(at_ms, dice.server(), down_ms)


def _damage(dice: FaultDice, at_ms: int) -> Fault:
    return Damage(at_ms, dice.server(), dice.down(), dice.random() < 0.5, dice.randrange(1_000))


def _restart(dice: FaultDice, at_ms: int) -> Fault:
    return Rolling(at_ms, dice.randrange(500, 2_500)) if dice.hits_all() else Restart(at_ms, dice.server())


def _partition(dice: FaultDice, at_ms: int) -> Fault:
    if dice.random() < 0.3:
        one, other = dice.sample(range(1, dice.servers + 1), 2)
        return Split(at_ms, one, other, dice.lasts(), dice.choice((BOTH, OUT)))
    way = dice.choice((BOTH, BOTH, IN, OUT))
    return Isolate(at_ms, dice.server(), dice.lasts(), way, dice.random() < 0.3)


def _flap(dice: FaultDice, at_ms: int) -> Fault:
    return Flap(at_ms, server=dice.server(), for_ms=dice.lasts(), period_ms=dice.randrange(*_PERIOD_MS))


def _members(dice: FaultDice, at_ms: int) -> Fault:
    for_ms = 2_000 + 2 * dice.lasts()  # A reconfig takes a while.
    return Leave(at_ms, dice.server(), for_ms) if dice.random() < 0.6 else Visit(at_ms, for_ms)


def _at_client(kind: str, dice: FaultDice, at_ms: int) -> Fault:
    return ClientFault(at_ms, kind, dice.lasts(), dice.getrandbits(32))


class FaultKind(NamedTuple):
    """A row of `KINDS`.

    Attributes:
        draw: returns a random fault of this kind for the given time.
        by_signal: the signal that causes this fault in any process, if there is one.
        word: how a report describes a process that got that signal.
    """

    draw: Callable[[FaultDice, int], Fault]
    by_signal: Signals | None = None
    word: str = ""


SERVER_KINDS: Final = {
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
    "clock": FaultKind(lambda dice, at: ClockStep(at, dice.server(), dice.choice((-1, 1)) * dice.choice(JUMPS_MS))),
    "members": FaultKind(_members),
}
CLIENT_KINDS: Final = (
    "cut",  # its connection is closed
    "delay",  # its traffic is delayed
    "silence",  # its traffic is held back
    "one-way",  # its requests, or else its replies, are held back
    "lost-answers",  # its connection is closed instead of a reply
    "late-requests",  # a request arrives after its connection was closed
    "pause-client",  # SIGSTOP
    "pause-holder",  # SIGSTOP between its check of a lock and its write
    "block",  # its event loop is blocked at that place
    "kill-client",  # SIGKILL
    "client-clock",  # its wall clock jumps
    "delete",  # an operator deletes an ephemeral znode
)
KINDS: Final = SERVER_KINDS | {kind: FaultKind(partial(_at_client, kind)) for kind in CLIENT_KINDS}

PROCESS_KINDS: Final = tuple(name for name, kind in KINDS.items() if kind.by_signal)
NETWORK_KINDS: Final = frozenset({"partition", "flap", "slow"})
ENSEMBLE_KINDS: Final = NETWORK_KINDS | {"members", "damage"}
"""The kinds that need an ensemble."""


def kinds_in(text: str) -> tuple[str, ...]:
    """Split the value of a comma-separated flag."""
    return tuple(kind.strip() for kind in text.split(",") if kind.strip())


def refuse_unknown(kinds: Sequence[str], offered: Sequence[str]) -> None:
    """Raise ConfigError if a kind is not among those that a load offers."""
    if unknown := set(kinds) - set(offered):
        raise ConfigError(f"there is no kind {min(unknown)!r}; choose from {', '.join(offered)}")


def plan(seed: int, servers: int, for_ms: int, kinds: Sequence[str], pace: FaultPace | None = None) -> list[Fault]:
    """Return random faults of these kinds for a run of `for_ms`, in time order. They may overlap."""
    return [fault for _, fault in plan_with_kinds(seed, servers, for_ms, kinds, pace)]


def plan_with_kinds(
    seed: int, servers: int, for_ms: int, kinds: Sequence[str], pace: FaultPace | None
) -> list[tuple[str, Fault]]:
    """Like `plan`, but with the name of each fault's kind."""
    pace = pace or FaultPace()
    dice = FaultDice(seed, servers, pace)
    planned = []
    at_ms = _FIRST_MS
    while at_ms < for_ms:
        kind = dice.choice(kinds)
        planned.append((kind, KINDS[kind].draw(dice, at_ms)))
        at_ms += dice.randrange(*pace.gap_ms)
    return planned


class FaultTarget(Protocol):
    """What `inject` needs from a zkstore or Apache server."""

    def send(self, number: Signals) -> None:
        """Send a signal to the process."""

    def wait(self) -> None:
        """Wait until the process has exited."""

    def start(self) -> None:
        """Restart the server."""


async def inject(target: FaultTarget, kind: str, for_s: float) -> None:
    """Inject a fault that a signal can cause, and resume or restart the server after `for_s`."""
    number = KINDS[kind].by_signal
    assert number is not None, f"no signal does {kind}"
    target.send(number)
    if number == SIGSTOP:
        await trio.sleep(for_s)
        target.send(SIGCONT)
    else:
        await trio.to_thread.run_sync(target.wait)
        await trio.sleep(for_s)
        target.start()
