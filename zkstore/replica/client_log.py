"""Logs why a client's request has failed, or got less than it asked for. No decision depends on this module.

One throttle limits the lines about refusals on the client port. Each cause gets a few lines, each for a different
client. Further cases are counted, and summed up in one line later.

A session's expiry is logged by the client's last server, which knows when it last replied to the client. The leader
logs the expiry too, because that server may be dead.
"""

from collections.abc import Collection
from contextlib import suppress
from itertools import islice
from typing import Final, Protocol

from zkstore import errors, limits
from zkstore.common.log_throttle import LogThrottle
from zkstore.model import client_limits, origins, roles
from zkstore.model.acl import Acl, Identity
from zkstore.model.escaping import shorten
from zkstore.model.identity_names import has_bare_password, identity_text
from zkstore.model.integers import hex_text, parse_long
from zkstore.model.paths import ROOT, text_of
from zkstore.model.tree import Tree
from zkstore.replica import login_failures
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leases.keep_alive import KeepAlive
from zkstore.replica.load.sampling import operation_name
from zkstore.replica.local_sessions import LocalSessions
from zkstore.replica.settings import ReplicaSettings

CAUSES: Final[dict[int, str]] = {
    errors.NoAuthError.code: "NoAuth: the ACL of the znode or of its parent does not allow that to this client",
    errors.InvalidAclError.code: "InvalidACL: the ACL is empty, has an unknown scheme or a bad id, needs a login,"
    " names a missing role, or breaks a rule for roles (`zkstore manual access`)",
    errors.QuotaExceededError.code: "QuotaExceeded: a hard quota is reached (`listquota` in the shell, enforceQuota)",
    errors.UnimplementedError.code: "Unimplemented: it is unknown or switched off (a TTL needs extendedTypesEnabled)",
    errors.BadArgumentsError.code: "BadArguments: a path, flag, TTL or member is invalid, or the znode is reserved",
    errors.MarshallingError.code: "MarshallingError: the request is malformed",
    errors.SystemFailureError.code: "SystemError: a server lacks the memory (zkstore.memoryBytesMax) or the disk space"
    " for it; see `zkstore status`",
    errors.NewConfigNoQuorumError.code: "NewConfigNoQuorum: too few of the new voters are in sync with the leader",
    errors.ReconfigInProgressError.code: "ReconfigInProgress: another change of members is not committed yet",
    errors.EphemeralOnLocalSessionError.code: "EphemeralOnLocalSession: that needs localSessionsUpgradingEnabled",
    errors.ReconfigDisabledError.code: "ReconfigDisabled: that needs reconfigEnabled",
    errors.NotReadOnlyError.code: "NotReadOnly: this server has no leader, and serves reads (readonlymode.enabled)",
    errors.ThrottledOpError.code: "ThrottledOp: it has waited for too long (throttled_op_wait_time)",
}
"""The errors that an operator can cure. Others, such as NoNode, are part of a program's normal work."""

type Departure = tuple[tuple[str, int], int, int, int]
"""A client's host and port, its timeout, when it was last answered, and when its connection ended."""

_EXPIRY_WINDOW_MS: Final = 10_000
_WINDOW_MS: Final = 60_000
_HANG_UP_MS: Final = 10_000  # If a client leaves this soon after a large reply, the reply is taken to be the cause.
_PATHS_MAX: Final = 3  # A line names at most this many ephemerals.
_LOGINS_MAX: Final = 3  # A line names at most this many of a client's logins.
_SLACK: Final = 1_000  # The records of ended sessions are not worth removing while there are fewer than this.
_EXPIRED: Final = "sessions expired; `zkstore inspect DIR sessions --ended` lists them"


class _Host(Protocol):
    now_ms: int
    settings: ReplicaSettings
    tree: Tree
    by_session: dict[int, ClientConnection]
    keep_alive: KeepAlive
    local_sessions: LocalSessions


