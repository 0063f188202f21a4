"""`zkstore rebalance`: evens out the clients' connections over an ensemble's servers. See `server.rebalancing`."""

import argparse
from collections.abc import Sequence
from dataclasses import asdict
from typing import Final

from zkstore.cli.common import admin_options, terminal
from zkstore.cli.common.admin_options import Outcome
from zkstore.cli.common.parsing import Parser
from zkstore.control import members
from zkstore.control.admin_ports import AdminClient
from zkstore.control.members import Ensemble
from zkstore.control.rebalancing import Row, rebalance

_EPILOG: Final = f"""\
Servers with more than their share close the surplus, idle connections first. Most clients reconnect with their
sessions. ClickHouse opens a new session instead: it loses its ephemerals, and inserts may fail meanwhile. Servers that
already have their share turn these clients away. A client stays if it has a local session, or knows no address of a
server that has room. By default, clients are spread over the voters. If you name two or more servers, which may be
observers, clients are spread over exactly those.

{admin_options.HELP}
Exit code 0: the counts differ by one at most, or would with --dry-run; 1: they do not; 2: wrong usage.

examples:
  zkstore rebalance --dry-run
  zkstore rebalance zk1:2181,zk2:2181,zk3:2181 --auth-file super.auth
"""
_TIMEOUT_MS: Final = 5_000  # The server itself waits two seconds for a silent member.
_EFFECT_ON_CLIENTS: Final = (
    "their requests in flight fail, and a client that never resumes a session, such as ClickHouse, loses its session"
    " and its ephemerals"
)
_HEADINGS: Final = ("SERVER", "ID", "BEFORE", "CLOSED", "AFTER")


def main(arguments: list[str]) -> int:
    return admin_options.run_command("rebalance", _parser().parse(arguments), _run)


def _run(client: AdminClient, options: argparse.Namespace) -> Outcome:
    """Rebalance the clients, or only plan that with --dry-run. Raises AdminError and ConfigError."""
    ports = members.ports_of_one(client, options.servers)
    named = ports if options.is_server_named else {}
    rows, findings = rebalance(Ensemble(client, ports), named, _announce, dry_run=options.dry_run)
    fields = [
        {name: value for name, value in asdict(row).items() if name not in ("movable", "resumed")} for row in rows
    ]
    report: dict[str, object] = {"servers": fields, "dry_run": options.dry_run, "findings": findings}
    report["not_resumed"] = None if options.dry_run else _not_resumed(rows)
    return Outcome(report, _as_text(rows, findings, is_dry_run=options.dry_run), not findings)


def _announce(count: int) -> None:
    terminal.print_error(f"zkstore rebalance: moving {terminal.counted(count, 'client')}: {_EFFECT_ON_CLIENTS}")


def _not_resumed(rows: Sequence[Row]) -> int:
    """Return how many closed clients have not resumed their sessions."""
    return max(0, sum(row.closed - row.resumed for row in rows))


def _as_text(rows: Sequence[Row], findings: Sequence[str], *, is_dry_run: bool) -> str:
    width = max(len(_HEADINGS[0]), *(len(row.address) for row in rows))
    cells = [_HEADINGS, *((row.address, row.server_id, row.before, row.closed, row.after) for row in rows)]
    lines = [f"{name:<{width}}" + "".join(f"{number:>8}" for number in numbers) for name, *numbers in cells]
    closed = sum(row.closed for row in rows)
    clients = f"{closed} of {sum(row.before for row in rows)} clients"
    summary = f"{clients} had to reconnect"
    if is_dry_run:
        summary = f"{clients} would reconnect: {_EFFECT_ON_CLIENTS}. Nothing was changed"
    if not is_dry_run and (lost := _not_resumed(rows)):
        summary += f"; {lost} of them have not resumed their sessions, which expire with their ephemerals"
    return "\n".join([*lines, "", summary if closed or findings else "the clients are spread evenly", *findings])


def _parser() -> Parser:
    parser = Parser(
        "rebalance", "Even out the clients over an ensemble's servers, moving as few as possible.", epilog=_EPILOG
    )
    parser.add_flag("--dry-run", text="only show how many clients would move")
    parser.add_json()
    admin_options.add_arguments(parser, _TIMEOUT_MS)
    return parser
