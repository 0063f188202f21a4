"""Sets up outgoing and incoming connections between servers, with TLS if it is configured.

A *link* connects a learner to its leader, and a *gossip* connection carries votes.
"""

import logging
import socket
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from zkstore.common import system
from zkstore.common.caches import drop_oldest
from zkstore.common.peer_failures import PeerFailure, PeerFailureKind
from zkstore.consensus.dialling.race import Address
from zkstore.errors import ProtocolError, TlsError, WrongServerError
from zkstore.net.listeners import Encryption, unmapped
from zkstore.net.peers.admission import PeerAdmission
from zkstore.net.peers.connection import PeerConnection
from zkstore.net.peers.dialler import Dialled, Dialler, DialResults
from zkstore.net.peers.frames import GOSSIP, LINK, Hello
from zkstore.net.peers.gossip import Gossiper
from zkstore.net.peers.handshake import IncomingHandshake, OutgoingHandshake
from zkstore.net.peers.log import PeerLog, ReachabilityLog
from zkstore.net.peers.tls import CertificateNames, PeerTls, address_of
from zkstore.net.tls.certificates import Certificates

logger = logging.getLogger(__name__)
_CANDIDATES_MAX: Final = 64  # the most non-members whose DNS answers are remembered
_LOOK_UP_AGAIN_S: Final = 30.0
_LOOK_UP_TIMEOUT_S: Final = 2.0
_OPT_OUT_ADVICE: Final = "or set ssl.quorum.clientHostnameVerification=false to accept any trusted certificate"


class Connector:
    """Dials servers, and wraps connected sockets in a `PeerConnection`.

    `gossip` provides each server's dialler. `certificates` identify this server.

    Attributes:
        arrivals: the results of finished dials.
        reach: logs which servers are unreachable.
        shunned: servers that must not be dialled.
    """

    def __init__(
        self,
        gossip: Callable[[], Gossiper],
        log: PeerLog,
        certificates: Certificates | None,
        *,
        dials_tls: bool,
    ) -> None:
        self.arrivals = DialResults()
        self.reach = ReachabilityLog(log, logger)
        self.shunned: Collection[int] = frozenset()
        self._gossip = gossip
        self._verifier = HostnameVerifier(lambda server_id: gossip().member_dialler(server_id))
        self._log = log
        self._certificates = certificates
        self._dials_tls = dials_tls

    async def dial_link(self, link: int, server_id: int) -> None:
        """Dial once, and put the result in `arrivals`."""
        dialler = self._gossip().dialler(server_id)
        if dialler is None:
            self._log.log(f"no link to server {server_id}: it is not a member of the ensemble")
            self.arrivals.put(server_id, link, None)
        else:
            self.arrivals.put(server_id, link, await self.dial(server_id, dialler))

    async def dial(self, server_id: int, dialler: Dialler) -> Dialled | None:
        """Dial once. On failure, log it and return None."""
        if server_id in self.shunned:
            return None
        try:
            return await dialler.dial()
        except OSError as error:
            self.reach.missed(server_id, dialler.text, error, _kind_of_dial(error, dialler))
            return None

    def outgoing(self, dialled: Dialled, server_id: int, link: int | None, admission: PeerAdmission) -> PeerConnection:
        """Wrap a dialled socket, and queue its Hello. `link` is None for a gossip connection."""
        tls = None
        if self._dials_tls:
            assert self._certificates is not None and self._certificates.dialling_context is not None, "no certificates"
            ip, _ = dialled.where
            # A guessed address does not come from the configuration or DNS, so a certificate for it proves nothing.
            hosts = (dialled.host,) if dialled.target.is_guess else (dialled.host, ip)
            wanted = dict.fromkeys(hosts) if self._certificates.checks_names else ()
            tls = PeerTls(self._certificates.dialling_context, dialled.host, tuple(wanted))
        connection = PeerConnection(dialled.socket, dialled.where, is_dialled=True, tls=tls)
        connection.server_id = server_id
        connection.link = link
        connection.target = dialled.target
        connection.purpose = GOSSIP if link is None else LINK
        connection.handshake = handshake = OutgoingHandshake(admission, connection.purpose, server_id)
        connection.outbox.put(handshake.hello_bytes)
        return connection

    def incoming(
        self, accepted: socket.socket, where: Address, encryption: Encryption, admission: PeerAdmission
    ) -> PeerConnection:
        """Wrap an accepted socket."""
        tls = None
        if encryption is not Encryption.NONE:
            assert self._certificates is not None, "TLS without certificates"
            tls = PeerTls(self._certificates.context, None)
        connection = PeerConnection(accepted, where, is_dialled=False, tls=tls)
        connection.may_be_plain = encryption is Encryption.EITHER
        connection.handshake = IncomingHandshake(
            admission, partial(self._check_certificate, connection), connection.host
        )
        return connection

    def opened(self, connection: PeerConnection) -> None:
        """Record that a connection has finished its handshake."""
        if connection.target is not None:
            self.reach.failures.pop(connection.server_id, None)
            if (dialler := self._gossip().dialler(connection.server_id)) is not None:
                dialler.destination.prefer(connection.target)

    def failed(self, connection: PeerConnection, reason: str | None, kind: PeerFailureKind) -> None:
        """Record that a connection has ended in its handshake, or has fallen silent."""
        dialler = self._gossip().dialler(connection.server_id)
        if connection.target is not None and dialler is not None:
            dialler.destination.demote(connection.target)
            if reason is not None:
                self.reach.failures[connection.server_id] = PeerFailure(f"{dialler.text}: {reason}", kind)

    def refused(self, connection: PeerConnection, error: ProtocolError, admission: PeerAdmission) -> None:
        """Record that the other server is running, although one of the two sides has refused the handshake."""
        if connection.is_dialled and not isinstance(error, WrongServerError):
            admission.note_heard(connection.server_id)
        elif not connection.is_dialled and isinstance(error, TlsError):
            # The caller has sent no id, so its address identifies it.
            caller = address_of(unmapped(connection.host))
            for server_id in admission.lines:
                dialler = self._gossip().member_dialler(server_id)
                if dialler and any(caller in map(address_of, ips) for ips in dialler.resolved.values()):
                    admission.note_heard(server_id)

    def _check_certificate(self, connection: PeerConnection, hello: Hello, is_proved: bool) -> str:
        """Return why the caller's certificate contradicts its Hello, or "" if it matches or is not checked."""
        names = connection.certificate_names
        if names is None or self._certificates is None or not self._certificates.checks_callers:
            return ""
        return self._verifier.mismatch(hello, names, connection.host, is_proved=is_proved)


