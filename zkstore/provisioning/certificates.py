"""The ensemble's certificate authority. Keys and certificates are PEM, in a form that OpenSSL and Java both read."""

import ipaddress
import secrets
from collections.abc import Collection, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from zkstore.key_files.pem import blocks
from zkstore.net.peers.tls import address_of

_AUTHORITY_LIFETIME: Final = timedelta(days=30 * 365)
_CLOCK_SKEW: Final = timedelta(days=1)
_AUTHORITY_NAME: Final = "zkstore authority "
_COMMON_NAME_MAX: Final = 64
_PEM: Final = serialization.Encoding.PEM


def new_authority() -> bytes:
    """Return the key and the certificate of a new authority."""
    key = ec.generate_private_key(ec.SECP256R1())
    # Trust stores find an authority by its name, so each ensemble's authority needs a different name.
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, _AUTHORITY_NAME + secrets.token_hex(4))])
    builder = _builder(name, key, _AUTHORITY_LIFETIME, is_authority=True).issuer_name(name)
    return _pem(key, builder.sign(key, hashes.SHA256()))


class Authority:
    """Issues certificates that last for `lifetime`. A damaged PEM raises ValueError."""

    def __init__(self, pem: bytes, lifetime: timedelta) -> None:
        self._key = _key_in(pem)
        self._certificate = x509.load_pem_x509_certificate(pem)
        self._lifetime = lifetime
        self.certificate = self._certificate.public_bytes(_PEM)

    def issue(self, name: str, hosts: Sequence[str], former: bytes | None) -> bytes:
        """Return a key and its certificate: for a server if `hosts` are given, and otherwise for a client.

        If `former` has the PEM of an earlier key and certificate, that key is used again.
        """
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
            names = [_alternative_name(host) for host in hosts]
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        return _pem(key, builder.sign(self._key, hashes.SHA256()))

    def for_browsers(self, hosts: Sequence[str], former: bytes | None) -> bytes:
        """Return a certificate of this authority that can vouch only for these hosts.

        If `former` already is such a certificate, it is returned. The authority's certificate for clients has no such
        limit, because each new host would then need a new ca.pem everywhere.
        """
        limits = _name_constraints(sorted(set(hosts)))
        subject = self._certificate.subject
        if former:
            for certificate in _certificates_in(former):
                if certificate.subject == subject and any(each.value == limits for each in certificate.extensions):
                    return former

        return (
            _builder(subject, self._key, _AUTHORITY_LIFETIME, is_authority=True)
            .issuer_name(subject)
            .add_extension(limits, critical=True)
            .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
            .sign(self._key, hashes.SHA256())
            .public_bytes(_PEM)
        )

    def serial_of(self, pem: bytes) -> int | None:
        """Return a certificate's serial number, or None if another authority has issued it."""
        certificate = x509.load_pem_x509_certificate(pem)
        own_name = self._certificate.subject
        is_issued = certificate.issuer == own_name and certificate.subject != own_name
        return certificate.serial_number if is_issued else None

    def revocation_list(self, serials: Collection[int]) -> bytes:
        """Return a revocation list (CRL) with these serial numbers.

        The list lasts as long as an authority, because all certificates would be refused once it expired.
        """
        now = datetime.now(UTC)
        entries = [x509.RevokedCertificateBuilder(serial, now - _CLOCK_SKEW).build() for serial in sorted(serials)]
        return (
            x509.CertificateRevocationListBuilder(revoked_certificates=entries)
            .issuer_name(self._certificate.subject)
            .last_update(now - _CLOCK_SKEW)
            .next_update(now + _AUTHORITY_LIFETIME)
            .add_extension(x509.CRLNumber(len(serials)), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False)
            .sign(self._key, hashes.SHA256())
            .public_bytes(_PEM)
        )

    def revoked_in(self, pem: bytes) -> set[int]:
        """Return the serial numbers in a revocation list. Raises ValueError if another authority has issued it."""
        found = x509.load_pem_x509_crl(pem)
        if found.issuer != self._certificate.subject:
            raise ValueError("the list is another authority's")
        return {entry.serial_number for entry in found}


def covers(pem: bytes, hosts: Sequence[str]) -> bool:
    """Return whether a certificate names all these hosts.

    A damaged PEM raises ValueError, here and in the functions below.
    """
    return names_in(pem).issuperset(hosts)


def names_in(pem: bytes) -> set[str]:
    """Return the hosts that a certificate names."""
    values = [each.value for each in x509.load_pem_x509_certificate(pem).extensions]
    return {str(name.value) for each in values if isinstance(each, x509.SubjectAlternativeName) for name in each}


def ensembles_authorities(trusted: bytes) -> bytes:
    """Return the certificates in a ca.pem that `new_authority` has made. Raises ValueError if there is none."""
    found = [each for each in _certificates_in(trusted) if _AUTHORITY_NAME in each.subject.rfc4514_string()]
    if not found:
        raise ValueError("no authority of an ensemble")
    return b"".join(each.public_bytes(_PEM) for each in found)


def with_authorities(trusted: bytes, added: bytes, dropped: bytes) -> bytes:
    """Return the ca.pem `trusted` with the `added` authorities at its start, and without the `dropped` ones."""
    first = _certificates_in(added)
    gone = _certificates_in(dropped)
    others = [each for each in _certificates_in(trusted) if each not in first and each not in gone]
    return b"".join(each.public_bytes(_PEM) for each in (*first, *others))


def with_list(lists: bytes, own: bytes) -> bytes:
    """Return the crl.pem `lists` with the revocation list `own`, which replaces any list of the same authority."""
    issuer = x509.load_pem_x509_crl(own).issuer
    return own + b"".join(each.public_bytes(_PEM) for each in _lists_in(lists) if each.issuer != issuer)


def without_list(trusted: bytes, lists: bytes) -> list[str]:
    """Return the authorities in a ca.pem that have no revocation list in `lists`.

    OpenSSL would refuse all certificates of such an authority.
    """
    issuers = {each.issuer for each in _lists_in(lists)}
    return [each.subject.rfc4514_string() for each in _certificates_in(trusted) if each.subject not in issuers]


def _alternative_name(host: str) -> x509.GeneralName:
    address = address_of(host)
    return x509.IPAddress(address) if address else x509.DNSName(host)


def _name_constraints(hosts: Sequence[str]) -> x509.NameConstraints:
    """Return the extension that limits an authority to these hosts."""
    permitted: list[x509.GeneralName] = []
    excluded = []
    for host in hosts:
        address = address_of(host)
        permitted.append(x509.IPAddress(ipaddress.ip_network(address)) if address else x509.DNSName(host))

        # A permitted name includes its subdomains, so a host such as `dev` would permit a whole top-level domain.
        needs_subdomains = any(other.endswith(f".{host}") for other in hosts)
        if host.isalpha() and host != "localhost" and not needs_subdomains:
            excluded.append(x509.DNSName(f".{host}"))
    return x509.NameConstraints(permitted, excluded or None)


def _certificates_in(pem: bytes) -> list[x509.Certificate]:
    return [x509.load_der_x509_certificate(each.der) for each in blocks(pem) if each.label == "CERTIFICATE"]


def _lists_in(pem: bytes) -> list[x509.CertificateRevocationList]:
    return [x509.load_der_x509_crl(each.der) for each in blocks(pem) if each.label == "X509 CRL"]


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
    """Return the key and the certificate as one file, so that a server never reloads one without the other."""
    private = key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return private + certificate.public_bytes(_PEM)
