"""The simulated client port, which runs the real port's turn loop on simulated sockets."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tools.sim.world.client_network import ClientNetwork
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.loop import TurnLoop
from zkstore.replica.replica import Replica
from zkstore.replica.waiting import ConnectionState

_FIRST_PORT: Final = 1024
_PORTS: Final = 60_000


class SimulatedClientPort:
    """The client connections of one server process, by socket number.

    Call `turn` after every event at the server, and again while `is_busy`. For `propose`, see `TurnLoop`.

    Attributes:
        held_bytes_max: the most input that has ever waited in one client's socket.
        has_sent: whether the last turn had output.
    """

    def __init__(self, client_network: ClientNetwork, replica: Replica, propose: Callable[[], None]) -> None:
        self._loop = TurnLoop(replica, propose, self._send)
        self._client_network = client_network
        self._replica = replica
        self._by_socket_id: dict[int, ClientConnection] = {}
        self._socket_id_of: dict[ClientConnection, int] = {}
        self._unread: dict[ClientConnection, bytes] = {}
        self.held_bytes_max = 0
        self.has_sent = False

    def __len__(self) -> int:
        return len(self._by_socket_id)

    @property
    def is_busy(self) -> bool:
        """Whether another turn has something to do."""
        unread = self._unread
        return self._replica.turns.is_busy or (bool(unread) and any(not each.is_paused for each in unread))

    def on_accepted(self, socket_id: int) -> None:
        """Open a connection for a new client."""
        connection = self._replica.open_connection(("10.0.0.1", _FIRST_PORT + socket_id % _PORTS))
        self._by_socket_id[socket_id] = connection
        self._socket_id_of[connection] = socket_id

    def on_data(self, socket_id: int, data: bytes) -> None:
        """Put a client's bytes into its socket."""
        connection = self._by_socket_id.get(socket_id)
        if connection is not None:
            unread = self._unread[connection] = self._unread.get(connection, b"") + data
            self.held_bytes_max = max(self.held_bytes_max, len(unread))

    def on_writable(self, socket_id: int) -> None:
        """Go on sending to a client whose socket was full. As in the real port, its reading counts as activity."""
        connection = self._by_socket_id.get(socket_id)
        if connection is not None:
            self._replica.ready[connection] = None
            if connection.session_id:
                self._replica.touch(connection.session_id)

    def on_closed(self, socket_id: int) -> None:
        """Close the connection of a client that has gone."""
        connection = self._by_socket_id.pop(socket_id, None)
        if connection is not None:
            del self._socket_id_of[connection]
            self._unread.pop(connection, None)
            connection.on_socket_closed()

    def turn(self) -> None:
        """Take one turn, with the input of all sockets that are being read."""
        self.has_sent = False
        self._loop.begin()
        if self._unread and (readable := [each for each in self._unread if not each.is_paused]):
            self._replica.receive_all([(each, self._unread.pop(each)) for each in readable])
        self._loop.finish(())

    def settle(self) -> None:
        """See `TurnLoop.settle`."""
        self._loop.settle()

    def _send(self, connections: list[ClientConnection]) -> None:
        self.has_sent = True
        for connection in connections:
            socket_id = self._socket_id_of.get(connection)
            if socket_id is None:
                continue
            data = b"".join(connection.out)
            assert len(data) == connection.out_bytes, "the count of unsent bytes is wrong"
            rest = data and data[self._client_network.send_to_client(socket_id, data) :]
            connection.out[:], connection.out_bytes = [rest] if rest else [], len(rest)
            self._replica.gate.on_sent(connection)
            if connection.state == ConnectionState.ENDED and not rest:
                self.on_closed(socket_id)
                self._client_network.hang_up(socket_id)