def _kind_of_dial(error: OSError, dialler: Dialler) -> PeerFailureKind:
    if isinstance(error, ConnectionRefusedError):
        return PeerFailureKind.CONNECTION_REFUSED
    return PeerFailureKind.DNS if dialler.has_dns_problem else PeerFailureKind.NO_ANSWER


def kind_of_refusal(error: ProtocolError) -> PeerFailureKind:
    """Return the kind of an error that has ended a handshake."""
    if isinstance(error, TlsError):
        return PeerFailureKind.TLS
    return PeerFailureKind.WRONG_SERVER if isinstance(error, WrongServerError) else PeerFailureKind.HANDSHAKE


class HostnameVerifier:
    """Verifies that a connecting server's certificate matches the server id that it claims.

    A member's certificate must match a host in its server.N line, or an address to which that host resolves. So, as for
    dialling, only the configuration and forward DNS are trusted. There is no reverse lookup.

    A server that is about to join the ensemble has no line here. The ensemble's secret authenticates it. Without a
    secret, its certificate must match the machine that it connects from: either that machine's address, or a host name
    from the server's Hello that resolves to that address. Apache's servers check every caller this way. The check
    rejects a stolen certificate that is used on another machine. But a client can pass it with the certificate for its
    own machine, if the servers' authority issued that certificate.

    `member_of` returns a member's dialler, or None for other servers.
    """

    def __init__(self, member_of: Callable[[int], Dialler | None]) -> None:
        self._member_of = member_of
        # For each non-member that has called: when its hosts were looked up, and the dialler that has the results.
        self._candidates: dict[int, tuple[float, Dialler]] = {}

    def mismatch(self, hello: Hello, names: CertificateNames, remote_host: str, *, is_proved: bool) -> str:
        """Return why the certificate is not the sender's, or "" if it is.

        `is_proved` says whether the sender has proved that it knows the ensemble's secret.
        """
        sender = hello.sender
        member = self._member_of(sender)
        if member is not None:
            wanted = [host for host, _ in member.addresses]
            ips = [ip for host in wanted for ip in member.resolved.get(host, ())]
            if any(map(names.matches, wanted + ips)):
                return ""
            line = " or ".join(dict.fromkeys(wanted))
            return (
                f"server {sender} shows a certificate for {names}, and its line says {line}: give it one that names "
                f"that host, {_OPT_OUT_ADVICE}"
            )
        if is_proved or names.matches(remote_host):
            return ""
        return self._non_member_mismatch(hello, names, remote_host)

    def _non_member_mismatch(self, hello: Hello, names: CertificateNames, remote_host: str) -> str:
        sender = hello.sender
        now_s = system.clock_s()
        looked_up_s, candidate = self._candidates.get(sender, (0.0, None))
        if candidate is None or candidate.addresses != hello.addresses or now_s - looked_up_s > _LOOK_UP_AGAIN_S:
            candidate = Dialler(hello.addresses, _LOOK_UP_TIMEOUT_S)
            self._candidates.pop(sender, None)
            self._candidates[sender] = now_s, candidate
            drop_oldest(self._candidates, _CANDIDATES_MAX)
            candidate.look_up()
        here = address_of(remote_host)
        for host, addresses in candidate.resolved.items():
            if names.matches(host) and here in map(address_of, addresses):
                return ""
        return (
            f"server {sender} has no server.N line here. It connects from {remote_host}, but its certificate is for "
            f"{names}, which is not known to resolve there. Give it a certificate for that address, or give all "
            f"servers one secret (zkstore.ensembleSecret), {_OPT_OUT_ADVICE}"
        )
