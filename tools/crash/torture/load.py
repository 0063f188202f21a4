"""The load `recipes`: rounds of faults, after each of which every actor must make progress, and then the checks."""

import argparse
import json
import signal
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Final

import trio

from tools.crash.nemesis.case import NemesisCase
from tools.crash.nemesis.runner import Runner
from tools.crash.nemesis.sandbox import Sandbox
from tools.crash.torture import worker
from tools.crash.torture.actor import stop_file
from tools.crash.torture.client_faults import CLIENT_FAULTS, Worker, WorkerFault, ephemerals_below, operator
from tools.crash.torture.evidence import Evidence, Journal, ServerLog, Violation
from tools.crash.torture.proxy import RandomProxy
from tools.crash.torture.registry import RECIPES, recipe_at
from tools.crash.torture.worker import KAZOO, STYLES, WorkerConfig, clock_file
from tools.harness.command_line import Reporter, subset_parser
from tools.harness.load import positive
from tools.harness.real_runs.faults import CLIENT_KINDS, KINDS, ClientFault, Fault, FaultDice, FaultPace
from tools.harness.servers import apache_ensemble, clock, under_test
from tools.harness.servers.fork_server import ForkServer
from tools.harness.servers.process import ServerProcess
from zkstore.errors import ConfigError
from zkstore.testing.relay import REPLIES, REQUESTS

_PRELOADED: Final = ("tools.crash.torture.registry", "zkstore.client.client", "asyncio", "trio")
_SILENCE_S_MAX: Final = 30
"""How long an actor may write no journal entry after all faults have ended."""

_TRYING_S_MAX: Final = 150
"""How long an actor's turns may keep failing. On a very busy machine, short sessions expire without any fault."""

_POLL_S: Final = 0.1
_FAULTS_A_ROUND: Final = 4
_LASTS_TIMEOUTS: Final = (0.2, 2.0)
_TICKS_A_TIMEOUT: Final = 10
_SETTINGS: Final = {
    "initLimit": "100",
    # A partitioned follower must keep serving for longer than the session timeout, or no client would be misled.
    "syncLimit": str(2 * _TICKS_A_TIMEOUT),
    "snapCount": "10000000",
}
_WHOLE_LOG: Final = {"snapshotSizeFactor": "1000000", "commitLogCount": "20000"}
"""With these settings, Apache's leader sends a follower the txns that it missed instead of a snapshot."""

OFFERED: Final = (*CLIENT_KINDS, "kill", "pause", "partition")
USUAL: Final = NemesisCase(
    0, for_ms=3_600_000, clients=6, timeouts_ms=(1_500,), load="recipes", recipes=tuple(RECIPES), styles=STYLES
)
"""A run ends after the round in which its turns are completed or its time is up."""


