"""Splits a client's bytes into requests, and replies to each one or queues it.

A read is served from the tree immediately, unless the connection has an outstanding write; then it is queued behind
that write (`replies`). A write goes to the server's role as soon as it is read. A ping is always replied to at once,
because a client that gets no ping replies assumes that the server is dead.

A connection that has more work than its share of the turn is paused, and waits in the queue of `replica.turns`.
One that exceeds a rate limit waits in `replica.limiter`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from struct import Struct
from typing import Final

from zkstore import limits
from zkstore.errors import ProtocolError
from zkstore.model.integers import INT32
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.history import HISTORY
from zkstore.protocol.jute import Reader
from zkstore.protocol.mirror import MIRROR, MirrorRequest
from zkstore.protocol.opcodes import WRITES, XID_PING, Opcode
from zkstore.replica.clients import blocking_reads, costs, delayed_pings, eager_acl_check, handshake, request_sizes
from zkstore.replica.clients.authentication import authenticate, negotiate_sasl
from zkstore.replica.clients.blocking_reads import BlockingRead
from zkstore.replica.clients.costs import HANDSHAKE_NS, READ_NS
from zkstore.replica.clients.handshake import LOGIN_OPCODES
from zkstore.replica.clients.replies import THROTTLED, defer, serve_read
from zkstore.replica.connection import ClientConnection
from zkstore.replica.long_requests import TOO_LARGE
from zkstore.replica.proposal import Proposal
from zkstore.replica.state import ReplicaState
from zkstore.replica.turns import LIGHT_NS, SLICE_NS
from zkstore.replica.waiting import ConnectionState

SOFT_UNSENT_BYTES: Final = 1 << 20  # Stop reading a connection's requests while it has more unsent output than this.
_THROTTLED_BYTES_MAX: Final = 1 << 20  # Stop reading a connection while it has more throttled requests than this.
_SMALL_WRITE_BYTES: Final = 1 << 10  # A client may have one write of this size in flight even under overload.
# Check for backpressure once per this many queued requests. A check costs a tenth of a write, and a few extra requests
# do no harm.
BACKPRESSURE_INTERVAL: Final = 16
# Check for backpressure after every request larger than this, unless it is the only one queued: pings must still be
# read behind a single large request.
_LARGE_BYTES: Final = 1 << 13
_JOINED_BYTES_MAX: Final = 256 << 10  # The pieces of a longer request are joined only when all have arrived.
_REMEMBERED_BYTES: Final = 256  # Enough of a request for its opcode and its path.

_HEADER: Final = Struct(">4xii")  # A frame's xid and opcode.
_HEADER_XID_64: Final = Struct(">4xqi")

# Enum members are slow to look up in Python 3.11, so the hot path uses module constants.
_HANDSHAKE: Final = ConnectionState.HANDSHAKE
_CONNECTING: Final = ConnectionState.CONNECTING
_AUTHENTICATING: Final = ConnectionState.AUTHENTICATING
_SERVING: Final = ConnectionState.SERVING
_ENDED: Final = ConnectionState.ENDED
_PING: Final = int(Opcode.PING)
_CLOSE_SESSION: Final = int(Opcode.CLOSE_SESSION)
_SYNC: Final = int(Opcode.SYNC)
_UNKNOWN: Final = int(Opcode.ERROR)  # No handler has it, so the reply is Unimplemented.
_NOT_PLAIN_READS: Final = frozenset({*LOGIN_OPCODES, Opcode.SYNC, HISTORY, MIRROR})

Serve = Callable[[ReplicaState, ClientConnection, bytes], None]
"""The type of `serve`, and of the request throttle that can wrap it."""


@compiled
def is_blocked(replica: ReplicaState, connection: ClientConnection) -> bool:
    """Return whether to apply backpressure, by leaving the client's bytes in the socket until replies are sent."""
    waiting = connection.waiting
    connection.account_memory()  # Requests are queued without accounting for each.
    if replica.long_replies and connection in replica.long_replies:
        return bool(connection.out)  # `Replica.receive` then resumes the reply.
    return (
        connection.out_bytes > SOFT_UNSENT_BYTES
        or (connection.is_queued and len(connection.inbox) > _LARGE_BYTES)  # Most get their turn before more comes.
        or (connection.is_queued and connection.long_request is not None)
        or (connection.is_delayed and len(connection.inbox) >= limits.RECEIVE_BYTES)
        or connection in replica.stalled
        or (connection.state is _ENDED and connection in replica.ready)
        or connection.deferred_bytes > limits.DEFERRED_BYTES_MAX
        or len(waiting) >= limits.WAITING_REQUESTS_MAX
        or len(waiting) * connection.identities_bytes > limits.WAITING_IDENTITIES_BYTES_MAX
        or bool(waiting and (type(waiting[-1]) is BlockingRead or replica.role.is_overloaded))
        or (connection.state is _CONNECTING and len(connection.inbox) > limits.RECEIVE_BYTES)
        or connection.throttled_bytes > _THROTTLED_BYTES_MAX
        or len(connection.throttled) >= limits.WAITING_REQUESTS_MAX
    )


