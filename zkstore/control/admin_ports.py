"""Finds the HTTP ports of servers, and runs admin commands there.

A server on this machine is found by its client address, and requests to it carry the token from its data directory.
That token grants the rights of the user `super`. Any other server is expected to have its HTTP port at `--admin-port`,
and requests to it carry the caller's login.

In a value of the type `AdminPort | str`, a string says why the server's port was not found.
"""

import json
import socket
import ssl
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from zkstore.client import connect_string
from zkstore.client.connect_string import Address
from zkstore.control import connect_errors, local_servers
from zkstore.control.local_servers import RunningServer
from zkstore.errors import ConfigError, ZkStoreError
from zkstore.net import local_sockets

DEFAULT_PORT: Final = 8080

_RESPONSE_BYTES_MAX: Final = 16 << 20
_DENIED: Final = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
WRONG_PASSWORD: Final = (
    "not allowed: super's password is wrong, or this server has no superDigest. A new password counts from its restart"
)


class AdminError(ZkStoreError):
    """An admin command has failed. The message is one line, and does not name the server."""

    def __init__(self, text: str, status: int | None = None) -> None:
        """`status` is the HTTP status that came with the command's own error."""
        super().__init__(text)
        self.status = status


class AdminPort(NamedTuple):
    """A server's HTTP port. `token` is set if the server runs on this machine, and is known to hold the port.

    With `is_anonymous`, the port is on this machine, gets no login, and is asked only for what anybody may know.
    """

    address: Address
    token: str = ""
    is_secure: bool = False
    is_anonymous: bool = False


def is_local(address: Address) -> bool:
    """Return whether an address is a loopback address."""
    return address.host == "localhost" or local_sockets.is_loopback(address.host)


def hosts_of(host: str) -> set[str]:
    """Return a host, and the IP addresses for which it stands."""
    with suppress(OSError, UnicodeError):
        entries = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        return {host, *(str(socket_address[0]) for *_, socket_address in entries)}
    return {host}


def _is_own(host: str) -> bool:
    """Return whether an IP address belongs to this machine."""
    with (
        suppress(OSError),
        socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as probe,
    ):
        # A UDP connect sends nothing. The local address equals the target only if the target is on this machine.
        probe.connect((host, 1))
        local_host, *_ = probe.getsockname()
        return bool(local_host == host)
    return False


def server_at(address: Address, here: Iterable[RunningServer]) -> RunningServer | None:
    """Return the server on this machine that has this client address."""
    serving = [server for server in here if address.port in server.addresses.client_ports]
    names: Iterable[str] = ("127.0.0.1", "::1") if address.host == "localhost" else (address.host,)
    if serving and not is_local(address):
        names = [host for host in hosts_of(address.host) if local_sockets.is_loopback(host) or _is_own(host)]
    meant = {(host, address.port) for name in names for host in (name, "0.0.0.0", "::")}
    return next((server for server in serving if meant & server.listeners), None)


def port_of(server: RunningServer) -> AdminPort | None:
    """Return the HTTP port of a server on this machine, or None if it has none on loopback."""
    link = urlsplit(server.link)
    address = Address(link.hostname or "", link.port or 0)
    is_its_own = any((host, address.port) in server.listeners for host in (address.host, "0.0.0.0", "::"))
    return AdminPort(address, server.token, link.scheme == "https") if is_its_own else None


