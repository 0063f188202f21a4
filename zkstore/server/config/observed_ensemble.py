"""An ensemble of Apache ZooKeeper's that is observed (`zkstore.observe`): its voters, and this server beside them.

The voters' ids are optional; without them, they are numbered in the order given. A server that also has server.N lines
of its own belongs to the successor, the ensemble that will take over.
"""

from __future__ import annotations

import re
import secrets
import socket
from collections.abc import Iterable, Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.common.checksum import crc32
from zkstore.consensus.membership import WILDCARDS, Member, Membership, PeerAddress
from zkstore.server.config.myid import find_server_id, my_id_file

QUORUM_PORT: Final = 2888
ELECTION_PORT: Final = 3888
_CLIENTS_PORT: Final = 2181
_PORT_MAX: Final = 65535
_QUORUM_ADDRESS: Final = r"(?P<host>\[[0-9a-fA-F:.%\w]+\]|[^:/|\s\[\]]+)(?::(?P<port>[0-9]{1,5}))?"

_IDS: Final = range(100, 255)
"""Few ensembles have as many servers. Higher ones would not fit into a session's id."""

_HERE: Final = PeerAddress("localhost", QUORUM_PORT, ELECTION_PORT)
"""Nobody calls an observer, so nothing is open there."""


class ObservedVoter(NamedTuple):
    """A voter of Apache's: all its addresses, and its number there, None if it was not given."""

    server_id: int | None
    addresses: tuple[PeerAddress, ...]


def observed_voters(text: str) -> tuple[ObservedVoter, ...]:
    """Hosts with the ports that their servers have for each other, 2888 where none is given. As in a server.N line,
    several addresses of one server stand with `|` between them, and `N=` may stand before."""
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
    # Nobody asks at the election port, whatever it is.
    return PeerAddress(match["host"].strip("[]"), port, ELECTION_PORT)


def membership(voters: Sequence[ObservedVoter], server_id: int) -> Membership:
    """The voters and this server, which their own configuration does not name."""
    ids: Iterable[int] = [voter.server_id or 0 for voter in voters]
    if len({*ids, server_id, 0}) < len(voters) + 2:  # else each has one of its own
        ids = (number for number in count(1) if number != server_id)
    members = [Member(each, voter.addresses, True, None, None) for each, voter in zip(ids, voters, strict=False)]
    members.append(Member(server_id, (_HERE,), False, None, None))
    return Membership(tuple(sorted(members, key=lambda member: member.server_id)))


def is_successor(voters: Sequence[ObservedVoter], own: Membership) -> bool:
    """Whether these server lines are of another ensemble than the observed one."""
    observed = {address[:2] for voter in voters for address in voter.addresses}
    return observed.isdisjoint(address[:2] for member in own.members for address in member.addresses)


def advice(voters: Sequence[ObservedVoter]) -> list[str]:
    """Warnings about these voters."""
    hosts = [{address.host for address in voter.addresses} for voter in voters]
    if all(names & WILDCARDS for names in hosts) or not any(names & WILDCARDS for names in hosts):
        return []
    return [
        "0.0.0.0 is taken to mean this machine. If that server runs elsewhere, give the name by which others know it"
    ]


def id_there(own_id: int) -> int:
    """The number that a successor's server gives itself among Apache's, whose own are small: what a voter confirms
    counts, and two servers with one number would make the same session ids."""
    return _IDS[(own_id - 1) % len(_IDS)]


def another_id(members: bytes) -> int:
    """An id that no server in `members`, the text of /zookeeper/config, has."""
    taken = {int(number) for number in re.findall(rb"(?m)^server\.(\d+)=", members)}
    return secrets.choice([number for number in _IDS if number not in taken] or _IDS)


def own_id(data_dir: Path, values: Mapping[str, Any], label: str) -> int:
    """The id that this server was given, or one made from its host and directory, which other observers hardly have.

    Raises ConfigError.
    """
    if "my_id" in values or my_id_file(data_dir).exists():
        return find_server_id(data_dir, values.get("my_id"), label)
    place = f"{socket.gethostname()}:{data_dir.absolute()}"
    return _IDS[crc32(place.encode("utf-8", "surrogateescape")) % len(_IDS)]
