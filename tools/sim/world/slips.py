"""The world with an operator who errs (see `plans.slips`).

The checkers follow one history. So a server with another one is *odd*: it runs and talks to its peers as usual, but
reports to no checker and has no clients. Whatever it does to the healthy servers shows in their invariants.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from random import Random
from typing import Final, NamedTuple

from tools.harness.checkers.history import RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.plans import faults as fx
from tools.harness.plans import slips
from tools.harness.plans.case import Case
from tools.harness.plans.faults import LEADER, Fault
from tools.sim.world import fault_injection
from tools.sim.world.disk import CheckpointImage, SimulatedDisk
from tools.sim.world.member_host import HostContext
from tools.sim.world.node import Node
from tools.sim.world.with_clients import ServingWorld, StepLimits
from tools.sim.world.world import World
from zkstore.consensus.effects import Follow, Lead, Look
from zkstore.consensus.lineage import EpochStarts
from zkstore.consensus.log_reader import LogPosition
from zkstore.consensus.settings import PeerSettings
from zkstore.net.peers.admission import PeerAdmission
from zkstore.net.peers.frames import GOSSIP
from zkstore.protocol.messages import FRESH, LOOKING
from zkstore.protocol.segment import Segment

_RESTORE_EPOCHS: Final = 1_000
_STEP_US: Final = 50_000


class DiskCopy(NamedTuple):
    """What `cp -a` takes from a data directory."""

    epochs: tuple[int, int]
    ensemble_id: bytes | None
    enrolment: int
    epoch_starts: EpochStarts
    checkpoint: CheckpointImage | None
    start: LogPosition
    segments: list[Segment]

    @staticmethod
    def of(disk: SimulatedDisk) -> DiskCopy:
        """Copy a disk."""
        state = (disk.promised_epoch, disk.adopted_epoch), disk.ensemble_id, disk.enrolment, disk.epoch_starts
        return DiskCopy(*state, disk.checkpoint, disk.log.start, disk.log.all())

    def put_on(self, disk: SimulatedDisk) -> None:
        """Replace the contents of a stopped server's disk."""
        disk.wipe()
        disk.promised_epoch, disk.adopted_epoch = self.epochs
        disk.ensemble_id, disk.enrolment, disk.epoch_starts = self.ensemble_id, self.enrolment, self.epoch_starts
        disk.checkpoint = self.checkpoint
        disk.log.restart(self.start)
        for segment in self.segments:
            disk.log.append(segment)


class CodeChecker(InvariantChecker):
    """The checker of an odd server. It passes on only that the server has failed."""

    def __init__(self, world: ServingWorld, node: Node) -> None:
        super().__init__(world.config)
        self._real = world.observer
        self.watch(node.server_id, node.disk)

    def violate(self, invariant: str, server_id: int, zxid: int, text: str) -> None:
        if invariant == "code":
            self._real.violate(invariant, server_id, zxid, text)


class OddWorld(ServingWorld):
    """A world in which servers can be odd."""

    def is_odd(self, node: Node) -> bool:
        """Return whether the server has another history than the checkers follow."""
        return node.observer is not self.observer

    def context_of(self, node: Node, step: StepLimits) -> HostContext:
        context = super().context_of(node, step)
        return replace(context, history=RunHistory(report_us=0)) if self.is_odd(node) else context


