"""The simulated network between clients and servers: ordered byte streams that can break.

A client holds a `SimulatedSocket`. The server's `SimulatedListener` knows the same connection by a number. While a
server is blocked, bytes are silently delayed, as with TCP retransmission. A server that loses power is silent too. Its
clients find out by their own timeouts, or when it restarts and resets their connections.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from random import Random
from typing import Final, Protocol

from tools.harness.clients.client import Ear
from tools.sim.world.clock import Agenda

_LATENCY_US: Final = 100
_JITTER_US: Final = 1_500
_BYTE_NS: Final = 10
_RETRY_US_MAX: Final = 100_000
_HELD_US: Final = 5_000


class Porch(Protocol):
    """A server as the client network sees it. Calls for an earlier incarnation are ignored."""

    server_id: int
    life: int

    @property
    def is_up(self) -> bool:
        """Whether a process is listening."""

    @property
    def has_power(self) -> bool:
        """Whether its machine responds at all."""

    @property
    def is_choked(self) -> bool:
        """Whether it has stopped reading for now."""

    def client_accepted(self, life: int, door: int) -> None:
        """Handle a new connection."""

    def client_came(self, life: int, door: int, data: bytes) -> None:
        """Handle bytes from a client."""

    def client_broke(self, life: int, door: int) -> None:
        """Handle a closed connection."""


class _Way:
    """One direction of a connection: the data in flight, in order. None marks the close."""

    __slots__ = ("arrives_us", "data", "is_open", "is_pumping")

    def __init__(self) -> None:
        self.data: deque[tuple[int, bytes | None]] = deque()
        self.arrives_us = 0
        self.is_open = True
        self.is_pumping = False


class Door:
    """The client's end of a connection. `incarnation` is that of the server that accepted it, or -1 until then."""

    __slots__ = ("_doors", "down", "ear", "is_heard", "life", "number", "porch", "up")

    def __init__(self, doors: Doors, number: int, porch: Porch, ear: Ear) -> None:
        self._doors = doors
        self.number = number
        self.porch = porch
        self.ear = ear
        self.is_heard = True
        self.life = -1
        self.up = _Way()
        self.down = _Way()

    def send(self, data: bytes) -> None:
        """Send bytes to the server."""
        self._doors.put(self, self.up, data)

    def close(self) -> None:
        self.is_heard = False
        self._doors.put(self, self.up, None)


