"""Reads revocation lists, for open connections and for warnings. OpenSSL checks them only during a handshake."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Final

from zkstore.net.tls.expiry import Expiry
from zkstore.net.tls.pem import Block

_NEVER: Final = datetime.max.replace(tzinfo=UTC)


class Revocations:
    """The certificates that these revocation lists name. The constructor raises ValueError.

    Attributes:
        hash: equal for lists that name the same certificates, and "" if they name none.
        expiries: when each authority's last list expires. OpenSSL then refuses all certificates of that authority.
    """

    def __init__(self, lists: Iterable[Block]) -> None:
        from cryptography import x509  # Most servers never need it.

        self._parse = x509.load_der_x509_certificate
        self._revoked: dict[x509.Name, set[int]] = {}
        ends: dict[str, datetime] = {}
        for each in (x509.load_der_x509_crl(block.der) for block in lists):
            self._revoked.setdefault(each.issuer, set()).update(entry.serial_number for entry in each)
            # cryptography 42 has renamed it.
            due = each.next_update_utc if hasattr(each, "next_update_utc") else each.next_update
            name, end = each.issuer.rfc4514_string(), due.replace(tzinfo=UTC) if due else _NEVER
            ends[name] = max(end, ends.get(name, end))
        self.expiries = [
            Expiry(int(end.timestamp()) * 1000, name, is_list=True) for name, end in ends.items() if end != _NEVER
        ]
        named = sorted((issuer.public_bytes(), sorted(serials)) for issuer, serials in self._revoked.items() if serials)
        self.hash = hashlib.sha256(repr(named).encode()).hexdigest() if named else ""

    def __contains__(self, der: object) -> bool:
        if not isinstance(der, bytes) or not self.hash:
            return False
        try:
            certificate = self._parse(der)
            return certificate.serial_number in self._revoked.get(certificate.issuer, ())
        except ValueError:  # OpenSSL is more lenient, and decides at the next handshake.
            return True
