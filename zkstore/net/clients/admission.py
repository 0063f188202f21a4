"""Enforces the client port's connection limits, and evicts dead connections to make room.

When a client's machine loses power or network, its connections look alive until their sessions expire, and would lock
the client out when it returns. So when an address reaches its limit, the port looks for a dead connection to close:

    either side has shut down the connection            dead
    idle for two thirds of the session timeout          dead: a live client would have disconnected by now
    any other connection                                TCP keepalive probes it, which takes up to four seconds

The session survives the eviction, and the client can resume it on another connection.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, final

from zkstore.native import compiled, use_compiled
from zkstore.net import tcp_state
from zkstore.net.clients.client_socket import ClientSocket, PortSettings

_SCAN_INTERVAL_MS: Final = 100
"""The minimum time between scans.

A scan of thousands of connections takes milliseconds, and refused clients may retry immediately.
"""


@dataclass(slots=True)
class _Address:
    """The connections from one address. `next_scan_ms` delays the next scan after one that found no dead client."""

    clients: set[ClientSocket] = field(default_factory=set)
    next_scan_ms: int = 0


@compiled
@final
class Admission:
    """Counts one port's connections by address. `drop` closes a connection and logs the given reason.

    Attributes:
        lent_descriptors: how many of the clients' descriptors the HTTP port's waiters hold.
    """

    __slots__ = ("_by_host", "_count", "_drop", "_probed", "_settings", "lent_descriptors")

    def __init__(self, settings: PortSettings, drop: Callable[[ClientSocket, str], None]) -> None:
        self._settings = settings
        self._drop = drop
        self._count = 0
        self.lent_descriptors = 0
        self._by_host: dict[str, _Address] = {}
        # For each probed client: when the probing ends, and how many requests it had sent when the probing began.
        self._probed: dict[ClientSocket, tuple[int, int]] = {}

    @compiled
    def add(self, client: ClientSocket) -> None:
        """Count a newly opened connection."""
        self._count += 1
        host, _ = client.connection.peer
        if host not in self._by_host:
            self._by_host[host] = _Address()
        self._by_host[host].clients.add(client)

    @compiled
    def remove(self, client: ClientSocket) -> None:
        """Stop counting a closed connection."""
        self._count -= 1
        self._probed.pop(client, None)
        host, _ = client.connection.peer
        clients = self._by_host[host].clients
        clients.remove(client)
        if not clients:
            del self._by_host[host]

    @compiled
    def refusal(self, host: str, now_ms: int) -> str | None:
        """Return the reason to refuse a connection from `host`, or None to admit it. May evict a dead connection."""
        refusal = self._too_many(host)
        if refusal is None or host not in self._by_host:
            return refusal
        dead = self._find_dead(self._by_host[host], now_ms)
        if dead is None:
            return refusal
        self._drop(dead, "its client is gone, and a new client from the same address needs the slot")
        return self._too_many(host)

    def refusal_of_all(self) -> str | None:
        """Return the reason to refuse a connection from any address, if there is one."""
        return self._too_many("")  # No address is named, so this checks the limits on the total.

    @compiled
    def _too_many(self, host: str) -> str | None:
        settings = self._settings
        count = self._count
        limit = settings.connections_per_address_max
        if limit and host in self._by_host and len(self._by_host[host].clients) >= limit:
            return f"there are already {limit} connections from this address (maxClientCnxns)"
        limit = settings.connections_max
        if limit and count >= limit:
            return f"there are already {limit} connections in all (maxCnxns)"
        if not self.has_spare_descriptor():
            limit = settings.descriptors_max
            return f"there are already {limit} connections in all; raise the limit on open files (ulimit -n)"
        return None

    @compiled
    def has_spare_descriptor(self) -> bool:
        """Return whether the limit on open files allows another client or waiter."""
        limit = self._settings.descriptors_max
        return not limit or self._count + self.lent_descriptors < limit

    def _find_dead(self, address: _Address, now_ms: int) -> ClientSocket | None:
        """Return the dead connection that has been idle the longest.

        If no connection is known to be dead, enable keepalive probes and return None.
        """
        if now_ms < address.next_scan_ms:
            return None
        silences = {client: _dead_for_ms(client) for client in address.clients}
        longest = max(silences, key=silences.__getitem__)
        if silences[longest]:
            return longest
        address.next_scan_ms = now_ms + _SCAN_INTERVAL_MS
        for client in address.clients.difference(self._probed):
            self._probed[client] = now_ms + tcp_state.PROBE_MS, client.connection.stats.received
            tcp_state.probe(client.socket)
        return None

    def tick(self, now_ms: int) -> None:
        """Stop probing the clients that have proved alive. Otherwise any short outage would cut them off."""
        for client, (until_ms, received) in list(self._probed.items()):
            if now_ms >= until_ms or client.connection.stats.received != received:
                del self._probed[client]
                tcp_state.stop_probing(client.socket)


def _dead_for_ms(client: ClientSocket) -> int:
    """Return how long a dead connection has been idle (at least 1), or 0 if it may still be alive."""
    silence_ms = tcp_state.silence_ms(client.socket)
    limit_ms = client.connection.timeout_ms * 2 // 3  # It is 0 for a client without a session.
    is_silent = limit_ms > 0 and silence_ms > limit_ms
    return max(silence_ms, 1) if is_silent or not tcp_state.is_open(client.socket) else 0


use_compiled(__name__)
