"""Helpers for building ACLs."""

from typing import Final

from zkstore.errors import ConfigError
from zkstore.model import acl
from zkstore.model.acl import Acl

CREATOR_ACL: Final = (Acl(acl.ALL, "auth", ""),)


def digest_acl(
    user: str, password: str, perms: str = "cdrwa", *, algorithm: str = acl.DIGEST_ALGORITHM
) -> tuple[Acl, ...]:
    """Return an ACL for the client that logs in with `auth=[("digest", b"user:password")]`. Combine ACLs with `+`.

        await client.create("/plan", acl=digest_acl("alice", "secret") + digest_acl("bob", "other", "r"))

    `perms` lists the permissions by their first letters: create, delete, read, write and admin. `algorithm` is the hash
    function that the servers use for passwords, under its name in hashlib.
    """
    if not all(isinstance(each, str) for each in (user, password, perms)):
        raise TypeError("digest_acl takes the user, the password and the permissions as str")
    if not user or ":" in user:
        raise ConfigError("digest_acl: the user needs a name without a colon; give the password separately")
    if not perms or not set(perms) <= acl.PERM_BY_LETTER.keys():
        raise ConfigError(f"perms={perms!r}: give letters of 'cdrwa' (create, delete, read, write, admin)")
    digest = acl.digest_id(f"{user}:{password}".encode(), algorithm)
    return (Acl(sum(acl.PERM_BY_LETTER[letter] for letter in set(perms)), "digest", digest),)
