"""What the commands that slow or stop a client share: their options, finding the servers, and reporting."""

import argparse
import math
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, Final

from zkstore.cli.common import admin_options, terminal
from zkstore.cli.common.parsing import Parser, duration
from zkstore.cli.common.screen import time_text
from zkstore.control import local_servers
from zkstore.control.admin_ports import AdminClient, AdminError, AdminPort
from zkstore.errors import ConfigError

Fields = Mapping[str, Any]

_TIMEOUT_MS: Final = 25_000  # Longer than a server's own timeout, so that the server can say why it gave up.
_EPILOG: Final = """
You must be super, or run this on a server's machine as its user or root. See `zkstore manual limits`.
Exit code 0: done; 1: not done; 2: wrong usage.

examples:
"""


def new_parser(command: str, description: str, notes: str, *examples: str) -> Parser:
    """Return a parser with the options that all of these commands have."""
    epilog = notes + _EPILOG + "".join(f"  zkstore {command} {example}".rstrip() + "\n" for example in examples)
    parser = Parser(command, description, epilog=epilog)
    parser.add_json()
    admin_options.add_arguments(parser, _TIMEOUT_MS, is_positional=False)
    return parser


def add_duration(parser: Parser, default: str) -> None:
    """Add `--for`, which stores seconds or None in `options.duration_s`."""
    parser.add_argument(
        "--for",
        dest="duration_s",
        metavar="DURATION",
        type=_duration_s,
        default=default,
        help="how long it lasts, such as 90s, 10m, 2h, 1d or forever (default: %(default)s)",
    )


def _duration_s(text: str) -> int | None:
    return None if text == "forever" else math.ceil(duration(text, "s"))


def find_servers(parser: Parser, options: argparse.Namespace) -> tuple[AdminClient, dict[str, AdminPort | str]]:
    """Return a client, and the HTTP ports of one ensemble's servers, keyed by server name.

    If a server's port was not found, its value is a string that says why.
    Exits if there are no servers, or if it would have to guess the ensemble.
    """
    try:
        client = admin_options.client(options)
        ports = client.find([options.server or ""])
    except ConfigError as error:
        parser.error(str(error))
    if not ports:
        parser.exit(1, f"{parser.prog}: no server of yours runs on this machine; name one with --server HOST:PORT\n")
    if not options.server and len(local_servers.by_ensemble(local_servers.running())) > 1:
        parser.error(f"several ensembles run on this machine; name a server with --server: {', '.join(ports)}")
    return client, ports


def change(
    parser: Parser, options: argparse.Namespace, command: str, body: Fields, describe: Callable[[Fields], str]
) -> int:
    """Try an admin command on each server until one succeeds. Print the result, and return the exit code."""
    client, ports = find_servers(parser, options)
    troubles = []
    for name, port in ports.items():
        try:
            fields = client.run(port, command, body)
        except AdminError as error:
            if error.status == HTTPStatus.BAD_REQUEST:
                parser.error(str(error))
            if error.status == HTTPStatus.NOT_FOUND:
                troubles = [str(error)]  # The other servers would say the same.
                break
            troubles.append(f"{name}: {error}")
            continue
        if options.json:
            terminal.print_json({key: value for key, value in fields.items() if key not in ("command", "error")})
        else:
            terminal.print_text(describe(fields))
        return 0
    for trouble in troubles:
        terminal.print_error(f"{parser.prog}: {trouble}")
    return 1


def second_text(time_ms: int) -> str:
    """Format a time to the second."""
    return time_text(time_ms).partition(".")[0]


def until_text(limit: Fields) -> str:
    """Say how long a limit lasts."""
    return "until you lift it" if limit["until_ms"] is None else f"until {second_text(limit['until_ms'])}"


def limit_text(limit: Fields) -> str:
    """Describe a rate limit or a refusal."""
    if limit["action"] == "refuse":
        return f"the refusal of {limit['target']}, {until_text(limit)}"
    return f"the limit of {limit['target']} to {limit['rate']} requests a second, {until_text(limit)}"


def still_in_force(fields: Fields) -> list[str]:
    """Return a line for each other limit that applies to the target."""
    return [f"still in force: {limit_text(each)}" for each in fields.get("others", ())]
