"""The world in which an operator acts at random on directories and settings (see `plans.starts`).

Any number of histories can arise, so no checker follows one. The world keeps the acknowledged writes of each ensemble
instead, and strikes off those that the manual says may be lost. In the end all servers run with all lines. They must
then serve one tree, without help unless the manual asks the operator to choose a side.
"""

import re
from collections import defaultdict
from collections.abc import Collection
from dataclasses import replace
from itertools import product
from random import Random
from typing import Final, cast

from tools.harness.plans import starts
from tools.harness.plans.case import Case
from tools.harness.plans.faults import Step
from tools.sim.world.clock import Clock
from tools.sim.world.handshakes import HandshakeNode
from tools.sim.world.node import Node, NodeWorld
from tools.sim.world.slips import STEP_US, CodeChecker, DiskCopy, OperatorWorld, serves, written
from tools.sim.world.world import SERVE_US_MAX, membership_of
from zkstore.consensus.effects import Follow, Lead, Look
from zkstore.consensus.settings import PeerSettings
from zkstore.protocol.messages import LOST

_WRITTEN: Final = re.compile(rb"/operator-?\d+-\d+\.")
_WRITE_CHANCE: Final = 0.2
_COPY_CHANCE: Final = 0.05
_NOTICE_US: Final = 300_000  # A server that has been within reach for this long was heard.
_PATIENCE_US: Final = 3_000_000


class _Checker(CodeChecker):
    """Lets a server stop itself if it may have forked from its ensemble, and is told to drop what it has committed."""

    def __init__(self, world: StartWorld, node: Node) -> None:
        super().__init__(world, node)
        self._world, self._node = world, node

    def violate(self, invariant: str, server_id: int, zxid: int, text: str) -> None:
        may_fork = self._node.disk.log.ensemble_id in self._world.may_fork or self._world.has_last_copy(self._node)
        if text.startswith("stops itself: I14") and may_fork:
            self._node.crash(0)
        else:
            super().violate(invariant, server_id, zxid, text)