class Elsewhere(OddWorld):
    """Another network, in which copies of some disks go on. A single one runs standalone."""

    def __init__(self, home: SlipWorld, copies: dict[int, DiskCopy], *, takes_new_id: bool) -> None:
        ids = tuple(copies)
        super().__init__(replace(home.case, seed=~home.case.seed, voters=ids, drifts_ppm=(0,) * len(ids), clients=0))
        self._takes_new_id = takes_new_id
        for node in self.nodes.values():
            copies[node.server_id].put_on(node.disk)
            node.observer = CodeChecker(home, node)
            node.clock.jump(home.scheduler.now_us // 1000)

    def settings_of(self, node: Node) -> PeerSettings:
        leaves = self._takes_new_id and node.disk.ensemble_id is not None
        return super().settings_of(node)._replace(leaves_ensemble=leaves)

    def go_on(self, random: Random) -> None:
        """Write, and elect a few times, so that the copy's epoch may be below, at or above the original's."""
        for _ in range(random.randint(1, 4)):
            for _ in range(10):
                self._run_for(_STEP_US)
                for node in self.nodes.values():
                    node.do(lambda host: host.write(random.choice((1, 30)), 20))
            fault_injection.inject(self, fx.Crash(0, LEADER, 10, 1000, False))


class SlipWorld(OddWorld):
    """Carries out a case's `Slip`, checks the forks that follow, and cures them as the servers advise."""

    def __init__(self, case: Case, *, with_trace: bool = False) -> None:
        super().__init__(case, with_trace=with_trace)
        self._random = Random(f"slips {case.seed}")
        self._blocked: list[tuple[int, int]] = []
        self._keeps_leader = False
        self._survivor: Node | None = None
        self._commits: dict[int, LogPosition] = {}  # what each odd server knew to be committed when it came back
        self._step()

    def run(self) -> None:
        """Check the clients' history only if there are clients. The other plan gives up committed txns."""
        (ServingWorld if self.case.clients else World).run(self)

    def _step(self) -> None:
        """Tell each peer what its peer port would: whom it reaches. And keep the healthy history going."""
        for node in self.nodes.values():
            if node.host is not None:
                reached = [one for one in self.nodes.values() if one is not node and self._reaches(node, one)]
                node.host.peer.possible_peers = {one.server_id for one in reached}
                node.host.peer.established_peers = {one.server_id for one in reached if one.disk.adopted_epoch}
        if not self.is_calm:
            leader = self.find(LEADER)
            if leader is not None and self._random.random() < 0.5:
                leader.do(lambda host: host.write(1, 20))
            self.scheduler.call_in(_STEP_US, self._step)

    def _reaches(self, node: Node, other: Node) -> bool:
        return other.is_up and not self.network.routes[node.server_id, other.server_id].blocked

    def find(self, server: int) -> Node | None:
        if server != LEADER:
            return super().find(server)
        leading = [node for node in self.nodes.values() if node.leads and not self.is_odd(node)]
        return max(leading, key=lambda node: node.disk.promised_epoch, default=None)

    # --- the slip ---------------------------------------------------------------------------------

    def _inject(self, fault: Fault) -> None:
        self._keeps_leader = False
        if not isinstance(fault, fx.Slip):
            super()._inject(fault)
            return
        node = self.nodes.get(fault.server)
        is_founded = all(one.host and one.host.peer.config.version for one in self.nodes.values())
        has_time = fault.at_ms + slips.AWAY_MS + slips.BACK_MS < self.case.calm_ms  # A shrunk case may have none.
        if node is None or len(self.nodes) < 3 or not is_founded or not has_time:
            return
        self.record_fault(fault)
        self.counts[f"slip: {fault.kind}"] += 1
        self.later(slips.AWAY_MS + slips.BACK_MS, self._cure)
        if fault.kind == slips.LOST_RETURN:
            self._lose_all_but(node)
        elif fault.kind in (slips.WRONG_LINES, slips.CUT_OFF_LINES):
            self._start_with_wrong_lines(node, is_cut_off=fault.kind == slips.CUT_OFF_LINES)
        else:
            copy = self._wrong_disk(node, fault.kind)
            self.later(slips.AWAY_MS - 1_000, partial(self._swap_disk, node, copy, fault.kind))
            self.later(slips.AWAY_MS, partial(self._come_back, node))

    def _wrong_disk(self, node: Node, kind: str) -> DiskCopy:
        is_whole = kind in (slips.COPY, slips.CLONE)
        copies = {one.server_id: DiskCopy.of(one.disk) for one in self.nodes.values() if is_whole or one is node}
        if kind in (slips.RESTORE, slips.RESTORE_ALONE):
            assert node.host is not None, "all servers run"
            image, epoch = node.host.image()._replace(crc=1), node.disk.adopted_epoch
            epochs = epoch + _RESTORE_EPOCHS, epoch
            copies[node.server_id] = DiskCopy(epochs, None, FRESH, (), image, (image.zxid, image.crc), [])
        if kind in (slips.OLD_DISK, slips.RESTORE):
            return copies[node.server_id]
        elsewhere = Elsewhere(self, copies, takes_new_id=kind == slips.LONE_START)
        if kind == slips.COPY:
            fault_injection.inject(elsewhere, fx.Move(1, 0))
        elsewhere.go_on(self._random)
        return DiskCopy.of(elsewhere.nodes[node.server_id].disk)

    def _swap_disk(self, node: Node, copy: DiskCopy, kind: str) -> None:
        node.wipe()
        copy.put_on(node.disk)
        node.wanted = self.config
        if kind != slips.OLD_DISK:
            self._make_odd(node)

    def _start_with_wrong_lines(self, node: Node, *, is_cut_off: bool) -> None:
        node.crash(0)
        others = [one for one in self.nodes if one != node.server_id]
        self._give_lines(node, self._random.sample(others, 0 if is_cut_off else self._random.randrange(2)))
        if is_cut_off:
            self._make_odd(node)
            self._cut_off(node)
            self.later(slips.AWAY_MS, partial(self._come_back, node))
        else:
            self.later(slips.AWAY_MS - 500, partial(self._correct_lines, node))
        node.boot()

    def _lose_all_but(self, survivor: Node) -> None:
        self._survivor = survivor
        for node in self.nodes.values():
            node.crash(self._random.choice((0, 1000)), is_power=True)
            if node is not survivor:
                self._make_odd(node)
                self.later(slips.AWAY_MS + self._random.choice((0, 0, 500)), partial(self._come_back, node))
        self._give_lines(survivor, [])
        assert survivor.wanted is not None
        self.observer.forced(survivor.wanted)
        survivor.boot()

    def _give_lines(self, node: Node, others: list[int]) -> None:
        members = tuple(one for one in self.config.members if one.server_id in (node.server_id, *others))
        node.wanted = replace(self.config, members=members)

    def _correct_lines(self, node: Node) -> None:
        node.crash(0)
        node.wanted = self.config
        node.boot()

    def _make_odd(self, node: Node) -> None:
        self.observer.forked(node.server_id)
        node.observer = CodeChecker(self, node)
        self.client_network.block(node.server_id)

    def _cut_off(self, node: Node) -> None:
        self._blocked = [pair for pair in self.network.routes if node.server_id in pair]
        for pair in self._blocked:
            self.network.block(*pair)

    def _connect(self) -> None:
        while self._blocked:
            self.network.unblock(*self._blocked.pop())

    def _come_back(self, node: Node) -> None:
        self._connect()
        healthy = [one for one in self.nodes.values() if one is not node and not self.is_odd(one)]
        if _admission(healthy[0]).refusal_of(_admission(node).hello(GOSSIP, healthy[0].server_id)):
            self._cut_off(node)
        if node.host is not None and self._random.random() < 0.5:
            self._correct_lines(node)
        node.boot()
        if node.host is not None:
            self._commits[node.server_id] = node.host.applied
        now_ms = self.scheduler.now_us // 1000
        is_quiet = not any(now_ms - 1_000 < fault.at_ms <= now_ms for fault in self.case.faults)
        self._keeps_leader = is_quiet and all(_serves(one) for one in healthy)

    # --- the checks and the cure ------------------------------------------------------------------

    def role_changed(self, node: Node, effect: Lead | Follow | Look) -> None:
        if not self.is_odd(node):
            super().role_changed(node, effect)
            if isinstance(effect, Look) and self._keeps_leader and node.server_id not in self._commits:
                self.observer.violate("F2", node.server_id, 0, f"has lost its leader: {effect.reason}")
        elif isinstance(effect, Lead) and self._survivor is not None:
            self.observer.violate("F3", node.server_id, 0, "a lost server leads beside the survivor")

    def _check(self, invariant: str, holds: bool, server_id: int, zxid: int, text: str) -> None:
        self.observer.counts[invariant] += 1
        if not holds:
            self.observer.violate(invariant, server_id, zxid, text)

    def _cure(self) -> None:
        self._keeps_leader = False
        for node in self.nodes.values():
            if not self.is_odd(node):
                self._check("F2", _serves(node), node.server_id, 0, "a healthy server does not serve")
        for node in filter(self.is_odd, self.nodes.values()):
            self._check_odd(node)
            node.crash(0)
            node.observer = self.observer
            node.wipe()
            self.observer.watch(node.server_id, node.disk)
            self.client_network.unblock(node.server_id)
            self._correct_lines(node)
        self._connect()
        if self._survivor is not None:
            self._correct_lines(self._survivor)

    def _check_odd(self, node: Node) -> None:
        """Check that an odd server waits with all its commits, unless they are part of the healthy history."""
        assert node.host is not None, "nothing stops an odd server"
        peer, commit = node.host.peer, self._commits[node.server_id]
        if _serves(node):
            has_joined = commit in self.observer.committed and node.host.applied in self.observer.committed
            self._check("F3", has_joined, node.server_id, commit[0], "serves a fork, or has dropped a commit")
        else:
            knows = bool(peer.forked_peers or self._blocked)
            self._check("F3", knows, node.server_id, 0, "waits, and does not know why")
            self._check("I14", node.disk.log.holds(*commit), node.server_id, commit[0], "has dropped a commit")


def _serves(node: Node) -> bool:
    return node.host is not None and node.host.peer.role != LOOKING


def _admission(node: Node) -> PeerAdmission:
    admission = PeerAdmission(node.server_id, lambda server_id: True)
    admission.ensemble_id = node.disk.ensemble_id or b""
    return admission
