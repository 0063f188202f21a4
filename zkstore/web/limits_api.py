"""The web UI's routes that end a session, and that set, lift and list limits. See `server.commands.limiting`."""

from __future__ import annotations

from functools import partial

from zkstore.net.http import json_text
from zkstore.net.http.messages import Request, Response
from zkstore.net.http.routes import Route
from zkstore.server.commands.limiting import COMMANDS
from zkstore.server.commands.operator_commands import BODY_BYTES_MAX, Command, CommandError
from zkstore.server.view import ServerView
from zkstore.web.app import WebApp, json_handler


def routes(app: WebApp, view: ServerView) -> list[Route]:
    """Return the routes. Unlike the admin commands, they accept the web UI's login."""

    async def handle(command: Command, request: Request) -> Response:
        try:
            return json_text.response(await command.run(view, request, app.rights(request)))
        except CommandError as error:
            return json_text.response({"error": str(error), "kind": "Command"}, error.status)

    return [
        Route(command.method, f"/api/{command.name}", json_handler(partial(handle, command)), BODY_BYTES_MAX)
        for command in COMMANDS
    ]
