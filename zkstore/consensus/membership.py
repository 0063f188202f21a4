"""The ensemble's membership, and its text form in /zookeeper/config.

    server.N=host:peerPort:electionPort[|host:peerPort:electionPort...][:role][;[clientHost:]clientPort][;secure part]
    group.G=N:N...       the servers of a group; any group or weight line selects hierarchical quorums
    weight.N=W           a server's weight, 1 by default
    version=HEX          the zxid of the reconfiguration that created it, or the start of the ensemble's first epoch;
                         0 for a server's initial configuration

These are pure values. Addresses are text, and names are resolved when they are dialled. All text is UTF-8.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, replace
from functools import cached_property
from ipaddress import IPv6Address, ip_address
from typing import Final, NamedTuple

from zkstore.common.checksum import crc32
from zkstore.consensus.quorums import Hierarchical, Majority, Quorums
from zkstore.errors import ConfigError, MemberIdRangeError

SERVER_ID_MAX: Final = (1 << 63) - 1
"""Large ids are allowed, because operators often derive them from machine numbers.

A session id holds only the last byte of its server's id.
"""

WEIGHT_MAX: Final = 1 << 31
"""Far above any realistic weight, and low enough for sums to fit the 64 bits that other servers use."""

_GROUP_ID_MAX: Final = 1 << 31

# "zk1", "10.0.0.1" or "[fe80::1%eth0]"
_HOST: Final = r"(?:\[[0-9A-Fa-f:.%\w]+\]|[^\s:\[\]|;,=]+)"
# "zk1:2888:3888" or "zk1:2888:3888:observer"
_PEER: Final = re.compile(rf"(?P<host>{_HOST}):(?P<peer>\d{{1,5}}):(?P<election>\d{{1,5}})(?::\s*(?P<role>\w*)\s*)?")
# "2181", ":2181" or "zk1:2181"
_CLIENT: Final = re.compile(rf"(?:(?P<host>{_HOST})?:)?(?P<port>\d{{1,5}})")
_NUMBER: Final = re.compile(r"[0-9]{1,19}")
# A group's ids with separators other than colons, as in "1,2,3" or "1 2 3"
_OTHER_LIST: Final = re.compile(r"[0-9]+(?:[\s,;]+[0-9]+)+")
_EXPECTED: Final = "give host:peerPort:electionPort[:role];[clientHost:]clientPort, as in zk1:2888:3888;2181"
_LOOPBACK_NAMES: Final = frozenset({"localhost", "localhost.localdomain", "ip6-localhost", "ip6-loopback"})
WILDCARDS: Final = frozenset({"0.0.0.0", "0:0:0:0:0:0:0:0"})
"""The hosts that mean all interfaces, in the form that `Membership` stores."""


class PeerAddress(NamedTuple):
    """A server's address for its peers. zkstore uses one port, but keeps the election port for other tools."""

    host: str
    peer_port: int
    election_port: int

    def __str__(self) -> str:
        return f"{host_and_port(self.host, self.peer_port)}:{self.election_port}"


class ClientAddress(NamedTuple):
    """Where a server listens for clients."""

    host: str
    port: int

    def __str__(self) -> str:
        return host_and_port(self.host, self.port)


class ServerLine(NamedTuple):
    """A `server.N=` line, with at least one peer address, sorted by host. It need not have a client address."""

    server_id: int
    addresses: tuple[PeerAddress, ...]
    is_voter: bool
    client: ClientAddress | None
    secure_client: ClientAddress | None

    @property
    def spec(self) -> str:
        """The text after `server.N=`, as ZooKeeper prints it."""
        text = "|".join(map(str, self.addresses)) + (":participant" if self.is_voter else ":observer")
        if self.client or self.secure_client:
            text += f";{self.client or ''}"
        if self.secure_client:
            text += f";{self.secure_client}"
        return text


