"""Finds the HTTP ports of servers, and runs admin commands there.

A server on this machine is found by its client address, and the caller is its owner. Any other server is expected to
have its HTTP port at `--admin-port`, and gets the caller's login.
"""

from __future__ import annotations

import argparse
import json
import socket
import ssl
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from zkstore.cli.common import connect_errors, local_servers, parsing, server_options, tls_flags
from zkstore.cli.common.local_servers import RunningServer
from zkstore.client import connect_string
from zkstore.client.connect_string import Address
from zkstore.errors import ConfigError, ZkStoreError
from zkstore.net import local_sockets

DEFAULT_PORT: Final = 8080

_RESPONSE_BYTES_MAX: Final = 16 << 20
_PORT_MAX: Final = 65_535


class AdminError(ZkStoreError):
    """An admin command has failed. The message is one line, and does not name the server."""

    def __init__(self, text: str, status: int | None = None) -> None:
        """`status` is the HTTP status that came with the command's own error."""
        super().__init__(text)
        self.status = status


class AdminPort(NamedTuple):
    """A server's HTTP port. `token` is set if the server runs on this machine, and is known to hold the port."""

    address: Address
    token: str = ""
    is_secure: bool = False


def is_local(address: Address) -> bool:
    """Return whether an address is a loopback address."""
    return address.host == "localhost" or local_sockets.is_loopback(address.host)


def hosts_of(address: Address) -> set[str]:
    """Return an address's host, and the IP addresses for which that stands."""
    with suppress(OSError, UnicodeError):
        return {address.host, *(str(each[4][0]) for each in socket.getaddrinfo(*address, type=socket.SOCK_STREAM))}
    return {address.host}


def _is_own(host: str) -> bool:
    with (
        suppress(OSError),
        socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as probe,
    ):
        probe.connect((host, 1))  # This sends nothing. Only the route to an own address starts at that address.
        return bool(probe.getsockname()[0] == host)
    return False


def server_at(address: Address, here: Iterable[RunningServer]) -> RunningServer | None:
    """Return the server on this machine that has this client address."""
    serving = [server for server in here if address.port in server.addresses.client_ports]
    names: Iterable[str] = ("127.0.0.1", "::1") if address.host == "localhost" else (address.host,)
    if not is_local(address):
        names = (
            [host for host in hosts_of(address) if local_sockets.is_loopback(host) or _is_own(host)] if serving else []
        )
    meant = {(host, address.port) for name in names for host in (name, "0.0.0.0", "::")}
    return next((server for server in serving if meant & server.listeners), None)


def port_of(server: RunningServer) -> AdminPort | None:
    """Return the HTTP port of a server on this machine, or None if it has none on loopback."""
    link = urlsplit(server.link)
    address = Address(link.hostname or "", link.port or 0)
    is_its_own = any((host, address.port) in server.listeners for host in (address.host, "0.0.0.0", "::"))
    return AdminPort(address, server.token, link.scheme == "https") if is_its_own else None


def add_arguments(parser: parsing.Parser, timeout_ms: int = 3_000, *, is_positional: bool = True) -> None:
    """Add the options that name the servers, and those that `AdminClient` reads."""
    parser.add_argument(
        "--admin-port",
        metavar="PORT",
        type=parsing.positive,
        help=f"the HTTP port of servers on other machines (default: {DEFAULT_PORT}); or name them as http://HOST:PORT",
    )
    parser.add_timeout("--timeout-ms", "--timeout", default_ms=timeout_ms, text="how long to wait for each server")
    server_options.add_arguments(parser, server_options.THIS_MACHINE, is_positional=is_positional)


