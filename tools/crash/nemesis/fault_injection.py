"""Executes a plan of faults on the servers of a run, and logs each fault."""

import signal
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from tools.crash.nemesis.disk import SlowSyncs
from tools.crash.nemesis.network import CLIENTS, Namespaces
from tools.crash.nemesis.reconfig_client import OBSERVER, VOTER, ReconfigClient
from tools.crash.nemesis.sandbox import Sandbox
from tools.crash.nemesis.timeline import InjectedFault
from tools.harness.command_line import Reporter
from tools.harness.plans.faults import LEADER, Flap, Pause
from tools.harness.real_runs.faults import (
    BOTH,
    ClientFault,
    ClockStep,
    CrashPoint,
    Damage,
    Fault,
    Full,
    Isolate,
    Kill,
    KillAll,
    Leave,
    Power,
    PowerAll,
    Restart,
    Rolling,
    ServerFault,
    Slow,
    SlowDisk,
    Split,
    Visit,
)
from tools.harness.real_runs.sockets import Sockets
from tools.harness.servers.ensemble import EnsembleServer, RealEnsemble

_POLL_MS: Final = 50
_STOP_MS_MAX: Final = 20_000
_IMPATIENT_ONE_IN: Final = 5
_SERVICE_POLL_MS: Final = 10
_SERVICE_TIMEOUT_US: Final = 15_000_000
_OF_SIGTERM: Final = (-signal.SIGTERM, 128 + signal.SIGTERM)  # Java exits with the second.

_NO_SPACE: Final = "no space left on the disk"
_SingleServerFault = (
    Kill | Power | CrashPoint | Damage | Pause | Restart | Isolate | Flap | Slow | SlowDisk | ClockStep | Leave
)


