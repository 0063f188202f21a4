"""Checks whole certificate chains against revocation lists, in handshakes and on open connections.

OpenSSL is told to check only the first certificate of a chain. Its check of whole chains demands a list from every
authority. If the operator had no list from the root authority, that check would lock out all clients.
"""

from __future__ import annotations

import hashlib
import ssl
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, NamedTuple

lazy from cryptography import x509

from zkstore.key_files.pem import Block
from zkstore.net.tls.expiry import Expiry
from zkstore.net.tls.full_handshakes import FullHandshakeContext

_NEVER: Final = datetime.max.replace(tzinfo=UTC)
_CERTIFICATE_REVOKED: Final = 23  # X509_V_ERR_CERT_REVOKED


class _Certificate(NamedTuple):
    subject: x509.Name
    issuer: x509.Name
    serial_number: int


class Revocations:
    """The certificates that these revocation lists name. The constructor raises ValueError.

    Attributes:
        hash: equal for lists that name the same certificates, and "" if they name none.
        expiries: when each authority's last list expires. OpenSSL then refuses all certificates of that authority.
    """

    def __init__(self, lists: Iterable[Block], authorities: Iterable[Block] = ()) -> None:
        self._parse = x509.load_der_x509_certificate
        self._revoked: dict[x509.Name, set[int]] = {}
        ends: dict[str, datetime] = {}
        for block in lists:
            crl = x509.load_der_x509_crl(block.der)
            self._revoked.setdefault(crl.issuer, set()).update(entry.serial_number for entry in crl)
            name = crl.issuer.rfc4514_string()
            end = crl.next_update_utc or _NEVER
            ends[name] = max(end, ends.get(name, end))
        self.expiries = [
            Expiry(int(end.timestamp()) * 1000, name, is_list=True) for name, end in ends.items() if end != _NEVER
        ]

        named = sorted((issuer.public_bytes(), sorted(serials)) for issuer, serials in self._revoked.items() if serials)
        self.hash = hashlib.sha256(repr(named).encode()).hexdigest() if named else ""
        self._revoked_issuers: set[x509.Name] = set()
        self._find_revoked_issuers(authorities)

    def breaks(self, chain: Iterable[bytes]) -> bool:
        """Return whether any of these DER certificates is revoked."""
        return bool(self.hash) and any(map(self._is_revoked, self._parsed(chain)))

    def _find_revoked_issuers(self, authorities: Iterable[Block]) -> None:
        """Find the trusted authorities that are revoked, directly or through an authority above them.

        A verified chain ends at its first trusted authority, so it does not show a revocation further up.
        """
        trusted = self._parsed(block.der for block in authorities) if self.hash else []
        # Each round also finds the authorities below those of the round before, until there are no more.
        while True:
            unrevoked = {each.subject for each in trusted if not self._is_revoked(each)}
            revoked = {each.subject for each in trusted} - unrevoked
            if revoked == self._revoked_issuers:
                return
            self._revoked_issuers = revoked

    def _is_revoked(self, certificate: _Certificate) -> bool:
        issuer = certificate.issuer
        return issuer in self._revoked_issuers or certificate.serial_number in self._revoked.get(issuer, ())

    def _parsed(self, chain: Iterable[bytes]) -> list[_Certificate]:
        found = []
        for der in chain:
            with suppress(ValueError):  # OpenSSL is more lenient, and has checked the first certificate itself.
                each = self._parse(der)
                found.append(_Certificate(each.subject, each.issuer, each.serial_number))
        return found


class _CheckedConnection(ssl.SSLObject):
    """A connection whose handshake fails if the other side's chain is unknown, or has a revoked certificate."""

    def do_handshake(self) -> None:
        super().do_handshake()
        assert isinstance(self.context, RevokingContext), "only that context makes such connections"
        chain = self.get_verified_chain()
        # A resumed session has a certificate but no chain, so no list, present or future, could revoke it.
        if not chain and self.getpeercert(binary_form=True) is not None:
            raise _refusal("its chain is unknown, so it may have been revoked")
        if self.context.revoked is not None and self.context.revoked.breaks(chain):
            raise _refusal("it, or an authority above it, was revoked")


def _refusal(reason: str) -> ssl.SSLCertVerificationError:
    error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, reason)
    error.reason = "CERTIFICATE_VERIFY_FAILED"
    error.verify_code = _CERTIFICATE_REVOKED
    error.verify_message = reason
    return error


class RevokingContext(FullHandshakeContext):
    """A context that checks its connections against `revoked`.

    That works only for connections over memory buffers, which all of the server's ports use.
    """

    sslobject_class = _CheckedConnection
    revoked: Revocations | None = None
