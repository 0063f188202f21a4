"""Says why a login has failed. That is for the server's log alone: a client must not learn which users exist."""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from zkstore.errors import AuthFailedError, IdentityLimitError
from zkstore.model.acl import Acl, Identity, user_name
from zkstore.model.escaping import quoted
from zkstore.model.identity_names import identity_text


class LoginFailure(NamedTuple):
    """The cause of a failed login. `user` is set only for a known user, because any other name may be a password."""

    cause: str
    user: str = ""


class LoginError(AuthFailedError, code=AuthFailedError.code, name=AuthFailedError.name):
    """A login has failed. The error's text does not include `failure`, so it may go to the client."""

    def __init__(self, failure: LoginFailure) -> None:
        super().__init__()
        self.failure = failure


def of_error(error: AuthFailedError, default_cause: str) -> LoginFailure:
    """Return what an error knows about its cause."""
    if isinstance(error, LoginError):
        return error.failure
    return LoginFailure(error.reason if isinstance(error, IdentityLimitError) else default_cause)


def wrong_password(identity: Identity) -> LoginFailure:
    """Return the failure for a known user who has given a wrong password."""
    user = identity_text(identity)
    return LoginFailure(f"the password of {quoted(user)} is wrong", user)


def of_sasl_user(user: str, known_users: Collection[str]) -> LoginFailure:
    """Return the failure of a SASL login whose password has not matched."""
    if user in known_users:
        return wrong_password(Identity("sasl", user))
    return LoginFailure("the user is unknown (java.security.auth.login.config)")


def digest_ids(some_acls: Iterable[tuple[Acl, ...]], super_digest: str | None) -> set[str]:
    """Return the ids of the digest users that these ACLs and the server's settings know."""
    ids = {entry.id for acl in some_acls for entry in acl if entry.scheme == "digest"}
    return ids if super_digest is None else ids | {super_digest}


def has_wrong_password(identity: Identity, known_ids: Collection[str]) -> bool:
    """Return whether these digest ids name the identity's user, but only with other passwords."""
    if identity.scheme != "digest" or identity.id in known_ids:
        return False
    prefix = f"{user_name(identity)}:"
    return any(each.startswith(prefix) for each in known_ids)
