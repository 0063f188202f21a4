"""The world with real clients: three servers with faults, and programs that all use one recipe.

A run has three phases: work under faults, recovery until the servers serve again, and a quiet phase in which every
program must finish and leave nothing behind.
"""

import traceback
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Final

from tools.harness.checkers.verdict import RECIPE_RULES
from tools.harness.plans import failover
from tools.harness.plans import faults as fx
from tools.harness.plans import plan as planning
from tools.harness.plans.case import Case
from tools.sim.recipes.locks import LockWorkload
from tools.sim.recipes.mirrors import MirrorWorkload
from tools.sim.recipes.program import FAULTS, RecipeWorkload, simulated_system
from tools.sim.world.history_reads import SimulatedFiles
from tools.sim.world.host import SimulatedHost
from tools.sim.world.member_host import MemberHost
from tools.sim.world.node import Node
from tools.sim.world.with_clients import ServingWorld, first_tree
from tools.sim.world.world import World
from zkstore.model import apply
from zkstore.replica.mirrors import MirrorStream

WORKLOADS: Final[dict[str, Callable[[ProgramWorld], RecipeWorkload]]] = {
    "lock": LockWorkload,
    "read-write lock": LockWorkload,
    "semaphore": LockWorkload,
    "election": LockWorkload,
    "mirror": MirrorWorkload,
}

_VOTERS: Final = (1, 2, 3)
_LOG_READ_US: Final = 20_000
_POLL_US: Final = 250_000
_SETTLE_US_MAX: Final = 20_000_000
_LAST_NUMBER: Final = 2**31 - 1


def make(seed: int) -> Case:
    """Return a seed's case: any plan's server faults except membership changes, plus faults that affect clients."""
    case = planning.make(seed, len(_VOTERS), is_bare=True)
    random = Random(f"programs of case {seed}")
    faults = [fault for fault in case.faults if not isinstance(fault, fx.Reconfigure | fx.NewLines | fx.Move)]
    if random.random() < 0.3:
        faults.clear()  # With stable servers, programs take more turns and meet more faults of their own.
    for _ in range(random.randrange(4)):
        at_ms, for_ms, server = random.randrange(case.calm_ms), random.randrange(500, 5_000), random.choice(_VOTERS)
        cut, blocked = fx.ClientsCut(at_ms, server, 500), fx.ClientsBlocked(at_ms, server, for_ms)
        faults.append(random.choice((cut, blocked, fx.Partition(at_ms, for_ms, (server,)))))
    return replace(
        case,
        recipe=list(WORKLOADS)[seed % len(WORKLOADS)],
        program_faults=tuple(fault for fault in FAULTS if random.random() < 0.6),
        clients=random.choice((3, 4, 5)),
        think_us=random.choice((100_000, 300_000)),
        children_created=random.choice((0, 0, _LAST_NUMBER - random.randrange(20))),
        # With the higher limit, a partitioned server replies to pings for longer than a session lasts.
        sync_limit=random.choice((5, 20)),
        faults=tuple(sorted(faults, key=lambda fault: fault.at_ms)),
        drifts_ppm=case.drifts_ppm[: len(_VOTERS)],
        disconnecting=failover.disconnecting(_VOTERS, random, 0.5),  # The client must be safe with Apache too.
        observers=(),
        spares=(),
        asks=(),
        is_grouped=False,
        weights=(),
        loses_servers=False,
    )