@dataclass(frozen=True)
class Membership:
    """A configuration in canonical order, so that equivalent ones compare and hash equal.

    Attributes:
        members: The servers, sorted by id.
        groups: (group id, server ids), both sorted. Empty for majority quorums.
        weights: (server id, weight) for every voter. Empty for majority quorums.
        version: The zxid of the reconfiguration that created it, or the start of the first epoch.
    """

    members: tuple[ServerLine, ...]
    groups: tuple[tuple[int, tuple[int, ...]], ...] = ()
    weights: tuple[tuple[int, int], ...] = ()
    version: int = 0

    # --- frequent queries -------------------------------------------------------------------------

    @cached_property
    def voters(self) -> frozenset[int]:
        """Ids of the servers that vote."""
        return frozenset(member.server_id for member in self.members if member.is_voter)

    @cached_property
    def observers(self) -> frozenset[int]:
        """Ids of the servers that do not vote."""
        return frozenset(member.server_id for member in self.members if not member.is_voter)

    @cached_property
    def by_id(self) -> dict[int, ServerLine]:
        """The members by id."""
        return {member.server_id: member for member in self.members}

    @cached_property
    def quorums(self) -> Quorums:
        """The quorum system of this configuration."""
        if not self.groups:
            return Majority(self.voters)
        weights = dict(self.weights)
        groups = tuple(self.voters & set(ids) for _, ids in self.groups)
        return Hierarchical(groups, tuple((server_id, weights[server_id]) for server_id in sorted(self.voters)))

    def has_quorum(self, ids: Set[int]) -> bool:
        """Return whether these servers form a quorum."""
        return self.quorums.has_quorum(ids)

    def weight(self, server_id: int) -> int:
        """Return the server's weight. A server of weight 0 must not be elected."""
        return self.quorums.weight(server_id)

    def has_same_members(self, other: Membership) -> bool:
        """Return whether the two configurations differ only in their versions."""
        return replace(self, version=other.version) == other

    @cached_property
    def members_crc(self) -> int:
        """A checksum of the members, groups and weights. It is never 0, which in a message means "no members"."""
        return crc32("\n".join(self.lines()).encode()) or 1

    # --- text -------------------------------------------------------------------------------------

    def format(self) -> str:
        """Return the text of /zookeeper/config as ZooKeeper prints it, without a final newline."""
        return "\n".join([*self.lines(), f"version={self.version:x}"])

    def lines(self) -> Iterator[str]:
        """Yield the server, group and weight lines."""
        for member in self.members:
            yield f"server.{member.server_id}={member.spec}"
        for group_id, server_ids in self.groups:
            yield f"group.{group_id}={':'.join(map(str, server_ids))}"
        for server_id, weight in self.weights:
            yield f"weight.{server_id}={weight}"


# --- parsing --------------------------------------------------------------------------------------


def parse(text: str | bytes, where: str = "configuration") -> Membership:
    """Parse the text that `Membership.format` writes. Line order, spaces, blank lines and # comments are ignored.

    Raises:
        ConfigError: The message names the problem, the line of `where`, and what to write instead.
    """
    if isinstance(text, bytes):
        try:
            text = text.decode("utf-8")
        except UnicodeDecodeError as error:
            raise ConfigError(f"{where}: this is not UTF-8 text ({error}); write it as UTF-8") from error
    return parse_lines(text.split("\n"), where)


def parse_lines(lines: Iterable[str], where: str) -> Membership:
    """Like `parse`, for text that is already split into lines."""
    stripped = enumerate(map(str.strip, lines), 1)
    labelled = ((f"{where} line {number}", line) for number, line in stripped if line and not line.startswith("#"))
    return parse_labelled(labelled, where)


def parse_labelled(lines: Iterable[tuple[str, str]], where: str) -> Membership:
    """Like `parse`, for (label, line) pairs without blank lines or comments. Errors name the label."""
    parser = _Parser()
    for label, line in lines:
        parser.take(label, line)
    return checked(parser.membership(), where, parser.labels)


def parse_member(server_id: int, spec: str, label: str) -> ServerLine:
    """Parse the text after `server.N=`. Raises a ConfigError that starts with `label`."""
    if server_id > SERVER_ID_MAX:
        raise MemberIdRangeError(f"{label}: server ids go up to {SERVER_ID_MAX}; choose another one")
    peers, _, clients = spec.partition(";")
    client, _, secure = clients.partition(";")
    addresses = []
    role = "participant"
    for peer in peers.split("|"):
        match = _PEER.fullmatch(peer.strip())
        if match is None:
            raise ConfigError(f"{label}: {spec!r} does not name a server; {_EXPECTED}")
        peer_port = _port(match["peer"], spec, label)
        election_port = _port(match["election"], spec, label)
        if peer_port == election_port:
            raise ConfigError(f"{label}: {spec!r} has one port for peers and for elections; give two different ones")
        addresses.append(PeerAddress(_host(match["host"], spec, label), peer_port, election_port))
        role = (match["role"] or role).lower()
        if role not in ("participant", "observer"):
            raise ConfigError(f"{label}: the role in {spec!r} is unknown; write participant or observer")
    if len(set(addresses)) < len(addresses):
        raise ConfigError(f"{label}: {spec!r} names an address twice; remove one")
    return ServerLine(
        server_id,
        tuple(sorted(addresses)),
        role == "participant",
        _client_address(client, spec, label),
        _client_address(secure, spec, label),
    )


