"""SASL logins, and the server side of DIGEST-MD5 (RFC 2831), for which there is no maintained library.

An exchange has two steps. The client's first token requests the challenge. Its response then proves that it knows the
password, and the server's reply proves that the server knows it too.

Integrity and confidentiality protection (qop auth-int and auth-conf) are not supported; no ZooKeeper client requests
them. Neither is re-authentication, so a nonce is valid for one response. As in Apache's server, the authorization id
(authzid) is hashed but otherwise ignored: a client acts as the user that it authenticated as.
"""

import hmac
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, Protocol

from zkstore.errors import AuthFailedError
from zkstore.model import acl as acls
from zkstore.model.acl import Identity
from zkstore.protocol.digest_md5 import DIGEST_URI, REALM, directives, proof_of, secrets_of
from zkstore.replica.login_failures import LoginError, of_sasl_user

_RESPONSE_BYTES_MAX: Final = 4096  # RFC 2831 requires a response to be shorter than this.
_DUMMY_PASSWORD: Final = "nobody"


_KERBEROS_TOKEN: Final = b"\x60"
"""The first byte of every initial GSSAPI token (RFC 2743). The initial token of DIGEST-MD5 is empty."""


class SaslLogin(Protocol):
    """One login attempt, by any mechanism.

    Attributes:
        user: the authenticated user, or None until the login has succeeded.
    """

    user: str | None

    def step(self, token: bytes) -> bytes | None:
        """Return the response to the client's token. After AuthFailedError, the object must not be used again."""


@dataclass(frozen=True, slots=True)
class SaslSettings:
    """The users that can log in by SASL, and their rights.

    Attributes:
        passwords: each user's password.
        super_users: the users that pass every ACL check.
        admits_failed: whether a client whose login fails may continue without an identity.
        by_kerberos: starts a Kerberos login, or is None if Kerberos is not configured.
    """

    passwords: Mapping[str, str] = field(repr=False)
    super_users: frozenset[str] = frozenset()
    admits_failed: bool = False
    by_kerberos: Callable[[], SaslLogin] | None = None

    def begin(self, token: bytes, nonce: str) -> SaslLogin:
        """Start a login with the mechanism that the first token indicates. `nonce` is a fresh random string."""
        if self.by_kerberos is not None and token.startswith(_KERBEROS_TOKEN):
            return self.by_kerberos()
        return DigestMd5Login(self.passwords, nonce)

    def identities_of(self, user: str, password: str) -> list[Identity]:
        """Check a plain password, as sent over HTTP, and return the user's identities. Raises AuthFailedError."""
        known = self.passwords.get(user)
        if not hmac.compare_digest((known or "").encode(), password.encode()) or known is None:
            raise LoginError(of_sasl_user(user, self.passwords))
        return acls.sasl_identities(user, self.super_users)


class DigestMd5Login:
    """A `SaslLogin` by DIGEST-MD5."""

    __slots__ = ("_challenge_sent", "_nonce", "_passwords", "user")

    def __init__(self, passwords: Mapping[str, str], nonce: str) -> None:
        """`nonce` must be a fresh random string of letters and digits."""
        self._passwords = passwords
        self._nonce = nonce
        self._challenge_sent = False
        self.user: str | None = None

    def step(self, token: bytes) -> bytes:
        """Take the client's next token, and return the server's."""
        if not self._challenge_sent:  # The first token's contents are ignored, as in Apache's server.
            self._challenge_sent = True
            return f'realm="{REALM}",nonce="{self._nonce}",charset=utf-8,algorithm=md5-sess'.encode()
        if self.user is not None or len(token) >= _RESPONSE_BYTES_MAX:
            raise AuthFailedError
        return b"rspauth=" + self._verify(directives(token))

    def _verify(self, fields: Mapping[bytes, bytes]) -> bytes:
        """Verify the client's response, and return the proof that the server also knows the password."""
        user = _text(fields.get(b"username", b""))
        fits = (
            fields.get(b"realm") == REALM.encode()
            and fields.get(b"nonce") == self._nonce.encode()
            and fields.get(b"nc") == b"00000001"  # The nonce count: this is the nonce's first use.
            and fields.get(b"qop", b"auth") == b"auth"
            and fields.get(b"digest-uri", b"").lower() == DIGEST_URI.encode()
            and b"cnonce" in fields
        )
        if not fits:
            raise AuthFailedError
        # Do the same work for an unknown user, so that timing does not reveal which users exist.
        password = self._passwords.get(user, _DUMMY_PASSWORD)
        for secret in secrets_of(user, REALM, password):
            proof = proof_of(secret, b"AUTHENTICATE:", fields)
            if hmac.compare_digest(proof, fields.get(b"response", b"")) and user in self._passwords:
                self.user = user
                return proof_of(secret, b":", fields)
        raise LoginError(of_sasl_user(user, self._passwords))


def _text(name: bytes) -> str:
    try:
        return name.decode()
    except UnicodeDecodeError:
        raise AuthFailedError from None