class StartWorld(OperatorWorld):
    """Carries out a case's `Step`s. `may_fork` has the ids of the ensembles that the manual no longer protects."""

    nodes: dict[int, HandshakeNode]  # type: ignore[assignment]

    def __init__(self, case: Case, *, with_trace: bool = False) -> None:
        super().__init__(case, with_trace=with_trace)
        self._observers = {*case.observers}
        self._writers: Collection[int] = ()
        self._copies: dict[int, list[DiskCopy]] = defaultdict(list)
        self._acknowledged: dict[bytes, tuple[bytes | None, int]] = {}  # each write's ensemble, and an epoch since
        self._given_up: set[bytes] = set()
        self.may_fork: set[bytes | None] = set()
        self._last_copies: dict[int, int] = {}  # the last zxid of each observer whose voters have all lost that txn
        self._have_lines_changed = False
        self._given_way: set[int] = set()  # since the last step
        self._voters: dict[int, frozenset[int]] = {}  # those that each server had a moment ago
        self._out_of_reach_us = dict.fromkeys(product(self.nodes, repeat=2), 0)
        self._names_removed_servers = self.random.random() < 0.5
        admits_non_members = self.random.random() < 0.7
        for node in self.nodes.values():
            node.observer, node.admits_non_members = _Checker(self, node), admits_non_members

    def make_node(self, server_id: int, clock: Clock, random: Random) -> Node:
        node = HandshakeNode(cast("NodeWorld", self), server_id, clock, random)
        self.client_network.join(node)
        return node

    def settings_of(self, node: Node) -> PeerSettings:
        omitted = self.nodes.keys() - self.config_of(node).by_id.keys() if self._names_removed_servers else ()
        return super().settings_of(node)._replace(removed_servers=frozenset(omitted))

    def run(self) -> None:
        for step in self.case.faults:
            if isinstance(step, Step):
                self._wait_until(step.at_ms * 1000)
                self.record_fault(step)
                self.counts[f"step: {step.kind}"] += 1
                self._take(step.kind, [self.nodes[one] for one in step.servers if one in self.nodes])
        self._wait_until(self.case.calm_ms * 1000)
        self._end()

    # --- the operator -----------------------------------------------------------------------------

    def _take(self, kind: str, hit: list[HandshakeNode]) -> None:
        self._given_way.clear()
        ids = {node.server_id for node in hit}
        if kind == starts.WRITE:
            self._writers = sorted(ids)
        elif kind == starts.CUT:
            self.connect()
            self.block([(one, other) for one, other in self.network.routes if (one in ids) != (other in ids)])
        elif kind == starts.FOUNDERS:
            for node in self.nodes.values():
                node.is_founder = node in hit
        elif kind == starts.OBSERVERS and len(ids) < len(self.nodes):
            self._observers = ids
            self._take(starts.ALL_LINES, list(self.nodes.values()))
        elif kind in (starts.KEEP, starts.REVOKE, starts.ALL_LINES):
            self._give_lines(hit, self.nodes.keys() if kind == starts.ALL_LINES else ids, kind == starts.REVOKE)
        elif kind in (starts.WIPE, starts.OLD_DIRECTORY, starts.OLD_LOG):
            self._change_directories(kind, hit)
        elif kind in (starts.START, starts.STOP):
            for node in hit:
                node.boot() if kind == starts.START else self._stop(node, restarts=False)

    def _stop(self, node: Node, *, restarts: bool) -> None:
        def start(is_clean: bool = False) -> None:
            if restarts:
                self.scheduler.call_in(self.random.randrange(STEP_US), node.boot)

        if node.host is not None and self.random.random() < 0.5:
            node.stop(start)
        elif node.host is not None:
            node.crash(self.random.choice((0, 1000)), is_power=self.random.random() < 0.3)
            start()

    def _give_lines(self, hit: list[HandshakeNode], kept: Collection[int], revokes: bool) -> None:
        voters = tuple(sorted({*kept} - self._observers))
        if not voters:
            return  # No server starts with such lines.
        lines = membership_of(replace(self.case, voters=voters), tuple(sorted({*kept} & self._observers)))
        self._have_lines_changed |= lines != self.config
        for node in hit:
            revoked = self.nodes.keys() - kept if revokes else set()
            if (self.config_of(node), node.revoked) != (lines, revoked):
                node.lines, node.revoked = lines, revoked
                self._stop(node, restarts=True)

    def _change_directories(self, kind: str, hit: list[HandshakeNode]) -> None:
        running = [node for node in hit if node.host is not None]
        for node in hit:
            node.crash(0)
            disk, copies = node.disk, self._copies[node.server_id]
            if self._have_lines_changed:  # Nothing says which of these servers the quorums needed.
                self.may_fork.add(disk.log.ensemble_id)
            if kind == starts.WIPE:
                node.wipe()
            elif kind == starts.OLD_DIRECTORY and copies:
                self.random.choice(copies).put_on(disk)
                self.may_fork |= {each.log.ensemble_id for each in copies}
            elif own := [each for each in copies if each.log.store_id == disk.log.store_id]:
                DiskCopy(self.random.choice(own).log, disk.files).put_on(disk)
                disk.has_older_log = True
        voters = [node for node in self.nodes.values() if self.config.weight(node.server_id)]
        self._given_up |= self._acknowledged.keys() - set().union(*map(_on_disk, voters))
        for node in self.nodes.values():
            zxid = node.disk.log.end.zxid
            if node.server_id in self._observers and all(each.disk.log.end.zxid < zxid for each in voters):
                self._last_copies[node.server_id] = zxid
        for node in running:
            self.scheduler.call_in(self.random.randrange(STEP_US), node.boot)

    def has_last_copy(self, node: Node) -> bool:
        """Return whether an observer's log ends with a commit that the operator has removed from all voters."""
        return self._last_copies.get(node.server_id) == node.disk.log.end.zxid

    # --- the checks -------------------------------------------------------------------------------

    def _wait_until(self, until_us: int) -> None:
        while self.scheduler.now_us < until_us and not self.observer.violations:
            if self._writers and self.random.random() < _WRITE_CHANCE:
                self.write_at(self.nodes[self.random.choice(list(self._writers))])
            self._run_for(min(STEP_US, until_us - self.scheduler.now_us))
            for node in self.nodes.values():
                self._watch(node)
                if self.random.random() < _COPY_CHANCE and not node.disk.has_older_log:
                    self._copies[node.server_id].append(DiskCopy.of(node.disk))

    def _watch(self, node: HandshakeNode) -> None:
        """Note the writes that a server has applied, and check that they continue those of its ensemble."""
        now_us, ensemble_id = self.scheduler.now_us, node.disk.log.ensemble_id
        for other in self.nodes.values():
            if other is not node and not (node.is_up and node.has_route_to(other)):
                self._out_of_reach_us[node.server_id, other.server_id] = now_us
        if node.host is None:
            return
        self._note_forcing(node)
        if serves(node):
            writes, owed = written(node) - self._given_up, self._owed(ensemble_id)
            if owed and ensemble_id not in self.may_fork:
                holds = writes <= owed or owed <= writes
                self.check("F5", holds, node.server_id, 0, f"takes writes, and lacks {sorted(owed - writes)}")
            for path in writes - self._acknowledged.keys():
                self._acknowledged[path] = ensemble_id, node.host.peer.state.epoch

    def _note_forcing(self, node: Node) -> None:
        """A server may force its lines, and so give up writes, if all omitted voters were out of its reach.

        They are also out of reach if they have removed it, and its lines name none of them: then neither side dials.
        """
        assert node.host is not None
        state, since_us = node.host.peer.state, self.scheduler.now_us - _NOTICE_US
        former = self._voters.get(node.server_id, frozenset())
        omitted = former - state.voters
        self._voters[node.server_id] = state.voters
        if omitted and state.given_up_zxid >= 0:
            self.counts["forced lines"] += 1
            in_reach = [self.nodes[one] for one in omitted if self._out_of_reach_us[node.server_id, one] < since_us]
            is_dialled = any(each.host and node.server_id in each.host.peer.state.addresses for each in in_reach)
            if not in_reach or (omitted == former and not is_dialled):
                self.may_fork.add(node.disk.log.ensemble_id)

    def _owed(self, ensemble_id: bytes | None, before_epoch: int = 1 << 32) -> set[bytes]:
        """Return the acknowledged writes that an ensemble must still have."""
        acknowledged = self._acknowledged.items()
        return {
            path for path, (of, epoch) in acknowledged if of == ensemble_id and epoch < before_epoch
        } - self._given_up

    def role_changed(self, node: Node, effect: Lead | Follow | Look) -> None:
        super().role_changed(node, effect)
        if isinstance(effect, Lead):
            self._note_forcing(node)
            voters = self.config_of(node).voters
            if self._have_lines_changed and not any(self.nodes[one].disk.log.end.zxid for one in voters):
                self.may_fork.add(node.disk.log.ensemble_id)  # Its lines name only empty servers, so it begins anew.
            owed = self._owed(node.disk.log.ensemble_id, effect.epoch)
            lost = owed - _on_disk(node)
            if owed and node.disk.log.ensemble_id not in self.may_fork:
                self.check("F5", not lost, node.server_id, 0, f"leads without the acknowledged writes {sorted(lost)}")

    def can_spare(self, node: Node) -> bool:
        return True

    def on_giving_way(self, node: Node) -> None:
        super().on_giving_way(node)
        lost = _on_disk(node) & self._acknowledged.keys()
        self.check("F6", not lost, node.server_id, 0, f"gives way, and sets aside {sorted(lost)}")
        self.check("F6", node.server_id not in self._given_way, node.server_id, 0, "gives way again")
        # A leader that has not heard of the other side's writes yet may hand the history back.
        side = [each for each in self.nodes.values() if each.disk.log.ensemble_id == node.disk.log.ensemble_id]
        if all(map(_knows_other_side, side)):
            self._given_way.add(node.server_id)

    # --- the end ----------------------------------------------------------------------------------

    def _end(self) -> None:
        """Start all servers with all lines, and wait. Help them only where the manual says that they need it."""
        nodes, began_us = list(self.nodes.values()), self.scheduler.now_us
        for kind, hit in ((starts.WRITE, []), (starts.CUT, []), (starts.ALL_LINES, nodes)):
            self._take(kind, hit)
        helped_us = began_us
        while not self.observer.violations:
            for node in nodes:
                node.boot()
            self._wait_until(self.scheduler.now_us + 4 * STEP_US)
            trees = {frozenset(written(node)) for node in nodes}
            now_us = self.scheduler.now_us
            if all(map(serves, nodes)) and len(trees) == sum(node.leads for node in nodes) == 1:
                self.served_us = now_us - began_us
                break
            if now_us - began_us >= SERVE_US_MAX:
                self.observer.violate("I21", 0, 0, f"after {SERVE_US_MAX // 1_000_000} s: {self._state()}")
            elif helped_us == began_us <= now_us - _PATIENCE_US and self._needs_operator():
                helped_us = now_us
                self._choose_a_side()
        self.observer.counts["I21"] += 1

    def _needs_operator(self) -> bool:
        """Return whether the manual allows that some servers do not serve by themselves."""
        logs = [node.disk.log for node in self.nodes.values()]
        is_lost = any(node.host is None or node.disk.log.enrolment == LOST for node in self.nodes.values())
        voters = [node for node in self.nodes.values() if self.config_of(node).weight(node.server_id)]
        has_no_founder = not any(map(_may_begin, voters))
        # A log that is purged cannot show that it had no write.
        used = {node.disk.log.ensemble_id for node in self.nodes.values() if _on_disk(node) or node.disk.log.start.zxid}
        is_ahead = any(_on_disk(node) & self._given_up or self.has_last_copy(node) for node in self.nodes.values())
        may_fork = any(log.ensemble_id in self.may_fork for log in logs)
        # Empty voters begin no ensemble beside a voter with data, and one without weight cannot lead.
        with_data = [node for node in self.nodes.values() if node.disk.log.end.zxid]
        with_vote = [node for node in with_data if node.server_id in self.config_of(node).voters]
        has_no_leader = bool(with_vote) and not any(node in voters for node in with_vote)
        return is_lost or has_no_founder or len(used) > 1 or is_ahead or may_fork or has_no_leader

    def _choose_a_side(self) -> None:
        """Keep the side that serves, or else one server that can lead. Reset all others."""
        self.counts["sides chosen"] += 1
        self._given_way.clear()
        nodes = list(self.nodes.values())
        able = [node for node in nodes if node.host and node.host.peer.state.has_weight(node.server_id)]
        able = [node for node in able if self.config_of(node).weight(node.server_id)]
        chosen = max(
            able, key=lambda node: (node.leads, node.disk.log.enrolment != LOST, node.disk.log.end), default=None
        )
        has_leader = chosen is not None and chosen.leads
        kept = [node for node in nodes if node is chosen and node.disk.log.enrolment != LOST]
        kept += [node for node in nodes if has_leader and chosen and _leader_of(node) == chosen.server_id]
        if self.trace.is_on:
            self.trace.line(self.scheduler.now_us, 0, f"THE OPERATOR KEEPS {sorted({node.server_id for node in kept})}")
        self._take(starts.STOP, [node for node in kept if not _may_begin(node)])
        self._take(starts.FOUNDERS, nodes)
        self._change_directories(starts.WIPE, [node for node in nodes if node not in kept])


def _may_begin(node: Node) -> bool:
    """Return whether a server has data, or is a founder. It reads zkstore.founders only at its start."""
    return bool(node.disk.log.end.zxid) or (node.host.peer.state.settings if node.host else node).is_founder


def _knows_other_side(node: Node) -> bool:
    """Return whether a forked peer has told this server its count of writes. A server that is down needs none."""
    return node.host is None or any(peer.theirs is not None for peer in node.host.peer.state.forked.by_id.values())


def _leader_of(node: Node) -> int | None:
    return node.host.peer.state.leader_id if node.host is not None and serves(node) else None


def _on_disk(node: Node) -> set[bytes]:
    """Return the operator's writes with which a server could start."""
    disk = node.disk
    parts = [
        *(disk.files.checkpoint.records if disk.files.checkpoint else ()),
        *(one.data for one in disk.log.segments),
    ]
    return set() if disk.has_older_log else set(_WRITTEN.findall(b" ".join(parts)))
