"""One run: an Apache ensemble under load and faults, its observer, and their comparison between rounds."""

import signal
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from random import Random
from typing import Final

import trio

from tools.apache.observer import history
from tools.harness.command_line import Reporter
from tools.harness.load import Address
from tools.harness.real_runs import tree_comparison
from tools.harness.real_runs.faults import KINDS, PROCESS_KINDS, inject
from tools.harness.real_runs.loads import ClientLoad, hosts, prepare
from tools.harness.real_runs.tree_comparison import SeenZnode
from tools.harness.servers import apache_ensemble
from tools.harness.servers.ensemble_under_test import SERVERS, EnsembleUnderTest
from tools.harness.servers.process import POLL_INTERVAL_S, ServerProcess, records
from tools.harness.servers.under_test import ServerUnderTestError, mntr
from zkstore.testing.ports import free_ports
from zkstore.testing.process import START_S_MAX

_RECEIVE_BYTES: Final = 1 << 18


class QuorumProxy:
    """A TCP proxy between the observer and each server. It can cut the observer off without root privileges.

    If a server is not listening, the proxy accepts the connection and closes it at once, as a load balancer does.

    Attributes:
        addresses: the proxy's address for each server, in the servers' order.
    """

    def __init__(self) -> None:
        self.addresses: list[Address] = []
        self._open = trio.Event()
        self._open.set()
        self._connections: set[trio.CancelScope] = set()

    async def run(
        self, servers: Sequence[Address], *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Relay until cancelled."""
        async with trio.open_nursery() as nursery:
            for server in servers:
                [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
                self.addresses.append(listener.socket.getsockname())

                async def relay(caller: trio.SocketStream, server: Address = server) -> None:
                    await self._relay(caller, server)

                nursery.start_soon(trio.serve_listeners, relay, [listener])
            task_status.started()

    def hold(self) -> None:
        """Stop relaying in both directions, as if packets were lost."""
        self._open = trio.Event()

    def hang_up(self) -> None:
        """Close all open connections."""
        for connection in self._connections:
            connection.cancel()

    def open(self) -> None:
        """Resume relaying after `hold`."""
        self._open.set()

    async def _relay(self, caller: trio.SocketStream, server: Address) -> None:
        with trio.CancelScope() as scope:
            self._connections.add(scope)
            try:
                async with caller, await trio.open_tcp_stream(*server) as called, trio.open_nursery() as nursery:
                    nursery.start_soon(self._copy, caller, called, scope)
                    nursery.start_soon(self._copy, called, caller, scope)
            except* OSError, trio.BrokenResourceError, trio.ClosedResourceError:
                pass
            finally:
                self._connections.discard(scope)

    async def _copy(self, source: trio.SocketStream, sink: trio.SocketStream, scope: trio.CancelScope) -> None:
        while received := await source.receive_some(_RECEIVE_BYTES):
            await self._open.wait()
            await sink.send_all(received)
        scope.cancel()


_FLAGS: Final = ("--host", "127.0.0.1", "--admin-port", "0", "--four-letter-words", "*")


class ObservingServer(ServerProcess):
    """A `zkstore observe` process. It keeps its port and its data across restarts."""

    def __init__(self, home: Path, ensemble: Sequence[Address]) -> None:
        self.address: Address = ("127.0.0.1", free_ports(1)[0])
        self.data_dir = home / "observer"
        place = ["--data-dir", str(self.data_dir), "--client-port", str(self.address[1])]
        super().__init__(["observe", hosts(ensemble), *place, *_FLAGS], home / "observer.log")
        self._forgotten_bytes = 0

    def wait_until_serving(self) -> dict[str, str]:
        """Wait until it serves clients, and return its stats. Raise an error if it exits or times out."""
        give_up_s = time.monotonic() + START_S_MAX
        while not (figures := self.stats()):
            if not self.is_running or time.monotonic() > give_up_s:
                raise ServerUnderTestError(f"the observer does not serve; its log ends with:\n{self.log_tail()}")
            time.sleep(POLL_INTERVAL_S)
        return figures

    def stats(self) -> dict[str, str]:
        """Return its reply to `mntr`, or an empty dict if it does not reply."""
        try:
            return mntr(self.address)
        except OSError:
            return {}

    def logged_errors(self) -> list[str]:
        """Return the errors and tracebacks in its log."""
        content = self.log(self._forgotten_bytes)
        found = [str(record["message"]) for record in records(content) if record["level"] in ("error", "critical")]
        return found + [line.decode(errors="replace") for line in content.splitlines() if line.startswith(b"Traceback")]

    def ignore_logged_errors(self) -> None:
        """Ignore the errors logged so far, which the ensemble caused."""
        self._forgotten_bytes = self.log_path.stat().st_size


ROUND_S: Final = 20.0
"""The duration of the faults between two comparisons."""

AT_REST_S_MAX: Final = 600.0
"""The timeout for all servers to converge and be read, once faults and writes stop. A busy machine needs minutes."""

_WRITERS: Final = 6
_SYNC_S: Final = apache_ensemble.SYNC_LIMIT * apache_ensemble.TICK_MS / 1000
_LASTS: Final = (0.3, 1, 2, 3)
"""Fault durations, in multiples of the sync limit."""

_SERVING_FIRST: Final = 0.8
"""The probability that a fault waits until the observer serves. Otherwise it may hit the observer while it joins."""

_SERVING_S_MAX: Final = 30.0
_SHOWN_MAX: Final = 5
"""The most differences of one kind that are reported."""

_SNAP_COUNTS: Final = (300, 3000, 100_000)
"""Txns per Apache log file. This decides whether a learner is sent txns or a snapshot."""


@dataclass
class ObservationOutcome:
    """The result of a run.

    Attributes:
        problems: one message per problem.
        injected: the faults, counted by kind.
        answered: the writers' requests, counted by result.
        compared: the number of znodes at each comparison.
        txns: the number of txns that the ensemble committed.
        kept: how many of them are in the observer's history. The rest arrived in snapshots.
        digests: the number of digests that the observer has compared since its last start.
        diverged: how often an Apache server differed from its leader. Versions 3.8 and 3.9 occasionally diverge when
            they lose a leader, and then no observer can agree with all of them.
    """

    problems: list[str] = field(default_factory=list)
    injected: Counter[str] = field(default_factory=Counter)
    answered: Counter[str] = field(default_factory=Counter)
    compared: list[int] = field(default_factory=list)
    txns: int = 0
    kept: int = 0
    digests: int = 0
    diverged: int = 0


@dataclass(frozen=True, slots=True)
class RunContext:
    """The servers and the proxy of a run, and its result so far."""

    ensemble: EnsembleUnderTest
    observer: ObservingServer
    proxy: QuorumProxy
    outcome: ObservationOutcome


async def run(home: Path, seed: int, seconds: float, command: str | None, tell: Reporter) -> ObservationOutcome:
    """Perform a run with all files below `home`. Raise an error if the ensemble does not come up."""
    outcome, random = ObservationOutcome(), Random(seed)
    settings = {"snapCount": str(random.choice(_SNAP_COUNTS))}
    with apache_ensemble.ensemble(home, command, settings) as ensemble:
        leader = await trio.to_thread.run_sync(ensemble.wait_until_serving)
        await prepare([ensemble.addresses[leader]])
        async with trio.open_nursery() as nursery:
            proxy = QuorumProxy()
            await nursery.start(proxy.run, ensemble.quorum_addresses)
            with ObservingServer(home, proxy.addresses) as observer:
                load = ClientLoad([*ensemble.addresses, observer.address], outcomes=outcome.answered)
                await load.start(nursery, random, mixed=_WRITERS)
                await _rounds(RunContext(ensemble, observer, proxy, outcome), load, random, seconds, tell)
                nursery.cancel_scope.cancel()
    return outcome


async def _rounds(context: RunContext, load: ClientLoad, random: Random, seconds: float, tell: Reporter) -> None:
    """Alternate faults and comparisons until the time is up or a problem is found."""
    outcome, until_s = context.outcome, trio.current_time() + seconds

    async def keep_injecting(once: _InjectFault, rng: Random, end_s: float) -> None:
        while True:
            await trio.sleep(rng.uniform(0.5, 6))
            if trio.current_time() > end_s:
                return
            what = await once(context, rng, rng.choice(_LASTS) * _SYNC_S)
            outcome.injected[what] += 1

    while trio.current_time() < until_s and not outcome.problems:
        end_s = min(trio.current_time() + ROUND_S, until_s)
        async with trio.open_nursery() as nursery:  # concurrently, so that both can be down at once
            for once in (_inject_into_ensemble, _inject_into_observer):
                nursery.start_soon(keep_injecting, once, Random(random.random()), end_s)
        with load.paused():
            await _compare(context)
        tell(f"{outcome.injected.total()} faults, {outcome.txns} txns, {outcome.compared[-1:]} znodes compared")


_InjectFault = Callable[[RunContext, Random, float], Awaitable[str]]


async def _inject_into_ensemble(context: RunContext, rng: Random, for_s: float) -> str:
    """Inject a fault into one Apache server, usually the leader, so that a quorum remains. Return its description."""
    leader = await trio.to_thread.run_sync(context.ensemble.wait_until_serving)
    number = leader if rng.random() < 0.75 else (leader + 1) % SERVERS
    kind = rng.choice(PROCESS_KINDS)
    await inject(context.ensemble.member(number), kind, for_s)
    return f"{'leader' if number == leader else 'follower'} {KINDS[kind].word}"


async def _inject_into_observer(context: RunContext, rng: Random, for_s: float) -> str:
    """Inject a fault into the observer or its connections. Return its description."""
    if rng.random() < _SERVING_FIRST:
        with trio.move_on_after(_SERVING_S_MAX):
            while not await trio.to_thread.run_sync(context.observer.stats):
                await trio.sleep(POLL_INTERVAL_S)
    kind = rng.choice((*PROCESS_KINDS, "cut off", "reset"))
    if kind in KINDS:
        await inject(context.observer, kind, for_s)
        return f"observer {KINDS[kind].word}"
    if kind == "reset":
        context.proxy.hang_up()
    else:
        context.proxy.hold()
        await trio.sleep(for_s)
        context.proxy.open()
    return f"observer {kind}"


async def _compare(context: RunContext) -> None:
    """Compare the trees and the histories of the ensemble and the observer."""
    outcome, observer = context.outcome, context.observer
    servers = [*context.ensemble.addresses, observer.address]
    with trio.move_on_after(AT_REST_S_MAX) as waiting:
        *theirs, ours = await tree_comparison.read_stable_trees(servers)
    if observer.exit_code is not None:
        outcome.problems.append(f"the observer exited unexpectedly with code {observer.exit_code}")
    if waiting.cancelled_caught:
        at = ", ".join(map(str, await tree_comparison.zxids(servers)))
        outcome.problems.append(f"not in sync after {AT_REST_S_MAX:.0f} s; zxids (the observer's is last): {at}")
        outcome.problems += observer.logged_errors()[:_SHOWN_MAX]
        return
    odd = await trio.to_thread.run_sync(_diverged, context.ensemble, theirs)
    if ours not in theirs or not odd:
        for number in sorted(set(range(SERVERS)) - odd):
            found = islice(tree_comparison.differences(theirs[number], ours), _SHOWN_MAX)
            outcome.problems += [f"compared with server {number + 1}: {difference}" for difference in found]
    outcome.compared.append(len(ours))
    directories = [context.ensemble.data_dir(number) for number in range(SERVERS)]
    committed, kept = await trio.to_thread.run_sync(history.both, directories, observer.data_dir)
    outcome.problems += [*kept.troubles, *islice(history.differences(committed, kept), _SHOWN_MAX)]
    if not odd:  # Otherwise the observer correctly logs that its leader's tree has changed.
        outcome.problems += observer.logged_errors()[:_SHOWN_MAX]
    outcome.txns, outcome.kept = len(committed.txns), len(kept.txns)
    figures = await trio.to_thread.run_sync(observer.wait_until_serving)
    outcome.digests = int(figures["zk_digests_compared"])
    if figures["zk_digests_differing"] != "0" and not odd:
        outcome.problems.append(f"{figures['zk_digests_differing']} digests differ")
    if odd and not outcome.problems:
        outcome.diverged += len(odd)
        await _resync(context, odd)


def _diverged(ensemble: EnsembleUnderTest, trees: Sequence[Mapping[str, SeenZnode]]) -> set[int]:
    """Return the servers whose tree differs from their leader's."""
    leader = ensemble.wait_until_serving()
    return {number for number, tree in enumerate(trees) if tree != trees[leader]}


async def _resync(context: RunContext, odd: Iterable[int]) -> None:
    """Make these servers resync from their leader, as an operator would, and restart the observer."""
    for number in odd:
        context.ensemble.kill(number, signal.SIGTERM)
        await trio.to_thread.run_sync(context.ensemble.wait_for_exit, number)
        history.set_aside(context.ensemble.data_dir(number))
        context.ensemble.start(number)  # Not in a worker thread: the server would die when that thread exits.
    await trio.to_thread.run_sync(context.ensemble.wait_until_serving)
    await trio.to_thread.run_sync(context.observer.stop)
    context.observer.ignore_logged_errors()
    context.observer.start()
