"""Handles a ConnectRequest: creates a session, resumes one, or refuses the client.

Local sessions, which only this server knows, are handled here. A global session is requested through the server's role
(`Role.open_session`, `Role.resume_session`), and `admit`, `readmit` or `refuse` is called with the outcome.
"""

from functools import partial
from struct import Struct
from typing import Final

from zkstore import limits
from zkstore.model.sessions import negotiate
from zkstore.native import compiled, use_compiled
from zkstore.protocol import keeper_handshake
from zkstore.protocol.jute import buffer
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse
from zkstore.replica.clients.authentication import is_authenticated
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leases.renewal import end_if_outdated
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState, Hold

_EXPIRIES_PER_TICK: Final = 500  # Bounds the work per tick, so that a mass expiry does not stall other clients.
_ABANDONED_MAX: Final = 8_192  # While memory is low, local sessions may outnumber connections by at most this many.
_CREATE_SESSION: Final = int(Opcode.CREATE_SESSION)
NO_MEMORY: Final = "the server has no memory for another session"
CREATE_SESSION_BODY: Final = Struct(f">i{limits.PASSWORD_BYTES}s")
"""The body of a forwarded createSession: the timeout in ms, and the password."""


@compiled
def connect(replica: ReplicaState, connection: ClientConnection, request: ConnectRequest) -> None:
    """Process a ConnectRequest. The checks run in ZooKeeper's order.

    Unlike in ZooKeeper, a request with the wrong password does not disconnect the session's client. Session ids are not
    secret, because the Stat of every ephemeral znode contains its owner's session id.
    """
    settings = replica.settings
    replica.stats.note_connect(connection, is_resumed=request.session_id != 0, deficit=replica.throttle.deficit)
    if replica.limiter.has_refusals and (refusal := replica.limiter.refusal_of(connection)) is not None:
        connection.end_at_limit(refusal)
        return
    # `epoch_zxid` is the start of the leader's epoch. This tree has all committed txns before it.
    is_ahead = request.last_zxid_seen > max(replica.tree.zxid, replica.epoch_zxid)
    if not replica.throttle.take(replica.now_ms, is_renewed=request.session_id != 0, is_local=settings.local_sessions):
        # A client that this server would let in only waits for a token. That must not cost it the session.
        if not is_ahead and (session_id := proved_session_id(replica, request)):
            replica.role.touch(session_id)
        connection.end_at_limit("too many connections at once (connection_throttle_tokens)")
        return
    if replica.role.is_read_only and not request.read_only:
        connection.end("this server is in read-only mode, which the client does not accept")
        return
    if is_ahead:
        connection.end(
            f"the client has seen zxid {request.last_zxid_seen:#x}, this server only {replica.tree.zxid:#x}:"
            " it must look for another server"
        )
        return
    # During a rebalance, `sends_on` decides whether a client should go to another server.
    if replica.sends_on is not None and replica.sends_on(connection, request):
        connection.end("this server has its share of the clients (zkstore rebalance)")
        return

    timeout_ms = negotiate(request.timeout_ms, settings.session_timeout_ms_min, settings.session_timeout_ms_max)
    if request.session_id == 0:
        if timeout_ms != request.timeout_ms and not connection.is_preauthenticated:
            replica.client_log.on_timeout_changed(connection, request.timeout_ms, timeout_ms)
        if settings.local_sessions and replica.role.is_serving:
            _open_local(replica, connection, timeout_ms)
        else:
            replica.role.open_session(connection, timeout_ms)
        return

    previous = replica.by_session.get(request.session_id)
    if previous is not None and _password(replica, request.session_id) in (None, request.password):
        previous.end(None)
    if request.session_id in replica.local_sessions and replica.role.is_serving:
        _resume_local(replica, connection, request, timeout_ms)
    elif replica.role.is_serving and not replica.role.is_read_only:
        resume = partial(replica.role.resume_session, connection, request, timeout_ms)
        replica.keep_alive.before_resuming(connection, proved_session_id(replica, request), timeout_ms, resume)
    else:
        replica.role.resume_session(connection, request, timeout_ms)


def proved_session_id(replica: ReplicaState, request: ConnectRequest) -> int:
    """Return the requested session's id if it is a known global session and the password is right, or else 0."""
    session = replica.tree.sessions.get(request.session_id)
    return request.session_id if session is not None and session.password == request.password else 0


def _password(replica: ReplicaState, session_id: int) -> bytes | None:
    """Return the session's password, or None if it is unknown here, as it is until createSession has been applied."""
    session = replica.tree.sessions.get(session_id)
    return replica.local_sessions.password(session_id) if session is None else session.password


@compiled
def new_session_id(replica: ReplicaState) -> int:
    """Return an unused session id. It contains the server id, so no other server can issue it."""
    session_id = replica.next_session_id
    while session_id in replica.tree.sessions or session_id in replica.local_sessions or session_id == 0:
        session_id += 1
    replica.next_session_id = session_id + 1
    return session_id


