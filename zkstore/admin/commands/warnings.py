"""The admin command `warnings`. Any caller may run it, and learns the names of the znodes that it may read."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from zkstore.admin.commands.responses import command_response, not_serving
from zkstore.net.http.messages import Request, Response
from zkstore.net.http.routes import Route
from zkstore.server.http_rights import HttpRights
from zkstore.server.load import load_report
from zkstore.server.view import ServerView

NAME: Final = "warnings"


def routes(view: ServerView, url: str) -> Iterator[Route]:
    """Yield the command's route. It needs no leader, because an expired certificate may be why there is none."""

    async def handle(request: Request) -> Response:
        if view.is_recovering:
            return not_serving(NAME, view)
        return command_response(NAME, {"warnings": load_report.warnings(view, HttpRights(view, request))})

    yield Route("GET", f"{url}/{NAME}", handle)
