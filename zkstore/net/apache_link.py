"""Finds the leader of an Apache ZooKeeper ensemble, and connects to it as a learner.

Only a leader listens on its quorum port, and it announces its epoch there. A hung or deposed leader may still be
listening alongside the new one. So all servers are dialled concurrently, and the reply with the highest epoch wins.
"""

import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, NamedTuple

import trio

from zkstore.apache import packets
from zkstore.apache.adapter import LeaderAdapter
from zkstore.apache.quorum_auth import MechanismError, QuorumAuth
from zkstore.consensus.membership import ServerLine
from zkstore.errors import PeerMessageError, ProtocolError
from zkstore.net.peers.dialler import Dialler
from zkstore.net.peers.frames import MAGIC
from zkstore.net.peers.tls import CertificateNames, PeerTls
from zkstore.net.resolver import RESOLVER, reason
from zkstore.net.tls import streams
from zkstore.net.tls.channel import is_hang_up
from zkstore.protocol import jute

_DIAL_TIMEOUT_S: Final = 2.0
_REPLY_TIMEOUT_S: Final = 10.0
_SECOND_LEADER_WAIT_S: Final = 0.2
"""How long to wait for a second leader's reply after the first has arrived."""

_RETRY_S: Final = 0.5

_LEADER_INFO_PREFIX: Final = jute.int32(packets.LEADER_INFO)
_TLS_ALERT: Final = b"\x15\x03"  # The first two bytes of a TLS alert record.
_CERTIFICATE_ALERTS: Final = ("SSLV3_ALERT_BAD_CERTIFICATE", "SSLV3_ALERT_CERTIFICATE_UNKNOWN")


class FailureKind(Enum):
    """What a dial has met in place of a leader."""

    UNKNOWN_HOST = auto()
    REFUSED = auto()
    UNREACHABLE = auto()
    CERTIFICATE = auto()  # It may have rejected this server's certificate.
    LOGIN = auto()  # It may not offer DIGEST-MD5.
    ZKSTORE = auto()
    HTTP = auto()
    OTHER = auto()


class Failure(NamedTuple):
    """Why one server is not the leader."""

    dialler: Dialler
    reason: str
    kind: FailureKind


class _ProbeError(PeerMessageError):
    def __init__(self, message: str, kind: FailureKind = FailureKind.OTHER) -> None:
        super().__init__(message)
        self.kind = kind


class _ClosedAtLoginError(trio.BrokenResourceError):
    pass


class NoLeaderError(ProtocolError):
    """No server claimed to be the leader. The message lists the reason for each server.

    Attributes:
        failures: one entry per server.
    """

    def __init__(self, failures: Sequence[Failure]) -> None:
        super().__init__("; ".join(f"{each.dialler.text}: {each.reason}" for each in failures))
        self.failures = failures


class QuorumCredentials(NamedTuple):
    """The TLS and SASL credentials for connecting to Apache's servers.

    Attributes:
        context: the TLS context, or None for plaintext.
        checks_names: whether the server's certificate must match the dialled host.
        login: starts a SASL login, or None to skip it.
        were_accepted: whether a leader has accepted these credentials before.
    """

    context: ssl.SSLContext | None = None
    checks_names: bool = False
    login: Callable[[], QuorumAuth] | None = None
    were_accepted: bool = False


@dataclass(slots=True)
class ApacheLink:
    """A connection to a server that claims to be the leader. `interpreter` holds what it has sent so far."""

    server_id: int
    name: str
    stream: trio.abc.Stream
    interpreter: LeaderAdapter