def checked(membership: Membership, where: str, labels: Mapping[int, str] | None = None) -> Membership:
    """Validate a membership as a whole, and return it with default weights filled in.

    Raises a ConfigError that starts with `where`, or with a server's label if only that line is at fault.
    """
    if not membership.voters:
        raise ConfigError(f"{where}: no server votes; name at least one participant (server.N=...)")
    _check_addresses(membership, where, labels or {})
    known = membership.by_id.keys()
    for server_id, _ in membership.weights:
        if server_id not in known:
            raise ConfigError(
                f"{where}: weight.{server_id} refers to a server that is not a member; add server.{server_id}"
            )
    if not membership.groups:
        if membership.weights:
            raise ConfigError(
                f"{where}: weights count in groups only; add group.1=... with every voter, or leave them out"
            )
        return membership
    _check_groups(membership, where)
    return _with_default_weights(membership, where)


def _check_groups(membership: Membership, where: str) -> None:
    """Raise ConfigError unless the groups are disjoint, contain only members, and include every voter."""
    known = membership.by_id.keys()
    group_of: dict[int, int] = {}
    for group_id, server_ids in membership.groups:
        for server_id in server_ids:
            if server_id not in known:
                raise ConfigError(
                    f"{where}: group.{group_id} names {server_id}, which is not a member; add server.{server_id}"
                )
            if group_of.setdefault(server_id, group_id) != group_id:
                raise ConfigError(f"{where}: server {server_id} is in several groups; leave it in one")
    outside = sorted(membership.voters - group_of.keys())
    if outside:
        raise ConfigError(f"{where}: server {outside[0]} votes and is in no group; add it to one of the group lines")


def _with_default_weights(membership: Membership, where: str) -> Membership:
    """Give the weight 1 to each voter that has no weight line. Raises ConfigError if all voters weigh 0."""
    weights = dict(membership.weights)
    full = tuple((server_id, weights.get(server_id, 1)) for server_id in sorted(membership.voters | weights.keys()))
    if not any(weight for server_id, weight in full if server_id in membership.voters):
        raise ConfigError(f"{where}: every voter has weight 0, so no server could be elected; give one a weight")
    return replace(membership, weights=full)


class _Parser:
    """Accumulates the parsed lines of a configuration."""

    def __init__(self) -> None:
        self.members: dict[int, ServerLine] = {}
        self.groups: dict[int, tuple[int, ...]] = {}
        self.weights: dict[int, int] = {}
        self.version: int | None = None
        self.labels: dict[int, str] = {}  # by server id

    def take(self, label: str, line: str) -> None:
        """Parse one line that is neither blank nor a comment."""
        key, is_setting, value = (part.strip() for part in line.partition("="))
        kind, _, number = key.partition(".")
        if not is_setting or kind not in ("server", "group", "weight", "version"):
            raise ConfigError(f"{label}: {line!r} is none of server.N=, group.N=, weight.N= and version=; remove it")
        if kind == "version":
            if self.version is not None:
                raise ConfigError(f"{label}: the version is given twice; remove one")
            self.version = _version(key, value, label)
            return
        kept: Mapping[str, Collection[int]] = {"server": self.members, "group": self.groups, "weight": self.weights}
        index = _number(number, _GROUP_ID_MAX if kind == "group" else SERVER_ID_MAX, f"{label}: {key!r}")
        if index in kept[kind]:
            raise ConfigError(f"{label}: {kind}.{index} is given twice; remove one")
        if kind == "server":
            self.members[index] = parse_member(index, value, label)
            self.labels[index] = label
        elif kind == "group":
            if _OTHER_LIST.fullmatch(value):
                raise ConfigError(f"{label}: group {value!r} needs colons between its servers, as in 1:2:3")
            parts = value.rstrip(": ").split(":")  # Java's split drops trailing empty parts.
            ids = [_number(part.strip(), SERVER_ID_MAX, f"{label}: group {value!r}") for part in parts]
            self.groups[index] = tuple(sorted(set(ids)))
        else:
            self.weights[index] = _number(value, WEIGHT_MAX, f"{label}: weight {value!r}")

    def membership(self) -> Membership:
        """Return the membership that the lines describe, without validating it."""
        return Membership(
            tuple(self.members[server_id] for server_id in sorted(self.members)),
            tuple(sorted(self.groups.items())),
            tuple(sorted(self.weights.items())),
            self.version or 0,
        )


