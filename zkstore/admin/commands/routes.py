"""The HTTP routes of the admin commands: each name and alias below `admin.commandURL`, plus an index page."""

from __future__ import annotations

from collections.abc import Iterator

from zkstore.admin.commands import health, operator, top, transfers, warnings
from zkstore.admin.commands.responses import access_denied, command_response, not_serving
from zkstore.admin.commands.table import COMMANDS, AdminCommand, CommandCall
from zkstore.model.escaping import shorten
from zkstore.net.http.messages import HTML, Handler, Request, Response
from zkstore.net.http.routes import Route
from zkstore.server.http_rights import HttpRights
from zkstore.server.runtime import report_thread
from zkstore.server.view import ServerView


def routes(view: ServerView) -> Iterator[Route]:
    """Yield the routes of all commands, of the index page, and a fallback for unknown commands."""
    url = view.config().admin_command_url
    for command in COMMANDS:
        for name in command.names:
            route = Route("GET", f"{url}/{name}", _handler(view, command), changes=command.is_mutating)
            yield route._replace(takes_any_host=command.is_public, is_same_for_all=command.is_public)
    yield from health.routes(view, url)
    yield from operator.routes(view, url)
    yield from top.routes(view, url)
    yield from transfers.routes(view, url)
    yield from warnings.routes(view, url)

    others = health.NAME, *operator.NAMES, top.NAME, *transfers.NAMES, warnings.NAME
    primary = sorted([*(command.names[0] for command in COMMANDS), *others])
    links = "".join(f'<a href="{url}/{name}">{name}</a>\n<br/>\n' for name in primary).encode()

    async def listing(_: Request) -> Response:
        return Response(content=links, content_type=HTML)

    async def unknown(request: Request) -> Response:
        return command_response(shorten(request.rest), {}, f"Unknown command: {shorten(request.rest)}")

    yield Route("GET", url, listing)
    yield Route("GET", f"{url}/", listing)
    yield Route("GET", f"{url}/*", unknown)


def _handler(view: ServerView, command: AdminCommand) -> Handler:
    name = command.names[0]

    async def handle(request: Request) -> Response:
        if command.needs_server and not view.is_serving():
            return not_serving(name, view)
        call = CommandCall(request.query)
        if view.is_recovering:  # The tree is not loaded yet, so there is no ACL to check.
            if not (command.is_public or request.is_local):
                return not_serving(name, view)
        elif not command.is_public:
            rights = HttpRights(view, request)
            if not rights.may_run_commands:
                return access_denied(name, request, rights) if view.is_serving() else not_serving(name, view)
            if command.is_mutating:
                await rights.check_host_name()
            call = CommandCall(request.query, rights.path_filter())
        if command.is_slow:
            return command_response(name, await report_thread.run(command.run, view, call))
        return command_response(name, command.run(view, call))

    return handle
