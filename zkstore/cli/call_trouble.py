"""Why a command could not reach a server, in words for one line."""

from __future__ import annotations

import os
import ssl

from zkstore.cli import terminal
from zkstore.client import hosts
from zkstore.client.session import tls_trouble
from zkstore.net import local_sockets


def why(error: BaseException) -> str:
    """The certificate's fault where TLS is to blame, else the system's words.

    A dial has an error of each of a name's addresses, which mostly say the same.
    """
    if (trouble := tls_trouble.of(error)) is not None:
        return trouble
    cause = error.__cause__
    if isinstance(cause, BaseExceptionGroup):
        return "; ".join(dict.fromkeys(map(why, cause.exceptions)))
    if isinstance(error, UnicodeError):
        return "this cannot be the name of a host"
    if isinstance(error, OSError) and error.errno is not None:
        return os.strerror(error.errno) if error.errno > 0 else str(error.strerror)
    return str(error) or "the server closed the connection"


def hint(tls: ssl.SSLContext | None) -> str:
    """What to add where a server says nothing that makes sense: a port for TLS does not say that it is one."""
    return " (if this port speaks TLS, add --tls)" if tls is None else ""


def warn_if_nothing_listens(servers: str) -> None:
    """Say at once that no server is at these loopback addresses. Raises ConfigError.

    The command still tries until its timeout, because scripts start a server and use it right away.
    """
    if advice := nothing_listens(servers):
        terminal.complain(f"zkstore: still trying {servers}{advice}")


def nothing_listens(servers: str) -> str:
    """What to add to a message if all addresses are this machine's and nothing listens there; else ""."""
    addresses = hosts.parse(servers).addresses
    if not all(host == "localhost" or local_sockets.is_loopback(host) for host, _ in addresses):
        return ""
    if not local_sockets.is_visible():
        return ""
    if any(each.is_listening for _, port in addresses for each in local_sockets.tcp_sockets(port)):
        return ""
    return ": nothing listens there. `zkstore serve` starts a server, and `zkstore status` finds running ones"
