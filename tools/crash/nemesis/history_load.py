"""The load `history`: the simulator's clients record every request under a plan of faults, and its checkers judge."""

from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from random import Random
from typing import Final

from tools.crash.nemesis import disk, timeline
from tools.crash.nemesis.case import NemesisCase
from tools.crash.nemesis.fault_injection import FaultContext
from tools.crash.nemesis.reconfig_client import ReconfigClient
from tools.crash.nemesis.runner import Runner
from tools.crash.nemesis.sandbox import Sandbox
from tools.harness.checkers.check import Tolerances
from tools.harness.checkers.history import Call
from tools.harness.clients import reconfig
from tools.harness.clients.workloads import Workload
from tools.harness.command_line import Reporter
from tools.harness.real_runs.faults import PROCESS_KINDS, FaultPace, plan_with_kinds
from tools.harness.real_runs.run import RecordedRun
from tools.harness.servers.ensemble import SYNC_LIMIT, EnsembleServer, RealEnsemble
from tools.harness.servers.fork_server import ForkServer
from zkstore.model.acl import digest_id

_TICK_MS: Final = 300
_SETTINGS: Final = f"reconfigEnabled=true\nDigestAuthenticationProvider.superDigest={digest_id(reconfig.CREDENTIAL)}\n"
_MEMBERS_US_MAX: Final = 60_000_000
_SERVED_US_MAX: Final = 60_000_000
_SLACK: Final = 20
"""Deadlines are extended by this multiple of the clients' worst scheduling delay, as a busy machine slows servers too.
"""
_CONVERGE_US_MAX: Final = 60_000_000
_PROGRESS_US: Final = 5_000_000


CRASHES: Final = NemesisCase(
    0,
    servers=1,
    for_ms=30_000,
    kinds=("kill",),
    think_us=10_000,
    timeouts_ms=(1_000, 2_000),
    calm_ms=2_000,
    checkpoint_txns=150,
    history_bytes_max=24 << 20,
    pace=FaultPace(gap_ms=(5, 500), lasts_ms=(100, 1_000), down_ms=(0, 1)),
    in_turn=True,
    forks=True,
)
"""Many crashes in a short time, of a server that checkpoints, takes snapshots and purges its history often."""

ENSEMBLE_CRASHES: Final = NemesisCase(
    0,
    for_ms=30_000,
    kinds=PROCESS_KINDS,
    think_us=20_000,
    calm_ms=6_000,
    checkpoint_txns=300,
    pace=FaultPace((300, 2_500), (200, 4_000), (0, 2_000)),
)


def _ensemble_of(
    case: NemesisCase, sandbox: Sandbox, root: Path, stack: ExitStack, kind: Callable[..., EnsembleServer]
) -> RealEnsemble:
    settings = _SETTINGS
    if case.local_sessions:
        upgrades = str(case.upgrades_sessions).lower()
        settings += f"localSessionsEnabled=true\nlocalSessionsUpgradingEnabled={upgrades}\n"
    flags = ["--checkpoint-txns", str(case.checkpoint_txns), "--history-bytes-max", str(case.history_bytes_max)]
    return RealEnsemble(
        root,
        case.servers,
        dict.fromkeys(sandbox.directories, flags),
        tick_ms=_TICK_MS,
        settings=settings,
        network=sandbox.namespaces,
        directories=sandbox.directories,
        fork_server=stack.enter_context(closing(ForkServer())) if case.forks else None,
        kind=kind,
    )