class ProgramWorld(ServingWorld):
    """The world in which the programs run, and their `ProgramContext`.

    Attributes:
        checks: how often each rule in `RECIPE_RULES` was checked.
    """

    def __init__(self, case: Case, *, with_trace: bool = False) -> None:
        super().__init__(replace(case, clients=0), with_trace=with_trace)
        self.case = case
        self.tree = first_tree(case.children_created)
        self.checks: Counter[str] = Counter()
        self.is_resting = False
        self._txns_count = 0
        self.recipe_workload = WORKLOADS[case.recipe](self)
        for program in self.recipe_workload.programs:
            self.scheduler.call_in(program.random.randrange(500_000), program.start)

    def check(self, rule: str, holds: bool, text: str) -> None:
        """Implements `ProgramContext`, as do the next two methods."""
        assert rule in RECIPE_RULES, f"there is no rule {rule!r}"
        self.checks[rule] += 1
        if not holds:
            self.trace_line(f"VIOLATED {rule}")
            self.observer.violate(rule, 0, self.tree.zxid, text)

    def inject_now(self, fault: fx.Fault) -> None:
        self.scheduler.call_in(0, self._inject, fault)

    def trace_line(self, text: str) -> None:
        self.trace.event(self.scheduler.now_us, 0, 0, text.encode())
        if self.trace.is_on:
            self.trace.line(self.scheduler.now_us, 0, text)

    def make_host(self, node: Node) -> SimulatedHost:
        """Return a host that resumes mirrors from its log, after a delay."""
        host, life = super().make_host(node), node.life
        assert isinstance(host, MemberHost), "a world with clients uses MemberHost"
        replica, files = host.replica, SimulatedFiles(node.disk, self._history_store)

        def read_gap(feed: MirrorStream) -> None:
            if feed.is_open and feed.gap is not None:
                piece = files.next_piece(feed.gap, replica)
                self.counts["mirrors resumed from the log"] += piece is not None
                replica.mirrors.on_gap_read(feed, piece)

        replica.mirrors.read_gap = lambda feed: self.scheduler.call_in(_LOG_READ_US, node.post, life, read_gap, feed)
        return host

    def is_traced(self, message: object) -> bool:
        """Keep the servers' messages out of the trace, where they would bury the programs' lines."""
        return False

    def run(self) -> None:
        """See `World`."""
        with simulated_system(self.recipe_workload.programs):
            self._run()

    def _run(self) -> None:
        try:
            World.run(self)
            self.is_resting = True
            self._settle(lambda: list(self.recipe_workload.unfinished()))
            for program in self.recipe_workload.programs:
                program.leave()
            self._settle(self._unclosed)
        finally:
            violations = list(self.observer.violations)
            for program in self.recipe_workload.programs:
                program.process.dispose()
            self.observer.violations[:] = violations  # Disposal stops time, so it causes false violations.

    def _is_done(self) -> bool:
        """Called after each step of the scheduler, which keeps `tree` up to date with the commits."""
        return self._has_failed() or super()._is_done()

    def _has_failed(self) -> bool:
        txns = self.history.txns
        while self._txns_count < len(txns):
            zxid, txn = txns[self._txns_count]
            self._txns_count += 1
            apply.apply_segment(self.tree, zxid, [txn])
            self.recipe_workload.committed(zxid, txn)
        for program in self.recipe_workload.programs:
            if program.process.error is not None:
                text = "".join(traceback.format_exception(program.process.error, limit=-6))
                self.check("no crash", False, f"{program.name} has ended with\n{text}")
        return bool(self.observer.violations)

    def _settle(self, unfinished: Callable[[], list[tuple[str, str]]]) -> None:
        """Run until nothing is unfinished. Whatever is still unfinished at the deadline is a violation."""
        until_us = self.scheduler.now_us + _SETTLE_US_MAX
        while not self.observer.violations and unfinished() and self.scheduler.now_us < until_us:
            self.scheduler.run(self.scheduler.now_us + _POLL_US, self._has_failed)
        if not self.observer.violations:
            self.checks.update(("turn at last", "nothing left"))
            for rule, text in unfinished():
                self.check(rule, False, text)

    def _unclosed(self) -> list[tuple[str, str]]:
        return [
            ("nothing left", f"{program.name} has closed its client, and a task or a connection remains")
            for program in self.recipe_workload.programs
            if not program.process.is_done or program.uplink.streams
        ]