def _number(text: str, most: int, label: str) -> int:
    if not _NUMBER.fullmatch(text) or int(text) > most:
        raise ConfigError(f"{label} needs a number from 0 to {most}, not {text!r}")
    return int(text)


def _version(key: str, value: str, label: str) -> int:
    # A zxid has up to 16 hex digits, and must fit a signed 64-bit integer.
    if key != "version" or not re.fullmatch("[0-9a-fA-F]{1,16}", value) or int(value, 16) >= 1 << 63:
        raise ConfigError(
            f"{label}: {key}={value} is not a version; write version= and a zxid in hex, such as 100000000"
        )
    return int(value, 16)


def _port(text: str, spec: str, label: str) -> int:
    if not 0 < int(text) < 65536:
        raise ConfigError(f"{label}: port {text} in {spec!r} does not exist; give one from 1 to 65535")
    return int(text)


def _host(text: str, spec: str, label: str) -> str:
    """Return a host without brackets. IPv6 addresses are expanded as Java prints them, so that they compare equal."""
    if not text.startswith("["):
        return text
    address, percent_sign, scope = text[1:-1].partition("%")
    try:
        packed = IPv6Address(address).packed
    except ValueError as error:
        raise ConfigError(
            f"{label}: {text} in {spec!r} is not an IPv6 address ({error}); write one such as [::1]"
        ) from error
    groups = [int.from_bytes(packed[at : at + 2]) for at in range(0, len(packed), 2)]
    return ":".join(f"{group:x}" for group in groups) + percent_sign + scope


def _client_address(part: str, spec: str, label: str) -> ClientAddress | None:
    if not part.strip():
        return None
    match = _CLIENT.fullmatch(part.strip())
    if match is None:
        raise ConfigError(f"{label}: {part!r} in {spec!r} is not a client address; {_EXPECTED}")
    return ClientAddress(_host(match["host"] or "0.0.0.0", spec, label), _port(match["port"], spec, label))


def _check_addresses(membership: Membership, where: str, labels: Mapping[int, str]) -> None:
    """Raise ConfigError if two servers share an address.

    Wildcard client addresses are exempt. So are loopback ones on separate machines, as behind a sidecar proxy.
    """
    owner: dict[tuple[str, int], int] = {}
    for member in membership.members:
        for host, port in _claimed(member):
            if owner.setdefault((host, port), member.server_id) != member.server_id:
                both = f"server.{owner[host, port]} and server.{member.server_id}"
                at_fault = labels.get(member.server_id, where)
                raise ConfigError(f"{at_fault}: {both} both use {ClientAddress(host, port)}; give each its own address")


def _claimed(member: ServerLine) -> Iterator[tuple[str, int]]:
    """Yield each (host, port) of a member that no other member may use."""
    for address in member.addresses:
        yield address.host.lower(), address.peer_port
        yield address.host.lower(), address.election_port
    has_loopback_address = any(is_loopback(address.host) for address in member.addresses)
    for client in (member.client, member.secure_client):
        if client is None or client.host in WILDCARDS:
            continue
        # Members on separate machines may each serve clients at the same port of their own loopback.
        if has_loopback_address or not is_loopback(client.host):
            yield client.host.lower(), client.port


def is_loopback(host: str) -> bool:
    """Return whether a host is a loopback address or a name for one."""
    try:
        return ip_address(host.partition("%")[0]).is_loopback
    except ValueError:
        return host.lower().rstrip(".") in _LOOPBACK_NAMES


def host_and_port(host: str, port: int) -> str:
    """Return `host:port`, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
