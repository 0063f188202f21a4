"""One torture run: rounds of faults, after each of which every actor must make progress, and then the checks."""

from __future__ import annotations

import json
import signal
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Final

import trio

from tools.crash.torture import worker
from tools.crash.torture.actor import stop_file
from tools.crash.torture.evidence import Evidence, Journal, JournalEntry, LoggedChange, Violation
from tools.crash.torture.fault_injection import FAULTS, FaultContext, Worker, ephemerals_below, operator
from tools.crash.torture.proxy import RandomProxy
from tools.crash.torture.registry import RECIPES, recipe_at
from tools.crash.torture.servers import logged_changes, namespaces_of, start_servers
from tools.crash.torture.worker import STYLES, WorkerConfig, clock_file
from tools.harness.command_line import Reporter
from tools.harness.servers import clock
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest
from tools.harness.servers.fork_server import ForkServer
from tools.harness.servers.process import ServerProcess
from tools.harness.servers.under_test import ServerUnderTest
from zkstore.testing.relay import REPLIES, REQUESTS

_PRELOADED: Final = ("tools.crash.torture.registry", "zkstore.client.client", "asyncio", "trio")
_SILENCE_S_MAX: Final = 30
"""How long an actor may write no journal entry after all faults have ended."""

_TRYING_S_MAX: Final = 150
"""How long an actor's turns may keep failing. On a very busy machine, short sessions expire without any fault."""

_POLL_S: Final = 0.1
_FAULTS_A_ROUND: Final = 4
_LASTS_TIMEOUTS: Final = (0.2, 0.6, 0.9, 1.1, 1.4, 1.7, 2.0)


@dataclass(frozen=True)
class TortureCase:
    """The parameters of a run. It ends after the round in which `turns` turns are completed or `for_s` has passed.

    Attributes:
        styles: the workers' concurrency styles, assigned in rotation.
        copies: the number of places at which each recipe runs.
        turns_a_round: the minimum number of turns between two rounds of faults.
    """

    program: ServerUnderTest
    seed: int = 0
    servers: int = 3
    workers: int = 6
    styles: Sequence[str] = STYLES
    recipes: Sequence[str] = tuple(RECIPES)
    copies: int = 2
    faults: Sequence[str] = tuple(FAULTS)
    turns: int = 1_000
    turns_a_round: int = 200
    for_s: float = 3_600
    timeout_ms: int = 1_500

    @property
    def places(self) -> list[str]:
        """The znodes at which the recipes run."""
        return [f"/{recipe}-{copy}" for recipe in self.recipes for copy in range(self.copies)]


@dataclass
class TortureOutcome:
    """The result of a run.

    Attributes:
        injected: the faults that took effect, by kind.
        failures: the errors that ended turns, by class.
        left_out: the kinds of faults that are unavailable here.
    """

    injected: Counter[str] = field(default_factory=Counter)
    stats: Counter[str] = field(default_factory=Counter)
    failures: Counter[str] = field(default_factory=Counter)
    violations: list[Violation] = field(default_factory=list)
    left_out: list[str] = field(default_factory=list)

    @property
    def problems(self) -> list[str]:
        """The violations, as lines."""
        return [f"{kind}: {text}" for kind, text in self.violations]


def run(case: TortureCase, home: Path, tell: Reporter) -> TortureOutcome:
    """Run a case with all its files in `home`. Raise an error if the servers do not serve."""
    with ExitStack() as stack:
        cluster = start_servers(case.program, case.servers, case.timeout_ms, home, stack)
        fork_server = stack.enter_context(closing(ForkServer(preloaded=_PRELOADED)))
        journal = stack.enter_context(closing(Journal(home / "journal")))
        torture = _Torture(case, home, cluster, fork_server, journal, tell)
        try:
            trio.run(torture.play)
        except BaseExceptionGroup as group:
            raise group.exceptions[0] from None
    _check(case.places, journal.notes, logged_changes(cluster), torture.outcome)
    return torture.outcome


