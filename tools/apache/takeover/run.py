"""One round of the takeover test: three Apache servers, three zkstore servers, clients on all six, and a takeover.

If a fault leaves Apache's ensemble serving and complete, a second attempt without a fault must succeed.
"""

import signal
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from random import Random
from typing import Final

import trio

from tools.harness.load import Address
from tools.harness.real_runs import faults, tree_comparison
from tools.harness.real_runs.loads import (
    COUNTER,
    PRESENT,
    WRITTEN,
    AcknowledgedWrites,
    ClientLoad,
    LoadClient,
    WatchingClient,
    hosts,
    prepare,
)
from tools.harness.real_runs.tree_comparison import SeenZnode
from tools.harness.servers import apache_ensemble
from tools.harness.servers.ensemble_under_test import (
    SERVERS,
    EnsembleMember,
    EnsembleUnderTest,
    accepts_write,
    srvr_line,
)
from tools.harness.servers.fork_server import ForkServer
from tools.harness.servers.process import ENDS_WITH_PARENT, POLL_INTERVAL_S, ServerProcess
from tools.harness.servers.under_test import ServerUnderTest, ServerUnderTestError
from zkstore.server.takeover.coordinator import Step

_TIMES: Final = {"tickTime": str(apache_ensemble.TICK_MS), "initLimit": "40", "syncLimit": "20"}
"""As in most ensembles, a leader waits 10 s for silent followers. A takeover may use only a part of that time."""

_BEGINS: Final = Step.PREPARING.value
_CALLED_OFF: Final = Step.CALLED_OFF.value
"""Steps, as the command prints them."""

_FOLLOW_S_MAX: Final = 120.0
_SERVE: Final = [sys.executable, "-m", "zkstore", "serve"]

OUTAGE_S_MAX: Final = 10.0
"""The longest acceptable time without service, whatever the fault."""

_BEFORE_S: Final = 1.0
_AFTER_S: Final = 1.0
_TIMEOUT_S: Final = 60.0
_ATTEMPTS_MAX: Final = 4
_TRY_AGAIN: Final = ("too long", "in progress")
"""Phrases that the command prints when it timed out, or when the new servers still wait for a killed command."""

_SHOWN_MAX: Final = 5
"""The most problems of one kind that are reported."""

_PAUSES_S: Final = (0.3, 1.0, 3.0)
_FAULTS: Final = {
    "the command is killed": ("command", "kill"),
    "a new server is killed": ("new", "kill"),
    "a new server is paused": ("new", "pause"),
    "the old leader is killed": ("leader", None),
    "an old voter is killed": ("voter", None),
    "the old leader is killed and starts again": ("leader", "kill"),
    "an old voter is killed and starts again": ("voter", "kill"),
}
"""Each fault's target, and its kind from `faults.KINDS`. With None, an old server is killed and stays down."""


def new_ensemble(home: Path, old: EnsembleUnderTest) -> EnsembleUnderTest:
    """Return an ensemble of three zkstore servers that follow the `old` ones, with their data below `home`."""
    settings = {
        **_TIMES,
        "maxSessionTimeout": "60000",
        "admin.enableServer": "false",
        "zkstore.observe": hosts(old.quorum_addresses),
    }
    return EnsembleUnderTest(ServerUnderTest("zkstore", [*ENDS_WITH_PARENT, *_SERVE], settings), home)


def modes(servers: EnsembleUnderTest) -> list[str | None]:
    """Return each server's mode as `srvr` reports it, or None for a server that does not serve."""
    return [srvr_line(address, "Mode") for address in servers.addresses]


async def wait_until_serving(new: EnsembleUnderTest) -> None:
    """Wait until all of these servers serve clients. Raise an error on timeout."""
    with trio.move_on_after(_FOLLOW_S_MAX):
        while None in await trio.to_thread.run_sync(modes, new):
            await trio.sleep(POLL_INTERVAL_S)
        return
    raise ServerUnderTestError(f"the new servers do not serve after {_FOLLOW_S_MAX:.0f} s")


