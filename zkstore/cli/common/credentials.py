"""The credentials with which a command authenticates to a server. They come from a file, a variable or a flag.

    --auth-file FILE       one line per identity, as digest:user:password or sasl:user:password; - is standard input
    ZKSTORE_AUTH           the same lines; used only if neither flag is given
    --auth digest:...      visible to every user of the machine in `ps`

The lines' form is in `client.auth_file`. Error messages never contain a credential.
"""

import argparse
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from zkstore.cli.common import terminal
from zkstore.client import auth_file
from zkstore.common import decoding
from zkstore.errors import AuthRequiredError, ConfigError, NoAuthError, notes_of

VARIABLE: Final = "ZKSTORE_AUTH"

JAVA_OPTIONS: Final = ("CLIENT_JVMFLAGS", "JVMFLAGS")
"""The environment variables from which zkCli.sh takes JVM options, including its login and key stores."""


def explain(error: Exception) -> str:
    """Return the error's message, with advice on logging in if it is an authentication or permission error."""
    how = f"Log in with --auth-file or {VARIABLE}"
    if isinstance(error, NoAuthError):
        return f"{NoAuthError(error.path)}: its ACL gives you no right to that. {how}"
    return f"{error}: clients have to log in there. {how}" if isinstance(error, AuthRequiredError) else str(error)


def print_failure(command: str, error: Exception) -> None:
    """Print an error, followed by its notes on how far the command got."""
    for message in (f"zkstore {command}: {explain(error)}", *notes_of(error)):
        terminal.print_error(message)


STDIN_NAMES: Final = ("-", "/dev/stdin", "/dev/fd/0")


class Identities(list[tuple[str, bytes]]):
    """A list of (scheme, credential) pairs for `client.connect`.

    Attributes:
        is_from_flag: --auth or --auth-file gave the credentials. An offline command rejects those flags, yet tolerates
            a variable that is set for other commands.
        has_read_input: the credentials were read from standard input, which is now exhausted.
    """

    def __init__(self, identities: Sequence[tuple[str, bytes]] = (), *, is_from_flag: bool = True) -> None:
        super().__init__(identities)
        self.is_from_flag = is_from_flag and len(self) > 0
        self.has_read_input = False


def add_argument(parser: argparse._ActionsContainer) -> None:
    """Add --auth-file and --auth, which store `Identities` in `options.auth`."""
    parser.add_argument(
        "--auth-file",
        dest="auth",
        type=_from_file,
        action=_AppendIdentities,
        default=argparse.SUPPRESS,
        metavar="FILE",
        help="a file of credentials, with lines such as digest:user:password; - is standard input. The variable"
        f" {VARIABLE} works, too",
    )
    parser.add_argument(
        "--auth",
        type=_from_flag,
        action=_AppendIdentities,
        default=_Variable(os.environ.get(VARIABLE, "")),
        metavar="SCHEME:CREDENTIAL",
        help="a credential on the command line, where every user of this machine can see it",
    )


def from_variable() -> Identities:
    """Return the credentials in the variable. Raises ConfigError."""
    lines = decoding.lines(os.environ.get(VARIABLE, ""))
    return Identities(auth_file.from_lines(lines, VARIABLE, warn), is_from_flag=False)


def warn(message: str) -> None:
    terminal.print_error(f"warning: {message}")


class _Variable(str):
    """Marks the environment variable's text. It is the default of --auth, so argparse passes it to `_from_flag`."""

    __slots__ = ()


class _AppendIdentities(argparse.Action):
    """An argparse action that accumulates the identities of repeated flags."""

    def __call__(
        self, parser: argparse.ArgumentParser, namespace: argparse.Namespace, values: Any, option: str | None = None
    ) -> None:
        before = getattr(namespace, self.dest, None)
        identities = Identities([*before, *values] if isinstance(before, Identities) else values)
        identities.has_read_input = values.has_read_input or getattr(before, "has_read_input", False)
        setattr(namespace, self.dest, identities)


def _from_flag(text: str) -> Identities:
    """Parse the value of --auth or of the variable. Raises ArgumentTypeError."""
    if isinstance(text, _Variable):
        with _as_wrong_usage():
            return from_variable()
    scheme, colon, rest = text.partition(":")
    if not (scheme and colon):
        raise argparse.ArgumentTypeError(f"the value is not {auth_file.FORM}")
    return Identities([(scheme, rest.encode("utf-8", "surrogateescape"))])


def _from_file(name: str) -> Identities:
    with _as_wrong_usage():
        if name != "-":
            identities = Identities(auth_file.from_path(name, warn))
        elif sys.stdin.isatty():
            raise ConfigError("standard input is a terminal, which would show the password; use a pipe or a file")
        else:
            identities = Identities(auth_file.from_stream(sys.stdin.buffer, "standard input", warn))
    identities.has_read_input = name == "-" or (name in STDIN_NAMES and not os.isatty(0))
    return identities


@contextmanager
def _as_wrong_usage() -> Iterator[None]:
    try:
        yield
    except ConfigError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