async def find_leader(
    servers: Sequence[ServerLine], interpreted: Callable[[], LeaderAdapter], proof: QuorumCredentials
) -> ApacheLink:
    """Dial all servers, and return the link to the one with the highest epoch. Raises NoLeaderError.

    `interpreted` makes a new adapter for each connection, which interprets Apache's packets. `proof` has this server's
    credentials.
    """
    links: list[ApacheLink] = []
    reasons: dict[int, Failure] = {}
    leading: set[int] = set()
    has_found = trio.Event()

    async def keep_probing(number: int, server: ServerLine) -> None:
        """Probe one server until it claims to lead or every server has been tried.

        Retrying matters while another server hangs: the hung server may be the old leader, and the probed server may be
        about to succeed it.
        """
        dialler = Dialler([(address.host, address.peer_port) for address in server.addresses], _DIAL_TIMEOUT_S)
        while number not in leading:
            try:
                links.append(await _probe(server.server_id, dialler, interpreted(), proof))
                leading.add(number)
                has_found.set()
            except (OSError, ProtocolError) as error:
                reasons[number] = _failure_of(dialler, error)
            if len(leading | reasons.keys()) == len(servers):
                probing.cancel_scope.cancel()
            await trio.sleep(_RETRY_S)

    async def wait_for_others() -> None:
        await has_found.wait()
        await trio.sleep(_SECOND_LEADER_WAIT_S)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait_for_others)
        async with trio.open_nursery() as probing:
            for number, server in enumerate(servers):
                probing.start_soon(keep_probing, number, server)
        nursery.cancel_scope.cancel()
    if not links:
        raise NoLeaderError([reasons[number] for number in sorted(reasons)])
    links.sort(key=lambda link: link.interpreter.epoch)
    for link in links[:-1]:
        await streams.discard(link.stream)
    return links[-1]


def _failure_of(dialler: Dialler, error: OSError | ProtocolError) -> Failure:
    if isinstance(error, _ProbeError):
        return Failure(dialler, str(error), error.kind)
    if isinstance(error, ProtocolError):
        return Failure(
            dialler, str(error), FailureKind.LOGIN if isinstance(error, MechanismError) else FailureKind.OTHER
        )
    if isinstance(error, ConnectionRefusedError):
        return Failure(dialler, str(error), FailureKind.REFUSED)
    if any(dialler.resolved.values()):
        return Failure(dialler, str(error), FailureKind.UNREACHABLE)
    problems = dict.fromkeys(RESOLVER.hosts[host].problem for host in dialler.resolved)
    return Failure(dialler, "; ".join(problems) or str(error), FailureKind.UNKNOWN_HOST)


async def _probe(server_id: int, dialler: Dialler, interpreter: LeaderAdapter, proof: QuorumCredentials) -> ApacheLink:
    """Connect to a server and read its epoch. Raises OSError or ProtocolError if it is not the leader."""
    dialled = await dialler.dial()
    stream: trio.abc.Stream = trio.SocketStream(trio.socket.from_stdlib_socket(dialled.socket))
    if proof.context is not None:
        stream = trio.SSLStream(stream, proof.context, server_hostname=dialled.host)
    try:
        with trio.move_on_after(_REPLY_TIMEOUT_S):
            if isinstance(stream, trio.SSLStream) and proof.checks_names:
                await _check_name(stream, dialled.host)
            if proof.login is not None:
                interpreter.feed(await log_in(stream, proof.login()))
            await stream.send_all(b"".join(interpreter.to_leader))
            interpreter.to_leader.clear()
            first_bytes = b""
            while not interpreter.epoch:
                data = bytes(await stream.receive_some())
                if not data:
                    raise _closed_error(proof)
                first_bytes = first_bytes or data
                if not _LEADER_INFO_PREFIX.startswith(first_bytes[: len(_LEADER_INFO_PREFIX)]):
                    raise _wrong_protocol_error(first_bytes)
                interpreter.feed(data)
        if not interpreter.epoch:
            raise PeerMessageError(_timeout_reason(proof))
    except trio.BrokenResourceError as error:
        await streams.discard(stream)
        raise _broken_error(error, proof) from error
    except BaseException:
        await streams.discard(stream)
        raise
    return ApacheLink(server_id, dialler.text, stream, interpreter)


