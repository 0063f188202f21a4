"""A node whose server admits its peers by the production handshake, so that two ensembles can meet.

The node stands for the sockets: it knows who is connected, whose dial has failed, and whose certificate is revoked.
"""

from collections.abc import Set
from random import Random
from typing import Final, cast

from tools.sim.world.clock import Clock
from tools.sim.world.member_host import ServingNode
from tools.sim.world.network import SimulatedLink
from tools.sim.world.node import Node, NodeWorld
from zkstore.errors import ProtocolError
from zkstore.net.peers.admission import PeerAdmission
from zkstore.net.peers.frames import GOSSIP
from zkstore.net.peers.links import PeerLinks
from zkstore.protocol.messages import Lineage
from zkstore.server.cluster.peer_addresses import tell_peer

_HEARD_TICKS: Final = 3  # How long a refused call is remembered.


class HandshakeNode(ServingNode):
    """A node that dials each of its peers until a handshake succeeds.

    Attributes:
        revoked: the servers whose certificates this one refuses.
        admits_non_members: see `peer_access.admits_non_members`.
        admission: the handshake of its current process.
        missing: the servers whose last dial has failed.
    """

    def __init__(self, world: NodeWorld, server_id: int, clock: Clock, random: Random) -> None:
        super().__init__(world, server_id, clock, random)
        self.revoked: Set[int] = frozenset()
        self.admits_non_members = True
        self._forget_peers()

    def _forget_peers(self) -> None:
        self.admission = PeerAdmission(self.server_id, lambda server_id: server_id in self._members)
        self._members: Set[int] = frozenset()
        self._dialled: dict[int, int] = {}  # the life of each server to which this one has opened a connection
        self.missing: set[int] = set()
        self._heard_us: dict[int, int] = {}
        self._dial_at_us: dict[int, int] = {}

    def boot(self) -> None:
        if self.host is None:
            self._forget_peers()
            super().boot()
        if self.host is not None:
            state, lines = self.host.peer.state, self.world.config_of(self)
            self.admission.admits = lambda server_id: self.admits_non_members or server_id in lines.by_id
            self.admission.lineage_for = state.lineage_for_foreign
            self.admission.on_lineage = lambda *lineage: self.post(self.life, self._on_lineage, *lineage)
            self.host.peer.set_abilities(self.admission.abilities)

    def _on_lineage(self, server_id: int, lineage: Lineage) -> None:
        assert self.host is not None
        self.host.peer.on_foreign_lineage(server_id, lineage)

    def _tick(self, life: int) -> None:
        if self.host is not None and self.life == life:
            if not self.host.peer.state.is_catching_up:
                self._members = self.host.peer.state.addresses.keys()
            tell_peer(self.host.peer, cast("PeerLinks", self))
            self._dial()
        super()._tick(life)

    @property
    def elders(self) -> set[int]:
        """As in `PeerLinks`, like the next two properties."""
        return {one for one in self.admission.elders if self._reaches(one) or one not in self.missing}

    @property
    def foreign_ids(self) -> dict[int, bytes]:
        return {one: each for one, each in self.admission.foreign_ids.items() if one not in self.missing}

    @property
    def heard(self) -> set[int]:
        since_us = self.world.scheduler.now_us - _HEARD_TICKS * self.world.case.tick_ms * 1000
        return {one for one, at_us in self._heard_us.items() if at_us > since_us or self._reaches(one)}

    def _reaches(self, server_id: int) -> bool:
        return self.exchanges_votes_with(self.world.nodes[server_id])

    def _dial(self) -> None:
        now_us = self.world.scheduler.now_us
        for server_id in sorted(self._members - {self.server_id}):
            other = self.world.nodes[server_id]
            if not self.has_route_to(other) or self._dialled.get(server_id) != other.life:
                self._dialled.pop(server_id, None)
            if server_id not in self._dialled and now_us >= self._dial_at_us.get(server_id, 0):
                self._dial_at_us[server_id] = now_us + self.random.randrange(self.world.case.tick_ms * 1000)
                if self._shake_hands(other):
                    self._dialled[server_id] = other.life

    def has_route_to(self, other: Node) -> bool:
        """Return whether the other server runs, and packets get there."""
        return other.is_up and not self.world.network.routes[self.server_id, other.server_id].blocked

    def _shake_hands(self, other: Node) -> bool:
        """Call another server, and return whether each admits the other."""
        assert isinstance(other, HandshakeNode), "all nodes of this world shake hands"
        if not self.has_route_to(other):
            self.missing.add(other.server_id)
            return False
        self._heard_us[other.server_id] = other._heard_us[self.server_id] = self.world.scheduler.now_us
        if other.server_id in self.revoked or self.server_id in other.revoked:
            return False
        self.missing.discard(other.server_id)
        refusal = other.admission.refusal_of(self.admission.hello(GOSSIP, other.server_id))
        try:
            self.admission.check(other.admission.hello_reply(refusal, {}), other.server_id)
        except ProtocolError:
            return False
        return True

    def exchanges_votes_with(self, other: Node) -> bool:
        """A connection lasts until either server restarts, or its route is cut."""
        assert isinstance(other, HandshakeNode), "all nodes of this world shake hands"
        is_open = self._dialled.get(other.server_id) == other.life or other._dialled.get(self.server_id) == self.life
        return is_open and self.has_route_to(other)

    def on_link_accepted(self, life: int, wire: SimulatedLink) -> int:
        """Accept a link, and close it at once if the handshake fails."""
        caller = wire.endpoints[0]
        assert isinstance(caller, HandshakeNode), "all nodes of this world shake hands"
        return super().on_link_accepted(life, wire) if caller._shake_hands(self) else self.refuse_link(life)
