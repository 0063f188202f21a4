"""The simulated network between clients and servers: ordered byte streams that can break.

A client holds a `SimulatedSocket`. The server's `SimulatedListener` knows the same connection by a number. While a
server is blocked, bytes are silently delayed, as with TCP retransmission. A server that loses power is silent too. Its
clients find out by their own timeouts, or when it restarts and resets their connections. While a server stands still,
its kernel accepts connections, and keeps their bytes and their end of file.
"""

from collections import deque
from collections.abc import Callable
from random import Random
from typing import Final, Protocol

from tools.harness.checkers.failover import ArrivedRead
from tools.harness.clients.client import ConnectionHandler, FrameLink
from tools.sim.world.clock import Scheduler

_LATENCY_US: Final = 100
_JITTER_US: Final = 1_500
_BYTE_NS: Final = 10
_RETRY_US_MAX: Final = 100_000


class SimulatedListener(Protocol):
    """A server as the client network sees it. Calls for an earlier incarnation are ignored."""

    server_id: int
    life: int

    @property
    def is_up(self) -> bool:
        """Whether a process is listening."""

    @property
    def has_power(self) -> bool:
        """Whether its machine responds at all."""

    def client_accepted(self, life: int, socket_id: int) -> None:
        """Handle a new connection."""

    def client_came(self, life: int, socket_id: int, data: bytes) -> None:
        """Handle bytes from a client."""

    def client_has_read(self, life: int, socket_id: int) -> None:
        """Handle room in a socket that was full."""

    def client_broke(self, life: int, socket_id: int) -> None:
        """Handle a closed connection."""


class _Direction:
    """One direction of a connection: the data in flight, in order. None marks the close."""

    __slots__ = ("arrives_us", "data", "is_open", "is_pumping")

    def __init__(self) -> None:
        self.data: deque[tuple[int, bytes | None]] = deque()
        self.arrives_us = 0
        self.is_open = True
        self.is_pumping = False


class SimulatedSocket:
    """The client's end of a connection. `life` is the server incarnation that accepted it, or -1 until then."""

    __slots__ = ("_network", "down", "is_full", "is_open", "life", "listener", "number", "server", "up")

    def __init__(
        self, network: ClientNetwork, number: int, server: SimulatedListener, listener: ConnectionHandler
    ) -> None:
        self._network = network
        self.number = number
        self.server = server
        self.listener = listener
        self.is_open = True
        self.is_full = False
        self.life = -1
        self.up = _Direction()
        self.down = _Direction()

    def send(self, data: bytes) -> None:
        """Send bytes to the server."""
        self._network.put(self, self.up, data)

    def close(self) -> None:
        self.is_open = False
        self._network.put(self, self.up, None)


