"""Makes the client of a command from the options of `server_options`."""

import argparse
from typing import Any

from zkstore.cli.common import terminal, tls_flags
from zkstore.client import Client, connect
from zkstore.control.connect_errors import no_listener_hint


def client_of(servers: str, options: argparse.Namespace, **settings: Any) -> Client:
    """Return a client that is not open yet. `settings` are passed to `connect`. Raises ConfigError."""
    client = connect(servers, auth=options.auth, dial=tls_flags.dialler(options), **settings)
    warn_if_nothing_listens(servers)
    return client


def warn_if_nothing_listens(servers: str) -> None:
    """Warn immediately if nothing listens on these loopback addresses. Raises ConfigError.

    The command still retries until its timeout, because scripts often use a server right after starting it.
    """
    if advice := no_listener_hint(servers):
        terminal.print_error(f"zkstore: still trying {servers}{advice}")
