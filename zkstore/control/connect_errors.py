"""One-line explanations of why a command could not reach a server."""

import errno
import os

from zkstore.client import connect_string
from zkstore.client.session import tls_errors
from zkstore.net import local_sockets


def describe(error: BaseException) -> str:
    """Describe a connection error: the certificate problem for a TLS error, otherwise the system's message.

    Connecting to a host name fails with one error per address. Duplicates among them are dropped.
    """
    if (trouble := tls_errors.explain(error)) is not None:
        return trouble
    cause = error.__cause__
    if isinstance(cause, BaseExceptionGroup):
        return "; ".join(dict.fromkeys(map(describe, cause.exceptions)))
    if isinstance(error, UnicodeError):
        return "this is not a valid host name"
    if isinstance(error, OSError) and error.errno is not None:
        # A negative number comes from a failed name lookup, and is no errno that `os.strerror` knows.
        return os.strerror(error.errno) if error.errno > 0 else str(error.strerror)
    return str(error) or "the server closed the connection"


def no_listener_hint(servers: str) -> str:
    """Return a hint to append to a message if all addresses are local and nothing listens on them, otherwise ""."""
    if not _are_local(servers) or not local_sockets.is_visible():
        return ""
    addresses = connect_string.parse(servers).addresses
    if any(each.is_listening for _, port in addresses for each in local_sockets.tcp_sockets(port)):
        return ""
    return ": nothing listens there. `zkstore serve` starts a server, and `zkstore status` finds running ones"


def refusal_hint(servers: str, failure: str) -> str:
    """Return a hint to append to the text of a failure if another machine has refused the connection, otherwise ""."""
    if os.strerror(errno.ECONNREFUSED) not in failure or _are_local(servers):
        return ""
    return "; if the server runs, it may listen only on its localhost (see its --host)"


def _are_local(servers: str) -> bool:
    addresses = connect_string.parse(servers).addresses
    return all(host == "localhost" or local_sockets.is_loopback(host) for host, _ in addresses)