@compiled
def receive_all(replica: ReplicaState, arrivals: Iterable[tuple[ClientConnection, bytes]], serve: Serve) -> None:
    """Call `receive` for each of several clients."""
    for connection, data in arrivals:
        receive(replica, connection, data, serve)


@compiled
def receive(replica: ReplicaState, connection: ClientConnection, data: bytes, serve: Serve) -> None:
    """Dispatch a client's bytes according to the connection's state. See `Replica.receive`."""
    has_arrived: bool = len(data) > 0
    if connection.inbox:
        data = connection.inbox + data if connection.long_request is None else _assemble(replica, connection, data)
        if not data:
            return
        connection.inbox = b""
    turns = replica.turns
    began_ns = turns.work_ns
    turns.light_end_ns = began_ns + LIGHT_NS
    try:
        while connection.state is not _SERVING:
            before = connection.state
            if before is _HANDSHAKE:
                turns.work_ns += HANDSHAKE_NS
                connection.work_ns += HANDSHAKE_NS  # The handshake may end the connection, or have to wait.
                began_ns += HANDSHAKE_NS
                handshake.receive_handshake(replica, connection, data)
            elif before is _AUTHENTICATING:
                handshake.receive_login(replica, connection, data)
            elif before is _CONNECTING:
                connection.inbox = data
            if connection.state is before:
                connection.account_memory()
                return
            replica.just_connected.pop(connection, None)
            data, connection.inbox = connection.inbox, b""
        if connection.is_queued or connection.is_delayed:
            connection.inbox = data
            if has_arrived:
                replica.ready[connection] = None  # The network layer then checks whether to stop reading it.
        else:
            serve(replica, connection, data)
        if connection.is_delayed and has_arrived:
            delayed_pings.reply_to_pings(replica, connection)
    except ProtocolError as error:
        connection.end(str(error))
    connection.work_ns += turns.work_ns - began_ns


def _assemble(replica: ReplicaState, connection: ClientConnection, data: bytes) -> bytes:
    """Add a piece to a long request. Return all buffered input once that is complete and has its turn, or else b""."""
    assert connection.long_request is not None, "no long request is arriving"
    replica.role.touch(connection.session_id)
    request, turns = connection.long_request, replica.turns
    is_complete = request.feed(data)
    # When the connection has its turn, count the piece that it may send next. Otherwise all would resume at once.
    turns.work_ns += costs.PIECE_NS
    next_ns = SLICE_NS // 2 if is_complete else costs.PIECE_NS
    if data and turns.is_reading and turns.work_ns >= turns.end_ns and not connection.is_queued:
        _enqueue(replica, connection, next_ns, adds_backlog=False)
    if not is_complete or connection.is_queued:
        if not data:
            connection.paused = connection.is_queued  # Otherwise every event for it would resume it, and touch it.
        connection.account_memory()
        return b""
    turns.charge(connection, next_ns)
    connection.drop_long_request()
    return request.complete(connection.inbox)


@compiled
def serve(replica: ReplicaState, connection: ClientConnection, data: bytes) -> None:
    """Serve the requests of a client that has a session. Raises ProtocolError."""
    if connection.waiting and type(connection.waiting[-1]) is BlockingRead:
        connection.inbox, connection.paused = data, True
        connection.account_memory()
        return
    low_byte_at = connection.xid_bytes + 7  # of the first opcode
    if len(data) > low_byte_at and data[low_byte_at] in LOGIN_OPCODES and handshake.has_only_logins(connection, data):
        if not replica.role.has_session(connection.session_id):
            return
    elif not replica.role.touch(connection.session_id):
        return  # The session is closing, so further requests are dropped without a reply.
    connection.paused = False
    received = connection.received
    offset = _serve_frames(replica, connection, data)
    connection.inbox = data[offset:] if connection.state is _SERVING else b""
    if offset < len(data):
        connection.account_memory()
    if connection.received != received and not connection.waiting:
        connection.last_zxid, connection.last_response_ms = replica.tree.zxid, replica.now_ms
        connection.last_latency_ms = 0


