"""Finds the leader of an observed Apache ensemble among all known voters.

If there is no leader, the log says what is listening at each address instead. ZooKeeper silently closes a connection
that it does not understand, so `_identify` tries the protocols of its other ports.
"""

import re
import secrets
import ssl
import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import trio

from zkstore.apache.adapter import LeaderAdapter
from zkstore.apache.quorum_auth import QuorumAuth
from zkstore.consensus.membership import ServerLine
from zkstore.errors import ConfigError
from zkstore.net.apache_link import ApacheLink, Failure, FailureKind, NoLeaderError, QuorumCredentials, find_leader
from zkstore.net.peers.dialler import Dialler
from zkstore.net.tls.certificates import Certificates
from zkstore.replica.leading.reconfig import members_in
from zkstore.replica.state import ReplicaState
from zkstore.server.config.ensemble_config import EnsembleConfig

_NONCE_BYTES: Final = 16
# The sender's id and the length of the rest; then the state (LOOKING), leader, zxid, election epoch, epoch and version.
_VOTE: Final = struct.pack(">qiiqqqqi", 1 << 62, 40, 0, -1, 0, 0, 0, 1)
"""An empty vote from a server id that no voter has. ZooKeeper ignores the vote, and replies with its server lines."""

_PROBE_TIMEOUT_S: Final = 1.5
_RESPONSE_BYTES_MAX: Final = 1 << 14
_PROBE_INTERVAL_S: Final = 60.0
"""How often a port is probed. Each probe that a server does not understand adds a line to its log."""

STANDALONE_ADVICE: Final = (
    "A standalone server cannot be observed: give it a server.1 line and standaloneEnabled=false and restart"
    " it, or copy its data with `zkstore import`"
)
_QUORUM_PORT: Final = "Name the quorum port, the first one in the server.N line (usually 2888)"

_ADVICE: Final = {
    FailureKind.UNKNOWN_HOST: (
        "Check the spelling of the host and the name servers in /etc/resolv.conf, or give its IP address"
    ),
    FailureKind.REFUSED: (
        "Only a leader listens at its quorum port, so name all voters, and check that they run and have a leader."
        f" {STANDALONE_ADVICE}"
    ),
    FailureKind.UNREACHABLE: "Check that the host is up, and that no firewall or container hides this port",
    FailureKind.CERTIFICATE: (
        "The leader must trust the certificate in ssl.quorum.keyStore.location. ZooKeeper 3.9.6 also wants this"
        " machine's IP address in it, unless ssl.quorum.clientHostnameVerification=false is set there"
    ),
    FailureKind.LOGIN: "ZooKeeper 3.9.6 accepts DIGEST-MD5 only with zookeeper.fips-mode=false",
}
_WORTH_PROBING: Final = (FailureKind.CERTIFICATE, FailureKind.LOGIN, FailureKind.OTHER)