class HistoryLoad(RecordedRun):
    """The recording clients under the faults of a case."""

    def __init__(
        self,
        case: NemesisCase,
        root: Path,
        stack: ExitStack,
        tell: Reporter,
        kind: Callable[..., EnsembleServer] = EnsembleServer,
    ) -> None:
        # An ensemble gets one spare server, for membership changes.
        sandbox = Sandbox(case, range(1, case.servers + (2 if case.servers > 1 else 1)), root, stack)
        ensemble = _ensemble_of(case, sandbox, root, stack, kind)
        super().__init__(ensemble, local_sessions=case.local_sessions, upgrades=case.upgrades_sessions)
        self._case = case
        self._tell = tell
        self._began_us = 0
        changes_members = "members" in sandbox.kinds
        found = tuple(ensemble.servers if changes_members else ensemble.voters)
        self._reconfig_client: ReconfigClient | None = None
        if changes_members:
            random, voters = Random(f"admin {case.seed}"), tuple(ensemble.voters)
            self._reconfig_client = ReconfigClient(
                self._sockets, self._history, random, voters, ensemble.line, timeout_ms=case.timeouts_ms[-1]
            )
        self._context = FaultContext(
            self._sockets, ensemble, sandbox, tell, self._disturbed, self._is_served, self._ended, self._damage
        )
        self.runner = Runner(case, self._context, self._reconfig_client)
        self._injector, self._outcome = self.runner.injector, self.runner.outcome
        self._outcome.drawn = _drawn(case, sandbox.kinds)
        self._workload = Workload(
            self._sockets,
            self._history,
            Random(f"clients {case.seed}"),
            found,
            count=case.clients,
            timeouts_ms=case.timeouts_ms,
            think_us=case.think_us,
            are_loyal=case.local_sessions,
        )

    def _is_served(self, since_us: int) -> bool:
        """Return whether any client got a reply since `since_us`."""
        newest = self._history.connections[-2 * self._case.clients :]
        return any(
            isinstance(item, Call) and item.returned_us > since_us
            for channel in newest
            for item in channel.received[-1:]
        )

    def _damage(self, server: EnsembleServer, of_log: bool, place_permille: int) -> None:
        """Corrupt a server's data. Read its log first, since that history may exist nowhere else after the server
        resets.
        """
        self._take(server)
        self._logs.archive(server.server_id)
        disk.damage(server.directory, of_log, place_permille)

    def work(self) -> None:
        """Inject faults under load, heal them, and let everything settle."""
        self._began_us = self._sockets.now_us
        self._work(self._began_us)
        self._rest()

    def _work(self, began_us: int) -> None:
        self._workload.start()
        if self._reconfig_client is not None:
            self._reconfig_client.start()
        self._injector.watch()
        self._tell_progress()
        self._inject_faults(began_us)
        self._injector.heal()
        self._tell(f"{self._sockets.now_us / 1e6:8.3f} s  all faults healed")
        half_us = self._case.calm_ms * 500
        self._run_for(half_us)
        if connected := [actor for actor in self._workload.actors[1:] if actor.client.is_connected]:
            connected[-1].die(quietly=False)  # A slow run may have had no expiry to check.
        self._run_for(half_us)
        self._run_until(_SERVED_US_MAX, self._workload.are_all_connected)
        reconfig_client = self._reconfig_client
        if reconfig_client is not None:
            self._run_until(_MEMBERS_US_MAX, lambda: reconfig_client.is_at_target)
            if not reconfig_client.is_at_target:
                self._context.find(
                    f"the members do not become {reconfig_client.wanted}; they are {reconfig_client.found}"
                )
            self._injector.stop_spare()

    def _inject_faults(self, began_us: int) -> None:
        """Schedule the faults, and run the clients for the case's duration."""
        faults = self._case.faults(self._outcome.kinds)
        if self._case.in_turn and faults:
            self._context.later(faults[0].at_ms, lambda: self._injector.schedule_in_turn(faults))
        else:
            for fault in faults:
                self._injector.schedule(fault, began_us)
        self._sockets.run(began_us + self._case.for_ms * 1000)

    def _rest(self) -> None:
        if self._reconfig_client is not None:
            self._reconfig_client.rest()
        self._let_clients_rest(max(self._case.timeouts_ms), _SERVED_US_MAX)
        self._context.findings.extend(self._wait_until_idle(_CONVERGE_US_MAX))

    def check(self) -> None:
        """Check the recorded history against the servers' logs."""
        history, outcome, servers = self._history, self._outcome, self.servers
        outcome.timeline = timeline.from_history(history, self._injector.injected, self._began_us, history.rested_us)
        outcome.late_us = self._sockets.late_us
        outcome.calls = history.calls_count
        outcome.answers = self._reply_count()
        outcome.epochs = len(self._ensemble.leaders()) if self._case.servers > 1 else outcome.starts
        for server in servers.values():
            for role in server.roles:
                if role.epoch:  # Each new leader restarts the session timeouts.
                    history.led(max(history.calm_us, role.time_us))
        if began_anew := sum(server.set_aside_count for server in servers.values()):
            outcome.struck["BeganAnew"] = began_anew
        self._read_disks()
        outcome.dropped_zxid = self._logs.dropped_zxid
        outcome.is_judged = not self._logs.has_gap
        if not outcome.is_judged:
            outcome.findings += self._logs.findings
            return
        outcome.verdict, found = self._verdict(self._allowances())
        outcome.findings += found
        outcome.txns = len(history.txns)

    def _allowances(self) -> Tolerances:
        slack_us = _SLACK * self._sockets.late_us
        return Tolerances(
            tick_us=self._tick_us,
            clock_error=0.02,
            settle_us=self._case.calm_ms * 1000 + slack_us,
            quiet_us=(SYNC_LIMIT + 3) * self._tick_us + slack_us,
            behind_us=20_000_000 + slack_us,
            serve_us=20_000_000 + slack_us,
            reply_us=5_000_000 + slack_us,
        )

    # --- progress ---------------------------------------------------------------------------------

    def _tell_progress(self) -> None:
        history = self._history
        at_work = sum(actor.client.is_connected for actor in self._workload.actors)
        leader = self._ensemble.leader()
        self._tell(
            f"{self._sockets.now_us / 1e6:8.3f} s  {history.calls_count} requests, {at_work} of"
            f" {len(self._workload.actors)} clients connected, zxid {history.shown_zxid:#x},"
            f" leader {leader.server_id if leader is not None else 'none'}"
        )
        self._sockets.call_at(self._sockets.now_us + _PROGRESS_US, self._tell_progress)


def _drawn(case: NemesisCase, kinds: tuple[str, ...]) -> set[str]:
    if case.plan is not None or case.load != "history" or not kinds:
        return set(kinds)
    return {kind for kind, _ in plan_with_kinds(case.seed, case.servers, case.for_ms, kinds, case.pace)}