@dataclass(frozen=True)
class AdminClient:
    """The HTTP client of all commands. `usual_port` and `login` are for the servers on other machines."""

    timeout_s: float
    tls: ssl.SSLContext | None = None
    usual_port: int = DEFAULT_PORT
    login: bytes | None = field(default=None, repr=False)

    def find(self, names: Sequence[str]) -> dict[str, AdminPort | str]:
        """Return the port of each server by its name, or else why it has none. Raises ConfigError.

        Names are client addresses or HTTP URLs, and may be joined by commas. If no name is given, find this machine's
        servers.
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
        """Like `find`, but group this machine's servers by ensemble.

        Named servers form a single group, in which the servers on this machine come first.
        """
        if names:
            ports = self.find(names)
            local = {name: port for name, port in ports.items() if isinstance(port, AdminPort) and port.token}
            return [local | ports]

        groups = local_servers.by_ensemble(local_servers.running())
        clients = ([server.client_address(is_secure=False) for server in group] for group in groups)
        named = ([str(Address(*address)) for address in group if address] for group in clients)
        return [self.find(group) for group in named if group]

    def _find_one(self, address: Address, here: list[RunningServer], taken: list[Address]) -> AdminPort | str:
        """Return the HTTP port for a client address. `taken` has the HTTP ports of this user's servers, `here`."""
        if (server := server_at(address, here)) is not None:
            return port_of(server) or "it has no HTTP port on loopback; see admin.serverPort, and its log"
        if is_local(address):
            if connect_errors.no_listener_hint(str(address)):
                return "not running"
            if any(each.port == self.usual_port for each in taken):
                return "it is not a server of yours; name its HTTP port as http://HOST:PORT"
        return AdminPort(Address(address.host, self.usual_port), is_secure=self.tls is not None)

    def run(self, port: AdminPort | str, command: str, body: Mapping[str, object] | None = None) -> dict[str, Any]:
        """Run a command, which may have a query, and return its fields. Post `body` if given. Raises AdminError."""
        if isinstance(port, str):
            raise AdminError(port)
        status, content = self.fetch(port, f"/commands/{command}", None if body is None else json.dumps(body))
        has_used_password = not port.token and (self.login or b"").startswith(b"digest super:")
        if status in _DENIED and has_used_password:
            raise AdminError(WRONG_PASSWORD)
        return _fields(status, content)

    def ask(self, port: AdminPort | str, command: str, body: dict[str, object] | None = None) -> dict[str, Any] | str:
        """Like `run`, but if the command fails, return the error message instead of raising."""
        try:
            return self.run(port, command, body)
        except AdminError as error:
            return str(error)

    def fetch(self, port: AdminPort, path: str, body: str | None = None) -> tuple[int, bytes]:
        """Send one request, and return the response's status and content. Raises AdminError."""
        if port.token:
            login: bytes | None = f"Bearer {port.token}".encode()
        else:
            login = None if port.is_anonymous else self.login
        headers = {} if login is None else {"Authorization": login.decode("latin-1")}
        try:
            with closing(self._connection(port)) as connection:
                connection.request("GET" if body is None else "POST", path, body, headers)
                with connection.getresponse() as response:
                    return response.status, response.read(_RESPONSE_BYTES_MAX)
        except TimeoutError:
            raise AdminError(f"no answer within {self.timeout_s:g} s") from None
        except (OSError, UnicodeError) as error:
            reason = connect_errors.describe(error)
            if isinstance(error, ConnectionRefusedError) and not is_local(port.address):
                reason += "; if the server runs, open that port with admin.serverAddress, or run this on its machine"
            raise AdminError(f"HTTP port {port.address.port}: {reason}") from None
        except HTTPException, ValueError:
            raise AdminError(f"port {port.address.port} does not speak HTTP") from None

    def _connection(self, port: AdminPort) -> HTTPConnection:
        if not port.is_secure:
            return HTTPConnection(*port.address, timeout=self.timeout_s)
        tls = self.tls
        # The certificate need not be verified if the port has a token or is anonymous. A port has a token only if the
        # kernel shows that the server's process holds it, and an anonymous port is sent no login.
        if (port.token or port.is_anonymous) and tls is None:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname = False
            tls.verify_mode = ssl.CERT_NONE
        return HTTPSConnection(*port.address, timeout=self.timeout_s, context=tls)


def _parse_url(name: str) -> AdminPort:
    try:
        url = urlsplit(name)
        if url.scheme in ("http", "https") and url.hostname:
            return AdminPort(Address(url.hostname, url.port or DEFAULT_PORT), is_secure=url.scheme == "https")
    except ValueError:
        pass
    raise ConfigError(f"{name!r} is neither HOST:PORT nor http://HOST:PORT")


def _fields(status: int, content: bytes) -> dict[str, Any]:
    if status in _DENIED:
        raise AdminError("not allowed; log in as super with --auth-file, or run this on its machine")
    try:
        fields = json.loads(content)
    except ValueError, RecursionError:
        fields = None
    error = str(fields.get("error") or "") if isinstance(fields, dict) else ""
    if status == HTTPStatus.METHOD_NOT_ALLOWED or error.startswith("Unknown command"):
        raise AdminError("it lacks this command: an older release, or Apache's server")
    if not isinstance(fields, dict):
        raise AdminError(f"HTTP {status}: {content[:200].decode('utf-8', 'replace').strip()}")
    if error:
        raise AdminError(error, status)
    return fields
