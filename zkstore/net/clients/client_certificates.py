"""Remembers when the certificates of connected clients expire, so that the server can warn in time.

An open connection outlives its certificate, so the client would notice the expiry only at its next handshake.
"""

from collections import Counter
from contextlib import suppress
from typing import Final

from zkstore.errors import ProtocolError
from zkstore.model.distinguished_name import summary_of
from zkstore.replica.clients.authentication import authenticate_certificate
from zkstore.replica.connection import ClientConnection
from zkstore.replica.replica import Replica

_ENDED_MAX: Final = 1000  # At most this many certificates of disconnected clients are remembered.


class ClientCertificates:
    """The certificates at one client port, each as (the time of its expiry in ms, its name)."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._by_connection: dict[ClientConnection, tuple[int, str]] = {}
        self._counts: Counter[tuple[int, str]] = Counter()
        self._ended: set[tuple[int, str]] = set()

    def add(self, connection: ClientConnection, certificate: bytes, intermediates: list[bytes]) -> None:
        """Authenticate a connection by its trusted certificate (DER). Raises ProtocolError."""
        authenticate_certificate(self._replica, connection, certificate)
        # OpenSSL has checked the dates already. If they cannot be parsed here, only the warning is lost.
        with suppress(ProtocolError):
            summary = summary_of(certificate)
            first = min([summary, *map(summary_of, intermediates)], key=lambda each: each.not_after_ms)
            name = summary.name if first is summary else f"{summary.name} (through its authority {first.name})"
            key = self._by_connection[connection] = first.not_after_ms, name
            self._counts[key] += 1

    def remove(self, connection: ClientConnection) -> None:
        """Forget a connection that has closed."""
        if (key := self._by_connection.pop(connection, None)) is not None:
            self._counts[key] -= 1
            if not self._counts[key]:
                del self._counts[key]
                if len(self._ended) < _ENDED_MAX:
                    self._ended.add(key)

    def expiring(self, before_ms: int, *, takes_ended: bool = False) -> list[tuple[int, str]]:
        """Return the certificates that expire before `before_ms`, earliest first.

        `takes_ended` adds the certificates whose clients have disconnected since the last such call. The log then also
        covers programs that connect only briefly.
        """
        ended = set()
        if takes_ended:
            ended, self._ended = self._ended, set()
        return sorted((expiry_ms, name) for expiry_ms, name in {*self._counts, *ended} if expiry_ms < before_ms)
