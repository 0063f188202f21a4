"""The world with an operator who errs (see `plans.slips`).

The checkers follow one history. So a server with another one is *odd*: it runs and talks to its peers as usual, but
reports to no checker and has no clients. Whatever it does to the healthy servers shows in their invariants.
"""

from collections.abc import Iterable
from copy import copy as shallow_copy
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from tools.harness.checkers.history import RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.clients.reconfig import spec
from tools.harness.plans import faults as fx
from tools.harness.plans import slips
from tools.harness.plans.case import Case
from tools.harness.plans.faults import LEADER, Fault
from tools.sim.world import fault_injection
from tools.sim.world.disk import Files, Image, SimulatedDisk, SimulatedLog
from tools.sim.world.host import SimulatedHost
from tools.sim.world.member_host import HostContext, MemberHost
from tools.sim.world.node import Node
from tools.sim.world.with_clients import ServingWorld, StepLimits
from tools.sim.world.world import World
from zkstore.consensus.effects import Follow, Lead, Look
from zkstore.consensus.log_reader import LogPosition
from zkstore.consensus.membership import Membership, parse_member
from zkstore.model.acl import OPEN_ACL
from zkstore.net.peers.admission import PeerAdmission
from zkstore.net.peers.frames import GOSSIP
from zkstore.protocol.messages import LOOKING
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest, ReconfigRequest
from zkstore.replica import server_writes
from zkstore.server.cluster import fork_advice
from zkstore.storage.directory import DataDirectory
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.segment_chain import SegmentEnd

_RESTORE_EPOCHS: Final = 1_000
STEP_US: Final = 50_000
_PREFIX: Final = b"/operator"
_FIRST_PATH: Final = b"/first"  # An ensemble without any write would give way to an odd server.
_FORWARDED: Final = "the others reach it through a forwarded port"
_BY_NAME: Final = "it has names of its own for all hosts"
_DIRECTORY: Final = DataDirectory(Path("/data"), Path("/data"))


class DiskCopy(NamedTuple):
    """What `cp -a` takes from a data directory."""

    log: SimulatedLog
    files: Files

    @staticmethod
    def of(disk: SimulatedDisk | DiskCopy) -> DiskCopy:
        """Copy a disk."""
        log = shallow_copy(disk.log)
        log.restart(log.start, log.segments)
        return DiskCopy(log, replace(disk.files))

    def put_on(self, disk: SimulatedDisk) -> None:
        """Replace the contents of a stopped server's disk."""
        disk.wipe()
        disk.log, disk.files = DiskCopy.of(self)
        disk.log.write, disk.log.removed = disk.write_metadata, []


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

    def write_at(self, node: Node) -> None:
        """Create a znode of a new name at this server. It is acknowledged once any tree has it; see `written`."""
        self.counts["operator's writes"] += 1
        path = b"%s%d-%d." % (_PREFIX, self.case.seed, self.counts["operator's writes"])
        _request(node, Opcode.CREATE, CreateRequest(path, b"", OPEN_ACL, 0).encode())


