"""The routes of the admin commands for super and the owner. See `server.commands.operator_commands`."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

from zkstore.admin import server_info
from zkstore.admin.commands import scrub
from zkstore.admin.commands.responses import access_denied, command_response
from zkstore.errors import NoAuthError
from zkstore.net.http.messages import Request, Response
from zkstore.net.http.routes import Route
from zkstore.net.locality import HOW_TO_PROVE
from zkstore.server.commands import limiting, moves
from zkstore.server.commands.operator_commands import BODY_BYTES_MAX, Command, CommandError
from zkstore.server.http_rights import HttpRights
from zkstore.server.view import ServerView

COMMANDS: Final = (*limiting.COMMANDS, *moves.COMMANDS, *scrub.COMMANDS)
NAMES: Final = tuple(command.name for command in COMMANDS)


def routes(view: ServerView, url: str) -> Iterator[Route]:
    """Yield the routes of these commands."""
    for command in COMMANDS:
        yield Route(command.method, f"{url}/{command.name}", partial(_handle, view, command), BODY_BYTES_MAX)


async def _handle(view: ServerView, command: Command, request: Request) -> Response:
    if view.is_recovering:
        return command_response(command.name, {}, server_info.NOT_SERVING, 503)
    rights = HttpRights(view, request)
    try:
        return command_response(command.name, await command.run(view, request, rights))
    except NoAuthError:
        return access_denied(command.name, request, rights, f"log in as super, or, {HOW_TO_PROVE}")
    except CommandError as error:
        return command_response(command.name, {}, str(error), error.status)
