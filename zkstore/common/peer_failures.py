"""Why another server cannot be reached. The peer port finds that out, and `zkstore status` chooses a cure by it."""

from enum import StrEnum
from typing import Final, Self


class PeerFailureKind(StrEnum):
    """How a connection has failed. Servers send each other these values in JSON."""

    DNS = "dns"
    CONNECTION_REFUSED = "connection_refused"
    TLS = "tls"
    WRONG_SERVER = "wrong_server"
    HANDSHAKE = "handshake"
    SECRET = "secret"
    DUPLICATE_ID = "duplicate_id"
    NO_ANSWER = "no_answer"


_PHRASES: Final = {
    PeerFailureKind.DUPLICATE_ID: ("two servers seem",),
    PeerFailureKind.TLS: (" certificate ", "TLS: ", "speaks TLS"),
    PeerFailureKind.SECRET: ("different secret", "no secret", "no proof"),
    PeerFailureKind.WRONG_SERVER: ("not a member", "answers there"),
    PeerFailureKind.CONNECTION_REFUSED: ("connection refused",),
    PeerFailureKind.DNS: ("name server", "name resolution", "name or service"),
}
"""What released servers send in place of a code. Each phrase has a space, so that no host name matches it."""


class PeerFailure(str):
    """A reason for the operator, which carries its kind."""

    __slots__ = ("kind",)
    kind: PeerFailureKind

    def __new__(cls, text: str, kind: PeerFailureKind) -> Self:
        failure = super().__new__(cls, text)
        failure.kind = kind
        return failure


def kind_of(reason: str) -> PeerFailureKind:
    """Return the kind of a reason from the peer port. While no attempt has failed, an answer is still missing."""
    return reason.kind if isinstance(reason, PeerFailure) else PeerFailureKind.NO_ANSWER


def reported_kind(stated: str, reason: str) -> str:
    """Return the kind of a failure in a server's report, or "" if nothing shows it.

    A refusal in the handshake crosses the wire only as text.
    """
    if stated not in ("", PeerFailureKind.HANDSHAKE):
        return stated
    return next((kind for kind, phrases in _PHRASES.items() if any(each in reason for each in phrases)), stated)
