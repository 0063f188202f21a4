"""The ensemble's certificate authority. Keys and certificates are PEM, in a form that OpenSSL and Java both read."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from zkstore.net.peers.tls import address_of

_AUTHORITY_LIFETIME: Final = timedelta(days=30 * 365)
_CLOCK_SKEW: Final = timedelta(days=1)
_COMMON_NAME_MAX: Final = 64
_PEM: Final = serialization.Encoding.PEM


def new_authority() -> bytes:
    """Return the key and the certificate of a new authority."""
    key = ec.generate_private_key(ec.SECP256R1())
    # Trust stores find an authority by its name, so those of two ensembles must differ.
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"zkstore authority {secrets.token_hex(4)}")])
    builder = _builder(name, key, _AUTHORITY_LIFETIME, is_authority=True).issuer_name(name)
    return _pem(key, builder.sign(key, hashes.SHA256()))


class Authority:
    """Issues certificates that last for `lifetime`. A damaged PEM raises ValueError."""

    def __init__(self, pem: bytes, lifetime: timedelta) -> None:
        self._key, self._certificate = _key_in(pem), x509.load_pem_x509_certificate(pem)
        self._lifetime = lifetime
        self.certificate = self._certificate.public_bytes(_PEM)

    def issue(self, name: str, hosts: Sequence[str], former: bytes | None) -> bytes:
        """Return a key and its certificate: a server's if it has `hosts`, else a client's. `former` keeps its key."""
        key = ec.generate_private_key(ec.SECP256R1()) if former is None else _key_in(former)
        subject = [x509.NameAttribute(NameOID.COMMON_NAME, name[:_COMMON_NAME_MAX])]
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
        if hosts:
            # An ACL that names a client must never match a server of the same name.
            subject.insert(0, x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, "servers"))
            usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
        builder = (
            _builder(x509.Name(subject), key, self._lifetime, is_authority=False)
            .issuer_name(self._certificate.subject)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False)
        )
        if hosts:
            names = [x509.IPAddress(ip) if (ip := address_of(host)) else x509.DNSName(host) for host in hosts]
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        return _pem(key, builder.sign(self._key, hashes.SHA256()))


def covers(pem: bytes, hosts: Sequence[str]) -> bool:
    """Return whether a certificate names all these hosts. Raises ValueError."""
    values = [each.value for each in x509.load_pem_x509_certificate(pem).extensions]
    named = {str(name.value) for each in values if isinstance(each, x509.SubjectAlternativeName) for name in each}
    return named.issuperset(hosts)


def _builder(
    subject: x509.Name, key: ec.EllipticCurvePrivateKey, lifetime: timedelta, *, is_authority: bool
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    usage = x509.KeyUsage(
        digital_signature=not is_authority,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _CLOCK_SKEW)
        .not_valid_after(now + lifetime)
        .add_extension(x509.BasicConstraints(is_authority, 0 if is_authority else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _key_in(pem: bytes) -> ec.EllipticCurvePrivateKey:
    try:
        key = serialization.load_pem_private_key(pem, None)
    except TypeError:
        raise ValueError("the key is encrypted") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ValueError("the key is of another kind")
    return key


def _pem(key: ec.EllipticCurvePrivateKey, certificate: x509.Certificate) -> bytes:
    """Put both into one file, so that a server that reloads it never sees one without the other."""
    private = key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return private + certificate.public_bytes(_PEM)
