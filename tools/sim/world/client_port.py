"""The simulated client port, which runs the real port's turn loop on simulated sockets."""

from collections.abc import Callable
from typing import Final

from tools.harness.checkers.failover import ArrivedRead
from tools.sim.world.client_network import ClientNetwork
from zkstore.net.clients.client_socket import is_owed_replies
from zkstore.protocol.opcodes import WRITES, Opcode
from zkstore.replica.clients import pending_connections
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.loop import TurnLoop
from zkstore.replica.replica import Replica
from zkstore.replica.waiting import ConnectionState, Hold

_FIRST_PORT: Final = 1024
_PORTS: Final = 60_000
_NO_READS: Final = frozenset({*WRITES, Opcode.SYNC})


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
        self._unread_eofs: dict[ClientConnection, None] = {}
        self.held_bytes_max = 0
        self.has_sent = False
        self._accepts = True

    def __len__(self) -> int:
        return len(self._by_socket_id)

    @property
    def is_busy(self) -> bool:
        """Whether another turn has something to do."""
        return self._replica.turns.is_busy or any(
            not each.flow.is_paused for each in (*self._unread, *self._unread_eofs)
        )

    def on_accepted(self, socket_id: int) -> None:
        """Open a connection for a new client."""
        if not self._accepts:
            self._client_network.hang_up(socket_id)
            return
        connection = self._replica.open_connection(("10.0.0.1", _FIRST_PORT + socket_id % _PORTS))
        connection.left_ms = None if self._client_network.is_open(socket_id) else self._replica.now_ms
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
                self._replica.role.touch(connection.session_id)

    def on_closed(self, socket_id: int) -> None:
        """Put the end of file into a client's socket, behind its bytes."""
        if socket_id in self._by_socket_id:
            self._unread_eofs[self._by_socket_id[socket_id]] = None

    def _drop(self, connection: ClientConnection) -> None:
        socket_id = self._socket_id_of.pop(connection)
        del self._by_socket_id[socket_id]
        self._unread.pop(connection, None)
        self._unread_eofs.pop(connection, None)
        connection.on_socket_closed()
        self._client_network.hang_up(socket_id)

    def turn(self) -> None:
        """Take one turn, with the input of all sockets that are being read."""
        self.has_sent = False
        self._loop.begin()
        for connection in [each for each in self._unread_eofs if not (each.flow.is_paused or each in self._unread)]:
            del self._unread_eofs[connection]
            if is_owed_replies(connection):
                pending_connections.on_eof(self._replica, connection)
            else:
                self._drop(connection)
        if arrivals := [(each, self._unread.pop(each)) for each in list(self._unread) if not each.flow.is_paused]:
            reading = [each for each, data in arrivals if _begins_with_read(each, data)]
            self._replica.receive_all(arrivals)
            network = self._client_network
            network.reads += [
                ArrivedRead(each.session_id, network.now_us, was_held=each.flow.hold is Hold.QUORUM) for each in reading
            ]
        self._loop.finish(())

    def settle(self) -> None:
        """See `TurnLoop.settle`."""
        self._loop.settle()

    def stop_accepting(self) -> None:
        """Refuse new clients."""
        self._accepts = False

    def close(self) -> None:
        """Close all sockets without notice."""
        for connection in list(self._socket_id_of):
            self._drop(connection)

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
            is_reset = data and not self._client_network.is_open(socket_id)  # That is a closed socket's answer to data.
            if is_reset or (connection.state == ConnectionState.ENDED and not rest):
                self._drop(connection)


def _begins_with_read(connection: ClientConnection, data: bytes) -> bool:
    """Return whether the data begins with a read that has nothing of its own connection to wait for."""
    is_idle = connection.state is ConnectionState.SERVING and not (connection.waiting or connection.inbox)
    return is_idle and connection.flow.hold is None and connection.opcode_at(data, 0) not in _NO_READS