class AdminClient:
    """Runs admin commands with the options of `add_arguments`. Raises ConfigError."""

    def __init__(self, options: argparse.Namespace, tls: ssl.SSLContext | None = None) -> None:
        self._tls = tls or tls_flags.tls_context(options)
        self._timeout_s: float = options.timeout_ms / 1000
        self._usual_port: int = options.admin_port or DEFAULT_PORT
        self._login = next((scheme.encode() + b" " + credential for scheme, credential in options.auth), None)
        if self._usual_port > _PORT_MAX:
            raise ConfigError(f"--admin-port: {self._usual_port} is no port")

    def find(self, names: Sequence[str]) -> dict[str, AdminPort | str]:
        """Return the port of each server by its name, or else why it has none. Raises ConfigError.

        Names are client addresses or HTTP URLs, and may be joined by commas. Without any, find this machine's servers.
        """
        names = [each for name in names for each in name.split(",") if each]
        addresses = {name: connect_string.parse(name).addresses[0] for name in names if "://" not in name}
        here = local_servers.running() if addresses or not names else []
        if not names:
            found = filter(None, (server.client_address(is_secure=False) for server in here))
            addresses = {str(address): address for address in sorted(Address(*each) for each in found)}
        taken = [port.address for port in map(port_of, here) if port]
        ports: dict[str, AdminPort | str] = {}
        for name in names or addresses:
            port = self._find_one(addresses[name], here, taken) if name in addresses else _parse_url(name)
            if isinstance(port, AdminPort) and port in ports.values():
                port = f"{port.address} is the HTTP port of another server; name this one as http://HOST:PORT"
            ports.setdefault(name, port)
        return ports

    def find_ensembles(self, names: Sequence[str]) -> list[dict[str, AdminPort | str]]:
        """Like `find`, but group this machine's servers by ensemble. Named ones form one group, local ones first."""
        if names:
            ports = self.find(names).items()
            return [dict(sorted(ports, key=lambda item: isinstance(item[1], str) or not item[1].token))]
        groups = local_servers.by_ensemble(local_servers.running())
        clients = ([server.client_address(is_secure=False) for server in group] for group in groups)
        named = ([str(Address(*address)) for address in group if address] for group in clients)
        return [self.find(group) for group in named if group]

    def _find_one(self, address: Address, here: list[RunningServer], taken: list[Address]) -> AdminPort | str:
        if (server := server_at(address, here)) is not None:
            return port_of(server) or "it has no HTTP port on loopback; see admin.serverPort, and its log"
        if is_local(address):
            if connect_errors.no_listener_hint(str(address)):
                return "not running"
            if any(each.port == self._usual_port for each in taken):
                return "it is not a server of yours; name its HTTP port as http://HOST:PORT"
        return AdminPort(Address(address.host, self._usual_port), is_secure=self._tls is not None)

    def run(self, port: AdminPort, command: str, body: Mapping[str, object] | None = None) -> dict[str, Any]:
        """Run a command, which may have a query, and return its fields. Post `body` if given. Raises AdminError."""
        login = f"Bearer {port.token}".encode() if port.token else self._login
        connection = self._connection(port)
        try:
            connection.request(
                "GET" if body is None else "POST",
                f"/commands/{command}",
                None if body is None else json.dumps(body),
                {} if login is None else {"Authorization": login.decode("latin-1")},
            )
            with connection.getresponse() as response:
                status, content = response.status, response.read(_RESPONSE_BYTES_MAX)
        except TimeoutError:
            raise AdminError(f"no answer within {self._timeout_s:g} s") from None
        except (OSError, UnicodeError) as error:
            reason = connect_errors.describe(error)
            if isinstance(error, ConnectionRefusedError) and not is_local(port.address):
                reason += "; if the server runs, open that port with admin.serverAddress, or run this on its machine"
            raise AdminError(f"HTTP port {port.address.port}: {reason}") from None
        except (HTTPException, ValueError):
            raise AdminError(f"port {port.address.port} does not speak HTTP") from None
        finally:
            connection.close()
        return _fields(status, content)

    def _connection(self, port: AdminPort) -> HTTPConnection:
        if not port.is_secure:
            return HTTPConnection(*port.address, timeout=self._timeout_s)
        tls = self._tls
        if port.token and tls is None:  # The kernel has said who listens there, which proves more than a certificate.
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        return HTTPSConnection(*port.address, timeout=self._timeout_s, context=tls)


def _parse_url(name: str) -> AdminPort:
    try:
        url = urlsplit(name)
        if url.scheme in ("http", "https") and url.hostname:
            return AdminPort(Address(url.hostname, url.port or DEFAULT_PORT), is_secure=url.scheme == "https")
    except ValueError:
        pass
    raise ConfigError(f"{name!r} is neither HOST:PORT nor http://HOST:PORT")


def _fields(status: int, content: bytes) -> dict[str, Any]:
    if status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        raise AdminError("not allowed; log in as super with --auth-file, or run this on its machine")
    try:
        fields = json.loads(content)
    except (ValueError, RecursionError):
        fields = None
    error = str(fields.get("error") or "") if isinstance(fields, dict) else ""
    if status == HTTPStatus.METHOD_NOT_ALLOWED or error.startswith("Unknown command"):
        raise AdminError("it lacks this command: an older release, or Apache's server")
    if not isinstance(fields, dict):
        raise AdminError(f"HTTP {status}: {content[:200].decode('utf-8', 'replace').strip()}")
    if error:
        raise AdminError(error, status)
    return fields
