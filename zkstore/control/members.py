"""Reaches an ensemble through one of its members, for `lead` and `rebalance`, which act on the whole ensemble."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from zkstore.client import connect_string
from zkstore.control import admin_ports
from zkstore.control.admin_ports import AdminClient, AdminError, AdminPort
from zkstore.errors import ConfigError


class Member(NamedTuple):
    """One server, with the numbers of its connected and its movable sessions. Both are 0 if it has `trouble`.

    A session is movable if `zkstore rebalance` may close its connection. `trouble` says why there are no numbers.
    """

    name: str
    server_id: int
    is_voter: bool
    connections: int = 0
    movable: int = 0
    trouble: str = ""


class Ensemble:
    """An ensemble, reached through the first server in `ports` that answers and has a leader. Raises AdminError."""

    def __init__(self, client: AdminClient, ports: Mapping[str, AdminPort | str]) -> None:
        self._client = client
        self._name = ""
        troubles = []
        for name, port in ports.items():
            try:
                self._port = port
                self.members = self.survey()
                if self._state(port)["zabstate"] != "broadcast":  # the phase of Zab in which a leader takes writes
                    raise AdminError("it has no leader; `zkstore status` says more")
                self._name = name
                return
            except AdminError as error:
                troubles.append(f"{name}: {error}")
        raise AdminError("; ".join(troubles))

    def run(self, command: str, body: Mapping[str, object] | None = None) -> dict[str, Any]:
        """Run an admin command, and return its fields. Raises AdminError."""
        try:
            return self._client.run(self._port, command, body)
        except AdminError as error:
            if error.status is None and self._name:  # The server itself has failed, and the user may not know which.
                raise AdminError(f"{self._name}: {error}") from None
            raise

    def survey(self) -> dict[int, Member]:
        """Return the members as they are now, by id. Raises AdminError."""
        # The admin command `share` counts each server's clients. Only the rows of an ensemble's members have names.
        rows = [row for row in self.run("share").get("servers", ()) if "name" in row]
        if not rows:
            raise AdminError("it runs standalone, or is not a member")
        return {row["server_id"]: Member(**{key: row[key] for key in Member._fields if key in row}) for row in rows}

    def at_address(self, name: str) -> Member | None:
        """Return the member that has this client address."""
        if "://" in name:
            return None
        address = connect_string.parse(name).addresses[0]
        hosts = admin_ports.hosts_of(address.host)
        for member in self.members.values():
            host, _, port = member.name.rpartition(":")
            if port == str(address.port) and hosts & admin_ports.hosts_of(host.strip("[]")):
                return member
        return None

    def named(self, name: str, port: AdminPort | str) -> Member:
        """Return the member with this name, or else the one that answers at its HTTP port. Raises AdminError."""
        try:
            if isinstance(port, str):
                raise AdminError(port)
            member = self.at_address(name) or self.members.get(self._state(port)["myid"])
            if member is None:
                raise AdminError("it is not a member of this ensemble")
        except AdminError as error:
            raise AdminError(f"{name}: {error}") from None
        return member

    def _state(self, port: AdminPort | str) -> dict[str, Any]:
        return {"myid": None, "zabstate": ""} | self._client.run(port, "zabstate")


def ports_of_one(client: AdminClient, names: Sequence[str]) -> dict[str, AdminPort | str]:
    """Return the ports of the named servers, or else of this machine's ensemble. Raises AdminError and ConfigError."""
    ensembles = client.find_ensembles(names)
    if len(ensembles) > 1:
        raise AdminError("servers of several ensembles run on this machine; name those of one as HOST:PORT,...")
    if not ensembles or not ensembles[0]:
        raise AdminError("no server was found on this machine; name the servers as HOST:PORT,...")
    return ensembles[0]


def find_next_leader(client: AdminClient, wanted: str, names: Sequence[str]) -> tuple[Ensemble, int]:
    """Return the ensemble, and the id of the server that is to lead it."""
    if wanted.isdecimal():
        return Ensemble(client, ports_of_one(client, names)), int(wanted)
    if "," in wanted or not wanted:
        raise ConfigError("name one server to lead, and then the others")
    port = client.find([wanted])[wanted]
    # The user has given only the client address of a remote server. For a local server, `port` would have a token.
    if not names and "://" not in wanted and not isinstance(port, str) and not port.token:
        with suppress(AdminError):  # Try a local member first, because the server's HTTP port may be closed.
            ensemble = Ensemble(client, ports_of_one(client, names=()))
            if (member := ensemble.at_address(wanted)) is not None:
                return ensemble, member.server_id
    others = [each for name in names for each in name.split(",") if each != wanted]
    ensemble = Ensemble(client, ports_of_one(client, [*others, wanted]))
    return ensemble, ensemble.named(wanted, port).server_id
