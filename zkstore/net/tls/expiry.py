"""Finds the certificates whose expiry will make a port's TLS handshakes fail."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

from zkstore.errors import ProtocolError
from zkstore.key_files.pem import Block
from zkstore.model.distinguished_name import CertificateSummary, summary_of


class Expiry(NamedTuple):
    """When a certificate or a revocation list expires.

    `subject` is the certificate's subject, or another of its names if it has no subject. For a revocation list
    (`is_list`), it is the list's issuer.
    """

    time_ms: int
    subject: str
    is_list: bool = False


def first_expiry(chain: Iterable[Block], authorities: Iterable[Block]) -> Expiry | None:
    """Return the first expiry in a server's chain and among the authorities that it needs, or None if none is readable.

    A trust store often keeps old authorities beside their successors. So among the authorities that have issued the
    server's chain, only the one that lasts longest counts. If none has issued it, all authorities are considered.
    """
    needed = list(_summaries(chain))
    trusted = list(_summaries(authorities))
    issuers = [each for each in trusted if needed and each.subject == needed[-1].issuer]
    if trusted:
        needed.append(max(issuers or trusted, key=lambda each: each.not_after_ms))
    return min((Expiry(each.not_after_ms, each.name) for each in needed), default=None)


def authority_expiries(authorities: Iterable[Block]) -> list[Expiry]:
    """Return when the last certificate of each authority expires."""
    expiries = sorted(Expiry(each.not_after_ms, each.name) for each in _summaries(authorities))
    return list({each.subject: each for each in expiries}.values())  # A subject's later expiry wins.


def is_self_signed(certificate: Block) -> bool:
    """Return whether a certificate is its own authority."""
    summary = next(_summaries([certificate]), None)
    return summary is not None and summary.subject == summary.issuer


def _summaries(blocks: Iterable[Block]) -> Iterator[CertificateSummary]:
    """Yield the names and dates of each certificate. One that cannot be parsed is skipped."""
    for block in blocks:
        with suppress(ProtocolError, ValueError):  # A certificate that OpenSSL accepts must not prevent the start.
            yield summary_of(block.der)