def _check(
    places: Sequence[str], notes: Sequence[JournalEntry], changes: Sequence[LoggedChange], outcome: TortureOutcome
) -> None:
    for place in places:
        below = [change for change in changes if f"{change.path}/".startswith(f"{place}/")]
        evidence = Evidence(place, [note for note in notes if note.place == place], below)
        recipe = recipe_at(place)
        crashes = [Violation("unexpected error", note.facts["traceback"]) for note in evidence.noted("crashed")]
        outcome.violations += [
            Violation(kind, f"{place}: {text}") for kind, text in (*recipe.check(evidence), *crashes)
        ]
        outcome.stats.update(recipe.stats(evidence))
        outcome.failures.update(note.facts["error"] for note in evidence.noted("failed"))


class _Torture:
    def __init__(
        self,
        case: TortureCase,
        home: Path,
        cluster: EnsembleUnderTest,
        fork_server: ForkServer,
        journal: Journal,
        tell: Reporter,
    ) -> None:
        self._case, self._home, self._cluster, self._journal, self._tell = case, home, cluster, journal, tell
        self._random = Random(f"torture {case.seed}")
        self.outcome = TortureOutcome()
        self.outcome.left_out = [
            kind for kind in case.faults if FAULTS[kind].needs_namespaces and not namespaces_of(cluster)
        ]
        self._kinds = self._shuffled([kind for kind in case.faults if kind not in self.outcome.left_out])
        seats: dict[int, dict[str, int]] = defaultdict(dict)
        numbers = cycle(range(case.workers))
        for place in case.places:
            for seat in range(min(recipe_at(place).seats, case.workers)):
                seats[next(numbers)][place] = seat
        self._actors = {(place, number) for number, places in seats.items() for place in places}
        self._workers = [self._make_worker(number, places, fork_server) for number, places in seats.items()]
        self._last_s: dict[tuple[str, str, int], float] = {}
        self._heard_s: dict[tuple[str, int], float] = {}

    def _make_worker(self, number: int, seats: dict[str, int], fork_server: ForkServer) -> Worker:
        case = self._case
        proxy = RandomProxy(
            [server.address for server in self._cluster.servers.values()], Random(f"{case.seed} {number}")
        )
        style = case.styles[number % len(case.styles)]
        config = WorkerConfig(number, style, proxy.address, case.timeout_ms, seats, str(self._home), case.seed)
        clock.write(clock_file(self._home, number), 0)
        log_path = self._home / f"worker-{number}.log"
        process = ServerProcess([json.dumps(config)], log_path, program=worker.__name__, fork_server=fork_server)
        return Worker(number, process, proxy)

    def _shuffled(self, kinds: list[str]) -> Iterator[str]:
        """Yield every kind once before repeating any, so that a short run covers them all."""
        while kinds:
            yield from self._random.sample(kinds, len(kinds))

    async def play(self) -> None:
        stats = self.outcome.stats
        with ExitStack() as proxies:
            for one in self._workers:
                proxies.enter_context(one.proxy)
            await trio.to_thread.run_sync(self._cluster.wait_until_serving)
            async with operator(self._cluster) as client:
                for place in self._case.places:
                    await client.create(place)
            for one in self._workers:
                one.process.start()
            end_s = time.monotonic() + self._case.for_s
            is_healthy = await self._calm(0)
            while is_healthy:
                goal = stats["turns completed"] + self._case.turns_a_round
                await self._inject_faults()
                is_healthy = await self._calm(goal)
                stats["rounds"] += 1
                self._tell(f"round {stats['rounds']}: {stats['turns completed']} turns completed")
                if stats["turns completed"] >= self._case.turns or time.monotonic() > end_s:
                    break
            if is_healthy:
                await self._rest()
        for one in self._workers:
            stats["replies dropped"] += one.proxy.disrupted[REPLIES]
            stats["requests forwarded late"] += one.proxy.disrupted[REQUESTS]
            if one.process.tracebacks() or not one.process.is_running:
                said = "".join(one.process.tracebacks()) or one.process.log_tail()
                self.outcome.violations.append(Violation("worker failed", f"worker {one.number}: {said}"))

    async def _inject_faults(self) -> None:
        """Inject a few overlapping faults, each into a different worker. Some workers are spared, so that they can take
        over.
        """
        random, timeout_s = self._random, self._case.timeout_ms / 1000
        breakable = [place for place in self._case.places if recipe_at(place).may_be_broken]
        at_servers = trio.Lock()

        async def inject(kind: str, after_s: float, context: FaultContext) -> None:
            await trio.sleep(after_s)
            async with at_servers if FAULTS[kind].hits_servers else trio.Lock():
                self._journal.write("", context.worker.number, "", "fault", {"kind": kind, "for_s": context.for_s})
                took_effect = await FAULTS[kind].do(context)
            self.outcome.injected[kind] += took_effect

        victims = random.sample(self._workers, min(_FAULTS_A_ROUND, max(1, 2 * len(self._workers) // 3)))
        async with trio.open_nursery() as faults:
            for victim, kind in zip(victims, self._kinds, strict=False):
                for_s = timeout_s * random.choice(_LASTS_TIMEOUTS)
                context = FaultContext(self._cluster, victim, for_s, Random(random.random()), self._home, breakable)
                faults.start_soon(inject, kind, random.uniform(0, timeout_s / 3), context)

    async def _calm(self, turns: int) -> bool:
        """Wait until every actor has completed a turn and the total reaches `turns`. Return False if one is stuck."""
        await trio.to_thread.run_sync(self._cluster.wait_until_serving)
        return await self._wait_for_all("completed", time.monotonic(), turns)

    async def _wait_for_all(self, what: str, since_s: float, turns: int = 0) -> bool:
        while True:
            for one in self._workers:
                one.process.send(signal.SIGCONT)  # It may have paused itself just after its fault ended.
            for note in self._journal.follow():
                self._last_s[note.what, note.place, note.worker] = self._heard_s[note.place, note.worker] = note.time_s
                self.outcome.stats["turns completed"] += note.what == "completed"
            behind = sorted(actor for actor in self._actors if self._last_s.get((what, *actor), 0) < since_s)
            if not behind and self.outcome.stats["turns completed"] >= turns:
                return True
            now_s = time.monotonic()
            silent = [actor for actor in behind if now_s > max(since_s, self._heard_s.get(actor, 0)) + _SILENCE_S_MAX]
            if silent or (behind and now_s > since_s + _TRYING_S_MAX):
                await self._report("stuck" if silent else "no turn succeeds", silent or behind, now_s - since_s)
                return False
            if not behind and now_s > since_s + _SILENCE_S_MAX:
                since_s = now_s  # Every actor must keep making progress until there are enough turns.
            await trio.sleep(_POLL_S)

    async def _report(self, kind: str, actors: Sequence[tuple[str, int]], for_s: float) -> None:
        async with operator(self._cluster) as client:
            for place in sorted({place for place, _ in actors}):
                workers = [number for at, number in actors if at == place]
                standing = await ephemerals_below(client, place)
                text = f"{place}: workers {workers} made no progress in {for_s:.0f} s after healing; znodes: {standing}"
                self.outcome.violations.append(Violation(kind, text))

    async def _rest(self) -> None:
        """Stop the actors but keep their sessions, and report leftover ephemerals, which would block other clients."""
        since_s = time.monotonic()
        stop_file(self._home).touch()
        if not await self._wait_for_all("rested", since_s):
            return
        give_up_s = time.monotonic() + _SILENCE_S_MAX
        async with operator(self._cluster) as client:
            while left := [path for place in self._case.places for path in await ephemerals_below(client, place)]:
                if time.monotonic() > give_up_s:
                    self.outcome.violations += [Violation("znode left behind", path) for path in left]
                    break
                await trio.sleep(_POLL_S)
        self._journal.follow()