class TakeoverCommand(ServerProcess):
    """A `zkstore takeover start` process, which finds the old servers through pid files."""

    def __init__(self, home: Path, old: EnsembleUnderTest, new: EnsembleUnderTest, fork_server: ForkServer) -> None:
        self._old = old
        self._pids = pids = home / "pids"
        pids.mkdir(exist_ok=True)
        for number in range(SERVERS):
            self.note_pid(number)
        arguments = ["takeover", "start", hosts(new.addresses), "--run", "sh -c", "--pid-file", f"{pids}/{{id}}"]
        super().__init__(arguments, home / "takeover.log", fork_server=fork_server)

    def note_pid(self, number: int) -> None:
        """Write the pid file of one old server."""
        (self._pids / f"{number + 1}").write_text(f"{self._old.pid(number)}\n")

    @property
    def is_called_off(self) -> bool:
        """Whether the command has called the takeover off, or failed before starting it."""
        said = self.log().decode()
        return self.exit_code == 1 and (_CALLED_OFF in said or _BEGINS not in said)


class TakeoverFault:
    """Injects one seeded fault at a seeded time during a takeover. All new servers are running again afterwards.

    Attributes:
        what: the fault and its time, for the report.
        ended: the old server that stays down, if any.
    """

    def __init__(self, random: Random, old: EnsembleUnderTest, new: EnsembleUnderTest, usual_s: float) -> None:
        """`usual_s` is the duration of a takeover without a fault."""
        self._random, self._old, self._new = random, old, new
        self._name = random.choice(list(_FAULTS))
        self._after_s = random.uniform(0, 1.1 * usual_s)
        self.what = f"{self._name} after {self._after_s:.2f} s"
        self.ended: EnsembleMember | None = None
        self._leader = old.leader() or 0

    async def inject(self, command: TakeoverCommand) -> None:
        """Wait until the chosen time, and inject the fault."""
        await trio.sleep(self._after_s)
        (target, kind), for_s = _FAULTS[self._name], self._random.choice(_PAUSES_S)
        number = (self._leader + (self._random.randrange(1, SERVERS) if target == "voter" else 0)) % SERVERS
        if target == "command":
            command.send(signal.SIGKILL)
        elif kind is None:
            self.ended = self._old.member(number)
            self.ended.send(signal.SIGKILL)
        elif target == "new":
            await faults.inject(self._new.member(self._random.randrange(SERVERS)), kind, for_s)
        else:  # Restart it, as a service manager that knows nothing of the takeover would.
            await faults.inject(self._old.member(number), kind, for_s)
            command.note_pid(number)

    async def revive(self) -> None:
        """Restart the old server that is down, as a service manager would after a takeover is called off."""
        if self.ended is not None:
            server, self.ended = self.ended, None
            await trio.to_thread.run_sync(server.wait)
            server.start()


@dataclass
class Attempt:
    """One run of the takeover command.

    Attributes:
        fault: the injected fault, or "" for none.
        has_taken_over: whether zkstore serves afterwards. Otherwise Apache does.
        standstill_s: the longest time in which no client's write was acknowledged.
        reconnections: how often each client reconnected.
        took_s: how long the command ran after its checks.
    """

    fault: str = ""
    has_taken_over: bool = False
    standstill_s: float = 0.0
    reconnections: list[int] = field(default_factory=list)
    took_s: float = 0.0


@dataclass
class TakeoverRound:
    """The result of a round, with one message per problem."""

    attempts: list[Attempt] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    answers: int = 0


@dataclass
class _RoundContext:
    """The servers and clients of a round."""

    home: Path
    old: EnsembleUnderTest
    new: EnsembleUnderTest
    fork_server: ForkServer
    load: ClientLoad

    def connections(self) -> list[int]:
        """Return how many connections each client has had."""
        return [client.client.connections if client.client else 0 for client in self.load.clients]


