"""The entry point of `zkstore shell`: parses the arguments, and runs a single command without an event loop."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Collection

from zkstore.cli.common import server_options, terminal
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.tls_flags import tls_context
from zkstore.cli.shell import data_file
from zkstore.cli.shell.commands import COMMANDS, execute, file_of, is_offline, is_one_shot
from zkstore.cli.shell.shared_options import add_server_arguments, decode_argument, identities_of
from zkstore.cli.shell.shell import INTERRUPTED, NeedsLiveShellError, Settings, Shell
from zkstore.client import connect_string
from zkstore.client.chroot import Chroot
from zkstore.client.operations import Operations
from zkstore.client.session.one_shot import finish, open_session
from zkstore.client.watch_table import WatchTable
from zkstore.common.exception_groups import first_leaf
from zkstore.errors import ConfigError
lazy from zkstore.cli.shell import repl

_EXAMPLES = """\
examples:
  zkstore shell -server 127.0.0.1:2181 ls /
  zkstore shell -server zk1:2181,zk2:2181/app get -s /config
  zkstore shell stat / --json | jq .numChildren
  zkstore shell set /config --file app.yml
  zkstore shell get /config --raw > app.yml
  echo 'create /a hello' | zkstore shell
  zkstore shell --auth-file me.auth reconfig -add 'server.4=zk4:2888:3888;2181'
  zkstore shell --ca ca.pem --cert me.pem -server zk1:2281 whoami
  zkstore shell                             (interactive; Tab completes, `help` lists the commands)
"""


def main(arguments: list[str]) -> int:
    """Run the shell. Return 0 for success, 1 if the command failed, or 2 for wrong usage."""
    parser = _parser()
    arguments = _with_options_first(parser, arguments)
    options = parser.parse(arguments)
    if options.command[:1] == ["--"]:  # argparse keeps the end-of-options marker in a REMAINDER argument.
        del options.command[0]
    if options.auth.has_read_input and not options.command:
        parser.error("--auth-file - uses up standard input; give the command as an argument, or name a file")
    return run(options)


def _with_options_first(parser: Parser, arguments: list[str]) -> list[str]:
    """Move the program's options from behind the command to its front, where argparse looks for them."""
    arities = option_arities(parser)
    at = 0
    while at < len(arguments) and arguments[at].startswith("-") and arguments[at] != "--":
        at += 1 + arities.get(arguments[at], 0)
    if at >= len(arguments) or arguments[at] not in COMMANDS:
        return arguments
    own, others = COMMANDS[arguments[at]].separate(arguments[at + 1 :], arities)
    if others and arities.get(others[-1]):  # Its value is missing, and must not be the command's name.
        return [*arguments[:at], *others]
    return [*arguments[:at], *others, arguments[at], *own]


def option_arities(parser: Parser) -> dict[str, int]:
    """Return how many values each long option takes. Single letters, and --help, belong to the shell's commands."""
    actions = parser._option_string_actions
    return {name: int(action.nargs != 0) for name, action in actions.items() if len(name) > 2 and name != "--help"}


def run(options: argparse.Namespace) -> int:
    """Run `options.command`, or the commands on standard input, with the options of `add_arguments`."""
    try:
        tls = tls_context(options)
    except ConfigError as error:
        terminal.print_error(f"zkstore shell: {error}")
        return 2
    settings = Settings(
        servers=options.server or server_options.LOCALHOST,
        timeout_ms=options.timeout,
        read_only=options.read_only,
        wait=options.wait,
        as_json=options.as_json,
        auth=identities_of(options),
        tls=tls,
        input_use=_input_use(options),
    )

    status = 1
    unwritable: OSError | None = None
    try:
        status = _run(settings, [decode_argument(word) for word in options.command])
    except* KeyboardInterrupt:
        status = INTERRUPTED
    except* BrokenPipeError:
        # The reader has closed the pipe. Discard the remaining output, or Python would report an error at exit.
        terminal.drop_output()
    except* OSError as group:
        unwritable = first_leaf(group)  # `cli.main` explains only a plain OSError to the user.
    if unwritable is not None:
        raise unwritable
    return status


def _input_use(options: argparse.Namespace) -> str:
    if not options.command:
        return "the commands"
    return "the login" if options.auth.has_read_input else ""


def _run(settings: Settings, command: list[str]) -> int:
    if not command:
        return repl.run(settings, command)
    if is_one_shot(command) and not is_offline(command) and not settings.tls and (name := file_of(command)):
        settings = settings._replace(file_content=data_file.read_ahead(settings, name))
    status = _run_blocking(settings, command)
    return repl.run(settings, command) if status is None else status


def add_arguments(
    parser: Parser, is_online: Callable[[argparse.Namespace], bool] = lambda _: True, taken: Collection[str] = ()
) -> None:
    """Add the options that apply to all of the shell's commands. `taken` are the flags of the command itself."""
    add_server_arguments(parser, is_online)
    names = [name for name in ("-r", "--read-only") if name not in taken]
    parser.add_argument(*names, action="store_true", help="accept a read-only server that has no quorum")
    parser.add_argument(
        "-waitforconnection",
        "--wait",
        dest="wait",
        action="store_true",
        help="keep trying to connect for as long as it takes",
    )
    parser.add_argument(
        "--json", dest="as_json", action="store_true", help="one line of JSON for each result and event"
    )


def _parser() -> Parser:
    parser = Parser(
        "shell",
        "A shell for ZooKeeper's znodes: the commands, options and output of zkCli.sh, and some more.",
        epilog=_EXAMPLES,
        usage="[options] [COMMAND ARGUMENTS...]",
    )
    add_arguments(parser, lambda options: options.command[:1] != ["help"])
    parser.add_argument(
        "command",
        metavar="COMMAND ARGUMENTS",
        nargs=argparse.REMAINDER,
        help="run this command and exit; without one, read commands from standard input",
    )
    return parser


# --- a single command, without an event loop ----------------------------------------------------------
#
# Scripts run many such commands, and importing trio would take most of their time.


def _run_blocking(settings: Settings, command: list[str]) -> int | None:
    """Run the command on a blocking socket and return its exit status.

    Return None if the command is yet to run. The caller then uses `repl`, which can retry and explain failures.
    The coroutines never suspend here, so `finish` can run them to their end without an event loop.
    """
    if not is_one_shot(command):
        return None
    if is_offline(command):
        return finish(execute(Shell(settings), command))
    if settings.tls is not None:
        return None
    try:
        servers = connect_string.parse(settings.servers)
    except ConfigError:
        return None
    if file_of(command) is not None and settings.file_content is None:  # Reading it now needs an event loop.
        return None
    session = open_session(
        servers.addresses, timeout_ms=settings.timeout_ms, identities=settings.auth, read_only=settings.read_only
    )
    if session is None:
        return None
    chroot = Chroot(servers.chroot)
    try:
        return finish(execute(Shell(settings, Operations(session, chroot, WatchTable(chroot.to_user))), command))
    except NeedsLiveShellError:
        return None
    finally:
        finish(session.close())