class Doors:
    """All connections between clients and servers.

    Attributes:
        counts: the numbers of connections made, connections broken by `cut`, and chunks delivered to servers.
    """

    def __init__(self, agenda: Agenda, random: Random) -> None:
        self._agenda = agenda
        self._random = random
        self._porches: dict[int, Porch] = {}
        self._doors: dict[int, Door] = {}
        self._blocked: dict[int, int] = {}
        self._number = 0
        self.counts = dict.fromkeys(("connections", "cut", "bursts"), 0)

    @property
    def now_us(self) -> int:
        """The simulated time."""
        return self._agenda.now_us

    def connect(self, server_id: int, ear: Ear) -> Door:
        """Start to connect. The socket closes if no process listens, and hangs while the machine is unreachable."""
        self._number += 1
        self.counts["connections"] += 1
        door = Door(self, self._number, self._porches[server_id], ear)
        self._agenda.call_in(self._delay(), self._knock, door)
        return door

    def call_at(self, time_us: int, action: Callable[[], None]) -> None:
        self._agenda.call_at(time_us, action)

    # --- for servers ------------------------------------------------------------------------------

    def join(self, porch: Porch) -> None:
        """Register a server that clients can connect to, whether or not it is up."""
        self._porches[porch.server_id] = porch

    def answer(self, door: int, data: bytes) -> None:
        """Send bytes to a client. They are dropped if it is gone."""
        found = self._doors.get(door)
        if found is not None:
            self.put(found, found.down, data)

    def hang_up(self, door: int) -> None:
        """Close a connection. The client receives the data in flight, and then the close."""
        found = self._doors.pop(door, None)
        if found is not None:
            self.put(found, found.down, None)
            found.up.is_open = False

    def end_life(self, server_id: int, life: int, *, is_power: bool) -> None:
        """Handle a server's crash. Its OS closes the connections, unless the machine lost power."""
        for door in [door for door in self._doors.values() if (door.porch.server_id, door.life) == (server_id, life)]:
            if is_power:
                del self._doors[door.number]
                door.down.data.clear()
            else:
                self.hang_up(door.number)

    # --- faults -----------------------------------------------------------------------------------

    def block(self, server_id: int) -> None:
        """Block traffic between a server and all clients. Blocks nest."""
        self._blocked[server_id] = self._blocked.get(server_id, 0) + 1

    def unblock(self, server_id: int) -> None:
        """Remove one block."""
        self._blocked[server_id] -= 1

    def heal(self) -> None:
        """Remove all blocks."""
        self._blocked.clear()

    def cut(self, server_id: int, share: float) -> int:
        """Reset a random share of a server's connections, losing the data in flight. Return how many were reset."""
        doors = [door for door in self._doors.values() if door.porch.server_id == server_id]
        doors = [door for door in doors if self._random.random() < share]
        for door in doors:
            self.counts["cut"] += 1
            door.up.data.clear()
            door.down.data.clear()
            self.put(door, door.up, None)
            self.put(door, door.down, None)
        return len(doors)

    # --- internals ------------------------------------------------------------------------------------

    def _delay(self) -> int:
        return _LATENCY_US + self._random.randrange(_JITTER_US)

    def _is_away(self, door: Door) -> bool:
        return not door.porch.has_power or self._blocked.get(door.porch.server_id, 0) > 0

    def _knock(self, door: Door) -> None:
        """Try to establish the connection, and retry for as long as the client waits."""
        if not door.is_heard:
            return
        if self._is_away(door):
            self._agenda.call_in(1 + self._random.randrange(_RETRY_US_MAX), self._knock, door)
        elif not door.porch.is_up:
            self.put(door, door.down, None)
        else:
            door.life = door.porch.life
            self._doors[door.number] = door
            door.porch.client_accepted(door.life, door.number)
            self._start(door, door.up)

    def put(self, door: Door, way: _Way, data: bytes | None) -> None:
        """Send in one direction; None closes it."""
        if not way.is_open:
            return
        way.is_open = data is not None
        size = 0 if data is None else len(data)
        way.arrives_us = max(way.arrives_us, self._agenda.now_us + self._delay()) + size * _BYTE_NS // 1000
        way.data.append((way.arrives_us, data))
        if way is door.down or door.life >= 0:
            self._start(door, way)

    def _start(self, door: Door, way: _Way) -> None:
        if way.data and not way.is_pumping:
            way.is_pumping = True
            self._agenda.call_at(way.data[0][0], self._pump, door, way)

    def _pump(self, door: Door, way: _Way) -> None:
        """Deliver the next chunk, or retry later if it cannot be delivered."""
        way.is_pumping = False
        if not way.data:
            return
        if self._is_away(door):
            self._wait(door, way, 1 + self._random.randrange(_RETRY_US_MAX))
        elif way is door.up and door.porch.is_choked:
            self._wait(door, way, _HELD_US)
        else:
            _, data = way.data.popleft()
            if way is door.up:
                self._arrive_up(door, data)
            elif door.is_heard:
                self._arrive_down(door, data)
            self._start(door, way)

    def _wait(self, door: Door, way: _Way, delay_us: int) -> None:
        way.is_pumping = True
        self._agenda.call_in(delay_us, self._pump, door, way)

    def _arrive_up(self, door: Door, data: bytes | None) -> None:
        if door.number not in self._doors:
            if door.porch.life != door.life:
                self.put(door, door.down, None)  # The restarted server resets the unknown connection.
        elif data is None:
            del self._doors[door.number]
            door.porch.client_broke(door.life, door.number)
        else:
            self.counts["bursts"] += 1
            door.porch.client_came(door.life, door.number, data)

    def _arrive_down(self, door: Door, data: bytes | None) -> None:
        if data is None:
            door.is_heard = False
            door.ear.closed()
        else:
            door.ear.received(data)
