"""The arguments of `zkstore top`, and its output for scripts."""

import argparse
import re
import shlex
import sys
import time
from datetime import datetime, timedelta
from typing import Final

from zkstore.cli.common import admin_options, parsing, terminal
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.screen import Screen
from zkstore.cli.top import layout
from zkstore.cli.top.layout import GROUPS, SORTS, Choices
from zkstore.cli.top.live import KEYS, LiveView
from zkstore.common import durations
from zkstore.control.load_collector import Collector
from zkstore.errors import ConfigError

_EPILOG: Final = f"""\
The command shows the whole ensemble through one HTTP port: that of the first named
server that answers, or else of your local server, where you need no login.
`zkstore manual load` explains how to read the output.

columns:
  TIME    the share of the work that the servers have counted for all clients
  REQ/s   requests; for a path, each operation of a multi counts
  B/s     bytes, received and sent
  EVT/s   watch events that were sent
  WATCH   watches that are held
  MOSTLY  the path or the operation that takes most of the row's time

fields of --json:
  total     the load: work_ms, requests, bytes and events per second, and watches
  clients   each one's load, server, session, host (IP address), address (with port),
            identity, main operation and path, is_delayed (by a rate limit), and kind:
            session, short (an address's brief connections) or others (the least active)
  standout  the client that is far busier than the others, if there is one
  paths     each group's load, pattern (* where its paths differ), and its main path,
            operation and client
  minutes   each minute's load, time_ms (Unix time) and busiest client
  slow      each request's server, client (as in clients), time_ms, operation, path,
            bytes, duration_ms and main cause; turn_ms, disk_ms, quorum_ms and
            socket_ms divide the duration among the causes

keys:
{KEYS}
exit codes:
  0  at least one server has answered
  1  none has
  2  wrong usage

examples:
  zkstore top
  zkstore top --once --minute 14:05
  zkstore top --slow zk1:2181,zk2:2181,zk3:2181
"""

_PIPE_WIDTH: Final = 200
_TIMEOUT_MS: Final = 5_000  # The server itself waits two seconds for a silent member.
_MINUTES_MAX: Final = 60
_ACCESS_OPTIONS: Final = ("profile", "admin-port", "auth-file", "ca", "cert", "key", "client-configuration")


def main(arguments: list[str]) -> int:
    """Run the command, and return its exit code."""
    options = _parser().parse(arguments)
    try:
        collector = Collector(admin_options.client(options), options.servers)
    except ConfigError as error:
        terminal.print_error(f"zkstore top: {error}")
        return 2
    if not collector.ensembles:
        terminal.print_error(
            "zkstore top: no server was found on this machine. Run this as the server's user, or name the servers:"
            " `zkstore top HOST:PORT,...`"
        )
        return 1

    choices = Choices(
        options.view, options.sort, options.by, options.minute, server_words=_server_words(arguments, options)
    )
    if not (options.once or options.json) and sys.stdin.isatty() and terminal.can_redraw(sys.stdout):
        LiveView(collector, choices).run()
        return 0

    load = collector.collect(choices.minute_ms)
    if options.json:
        for name in ("clients", "paths"):
            load[name].sort(key=lambda row: row[SORTS[choices.sort]], reverse=True)
        terminal.print_json(load, indent=2)
    else:
        screen = Screen()
        width = screen.width if screen.is_terminal else _PIPE_WIDTH
        rows_max = options.limit or (10 if choices.view == "overview" else sys.maxsize)
        for line in layout.lines(load, choices, width, None, rows_max):
            screen.line(screen.colour(line.text, *line.colours))
    return 1 if load["time_ms"] is None else 0


def _server_words(arguments: list[str], options: argparse.Namespace) -> str:
    """Return the arguments that name the servers and the login, but never a password."""
    words = ["--server", options.server] if options.is_server_named else []
    for at, word in enumerate(arguments):
        name, equals, _ = word.partition("=")
        is_access_option = name.startswith("-") and name.lstrip("-") in _ACCESS_OPTIONS
        if word == "--tls" or (is_access_option and equals):
            words.append(word)
        elif is_access_option:
            words += arguments[at : at + 2]  # The option's value is the next argument.
    return shlex.join(words)


def parse_minute(word: str) -> int:
    """Return the start of a minute of the last hour, given as 14:05 or as 10m ago. Raises ArgumentTypeError."""
    now = datetime.fromtimestamp(time.time()).astimezone().replace(second=0, microsecond=0)
    if match := re.fullmatch(r"([01]?[0-9]|2[0-3]):([0-5][0-9])", word):
        # The minutes since the clock last showed that HH:MM, which may have been before midnight.
        minutes = (now.hour * 60 + now.minute - int(match[1]) * 60 - int(match[2])) % (24 * 60)
    else:
        try:
            minutes = int(durations.parse(f"{word}m" if word.isdecimal() else word.removesuffix(" ago"), "m"))
        except ValueError:
            raise argparse.ArgumentTypeError(
                f"{word!r} is neither a time such as 14:05, nor minutes ago such as 10m"
            ) from None
    if minutes > _MINUTES_MAX:
        raise argparse.ArgumentTypeError(f"servers keep only the last hour, and it is {now:%H:%M} now")
    return int((now - timedelta(minutes=minutes)).timestamp()) * 1000


def _parser() -> Parser:
    parser = Parser("top", "Show which clients and paths cause load, and which requests are slow.", epilog=_EPILOG)
    parser.add_flag("--once", text="print once and exit; the default without a terminal")
    parser.add_json()
    parser.add_argument(
        "--minute", metavar="WHEN", type=parse_minute, help="show a minute of the last hour: 14:05, or 10m for ten ago"
    )
    parser.add_argument("--sort", choices=tuple(SORTS), default="time", help="the column to sort by (default: time)")
    parser.add_argument("--by", choices=GROUPS, default="session", help="how to group clients (default: session)")
    views = parser.add_mutually_exclusive_group()
    for view, text in (
        ("clients", "only clients, with their sessions"),
        ("paths", "only paths"),
        ("slow", "the slow log"),
        ("hour", "each minute of the last hour, with its busiest client"),
    ):
        views.add_argument(f"--{view}", dest="view", action="store_const", const=view, help=f"show {text}")
    parser.set_defaults(view="overview")
    parser.add_argument("--limit", metavar="ROWS", type=parsing.positive, help="the rows of each table with --once")
    admin_options.add_arguments(parser, _TIMEOUT_MS)
    return parser