def add_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags of this load."""
    add = parser.add_argument
    add("--turns", type=positive, metavar="N", help=f"end a run after this many turns (default {USUAL.turns})")
    add("--turns-a-round", type=positive, metavar="N", help=f"turns between faults (default {USUAL.turns_a_round})")
    add("--recipes", type=subset_parser(RECIPES), metavar="A,...", help=f"{', '.join(RECIPES)} (default all)")
    add("--copies", type=positive, metavar="N", help=f"instances of each recipe (default {USUAL.copies})")
    styles = f"{', '.join(STYLES)} (default all); or {KAZOO}, whose lock is expected to fail, with --recipes lock"
    add("--styles", type=subset_parser((*STYLES, KAZOO)), metavar="A,...", help=styles)
    timeout = f"session timeout (default {USUAL.timeouts_ms[0]})"
    add("--timeout-ms", dest="timeouts_ms", type=lambda text: (positive(text),), metavar="MS", help=timeout)
    add("--apache", action="store_true", help="use Apache's servers")
    apache_ensemble.add_version_command(parser)


class RecipesLoad:
    """Worker processes, which are the case's clients, each behind a proxy of its own."""

    def __init__(self, case: NemesisCase, home: Path, stack: ExitStack, tell: Reporter) -> None:
        self._case, self._home, self._tell = case, home, tell
        self._timeout_ms = case.timeouts_ms[0]
        self._is_apache = bool(case.apache or case.version_command)
        program = apache_ensemble.server_program(case.version_command) if self._is_apache else under_test.zkstore()
        if program is None:
            raise ConfigError("Apache ZooKeeper is not installed; Debian's package zookeeper has it")
        if KAZOO in case.styles and case.recipes != ("lock",):
            raise ConfigError("the style kazoo has only a lock; add --recipes lock")
        tick_ms = self._timeout_ms // _TICKS_A_TIMEOUT
        settings = {**_SETTINGS, **(_WHOLE_LOG if self._is_apache else {}), "tickTime": str(tick_ms)}
        sandbox = Sandbox(case, range(1, case.servers + 1), home, stack, OFFERED)
        self.runner = Runner.of_program(program, settings, case, sandbox, home, tell)
        self._ensemble, self._outcome = self.runner.ensemble, self.runner.outcome
        fork_server = stack.enter_context(closing(ForkServer(preloaded=_PRELOADED)))
        self._journal = stack.enter_context(closing(Journal(home / "journal")))
        shortest_ms, longest_ms = (round(self._timeout_ms * each) for each in _LASTS_TIMEOUTS)
        pace = FaultPace(lasts_ms=(shortest_ms, longest_ms), down_ms=(shortest_ms // 4, longest_ms // 4))
        self._dice = FaultDice(case.seed, case.servers, pace)
        self._kinds = self._shuffled(sandbox.kinds)
        self._places = [f"/{recipe}-{copy}" for recipe in case.recipes for copy in range(case.copies)]
        seats: dict[int, dict[str, int]] = defaultdict(dict)
        numbers = cycle(range(case.clients))
        for place in self._places:
            for seat in range(min(recipe_at(place).seats, case.clients)):
                seats[next(numbers)][place] = seat
        self._actors = {(place, number) for number, places in seats.items() for place in places}
        self._workers = [self._make_worker(number, places, fork_server) for number, places in seats.items()]
        self._last_s: dict[tuple[str, str, int], float] = {}
        self._heard_s: dict[tuple[str, int], float] = {}

    def _make_worker(self, number: int, seats: dict[str, int], fork_server: ForkServer) -> Worker:
        case = self._case
        proxy = RandomProxy(
            [server.address for server in self._ensemble.servers.values()], Random(f"{case.seed} {number}")
        )
        style = case.styles[number % len(case.styles)]
        config = WorkerConfig(number, style, proxy.address, self._timeout_ms, seats, str(self._home), case.seed)
        clock.write(clock_file(self._home, number), 0)
        log_path = self._home / f"worker-{number}.log"
        process = ServerProcess([json.dumps(config)], log_path, program=worker.__name__, fork_server=fork_server)
        return Worker(number, process, proxy)

    def _shuffled(self, kinds: Sequence[str]) -> Iterator[str]:
        """Yield every kind once before repeating any, so that a short run covers them all."""
        while kinds:
            yield from self._dice.sample(kinds, len(kinds))

    def work(self) -> None:
        """Run rounds of faults, and then let the actors rest."""
        try:
            trio.run(self._play)
        except BaseExceptionGroup as group:
            raise group.exceptions[0] from None
        finally:
            for one in self._workers:
                one.process.kill()

    def check(self) -> None:
        """Check each place's journal entries against the longest log that has no gap."""
        logs = [ServerLog() for _ in self._ensemble.servers]
        for log, server in zip(logs, self._ensemble.servers.values(), strict=True):
            (log.read_apache if self._is_apache else log.read_zkstore)(server.directory)
        changes = max((log.changes for log in logs if not log.has_gap), key=len, default=None)
        if changes is None:
            self._outcome.is_judged = False
            return
        for place in self._places:
            below = [change for change in changes if f"{change.path}/".startswith(f"{place}/")]
            evidence = Evidence(place, [note for note in self._journal.notes if note.place == place], below)
            recipe = recipe_at(place)
            crashes = [Violation("unexpected error", note.facts["traceback"]) for note in evidence.noted("crashed")]
            self._outcome.findings += [f"{kind}: {place}: {text}" for kind, text in (*recipe.check(evidence), *crashes)]
            self._outcome.stats.update(recipe.stats(evidence))
            self._outcome.stats.update(f"turns ended by {note.facts['error']}" for note in evidence.noted("failed"))

    async def _play(self) -> None:
        stats = self._outcome.stats
        with ExitStack() as proxies:
            for one in self._workers:
                proxies.enter_context(one.proxy)
            async with operator(self._ensemble) as client:
                for place in self._places:
                    await client.create(place)
            for one in self._workers:
                one.process.start()
            end_s = time.monotonic() + self._case.for_ms / 1000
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
                self._outcome.findings.append(f"worker {one.number} failed: {said}")

    async def _inject_faults(self) -> None:
        """Inject a few overlapping faults, each into a different worker. Some workers are spared, so that they can take
        over.
        """
        dice, at_servers = self._dice, trio.Lock()

        async def inject(fault: Fault, victim: Worker) -> None:
            await trio.sleep(fault.at_ms / 1000)
            self._journal.write("", victim.number, "", "fault", {"fault": str(fault)})
            if isinstance(fault, ClientFault):
                await self._hit_worker(fault, victim)
            else:
                async with at_servers:
                    await self.runner.inject(fault)

        victims = dice.sample(self._workers, min(_FAULTS_A_ROUND, max(1, 2 * len(self._workers) // 3)))
        async with trio.open_nursery() as faults:
            for victim, kind in zip(victims, self._kinds, strict=False):
                self._outcome.drawn.add(kind)
                faults.start_soon(inject, KINDS[kind].draw(dice, dice.randrange(self._timeout_ms // 3)), victim)

    async def _hit_worker(self, fault: ClientFault, victim: Worker) -> None:
        breakable = [place for place in self._places if recipe_at(place).may_be_broken]
        aimed = WorkerFault(self._ensemble, victim, fault.for_ms / 1000, Random(fault.seed), self._home, breakable)
        self._tell(f"{fault} (worker {victim.number})")
        if await CLIENT_FAULTS[fault.kind](aimed):
            self.runner.injector.counts[fault.kind] += 1

    async def _calm(self, turns: int) -> bool:
        """Wait until every actor has completed a turn and the total reaches `turns`. Return False if one is stuck."""
        await trio.to_thread.run_sync(self.runner.wait_until_serving)
        return await self._wait_for_all("completed", time.monotonic(), turns)

    async def _wait_for_all(self, what: str, since_s: float, turns: int = 0) -> bool:
        while True:
            for one in self._workers:
                one.process.send(signal.SIGCONT)  # It may have paused itself just after its fault ended.
            for note in self._journal.follow():
                self._last_s[note.what, note.place, note.worker] = self._heard_s[note.place, note.worker] = note.time_s
                self._outcome.stats["turns completed"] += note.what == "completed"
            behind = sorted(actor for actor in self._actors if self._last_s.get((what, *actor), 0) < since_s)
            if not behind and self._outcome.stats["turns completed"] >= turns:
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
        async with operator(self._ensemble) as client:
            for place in sorted({place for place, _ in actors}):
                workers = [number for at, number in actors if at == place]
                standing = await ephemerals_below(client, place)
                text = f"{place}: workers {workers} made no progress in {for_s:.0f} s after healing; znodes: {standing}"
                self._outcome.findings.append(f"{kind}: {text}")

    async def _rest(self) -> None:
        """Stop the actors but keep their sessions, and report leftover ephemerals, which would block other clients."""
        since_s = time.monotonic()
        stop_file(self._home).touch()
        if not await self._wait_for_all("rested", since_s):
            return
        give_up_s = time.monotonic() + _SILENCE_S_MAX
        async with operator(self._ensemble) as client:
            while left := [path for place in self._places for path in await ephemerals_below(client, place)]:
                if time.monotonic() > give_up_s:
                    self._outcome.findings += [f"znode left behind: {path}" for path in left]
                    break
                await trio.sleep(_POLL_S)
        self._journal.follow()
