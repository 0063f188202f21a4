"""Finds the clients that take too long to send their handshake, to read their replies, or to close their socket."""

from collections.abc import Callable, Iterator
from typing import Final

from zkstore.common import system
from zkstore.common.slicing import batches
from zkstore.net import tcp_state
from zkstore.net.clients.client_socket import ClientSocket, with_timeouts
from zkstore.net.clients.traffic import Traffic
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState

DRAIN_MS: Final = 2_000
"""How long a client may take to read the last replies of an ended connection."""


class Timeouts:
    """The timeouts of one port. `drop` closes a socket, and `log_end` logs why an ended connection is closed."""

    def __init__(
        self,
        replica: ReplicaState,
        handshake_timeout_ms: int,
        traffic: Traffic,
        drop: Callable[[ClientSocket, str | None], None],
        log_end: Callable[[ClientConnection, str], None],
    ) -> None:
        self._replica = replica
        self._handshake_timeout_ms = handshake_timeout_ms
        self._traffic = traffic
        self._drop = drop
        self._log_end = log_end
        self.are_running = False  # Whether the last sweep found any client with a running timeout.

    def sweep(self, clients: list[ClientSocket]) -> Iterator[None]:
        """Check the timeouts of these clients in slices. Thousands may be due at once, as after a network's failure."""
        self.are_running = False
        for number, batch in enumerate(batches(clients)):
            if number:
                yield
            for client in with_timeouts(batch):
                self.are_running = True
                if client.socket.fileno() >= 0:
                    self._check(client)
                    if client.socket.fileno() < 0:  # The check has closed the socket, which ends the slice.
                        yield

    def log_if_full_for_long(self, client: ClientSocket) -> None:
        """Report a socket to the slow log if it has been full for a long time.

        The client may never read, so the report cannot wait until the socket drains. It is repeated whenever the
        waiting time has doubled.
        """
        slow = self._replica.load.slow
        now_ms = self._replica.now_ms
        waited_ms = now_ms - client.full_since_ms
        if waited_ms >= max(slow.threshold_ms, 2 * client.full_logged_ms):
            client.full_logged_ms = waited_ms
            slow.add_unsent(client.connection, max(client.full_bytes, client.connection.out_bytes), waited_ms, now_ms)

    def _check(self, client: ClientSocket) -> None:
        now_ms = self._replica.now_ms
        connection = client.connection
        if client.interest & system.WRITABLE:
            self.log_if_full_for_long(client)
        if (
            connection.session_id
            and connection.state is not ConnectionState.ENDED
            and (connection.out or client.unread_bytes)
        ):
            self._touch_if_reading(client)

        if client.draining_until_ms is not None:
            if now_ms >= client.draining_until_ms:
                self._drop(client, None)
        elif connection.state is ConnectionState.ENDED:
            self._drop_if_stalled(client)
        elif (
            connection.state is ConnectionState.HANDSHAKE and client.accepted_ms + self._handshake_timeout_ms <= now_ms
        ):
            if client.postponed_input is None:  # Otherwise it is the server that is late.
                self._traffic.silent += 1
                late = f"no ConnectRequest within {self._handshake_timeout_ms} ms of connecting"
                self._drop(client, f"{late} (nio.sessionlessCnxnTimeout)")
        elif connection.flow.is_paused and not connection.out and not client.has_tcp_timeout:
            # While the socket is not read, `replica.flow.gate` keeps the session alive. So TCP has to notice if the
            # client's machine has vanished.
            client.has_tcp_timeout = True
            tcp_state.fail_unless_acknowledged(client.socket, connection.timeout_ms)
        elif client.has_tcp_timeout and not connection.flow.is_paused:
            client.has_tcp_timeout = False
            tcp_state.fail_unless_acknowledged(client.socket, timeout_ms=0)  # 0 restores the system's default.

    def _touch_if_reading(self, client: ClientSocket) -> None:
        """Renew the session of a client that reads slowly.

        The poller would show that progress too late: a full socket becomes writable only once megabytes are free.
        """
        before = client.unread_bytes
        client.unread_bytes = tcp_state.unacknowledged_bytes(client.socket)
        if client.unread_bytes < before:
            self._replica.role.touch(client.connection.session_id)

    def _drop_if_stalled(self, client: ClientSocket) -> None:
        """Drop an ended connection whose client has stopped reading its last replies."""
        now_ms = self._replica.now_ms
        connection = client.connection
        unread_bytes = tcp_state.unacknowledged_bytes(client.socket)
        if client.give_up_ms is None or unread_bytes != client.unread_bytes:
            client.give_up_ms = now_ms + DRAIN_MS
            client.unread_bytes = unread_bytes
        elif now_ms >= client.give_up_ms:
            unread = f"the client has not read {connection.out_bytes} bytes of replies"
            self._log_end(connection, connection.end_reason or unread)
            self._drop(client, None)
