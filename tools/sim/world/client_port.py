"""The simulated client port, which feeds and drains a replica's connections as the real port does."""

from __future__ import annotations

from typing import Final

from tools.sim.world.client_network import ClientNetwork
from zkstore.replica.connection import ClientConnection
from zkstore.replica.replica import Replica
from zkstore.replica.waiting import ConnectionState

_FIRST_PORT: Final = 1024
_PORTS: Final = 60_000


class SimulatedClientPort:
    """The client connections of one server process, by socket number.

    Call `flush` after every event at the server, to send pending output and resume blocked connections.

    Attributes:
        held_bytes_max: the most input that was ever buffered for one blocked client.
    """

    def __init__(self, client_network: ClientNetwork, replica: Replica) -> None:
        self._client_network = client_network
        self._replica = replica
        self._by_socket_id: dict[int, ClientConnection] = {}
        self._socket_id_of: dict[ClientConnection, int] = {}
        self._held: dict[ClientConnection, bytes] = {}
        self.held_bytes_max = 0

    def __len__(self) -> int:
        return len(self._by_socket_id)

    @property
    def has_blocked_input(self) -> bool:
        """Whether input from a blocked client is buffered."""
        return bool(self._held)

    def on_accepted(self, socket_id: int) -> None:
        """Open a connection for a new client."""
        connection = self._replica.open_connection(("10.0.0.1", _FIRST_PORT + socket_id % _PORTS))
        self._by_socket_id[socket_id] = connection
        self._socket_id_of[connection] = socket_id

    def on_data(self, socket_id: int, data: bytes) -> None:
        """Feed a client's bytes to the replica, or buffer them while its connection is blocked."""
        connection = self._by_socket_id.get(socket_id)
        if connection is None:
            return
        if self._replica.is_blocked(connection) or connection in self._held:
            held = self._held[connection] = self._held.get(connection, b"") + data
            self.held_bytes_max = max(self.held_bytes_max, len(held))
            return
        self._replica.receive(connection, data)
        # A reply to an immediate read does not mark the connection ready. The caller must collect the output.
        self._replica.ready[connection] = None

    def on_closed(self, socket_id: int) -> None:
        """Close the connection of a client that has gone."""
        connection = self._by_socket_id.pop(socket_id, None)
        if connection is not None:
            del self._socket_id_of[connection]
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
                socket_id = self._socket_id_of.get(connection)
                if socket_id is not None:
                    self._drain(socket_id, connection)

    def _feed_held(self, connection: ClientConnection) -> None:
        self._replica.receive(connection, self._held.pop(connection))
        self._replica.ready[connection] = None

    def _drain(self, socket_id: int, connection: ClientConnection) -> None:
        replica = self._replica
        self._send(socket_id, connection)
        while connection.paused and not replica.is_blocked(connection) and connection.state == ConnectionState.SERVING:
            replica.receive(connection, b"")
            if not connection.out:
                break
            self._send(socket_id, connection)
        if connection.state == ConnectionState.ENDED:
            del self._by_socket_id[socket_id], self._socket_id_of[connection]
            self._held.pop(connection, None)
            self._client_network.hang_up(socket_id)

    def _send(self, socket_id: int, connection: ClientConnection) -> None:
        if connection.out:
            data = b"".join(connection.out)
            connection.out.clear()
            connection.out_bytes = 0
            self._client_network.send_to_client(socket_id, data)
