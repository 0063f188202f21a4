"""The simulated client port, which feeds and drains a replica's connections as the real port does."""

from __future__ import annotations

from typing import Final

from tools.sim.world.client_network import Doors
from zkstore.replica.connection import ClientConnection
from zkstore.replica.replica import Replica
from zkstore.replica.waiting import ConnectionState

_FIRST_PORT: Final = 1024
_PORTS: Final = 60_000


class Guests:
    """The client connections of one server process, by socket number.

    Call `flush` after every event at the server, to send pending output and resume blocked connections.

    Attributes:
        held_bytes_max: the most input that was ever buffered for one blocked client.
    """

    def __init__(self, doors: Doors, replica: Replica) -> None:
        self._doors = doors
        self._replica = replica
        self._by_door: dict[int, ClientConnection] = {}
        self._door_of: dict[ClientConnection, int] = {}
        self._held: dict[ClientConnection, bytes] = {}
        self.held_bytes_max = 0

    def __len__(self) -> int:
        return len(self._by_door)

    @property
    def holds_up(self) -> bool:
        """Whether input from a blocked client is buffered."""
        return bool(self._held)

    def accepted(self, door: int) -> None:
        """Open a connection for a new client."""
        connection = self._replica.open_connection(("10.0.0.1", _FIRST_PORT + door % _PORTS))
        self._by_door[door] = connection
        self._door_of[connection] = door

    def came(self, door: int, data: bytes) -> None:
        """Feed a client's bytes to the replica, or buffer them while its connection is blocked."""
        connection = self._by_door.get(door)
        if connection is None:
            return
        if self._replica.is_blocked(connection) or connection in self._held:
            held = self._held[connection] = self._held.get(connection, b"") + data
            self.held_bytes_max = max(self.held_bytes_max, len(held))
            return
        self._replica.receive(connection, data)
        # A reply to an immediate read does not mark the connection ready. The caller must collect the output.
        self._replica.ready[connection] = None

    def broke(self, door: int) -> None:
        """Close the connection of a client that has gone."""
        connection = self._by_door.pop(door, None)
        if connection is not None:
            del self._door_of[connection]
            self._held.pop(connection, None)
            connection.on_socket_closed()

    def flush(self) -> None:
        """Send pending output, and feed the input that was waiting for it."""
        for connection in [one for one in self._held if not self._replica.is_blocked(one)]:
            self._feed_held(connection)
        while self._replica.ready:
            ready = list(self._replica.ready)
            self._replica.ready.clear()
            for connection in ready:
                door = self._door_of.get(connection)
                if door is not None:
                    self._empty(door, connection)

    def _feed_held(self, connection: ClientConnection) -> None:
        self._replica.receive(connection, self._held.pop(connection))
        self._replica.ready[connection] = None

    def _empty(self, door: int, connection: ClientConnection) -> None:
        replica = self._replica
        self._send(door, connection)
        while connection.paused and not replica.is_blocked(connection) and connection.state == ConnectionState.SERVING:
            replica.receive(connection, b"")
            if not connection.out:
                break
            self._send(door, connection)
        if connection.state == ConnectionState.ENDED:
            del self._by_door[door], self._door_of[connection]
            self._held.pop(connection, None)
            self._doors.hang_up(door)

    def _send(self, door: int, connection: ClientConnection) -> None:
        if connection.out:
            data = b"".join(connection.out)
            connection.out.clear()
            connection.out_bytes = 0
            self._doors.answer(door, data)
