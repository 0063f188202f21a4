"""The HTTP routes of the admin commands: each name and alias below `admin.commandURL`, plus an index page."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from zkstore.admin import server_info
from zkstore.admin.commands.responses import access_denied, command_response, not_serving
from zkstore.admin.commands.table import COMMANDS, AdminCommand, CommandCall
from zkstore.errors import NoAuthError
from zkstore.model.escaping import shorten
from zkstore.net.http.messages import HTML, Handler, Request, Response
from zkstore.net.http.routes import Route
from zkstore.net.local_sockets import is_loopback
from zkstore.net.locality import HOW_TO_PROVE, names_a_proxy
from zkstore.server.commands import limiting, moves, scrub
from zkstore.server.commands.operator_commands import BODY_BYTES_MAX, Command, CommandError
from zkstore.server.health.facts import PUBLIC, TEST_DISKS
from zkstore.server.health.judgement import judge_reports
from zkstore.server.http_rights import HttpRights
from zkstore.server.load import load_report
from zkstore.server.reports import ensemble_reports, health_reports
from zkstore.server.runtime import late_imports, report_thread
from zkstore.server.view import ServerView

_FOR_OPERATORS: Final = (*limiting.COMMANDS, *moves.COMMANDS, *scrub.COMMANDS)
"""The commands that only the user super may run. See `server.commands.operator_commands`.

The server's owner, a caller who presents the token from the data directory, counts as super.
"""

_SHED_BYTES_MAX: Final = 4096
_RESTORE_BYTES_MAX: Final = 1 << 50  # Effectively unlimited: free disk space is the real limit.


def routes(view: ServerView) -> Iterator[Route]:
    """Yield the routes of all commands, of the index page, and a fallback for unknown commands."""
    url = view.config().admin_command_url
    for command in COMMANDS:
        for name in command.names:
            route = Route("GET", f"{url}/{name}", _handler(view, command), changes=command.is_mutating)
            yield route._replace(takes_any_host=command.is_public, is_same_for_all=command.is_public)

    reports = {"health": _health, "top": _top, "warnings": _warnings}
    for name, report in reports.items():
        yield Route("GET", f"{url}/{name}", partial(report, view))
    for each in _FOR_OPERATORS:
        yield Route(each.method, f"{url}/{each.name}", partial(_run_for_operator, view, each), BODY_BYTES_MAX)
    yield from _transfer_routes(view, url)

    others = *reports, *(each.name for each in _FOR_OPERATORS), "restore", "shed_connections", "snapshot"
    primary = sorted([*(command.names[0] for command in COMMANDS), *others])
    links = "".join(f'<a href="{url}/{name}">{name}</a>\n<br/>\n' for name in primary).encode()

    async def listing(_: Request) -> Response:
        return Response(content=links, content_type=HTML)

    async def unknown(request: Request) -> Response:
        return command_response(shorten(request.rest), {}, f"Unknown command: {shorten(request.rest)}")

    yield Route("GET", url, listing)
    yield Route("GET", f"{url}/", listing)
    yield Route("GET", f"{url}/*", unknown)


def _transfer_routes(view: ServerView, url: str) -> Iterator[Route]:
    """Yield the routes of the module `transfers`.

    The module is imported at the first request, because it imports the client and Apache's formats.
    """
    handlers: dict[str, Handler] = {}

    async def handle(name: str, request: Request) -> Response:
        transfers = await late_imports.load("zkstore.admin.commands.transfers")
        if not handlers:
            handlers.update(transfers.handlers(view))
        if view.is_serving():
            await HttpRights(view, request).look_up_user()
        return await handlers[name](request)

    for name in ("snapshot", "snap"):
        yield Route("GET", f"{url}/{name}", partial(handle, "snapshot"), changes=True)
    for name in ("restore", "rest"):
        yield Route("POST", f"{url}/{name}", partial(handle, "restore"), _RESTORE_BYTES_MAX)
    for name in ("shed_connections", "shed"):
        yield Route("POST", f"{url}/{name}", partial(handle, "shed_connections"), _SHED_BYTES_MAX)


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
            await rights.look_up_user()
            call = CommandCall(request.query, rights.path_filter())

        if command.is_slow:
            return command_response(name, await report_thread.run(command.run, view, call))
        return command_response(name, command.run(view, call))

    return handle


async def _health(view: ServerView, request: Request) -> Response:
    """Run `health`, which `zkstore status` calls. It needs no leader."""
    if view.is_recovering:
        return command_response("health", {"is_recovering": True}, server_info.NOT_SERVING)

    rights = HttpRights(view, request)
    # Any user of this machine may ask for the public part of the reports, without logging in.
    if PUBLIC in request.query and is_loopback(request.address) and not names_a_proxy(request.headers):
        found = health_reports.public(await health_reports.gather(view, rights))
        return command_response("health", {**judge_reports(found).fields(), "servers": found})

    if not rights.may_run_commands:
        return access_denied("health", request, rights)
    tests_disks = TEST_DISKS in request.query and rights.is_super
    found = await health_reports.gather(view, rights, with_figures=True, tests_disks=tests_disks)
    return command_response("health", {**judge_reports(found).fields(), "servers": found})


async def _top(view: ServerView, request: Request) -> Response:
    """Run `top`, which `zkstore top` calls. It works without a leader, because overload may prevent an election."""
    if view.is_recovering:
        return not_serving("top", view)
    rights = HttpRights(view, request)
    if not rights.may_run_commands:
        return access_denied("top", request, rights)
    await rights.look_up_user()
    if request.query.get("servers") == "all":
        minute = {"minute": request.query["minute"]} if "minute" in request.query else {}
        servers = await ensemble_reports.listed(view, load_report.REPORT, rights, minute)
        return command_response("top", {"servers": servers})
    return command_response("top", await load_report.report(view, rights, request.query))


async def _warnings(view: ServerView, request: Request) -> Response:
    """Run `warnings`. Any caller may run it, but sees only the names of znodes that the caller may read.

    The command works without a leader, because an expired certificate may be what prevents an election.
    """
    if view.is_recovering:
        return not_serving("warnings", view)
    rights = HttpRights(view, request)
    await rights.look_up_user()
    return command_response("warnings", {"warnings": load_report.warnings(view, rights)})


async def _run_for_operator(view: ServerView, command: Command, request: Request) -> Response:
    if view.is_recovering:
        return command_response(command.name, {}, server_info.NOT_SERVING, 503)
    rights = HttpRights(view, request)
    try:
        return command_response(command.name, await command.run(view, request, rights))
    except NoAuthError:
        return access_denied(command.name, request, rights, f"log in as super, or, {HOW_TO_PROVE}")
    except CommandError as error:
        return command_response(command.name, {}, str(error), error.status)