@compiled
def _serve_frames(replica: ReplicaState, connection: ClientConnection, data: bytes) -> i64:
    """Execute the complete requests in `data`, until the connection is paused. Return the bytes that they took."""
    body, turns, sampler = Reader(data), replica.turns, replica.load.requests
    offset: i64 = 0
    last: i64 = 0
    while len(data) - offset >= 4 and connection.state is _SERVING and not connection.paused:
        (length,) = INT32.unpack_from(data, offset)
        if not connection.xid_bytes + 4 <= length <= replica.frame_bytes_max:
            request_sizes.check_length(replica, connection, data, offset)
        stop = offset + 4 + length
        if stop > len(data):
            if length > _JOINED_BYTES_MAX:
                request_sizes.begin_long_request(replica, connection, data[offset:])
            break
        if connection.xid_bytes == 4:
            xid, opcode = _HEADER.unpack_from(data, offset)
        else:
            xid, opcode = _HEADER_XID_64.unpack_from(data, offset)
        is_flooded = replica.outstanding_bytes > replica.outstanding_bytes_max
        if is_flooded and _stall_if_overloaded(replica, connection, opcode, length):
            break
        body.offset, body.end = offset + 8 + connection.xid_bytes, stop
        is_contended = turns.work_ns >= turns.end_ns or turns.backlog_ns > turns.backlog_ns_max
        may_wait = is_contended or length > _LARGE_BYTES or replica.limiter.is_active
        if may_wait and replica.settings.requests is None and has_to_wait(replica, connection, opcode, body):
            break
        replica.stats.note_request(opcode)
        connection.received += 1
        connection.last_opcode = opcode
        if xid >= 0:
            connection.last_xid = xid
        began_ns, out_bytes = turns.work_ns, connection.out_bytes
        if length > replica.frame_bytes_max and request_sizes.refuses(replica, connection, opcode, length):
            _read(replica, connection, xid, TOO_LARGE, Reader(b""))
        else:
            _execute(replica, connection, xid, opcode, body)
        sent: i64 = connection.out_bytes - out_bytes if connection.out_bytes > out_bytes else 0
        turns.work_ns += READ_NS + sent // 4
        if turns.work_ns >= turns.check_at_ns:
            turns.check_time()
        if turns.work_ns >= sampler.due:
            request = Reader(data, offset + 8 + connection.xid_bytes, stop)
            replica.load.sample_request(connection, opcode, request, began_ns, sent)
        last, offset = offset, stop
        if connection.state is _SERVING and _needs_backpressure(replica, connection, length):
            connection.paused = True
    if (connection.paused or connection.out_bytes > _LARGE_BYTES) and offset and connection.last_opcode != _PING:
        connection.last_request = data[last : min(offset, last + _REMEMBERED_BYTES)]
    return offset


@compiled
def has_to_wait(replica: ReplicaState, connection: ClientConnection, opcode: int, body: Reader) -> bool:
    """Decide whether a request has to wait for its turn or for a rate limit. If not, it must be executed now."""
    if _waits_for_turn(replica, connection, opcode, body):
        return True
    return replica.limiter.is_active and replica.limiter.delays(connection, opcode, body, replica.now_ms)


@compiled
def _waits_for_turn(replica: ReplicaState, connection: ClientConnection, opcode: int, body: Reader) -> bool:
    """Decide whether a request has to wait for the connection's turn, and queue the connection if so."""
    turns = replica.turns
    adds_backlog = opcode in WRITES or (opcode != _PING and len(connection.waiting) > 0)
    is_backlogged = adds_backlog and turns.backlog_ns > turns.backlog_ns_max
    has_room = turns.work_ns < turns.end_ns and not is_backlogged
    if has_room and not turns.is_reading:
        return False
    cost_ns = costs.request_ns(replica, connection, opcode, body)
    if has_room and cost_ns < SLICE_NS:
        return False
    if turns.work_ns + cost_ns <= turns.light_end_ns and (not is_backlogged or turns.lets_pass(connection, cost_ns)):
        return False
    _enqueue(replica, connection, cost_ns, adds_backlog=adds_backlog)
    return True


@compiled
def _enqueue(replica: ReplicaState, connection: ClientConnection, cost_ns: i64, *, adds_backlog: bool) -> None:
    connection.queued_at_ms = replica.now_ms
    replica.turns.enqueue(connection, cost_ns, adds_backlog=adds_backlog)
    replica.ready[connection] = None  # The network layer then checks whether to stop reading it.


