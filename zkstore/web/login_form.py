"""Decides whether the web UI's form logs a user in, and reports the failures."""

from collections.abc import Sequence

from zkstore.errors import AuthFailedError
from zkstore.model.acl import Identity
from zkstore.net.http.messages import Request
from zkstore.replica import login_failures
from zkstore.replica.clients.authentication import BAD_CREDENTIAL
from zkstore.replica.login_failures import LoginFailure
from zkstore.replica.settings import ReplicaSettings
from zkstore.server import http_logins
from zkstore.server.http_rights import HttpRights
from zkstore.web.app import WebApp
from zkstore.web.users import LogIn


async def verify(app: WebApp, request: Request, log_in: LogIn) -> Sequence[Identity]:
    """Return the identities of a login. Raises AuthFailedError.

    If a digest login matches no ACL, it is reported as a failure. It is still accepted, unless it has the super user's
    name. Such a login may come from a new user, or from a known user with a wrong password. Refusing only wrong
    passwords would reveal which users exist.
    """
    assert app.live is not None, "files have no login"
    view = app.live.view
    settings = app.live.replica.settings
    try:
        identities = app.users.authenticate(request, log_in)
    except AuthFailedError as error:
        http_logins.report(view, request, login_failures.of_error(error, BAD_CREDENTIAL))
        raise

    rights = HttpRights(view, request, identities)
    await rights.look_up_user()
    if not rights.may_use_znodes and await app.catch_up_before_refusing(rights):
        rights = HttpRights(view, request, identities)
    failure = await http_logins.digest_failure(view, identities)
    if not rights.may_use_znodes:
        http_logins.report(view, request, failure or LoginFailure(http_logins.NOT_ENOUGH, rights.user))
        if rights.is_admitted and view.config().admin_znodes_need_login is None:
            raise _refusal("the password is wrong, or no ACL names this user")
        raise _refusal(_demand(settings, identities))
    if failure is not None:
        http_logins.report(view, request, failure)
        if (settings.super_digest or "").startswith(f"{log_in.user}:"):
            raise _refusal("the user or the password is wrong")
    return identities


def _demand(settings: ReplicaSettings, identities: Sequence[Identity]) -> str:
    """Return the message for a login that does not suffice to use this server."""
    if settings.is_authenticated(identities):
        return "the password is wrong, or the user is neither super nor named in the ACL of /"
    schemes = " or ".join(sorted(settings.required_schemes))
    return f"the login method or the password is wrong: all users but super have to log in by {schemes}"


def _refusal(note: str) -> AuthFailedError:
    error = AuthFailedError()
    error.add_note(note)
    return error
