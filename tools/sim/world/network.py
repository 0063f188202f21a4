"""The simulated network between servers: ordered connections that can break, and gossip that can be lost.

Every message travels as the bytes that production would send, and is decoded at the other end. A route is one
direction between two servers. While it is blocked, data on a connection is delayed, as with TCP retransmission, until
the sender times out. The other end finds out only when it sends something, or through its heartbeats. Half-open and
duplicate connections therefore arise naturally.
"""

from collections import deque
from dataclasses import dataclass
from random import Random
from typing import Final, Protocol

from tools.sim.world.clock import Scheduler

_DIAL_TIMEOUT_US: Final = 1_000_000
_RETRY_US: Final = 100_000
_RESUME_US_MAX: Final = 200_000
_HELD_US: Final = 5_000
_BYTE_NS: Final = 10


class Endpoint(Protocol):
    """A server as the network sees it. Calls for an earlier incarnation are ignored."""

    server_id: int
    life: int

    @property
    def is_up(self) -> bool:
        """Whether a process is listening."""

    @property
    def has_power(self) -> bool:
        """Whether its machine responds at all."""

    def on_gossip(self, life: int, sender: int, data: bytes) -> None:
        """Handle a vote, or a message about sessions."""

    def on_link_accepted(self, life: int, wire: SimulatedLink) -> int:
        """Accept a connection, and return this server's link number for it."""

    def on_link_dialled(self, life: int, link: int, server_id: int) -> None:
        """Handle a successful dial."""

    def on_link_data(self, life: int, link: int, data: bytes) -> None:
        """Handle a message."""

    def on_link_broken(self, life: int, link: int) -> None:
        """Handle a broken connection or a failed dial."""


@dataclass(slots=True)
class Route:
    """The current state of one direction between two servers. Fault injection changes these fields."""

    latency_us: int
    jitter_us: int
    byte_ns: int = _BYTE_NS
    blocked: int = 0
    slow: int = 1
    lossy: float = 0.0
    bytes_max: int | None = None  # A longer message never arrives, and holds up all behind it.
    drops_dials: bool = False
    late_us: int = 0  # This and the next are added by lasting slowness.
    late_byte_ns: int = 0

    @property
    def is_slow(self) -> bool:
        """Whether a fault or lasting slowness makes messages take longer."""
        return self.slow > 1 or self.byte_ns > _BYTE_NS or bool(self.late_us or self.late_byte_ns)

    @property
    def has_fault(self) -> bool:
        """Whether more is wrong than lasting slowness."""
        is_slowed = self.slow > 1 or self.byte_ns > _BYTE_NS
        return bool(self.blocked or self.lossy or self.bytes_max or self.drops_dials or is_slowed)

    @property
    def is_good(self) -> bool:
        """Whether nothing is wrong."""
        return not (self.has_fault or self.is_slow)


class HalfLink:
    """One direction of a connection: the data in flight, in order."""

    __slots__ = ("arrives_us", "data", "is_paused", "is_pumping", "queued_bytes", "sender", "unanswered_us", "wire")

    def __init__(self, wire: SimulatedLink, sender: int) -> None:
        self.wire = wire
        self.sender = sender
        self.data: deque[tuple[int, bytes | None]] = deque()  # None marks the close
        self.arrives_us = 0
        self.queued_bytes = 0
        self.is_pumping = self.is_paused = False
        self.unanswered_us = -1


class SimulatedLink:
    """One connection, dialled by side 0. `links` holds each side's number for it."""

    __slots__ = ("endpoints", "halves", "is_open", "is_reset", "links", "lives")

    def __init__(self, dialler: Endpoint, link: int, acceptor: Endpoint) -> None:
        self.endpoints = (dialler, acceptor)
        self.lives = (dialler.life, acceptor.life)
        self.links = [link, 0]
        self.is_open = [True, True]
        self.is_reset = False
        self.halves = (HalfLink(self, 0), HalfLink(self, 1))


