"""Client authentication by auth packets, SASL and TLS certificates.

Each method adds identities to the connection, which keeps them until it closes. ACL checks of reads, writes and watches
use these identities. HTTP callers are authenticated by the `verify_*` functions too, so the same limits apply
everywhere.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from zkstore import limits
from zkstore.errors import AuthFailedError, AuthRequiredError, IdentityLimitError, ProtocolError
from zkstore.model import acl as acls
from zkstore.model import distinguished_name
from zkstore.model.acl import Identity
from zkstore.model.escaping import quoted
from zkstore.protocol.jute import Reader
from zkstore.protocol.messages import identities_bytes
from zkstore.protocol.records import AuthPacket, SaslPacket
from zkstore.replica import login_failures
from zkstore.replica.clients import events
from zkstore.replica.connection import ClientConnection
from zkstore.replica.sasl import DigestMd5Login
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState, FailedLogin

FAILURE_DELAY_MS: Final = 100
"""How long the reply to a failed login is delayed. kazoo's `start` reports an immediate failure as a timeout."""

_JAAS: Final = "(java.security.auth.login.config)"  # The setting that messages about SASL point to.
_BAD_TOKEN: Final = f"the ticket, the mechanism or the form of the response is not accepted {_JAAS}"
_KNOWN_SCHEMES: Final = frozenset({"auth", "digest", "ensemble", "ip", "owner", "sasl", "super", "world", "x509"})
BAD_CREDENTIAL: Final = "a bad credential, or a scheme that is off (authProvider)"

# --- credentials, from any interface -----------------------------------------------------------------


def verify_login(
    settings: ReplicaSettings, scheme: str, credential: bytes, address: str, certificate: bytes | None = None
) -> list[Identity]:
    """Return the identities that a client at `address` would get for this login. Raises AuthFailedError."""
    caller = acls.ip_identity(address)
    if scheme == "x509" and certificate is not None:
        return [caller, *verify_certificate(settings, certificate)]
    if scheme not in settings.acl_schemes:
        raise AuthFailedError
    if scheme == "sasl":
        user, _, password = credential.decode("utf-8", "replace").partition(":")
        return [caller, *verify_sasl_password(settings, user, password)]
    return [caller, *verify_credential(settings, scheme, credential, caller)]


def verify_credential(
    settings: ReplicaSettings, scheme: str, credential: bytes | None, peer: Identity
) -> Sequence[Identity]:
    """Return the identities that a digest or ip credential gives a caller at `peer`. Raises AuthFailedError."""
    if scheme == "digest" and "digest" not in settings.acl_schemes:
        raise AuthFailedError
    return _check_limits(acls.authenticate(scheme, credential, peer, settings.super_digest, settings.digest_algorithm))


def verify_sasl_password(settings: ReplicaSettings, user: str, password: str) -> Sequence[Identity]:
    """Return the identities of a SASL user that sends a plain password, as over HTTP. Raises AuthFailedError."""
    if settings.sasl is None:
        raise AuthFailedError
    return _check_limits(settings.sasl.identities_of(user, password))


def verify_certificate(settings: ReplicaSettings, certificate: bytes) -> Sequence[Identity]:
    """Return the identities of a trusted certificate (DER). Raises ProtocolError or IdentityLimitError."""
    return _check_limits(acls.x509_identities(distinguished_name.name_of(certificate), settings.x509_super_user))


def _check_limits(identities: Sequence[Identity]) -> Sequence[Identity]:
    """Raise IdentityLimitError if the identities exceed what the leader accepts with a forwarded write."""
    longest = max((len(identity.id) for identity in identities), default=0)
    if longest > limits.PEER_TEXT_BYTES_MAX:
        raise IdentityLimitError(f"an identity has {longest} characters; the limit is {limits.PEER_TEXT_BYTES_MAX}")
    if len(identities) > limits.IDENTITIES_MAX:
        raise IdentityLimitError(f"more than {limits.IDENTITIES_MAX} identities on one connection")
    return identities


# --- on a connection --------------------------------------------------------------------------------


def authenticate(replica: ReplicaState, connection: ClientConnection, xid: int, body: Reader) -> None:
    """Process an auth packet. A failure closes the connection."""
    packet = AuthPacket.decode(body)
    if packet.scheme == "x509" and any(identity.scheme == "x509" for identity in connection.identities):
        # The certificate has already been verified, so the packet's contents are ignored.
        connection.reply(xid, 0, 0, b"")
        return
    settings = replica.settings
    if packet.scheme == "ensemble" and "ensemble" in settings.acl_schemes:
        _check_ensemble_name(replica, connection, xid, packet.credential or b"")
        return
    try:
        if packet.scheme == acls.OWNER_SCHEME:
            proved = _verify_owner(settings, packet.credential, connection.peer[0])
        else:
            proved = verify_credential(settings, packet.scheme or "", packet.credential, connection.identities[0])
        add_identities(replica, connection, proved)
    except AuthFailedError as error:
        replica.stats.auth_failures += 1
        # A client that leaves the scheme out sends its password in that field, so an unknown scheme is not logged.
        scheme = quoted(packet.scheme) if packet.scheme in _KNOWN_SCHEMES else "(unknown)"
        reason = f"authentication by scheme {scheme} {_outcome(error, BAD_CREDENTIAL)}"
        _fail_later(replica, connection, xid, error.code, b"", reason)
        return
    if packet.scheme == "digest":
        replica.client_log.on_digest_login(connection, proved[-1])  # The super identity may precede the digest.
    connection.reply(xid, 0, 0, b"")
    # The new identity may allow watch events that ACLs have withheld so far. They follow the reply, because some
    # clients expect the reply as the very next frame.
    events.release_withheld(replica, connection)