class LeaderSearch:
    """Dials the known voters. `warn` is called with the reason whenever none of them is the leader."""

    def __init__(
        self,
        config: EnsembleConfig,
        replica: ReplicaState,
        certificates: Certificates | None,
        warn: Callable[[str], None],
    ) -> None:
        self._config = config
        self._replica = replica
        self._certificates = certificates
        self._warn = warn
        # By address: when it may be probed again, and what `_identify` has last returned for it.
        self._findings: dict[str, tuple[float, tuple[str, str] | None]] = {}

    async def find(self, interpreted: Callable[[], LeaderAdapter], *, has_served: bool) -> ApacheLink | None:
        """Return a link to the leader, or None. `has_served` means that this server was admitted before.

        `interpreted` makes the adapter for a new connection.
        """
        failures: list[Failure] = []
        for servers in (self._config.others, self._unconfigured_voters()):
            try:
                return await find_leader(servers, interpreted, self._credentials(has_served=has_served))
            except NoLeaderError as error:
                failures += error.failures
        if has_served:  # The addresses are correct, so an election is most likely in progress.
            self._warn(f"no leader found: {NoLeaderError(failures)}")
        else:
            self._warn(f"no leader found: {await self._explain(failures)}")
        return None

    async def _explain(self, failures: Sequence[Failure]) -> str:
        """Describe what was found at each address, followed by advice."""
        found = []
        advice = []
        for failure in failures:
            what, remedy = await self._finding(failure) or (failure.reason, _ADVICE.get(failure.kind, ""))
            found.append(f"{failure.dialler.text}: {what}")
            advice.append(remedy)
        return ". ".join(["; ".join(found), *filter(None, dict.fromkeys(advice))])

    async def _finding(self, failure: Failure) -> tuple[str, str] | None:
        """Return (what listens at the address, advice), or None if there is nothing to add to the failure's reason."""
        if failure.kind is FailureKind.HTTP:
            return "this is an HTTP port, such as the AdminServer's", _QUORUM_PORT
        if failure.kind not in _WORTH_PROBING:
            return None
        due_s, finding = self._findings.get(failure.dialler.text, (0.0, None))
        if trio.current_time() >= due_s:
            finding = await self._identify(failure.dialler)
            self._findings[failure.dialler.text] = trio.current_time() + _PROBE_INTERVAL_S, finding
        return finding

    async def _identify(self, dialler: Dialler) -> tuple[str, str] | None:
        """Probe the port until a response identifies it. Skip SASL and TLS if they are configured here."""
        if finding := _client_port(await _probe(dialler, b"srvr")) or _election_port(await _probe(dialler, _VOTE)):
            return finding

        login = QuorumAuth("", "", "").outgoing
        # A SASL packet begins with a magic number of 8 bytes, and so does the reply to it.
        if self._config.login is None and (await _probe(dialler, login)).startswith(login[:8]):
            return (
                "it wants a SASL login (quorum.auth.enableSasl)",
                "Set zkstore.observeUser and zkstore.observePassword to a DIGEST-MD5 user of its QuorumServer section;"
                " ZooKeeper 3.9.6 accepts that only with zookeeper.fips-mode=false",
            )

        # A TLS record begins with its type, here an alert (0x15) or a handshake (0x16), and the major version 3.
        if self._certificates is None and re.match(rb"[\x15\x16]\x03", await _probe(dialler, _tls_hello())):
            return (
                "it speaks TLS",
                "If this is the quorum port, set sslQuorum=true and the ssl.quorum.* files; ZooKeeper 3.9.6 wants this"
                " machine's IP address in the certificate. If it is the secureClientPort, name the quorum port",
            )
        return None

    def _unconfigured_voters(self) -> list[ServerLine]:
        """Return the voters in the ensemble's configuration that this server's own configuration lacks.

        This server's settings give them no ids, so they borrow the id of the first configured voter.
        """
        configured = {(each.host, each.peer_port) for member in self._config.others for each in member.addresses}
        try:
            named = members_in(self._replica.tree)
        except ConfigError:
            return []
        if named is None:
            return []

        number = self._config.others[0].server_id
        return [
            member._replace(server_id=number)
            for member in named.members
            if member.is_voter and configured.isdisjoint((each.host, each.peer_port) for each in member.addresses)
        ]

    def _credentials(self, *, has_served: bool) -> QuorumCredentials:
        login = None if self._config.login is None else self._new_login
        if self._certificates is None:
            return QuorumCredentials(login=login, were_accepted=has_served)
        return QuorumCredentials(
            self._certificates.dialling_context, self._certificates.checks_names, login, has_served
        )

    def _new_login(self) -> QuorumAuth:
        assert self._config.login is not None, "nobody logs in"
        return QuorumAuth(*self._config.login, secrets.token_hex(_NONCE_BYTES))


async def _probe(dialler: Dialler, query: bytes) -> bytes:
    """Send `query` to a port, and return all that it sends back within a short time."""
    response = b""
    with trio.move_on_after(_PROBE_TIMEOUT_S), suppress(OSError, trio.BrokenResourceError):
        dialled = await dialler.dial()
        async with trio.SocketStream(trio.socket.from_stdlib_socket(dialled.socket)) as stream:
            await stream.send_all(query)
            while len(response) < _RESPONSE_BYTES_MAX and (data := await stream.receive_some()):
                response += data
    return response


def _client_port(response: bytes) -> tuple[str, str] | None:
    """Return a description and advice if the response to srvr shows a client port."""
    if b"-zkstore-" in response:
        return (
            "this is a zkstore server's port for clients",
            "Only Apache ZooKeeper can be observed; to add a server to zkstore, see `zkstore manual ensemble`",
        )
    if b"Mode: standalone" in response:
        return "this is the port for clients of a standalone ZooKeeper", STANDALONE_ADVICE
    if re.match(rb"Zookeeper version|This ZooKeeper instance|srvr is not executed", response):
        return "this is ZooKeeper's port for clients", _QUORUM_PORT
    return None


def _election_port(response: bytes) -> tuple[str, str] | None:
    """Return a description and advice if the response to `_VOTE` shows an election port."""
    # This finds "zk1:2888" in "server.1=zk1:2888:3888:participant". Further addresses, after a "|", are skipped.
    voters = re.findall(rb"server\.\d+=([\w.:%\[\]-]+:\d+):\d+(?:\|\S+)?:participant", response)
    if not voters:
        return None
    return "this is ZooKeeper's election port", f"Name the voters' quorum ports: {b','.join(sorted(voters)).decode()}"


def _tls_hello() -> bytes:
    """Return a TLS ClientHello."""
    outgoing = ssl.MemoryBIO()
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="zookeeper")
    with suppress(ssl.SSLWantReadError):
        client.do_handshake()
    return outgoing.read()