async def run_round(
    home: Path, random: Random, command: str | None, usual_s: float | None, fork_server: ForkServer
) -> TakeoverRound:
    """Run one round with all files below `home`. If `usual_s`, a takeover's usual duration, is given, inject a fault.

    Raise an error if the servers do not come up.
    """
    outcome = TakeoverRound()
    with ExitStack() as stack:
        old = stack.enter_context(apache_ensemble.ensemble(home / "old", command, _TIMES))
        await trio.to_thread.run_sync(old.wait_until_serving)
        await prepare(old.addresses)
        new = stack.enter_context(new_ensemble(home / "new", old))
        await wait_until_serving(new)
        context = _RoundContext(home, old, new, fork_server, ClientLoad([*old.addresses, *new.addresses]))
        async with trio.open_nursery() as tasks:
            await context.load.start(tasks, random, writes=3, counter=2, lock=3, watch=1)
            await trio.sleep(_BEFORE_S)
            fault = None if usual_s is None else TakeoverFault(random, old, new, usual_s)
            outcome.attempts.append(await _attempt(context, fault))
            if fault is None or fault.ended is None:
                outcome.problems += await _retry(context, outcome.attempts)
            for attempt in outcome.attempts:
                if attempt.standstill_s > OUTAGE_S_MAX:
                    outcome.problems.append(f"no write was acknowledged for {attempt.standstill_s:.1f} s")
            outcome.problems += await _check(context, outcome.attempts[-1])
            outcome.answers = len(context.load.record.acknowledged_s)
            tasks.cancel_scope.cancel()
    return outcome


async def _retry(context: _RoundContext, attempts: list[Attempt]) -> list[str]:
    """Retry until zkstore has taken over, and return any problems. A busy machine can make an attempt time out."""
    while not attempts[-1].has_taken_over:
        said = (context.home / "takeover.log").read_text()[-500:].strip()
        if not attempts[-1].fault and (
            not any(words in said for words in _TRY_AGAIN) or len(attempts) == _ATTEMPTS_MAX
        ):
            return [f"the takeover failed without a fault; the command printed: {said}"]
        await trio.to_thread.run_sync(context.old.wait_until_serving)
        await wait_until_serving(context.new)
        attempts.append(await _attempt(context, None))
    return []


async def _attempt(context: _RoundContext, fault: TakeoverFault | None) -> Attempt:
    """Run the takeover command, and wait until writes are acknowledged again."""
    before, began_s = context.connections(), trio.current_time()
    attempt = Attempt("" if fault is None else fault.what)
    command = TakeoverCommand(context.home, context.old, context.new, context.fork_server)
    command.start()
    with trio.move_on_after(_TIMEOUT_S):
        # The checks take longer than the takeover, so most faults would miss it if their time counted.
        while command.is_running and _BEGINS.encode() not in command.log():
            await trio.sleep(POLL_INTERVAL_S)
        checked_s = trio.current_time()
        async with trio.open_nursery() as both:
            if fault is not None:
                both.start_soon(fault.inject, command)
            while command.is_running:
                await trio.sleep(POLL_INTERVAL_S)
            attempt.took_s = trio.current_time() - checked_s
        if fault is not None and command.is_called_off:
            await fault.revive()
        since_s = trio.current_time()
        while not context.load.record.acknowledged_s or context.load.record.acknowledged_s[-1] < since_s + _AFTER_S:
            await trio.sleep(0.01)
    attempt.has_taken_over = "leader" in await trio.to_thread.run_sync(modes, context.new)
    attempt.standstill_s = context.load.record.longest_gap_s(began_s, trio.current_time())
    attempt.reconnections = [after - earlier for after, earlier in zip(context.connections(), before, strict=True)]
    return attempt


async def _check(context: _RoundContext, last: Attempt) -> list[str]:
    """Run the final checks, and return the problems."""
    problems = []
    with trio.move_on_after(_TIMEOUT_S) as resting:
        async with trio.open_nursery() as tasks:
            for client in context.load.clients:
                tasks.start_soon(client.rest)
    if resting.cancelled_caught:
        problems.append(f"some clients got no reply for {_TIMEOUT_S:.0f} s")
    if last.has_taken_over:
        problems += await _check_old_servers(context.old)
    serving = [context.new] if last.has_taken_over else [context.old, context.new]
    with trio.move_on_after(_TIMEOUT_S) as reading:
        seen = await tree_comparison.read_stable_trees(await _serving_addresses(serving))
        problems += violations(context.load.record, seen)
        problems += await _check_watchers(context.load.clients, seen[0][COUNTER].stat.version)
    if reading.cancelled_caught:
        problems.append(f"the serving servers are not in sync after {_TIMEOUT_S:.0f} s")
    return problems


