"""The state of one accepted client socket, and the client port's limits."""

from __future__ import annotations

import socket
from dataclasses import dataclass

from zkstore import limits
from zkstore.net.clients.client_tls import ClientTls
from zkstore.replica.connection import ClientConnection


@dataclass(frozen=True, slots=True)
class PortSettings:
    """The limits of one client port. For the connection counts, 0 means unlimited.

    `descriptors_max` is also a connection count: the number that the limit on open files allows.
    """

    connections_per_address_max: int = limits.CONNECTIONS_PER_ADDRESS_MAX
    connections_max: int = 0
    descriptors_max: int = 0
    handshake_timeout_ms: int = limits.HANDSHAKE_TIMEOUT_MS


@dataclass(slots=True, eq=False)
class ClientSocket:
    """An accepted socket, and the protocol-level connection that it carries.

    Attributes:
        interest: the poller events that the socket is registered for.
        accepted_ms: when the socket was accepted.
        channel: the TLS state, or None for plaintext.
        may_be_plain: the first byte will show whether the client uses TLS.
        draining_until_ms: set once everything is sent and our side is shut down. Input is discarded until the client
        closes or this deadline passes. Closing immediately could destroy the last reply in flight.
        give_up_ms: the deadline for an ended connection whose client is not reading its last replies.
        unread_bytes: the unacknowledged bytes at the time when `give_up_ms` was set.
        sent_bytes: how much of the first queued frame has been sent.
        is_half_closed: the client has shut down its side, and is waiting for outstanding replies.
    """

    socket: socket.socket
    connection: ClientConnection
    interest: int
    accepted_ms: int
    channel: ClientTls | None = None
    may_be_plain: bool = False
    draining_until_ms: int | None = None
    give_up_ms: int | None = None
    unread_bytes: int = 0
    sent_bytes: int = 0
    is_half_closed: bool = False
