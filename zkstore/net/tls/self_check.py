"""Finds out whether the other servers would still accept this server's certificate after a reload.

Open connections outlive their certificates, so a wrong renewal would otherwise show only at the next election.
Members trust the same authorities, so the server makes a handshake with itself. That does not check host names.
"""

from __future__ import annotations

import logging
import ssl
from contextlib import suppress
from typing import Final

logger = logging.getLogger(__name__)

_ROUND_TRIPS_MAX: Final = 3


class SelfCheck:
    """The result of the peer port's last handshake with itself.

    Attributes:
        error: why the handshake has failed, or "". A failure counts only after an earlier success, because a server
            may have only the other servers' certificates in its trust store.
    """

    def __init__(self) -> None:
        self.error = ""
        self._has_passed = False

    def run(self, dialling: ssl.SSLContext, accepting: ssl.SSLContext) -> None:
        """Make the handshake, and log a new error."""
        error = _handshake_error(dialling, accepting)
        self._has_passed = self._has_passed or not error
        if not self._has_passed:
            return
        if error and error != self.error:
            logger.error(
                "the other servers will refuse this server's certificate: %s. Correct the ssl.quorum.* files before you"
                " restart a server: `zkstore manual security`",
                error,
            )
        self.error = error


def _handshake_error(dialling: ssl.SSLContext, accepting: ssl.SSLContext) -> str:
    requests = ssl.MemoryBIO()
    replies = ssl.MemoryBIO()
    sides = dialling.wrap_bio(replies, requests), accepting.wrap_bio(requests, replies, server_side=True)
    try:
        for side in sides * _ROUND_TRIPS_MAX:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    except ssl.SSLError as error:
        return error.reason or str(error)
    return ""
