"""Finds out whether the other servers would still accept this server's certificate after a reload.

Open connections outlive their certificates, so a wrong renewal would otherwise show only at the next election.
Members trust the same authorities, so the server makes a handshake with itself.
`peers.own_host` checks the host names.
"""

import logging
import ssl
from contextlib import suppress
from typing import Any, Final

logger = logging.getLogger(__name__)

_ROUND_TRIPS_MAX: Final = 3


class SelfCheck:
    """The result of the peer port's last handshake with itself.

    Attributes:
        error: why the handshake has failed, or "". A failure counts only after an earlier success, because a server
            may have only the other servers' certificates in its trust store.
        first_certificate, last_certificate: the first and the last certificate that have passed, as `getpeercert`
            returns them, or {}.
    """

    def __init__(self) -> None:
        self.error = ""
        self.first_certificate: dict[str, Any] = {}
        self.last_certificate: dict[str, Any] = {}

    def run(self, dialling: ssl.SSLContext, accepting: ssl.SSLContext) -> None:
        """Make the handshake, and log a new error."""
        error = ""
        try:
            self.last_certificate = _handshake(dialling, accepting)
        except ssl.SSLCertVerificationError as failure:
            error = failure.verify_message
        except ssl.SSLError as failure:
            error = failure.reason or str(failure)
        self.first_certificate = self.first_certificate or self.last_certificate
        if not self.first_certificate:
            return
        if error and error != self.error:
            logger.error(
                "the other servers will refuse this server's certificate: %s. Correct the ssl.quorum.* files before you"
                " restart a server: `zkstore manual security`",
                error,
            )
        self.error = error


def _handshake(dialling: ssl.SSLContext, accepting: ssl.SSLContext) -> dict[str, Any]:
    """Return the certificate that the dialling side has verified. Raises ssl.SSLError."""
    requests = ssl.MemoryBIO()
    replies = ssl.MemoryBIO()
    client = dialling.wrap_bio(replies, requests)
    server = accepting.wrap_bio(requests, replies, server_side=True)
    for side in (client, server) * _ROUND_TRIPS_MAX:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()  # This raises if the handshake is unfinished.
    return client.getpeercert() or {}
