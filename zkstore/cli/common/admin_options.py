"""The options and the output of the commands that use the servers' HTTP ports."""

import argparse
import json
import ssl
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from zkstore.cli.common import parsing, server_options, terminal, tls_flags
from zkstore.control.admin_ports import DEFAULT_PORT, AdminClient, AdminError
from zkstore.errors import ConfigError

HELP: Final = """\
The command contacts the HTTP port of one member, and that member forwards the request to the others. On a member's
machine, you need no address and no login. From elsewhere, name a server whose HTTP port is open (admin.serverAddress),
and log in as super.
"""
_PORT_MAX: Final = 65_535


def add_arguments(parser: parsing.Parser, timeout_ms: int = 3_000, *, is_positional: bool = True) -> None:
    """Add the options that name the servers, and those that `client` reads."""
    parser.add_argument(
        "--admin-port",
        metavar="PORT",
        type=parsing.positive,
        help=f"the HTTP port of servers on other machines (default: {DEFAULT_PORT}); or name them as http://HOST:PORT",
    )
    parser.add_timeout("--timeout-ms", "--timeout", default_ms=timeout_ms, text="how long to wait for each server")
    server_options.add_arguments(parser, server_options.THIS_MACHINE, is_positional=is_positional)


def add_port(parser: parsing.Parser) -> None:
    """Add the options that `client` reads, to a command that begins at the client port."""
    parser.add_argument(
        "--admin-port",
        metavar="PORT",
        type=parsing.positive,
        help=f"the servers' HTTP port (default: the profile's, or {DEFAULT_PORT})",
    )
    parser.set_defaults(timeout_ms=5_000)


def client(options: argparse.Namespace, tls: ssl.SSLContext | None = None) -> AdminClient:
    """Return the client for the options of `add_arguments`. Raises ConfigError."""
    if (port := options.admin_port or DEFAULT_PORT) > _PORT_MAX:
        raise ConfigError(f"--admin-port: {port} is not a port")
    login = next((scheme.encode() + b" " + credential for scheme, credential in options.auth), None)
    return AdminClient(options.timeout_ms / 1000, tls or tls_flags.tls_context(options), port, login)


class Outcome(NamedTuple):
    """The result of a command: `fields` for --json, and `text` otherwise."""

    fields: Mapping[str, object]
    text: str
    is_success: bool


def run_command(
    name: str, options: argparse.Namespace, work: Callable[[AdminClient, argparse.Namespace], Outcome]
) -> int:
    """Run a command's work, print its outcome or its error, and return the exit code."""
    try:
        outcome = work(client(options), options)
    except (AdminError, ConfigError) as error:
        terminal.print_error(f"zkstore {name}: {error}")
        return 2 if isinstance(error, ConfigError) else 1
    terminal.print_text(json.dumps(outcome.fields, indent=2) if options.json else outcome.text, is_json=options.json)
    return 0 if outcome.is_success else 1
