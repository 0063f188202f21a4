"""The world in which a minority forces new members, and either side may turn out to be the one that goes on.

No checker can follow one history here. The operator keeps a list of the acknowledged writes instead, does whatever the
servers advise, at once or later, and nothing else to their data.
"""

from functools import partial
from itertools import product

from tools.harness.plans import faults as fx
from tools.sim.world.node import Node
from tools.sim.world.slips import STEP_US, CodeChecker, OperatorWorld, serves, written


class SplitWorld(OperatorWorld):
    """Splits the ensemble, lets the sides meet again, and checks who serves what."""

    def run(self) -> None:
        self._acknowledged: set[bytes] = set()
        self._advised: set[int] = set()
        random, nodes = self.random, list(self.nodes.values())
        for node in nodes:
            node.observer = CodeChecker(self, node)
        slip = next((fault for fault in self.case.faults if isinstance(fault, fx.Slip)), None)
        self._wait(slip.at_ms if slip else 0)
        if slip is None or len(nodes) < 3 or not all(map(serves, nodes)):
            return
        self.counts[f"slip: {slip.kind}"] += 1
        forced = random.sample(nodes, random.randint(1, len(nodes) // 2))
        omitted = [node for node in nodes if node not in forced]
        self._write(nodes)
        pairs = [(one.server_id, other.server_id) for one, other in product(forced, omitted)]
        self.block([*pairs, *((other, one) for one, other in pairs)])
        self._go_on_apart(forced, omitted)
        self._meet(forced, omitted)
        self.served_us = 0

    def _go_on_apart(self, forced: list[Node], omitted: list[Node]) -> None:
        for node in forced:
            self.restart(node, [each.server_id for each in forced])
        self._wait(self.case.init_limit * self.case.tick_ms + 1_500)
        for side in (forced, omitted):
            for _ in range(self.random.choice((0, 0, 1, 2))):  # Either side may have the higher epoch.
                for node in side:
                    node.crash(0)
                    node.boot()
                self._wait(600)
            self._write(side)

    def _meet(self, forced: list[Node], omitted: list[Node]) -> None:
        random = self.random
        forced_writes, omitted_writes = (set().union(*map(written, side)) for side in (forced, omitted))
        keeps_leader = random.random() < 0.5 and all(map(serves, omitted))
        for node in [*(() if keeps_leader else omitted), *random.choice(((), forced))]:
            node.crash(0)
            self.later(random.choice((0, 0, 400)), partial(self.restart, node, list(self.nodes)))
        self.connect()
        is_busy = random.random() < 0.3
        for _ in range(10 if is_busy else 0):  # Writes race with the servers' decision.
            self.write_at(random.choice([*forced, *omitted]))
            self._wait(random.choice((1, 5, 50)))
        self._wait(4_000)
        trees = {frozenset(written(node)) for node in self.nodes.values() if serves(node)}
        leaders = [node.server_id for node in self.nodes.values() if node.leads]
        self.check("F3", len(trees) == len(leaders) == 1, 0, 0, f"the leaders are {leaders}")
        kept = set().union(*map(written, self.nodes.values()), *map(self._logged, self.nodes.values()))
        self.check("F4", self._acknowledged <= kept, 0, 0, "an acknowledged write is on no disk")
        if is_busy:
            return
        if keeps_leader and not omitted_writes < forced_writes:
            self.check("F2", any(node.leads for node in omitted), 0, 0, "a quorum with a leader has given way")
        if forced_writes <= omitted_writes or omitted_writes <= forced_writes:
            self.check("F4", trees == {frozenset(self._acknowledged)}, 0, 0, "the side with all writes has not won")
            waiting = [node.server_id for node in self.nodes.values() if not serves(node)]
            self.check("F3", not waiting, 0, 0, f"no advice has cured servers {waiting}")
        else:
            self.check("F4", not self._advised, 0, 0, "both sides have writes, and one was told to reset itself")

    def _logged(self, node: Node) -> set[bytes]:
        """Return the writes in a server's log. After a restart, it applies the last ones only under a leader."""
        return {path for segment in node.disk.log.segments for path in self._acknowledged if path in segment.data}

    def _write(self, side: list[Node]) -> None:
        """Leave a side idle, or give it txns that are no writes, or writes, or both."""
        for node in [node for node in side if node.leads]:
            node.do(lambda host: host.write(self.random.choice((0, 2)), 20))
            for _ in range(self.random.choice((0, 0, 1, 3))):
                self.write_at(node)
        self._wait(200)

    def _wait(self, for_ms: int) -> None:
        until_us = self.scheduler.now_us + for_ms * 1000
        while self.scheduler.now_us < until_us and not self.observer.violations:
            self.tell_who_is_reached()
            self._run_for(min(STEP_US, until_us - self.scheduler.now_us))
            for node in self.nodes.values():
                self._acknowledged |= written(node)
                if node.server_id not in self._advised and self.is_told_to_reset(node):
                    self._advised.add(node.server_id)
                    self.later(self.random.choice((0, 300, 1_000)), partial(self._reset, node))

    def _reset(self, node: Node) -> None:
        self.check_reset(node, written(node) | self._logged(node))
        node.wipe()
        self.restart(node, list(self.nodes))
