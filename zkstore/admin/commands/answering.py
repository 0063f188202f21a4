"""The form of every answer to a command, and the refusal of callers that may not ask.

Most errors come with status 200, because the tools that read ZooKeeper's AdminServer expect that.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from zkstore.net import locality
from zkstore.net.http import json_text
from zkstore.net.http.messages import Request, Response
from zkstore.server.http_rights import Rights

_CHALLENGE: Final = {"WWW-Authenticate": 'Basic realm="zkstore"'}
"""This header goes with a 401, so that a browser asks its user to log in."""


def answer(
    name: str,
    fields: Mapping[str, object],
    error: str | None = None,
    status: int = 200,
    headers: Mapping[str, str] | None = None,
) -> Response:
    """The command's fields, its name, and what went wrong."""
    return json_text.long_response(
        {**fields, "command": name, "error": fields.get("error", error)}, status, headers or {}
    )


def refusal(name: str, request: Request, rights: Rights, advice: str = locality.HOW_TO_PROVE) -> Response:
    """The answer for a caller that may not ask, in ZooKeeper's words."""
    if not (rights.proved or "authorization" in request.headers):
        return answer(name, {"advice": advice}, "Auth info is missing for the command", 401, _CHALLENGE)
    if rights.has_failed or not rights.is_let_in:
        return answer(name, {"advice": advice}, "Not authenticated", 401, _CHALLENGE)
    return answer(name, {"advice": advice}, "Not authorized", 403)