def _broken_error(error: trio.BrokenResourceError, proof: QuorumCredentials) -> _ProbeError:
    cause = error.__cause__
    if proof.context is not None and is_hang_up(cause):
        return _closed_error(proof)
    if isinstance(cause, ssl.SSLError) and cause.reason in _CERTIFICATE_ALERTS:
        return _ProbeError(break_reason(error), FailureKind.CERTIFICATE)
    kind = FailureKind.LOGIN if isinstance(error, _ClosedAtLoginError) else FailureKind.OTHER
    return _ProbeError(break_reason(error), kind)


def _closed_error(proof: QuorumCredentials) -> _ProbeError:
    """List the possible reasons for a closed connection, because Apache's servers do not give one."""
    # A proxy, such as Docker's, accepts connections even when the server behind it is not listening.
    if proof.were_accepted:
        return _ProbeError("it closes the connection without an answer: it does not lead")

    if proof.context is None:
        reasons = ["it wants TLS (sslQuorum)"]
    else:
        reasons = ["it does not accept this server's certificate (ssl.quorum.keyStore.location)"]
    if proof.login is None:
        reasons.append("it wants a login (quorum.auth.enableSasl, zkstore.observeUser)")
    reasons.append("this is its client port or election port (use the first port of its server.N line)")
    kind = FailureKind.OTHER if proof.context is None else FailureKind.CERTIFICATE
    return _ProbeError(f"it closes the connection without an answer. Either {', or '.join(reasons)}", kind)


def _wrong_protocol_error(first_bytes: bytes) -> _ProbeError:
    if first_bytes.startswith(_TLS_ALERT):
        return _ProbeError("it speaks TLS: set sslQuorum=true, and copy the ssl.quorum.* settings from that server")
    if MAGIC.encode() in first_bytes[:32]:
        return _ProbeError(
            "it is a zkstore server, and you can observe only Apache ZooKeeper. To add a server to its ensemble, give"
            " the new server its own server.N line (`zkstore manual ensemble`)",
            FailureKind.ZKSTORE,
        )
    kind = FailureKind.HTTP if first_bytes.startswith(b"HTTP/") else FailureKind.OTHER
    return _ProbeError(
        f"it is not a ZooKeeper server (it answers {first_bytes[:20]!r}): name the first port of a server.N line", kind
    )


def _timeout_reason(proof: QuorumCredentials) -> str:
    reasons = []
    if proof.context is not None:
        reasons.append("TLS (sslQuorum)")
    if proof.login is not None:
        reasons.append("login (zkstore.observeUser)")
    unexpected = f", or expects no {' and no '.join(reasons)}" if reasons else ""
    return f"it accepts the connection but has not answered within {_REPLY_TIMEOUT_S:g} s: it hangs{unexpected}"


def break_reason(error: trio.BrokenResourceError) -> str:
    """Return why a connection broke. For TLS errors trio's own message is empty, and the cause has the details."""
    cause = error.__cause__
    if isinstance(cause, ssl.SSLError):
        return f"TLS: {PeerTls.describe_error(cause)}"
    if isinstance(cause, OSError):
        return reason(cause)
    return str(error) or "it was cut off"


async def _check_name(stream: trio.SSLStream[trio.abc.Stream], host: str) -> None:
    """Verify that the server's certificate matches `host`. Raises PeerMessageError or trio.BrokenResourceError."""
    await stream.do_handshake()
    names = CertificateNames.of(stream.getpeercert() or {})
    if not names.matches(host):
        raise PeerMessageError(
            f"its certificate is for {names}, not for {host}: use a name from the certificate, or set "
            "ssl.quorum.hostnameVerification=false to accept any certificate from a trusted authority"
        )


async def log_in(stream: trio.abc.Stream, login: QuorumAuth) -> bytes:
    """Log in, and return any bytes that followed the exchange. Raises PeerMessageError or trio.BrokenResourceError."""
    while not login.is_done:
        outgoing, login.outgoing = login.outgoing, b""
        await stream.send_all(outgoing)
        data = await stream.receive_some()
        if not data:
            raise _ClosedAtLoginError("it has closed the connection at the login")
        login.feed(bytes(data))
    return login.rest