@dataclass
class FaultContext:
    """The targets of a run's faults, and the callbacks through which faults report to the run.

    Attributes:
        disturbed: call this whenever a fault starts or ends.
        is_served: returns whether any client got a reply since the given time.
        ended: call this after a server's process has ended, before restarting it.
        damage: overwrites a page of a stopped server's log or checkpoint, at a position given in thousandths.
        findings: servers that exited unexpectedly, or did not exit when asked to.
        is_over: all faults have been healed, so nothing is left to undo.
        lasting: the number of faults whose end is still to come.
    """

    sockets: Sockets
    ensemble: RealEnsemble
    sandbox: Sandbox
    tell: Reporter
    disturbed: Callable[[], None] = lambda: None
    is_served: Callable[[int], bool] = lambda _: True
    ended: Callable[[EnsembleServer], None] = lambda _: None
    damage: Callable[[EnsembleServer, bool, int], None] = lambda *_: None
    findings: list[str] = field(default_factory=list)
    is_over: bool = False
    lasting: int = 0

    def find(self, text: str) -> None:
        """Record a finding and print it at once."""
        self.tell(f"FOUND {text}")
        self.findings.append(text)

    def later(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Schedule an action."""
        self.sockets.call_at(self.sockets.now_us + delay_ms * 1000, action)

    def until(self, for_ms: int, undo: Callable[[], None]) -> None:
        """Schedule the end of a fault. It is skipped if everything has been healed by then."""

        def act() -> None:
            """The end of a fault counts as a disturbance too."""
            self.lasting -= 1
            if not self.is_over:
                self.disturbed()
                undo()

        self.lasting += 1
        self.later(for_ms, act)


class ProcessControl:
    """Kills, pauses, stops and starts server processes."""

    def __init__(self, context: FaultContext, undo: ExitStack) -> None:
        self._context = context
        self._undo = undo
        self._damaged: EnsembleServer | None = None

    def start(self, server: EnsembleServer, crash_at: str = "") -> None:
        """Start a server whose process has ended."""
        self._context.ended(server)
        server.start(crash_at)

    def kill(self, servers: Sequence[EnsembleServer], down_ms: int, *, with_power: bool = False) -> None:
        """Kill several servers at once with SIGKILL. If `with_power`, cut their disks' power too."""
        for server in servers:
            server.is_expected_up = False
            server.send(signal.SIGKILL)
        for server in servers:
            server.kill()
            if with_power and server.server_id in self._context.sandbox.powered:
                self._context.sandbox.powered[server.server_id].cut()

        def start() -> None:
            """Start the servers, except those that already run again or are no longer meant to run."""
            for server in servers:
                if not server.is_expected_up and server.should_run:
                    self.start(server)

        if down_ms:
            self._context.until(down_ms, start)
        else:
            start()

    def crash_at(self, server: EnsembleServer, failpoint: str) -> None:
        """Kill a server, and restart it with a failpoint at which it will crash."""
        server.kill()
        self.start(server, failpoint)

    def damage(self, server: EnsembleServer, down_ms: int, damage: Callable[[], None]) -> bool:
        """Kill a server and corrupt its data. Return False if the last corrupted server has not recovered yet."""
        if self._damaged is not None and not self._damaged.serves:
            return False
        self._damaged = server
        server.kill()
        damage()
        self._context.until(down_ms, lambda: None if server.is_expected_up else self.start(server))
        return True

    def pause(self, server: EnsembleServer, for_ms: int) -> None:
        """Send SIGSTOP, and SIGCONT after `for_ms`."""
        pid = server.pid
        server.send(signal.SIGSTOP)
        self._context.until(for_ms, lambda: server.send(signal.SIGCONT) if server.pid == pid else None)

    def restart(self, server: EnsembleServer, down_ms: int = 0) -> None:
        """Send SIGTERM, and start the server again after `down_ms`, or once it has exited."""
        self.stop(server)
        if down_ms:
            self._context.until(down_ms, lambda: self.start_again(server))
        else:
            self.start_again(server)

    def stop(self, server: EnsembleServer) -> None:
        """Send SIGTERM, also to a server that is paused."""
        server.terminate(self._context.sockets.now_us)
        server.send(signal.SIGCONT)  # A paused process cannot handle SIGTERM.

    def start_again(self, server: EnsembleServer, since_us: int = -1) -> None:
        """Start a server that was stopped or killed, as soon as its process has ended."""
        context = self._context
        since_us = context.sockets.now_us if since_us < 0 else since_us
        if server.is_expected_up:
            return
        if not server.is_running:
            allowed = (0, -signal.SIGKILL, None, *(_OF_SIGTERM if server.may_die_of_sigterm else ()))
            if server.exit_code not in allowed:
                text = f"{server.exit_code} when it was told to stop:\n{server.log_tail()}"
                context.find(f"server {server.server_id} ended with {text}")
            context.disturbed()
            if server.should_run:
                self.start(server)
            return
        if context.sockets.now_us > since_us + _STOP_MS_MAX * 1000:
            context.find(f"server {server.server_id} does not stop within {_STOP_MS_MAX} ms:\n{server.log_tail()}")
            server.kill()
        context.later(_POLL_MS, lambda: self.start_again(server, since_us))

    def roll(self, servers: list[EnsembleServer], gap_ms: int) -> None:
        """Restart the servers one after another."""
        server = servers.pop(0)
        if server.is_running and server.is_expected_up:
            self.restart(server)
        if servers:
            self._context.until(gap_ms, lambda: self.roll(servers, gap_ms))

    def slow_disk(self, server: EnsembleServer, for_ms: int, sync_ms: int) -> None:
        """Delay the server's syncs for `for_ms`."""
        if delays := self._context.sandbox.delays.get(server.server_id):
            delays.set(0, sync_ms)
            self._context.until(for_ms, partial(delays.set, 0, 0))
            return
        tracer = SlowSyncs(server.pid, sync_ms)
        self._undo.callback(tracer.close)
        self._context.until(for_ms, tracer.stop)

    def heal(self) -> None:
        """Start or resume every server that is meant to run."""
        for server in self._context.ensemble.servers.values():
            server.send(signal.SIGCONT)
            if not server.is_expected_up and server.should_run:
                self.start_again(server)


class FaultInjector:
    """Injects faults at their planned times.

    Attributes:
        counts: how many faults of each kind took effect.
        injected: the faults that took effect, oldest first.
    """

    def __init__(self, context: FaultContext, reconfig_client: ReconfigClient | None) -> None:
        self._context = context
        self._ensemble = context.ensemble
        self._undo = ExitStack()
        self._processes = ProcessControl(context, self._undo)
        self._reconfig_client = reconfig_client
        self._has_spare = False
        self.counts: Counter[str] = Counter()
        self.injected: list[InjectedFault] = []

    @property
    def is_calm(self) -> bool:
        """Whether all faults so far have ended, and their servers have been started again."""
        is_down = any(server.should_run and not server.is_expected_up for server in self._ensemble.servers.values())
        return not self._context.lasting and not is_down

    def schedule(self, fault: Fault, began_us: int) -> None:
        """Schedule a fault at its planned time, counted from `began_us`."""
        now_us = self._context.sockets.now_us
        self._context.later(fault.at_ms - (now_us - began_us) // 1000, lambda: self.inject(fault))

    def schedule_in_turn(self, faults: Sequence[Fault]) -> None:
        """Inject the faults with their planned gaps, counting each gap from when clients get replies again.

        For about one fault in five, the gap counts from the previous fault instead, so that it hits a starting server.
        """
        if self._context.is_over or not faults:
            return
        first, following = faults[0], faults[1:]
        self.inject(first)
        if following:
            since_us, delay_ms = self._context.sockets.now_us, following[0].at_ms - first.at_ms
            if following[0].at_ms % _IMPATIENT_ONE_IN == 0:
                self._context.later(delay_ms, lambda: self.schedule_in_turn(following))
            else:
                go_on = partial(self.schedule_in_turn, following)
                self._await_service(since_us, lambda: self._context.later(delay_ms, go_on))

    def _await_service(self, since_us: int, action: Callable[[], None]) -> None:
        if self._context.is_served(since_us) or self._context.sockets.now_us > since_us + _SERVICE_TIMEOUT_US:
            action()
        else:
            self._context.later(_SERVICE_POLL_MS, lambda: self._await_service(since_us, action))

    def watch(self) -> None:
        """Keep following the servers' logs, and restart any server that exits by itself."""
        self._ensemble.follow_logs(self._context.sockets.now_us)
        for server in self._ensemble.unexpected_ends():
            if server.is_armed and server.exit_code == -signal.SIGKILL:
                self._crashed(server)
                continue
            if self._finds_no_space(server):
                self._processes.start(server)
                continue
            text = f"ended by itself with {server.exit_code}:\n{server.log_tail()}"
            self._context.find(f"server {server.server_id} {text}")
            self._processes.start(server)
        self._context.later(_POLL_MS, self.watch)

    def _finds_no_space(self, server: EnsembleServer) -> bool:
        """Return whether the server exited because it was started on the full disk. That is allowed and retried."""
        disk = self._context.sandbox.small_disk
        return disk is not None and disk.is_full and server.exit_code == 1 and _NO_SPACE in server.log_tail()

    def _crashed(self, server: EnsembleServer) -> None:
        """Record that a server crashed at its failpoint, and restart it."""
        now_us = self._context.sockets.now_us
        self._context.disturbed()
        self._context.tell(f"{now_us / 1e6:8.3f} s  server {server.server_id} has killed itself at its failpoint")
        self._processes.start(server)
        is_alone = len(self._ensemble.voters) == 1
        self.counts["CrashedAtPoint"] += 1
        self.injected.append(InjectedFault("CrashPoint", now_us, now_us, server.server_id, is_alone, is_alone))

    def heal(self) -> None:
        """End all faults, and bring all servers back."""
        self._context.is_over = True
        self._context.disturbed()
        if self._context.sandbox.namespaces is not None:
            self._network.heal()
        if self._context.sandbox.small_disk is not None:
            self._context.sandbox.small_disk.free()
        if self._reconfig_client is not None:
            self._reconfig_client.wanted = dict.fromkeys(self._ensemble.voters, VOTER)
        self.close()
        self._processes.heal()

    def close(self) -> None:
        """End the processes and threads that faults have started."""
        self._undo.close()

    # --- one fault --------------------------------------------------------------------------------

    def inject(self, fault: Fault) -> None:
        """Inject a fault now."""
        assert not isinstance(fault, ClientFault), "only the load knows its clients"
        context = self._context
        if context.is_over:
            return  # A busy machine delayed this fault until after the healing, so nothing would undo it.
        context.disturbed()
        began_us = context.sockets.now_us
        leader = self._ensemble.leader()
        hit = self._hit(fault, leader)
        named = f" (server {hit[0].server_id})" if hit and getattr(fault, "server", 1) == LEADER else ""
        context.tell(f"{began_us / 1e6:8.3f} s  {fault}{': nothing to do' if hit is None else named}")
        if hit is None:
            return
        kind = type(fault).__name__
        lasts_ms = getattr(fault, "for_ms", 0) or getattr(fault, "down_ms", 0)
        hit_all = len(hit) >= len(self._ensemble.voters)
        server_id = hit[0].server_id if len(hit) == 1 else 0
        # A fault that hits all servers lasts at least until now, because killing and starting them takes time.
        until_us = max(context.sockets.now_us, began_us + lasts_ms * 1000)
        self.counts[kind] += 1
        self.injected.append(InjectedFault(kind, began_us, until_us, server_id, hit_all or leader in hit, hit_all))

    def _hit(self, fault: ServerFault, leader: EnsembleServer | None) -> list[EnsembleServer] | None:
        """Apply a fault. Return the servers that it targeted, which may be none, or None if it had no effect."""
        running = [server for server in self._ensemble.servers.values() if server.is_running]
        if isinstance(fault, KillAll | PowerAll):
            self._processes.kill(running, fault.down_ms, with_power=isinstance(fault, PowerAll))
            return running
        if isinstance(fault, Rolling):
            self._processes.roll(list(self._ensemble.servers.values()), fault.gap_ms)
            return []
        if isinstance(fault, Full):
            disk = self._context.sandbox.small_disk
            assert disk is not None, "this fault needs a small disk"
            disk.fill()
            self._context.until(fault.for_ms, disk.free)
            return []
        if isinstance(fault, Split):
            self._drop_packets(fault.one, {fault.other}, fault.way, fault.for_ms)
            return []
        if isinstance(fault, Visit):
            return self._add_spare(fault.for_ms)
        server = leader if fault.server == LEADER else self._ensemble.servers[fault.server]
        if server is None or not server.is_expected_up or not server.is_running:
            return None
        return [server] if self._hit_one(fault, server) else None

    def _hit_one(self, fault: _SingleServerFault, server: EnsembleServer) -> bool:
        server_id = server.server_id
        if isinstance(fault, Kill | Power):
            self._processes.kill([server], fault.down_ms, with_power=isinstance(fault, Power))
        elif isinstance(fault, CrashPoint):
            self._processes.crash_at(server, f"{fault.point}=crash@{fault.hit}")
        elif isinstance(fault, Damage):
            if server_id not in self._ensemble.voters or not self._can_be_spared(server_id):
                return False
            damage = partial(self._context.damage, server, fault.of_log, fault.place_permille)
            return self._processes.damage(server, fault.down_ms, damage)
        elif isinstance(fault, Pause):
            self._processes.pause(server, fault.for_ms)
        elif isinstance(fault, Restart):
            self._processes.restart(server, fault.down_ms)
        elif isinstance(fault, SlowDisk):
            self._processes.slow_disk(server, fault.for_ms, fault.sync_ms)
        elif isinstance(fault, ClockStep):
            server.step_clock(fault.by_ms, self._context.sockets.now_us)
        elif isinstance(fault, Isolate):
            others = set(self._ensemble.servers) - {server_id}
            self._drop_packets(server_id, others | {CLIENTS} if fault.clients else others, fault.way, fault.for_ms)
        elif isinstance(fault, Flap):
            self._flap(server_id, fault.for_ms, fault.period_ms)
        elif isinstance(fault, Slow):
            self._network.slow(server_id, fault.kbit_s)
            self._context.until(fault.for_ms, lambda: self._network.slow(server_id, 0))
        else:
            return self._remove_voter(server_id, fault.for_ms)
        return True

    # --- membership -------------------------------------------------------------------------------

    def _can_be_spared(self, server_id: int) -> bool:
        """Return whether the other voters are a quorum, which a server needs in order to resync after losing its data.

        Such a server cannot vote, so with two voters the answer is always no.
        """
        reconfig_client = self._reconfig_client
        if reconfig_client is None:
            return True
        members = reconfig_client.found
        return reconfig_client.is_at_target and members is not None and members.has_quorum(members.voters - {server_id})

    def _remove_voter(self, server_id: int, for_ms: int) -> bool:
        """Remove a voter from the ensemble for `for_ms`. Only one is removed at a time."""
        reconfig_client = self._reconfig_client
        assert reconfig_client is not None, "membership faults need a reconfig client"
        if not set(self._ensemble.voters) <= set(reconfig_client.wanted) or server_id not in self._ensemble.voters:
            return False
        del reconfig_client.wanted[server_id]
        self._context.until(for_ms, lambda: reconfig_client.wanted.update({server_id: VOTER}))
        return True

    def _add_spare(self, for_ms: int) -> list[EnsembleServer] | None:
        """Add the spare server for `for_ms`, first as an observer and then as a voter, unless it is already in use."""
        reconfig_client = self._reconfig_client
        assert reconfig_client is not None, "membership faults need a reconfig client"
        (spare,) = self._ensemble.non_voters()
        if self._has_spare or spare.is_running:
            return None
        self._has_spare = True
        self._processes.start(spare)
        reconfig_client.wanted[spare.server_id] = OBSERVER
        self._context.until(for_ms // 2, lambda: reconfig_client.wanted.update({spare.server_id: VOTER}))
        self._context.until(for_ms, lambda: self._remove_spare(spare))
        return [spare]

    def stop_spare(self) -> None:
        """Stop the spare server permanently."""
        for spare in self._ensemble.non_voters():
            spare.should_run = False
            self._processes.stop(spare)

    def _remove_spare(self, spare: EnsembleServer) -> None:
        """Remove the spare server from the ensemble, and stop it once the removal has taken effect."""
        reconfig_client = self._reconfig_client
        assert reconfig_client is not None, "the reconfig client added this server"
        reconfig_client.wanted.pop(spare.server_id, None)
        if reconfig_client.is_member(spare.server_id) or not reconfig_client.is_at_target:
            self._context.until(_POLL_MS, lambda: self._remove_spare(spare))
            return
        self._has_spare = spare.should_run = False
        self._processes.stop(spare)
        self._processes.start_again(spare)

    # --- the network ------------------------------------------------------------------------------

    @property
    def _network(self) -> Namespaces:
        network = self._context.sandbox.namespaces
        assert network is not None, "network faults need namespaces"
        return network

    def _drop_packets(self, server_id: int, others: set[int], way: str, for_ms: int) -> None:
        pairs = self._network.cut(server_id, others, way)

        def undo() -> None:
            for pair in pairs:
                self._network.unblock(*pair)

        self._context.until(for_ms, undo)

    def _flap(self, server_id: int, for_ms: int, period_ms: int) -> None:
        if for_ms <= 0:
            return
        self._drop_packets(server_id, set(self._ensemble.servers) - {server_id}, BOTH, period_ms)
        self._context.until(2 * period_ms, lambda: self._flap(server_id, for_ms - 2 * period_ms, period_ms))