@compiled
def admit(
    replica: ReplicaState, connection: ClientConnection, session_id: int, timeout_ms: int, password: bytes
) -> None:
    """Attach a new or resumed session to the connection, and send the ConnectResponse.

    Requests that arrived in the meantime are processed in the connection's next turn.
    """
    if end_if_outdated(connection, timeout_ms, replica.now_ms):
        return  # This server was paused, so what the leader has said may no longer be true.
    replica.pending_connections.pop(connection, None)
    previous = replica.by_session.get(session_id)
    if previous is not None:  # Two connections waited for the leader at once, so `connect` could not close the first.
        previous.end(None)
    replica.by_session[session_id] = connection
    connection.session_id = session_id
    connection.timeout_ms = timeout_ms
    if replica.now_ms > connection.lease_ms:
        # The leader has replied so late that the session's lease (`replica.leases`) has run out. Report the session as
        # alive now, because the client's first ping could come too late.
        replica.keep_alive.tell_voters(session_id)
    replica.role.on_identified(connection)
    connection.state = (
        ConnectionState.SERVING if is_authenticated(replica, connection) else ConnectionState.AUTHENTICATING
    )
    connection.stats.last_opcode = _CREATE_SESSION
    connection.stats.last_xid = 0
    connection.stats.last_zxid = replica.tree.zxid
    connection.stats.last_response_ms = replica.now_ms
    _respond(replica, connection, timeout_ms, session_id, password)
    if connection.inbox:
        replica.gate.hold(connection, Hold.TURN)


def readmit(
    replica: ReplicaState,
    connection: ClientConnection,
    session_id: int,
    timeout_ms: int,
    password: bytes,
    zxid: int = 0,
) -> None:
    """Like `admit`, but for a resumed session.

    The client's reads wait for a sync, so that they see the writes that it sent on earlier connections. Those
    connections can add no further write. An earlier connection to this server has been ended, and the leader refuses
    any write that another server still forwards for the session. Pings need not wait, so a slow commit does not cost
    the client its session.

    `zxid` is the zxid of the no-op that marks the session's move, or 0 if there is none.
    """
    connection.resumed_zxid = zxid
    admit(replica, connection, session_id, timeout_ms, password)
    if connection.state is ConnectionState.ENDED:
        return

    sync = replica.role.sync(connection, 0, b"")
    if sync is not None:
        sync.is_requested = False
        sync.started_ms = replica.now_ms
        connection.waiting.append(sync)


def refuse(replica: ReplicaState, connection: ClientConnection, reason: str | None = None) -> None:
    """Tell the client that its session has expired, and close the connection. A wrong password ends here too."""
    _respond(replica, connection, 0, 0, bytes(limits.PASSWORD_BYTES))
    connection.end(reason)


@compiled
def _respond(
    replica: ReplicaState, connection: ClientConnection, timeout_ms: int, session_id: int, password: bytes
) -> None:
    read_only = replica.role.is_read_only if connection.wants_read_only_byte else None
    version = keeper_handshake.XID_64 if connection.xid_bytes == 8 else 0
    connection.send_frame(buffer(ConnectResponse(version, timeout_ms, session_id, password, read_only).encode()))


# --- local sessions ---------------------------------------------------------------------------------


def _open_local(replica: ReplicaState, connection: ClientConnection, timeout_ms: int) -> None:
    if replica.is_memory_tight and len(replica.local_sessions) > len(replica.connections) + _ABANDONED_MAX:
        connection.end_at_limit(NO_MEMORY)
        return
    session_id = new_session_id(replica)
    derive_password = replica.settings.derive_password
    password = replica.make_password() if derive_password is None else derive_password(session_id)
    replica.local_sessions.add(session_id, timeout_ms, password, replica.now_ms)
    connection.is_local = True
    admit(replica, connection, session_id, timeout_ms, password)


def _resume_local(
    replica: ReplicaState, connection: ClientConnection, request: ConnectRequest, timeout_ms: int
) -> None:
    """Resume a local session if the password is correct, and refuse the client otherwise."""
    password = replica.local_sessions.password(request.session_id)
    if password is None or request.password != password:
        replica.client_log.on_not_resumed(connection, request.session_id)
        refuse(replica, connection)
        return
    replica.local_sessions.tracker.touch(request.session_id, replica.now_ms, timeout_ms)
    connection.is_local = True
    readmit(replica, connection, request.session_id, timeout_ms, password)


def upgrade(replica: ReplicaState, connection: ClientConnection) -> tuple[int, bytes]:
    """Remove a local session that becomes a global one, and return its timeout and password."""
    password = replica.local_sessions.password(connection.session_id)
    assert password is not None, "the session is not local"
    replica.local_sessions.remove(connection.session_id)
    connection.is_local = False
    # The global session's timeout begins with its createSession txn.
    replica.keep_alive.begin(connection, connection.timeout_ms, replica.now_ms)
    return connection.timeout_ms, password


def expire_local(replica: ReplicaState) -> None:
    """Expire a bounded number of local sessions that have timed out."""
    for session_id in replica.local_sessions.tracker.expired(replica.now_ms, _EXPIRIES_PER_TICK):
        replica.stats.sessions_expired += 1
        replica.client_log.on_expired(session_id, ephemerals=())
        replica.local_sessions.remove(session_id)
        connection = replica.by_session.get(session_id)
        if connection is not None:
            connection.end("the session expired")


use_compiled(__name__)
