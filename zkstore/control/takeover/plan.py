"""Reads the new servers' reports: whether they are ready for a takeover, and which servers they will replace.

In a report, "lines" has the new ensemble's server.N lines, and "epoch" is the old leader's epoch, or 0 without a
leader. "digest_zxid" is the last zxid that the server has applied, and "first_zxid" is that of the new ensemble's first
txn. "silence_ms" is syncLimit in ms.
"""

import ssl
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import trio

from zkstore.client.connect_string import Address
from zkstore.consensus import membership
from zkstore.consensus.membership import WILDCARDS, host_and_port
from zkstore.control import connect_errors
from zkstore.control.admin_ports import hosts_of
from zkstore.control.takeover.old_machines import OldServer
from zkstore.errors import ConfigError, ProtocolError, ZkStoreError
from zkstore.server.takeover import rpc
from zkstore.server.takeover.participant_state import Place, TakeoverStage

_CALL_TIMEOUT_S: Final = 3.0
_CONFIG: Final = "/zookeeper/config"
_FREE_BYTES_MIN: Final = 256 << 20
_SERVERS_MIN: Final = 3
_HOLD_MS_MAX: Final = 5_000
_HOLD_FRACTION: Final = 0.4
"""How long the old followers may be suspended, as a fraction of the old leader's sync timeout.

The leader must not give up on them before the new servers have received every acknowledged write from it.
"""


@dataclass(slots=True)
class NewServer:
    """A new server's report (`server.takeover.participant`), or the reason why there is none."""

    address: Address
    report: Mapping[str, Any]
    trouble: str = ""

    @property
    def stage(self) -> TakeoverStage | None:
        """The server's stage in the takeover, or None if it did not respond."""
        return TakeoverStage(self.report["stage"]) if "stage" in self.report else None

    @property
    def ignores_old_servers(self) -> bool:
        """Whether it has zkstore.oldServersRetired."""
        return bool(self.report.get("old_servers_retired"))

    @property
    def is_in_new_ensemble(self) -> bool:
        """Whether it has taken over, and has applied the new ensemble's first txn.

        That txn needs no quorum, so this does not prove that the ensemble commits.
        """
        return self.stage is TakeoverStage.SUCCEEDED and self.report["digest_zxid"] >= self.report["first_zxid"]


async def fetch_reports(addresses: Sequence[Address], tls: ssl.SSLContext | None) -> list[NewServer]:
    """Fetch the reports of all new servers concurrently."""
    by_address = {address: NewServer(address, {}, f"no answer within {_CALL_TIMEOUT_S:g} s") for address in addresses}

    async def ask(address: Address) -> None:
        try:
            with trio.move_on_after(_CALL_TIMEOUT_S):
                by_address[address] = NewServer(address, await rpc.call(*address, {"verb": rpc.STATUS}, tls))
        except ProtocolError as error:
            hint = " (if this port speaks TLS, add --tls)" if tls is None else ""
            by_address[address] = NewServer(address, {}, f"{error}{hint}")
        except (OSError, UnicodeError) as error:  # UnicodeError: an invalid host name.
            by_address[address] = NewServer(address, {}, connect_errors.describe(error))

    async with trio.open_nursery() as nursery:
        for address in addresses:
            nursery.start_soon(ask, address)
    return list(by_address.values())