def _verify_owner(settings: ReplicaSettings, token: bytes | None, address: str) -> Sequence[Identity]:
    """Return the super identity if the token is that of the server's owner. Raises AuthFailedError.

    A caller with the token can read the data directory anyway. So the caller gets the super identity here, as at the
    HTTP port.
    """
    if settings.is_owner is None or not settings.is_owner([(token or b"").decode(errors="replace")], address):
        raise AuthFailedError
    return [acls.SUPER]


def _check_ensemble_name(replica: ReplicaState, connection: ClientConnection, xid: int, name: bytes) -> None:
    """Check the ensemble name that the client expects. This adds no identity; it only detects a misdirected client."""
    names = replica.settings.ensemble_names
    if not (name and names):
        replica.stats.ensemble_auth_skips += 1
    elif name.decode("utf-8", "replace") in names:
        replica.stats.ensemble_auth_successes += 1
    else:
        replica.stats.ensemble_auth_failures += 1
        # Close without a reply, because an error reply would stop the client from trying other servers.
        connection.end(f"the client expects an ensemble named {quoted(name)} (ensembleAuthName)")
        return
    connection.reply(xid, 0, 0, b"")


def negotiate_sasl(replica: ReplicaState, connection: ClientConnection, xid: int, body: Reader) -> None:
    """Process one step of a SASL exchange. A null token tells the client that it is not logged in."""
    token = SaslPacket.decode(body).token
    if token is None:
        raise ProtocolError("a sasl packet without a token")
    settings = replica.settings.sasl
    if settings is None:  # The connection continues without a SASL identity.
        if connection.sasl is not None:  # kazoo would respond to each null token with another request, forever.
            raise ProtocolError("the client continued a declined sasl login: this server has no SASL users")
        connection.sasl = DigestMd5Login({}, replica.make_nonce())  # This only records that a login was declined.
        replica.client_log.on_refused(connection, "sasl", f"no identity: this server has no SASL users {_JAAS}")
        connection.reply(xid, 0, 0, SaslPacket(None).encode())
        return
    try:
        if connection.sasl is None:
            connection.sasl = settings.begin(token, replica.make_nonce())
        login = connection.sasl
        reply = login.step(token)
        if login.user is not None:
            add_identities(replica, connection, acls.sasl_identities(login.user, settings.super_users))
    except AuthFailedError as error:
        replica.stats.auth_failures += 1
        connection.sasl = None
        is_required = "sasl" in replica.settings.required_schemes
        outcome = _outcome(error, _BAD_TOKEN)
        if settings.admits_failed and not is_required:
            replica.client_log.on_refused(connection, "sasl", f"no identity (allowSaslFailedClients): {outcome}")
            connection.reply(xid, 0, 0, SaslPacket(None).encode())
            return
        code = AuthRequiredError.code if is_required else error.code
        _fail_later(replica, connection, xid, code, SaslPacket(None).encode(), f"authentication by sasl {outcome}")
        return
    connection.reply(xid, 0, 0, SaslPacket(reply).encode())
    if login.user is not None:
        events.release_withheld(replica, connection)


def authenticate_certificate(replica: ReplicaState, connection: ClientConnection, certificate: bytes) -> None:
    """Add the identities of a trusted client certificate (DER). Raise ProtocolError if it is unusable."""
    try:
        add_identities(replica, connection, verify_certificate(replica.settings, certificate))
    except IdentityLimitError as error:
        raise ProtocolError(f"the certificate's subject is refused: {error.reason}") from None


def add_identities(replica: ReplicaState, connection: ClientConnection, proved: Iterable[Identity]) -> None:
    """Add verified identities to the connection. Raise IdentityLimitError, and add none, if they exceed a limit."""
    connection.identities = tuple(_check_limits(list(dict.fromkeys([*connection.identities, *proved]))))
    connection.identities_bytes = identities_bytes(connection.identities)
    replica.role.on_identified(connection)
    replica.mirrors.on_identified(connection)
    replica.memory.update(connection)


def _fail_later(
    replica: ReplicaState, connection: ClientConnection, xid: int, code: int, body: bytes, reason: str
) -> None:
    """Stop serving the connection, and queue the reply for `reply_to_failed_logins`."""
    # A short tick means short session timeouts, so the delay must be shorter too.
    delay_ms = min(FAILURE_DELAY_MS, replica.settings.tick_ms // 10)
    connection.state = ConnectionState.CLOSING
    replica.failed_logins[connection] = FailedLogin(replica.now_ms + delay_ms, xid, code, body, reason)


def reply_to_failed_logins(replica: ReplicaState) -> None:
    """Send the replies that have been delayed for long enough, and end their connections."""
    failed = replica.failed_logins
    for connection in [each for each, login in failed.items() if login.due_ms <= replica.now_ms]:
        # An entry may be gone: its connection may have been ended to free memory for an earlier reply.
        if (login := failed.pop(connection, None)) is not None:
            connection.reply(login.xid, 0, login.code, login.body)
            connection.end(login.reason)


def _outcome(error: AuthFailedError, cause: str) -> str:
    verb = "refused" if isinstance(error, IdentityLimitError) else "failed"
    return f"{verb}: {login_failures.of_error(error, cause).cause}"


def is_authenticated(replica: ReplicaState, connection: ClientConnection) -> bool:
    """Return whether the client satisfies the server's authentication requirement, if there is one."""
    return connection.is_preauthenticated or replica.settings.is_authenticated(connection.identities)