@compiled
def _needs_backpressure(replica: ReplicaState, connection: ClientConnection, length: i64) -> bool:
    """Like `is_blocked`, after a request of `length` bytes. Most of its conditions are checked only now and then."""
    if connection.out_bytes > SOFT_UNSENT_BYTES:
        return True
    queued = len(connection.waiting)
    if queued <= 1:
        return False
    is_due: bool = not queued % BACKPRESSURE_INTERVAL or length > _LARGE_BYTES
    is_due = is_due or (connection.deferred_bytes > 0 and connection.deferred_bytes > limits.DEFERRED_BYTES_MAX)
    return is_due and is_blocked(replica, connection)


def _stall_if_overloaded(replica: ReplicaState, connection: ClientConnection, opcode: int, length: int) -> bool:
    """Decide whether a request has to wait because too many bytes of writes are outstanding, and pause it if so.

    Only writes wait, and each client may still have one small write. A request throttle uses its own queue instead.
    """
    if opcode not in WRITES or replica.settings.requests is not None:
        return False
    if length <= _SMALL_WRITE_BYTES and not connection.waiting:
        return False
    replica.stalled[connection] = None
    connection.paused = True
    return True


@compiled
def _execute(replica: ReplicaState, connection: ClientConnection, xid: i64, opcode: i64, body: Reader) -> None:
    """Execute one request, or queue it."""
    if replica.keeper.refused and replica.keeper.refuses(opcode, body):
        _read(replica, connection, xid, _UNKNOWN, body)
    elif opcode in WRITES:
        _write(replica, connection, xid, opcode, body)
    elif opcode == _PING:
        connection.reply(XID_PING, replica.tree.zxid, 0, b"")
    elif opcode in _NOT_PLAIN_READS:
        _execute_other(replica, connection, xid, opcode, body)
    else:
        _read(replica, connection, xid, opcode, body)


@compiled
def _write(replica: ReplicaState, connection: ClientConnection, xid: i64, opcode: i64, body: Reader) -> None:
    if opcode == _CLOSE_SESSION:
        connection.state = ConnectionState.CLOSING
        if connection.is_local:  # It ends at once, and the reply follows those to earlier requests.
            replica.local_sessions.remove(connection.session_id)
            _read(replica, connection, xid, opcode, body)
            return
    elif (
        not connection.waiting
        and replica.settings.eager_acl_check
        and eager_acl_check.reject_if_forbidden(replica, connection, xid, opcode, body.rest())
    ):
        return
    # The xid in a txn and in a forwarded request has 32 bits. Only the reply needs all 64.
    cxid: i64 = xid if connection.xid_bytes == 4 else xid & 0x7FFFFFFF
    operation_ns: i64 = costs.operation_ns(replica, connection, opcode, body)
    proposal: Proposal = replica.role.propose_request(connection, cxid, opcode, body)
    proposal.xid, proposal.queued_ms = xid, connection.queued_ms
    proposal.work_ns = costs.write_ns(proposal, operation_ns)
    if not connection.waiting and body.end == len(body.data):
        replica.turns.note_other_writer(replica.now_ms, proposal.work_ns)
    connection.waiting.append(proposal)
    replica.turns.add_backlog(connection, proposal.work_ns)


@compiled
def _read(replica: ReplicaState, connection: ClientConnection, xid: i64, opcode: i64, body: Reader) -> None:
    if connection.waiting:
        defer(replica, connection, xid, opcode, body)
    else:
        serve_read(replica, connection, xid, opcode, body)


def _execute_other(replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, body: Reader) -> None:
    replica.turns.work_ns += LIGHT_NS // 4 + body.remaining
    if opcode == Opcode.AUTH:
        authenticate(replica, connection, xid, body)
    elif opcode == Opcode.SASL:
        negotiate_sasl(replica, connection, xid, body)
    elif opcode == _SYNC and (sync := replica.role.sync(connection, xid, body.rest())) is not None:
        sync.started_ms = replica.now_ms
        connection.waiting.append(sync)
        connection.deferred_bytes += len(sync.body)
        replica.turns.add_backlog(connection, costs.SYNC_NS)
    elif opcode == HISTORY and replica.read_history is not None:
        blocking_reads.enqueue(replica, connection, xid, body.rest(), replica.read_history)
    else:
        # Execute a mirror request now, between segments: a queued request is served in the middle of one.
        if opcode == MIRROR and not replica.mirrors.handle_request(connection, MirrorRequest.decode(body)):
            opcode = THROTTLED  # Clients retry after this reply.
        _read(replica, connection, xid, opcode, body)


use_compiled(__name__)
