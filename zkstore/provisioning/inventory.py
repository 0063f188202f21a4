"""The servers and clients of an ensemble, as `zkstore init` remembers them between its runs."""

import ipaddress
import json
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Final

from zkstore.client.connect_string import Address
from zkstore.client.profile import TLS_PORT
from zkstore.errors import ConfigError

SUPER: Final = "super"
PROGRAM: Final = "/opt/zkstore/bin/zkstore"
PODS: Final = ("zkstore-1", "zkstore-2", "zkstore-3")
"""The pods of tools/image/kubernetes.yaml. That file also defines the two services below."""
_SERVICE: Final = "zkstore"
_HEADLESS_SERVICE: Final = "zkstore-headless"

_LABEL: Final = r"(?!-)[a-z0-9-]{1,63}(?<!-)"  # one part of a DNS name, such as zk-1, with no hyphen at either end
_HOST_CHARACTERS_MAX: Final = 240  # A host's name becomes part of a folder's name.
_SERVER_ID_MAX: Final = 254  # A session id has one byte for the server id.


@dataclass(slots=True)
class Inventory:
    """What the operator has asked for. All methods raise ConfigError.

    Attributes:
        servers: each host's server id.
        last_id: the highest id so far. A removed server's id is not given to another host.
        clients: where each client's folder will be used, or "" for the place where it was written.
        aliases: further names in the certificates of all servers.
        namespace: the Kubernetes namespace, if the hosts are pods.
        program: the path of the command `zkstore` on the hosts.
        former_hosts: for each host, the names of the hosts that it has replaced. Its certificate includes these names,
            so that servers which still run with the old server lines accept it.
        templates: the `server_files.checksum` of each unit and script as `zkstore init` wrote it. It shows whether the
            operator has edited the file since.
    """

    servers: dict[str, int] = field(default_factory=dict)
    last_id: int = 0
    clients: dict[str, str] = field(default_factory=lambda: {SUPER: ""})
    aliases: list[str] = field(default_factory=list)
    namespace: str | None = None
    has_plain_port: bool = False
    program: str = PROGRAM
    former_hosts: dict[str, list[str]] = field(default_factory=dict)
    templates: dict[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if self.namespace is not None and not re.fullmatch(_LABEL, self.namespace):
            raise ConfigError(f"{self.namespace!r} is not a namespace; use lower-case letters, digits and hyphens")
        if not re.fullmatch(r"(/[\w.+-]+)+/zkstore", self.program, re.ASCII):
            raise ConfigError(f"{self.program!r}: give the command's absolute path without spaces, such as {PROGRAM}")
        if self.program.startswith(("/home/", "/root/", "/tmp/", "/var/tmp/")):
            raise ConfigError(f"{self.program}: the service cannot see home and temporary directories; install in /opt")

    @classmethod
    def from_json(cls, text: str) -> Inventory:
        """The inverse of `to_json`."""
        try:
            found = cls(**json.loads(text))
            if found._is_well_formed():
                found._sort_servers()
                return found
        except (ValueError, TypeError, AttributeError, RecursionError) as error:
            raise ConfigError(str(error)) from None
        raise ConfigError("a value is not as `zkstore init` writes it")

    def _is_well_formed(self) -> bool:
        """Return whether all values could come from `to_json`. Some wrong values raise an exception instead."""
        ids = list(self.servers.values())
        former = [host for hosts in self.former_hosts.values() for host in hosts]
        return (
            all(host == parse_host(host) for host in (*self.servers, *self.aliases, *former))
            and all(isinstance(each, str) for each in self.templates.values())
            and all(_client_name(name) and isinstance(place, str) for name, place in self.clients.items())
            and all(type(number) is int and 0 < number <= self.last_id for number in (*ids, self.last_id))
            and len(ids) > 0
            and len(set(ids)) == len(ids)
            and isinstance(self.has_plain_port, bool)
            and isinstance(self.aliases, list)
        )

    def _sort_servers(self) -> None:
        """Order the servers by their ids."""
        self.servers = dict(sorted(self.servers.items(), key=lambda item: item[1]))

    def to_json(self) -> str:
        """Return the text of the inventory's file."""
        return json.dumps(asdict(self), indent=2) + "\n"

    def add_servers(self, hosts: Sequence[str]) -> None:
        """Give each host the next id."""
        for host in hosts:
            self._take_name(host)
            previous_id = len(self.servers) if self.namespace else self.last_id  # Pods are numbered without gaps.
            self.last_id = previous_id + 1
            self.servers[host] = self.last_id
            if self.last_id > _SERVER_ID_MAX:
                raise ConfigError(f"{host}: all {_SERVER_ID_MAX} server ids are taken; three or five servers are usual")
        self._check_servers()

    def remove_servers(self, hosts: Sequence[str]) -> None:
        """Drop these hosts."""
        for host in hosts:
            self._drop(host)
        self._check_servers()

    def replace_server(self, old: str, new: str) -> None:
        """Give a server's id to another host, or to a new machine of the same name."""
        if self.namespace:
            raise ConfigError("Kubernetes replaces a pod automatically, under the same name")
        if list(self.servers) == [old]:
            raise ConfigError(
                f"{old} is the only server, so {new} would begin with an empty tree. If {old} runs, use --add and then"
                " --remove; otherwise restore a backup (`zkstore manual recovery`)"
            )
        former = [*self.former_hosts.get(old, ()), old]
        number = self._drop(old)
        self._take_name(new)
        self.servers[new] = number
        self._sort_servers()
        self.former_hosts[new] = [host for host in former if host != new]
        self._check_servers()

    def _drop(self, host: str) -> int:
        if host not in self.servers:
            raise ConfigError(f"{host} is not a server of this ensemble, which has {', '.join(self.servers)}")
        self.former_hosts.pop(host, None)
        return self.servers.pop(host)

    def _take_name(self, host: str) -> None:
        """Check that no server has this name, and remove the name from `former_hosts`."""
        if host in self.servers:
            raise ConfigError(f"{host} is server {self.servers[host]} already; each server needs a host of its own")
        for former in self.former_hosts.values():
            former[:] = [each for each in former if each != host]

    def check_step_from(self, former: Inventory) -> None:
        """Refuse to add or remove so many pods that no majority has the data. Kubernetes changes all pods at once."""
        fewer, more = sorted((len(self.servers), len(former.servers)))
        is_shrinking = len(self.servers) < len(former.servers)
        # New pods must not outnumber the old ones. Pods that remain must outnumber the removed ones, even while one of
        # the remaining pods restarts.
        changes_max = fewer - 2 if is_shrinking else fewer
        if self.namespace and more - fewer > max(changes_max, 0):
            raise ConfigError(
                f"from {len(former.servers)} pods to {len(self.servers)}, the ensemble would lose its majority;"
                " change one pod at a time, and do not shrink below three"
            )

    def _check_servers(self) -> None:
        if not self.servers:
            raise ConfigError("an ensemble needs at least one server")
        for number, host in enumerate(self.servers, 1):
            if self.namespace and host != f"{_SERVICE}-{number}":
                raise ConfigError(f"{host}: Kubernetes numbers the pods, so server {number} is {_SERVICE}-{number}")
            if len(self.servers) > 1 and re.fullmatch(r"localhost|127\.[\d.]+|::1", host):
                raise ConfigError(
                    f"{host}: other machines cannot reach a server by this name. To try several servers on one"
                    " machine, use `zkstore serve --ensemble 3`"
                )

    def add_client(self, name: str, place: str) -> None:
        """Remember a client, whose folder will be used at `place`."""
        if place and not (place.startswith("/") and place.isprintable()):
            raise ConfigError(f"{place!r}: give the absolute path that the folder will have on the client's machine")
        self.clients[_client_name(name)] = place

    def peer_host(self, host: str) -> str:
        """Return the name by which the other servers reach this one."""
        return f"{host}.{_HEADLESS_SERVICE}" if self.namespace else host

    def certificate_names(self, hosts: Sequence[str]) -> list[str]:
        """Return the names for these servers' certificate, with the loopback names for tunnels and local commands."""
        names = list(map(self.peer_host, hosts))
        if namespace := self.namespace:
            domains = ("", f".{namespace}", f".{namespace}.svc", f".{namespace}.svc.cluster.local")
            names = [name + domain for name in (_SERVICE, _HEADLESS_SERVICE, *names) for domain in domains]
        names += [former for host in hosts for former in self.former_hosts.get(host, ())]
        return list(dict.fromkeys([*names, *self.aliases, "localhost", "127.0.0.1", "::1"]))

    @property
    def connect_string(self) -> str:
        """The TLS addresses of all servers."""
        domain = f".{self.namespace}.svc" if self.namespace else ""
        return ",".join(str(Address(self.peer_host(host) + domain, TLS_PORT)) for host in self.servers)


def parse_host(text: str) -> str:
    """Return a host name or an IP address in its usual spelling. Raises ConfigError."""
    with suppress(ValueError):
        has_brackets = text.startswith("[") and text.endswith("]")
        address = ipaddress.ip_address(text[1:-1] if has_brackets else text)
        if not (address.is_unspecified or address.is_multicast or "%" in text):
            return str(address)

    name = text.lower().removesuffix(".")
    labels = name.split(".")
    if "@" in name or "/" in name:
        advice = "give the host alone, without a user, a scheme or a path"
    elif re.fullmatch(r"(\[.*\]|[\w.-]+)(:\d+){1,2}(;.*)?", name):  # such as zk1:2181 or [::1]:2888:3888;2181
        advice = f"leave out the port: every server uses {TLS_PORT} for clients"
    elif ":" in name or labels[-1].isdecimal():
        advice = "give the name or the IP address by which other machines reach it"
    elif len(name) > _HOST_CHARACTERS_MAX:
        advice = f"it may have {_HOST_CHARACTERS_MAX} characters"
    elif all(re.fullmatch(_LABEL, label) for label in labels):
        return name
    else:
        advice = "a certificate takes up to 63 ASCII letters, digits and inner hyphens between two dots"
    raise ConfigError(f"{text!r} is not a host; {advice}")


def _client_name(text: str) -> str:
    if not re.fullmatch(r"\w[\w.@-]{0,63}", text, re.ASCII):
        raise ConfigError(f"{text!r} is not a client name; use up to 64 ASCII letters, digits and any of . _ @ -")
    return text