class ClientLog:
    """Collects lines until the server takes them for its log.

    Attributes:
        departed: the clients that have left this server without closing their sessions, by session.
        expiring: on the leader, the sessions whose expiry is proposed, with their clients' identities and ports where
            the leader knows them.
    """

    def __init__(self, replica: _Host) -> None:
        self.departed: dict[int, Departure] = {}
        self.expiring: dict[int, tuple[tuple[Identity, ...], int]] = {}
        self._replica = replica
        self._throttle = LogThrottle()
        self._lines: list[str] = []

    def admits(self, cause: str, client: object, window_ms: int = _WINDOW_MS) -> bool:
        """Return whether a case gets a line of its own. Otherwise it counts for the line "N more `cause`"."""
        return self._throttle.should_log(cause, self._replica.now_ms, client, window_ms)

    def take_lines(self) -> list[str]:
        """Return the lines that are due."""
        replica = self._replica
        lines, self._lines = self._lines, []
        lines += [f"{count} more {cause}" for cause, count in self._throttle.due(replica.now_ms)]

        # Records of sessions that have ended would otherwise accumulate.
        sessions = replica.tree.sessions
        local = replica.local_sessions
        if len(self.departed) + len(self.expiring) > 2 * (len(sessions) + len(local)) + _SLACK:
            self.departed = {key: each for key, each in self.departed.items() if key in sessions or key in local}
            self.expiring = {key: each for key, each in self.expiring.items() if key in sessions}
        return lines

    def on_refused(self, connection: ClientConnection, what: str, cause: str, closed_path: str | None = None) -> None:
        """Note that a client does not get `what` it has asked for.

        `what` may contain text from the client. `cause` must not, because the throttle keeps a count for each cause.
        `closed_path` is the request's path if an ACL has refused the request.
        """
        host, _ = connection.peer
        latest_identity = connection.identities[-1]
        if not self.admits(f"requests got {cause}", (host, latest_identity, what)):
            return

        identities = connection.identities[1 : _LOGINS_MAX + 1]  # The first identity is the client's IP address.
        logins = ", ".join(map(identity_text, identities))
        as_whom = f"as {shorten(logins)}" if logins else "without a login"
        hints = []
        if closed_path:
            deciding = self._deciding_acls(closed_path.encode(errors="replace"))
            hints = [*_wrong_passwords(identities, deciding), *self._missing_roles(deciding)]
        self._lines.append("; ".join([f"{what} from {name_of(connection)} {as_whom} gets {cause}", *hints]))

    def _deciding_acls(self, path: bytes) -> list[tuple[Acl, ...]]:
        """Return the ACLs that may have refused a request: the znode's, its parent's, and those of their roles."""
        tree = self._replica.tree
        parent = path.rpartition(b"/")[0] or ROOT  # The path is as the client has sent it, so it may be invalid.
        own = [tree.acl(path), tree.acl(parent)]
        named = {name for acl in own for name in roles.named_in(acl) if tree.roles.exists(name)}
        return own + [tree.acl(roles.path_of(name)) for name in sorted(named)]

    def _missing_roles(self, deciding: list[tuple[Acl, ...]]) -> list[str]:
        """Return a hint if these ACLs name roles that do not exist."""
        named = {name for acl in deciding for name in roles.named_in(acl)}
        missing = [f"role:{name}" for name in sorted(named) if not self._replica.tree.roles.exists(name)]
        if not missing:
            return []
        return [f"a role that does not exist admits nobody: {shorten(', '.join(missing))}"]

    def on_failed(self, connection: ClientConnection, opcode: int, code: int, path: str | None = None) -> None:
        """Note a request that has failed for one of the `CAUSES`."""
        what = f"{operation_name(opcode)} {shorten(path or '')}".rstrip()
        self.on_refused(connection, what, CAUSES[code], path if code == errors.NoAuthError.code else None)

    def on_digest_login(self, connection: ClientConnection, identity: Identity) -> None:
        """Note a digest login that is probably mistyped. It was accepted, because digest accepts any password."""
        super_digest = self._replica.settings.super_digest
        if has_bare_password(identity.id):
            cause = "the credential is not user:password, so an ACL that is made from this login holds it in clear text"
        elif super_digest is not None and login_failures.has_wrong_password(identity, [super_digest]):
            cause = f"{login_failures.wrong_password(identity).cause} (superDigest)"
        else:
            return
        if self.admits(f"clients logged in by digest, but {cause}", connection.peer[0]):
            self._lines.append(f"{name_of(connection)} logs in by digest, but {cause}")

    def on_failed_http_login(self, address: str, cause: str) -> None:
        """Note a failed login at the HTTP port."""
        if self.admits(f"logins over HTTP failed: {cause}", address):
            self._lines.append(f"a login over HTTP from {address} failed: {cause}")

    def on_hung_up(self, connection: ClientConnection) -> None:
        """Note a client that has left without closing its session.

        Java's client does that if a reply is too large for it.
        """
        what, size, sent_ms = connection.stats.large_reply or ("", 0, 0)
        # `out` is the unsent output, which may still hold the reply.
        was_sent_long_ago = self._replica.now_ms - sent_ms > _HANG_UP_MS and not connection.out
        if not size or was_sent_long_ago:
            return
        if self.admits("clients hung up on a large reply", (connection.peer[0], what)):
            self._lines.append(
                f"{name_of(connection)} hung up on the reply to {what}, which has {size} bytes. A Java client takes"
                f" {limits.FRAME_BYTES_MAX} at most, unless jute.maxbuffer is raised on the client too"
            )

    def on_timeout_changed(self, connection: ClientConnection, asked_ms: int, granted_ms: int) -> None:
        """Note a client that gets another session timeout than it has asked for."""
        setting = "maxSessionTimeout" if granted_ms < asked_ms else "minSessionTimeout"
        gets = f"{granted_ms} ms ({setting})"
        if self.admits(f"clients asked for another session timeout, and got {gets}", (connection.peer[0], asked_ms)):
            self._lines.append(f"{name_of(connection)} asks for a session timeout of {asked_ms} ms, and gets {gets}")

    def on_not_resumed(self, connection: ClientConnection, session_id: int) -> None:
        """Note a client that is told that its session has expired."""
        if self.admits("clients could not resume their sessions", session_id):
            is_alive = session_id in self._replica.tree.sessions or session_id in self._replica.local_sessions
            why = "the password is wrong, or it is ending" if is_alive else "it has expired, or is unknown here"
            self._lines.append(f"{name_of(connection)} cannot resume session {hex_text(session_id)}: {why}")

    def on_expired(self, session_id: int, ephemerals: Collection[bytes]) -> None:
        """Note that a session has expired. Call this before the session's connection is ended."""
        now_ms = self._replica.now_ms
        connection = self._replica.by_session.get(session_id)
        departure = self.departed.pop(session_id, None)
        origin = self.expiring.pop(session_id, None)
        if connection is not None:
            departure = connection.peer, connection.timeout_ms, connection.stats.last_response_ms, now_ms
        if origin is None and departure is None:  # This server has neither proposed the expiry nor had the client.
            return
        if not self.admits(_EXPIRED, session_id, _EXPIRY_WINDOW_MS) or self._is_ended_by_operator(session_id):
            return

        timeout_ms = self._replica.keep_alive.timeout_ms(session_id) if session_id in self._replica.tree.sessions else 0
        sign = "no server has heard from it for that long"
        address = origins.make(*origin).address if origin else ""
        if departure is not None:
            (host, port), timeout_ms, answered_ms, left_ms = departure
            state = "was still open" if connection else f"ended {now_ms - left_ms} ms ago"
            address = f"{host}:{port}"
            # The time is 0 if the four-letter word `crst` has reset the connection's statistics.
            when = f"was {now_ms - answered_ms} ms ago" if answered_ms else "is unknown"
            if answered_ms and now_ms - answered_ms < timeout_ms:  # A stall has delayed that reply, or the expiry.
                sign = f"it had been silent for that long before its last reply here, which {when}"
            else:
                sign = f"its last sign of life here {when}"
            sign += f", and its connection {state}"

        paths = [shorten(text_of(path)) for path in islice(ephemerals, _PATHS_MAX)]
        if len(ephemerals) > len(paths):
            paths.append("...")
        named = f" ({', '.join(paths)})" if paths else ""
        self._lines.append(
            f"session {hex_text(session_id)} of {address or 'a client of another server, or of an earlier start'}"
            f" expired: its timeout is {timeout_ms} ms; {sign}; ephemerals deleted: {len(ephemerals)}{named}"
        )

    def _is_ended_by_operator(self, session_id: int) -> bool:
        """Return whether `zkstore end` has ended the session.

        The txn that ends such a session looks like an expiry, but the operator's request is still stored in the tree.
        """
        tree = self._replica.tree
        for path in client_limits.stored_paths(tree):
            with suppress(ValueError):
                limit = client_limits.decode(path, tree.records[path])
                if limit.action is client_limits.Action.END and parse_long(limit.target.text) == session_id:
                    return True
        return False


def _wrong_passwords(identities: Collection[Identity], deciding: list[tuple[Acl, ...]]) -> list[str]:
    """Return a hint for each identity that one of these ACLs names with another password.

    A digest login accepts any password, so a wrong password shows only at an ACL that names the user.
    """
    known_ids = login_failures.digest_ids(deciding, None)
    mistyped = [each for each in identities if login_failures.has_wrong_password(each, known_ids)]
    return [login_failures.wrong_password(each).cause for each in mistyped]


def name_of(connection: ClientConnection) -> str:
    """Return a client's address and session, for the log."""
    host, port = connection.peer
    return f"{host}:{port}" + (f" (session {hex_text(connection.session_id)})" if connection.session_id else "")
