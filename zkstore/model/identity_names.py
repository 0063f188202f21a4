"""Formats identities for people to read: in logs, reports, pages and the output of commands.

A digest id is the credential up to its first colon, followed by the hash of the whole credential. So if a client sends
a bare password ("secret" instead of "user:secret"), the id has that password in place of the user name. Such an id can
be recognised, also in old files, because its hash is that of the name alone.
"""

from __future__ import annotations

import base64
from typing import Final
lazy import hashlib

NO_USER: Final = "(no user)"
"""The text shown instead of a user name that is really a password. Like any name, it has no colon."""

_ALGORITHMS_BY_LENGTH: Final = {
    28: ("sha1",),
    44: ("sha256", "sha3_256"),
    64: ("sha384", "sha3_384"),
    88: ("sha512", "sha3_512"),
}
"""The choices of digestAlg, by the length of a hash in base64. Files do not say which one their server had."""


def identity_text(identity: tuple[str, str]) -> str:
    """Return an identity's scheme and name, such as `digest:bob`. It has neither a password nor a hash."""
    scheme, _ = identity
    name = shown_name(identity)
    return f"{scheme}:{name}" if name else scheme


def shown_name(identity: tuple[str, str]) -> str:
    """Return `identity_text` without the scheme."""
    scheme, full_id = identity
    if scheme == "digest":
        return shown_id(scheme, full_id).partition(":")[0]
    return "" if scheme == "super" else full_id


def shown_id(scheme: str, full_id: str) -> str:
    """Return the id of an ACL entry with any bare password hidden. The hash stays, to tell entries apart."""
    if scheme == "digest" and has_bare_password(full_id):
        return f"{NO_USER}:{full_id.partition(':')[2]}"
    return full_id


def has_bare_password(digest_id: str) -> bool:
    """Return whether the user name in a digest id is enough to log in, so that it must not be shown.

    That is also the case if the password is empty, as when somebody has typed the password into a form's user field.
    """
    name, _, digest = digest_id.partition(":")
    for algorithm in _ALGORITHMS_BY_LENGTH.get(len(digest), ()):
        for credential in (name, f"{name}:"):
            made = hashlib.new(algorithm, credential.encode(errors="replace"), usedforsecurity=False)
            if base64.b64encode(made.digest()).decode() == digest:
                return True
    return False


def is_hash(text: str) -> bool:
    """Return whether the part of a digest id after the colon can be a hash. Otherwise it is probably a password."""
    try:
        # These are the sizes in bytes of SHA-1, and of the hashes with 256, 384 and 512 bits.
        return len(base64.b64decode(text, validate=True)) in (20, 32, 48, 64)
    except ValueError:
        return False
