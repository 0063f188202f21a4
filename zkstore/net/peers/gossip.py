"""Gossip: a persistent connection to every member of the ensemble, which carries votes and is redialled if it ends.

Each server dials every other one and sends on its own connection, so two servers need not agree on which connection to
keep. If a dial fails, the connection that the other side dialled is used instead. A member without a configured address
is dialled at the address in its Hello.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Mapping, Sequence

import trio

from zkstore.consensus.wildcard_hosts import is_routable
from zkstore.net.peers.connection import PeerConnection
from zkstore.net.peers.dialler import Address, Backoff, Connect, Dialled, Dialler
from zkstore.protocol import message_codec
from zkstore.protocol.messages import Vote

_NON_MEMBERS_MAX = 64
_DIAL_TIMEOUT_S = 2.0  # long enough for the kernel to retransmit a lost SYN, which it does after one second


class _Member:
    """Another member, and the state of the outgoing connection to it."""

    def __init__(self, dialler: Dialler) -> None:
        self.dialler = dialler
        self.scope = trio.CancelScope()
        self.ended = trio.Event()
        self.called = trio.Event()  # set when the member dials us, which shows that it is up
        self.was_open = False


class Gossiper:
    """Tracks the members, their diallers, and the votes that are waiting to be sent.

    `dial` dials a server and logs a failure. `arrive` takes over a dialled socket, and passes the connection to
    `opened` after the handshake. `queued` schedules a flush of a connection's outbox. `takes_lineages` says whether a
    connected server knows that field of a vote.
    """

    def __init__(
        self,
        server_id: int,
        connect: Connect,
        chance: random.Random,
        *,
        dial: Callable[[int, Dialler], Awaitable[Dialled | None]],
        arrive: Callable[[int, Dialled], None],
        queued: Callable[[PeerConnection], None],
        takes_lineages: Callable[[int], bool],
    ) -> None:
        self._server_id = server_id
        self._connect = connect
        self._chance = chance
        self._dial = dial
        self._arrive = arrive
        self._queued = queued
        self._takes_lineages = takes_lineages
        self._nursery: trio.Nursery | None = None
        self._members: dict[int, _Member] = {}
        self._out: dict[int, PeerConnection] = {}
        self._in: dict[int, PeerConnection] = {}
        self._votes: dict[int, Vote] = {}
        # Admitted servers that have no server.N line here. A newer configuration may make one of them the leader.
        self._non_members: dict[int, Dialler] = {}

    # --- members ----------------------------------------------------------------------------------

    def set_members(self, members: Mapping[int, Sequence[Address]]) -> None:
        """Set the members to dial. A member that moved is dialled at its new address. Open connections are kept."""
        for server_id, member in list(self._members.items()):
            if member.dialler.addresses != tuple(members.get(server_id, ())):
                member.scope.cancel()
                del self._members[server_id]
        for server_id, addresses in members.items():
            if addresses:
                self._non_members.pop(server_id, None)
            if server_id not in self._members and server_id != self._server_id:
                member = _Member(Dialler(addresses, _DIAL_TIMEOUT_S, self._connect))
                self._members[server_id] = member
                if self._nursery is not None:
                    self._nursery.start_soon(self._keep_connected, server_id, member)

    def start(self, nursery: trio.Nursery) -> None:
        """Dial all members, now and whenever a connection ends."""
        self._nursery = nursery
        for server_id, member in self._members.items():
            nursery.start_soon(self._keep_connected, server_id, member)

    def stop(self) -> None:
        """Stop dialling."""
        for member in self._members.values():
            member.scope.cancel()

    def dialler(self, server_id: int) -> Dialler | None:
        """Return a server's dialler, or None if neither the configuration nor the server has given an address."""
        return self.member_dialler(server_id) or self._non_members.get(server_id)

    def member_dialler(self, server_id: int) -> Dialler | None:
        """Return a member's dialler, or None if the configuration has no address for it."""
        member = self._members.get(server_id)
        return member.dialler if member is not None and member.dialler.addresses else None

    def add_non_member(self, server_id: int, addresses: Sequence[Address], remote_host: str) -> None:
        """Remember how to dial an admitted server that has no configured address.

        It is dialled at the addresses that it announced. If one is not a real address, `remote_host` replaces it.
        """
        if self.member_dialler(server_id) is not None or not addresses:
            return
        reachable = [(host if is_routable(host) else remote_host, port) for host, port in addresses]
        self._non_members.pop(server_id, None)
        self._non_members[server_id] = Dialler(reachable, _DIAL_TIMEOUT_S, self._connect)
        while len(self._non_members) > _NON_MEMBERS_MAX:
            del self._non_members[next(iter(self._non_members))]

    def is_member(self, server_id: int) -> bool:
        """Return whether the server is one of the other members."""
        return server_id in self._members

    def reaches(self, server_id: int) -> bool:
        """Return whether a gossip connection with the server is open."""
        return server_id in self._out or server_id in self._in

    def connection_to(self, server_id: int) -> PeerConnection | None:
        """Return the connection on which to send to a server."""
        return self._out.get(server_id) or self._in.get(server_id)

    async def _keep_connected(self, server_id: int, member: _Member) -> None:
        """Keep a connection to one member, and dial again whenever it ends."""
        pause = Backoff(self._chance)
        with member.scope:
            while True:
                member.ended, member.was_open = trio.Event(), False
                if server_id not in self._out:
                    dialled = await self._dial(server_id, self.dialler(server_id) or member.dialler)
                    if dialled is not None:
                        self._arrive(server_id, dialled)
                        await member.ended.wait()
                        if member.was_open:
                            pause.reset()
                member.called = trio.Event()
                with trio.move_on_after(pause.next_s()):
                    await member.called.wait()

    # --- votes ------------------------------------------------------------------------------------

    def send_vote(self, to: int, vote: Vote) -> None:
        """Send a vote now, or once the server is reachable. Until then, a newer vote replaces it."""
        self._votes[to] = vote
        self.send_pending(to)

    def send_pending(self, server_id: int) -> None:
        """Send the server's pending vote, if a connection is ready for it."""
        connection = self.connection_to(server_id)
        if connection is not None and not connection.unsent_bytes:
            vote = self._votes.pop(server_id, None)
            if vote is not None:
                if not self._takes_lineages(server_id):
                    vote = vote._replace(lineage=None)
                connection.outbox.put(message_codec.encode(vote))
                self._queued(connection)

    # --- connections ------------------------------------------------------------------------------

    def opened(self, connection: PeerConnection) -> PeerConnection | None:
        """Register an open gossip connection, and return the one that it replaces, if any."""
        server_id = connection.server_id
        member = self._members.get(server_id)
        lane = self._out if connection.is_dialled else self._in
        replaced = lane.get(server_id)
        lane[server_id] = connection
        if member is not None:
            if connection.is_dialled:
                member.was_open = True
            else:
                member.called.set()
        self.send_pending(server_id)
        return replaced

    def ended(self, connection: PeerConnection) -> None:
        """Unregister a gossip connection that has ended or failed its handshake."""
        server_id = connection.server_id
        lane = self._out if connection.is_dialled else self._in
        if lane.get(server_id) is connection:
            del lane[server_id]
        member = self._members.get(server_id)
        if connection.is_dialled and member is not None:
            member.ended.set()