class Network:
    """All routes and connections between servers.

    `timeout_us` is how long a sender retransmits before it gives up on a connection. `delay_us_max` is the longest time
    that a message has been due to take on a route without a fault.
    """

    def __init__(self, scheduler: Scheduler, random: Random, timeout_us: int) -> None:
        self._scheduler = scheduler
        self._random = random
        self._timeout_us = timeout_us
        self.routes: dict[tuple[int, int], Route] = {}
        self.endpoints: dict[int, Endpoint] = {}
        self.wires: dict[tuple[int, int, int], tuple[SimulatedLink, int]] = {}
        self.counts = dict.fromkeys(("gossip", "gossip lost", "dials", "messages", "broken"), 0)
        self.longest_bytes = self.delay_us_max = 0
        self._gossiped: dict[tuple[int, int], tuple[int, int]] = {}

    def join(self, endpoint: Endpoint, others: dict[int, Route], back: dict[int, Route]) -> None:
        """Add a server, with its routes to the other servers and back."""
        self.endpoints[endpoint.server_id] = endpoint
        for other, route in others.items():
            self.routes[endpoint.server_id, other] = route
        for other, route in back.items():
            self.routes[other, endpoint.server_id] = route

    # --- gossip -----------------------------------------------------------------------------------

    def gossip(self, sender: int, receiver: int, data: bytes) -> int:
        """Send a vote, which may be lost or duplicated. Return how many were sent on this route in this second."""
        self.counts["gossip"] += 1
        second = self._scheduler.now_us // 1_000_000
        since, sent = self._gossiped.get((sender, receiver), (second, 0))
        sent = sent + 1 if since == second else 1
        self._gossiped[sender, receiver] = (second, sent)
        self.send_gossip(sender, receiver, data)
        return sent

    def send_gossip(self, sender: int, receiver: int, data: bytes) -> None:
        """Send any message by gossip, without counting it as a vote."""
        route = self.routes.get((sender, receiver))
        if route is None or route.blocked or self._random.random() < route.lossy:
            self.counts["gossip lost"] += 1
            return
        copies = 2 if route.lossy and self._random.random() < route.lossy else 1
        for _ in range(copies):
            spread_us = route.jitter_us * (50 if route.lossy else 1)
            delay_us = route.latency_us * route.slow + route.late_us + self._random.randrange(spread_us + 1)
            self._scheduler.call_in(delay_us, self._deliver_gossip, sender, receiver, data)

    def _deliver_gossip(self, sender: int, receiver: int, data: bytes) -> None:
        endpoint = self.endpoints[receiver]
        if not self.routes[sender, receiver].blocked and endpoint.is_up:
            endpoint.on_gossip(endpoint.life, sender, data)

    # --- connections ------------------------------------------------------------------------------

    def dial(self, endpoint: Endpoint, link: int, server_id: int) -> None:
        """Open a connection. The dialler is notified when that succeeds or fails."""
        self.counts["dials"] += 1
        if server_id not in self.endpoints:
            self._scheduler.call_in(_RETRY_US, endpoint.on_link_broken, endpoint.life, link)
            return
        self.connect(endpoint, link, self.endpoints[server_id])

    def answers_dial(self, dialler: Endpoint, acceptor: Endpoint) -> bool:
        """Return whether the acceptor's machine would accept or refuse a connection now."""
        there = self.routes[dialler.server_id, acceptor.server_id]
        back = self.routes[acceptor.server_id, dialler.server_id]
        return acceptor.has_power and not (there.blocked or there.drops_dials or back.blocked)

    def connect(self, endpoint: Endpoint, link: int, acceptor: Endpoint) -> None:
        """Like `dial`, once the other end is found."""
        wire = SimulatedLink(endpoint, link, acceptor)
        self.wires[endpoint.server_id, endpoint.life, link] = (wire, 0)
        self._scheduler.call_in(
            self._delay(endpoint.server_id, acceptor.server_id), self._try_connect, wire, self._scheduler.now_us
        )

    def _try_connect(self, wire: SimulatedLink, since_us: int) -> None:
        dialler, acceptor = wire.endpoints
        if not wire.is_open[0] or dialler.life != wire.lives[0]:
            return
        if not self.answers_dial(dialler, acceptor):
            if self._scheduler.now_us - since_us >= _DIAL_TIMEOUT_US:
                self._lose(wire, 0)
            else:
                self._scheduler.call_in(_RETRY_US, self._try_connect, wire, since_us)
            return
        back_us = self._delay(acceptor.server_id, dialler.server_id)
        wire.halves[1].arrives_us = self._scheduler.now_us + back_us  # no data overtakes the accept
        if not acceptor.is_up:
            self._scheduler.call_in(back_us, self._lose, wire, 0)
            return
        wire.lives = (wire.lives[0], acceptor.life)
        wire.links[1] = acceptor.on_link_accepted(acceptor.life, wire)
        self.wires[acceptor.server_id, acceptor.life, wire.links[1]] = (wire, 1)
        self._scheduler.call_in(back_us, self._complete_dial, wire)

    def _complete_dial(self, wire: SimulatedLink) -> None:
        if wire.is_open[0]:
            dialler, acceptor = wire.endpoints
            dialler.on_link_dialled(wire.lives[0], wire.links[0], acceptor.server_id)

    def send(self, server_id: int, life: int, link: int, data: bytes) -> int:
        """Send on a connection, and return how many bytes are queued on it. A broken connection drops the data."""
        found = self.wires.get((server_id, life, link))
        if found is None:
            return 0
        wire, side = found
        if side == 0 and wire.links[1] == 0:
            return 0
        half = wire.halves[side]
        self.counts["messages"] += 1
        self._put(half, data)
        return half.queued_bytes

    def queued_bytes(self, server_id: int, life: int, link: int) -> int:
        """Return how many bytes this end has queued."""
        found = self.wires.get((server_id, life, link))
        return 0 if found is None else found[0].halves[found[1]].queued_bytes

    def pause(self, server_id: int, life: int, link: int, is_paused: bool) -> None:
        """Stop or resume reading at this end."""
        if (found := self.wires.get((server_id, life, link))) is not None:
            found[0].halves[1 - found[1]].is_paused = is_paused

    def hang_up(self, server_id: int, life: int, link: int) -> None:
        """Close a connection. The other end receives the data in flight, and then the close."""
        found = self.wires.pop((server_id, life, link), None)
        if found is not None:
            wire, side = found
            wire.is_open[side] = False
            if wire.links[1]:
                self._put(wire.halves[side], None)

    def end_life(self, server_id: int, life: int, *, is_power: bool) -> None:
        """Handle a server's crash. Its OS closes the connections, unless the machine lost power."""
        for key in [key for key in self.wires if key[:2] == (server_id, life)]:
            wire, side = self.wires[key]
            if is_power:
                del self.wires[key]
                wire.is_open[side] = False
                half = wire.halves[side]
                half.data.clear()
                half.queued_bytes = 0
            else:
                self.hang_up(*key)

    def reset(self, one: int, other: int) -> int:
        """Reset all connections between two servers, losing the data in flight. Return how many there were."""
        wires = [
            wire for (_, _, _), (wire, side) in self.wires.items()
            if side == 0 and {wire.endpoints[0].server_id, wire.endpoints[1].server_id} == {one, other}
        ]  # fmt: skip
        for wire in wires:
            wire.is_reset = bool(wire.links[1])
            for side in (0, 1):
                wire.halves[side].data.clear()
                wire.halves[side].queued_bytes = 0
                if wire.is_open[side] and (side == 0 or wire.links[1]):
                    self._scheduler.call_in(self._random.randrange(_RESUME_US_MAX), self._lose, wire, side)
        return len(wires)

    # --- routes -----------------------------------------------------------------------------------

    def block(self, sender: int, receiver: int) -> None:
        """Block all traffic in this direction. Blocks nest."""
        self.routes[sender, receiver].blocked += 1

    def unblock(self, sender: int, receiver: int) -> None:
        """Remove one block."""
        self.routes[sender, receiver].blocked -= 1

    def heal(self) -> None:
        """Remove all faults from all routes."""
        for route in self.routes.values():
            route.blocked, route.slow, route.lossy = 0, 1, 0.0
            route.byte_ns, route.bytes_max, route.drops_dials = _BYTE_NS, None, False
            route.late_us = route.late_byte_ns = 0

    # --- internals ------------------------------------------------------------------------------------

    def _delay(self, sender: int, receiver: int) -> int:
        route = self.routes[sender, receiver]
        return (route.latency_us + self._random.randrange(route.jitter_us + 1)) * route.slow + route.late_us

    def _put(self, half: HalfLink, data: bytes | None) -> None:
        if half.wire.is_reset:
            return  # Until its ends notice, it must not deliver what follows the data that was lost.
        sender, receiver = half.wire.endpoints[half.sender], half.wire.endpoints[1 - half.sender]
        route = self.routes[sender.server_id, receiver.server_id]
        size = len(data) if data is not None else 0
        now_us = self._scheduler.now_us
        half.arrives_us = max(half.arrives_us, now_us + self._delay(sender.server_id, receiver.server_id))
        half.arrives_us += size * (route.byte_ns * route.slow + route.late_byte_ns) // 1000
        if half.arrives_us - now_us > self.delay_us_max and not route.has_fault:
            self.delay_us_max = half.arrives_us - now_us
        half.data.append((half.arrives_us, data))
        half.queued_bytes += size
        self.longest_bytes = max(self.longest_bytes, half.queued_bytes)
        if not half.is_pumping:
            half.is_pumping = True
            self._scheduler.call_at(half.arrives_us, self._pump, half)

    def _pump(self, half: HalfLink) -> None:
        """Deliver the next message, or retry later if it cannot be delivered."""
        wire, side = half.wire, 1 - half.sender
        sender, receiver = wire.endpoints[half.sender], wire.endpoints[side]
        route = self.routes[sender.server_id, receiver.server_id]
        now_us = self._scheduler.now_us
        half.is_pumping = False
        if not half.data:
            return
        is_too_long = route.bytes_max is not None and len(half.data[0][1] or b"") > route.bytes_max
        if route.blocked or is_too_long or not receiver.has_power:
            self._wait(half, now_us)
            return
        half.unanswered_us = -1
        if not wire.is_open[side] or receiver.life != wire.lives[side]:
            # The receiving socket is gone, so the sender gets a reset.
            half.data.clear()
            half.queued_bytes = 0
            self._scheduler.call_in(self._delay(receiver.server_id, sender.server_id), self._lose, wire, half.sender)
            return
        if half.is_paused:
            half.is_pumping = True
            self._scheduler.call_in(_HELD_US, self._pump, half)
            return
        arrives_us, data = half.data[0]
        if arrives_us <= now_us:
            half.data.popleft()
            if data is None:
                self._lose(wire, side)
                return
            half.queued_bytes -= len(data)
            receiver.on_link_data(wire.lives[side], wire.links[side], data)
        if half.data and not half.is_pumping:
            half.is_pumping = True
            self._scheduler.call_at(half.data[0][0], self._pump, half)

    def _wait(self, half: HalfLink, now_us: int) -> None:
        """Retransmit until the sender times out."""
        if half.unanswered_us < 0:
            half.unanswered_us = now_us
        if now_us - half.unanswered_us >= self._timeout_us:
            half.data.clear()
            half.queued_bytes = 0
            self._lose(half.wire, half.sender)
            return
        half.is_pumping = True
        half.arrives_us = max(half.arrives_us, now_us)
        self._scheduler.call_in(1 + self._random.randrange(_RESUME_US_MAX), self._pump, half)

    def _lose(self, wire: SimulatedLink, side: int) -> None:
        """Notify one end that the connection is gone."""
        if wire.is_open[side]:
            wire.is_open[side] = False
            self.counts["broken"] += 1
            endpoint = wire.endpoints[side]
            self.wires.pop((endpoint.server_id, wire.lives[side], wire.links[side]), None)
            endpoint.on_link_broken(wire.lives[side], wire.links[side])