class Elsewhere(OddWorld):
    """Another network, in which copies of some disks go on. A single one runs standalone."""

    def __init__(self, home: SlipWorld, copies: dict[int, DiskCopy], *, takes_new_id: bool) -> None:
        ids = tuple(copies)
        super().__init__(replace(home.case, seed=~home.case.seed, voters=ids, drifts_ppm=(0,) * len(ids), clients=0))
        for node in self.nodes.values():
            copies[node.server_id].put_on(node.disk)
            if len(ids) == 1 and not takes_new_id:
                node.disk.log.committed_epoch = node.disk.adopted_epoch  # So it keeps the id, as 0.4.0 did.
                node.disk.segments_kept = 1 << 30  # Alone, it stores no lineage, so only its log shows the fork.
            node.observer = CodeChecker(home, node)
            node.clock.jump(home.scheduler.now_us // 1000)

    def go_on(self, random: Random) -> None:
        """Write, and elect a few times, so that the copy's epoch may be below, at or above the original's."""
        for _ in range(random.randint(1, 4)):
            for _ in range(10):
                self._run_for(STEP_US)
                for node in self.nodes.values():
                    node.do(lambda host: host.write(random.choice((1, 30)), 20))
            if random.random() < 0.3:
                self.write_at(random.choice(list(self.nodes.values())))
                self._run_for(STEP_US)
            fault_injection.inject(self, fx.Crash(0, LEADER, 10, 1000, False))


class OperatorWorld(OddWorld):
    """The operator's machines: their clocks disagree, and their `server.N` lines name the same places differently."""

    def __init__(self, case: Case, *, with_trace: bool = False) -> None:
        super().__init__(case, with_trace=with_trace)
        self.random = random = Random(f"slips {case.seed}")
        self._blocked: list[tuple[int, int]] = []
        self._spellings = {one: random.choice(("", "", _FORWARDED, _BY_NAME)) for one in self.nodes}
        for node in self.nodes.values():
            node.clock.jump(random.choice((0, 5_000, -5_000, 86_400_000, -86_400_000)))
        self.commit_noops()

    def commit_noops(self) -> None:
        """Let the leaders commit soon. A simulated disk knows of a commit only through the next segment."""
        for delay_ms, node in product((200, 350, 950), self.nodes.values()):
            self.scheduler.call_in(delay_ms * 1000, _propose_noop, node)

    def lines_of(self, node: Node, server_ids: Iterable[int]) -> Membership:
        """Return these servers' lines as that machine has them."""
        own_id, members = node.server_id, []
        for one in sorted(server_ids):
            text = spec(one, is_voter=True, site=f".from-{own_id}" if self._spellings[own_id] == _BY_NAME else "")
            if one == own_id and self._spellings[one] == _FORWARDED:
                text = text.replace(":2888:", ":12888:")
            members.append(parse_member(one, text, "an operator's line"))
        return replace(self.config, members=tuple(members))

    def restart(self, node: Node, server_ids: Iterable[int]) -> None:
        """Restart a server with the lines of these servers."""
        node.crash(0)
        node.lines = self.lines_of(node, server_ids)
        node.boot()

    def block(self, pairs: list[tuple[int, int]]) -> None:
        """Cut these routes until `connect`."""
        self._blocked = pairs
        for pair in pairs:
            self.network.block(*pair)

    def connect(self) -> None:
        """Undo `block`."""
        while self._blocked:
            self.network.unblock(*self._blocked.pop())

    def tell_who_is_reached(self) -> None:
        """Tell each peer what its peer port would. It dials only the servers for which it has an address."""
        for node in self.nodes.values():
            if node.host is not None:
                peer, routes = node.host.peer, self.network.routes
                dialled = [self.nodes[one] for one in peer.state.addresses if one != node.server_id]
                reached = [one for one in dialled if one.is_up and not routes[node.server_id, one.server_id].blocked]
                established = {one.server_id for one in reached if one.disk.adopted_epoch}
                peer.set_peers(possible={one.server_id for one in reached}, established=established)

    def is_told_to_reset(self, node: Node) -> bool:
        """Return whether the server's own warnings advise `zkstore reset` now."""
        lines = fork_advice.warnings(node.host.peer.state, {}, _DIRECTORY, ran_alone=False) if node.host else {}
        return any("`zkstore reset " in line for line in lines)

    def check_reset(self, node: Node, writes: set[bytes]) -> None:
        """Check that a server which does not wait has all the writes that a reset of this one sets aside."""
        others = [one for one in self.nodes.values() if one is not node and one.host]
        held = set().union(*(written(one) for one in others if one.host and not one.host.peer.state.forked.must_wait))
        self.check("F4", writes <= held, node.server_id, 0, f"was told to set aside {sorted(writes - held)}")

    def check(self, invariant: str, holds: bool, server_id: int, zxid: int, text: str) -> None:
        """Count a check, and report its failure."""
        self.observer.counts[invariant] += 1
        if not holds:
            self.observer.violate(invariant, server_id, zxid, text)


class SlipWorld(OperatorWorld):
    """Carries out a case's `Slip`, and checks the forks that follow.

    It resets the odd servers in the end: on their advice, or else by its own choice of the healthy side.
    """

    def __init__(self, case: Case, *, with_trace: bool = False) -> None:
        super().__init__(case, with_trace=with_trace)
        self._txn_chance = self.random.choice((0, 0.05, 0.5))
        self._foreign: Node | None = None
        self._keeps_leader = False
        self._survivor: Node | None = None
        self._commits: dict[int, LogPosition] = {}  # what each odd server knew to be committed when it came back
        self._step()

    def run(self) -> None:
        """Check the clients' history only if there are clients. The other plan gives up committed txns."""
        (ServingWorld if self.case.clients else World).run(self)

    def _step(self) -> None:
        """Read the servers' advice, and keep the healthy history going, unless it is to be idle."""
        self.tell_who_is_reached()
        for node in self.nodes.values():
            if self._foreign is not None and node is not self._foreign:
                _shake_hands(node, self._foreign)
            if self.is_told_to_reset(node):
                self.check("F4", self.is_odd(node), node.server_id, 0, "a healthy server is told to reset itself")
                self.check_reset(node, written(node))
        if not self.is_calm:
            leader = self.find(LEADER)
            if leader is not None and self.random.random() < self._txn_chance:
                _propose_noop(leader)
            if leader is not None and not written(leader, _FIRST_PATH):
                _request(leader, Opcode.CREATE, CreateRequest(_FIRST_PATH, b"", OPEN_ACL, 0).encode())
            self.scheduler.call_in(STEP_US, self._step)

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
        is_founded = all(written(one, _FIRST_PATH) for one in self.nodes.values())
        has_time = fault.at_ms + slips.AWAY_MS + slips.BACK_MS < self.case.calm_ms  # A shrunk case may have none.
        if node is None or len(self.nodes) < 3 or not is_founded or not has_time:
            return
        self.record_fault(fault)
        self.counts[f"slip: {fault.kind}"] += 1
        self.later(slips.AWAY_MS + slips.BACK_MS, self._cure)
        if any(later.at_ms > fault.at_ms for later in self.case.faults):
            self.commit_noops()  # Servers with neither a leader nor a txn of their own would follow the odd one.
        if fault.kind == slips.LOST_RETURN:
            self._lose_all_but(node)
        elif fault.kind == slips.MISSED_RECONFIG:
            self._miss_reconfig(node)
        elif fault.kind in (slips.WRONG_LINES, slips.CUT_OFF_LINES):
            self._start_with_wrong_lines(node, is_cut_off=fault.kind == slips.CUT_OFF_LINES)
        else:
            copy = self._wrong_disk(node, fault.kind)
            self.later(slips.AWAY_MS - 1_000, partial(self._swap_disk, node, copy, fault.kind))
            self.later(slips.AWAY_MS, partial(self._come_back, node))

    def _miss_reconfig(self, absent: Node) -> None:
        def reconfigure() -> None:
            line = f"server.{absent.server_id}={spec(absent.server_id, is_voter=True).replace(':2181', ':2182')}"
            if leader := self.find(LEADER):
                _request(leader, Opcode.RECONFIG, ReconfigRequest(line, None, None, -1).encode())

        for node in self.nodes.values():
            self._correct_lines(node)
        absent.crash(0)
        self.later(slips.AWAY_MS // 2, reconfigure)
        self.later(slips.AWAY_MS, absent.boot)

    def _wrong_disk(self, node: Node, kind: str) -> DiskCopy:
        is_whole = kind in (slips.COPY, slips.CLONE)
        copies = {one.server_id: DiskCopy.of(one.disk) for one in self.nodes.values() if is_whole or one is node}
        if kind in (slips.RESTORE, slips.RESTORE_ALONE):
            assert node.host is not None, "all servers run"
            image, log, epoch = Image.of(node.host.replica.tree, 1), SimulatedLog(), node.disk.adopted_epoch
            log.epochs = Epochs(epoch + _RESTORE_EPOCHS, epoch)
            log.restart(SegmentEnd(image.mark.zxid, image.mark.crc))
            copies[node.server_id] = DiskCopy(log, Files(image))
        if kind in (slips.OLD_DISK, slips.RESTORE):
            return copies[node.server_id]
        elsewhere = Elsewhere(self, copies, takes_new_id=kind == slips.LONE_START)
        if kind == slips.COPY:
            fault_injection.inject(elsewhere, fx.Move(1, 0))
        elsewhere.go_on(self.random)
        return DiskCopy.of(elsewhere.nodes[node.server_id].disk)

    def _swap_disk(self, node: Node, copy: DiskCopy, kind: str) -> None:
        node.wipe()
        copy.put_on(node.disk)
        node.lines = self.lines_of(node, self.nodes)
        if kind != slips.OLD_DISK:
            self._make_odd(node)

    def _start_with_wrong_lines(self, node: Node, *, is_cut_off: bool) -> None:
        node.crash(0)
        others = [one for one in self.nodes if one != node.server_id]
        self._give_lines(node, self.random.sample(others, 0 if is_cut_off else self.random.randrange(2)))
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
            node.crash(self.random.choice((0, 1000)), is_power=True)
            if node is not survivor:
                self._make_odd(node)
                self.later(slips.AWAY_MS + self.random.choice((0, 0, 500)), partial(self._come_back, node))
        self._give_lines(survivor, [])
        assert survivor.lines is not None
        self.observer.forced(survivor.lines)
        survivor.boot()
        self.later(slips.AWAY_MS - 200, partial(self.write_at, survivor))

    def _give_lines(self, node: Node, others: list[int]) -> None:
        node.lines = self.lines_of(node, (node.server_id, *others))

    def _correct_lines(self, node: Node) -> None:
        self.restart(node, self.nodes)

    def _make_odd(self, node: Node) -> None:
        self.observer.forked(node.server_id)
        node.observer = CodeChecker(self, node)
        self.client_network.block(node.server_id)

    def _cut_off(self, node: Node) -> None:
        self.block([pair for pair in self.network.routes if node.server_id in pair])

    def _come_back(self, node: Node) -> None:
        self.connect()
        healthy = [one for one in self.nodes.values() if one is not node and not self.is_odd(one)]
        if _admission(healthy[0]).refusal_of(_admission(node).hello(GOSSIP, healthy[0].server_id)):
            self._cut_off(node)
            self._foreign = node
        if node.host is not None and self.random.random() < 0.5:
            self._correct_lines(node)
        node.boot()
        if node.host is not None:
            self._commits[node.server_id] = node.host.applied
        now_ms = self.scheduler.now_us // 1000
        is_quiet = not any(now_ms - 1_000 < fault.at_ms <= now_ms for fault in self.case.faults)
        self._keeps_leader = is_quiet and all(serves(one) for one in healthy)

    # --- the checks and the cure ------------------------------------------------------------------

    def role_changed(self, node: Node, effect: Lead | Follow | Look) -> None:
        if not self.is_odd(node):
            super().role_changed(node, effect)
            if isinstance(effect, Look) and self._keeps_leader and node.server_id not in self._commits:
                self.observer.violate("F2", node.server_id, 0, f"has lost its leader: {effect.reason}")
        elif isinstance(effect, Lead) and self._survivor is not None:
            self.observer.violate("F3", node.server_id, 0, "a lost server leads beside the survivor")

    def _cure(self) -> None:
        self._keeps_leader, self._foreign = False, None
        for node in self.nodes.values():
            if not self.is_odd(node):
                self.check("F2", serves(node), node.server_id, 0, "a healthy server does not serve")
        for node in filter(self.is_odd, self.nodes.values()):
            self._check_odd(node)
            node.crash(0)
            node.observer = self.observer
            node.wipe()
            self.observer.watch(node.server_id, node.disk)
            self.client_network.unblock(node.server_id)
            self._correct_lines(node)
        self.connect()
        if self._survivor is not None:
            self._correct_lines(self._survivor)

    def _check_odd(self, node: Node) -> None:
        """Check that an odd server waits with all its commits, unless they are part of the healthy history."""
        assert node.host is not None, "nothing stops an odd server"
        peer, commit = node.host.peer, self._commits[node.server_id]
        if serves(node):
            has_joined = commit in self.observer.committed and node.host.applied in self.observer.committed
            self.check("F3", has_joined, node.server_id, commit[0], "serves a fork, or has dropped a commit")
        else:
            knows = bool(peer.state.forked.by_id)
            self.check("F3", knows, node.server_id, 0, "waits, and does not know why")
            self.check("I14", node.disk.log.holds(*commit), node.server_id, commit[0], "has dropped a commit")


def written(node: Node, prefix: bytes = _PREFIX) -> set[bytes]:
    """Return the znodes of `write_at` that a running server has applied."""
    records = node.host.replica.tree.records if isinstance(node.host, MemberHost) else ()
    return {path for path in records if path.startswith(prefix)}


def _request(node: Node, opcode: int, body: bytes) -> None:
    def submit(host: SimulatedHost) -> bool:
        assert isinstance(host, MemberHost), "these servers have trees"
        server_writes.write(host.replica, opcode, body)
        return True

    node.do(submit)


def _propose_noop(node: Node) -> None:
    node.do(lambda host: host.write(1, 20))


def _shake_hands(one: Node, other: Node) -> None:
    """Exchange what the handshakes between two ensembles carry."""
    for caller, called in ((one, other), (other, one)):
        if caller.host and called.host:
            called.host.peer.on_foreign_lineage(
                caller.server_id, caller.host.peer.state.lineage_for_foreign(called.server_id)
            )


def serves(node: Node) -> bool:
    """Return whether a server leads, or is in sync with a leader."""
    return node.host is not None and node.host.peer.state.role != LOOKING


def _admission(node: Node) -> PeerAdmission:
    admission = PeerAdmission(node.server_id, lambda server_id: True)
    admission.ensemble_id = node.disk.log.ensemble_id or b""
    return admission
