"""A certificate authority for tests, which writes its certificates as PEM files into the test's directory."""

import socket
import ssl
from datetime import datetime
from pathlib import Path
from typing import Any, Final

import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
    pkcs12,
)

ORGANIZATION: Final = "zk"


class Authority:
    """Issues certificates.

    Attributes:
        ca_file: its own certificate.
        server_file: certificate and key of a server at localhost.
    """

    def __init__(self, directory: Path, parent: Authority | None = None) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self._ca: trustme.CA = trustme.CA() if parent is None else parent._ca.create_child_ca()
        self.ca_file = directory / "ca.pem"
        self._ca.cert_pem.write_to_path(self.ca_file)
        self.server_file = self.server("server")

    def server(self, name: str, *hosts: str, not_after: datetime | None = None) -> Path:
        """Issue another server certificate with its key, for localhost or for other hosts."""
        path = self.directory / f"{name}.pem"
        issued = self._ca.issue_cert(*(hosts or ("localhost", "127.0.0.1")), not_after=not_after)
        issued.private_key_and_cert_chain_pem.write_to_path(path)
        return path

    def client(self, name: str, *, password: str | None = None) -> Path:
        """Issue a client certificate with its key, in the key format that Java reads."""
        issued = self._ca.issue_cert(f"{name}@example.org", common_name=name, organization_name=ORGANIZATION)
        key = load_pem_private_key(issued.private_key_pem.bytes(), None)
        sealing = NoEncryption() if password is None else BestAvailableEncryption(password.encode())
        path = self.directory / f"{name}.pem"
        path.write_bytes(
            key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, sealing) + issued.cert_chain_pems[0].bytes()
        )
        return path

    def client_of_intermediate(self, name: str, intermediate_until: datetime) -> Path:
        """Issue a client certificate that outlasts the intermediate authority in its chain."""
        middle = self._ca.create_child_ca()
        key = load_pem_private_key(self._ca.private_key_pem.bytes(), None)
        assert isinstance(key, ec.EllipticCurvePrivateKey)
        long = x509.load_pem_x509_certificate(middle.cert_pem.bytes())
        times = long.not_valid_before_utc, intermediate_until
        short = x509.CertificateBuilder(long.issuer, long.subject, long.public_key(), 1, *times, list(long.extensions))
        issued, path = middle.issue_cert(f"{name}@example.org", common_name=name), self.directory / f"{name}.pem"
        chain = issued.cert_chain_pems[0].bytes() + short.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
        path.write_bytes(issued.private_key_pem.bytes() + chain)
        return path

    def workload(self, name: str, *uris: str, not_after: datetime | None = None) -> Path:
        """Issue a client certificate without a subject, with its key."""
        authority = x509.load_pem_x509_certificate(self.ca_file.read_bytes())
        key, signer = (
            ec.generate_private_key(ec.SECP256R1()),
            load_pem_private_key(self._ca.private_key_pem.bytes(), None),
        )
        assert isinstance(signer, ec.EllipticCurvePrivateKey)
        names = x509.SubjectAlternativeName([x509.DNSName("localhost"), *map(x509.UniformResourceIdentifier, uris)])
        begin, end = authority.not_valid_before_utc, not_after or authority.not_valid_after_utc
        certificate = (
            x509.CertificateBuilder(
                authority.subject, x509.Name([]), key.public_key(), x509.random_serial_number(), begin, end
            )
            .add_extension(names, critical=True)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
            .sign(signer, hashes.SHA256())
        )
        path = self.directory / f"{name}.pem"
        path.write_bytes(
            key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
            + certificate.public_bytes(Encoding.PEM)
        )
        return path

    def store(self, pem: Path, password: str | None, *others: Path, name: str = "") -> Path:
        """Write a PKCS12 store with the key and certificates of a PEM file, and any further certificates."""
        key, certificates = parts(pem.read_bytes())
        chain = x509.load_pem_x509_certificates(certificates)
        chain += [each for other in others for each in x509.load_pem_x509_certificates(other.read_bytes())]
        private = load_pem_private_key(key, None)
        assert isinstance(private, ec.EllipticCurvePrivateKey)
        path = self.directory / (name or f"{pem.stem}.p12")
        sealing = NoEncryption() if password is None else BestAvailableEncryption(password.encode())
        path.write_bytes(pkcs12.serialize_key_and_certificates(b"me", private, chain[0], chain[1:], sealing))
        return path

    def trust_store(self, password: str) -> Path:
        """Write a PKCS12 store that holds only the authority's certificate."""
        path = self.directory / "trust.p12"
        certificate = x509.load_pem_x509_certificate(self.ca_file.read_bytes())
        sealing = BestAvailableEncryption(password.encode())
        path.write_bytes(pkcs12.serialize_key_and_certificates(None, None, None, [certificate], sealing))
        return path

    def revoke(self, client: Path, until: datetime | None = None) -> Path:
        """Write the revocation list anew, with only this client's certificate."""
        certificate = x509.load_pem_x509_certificate(parts(client.read_bytes())[1])
        key = load_pem_private_key(self._ca.private_key_pem.bytes(), None)
        assert isinstance(key, ec.EllipticCurvePrivateKey)
        entry = x509.RevokedCertificateBuilder(certificate.serial_number, certificate.not_valid_before_utc).build()
        crl = (
            x509.CertificateRevocationListBuilder()
            .issuer_name(certificate.issuer)
            .last_update(certificate.not_valid_before_utc)
            .next_update(until or certificate.not_valid_after_utc)
            .add_revoked_certificate(entry)
            .sign(key, hashes.SHA256())
        )
        path = self.directory / "revoked.pem"
        path.write_bytes(crl.public_bytes(Encoding.PEM))
        return path

    def client_context(self, certificate_file: Path | None = None) -> ssl.SSLContext:
        """Return a TLS context for a client."""
        context = ssl.create_default_context(cafile=self.ca_file)
        if certificate_file is not None:
            context.load_cert_chain(certificate_file)
        return context

    def resuming_context(self, certificate_file: Path | None = None) -> ssl.SSLContext:
        """Return a TLS 1.2 context for a client that always tries to resume its last TLS session."""
        context = _ResumingContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.ca_file)
        if certificate_file is not None:
            context.load_cert_chain(certificate_file)
        return context


class _ResumingContext(ssl.SSLContext):
    """Sockets offer the last session with the same port. Memory buffers have no port, and share one session."""

    def __init__(self, protocol: int) -> None:
        self.maximum_version = ssl.TLSVersion.TLSv1_2
        self._by_port: dict[int, ssl.SSLSession | None] = {}
        self._buffered: list[ssl.SSLObject] = []

    def wrap_socket(self, sock: socket.socket, *arguments: Any, **options: Any) -> ssl.SSLSocket:
        port = sock.getpeername()[1]
        options["session"] = self._by_port.get(port)
        secure = super().wrap_socket(sock, *arguments, **options)
        self._by_port[port] = secure.session
        return secure

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        options["session"] = next((each.session for each in reversed(self._buffered) if each.version()), None)
        self._buffered.append(super().wrap_bio(*arguments, **options))
        return self._buffered[-1]


def parts(pem: bytes) -> tuple[bytes, bytes]:
    """Split a PEM file into its key and its certificates."""
    at = pem.index(b"-----BEGIN CERTIFICATE")
    return pem[:at], pem[at:]
