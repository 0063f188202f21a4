"""SASL DIGEST-MD5 (RFC 2831): the parts that client and server share, and the client's response to a challenge."""

import hashlib
import re
from collections.abc import Mapping
from typing import Final

from zkstore.errors import AuthFailedError

REALM: Final = "zk-sasl-md5"
"""The realm and server name. All servers use the same one, so clients need not know which server they reach."""

DIGEST_URI: Final = f"zookeeper/{REALM}"

# `realm="zk-sasl-md5"` or `,qop=auth`. The groups are the name, a quoted value, and a bare value.
_DIRECTIVE: Final = re.compile(rb'[\s,]*([a-z-]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s,"]+))\s*(?=,|$)', re.DOTALL)
_BLANKS: Final = re.compile(rb"[\s,]*")


def directives(token: bytes) -> dict[bytes, bytes]:
    """Parse a token into its directives by name. Raises AuthFailedError."""
    fields: dict[bytes, bytes] = {}
    at = 0
    while match := _DIRECTIVE.match(token, at):
        name, quoted, bare = match.groups()
        if name in fields:
            raise AuthFailedError
        if bare is None:
            fields[name] = re.sub(rb"\\(.)", rb"\1", quoted, flags=re.DOTALL)  # Remove the escaping backslashes.
        else:
            fields[name] = bare
        at = match.end()
    blanks = _BLANKS.match(token, at)
    if blanks is None or blanks.end() != len(token):
        raise AuthFailedError
    return fields


def secrets_of(user: str, realm: str, password: str) -> list[bytes]:
    """Return the hashes of `user:realm:password`: first in the RFC's Latin-1, then in UTF-8, which some clients use."""
    parts = (user, realm, password)
    forms = (b":".join(map(_latin1_or_utf8, parts)), ":".join(parts).encode())
    return [_md5(form) for form in dict.fromkeys(forms)]


def _latin1_or_utf8(text: str) -> bytes:
    try:
        return text.encode("latin-1")
    except UnicodeEncodeError:
        return text.encode()


def respond(user: str, password: str, challenge: bytes, digest_uri: str, nonce: str) -> tuple[bytes, bytes]:
    """Return the client's response to a challenge, and the proof that it expects back from the server.

    Raises AuthFailedError.
    """
    offered = directives(challenge)
    if b"nonce" not in offered:
        raise AuthFailedError
    realm = offered.get(b"realm", b"").decode("utf-8", "replace")
    fields = {
        b"realm": realm.encode(),
        b"nonce": offered[b"nonce"],
        b"nc": b"00000001",
        b"cnonce": nonce.encode(),
        b"digest-uri": digest_uri.encode(),
    }
    secret = secrets_of(user, realm, password)[0]
    proof = proof_of(secret, b"AUTHENTICATE:", fields)
    quoted = b",".join(b'%s="%s"' % (name, _escaped(value)) for name, value in fields.items() if name != b"nc")
    name = _escaped(user.encode())
    response = b'charset=utf-8,username="%s",%s,nc=00000001,qop=auth,response=%s' % (name, quoted, proof)
    return response, b"rspauth=" + proof_of(secret, b":", fields)


def _escaped(value: bytes) -> bytes:
    """Put a backslash before each double quote and each backslash."""
    return re.sub(rb'(["\\])', rb"\\\1", value)


def proof_of(secret: bytes, purpose: bytes, fields: Mapping[bytes, bytes]) -> bytes:
    """Compute the proof that one side knows the secret.

    `purpose` is the start of the RFC's A2: b"AUTHENTICATE:" for the client's proof, and b":" for the server's.
    """
    start = [secret, fields[b"nonce"], fields[b"cnonce"]]
    if b"authzid" in fields:
        start.append(fields[b"authzid"])
    first = _md5(b":".join(start)).hex().encode()
    second = _md5(purpose + fields[b"digest-uri"]).hex().encode()
    parts = [first, fields[b"nonce"], fields[b"nc"], fields[b"cnonce"], b"auth", second]
    return _md5(b":".join(parts)).hex().encode()


def _md5(data: bytes) -> bytes:
    return hashlib.md5(data, usedforsecurity=False).digest()
