"""`zkstore hosts`: shows which version of a pushed folder each follower and program runs."""

import argparse
from typing import Final

import anyio
import trio

from zkstore.cli.common import credentials, parsing, screen, server_options, terminal
from zkstore.cli.common.connecting import client_of
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.terminal import counted
from zkstore.client import Client, internals, report_reading
from zkstore.client.chroot import Chroot
from zkstore.deploy.formats import fleets
from zkstore.deploy.formats.report_table import Line, Table
from zkstore.errors import ClientError, ConfigError, ProtocolError, RequestError
from zkstore.model import escaping

_EPILOG: Final = """\
A host appears if it runs `zkstore follow --report GROUP`, or has a setting with report=GROUP. One that has died leaves
the group with its session, so their number is compared with the --wait that a push has named for PATH. A program counts
once for each host and path.

The version is the --label of the push, or else its time. The states are:
  current     it has applied what PATH holds
  updating    PATH has changed for it within the last 2 s
  behind      it has lacked a change for 2 s
  failed      its last attempt failed; the version is the one that it still runs
  in a trial  a push is trying a change on it
  unknown     you may not read what it follows

Exit code 0: all is well; 1: a host has failed or is behind, too few report, or reading failed; 2: wrong usage.

examples:
  zkstore hosts /shop/nginx
  zkstore hosts /shop/nginx --wait 5 --json
"""

_HEADINGS: Final = ("host", "path", "state", "version", "problem")
_TIMEOUT_MS: Final = 30_000


def main(arguments: list[str]) -> int:
    options = _parse(arguments)
    try:
        return trio.run(_run, options)
    except (ConfigError, RequestError, ClientError, ProtocolError) as error:
        credentials.print_failure("hosts", error)
        return 1


async def _run(options: argparse.Namespace) -> int:
    async with client_of(options.server, options) as client:
        with anyio.move_on_after(options.timeout / 1000) as timeout:  # An alert must not hang in an outage.
            group, count = await _group_and_count(client, options)
            table = await report_reading.read_table(client, options.path, group)
            if not table.rows:
                await _require(client, options.path)
        if timeout.cancelled_caught:
            raise ClientError(f"the hosts could not be read within {options.timeout / 1000:g} s; raise --timeout")
        lines = [_without_chroot(line, internals.chroot_of(client)) for line in table.lines()]

    if options.json:
        terminal.print_json([line._asdict() | {"state": line.state.value} for line in lines], indent=2)
    elif lines:
        for text in screen.table([_HEADINGS, *map(_cells, lines)]):
            terminal.print_text(text)
    complaints = _complaints(table._replace(expected_count=count), options.path, group)
    for complaint in complaints:
        terminal.print_error(f"zkstore hosts: {complaint}")
    return 0 if table.is_well and not complaints else 1


async def _group_and_count(client: Client, options: argparse.Namespace) -> tuple[str, int]:
    """Return the group, and how many hosts should report there."""
    path = options.path
    await client.retry(client.sync)
    fleet = await report_reading.remembered_fleet(client, path)
    if options.report:
        group = options.report
    elif fleet:
        group = report_reading.group_of(client, fleet)
    else:
        await _require(client, path)
        raise ClientError(f"no push to {path} has named a group; add --report GROUP, as its followers do")
    if options.wait is not None:
        return group, options.wait
    return group, fleets.expected_count(fleet, path, internals.chroot_of(client).to_server(group).decode())


async def _require(client: Client, path: str) -> None:
    """Raise if the reason for an empty answer is the path itself."""
    if await client.retry(client.exists, path) is None:
        raise ClientError(f"{path} does not exist")
    await client.retry(client.get, path)


def _without_chroot(line: Line, chroot: Chroot) -> Line:
    return line._replace(path=chroot.to_user(line.path.encode()))


def _cells(line: Line) -> list[str]:
    """Escape the hosts' texts even for a pipe, in which a line feed would forge a row."""
    cells = (line.host, line.path, line.state.value, line.version or "-", line.problem)
    host, *others = (escaping.escape_line(escaping.shorten(cell, escaping.MESSAGE_CHARACTERS_MAX)) for cell in cells)
    return [f"{host} ({line.members} times)" if line.members > 1 else host, *others]


def _complaints(table: Table, path: str, group: str) -> list[str]:
    found = []
    if table.unreadable_count:
        found.append(f"you may not read {counted(table.unreadable_count, 'report')} in {group}")
    if table.head_count < table.expected_count:
        found.append(f"{group} has {table.head_count} of {counted(table.expected_count, 'host')} for {path}")
    return found


def _parse(arguments: list[str]) -> argparse.Namespace:
    parser = Parser("hosts", "Show which version each follower and program runs.", epilog=_EPILOG)
    parser.add_argument("path", metavar="PATH", help="a pushed folder, or a part of one")
    parser.add_argument("--report", metavar="GROUP", help="the hosts' group (default: the one that a push has named)")
    parser.add_argument(
        "--wait",
        type=parsing.non_negative,
        metavar="N",
        help="also exit with 1 if fewer than N hosts report (default: the --wait of PATH's pushes, but at least 1)",
    )
    parser.add_timeout("--timeout", default_ms=_TIMEOUT_MS, text="the longest time for reading", is_strict=True)
    parser.add_json()
    server_options.add_arguments(parser, server_options.LOCALHOST, has_chroot=True)

    options = parser.parse(arguments)
    options.path = parser.znode_path(options.path)
    if options.report is not None:
        options.report = parser.znode_path(options.report)
    return options
