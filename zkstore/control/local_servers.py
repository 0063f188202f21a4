"""Discovers the servers that run on this machine, among the processes that this user may inspect."""

import os
import socket
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.net import local_sockets
from zkstore.server import addresses_file
from zkstore.server.access import owner_token
from zkstore.server.addresses_file import ServerAddresses

_WILDCARDS: Final = ("0.0.0.0", "::")


class RunningServer(NamedTuple):
    """A server found on this machine. `listeners` holds (host, port) pairs.

    `token` is the owner's token from its data directory, which grants super's rights. `link` is the web UI's URL with
    that token, or "" without an HTTP port.
    """

    data_dir: Path
    listeners: frozenset[tuple[str, int]]
    token: str
    link: str
    addresses: ServerAddresses
    pid: int | None = None

    def client_address(self, *, is_secure: bool) -> tuple[str, int] | None:
        """Return the address for local clients, preferring the TLS port if `is_secure`, and otherwise the plain one."""
        plain = self.addresses.plain
        secure = self.addresses.secure
        address = (secure or plain) if is_secure else (plain or secure)
        if address is None:
            return None
        host, port = address
        if host in (*_WILDCARDS, "127.0.0.1"):
            host = "localhost" if is_secure else "127.0.0.1"  # Certificates usually list the name, not the address.
        return host, port


def running() -> list[RunningServer]:
    """Find the processes that listen in this network namespace and have a data directory's lock file open."""
    listening = {each.name: (each.host, each.port) for each in local_sockets.tcp_sockets() if each.is_listening}
    servers: list[RunningServer] = []
    for _, process in local_sockets.processes():
        with suppress(OSError), _rights_to_inspect(process):
            servers += _servers_of(process, listening)
    return sorted(servers, key=lambda server: server.data_dir)


@contextmanager
def _rights_to_inspect(process: Path) -> Iterator[None]:
    """Let root act as a process's user, if only that user may inspect it. In a container, root lacks CAP_SYS_PTRACE."""
    with ExitStack() as stack:
        if os.geteuid() == 0 and _is_closed(process):
            owner = process.stat()
            stack.callback(os.setegid, os.getegid())
            os.setegid(owner.st_gid)
            stack.callback(os.seteuid, 0)
            os.seteuid(owner.st_uid)
        yield


def _is_closed(process: Path) -> bool:
    """Raises FileNotFoundError for a zombie. It is not worth a change of user, which affects all threads."""
    try:
        (process / "root").stat()
    except PermissionError:
        return True
    return False


def _servers_of(process: Path, listening: Mapping[str, tuple[str, int]]) -> Iterator[RunningServer]:
    files = local_sockets.open_files(process)
    listeners = frozenset(listening[name] for name in files & listening.keys())
    for data_dir in (Path(name).parent for name in files if listeners and name.endswith("/lock")):
        # /proc/PID/root leads to the process's files even if it has other mounts, as in a container.
        seen_from_here = process / "root" / data_dir.relative_to(data_dir.anchor)
        token = link = addresses = ""
        with suppress(OSError):
            user = process.stat().st_uid
            token = owner_token.read(seen_from_here / owner_token.TOKEN_FILE, user=user)
            with suppress(FileNotFoundError):  # A server without an HTTP port has no link.
                link = owner_token.read(seen_from_here / owner_token.LINK_FILE, user=user)
            addresses = owner_token.read(seen_from_here / addresses_file.NAME, user=user)
        if token:
            yield RunningServer(data_dir, listeners, token, link, addresses_file.parse(addresses), int(process.name))


def by_ensemble(servers: Iterable[RunningServer]) -> list[list[RunningServer]]:
    """Group the servers whose lists of members overlap. A standalone server forms its own group."""
    groups: list[list[RunningServer]] = []
    for server in servers:
        known = server.addresses.members
        same = [group for group in groups if any(known & other.addresses.members for other in group)]
        groups = [group for group in groups if group not in same]
        groups.append([*(other for group in same for other in group), server])
    return groups


def tokens_at(host: str, port: int) -> list[str]:
    """Return the owner tokens of the process that listens at a loopback address, or [] for any other address."""
    return [server.token for server in owned_at(host, port)]


def owned_at(host: str, port: int) -> list[RunningServer]:
    """Return the servers of the process that listens at a loopback address, if this user may read their tokens."""
    try:
        entries = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:  # The later connection attempt reports the invalid name.
        return []
    hosts = {str(socket_address[0]) for *_, socket_address in entries}
    if not all(map(local_sockets.is_loopback, hosts)):
        return []
    meant = {(each, port) for each in (*hosts, *_WILDCARDS)}
    there = {(each.host, port) for each in local_sockets.tcp_sockets(port) if each.is_listening} & meant
    # The process must own all listeners that the name resolves to, or its token might be sent to another process.
    return [server for server in running() if there and there <= server.listeners]