def find_problems(servers: Sequence[NewServer]) -> list[str]:
    """Return one line for each problem that must be fixed before a takeover."""
    problems = [f"{each.address}: {each.trouble}" for each in servers if each.trouble]
    if problems:
        return problems
    if sum(":participant" in line for line in servers[0].report["lines"]) < _SERVERS_MIN:
        problems.append(
            "give the new ensemble at least three voters: a smaller ensemble cannot survive the loss of one"
        )
    for each in servers:
        report = each.report
        if each.stage is not TakeoverStage.FOLLOWING:
            problems.append(
                f"{each.address}: a takeover is in progress or done ({report['stage']}); see `takeover status`"
            )
        elif not report["epoch"]:
            problems.append(f"{each.address}: it has no leader in the old ensemble yet")
        elif each.ignores_old_servers:
            problems.append(
                f"{each.address}: it would not notice old servers that come back; remove zkstore.oldServersRetired,"
                " and restart it"
            )
        if report["digests_differing"]:
            problems.append(
                f"{each.address}: its tree differed from the old leader's; restart it, and watch zk_digests_differing"
            )
        if report["free_bytes"] < _FREE_BYTES_MIN:
            problems.append(
                f"{each.address}: {report['free_bytes'] >> 20} MiB of disk are free; it needs {_FREE_BYTES_MIN >> 20}"
            )
    must_match = {
        "lines": "the server.N lines are not the same on all new servers (for 0.0.0.0, use quorumListenOnAllIPs)",
        "epoch": "the new servers follow different leaders",
    }
    problems += [text for name, text in must_match.items() if len({str(each.report[name]) for each in servers}) > 1]
    if len({each.report["server_id"] for each in servers}) < len(servers):
        problems.append("one server is named twice, or two have the same number")
    named = servers[0].report["lines"]
    if len([line for line in named if line.startswith("server.")]) != len(servers):
        problems.append(f"name every server of the new server.N lines: {' '.join(named)}")
    return problems


def servers_in(config: bytes) -> list[OldServer]:
    """Parse the servers from the data of /zookeeper/config. Raises ZkStoreError."""
    try:
        members = membership.parse(config, _CONFIG)
    except ConfigError as error:
        raise ZkStoreError(f"the old ensemble does not list its members. {error}") from None
    # A takeover counts voters. With weights, the leader alone could be a quorum and keep committing.
    if members.groups:
        raise ZkStoreError(
            "the old ensemble decides by groups and weights, and a takeover needs a simple majority of"
            " voters: first remove its groups and weights with a reconfig, or export and import its data. Do not just"
            " edit its servers' files, because the old and the new quorums may have no server in common"
        )
    if len(members.voters) == 1:
        raise ZkStoreError(
            "the old ensemble has one voter, and a takeover works by pausing the leader's followers: add two voters"
            " first, or stop the server and import its data (`zkstore manual migrate`)"
        )
    return [
        OldServer(
            each.server_id,
            address.host,
            address.peer_port,
            address.election_port,
            each.is_voter,
            has_client_address=bool(each.client or each.secure_client),
        )
        for each in members.members
        for address in each.addresses[:1]  # A server may have several addresses. Use the first.
    ]


def leader_of(servers: Sequence[OldServer], address: str) -> OldServer:
    """Return the old server whose quorum address is `address`. Raises ZkStoreError."""
    host, _, port = address.rpartition(":")
    same_port = [each for each in servers if str(each.peer_port) == port]
    named = [each for each in same_port if each.host == host.strip("[]")]
    leaders = named or [each for each in same_port if hosts_of(each.host) & hosts_of(host.strip("[]"))]
    # The list is the leader's own, so a server that calls itself 0.0.0.0 there is the leader.
    leaders = leaders or [each._replace(host=host.strip("[]")) for each in same_port if each.host in WILDCARDS]
    if len(leaders) != 1:
        names = ", ".join(host_and_port(each.host, each.peer_port) for each in servers)
        raise ZkStoreError(
            f"{address} leads the old ensemble, but its servers are called {names}. Use these in zkstore.observe"
        )
    return leaders[0]


def hold_ms(servers: Sequence[NewServer]) -> int:
    """Return the default for how long the old followers may be suspended."""
    return min(_HOLD_MS_MAX, int(min(each.report["silence_ms"] for each in servers) * _HOLD_FRACTION))


def election_ports(servers: Sequence[OldServer]) -> tuple[Place, ...]:
    """Return the servers' election addresses, on which they listen for as long as they run."""
    return tuple((each.host, each.election_port) for each in servers)