class ClientNetwork:
    """All connections between clients and servers. If `socket_bytes` is set, no more are on their way to one client.

    Attributes:
        counts: the numbers of connections made, of those broken by `cut`, of chunks delivered to servers, and of the
            times that a socket was full.
        reads: each read that has reached a server, and had no earlier request to wait for.
    """

    def __init__(self, scheduler: Scheduler, random: Random, socket_bytes: int = 0) -> None:
        self._socket_bytes = socket_bytes
        self._scheduler = scheduler
        self._random = random
        self._servers: dict[int, SimulatedListener] = {}
        self._sockets: dict[int, SimulatedSocket] = {}
        self._closing: dict[int, SimulatedSocket] = {}  # The server has closed these, and its kernel still sends.
        self._blocked: dict[int, int] = {}
        self._number = 0
        self.counts = dict.fromkeys(("connections", "cut", "bursts", "full"), 0)
        self.reads: list[ArrivedRead] = []

    @property
    def now_us(self) -> int:
        """The simulated time."""
        return self._scheduler.now_us

    @property
    def blocked(self) -> frozenset[int]:
        """The servers that no client reaches now."""
        return frozenset(server_id for server_id, count in self._blocked.items() if count > 0)

    def connect(self, server_id: int, listener: ConnectionHandler) -> SimulatedSocket:
        """Start to connect. The socket closes if no process listens, and hangs while the machine is unreachable."""
        self._number += 1
        self.counts["connections"] += 1
        socket = SimulatedSocket(self, self._number, self._servers[server_id], listener)
        self._scheduler.call_in(self._delay(), self._try_connect, socket)
        return socket

    def call_at(self, time_us: int, action: Callable[[], None]) -> None:
        self._scheduler.call_at(time_us, action)

    # --- for servers ------------------------------------------------------------------------------

    def join(self, server: SimulatedListener) -> None:
        """Register a server that clients can connect to, whether or not it is up."""
        self._servers[server.server_id] = server

    def is_open(self, socket_id: int) -> bool:
        """Return whether a server's kernel has not seen the end of a connection."""
        return socket_id in self._sockets

    def send_to_client(self, socket_id: int, data: bytes) -> int:
        """Send bytes to a client, and return how many its socket has taken. They are dropped if it is gone."""
        found = self._sockets.get(socket_id)
        if found is None:
            return len(data)
        if found.is_full:
            return 0
        if self._socket_bytes:
            room = self._socket_bytes - sum(len(chunk or b"") for _, chunk in found.down.data)
            found.is_full, data = len(data) > room, data[:room]
            self.counts["full"] += found.is_full
        if data:
            self.put(found, found.down, data)
        return len(data)

    def hang_up(self, socket_id: int) -> None:
        """Close a connection. The client receives the data in flight, and then the close."""
        found = self._sockets.pop(socket_id, None)
        if found is not None:
            self._closing[socket_id] = found
            self.put(found, found.down, None)
            found.up.is_open = False

    def on_server_crash(self, server_id: int, life: int, *, is_power: bool) -> None:
        """Handle a server's crash. Its OS closes the connections, unless the machine lost power."""
        for socket in [
            socket for socket in self._sockets.values() if (socket.server.server_id, socket.life) == (server_id, life)
        ]:
            if is_power:
                self._drop_unsent(self._sockets.pop(socket.number))
            else:
                self.hang_up(socket.number)
        if is_power:
            for socket in [socket for socket in self._closing.values() if socket.server.server_id == server_id]:
                self._drop_unsent(self._closing.pop(socket.number))
                socket.up.is_open = socket.is_open  # The client has not seen the close, so it may send again.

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
        sockets = [socket for socket in self._sockets.values() if socket.server.server_id == server_id]
        sockets = [socket for socket in sockets if self._random.random() < share]
        for socket in sockets:
            self.counts["cut"] += 1
            for direction in (socket.up, socket.down):
                # A close that is under way stays, or else that side would never learn of the end.
                direction.data = deque(each for each in direction.data if each[1] is None)
                self.put(socket, direction, None)
        return len(sockets)

    # --- internals ------------------------------------------------------------------------------------

    def _delay(self) -> int:
        return _LATENCY_US + self._random.randrange(_JITTER_US)

    def _drop_unsent(self, socket: SimulatedSocket) -> None:
        socket.down.data.clear()
        socket.down.is_open = True  # A close in flight is lost too, so the later reset must get through.

    def _is_unreachable(self, socket: SimulatedSocket) -> bool:
        return not socket.server.has_power or self._blocked.get(socket.server.server_id, 0) > 0

    def _try_connect(self, socket: SimulatedSocket) -> None:
        """Try to establish the connection, and retry for as long as the client waits."""
        if not socket.is_open:
            return
        if isinstance(socket.listener, FrameLink):
            socket.listener.on_dialling(self._is_unreachable(socket))
        if self._is_unreachable(socket):
            self._scheduler.call_in(1 + self._random.randrange(_RETRY_US_MAX), self._try_connect, socket)
        elif not socket.server.is_up:
            self.put(socket, socket.down, None)
        else:
            socket.life = socket.server.life
            self._sockets[socket.number] = socket
            socket.server.client_accepted(socket.life, socket.number)
            self._start(socket, socket.up)

    def put(self, socket: SimulatedSocket, direction: _Direction, data: bytes | None) -> None:
        """Send in one direction; None closes it."""
        if not direction.is_open:
            return
        direction.is_open = data is not None
        size = 0 if data is None else len(data)
        direction.arrives_us = (
            max(direction.arrives_us, self._scheduler.now_us + self._delay()) + size * _BYTE_NS // 1000
        )
        direction.data.append((direction.arrives_us, data))
        if direction is socket.down or socket.life >= 0:
            self._start(socket, direction)

    def _start(self, socket: SimulatedSocket, direction: _Direction) -> None:
        if direction.data and not direction.is_pumping:
            direction.is_pumping = True
            self._scheduler.call_at(direction.data[0][0], self._pump, socket, direction)

    def _pump(self, socket: SimulatedSocket, direction: _Direction) -> None:
        """Deliver the next chunk, or retry later if it cannot be delivered."""
        direction.is_pumping = False
        if not direction.data:
            return
        if self._is_unreachable(socket):
            self._wait(socket, direction, 1 + self._random.randrange(_RETRY_US_MAX))
        else:
            _, data = direction.data.popleft()
            if direction is socket.down and data is None:
                self._closing.pop(socket.number, None)
            if direction is socket.up:
                self._arrive_up(socket, data)
            elif socket.is_open:
                self._arrive_down(socket, data)
            self._start(socket, direction)

    def _wait(self, socket: SimulatedSocket, direction: _Direction, delay_us: int) -> None:
        direction.is_pumping = True
        self._scheduler.call_in(delay_us, self._pump, socket, direction)

    def _arrive_up(self, socket: SimulatedSocket, data: bytes | None) -> None:
        if socket.number not in self._sockets:
            if socket.server.life != socket.life:
                self.put(socket, socket.down, None)  # The restarted server resets the unknown connection.
        elif data is None:
            del self._sockets[socket.number]
            socket.server.client_broke(socket.life, socket.number)
        else:
            self.counts["bursts"] += 1
            socket.server.client_came(socket.life, socket.number, data)

    def _arrive_down(self, socket: SimulatedSocket, data: bytes | None) -> None:
        if data is None:
            socket.is_open = False
            socket.listener.closed()
        else:
            socket.listener.received(data)
            if socket.is_full and not (isinstance(socket.listener, FrameLink) and socket.listener.is_detached):
                socket.is_full = False
                socket.server.client_has_read(socket.life, socket.number)