async def _check_old_servers(old: EnsembleUnderTest) -> list[str]:
    """Check that Apache's servers accept no writes after zkstore has taken over."""
    takes = [await trio.to_thread.run_sync(accepts_write, address) for address in old.addresses]
    return ["zkstore has taken over, but Apache's servers still accept writes"] if any(takes) else []


async def _serving_addresses(ensembles: Sequence[EnsembleUnderTest]) -> list[Address]:
    """Return the addresses of the servers that serve, after waiting for the new servers to come back."""
    await wait_until_serving(ensembles[-1])
    found: list[Address] = []
    for ensemble in ensembles:
        found += [
            address
            for address, mode in zip(ensemble.addresses, await trio.to_thread.run_sync(modes, ensemble), strict=True)
            if mode is not None
        ]
    return found


async def _check_watchers(clients: Sequence[LoadClient], version: int) -> list[str]:
    """Check that every watching client is notified of the last change."""
    watching = [client for client in clients if isinstance(client, WatchingClient)]
    give_up_s = time.monotonic() + OUTAGE_S_MAX
    while any(client.seen != version for client in watching) and time.monotonic() < give_up_s:
        await trio.sleep(0.01)
    return [f"{each.name} has seen change {each.seen} of {version}" for each in watching if each.seen != version]


def violations(record: AcknowledgedWrites, seen: Sequence[Mapping[str, SeenZnode]]) -> list[str]:
    """Return one message per violated guarantee. `seen` holds the tree of each serving server."""
    first, *others = seen
    found = [*islice(record.problems, _SHOWN_MAX), *record.overlapping_holds()]
    for judge in (_written, _ephemerals, _counted):
        found += islice(judge(record, first), _SHOWN_MAX)
    for other in others:
        found += islice(tree_comparison.differences(first, other), _SHOWN_MAX)
    return found


def _written(record: AcknowledgedWrites, tree: Mapping[str, SeenZnode]) -> Iterator[str]:
    for path, values in record.possible_values.items():
        found = tree[path].data if path in tree else None
        if found not in values:
            yield f"{path} is {_shown(found)}, but its acknowledged value is {' or '.join(map(_shown, values))}"
    yield from (
        f"{path} was not written by any client" for path in _below(WRITTEN, tree) if path not in record.possible_values
    )


def _shown(value: bytes | None) -> str:
    return "missing" if value is None else value.hex()


def _ephemerals(record: AcknowledgedWrites, tree: Mapping[str, SeenZnode]) -> Iterator[str]:
    for path, session_id in record.ephemerals.items():
        if path not in tree:
            yield f"the ephemeral {path} is lost, but its session {session_id:#x} is alive"
        elif tree[path].stat.ephemeral_owner != session_id:
            yield f"the ephemeral {path} belongs to session {tree[path].stat.ephemeral_owner:#x}, not {session_id:#x}"
    yield from (
        f"{path} is an ephemeral that no client created"
        for path in _below(PRESENT, tree)
        if path not in record.ephemerals
    )


def _counted(record: AcknowledgedWrites, tree: Mapping[str, SeenZnode]) -> Iterator[str]:
    data, version, told = tree[COUNTER].data, tree[COUNTER].stat.version, max(record.counts, default=0)
    if version < told:
        yield f"the counter is at {version}, and {record.counts[told]} was told that it is at {told}"
    if data != b"%d" % version:
        yield f"the counter is {data!r} after {version} changes"


def _below(parent: str, tree: Mapping[str, SeenZnode]) -> Iterator[str]:
    return (path for path in tree if path.startswith(f"{parent}/"))
