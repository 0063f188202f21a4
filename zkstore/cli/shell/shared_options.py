"""The options and the decoding of arguments that the shell shares with `zkstore lock`."""

import argparse
import os
from collections.abc import Callable

from zkstore.cli.common import credentials, server_options
from zkstore.cli.common.parsing import Parser
from zkstore.cli.shell import java_login


def decode_argument(word: str) -> str:
    """Decode an argument's raw bytes as UTF-8, as the server will, regardless of the locale."""
    return os.fsencode(word).decode("utf-8", "surrogateescape")


def identities_of(options: argparse.Namespace) -> credentials.Identities:
    """Return the credentials from the flags or ZKSTORE_AUTH, or else those that zkCli.sh would use."""
    given: credentials.Identities = options.auth
    return given or java_login.from_variables(os.environ)


def add_server_arguments(parser: Parser, is_online: Callable[[argparse.Namespace], bool] = lambda _: True) -> None:
    """Add zkCli.sh's `-server` and `-timeout` options, and the options for logging in."""
    server_options.add_arguments(parser, server_options.LOCALHOST, has_chroot=True, is_online=is_online)
    parser.add_timeout(
        "-timeout", "--timeout", default_ms=30_000, text="session timeout, and how long to try to connect"
    )
