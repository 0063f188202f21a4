"""Which certificate of a port expires first."""

from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from zkstore.key_files import pem
from zkstore.net.tls.expiry import Expiry, first_expiry


def certificate(subject: str, issuer: str, year: int) -> pem.Block:
    key = ec.generate_private_key(ec.SECP256R1())
    names = [x509.Name.from_rfc4514_string(f"CN={name}") for name in (issuer, subject)]
    times = datetime(1990, 1, 1, tzinfo=UTC), datetime(year, 1, 1, tzinfo=UTC)
    made = x509.CertificateBuilder(*names, key.public_key(), 1, *times).sign(key, hashes.SHA256())
    return pem.blocks(made.public_bytes(Encoding.PEM))[0]


@pytest.mark.parametrize(
    ("chain", "trusted", "first"),
    [
        ([("a", "ca", 1999)], [], ("a", 1999)),
        ([("a", "ca", 2060)], [], ("a", 2060)),
        ([("a", "middle", 2040), ("middle", "ca", 2030)], [("ca", "ca", 2050)], ("middle", 2030)),
        ([("a", "ca", 2040)], [("ca", "ca", 2030), ("other", "other", 2050)], ("ca", 2030)),
        ([("a", "ca", 2040)], [("ca", "ca", 2020), ("ca", "ca", 2050), ("old", "old", 2010)], ("a", 2040)),
        ([("a", "public", 2040)], [("clients", "clients", 2030), ("old", "old", 2010)], ("clients", 2030)),
    ],
)
def test_the_chain_counts_and_the_authority_that_is_still_needed(
    chain: list[tuple[str, str, int]], trusted: list[tuple[str, str, int]], first: tuple[str, int]
) -> None:
    found = first_expiry([certificate(*each) for each in chain], [certificate(*each) for each in trusted])
    assert found == Expiry(int(datetime(first[1], 1, 1, tzinfo=UTC).timestamp()) * 1000, f"CN={first[0]}")


def test_a_certificate_that_cannot_be_read_has_no_expiry() -> None:
    assert first_expiry(pem.blocks(b"-----BEGIN CERTIFICATE-----AAAA-----END CERTIFICATE-----"), []) is None
