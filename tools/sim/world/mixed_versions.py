"""Simulates an ensemble of two releases: which servers may connect, and which disks each release may start on.

The older release supports only the version of 0.1.0. The newer one supports another, to which the ensemble can switch.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Final

from tools.harness.checkers.history import RunHistory
from tools.harness.checkers.mixed_versions import VersionChecker
from tools.harness.plans import faults as fx
from tools.sim.world.clock import Clock
from tools.sim.world.member_host import MemberHost, ServingNode
from tools.sim.world.network import SimulatedLink
from tools.sim.world.node import LIFE, Node, NodeWorld, decode
from zkstore.net.peers.admission import PeerAdmission
from zkstore.net.peers.frames import LINK
from zkstore.protocol import message_codec
from zkstore.protocol.messages import Vote
from zkstore.protocol.segment import Segment
from zkstore.protocol.versions import DEFAULT_SUPPORT, RELEASE_0_6, SUPPORTED_BY_0_1, VersionSupport

OLDER: Final = VersionSupport(SUPPORTED_BY_0_1)
NEWER: Final = DEFAULT_SUPPORT

_OPERATOR_DELAY_US: Final = 300_000
"""The time that the operator takes to notice that a server is too old."""


class MixedNode(ServingNode):
    """A node that can be started as either release.

    Attributes:
        ability: the versions that its release supports.
        admission: the peer handshake of its current process.
    """

    def __init__(
        self,
        world: NodeWorld,
        server_id: int,
        clock: Clock,
        random: Random,
        ability: VersionSupport,
        releases: VersionChecker,
        history: RunHistory,
    ) -> None:
        super().__init__(world, server_id, clock, random)
        self.ability = ability
        self.admission = PeerAdmission(server_id, _is_member, ability=ability)
        self._releases = releases
        self._history = history
        self._ensemble_version = 0
        self._met: set[tuple[int, int]] = set()
        self._awaits_operator = False

    # --- starting and stopping --------------------------------------------------------------------

    def boot(self) -> None:
        """Start the process, unless the disk may hold data that this release cannot read."""
        if self.host is not None or self.is_lost:
            return
        disk, most = self.disk, self.ability.versions.most
        if disk.version_state.version > most:
            self._refused(f"its disk may hold version {disk.version_state.version}, but it supports only {most}")
            return
        if self.server_id in self.world.case.disconnecting:
            self.ability = self.ability._replace(keeps_connections=False)
        self.admission = PeerAdmission(self.server_id, _is_member, ability=self.ability)
        self._met.clear()
        self._ensemble_version = 0
        start_zxid = disk.files.checkpoint.mark.zxid if disk.files.checkpoint is not None else 0
        self._releases.check_replay(
            self.server_id, (one for one in disk.log.segments if one.last_zxid > start_zxid), most
        )
        super().boot()

    def replace(self, fault: fx.Replace) -> bool:
        """Restart as another release. A server that is down or paused is not downgraded: that needs a clean stop."""
        is_well = self.host is not None and not self.is_paused
        if not is_well and not fault.is_later:
            return False
        ability = NEWER._replace(holds=fault.holds) if fault.is_later else OLDER

        def start(is_settled: bool) -> None:
            if self.host is None:
                self._history.disturbed(self.world.scheduler.now_us)
                if is_settled or fault.is_later or fault.crashes:
                    self.ability = ability
                self.boot()

        def end(is_settled: bool) -> None:
            self.crash(0)
            self.world.scheduler.call_in(fault.down_ms * 1000, start, is_settled)

        if fault.crashes or not is_well:
            end(False)
        else:
            self.stop(end)
        return True

    def _refused(self, reason: str) -> None:
        """Handle a server that is too old. After a delay, the operator restarts it as the newer release."""
        if self._awaits_operator:
            return
        self._awaits_operator = True
        self.world.counts["too old"] += 1
        self.trace(LIFE, f"is refused: {reason}")

        def upgrade() -> None:
            self._awaits_operator = False
            self._history.disturbed(self.world.scheduler.now_us)
            self.crash(0)
            self.ability = NEWER
            self.boot()

        self.world.scheduler.call_in(_OPERATOR_DELAY_US, upgrade)

    # --- handshakes -----------------------------------------------------------------------------------

    def admits(self, other: MixedNode) -> bool:
        """Return whether this server accepts `other` as a peer. If `other` is too old, it is notified."""
        if self.host is not None:
            self.admission.ensemble_version = self.host.peer.state.required_version
        refusal = self.admission.refusal_of(other.admission.hello(LINK, self.server_id))
        if refusal:
            other._refused(refusal)
        return not refusal

    def exchanges_votes_with(self, other: Node) -> bool:
        """One handshake lasts until either of the two servers restarts."""
        if isinstance(other, MixedNode) and (other.server_id, other.life) not in self._met:
            if other.host is not None and not (other.admits(self) and self.admits(other)):
                return False
            self._met.add((other.server_id, other.life))
        return True

    def on_gossip(self, life: int, sender: int, data: bytes) -> None:
        """Take a vote as the sender's peer port would have encoded it for this release."""
        vote = decode(data)
        if not isinstance(vote, Vote) and self.ability.versions.most < RELEASE_0_6:
            return  # It was sent on a connection of this server's previous process.
        if isinstance(vote, Vote) and not self.ability.takes_lineages:
            data = message_codec.encode(vote._replace(lineage=None))
        super().on_gossip(life, sender, data)

    def on_link_accepted(self, life: int, wire: SimulatedLink) -> int:
        """Accept a link, and close it at once if the caller is not admitted."""
        caller = wire.endpoints[0]
        if not isinstance(caller, MixedNode) or self.admits(caller):
            return super().on_link_accepted(life, wire)
        return self.refuse_link(life)

    def on_link_dialled(self, life: int, link: int, server_id: int) -> None:
        other = self.world.nodes[server_id]
        assert isinstance(other, MixedNode), "all nodes of this world are MixedNodes"
        if other.admits(self) and self.admits(other):
            super().on_link_dialled(life, link, server_id)
        else:
            self.world.network.hang_up(self.server_id, life, link)
            self.on_link_broken(life, link)

    # --- checks ---------------------------------------------------------------------------------------

    def _step(self, event: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        super()._step(event, arguments)
        host = self.host
        if not isinstance(host, MemberHost):
            return
        if host.replica.tree.overflowed:
            self._releases.check_tree(self.server_id, host.replica.tree, self.ability.versions.most)
        if host.member.members.ensemble_version != self._ensemble_version:
            self._ensemble_version = host.member.members.ensemble_version
            self.world.counts[f"version {self._ensemble_version}"] += 1
        if host.replica.role.is_serving:  # A server that catches up may pass through the time before a downgrade.
            self._releases.check_member(self.server_id, self._ensemble_version, self.ability.versions.most)

    def disk_changed(self, appended: Sequence[Segment], removed: list[Segment]) -> None:
        """See `DiskOwner`."""
        for segment in appended:
            self._releases.on_disk(self.server_id, segment, self.disk.version_state.version, self.ability.versions.most)
        super().disk_changed(appended, removed)


def _is_member(server_id: int) -> bool:
    """Admit every server id, because membership is checked elsewhere."""
    return True
