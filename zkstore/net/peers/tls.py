"""Mutual TLS between two servers, over memory buffers.

A certificate proves that the ensemble's authority (ssl.quorum.trustStore.location) trusts its holder. The dialling side
checks here that the certificate matches the dialled host. The accepting side learns the caller's id only from its
Hello, so `connector.HostnameVerifier` checks the certificate then.
"""

import re
import ssl
from collections.abc import Collection, Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any, Final, NamedTuple

from zkstore.common.abridging import first_few
from zkstore.errors import TlsError
from zkstore.net.tls.channel import TlsChannel

_ERROR_MESSAGES: Final = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "the other server shows no certificate (ssl.quorum.keyStore.location there)",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "the other server wants a certificate (ssl.quorum.keyStore.location)",
    "WRONG_VERSION_NUMBER": "the other side does not speak TLS; here it must (sslQuorum=true on all servers)",
    "HTTP_REQUEST": "the other side speaks HTTP",
    "UNSUPPORTED_PROTOCOL": "the other side's version of TLS is too old (ssl.quorum.enabledProtocols)",
    "NO_SHARED_CIPHER": "the other side has no cipher in common with us (ssl.quorum.ciphersuites)",
    "TLSV1_ALERT_UNKNOWN_CA": "the other server does not trust our certificate (ssl.quorum.trustStore.location there)",
    "SSLV3_ALERT_BAD_CERTIFICATE": "the other server does not accept our certificate",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": (
        "our certificate has expired (ssl.quorum.keyStore.location), or that of its authority"
        " (ssl.quorum.trustStore.location there), or the revocation list (zkstore.quorumTlsCrlFile there)"
    ),
    "SSLV3_ALERT_CERTIFICATE_REVOKED": "our certificate was revoked (ssl.quorum.keyStore.location)",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": "the other server does not accept our certificate",
}
_HAS_EXPIRED: Final = 10  # X509_V_ERR_CERT_HAS_EXPIRED, which OpenSSL reports for any certificate of the chain
_NAMES_SHOWN_MAX: Final = 8
"""A refusal that lists the names must fit in `PEER_HANDSHAKE_BYTES_MAX`; some certificates cover a hundred hosts."""


class CertificateNames(NamedTuple):
    """The hosts that a certificate covers: lower-case names, and IP addresses.

    As in Apache ZooKeeper, these are the DNS and IP entries among the subject alternative names, or the common name if
    there are none. An asterisk matches any part of one label.
    """

    hosts: tuple[str, ...]
    addresses: tuple[IPv4Address | IPv6Address, ...] = ()

    @classmethod
    def of(cls, certificate: Mapping[str, Any]) -> CertificateNames:
        """Extract the names from a verified certificate, as `ssl` returns it from `getpeercert`."""
        alternatives = certificate.get("subjectAltName", ())
        hosts = [value for kind, value in alternatives if kind == "DNS"]
        addresses = [address_of(value) for kind, value in alternatives if kind == "IP Address"]
        if not hosts and not addresses:  # Other entries, such as email addresses and URIs, do not name a host.
            parts = [part for parts in certificate.get("subject", ()) for part in parts]
            hosts = [value for kind, value in parts if kind == "commonName"][-1:]  # Of several, the last one counts.
        return cls(
            tuple(host.lower().rstrip(".") for host in hosts),
            tuple(address for address in addresses if address is not None),
        )

    def matches(self, host: str) -> bool:
        """Return whether the certificate covers this host name or address."""
        address = address_of(host)
        if address is not None:
            return address in self.addresses or host in self.hosts
        name = _in_ascii(host).lower().rstrip(".")
        return any(re.fullmatch(_pattern(each), name) for each in self.hosts)

    def __str__(self) -> str:
        names = [*self.hosts, *map(str, self.addresses)]
        return first_few(names, _NAMES_SHOWN_MAX) or "no host at all"


def address_of(host: str) -> IPv4Address | IPv6Address | None:
    """Parse `host` as an IP address, or return None if it is a name."""
    try:
        return ip_address(host.strip().partition("%")[0])
    except ValueError:
        return None


def _pattern(name: str) -> str:
    """Return a regex for a certificate's name. `*.example.com` matches `a.example.com`, but not `a.b.example.com`."""
    before, asterisk, after = name.partition("*")
    return f"{re.escape(before)}[^.]*{re.escape(after)}" if asterisk else re.escape(name)


def _in_ascii(host: str) -> str:
    try:
        return host.encode("idna").decode("ascii")
    except UnicodeError:
        return host


class PeerTls(TlsChannel):
    """The TLS state of one peer connection. Once it is established, both sides are authenticated.

    On the dialling side, the other server's certificate must match one of the hosts in `wanted`. If `wanted` is empty,
    the certificate's names are not checked.

    Attributes:
        names: the names in the other side's certificate, or None until it has been presented.
    """

    _other_side = "the other server"
    _error_messages = _ERROR_MESSAGES

    __slots__ = ("_wanted", "names")

    def __init__(self, context: ssl.SSLContext, dialled: str | None, wanted: Collection[str] = ()) -> None:
        super().__init__(context, dialled)
        self._wanted = wanted
        self.names: CertificateNames | None = None

    def start(self) -> None:
        """Begin the handshake on the dialling side; `outgoing` then has the bytes to send."""
        self.decrypt(b"")

    @classmethod
    def describe_error(cls, error: ssl.SSLError) -> str:
        text = super().describe_error(error)
        if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code == _HAS_EXPIRED:
            text += " (its own, in ssl.quorum.keyStore.location there, or its authority's, in the trustStore here)"
        return text

    def _check_certificate(self, certificate: bytes | None) -> None:
        self.names = CertificateNames.of(self._tls.getpeercert() or {})
        if self._wanted and not any(map(self.names.matches, self._wanted)):
            self.is_established = False  # Queued messages must not be sent to an unverified server.
            raise TlsError(
                f"TLS: the other server's certificate is for {self.names}, not for {' or '.join(self._wanted)}: give "
                "it one that names the host of its server line, or set ssl.quorum.hostnameVerification=false to accept "
                "any certificate from a trusted authority"
            )
