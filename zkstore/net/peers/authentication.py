"""Mutual challenge-response authentication with the ensemble's secret. The secret itself is never sent.

    the dialling side                             the accepting side
    Hello: nonce, whether proof is required  ->
                                             <-   HelloReply: nonce
    one proof for each of its secrets        ->
                                             <-   proof, refusal

A proof is an HMAC-SHA256, keyed with the secret, over the exact bytes that both sides have sent so far: their nonces,
their ids, the requested server and the purpose. It also covers which side made it. So a proof is valid for one
connection and one direction, and can be neither replayed nor reflected. The dialling side proves itself first, because
otherwise any caller would obtain a proof to guess the secret against.

This does not protect later messages. Only TLS stops an attacker that can modify the traffic between two servers.
"""

import hmac
import secrets
from collections.abc import Iterable
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any, Final

DIALLED: Final = b"the one who dialled"
WAS_DIALLED: Final = b"the one who was dialled"
"""Labels for the side that makes a proof. They are part of the HMAC's input."""

_NONCE_BYTES: Final = 32
_PROOFS_MAX: Final = 4


@dataclass(frozen=True, slots=True)
class EnsembleSecret:
    """The secret that the members of an ensemble share.

    Attributes:
        texts: the current secret, followed by others that are also accepted during a rotation.
        is_optional: servers without a proof are accepted too, while an ensemble's first secret is rolled out.
    """

    texts: tuple[str, ...] = field(repr=False)
    is_optional: bool = False

    def prove(self, side: bytes, *transcript: bytes) -> list[bytes]:
        """Return one proof for each secret. `transcript` holds the bodies of the handshake frames, in order."""
        return [_proof(text, side, transcript) for text in self.texts]

    def matching(self, proofs: Iterable[Any], side: bytes, *transcript: bytes) -> EnsembleSecret | None:
        """Return the secret that one of `proofs` was made with, or None if none of ours matches."""
        given = [proof for proof in list(proofs)[:_PROOFS_MAX] if isinstance(proof, bytes)]
        for text in self.texts:
            expected = _proof(text, side, transcript)
            if any(hmac.compare_digest(expected, proof) for proof in given):
                return EnsembleSecret((text,), self.is_optional)
        return None


def new_nonce() -> bytes:
    """Return a random nonce for one handshake."""
    return secrets.token_bytes(_NONCE_BYTES)


def is_nonce(value: object) -> bool:
    """Return whether `value` is a valid nonce, which means that its sender can authenticate."""
    return isinstance(value, bytes) and len(value) == _NONCE_BYTES


def _proof(text: str, side: bytes, transcript: Iterable[bytes]) -> bytes:
    everything = b"".join(sha256(part).digest() for part in (side, *transcript))
    return hmac.digest(text.encode("utf-8", "surrogateescape"), everything, "sha256")
