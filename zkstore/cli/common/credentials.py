"""The credentials with which a command authenticates to a server. They come from a file, a variable or a flag.

    --auth-file FILE       one line per identity, as digest:user:password or sasl:user:password; - is standard input
    ZKSTORE_AUTH           the same lines; used only if neither flag is given
    --auth digest:...      visible to every user of the machine in `ps`

Everything after the first colon is the credential, including trailing spaces. Lines that begin with # are comments.
Error messages never contain a credential.
"""

import argparse
import os
import re
import stat
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, BinaryIO, Final

from zkstore.cli.common import terminal
from zkstore.common import decoding
from zkstore.errors import AuthRequiredError, ConfigError, NoAuthError

VARIABLE: Final = "ZKSTORE_AUTH"

JAVA_OPTIONS: Final = ("CLIENT_JVMFLAGS", "JVMFLAGS")
"""The environment variables from which zkCli.sh takes JVM options, including its login and key stores."""

_FORM: Final = "SCHEME:CREDENTIAL, as digest:user:password is"
_LINE: Final = re.compile(r"([\w.+-]+):(.*)", re.DOTALL)  # "digest:bob:secret" gives "digest" and "bob:secret".
_BYTES_MAX: Final = 1 << 20


def explain(error: Exception) -> str:
    """Return the error's message, with advice on logging in if it is an authentication or permission error."""
    how = f"Log in with --auth-file or {VARIABLE}"
    if isinstance(error, NoAuthError):
        return f"{NoAuthError(error.path)}: its ACL gives you no right to that. {how}"
    return f"{error}: clients have to log in there. {how}" if isinstance(error, AuthRequiredError) else str(error)


def print_failure(command: str, error: Exception) -> None:
    """Print an error, followed by its notes on how far the command got."""
    for message in (f"zkstore {command}: {explain(error)}", *getattr(error, "__notes__", ())):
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
    try:
        return _from_flag(_Variable(os.environ.get(VARIABLE, "")))
    except argparse.ArgumentTypeError as error:
        raise ConfigError(str(error)) from None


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
    """Parse the value of --auth or of the variable. Raises ArgumentTypeError, as do the functions below."""
    if isinstance(text, _Variable):
        return Identities(_read(decoding.lines(text), VARIABLE), is_from_flag=False)
    scheme, colon, rest = text.partition(":")
    if not (scheme and colon):
        raise argparse.ArgumentTypeError(f"the value is not {_FORM}")
    return Identities([(scheme, rest.encode("utf-8", "surrogateescape"))])


def _from_file(name: str) -> Identities:
    if name == "-":
        if sys.stdin.isatty():
            raise argparse.ArgumentTypeError(
                "standard input is a terminal, which would show the password; use a pipe or a file"
            )
        identities = Identities(_from_stream(sys.stdin.buffer, "standard input"))
        identities.has_read_input = True
        return identities
    try:
        with Path(name).open("rb") as file:
            identities = Identities(_from_stream(file, name))
            identities.has_read_input = name in STDIN_NAMES and not file.isatty()
            return identities
    except OSError as error:
        raise argparse.ArgumentTypeError(f"{name}: cannot be read ({error.strerror})") from None


def _from_stream(file: BinaryIO, name: str) -> list[tuple[str, bytes]]:
    content = file.read(_BYTES_MAX + 1)
    if len(content) > _BYTES_MAX:
        raise argparse.ArgumentTypeError(f"{name}: too long for a file of credentials; each line is {_FORM}")
    try:
        identities = _read(decoding.lines(decoding.decode(content, name)), name)
    except ConfigError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if not identities:
        raise argparse.ArgumentTypeError(f"{name}: there is no credential in it; give lines of {_FORM}")
    warn_if_readable_by_others(os.fstat(file.fileno()), name)
    return identities


def _read(lines: Sequence[str], name: str) -> list[tuple[str, bytes]]:
    identities = []
    for number, line in enumerate(lines, 1):
        text = line.lstrip(" \t\ufeff")  # Concatenated files can have a byte-order mark on any line.
        if not text or text.startswith("#"):
            continue
        if not decoding.is_valid(text):
            raise argparse.ArgumentTypeError(f"{name}, line {number}: this is not UTF-8; save the file as UTF-8 text")
        match = _LINE.fullmatch(text)
        if match is None:
            raise argparse.ArgumentTypeError(f"{name}, line {number}: this is not {_FORM}")
        if text.endswith((" ", "\t")):
            terminal.print_error(f"warning: {name}, line {number} ends with whitespace, which is part of the password")
        scheme, credential = match.groups()
        identities.append((scheme, credential.encode()))
    return identities


def warn_if_readable_by_others(status: os.stat_result, name: str) -> None:
    """Warn if other users may read a file that holds a password."""
    if stat.S_ISREG(status.st_mode) and status.st_mode & (stat.S_IRGRP | stat.S_IROTH):
        terminal.print_error(f"warning: {name} can be read by other users; run chmod 600 on it")
