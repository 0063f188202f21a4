"""Finds the servers of one ensemble, for the commands that act on it as a whole: `lead` and `rebalance`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkstore.cli.common import admin_ports, local_servers
from zkstore.cli.common.admin_ports import AdminClient, AdminError, AdminPort
from zkstore.client import connect_string
from zkstore.client.connect_string import Address

HELP: Final = """\
Without addresses, it starts from your servers on this machine, where you need no login. It reaches the other members
at their HTTP ports, where you must log in as super. Those listen only on loopback, unless you set admin.serverAddress.
"""


class Member(NamedTuple):
    """One server. `trouble` says why it cannot be asked, and then the other fields may be unknown."""

    name: str
    server_id: int | None = None
    port: AdminPort | None = None
    trouble: str = ""

    def __str__(self) -> str:
        return self.name if self.server_id is None else f"server {self.server_id} ({self.name})"


def find(client: AdminClient, names: Sequence[str], *, with_voters: bool) -> list[Member]:
    """Return the named servers in order, or else this machine's. Raises AdminError and ConfigError.

    `with_voters` adds the other voters of their ensemble.
    """
    if not names and len(local_servers.by_ensemble(local_servers.running())) > 1:
        raise AdminError("servers of several ensembles run on this machine; name those of one as HOST:PORT,...")
    found = [_ask(client, name, port) for name, port in client.find(names).items()]
    if not found:
        raise AdminError("no server was found on this machine; name the servers as HOST:PORT,...")
    ids = [member.server_id for member in found if member.server_id is not None]
    if len(set(ids)) < len(ids):
        raise AdminError("two of these addresses lead to the same server id; name each server of one ensemble once")
    if not ids:
        raise AdminError("; ".join(f"{member}: {member.trouble}" for member in found))
    return found + _other_voters(client, found) if with_voters else found


def _ask(client: AdminClient, name: str, port: AdminPort | str) -> Member:
    if isinstance(port, str):
        return Member(name, trouble=port)
    try:
        state = client.run(port, "zabstate")
    except AdminError as error:
        return Member(name, trouble=str(error))
    if "myid" not in state:
        return Member(name, trouble="it runs standalone")
    return Member(name, state["myid"], port, "" if state["zabstate"] == "broadcast" else "it has no leader")


def _other_voters(client: AdminClient, found: Sequence[Member]) -> list[Member]:
    port = next((member.port for member in found if not member.trouble), None)
    voters = {} if port is None else client.run(port, "voting_view")["current_config"]
    others, known = [], {member.server_id for member in found}
    for server_id, line in ((int(key), line) for key, line in voters.items() if int(key) not in known):
        peer = connect_string.parse(line["server_addresses"][0]).addresses[0]
        member = _ask(client, *_port_of_peer(client, peer))
        if member.server_id not in (None, server_id):
            member = Member(member.name, trouble="its HTTP port is unknown; name it as http://HOST:PORT")
        others.append(member._replace(server_id=server_id))
    return others


def _port_of_peer(client: AdminClient, peer: Address) -> tuple[str, AdminPort | str]:
    """Return the name and the HTTP port of the server at a peer address, or why it has none."""
    for server in local_servers.running():
        address = server.client_address(is_secure=False)
        listens = any(port == peer.port for _, port in server.listeners)
        if address is not None and listens and admin_ports.is_local(peer):
            return client.find([str(Address(*address))]).popitem()
    return peer.host, "not running, or not yours" if admin_ports.is_local(peer) else client.at_host(peer.host)
