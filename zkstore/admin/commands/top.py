"""The admin command `top`, which `zkstore top` calls. It needs no leader, because load may be why there is none."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from zkstore.admin.commands.responses import access_denied, command_response, not_serving
from zkstore.net.http.messages import Request, Response
from zkstore.net.http.routes import Route
from zkstore.server.http_rights import HttpRights
from zkstore.server.load import load_report
from zkstore.server.view import ServerView

NAME: Final = "top"


def routes(view: ServerView, url: str) -> Iterator[Route]:
    """Yield the command's route."""

    async def handle(request: Request) -> Response:
        if view.is_recovering:
            return not_serving(NAME, view)
        rights = HttpRights(view, request)
        if not rights.may_run_commands:
            return access_denied(NAME, request, rights)
        if request.query.get("servers") == "all":
            minute = {"minute": request.query["minute"]} if "minute" in request.query else {}
            return command_response(NAME, {"servers": await view.reports.listed(load_report.REPORT, rights, minute)})
        return command_response(NAME, await load_report.report(view, rights, request.query))

    yield Route("GET", f"{url}/{NAME}", handle)
