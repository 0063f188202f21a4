"""Builds the JSON response of an admin command, including the response that denies access.

Most errors have status 200, because tools written for ZooKeeper's AdminServer expect that.
"""

from collections.abc import Mapping
from typing import Final

from zkstore.admin import server_info
from zkstore.net import locality
from zkstore.net.http import json_text
from zkstore.net.http.messages import Request, Response
from zkstore.server.http_rights import HttpRights
from zkstore.server.view import ServerView

_CHALLENGE: Final = {"WWW-Authenticate": 'Basic realm="zkstore"'}
"""Sent with a 401, so that a browser prompts its user to log in."""


def command_response(
    name: str,
    fields: Mapping[str, object],
    error: str | None = None,
    status: int = 200,
    headers: Mapping[str, str] | None = None,
) -> Response:
    """Return a response with the command's fields, its name and its error, if any."""
    return json_text.streamed_response(
        {**fields, "command": name, "error": fields.get("error", error)}, status, headers or {}
    )


def not_serving(name: str, view: ServerView) -> Response:
    """Return ZooKeeper's "not serving" error.

    The status is 503 during recovery. ZooKeeper opens its HTTP port only after it has loaded its data, so probes
    expect to fail until then.
    """
    return command_response(name, {}, server_info.NOT_SERVING, 503 if view.is_recovering else 200)


def access_denied(name: str, request: Request, rights: HttpRights, advice: str = locality.HOW_TO_PROVE) -> Response:
    """Return the 401 or 403 response for a caller without permission, with ZooKeeper's error text."""
    if not (rights.authenticated or "authorization" in request.headers):
        return command_response(name, {"advice": advice}, "Auth info is missing for the command", 401, _CHALLENGE)
    if rights.auth_failed or not rights.is_admitted:
        return command_response(name, {"advice": advice}, "Not authenticated", 401, _CHALLENGE)
    return command_response(name, {"advice": advice}, "Not authorized", 403)
