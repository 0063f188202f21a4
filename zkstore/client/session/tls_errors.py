"""Explains a TLS failure to the user: which certificate is at fault, and how to fix it."""

from typing import Final
lazy import ssl

# These are OpenSSL's X509_V_ERR_* codes, which the ssl module has no names for.
_EXPIRED: Final = 10
_NOT_YET_VALID: Final = 9
_UNTRUSTED_ISSUER: Final = frozenset({2, 18, 19, 20, 21})  # The issuer is unknown, or a certificate is self-signed.
_NAME_MISMATCH: Final = frozenset({62, 64})  # for a host name, and for an IP address

_VERIFY_MESSAGES: Final = {
    _EXPIRED: "the server's certificate has expired: give the server a new one",
    _NOT_YET_VALID: "the server's certificate is not valid yet: compare the clocks of both machines",
    **dict.fromkeys(
        _UNTRUSTED_ISSUER,
        "the server's certificate is of an authority that is not trusted here: "
        "trust that authority, by cafile= of the SSLContext or by a command's --ca",
    ),
    **dict.fromkeys(
        _NAME_MISMATCH, "the server's certificate is for another name: connect by a name that the certificate lists"
    ),
}
"""Messages by OpenSSL's verify code."""

_CERTIFICATE_REQUIRED: Final = "the server requires a client certificate: give one, with its key"
_CERTIFICATE_REJECTED: Final = "the server does not accept our certificate: give one from an authority that it trusts"
_NOT_TLS: Final = "this port does not use TLS: connect without it, or to the port that has it"

_REASONS: Final = {
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": _CERTIFICATE_REQUIRED,
    "TLSV1_ALERT_UNKNOWN_CA": _CERTIFICATE_REJECTED,
    "SSLV3_ALERT_BAD_CERTIFICATE": _CERTIFICATE_REJECTED,
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": _CERTIFICATE_REJECTED,
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": (
        "our certificate has expired, or its authority, or the server's revocation list: check their dates"
    ),
    "SSLV3_ALERT_CERTIFICATE_REVOKED": "our certificate was revoked: give a new one",
    # Before TLS 1.3, this alert covers anything that may be missing, including a certificate.
    "SSLV3_ALERT_HANDSHAKE_FAILURE": "the server requires a client certificate, or has no cipher in common with us",
    "TLSV1_ALERT_PROTOCOL_VERSION": "the server and this client have no version of TLS in common",
    "UNSUPPORTED_PROTOCOL": "the server and this client have no version of TLS in common",
    "WRONG_VERSION_NUMBER": _NOT_TLS,
}
"""Messages by OpenSSL's reason name. Most of these are alerts from the server."""


def explain(error: BaseException) -> str | None:
    """Return a message for the TLS problem in an error or its causes, or None if there is none."""
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, ssl.SSLError):
        cause = cause.__cause__
    if cause is None:
        return None
    if isinstance(cause, ssl.SSLCertVerificationError):
        return _VERIFY_MESSAGES.get(
            cause.verify_code, f"the server's certificate is not accepted: {cause.verify_message}"
        )
    if isinstance(cause, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return f"the server hung up: maybe {_NOT_TLS}"
    reason = cause.reason or str(cause)
    return _REASONS.get(reason, reason.replace("_", " ").lower())
