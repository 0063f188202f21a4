"""The world in which one server stays half broken (see `plans.lasting`). It checks I22 to I25 while that lasts."""

from random import Random
from typing import Final

from tools.harness.plans import faults as fx
from tools.harness.plans import lasting
from tools.harness.plans.case import Case
from tools.harness.plans.faults import Fault
from tools.sim.world import fault_injection
from tools.sim.world.node import Node
from tools.sim.world.with_clients import ServingWorld
from tools.sim.world.world import World
from zkstore.consensus.effects import Follow, Lead, Look
from zkstore.protocol.messages import LOOKING

_WRITES_PER_TICK: Final = 2
_PACKET_BYTES: Final = 1_200
_LARGE_BYTES: Final = 1_500
_SMALL_BYTES: Final = 300


class LastingWorld(World):
    """Carries out a case's `Lasting` under steady writes."""

    def __init__(self, case: Case, *, with_trace: bool = False) -> None:
        super().__init__(case, with_trace=with_trace)
        self._random = Random(f"lasting {case.seed}")
        self._sync_us = 1000 * case.tick_ms * case.sync_limit
        self._kind = ""
        self._sick: Node | None = None
        self._was_leader = False
        self._progress_us = 0
        self._fault_us = 0
        self._commits: list[tuple[int, int]] = []  # (when it was first seen, zxid)
        self._step()

    def _inject(self, fault: Fault) -> None:
        self._fault_us = self._progress_us = self.scheduler.now_us
        if not isinstance(fault, fx.Lasting):
            super()._inject(fault)
        elif (node := self.find(fault.server)) is not None and len(self.nodes) >= 3 and not self.is_calm:
            self.counts[f"lasting: {fault.kind}"] += 1
            self._kind, self._sick = fault.kind, node
            self._was_leader = node.leads
            self._break(node, fault.kind)
            self.record_fault(fault)

    def _break(self, node: Node, kind: str) -> None:
        case, random, me = self.case, self._random, node.server_id
        routes = {pair: route for pair, route in self.network.routes.items() if me in pair}
        match kind:
            case lasting.HUNG_DISK:
                fault_injection.inject(self, fx.DiskStall(0, me, case.calm_ms - self.scheduler.now_us // 1000))
            case lasting.FROZEN:
                fault_injection.inject(self, fx.Pause(0, me, case.calm_ms))
            case lasting.FLAPPING:
                period_ms = random.randrange(case.tick_ms // 4, 7 * case.tick_ms)
                fault_injection.inject(self, fx.Flap(at_ms=0, server=me, for_ms=case.calm_ms, period_ms=period_ms))
            case lasting.SHORT_OUTAGE:
                for_ms = self._sync_us // 1000 - 1
                fault_injection.inject(self, fx.Partition(0, random.choice((for_ms, for_ms // 2)), (me,)))
            case lasting.DEAF:
                if (leader := self.find(fx.LEADER)) is not None:
                    self.network.block(leader.server_id, me)
            case lasting.BROKEN_ROUTES:
                for pair in random.sample(sorted(routes), random.randint(1, len(routes))):
                    self.network.block(*pair)
            case lasting.SENDS_NO_LARGE | lasting.GETS_NO_LARGE:
                for (sender, _), route in routes.items():
                    if (sender == me) == (kind == lasting.SENDS_NO_LARGE):
                        route.bytes_max = _PACKET_BYTES
            case lasting.CANNOT_BE_DIALLED:
                for (sender, _), route in routes.items():
                    route.drops_dials = sender != me
            case _:
                # Only a follower is held to this: a leader behind such links commits slowly, but it commits.
                share = 2.5 if kind == lasting.LONG_CATCH_UP else random.uniform(0.1, 0.7)
                bytes_per_tick = share * _WRITES_PER_TICK * self._write_bytes
                for (sender, _), route in routes.items():
                    route.byte_ns = int(case.tick_ms * 1e6 / bytes_per_tick) if sender != me else route.byte_ns
                if kind == lasting.LONG_CATCH_UP:
                    fault_injection.inject(self, fx.WipeDisk(0, me, 10))

    @property
    def _write_bytes(self) -> int:
        return _SMALL_BYTES if self._kind == lasting.LONG_CATCH_UP else _LARGE_BYTES

    def _step(self) -> None:
        if self.is_calm:
            return
        now_us, zxid = self.scheduler.now_us, self.observer.committed[-1][0]
        if not self._commits or self._commits[-1][1] != zxid:
            self._commits.append((now_us, zxid))
            self._progress_us = now_us
        since_us = now_us - 2 * self._sync_us
        if self._progress_us < since_us:
            self.observer.violate("I22", 0, zxid, f"no commit since {self._progress_us} us: {self._state()}")
        self.observer.counts["I22"] += since_us > self._fault_us
        old_zxid = next((each for seen_us, each in reversed(self._commits) if seen_us < since_us), 0)
        for node in self.nodes.values():
            if old_zxid and node.host is not None and node.host.peer.state.role != LOOKING and not node.is_paused:
                self._check("I23", node.host.applied[0] >= old_zxid, node, f"serves without {old_zxid:#x}")
            node.do(lambda host: host.write(1, self._write_bytes))
        self.scheduler.call_in(1000 * self.case.tick_ms // _WRITES_PER_TICK, self._step)

    def role_changed(self, node: Node, effect: Lead | Follow | Look) -> None:
        super().role_changed(node, effect)
        if not self._may_change_role(node):
            self.observer.violate("I24", node.server_id, 0, f"has changed its role: {effect}")

    def _may_change_role(self, node: Node) -> bool:
        if self._kind == lasting.SHORT_OUTAGE:
            return self._was_leader and self.nodes.keys().isdisjoint(self.case.disconnecting)
        return self._kind != lasting.DEAF or node is self._sick

    def _heal_all(self) -> None:
        self.observer.counts["I24"] += sum(not self._may_change_role(node) for node in self.nodes.values())
        node = self._sick
        has_lasted = self.scheduler.now_us >= 8 * self._sync_us  # A shrunk case may be shorter.
        if node is not None and node.host is not None and has_lasted:
            if self._kind == lasting.LONG_CATCH_UP:
                self._check("I25", node.host.peer.state.role != LOOKING, node, "has not caught up")
            elif self._kind == lasting.HUNG_DISK:
                self._check("I23", node.host.peer.state.role == LOOKING, node, "serves, although it stores nothing")
        if node is not None and self._kind == lasting.TRICKLE:
            fault_injection.inject(self, fx.Reset(0, node.server_id))  # What is on its way would keep the old pace.
        super()._heal_all()

    def _check(self, invariant: str, holds: bool, node: Node, text: str) -> None:
        self.observer.counts[invariant] += 1
        if not holds:
            self.observer.violate(invariant, node.server_id, 0, text)


class LastingServingWorld(LastingWorld, ServingWorld):
    """The same with whole servers and clients, whose history is checked too."""

    def _break(self, node: Node, kind: str) -> None:
        self.may_lose_sessions = kind not in (lasting.SHORT_OUTAGE, lasting.DEAF)
        super()._break(node, kind)
