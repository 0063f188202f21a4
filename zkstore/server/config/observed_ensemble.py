"""Parses `zkstore.observe`, the voters of an observed Apache ZooKeeper ensemble, and picks this server's id there.

The voters' ids are optional; without them, the voters are numbered in order. A server that also has its own server.N
lines belongs to the successor, the ensemble that will take over.
"""

import re
import secrets
import socket
from collections.abc import Iterable, Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.common import file_status
from zkstore.common.checksum import crc32
from zkstore.consensus.membership import WILDCARDS, Membership, PeerAddress, ServerLine
from zkstore.server.config.myid import find_server_id, my_id_file

QUORUM_PORT: Final = 2888
ELECTION_PORT: Final = 3888
_CLIENTS_PORT: Final = 2181
_PORT_MAX: Final = 65535
# zk1, zk1:2888 or [::1]:2888
_QUORUM_ADDRESS: Final = r"(?P<host>\[[0-9a-fA-F:.%\w]+\]|[^:/|\s\[\]]+)(?::(?P<port>[0-9]{1,5}))?"

_IDS: Final = range(100, 255)
"""Ids for observers. Few ensembles use ids this high, and ids above this range would not fit into a session id."""

_OWN_ADDRESS: Final = PeerAddress("localhost", QUORUM_PORT, ELECTION_PORT)
"""A placeholder for this server's address. No peer connects to an observer, so the ports stay closed."""


class ObservedVoter(NamedTuple):
    """A voter of the observed ensemble: its id, or None if the user gave none, and all its addresses."""

    server_id: int | None
    addresses: tuple[PeerAddress, ...]


def observed_voters(text: str) -> tuple[ObservedVoter, ...]:
    """Parse a list of voters, each as `[N=]host[:quorumPort]`. The default port is 2888.

    As in a server.N line, `|` separates several addresses of one server.
    """
    return tuple(dict.fromkeys(map(_observed_voter, re.split(r"[,;\s]+", text.strip(" ,;")))))


def _observed_voter(text: str) -> ObservedVoter:
    number, equals, addresses = text.rpartition("=")
    if equals and not re.fullmatch("[0-9]{1,18}", number):
        raise ValueError("the voters with their quorum ports, such as zk1:2888,zk2:2888")
    return ObservedVoter(int(number) if equals else None, tuple(map(_quorum_address, addresses.split("|"))))


def _quorum_address(text: str) -> PeerAddress:
    match = re.fullmatch(_QUORUM_ADDRESS, text)
    port = int(match["port"] or QUORUM_PORT) if match else 0
    if match is None or not 0 < port <= _PORT_MAX:
        raise ValueError("the voters with their quorum ports, such as zk1:2888,zk2:2888")
    if port == _CLIENTS_PORT:
        raise ValueError(f"the quorum ports, usually {QUORUM_PORT}: {text} is a port for clients")
    # The election port is never used, so its value does not matter.
    return PeerAddress(match["host"].strip("[]"), port, ELECTION_PORT)


def membership(voters: Sequence[ObservedVoter], server_id: int) -> Membership:
    """Return a membership of the voters plus this server, which the voters' own configuration does not list."""
    ids: Iterable[int] = [voter.server_id or 0 for voter in voters]
    all_ids = [*ids, server_id]
    if 0 in all_ids or len(set(all_ids)) < len(all_ids):  # Some ids are missing or duplicated.
        ids = (number for number in count(1) if number != server_id)

    members = [
        ServerLine(number, voter.addresses, is_voter=True, client=None, secure_client=None)
        for number, voter in zip(ids, voters, strict=False)
    ]
    members.append(ServerLine(server_id, (_OWN_ADDRESS,), is_voter=False, client=None, secure_client=None))
    return Membership(tuple(sorted(members, key=lambda member: member.server_id)))


def is_successor(voters: Sequence[ObservedVoter], own: Membership) -> bool:
    """Whether `own`, the membership in this server's server.N lines, is a different ensemble from the observed one."""
    observed = {(each.host, each.peer_port) for voter in voters for each in voter.addresses}
    return observed.isdisjoint((each.host, each.peer_port) for member in own.members for each in member.addresses)


def voter_warnings(voters: Sequence[ObservedVoter]) -> list[str]:
    """Return a warning if only some of the voters have a wildcard address."""
    hosts = [{address.host for address in voter.addresses} for voter in voters]
    if all(names & WILDCARDS for names in hosts) or not any(names & WILDCARDS for names in hosts):
        return []
    return [
        "0.0.0.0 is taken to mean this machine. If that server runs elsewhere, give the name by which others know it"
    ]


def id_in_observed_ensemble(own_id: int) -> int:
    """Return the id that a server of the successor uses in the Apache ensemble.

    It must differ from the small ids of Apache's servers: an acknowledgement with a voter's id would count towards the
    quorum, and two servers with one id would generate the same session ids.
    """
    return _IDS[(own_id - 1) % len(_IDS)]


def unused_id(members: bytes) -> int:
    """Return an id that is not used in `members`, the data of /zookeeper/config."""
    taken = {int(number) for number in re.findall(rb"(?m)^server\.(\d+)=", members)}
    return secrets.choice([number for number in _IDS if number not in taken] or _IDS)


def own_id(data_dir: Path, values: Mapping[str, Any], label: str) -> int:
    """Return the configured id, or one derived from the host and data directory, which is unlikely to collide.

    Raises ConfigError.
    """
    if "my_id" in values or file_status.exists(my_id_file(data_dir)):
        return find_server_id(data_dir, values.get("my_id"), label)
    place = f"{socket.gethostname()}:{data_dir.absolute()}"
    return _IDS[crc32(place.encode("utf-8", "surrogateescape")) % len(_IDS)]
