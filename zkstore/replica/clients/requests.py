"""Splits a client's bytes into requests, and replies to each one or queues it.

A read is served from the tree immediately, unless the connection has an outstanding write; then it is queued behind
that write (`replies`). A write goes to the server's role as soon as it is read. A ping is always replied to at once,
because a client that gets no ping replies assumes that the server is dead.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import Final

from zkstore import limits
from zkstore.errors import ProtocolError
from zkstore.model.integers import unpack_int32
from zkstore.model.watches import WATCH_BYTES
from zkstore.protocol.history import HISTORY
from zkstore.protocol.jute import Reader
from zkstore.protocol.mirror import MIRROR, MirrorRequest
from zkstore.protocol.opcodes import PLAIN_CREATES, WRITES, XID_PING, Opcode
from zkstore.replica.clients import eager_acl_check, handshake, history_request
from zkstore.replica.clients.authentication import authenticate, negotiate_sasl
from zkstore.replica.clients.handshake import LOGIN_OPCODES, OPCODE_LOW_BYTE_AT, frame_length_error
from zkstore.replica.clients.history_request import PendingHistoryRead
from zkstore.replica.clients.replies import THROTTLED, average_write_bytes, defer, serve_read
from zkstore.replica.connection import REPLY, ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState, Deferred

_unpack_head: Final = Struct(">iiii").unpack_from
_pack_reply: Final = REPLY.pack
_HEADER: Final = Struct(">ii")
_make_deferred: Final = partial(tuple.__new__, Deferred)

SOFT_UNSENT_BYTES: Final = 1 << 20  # Stop reading a connection's requests while it has more unsent output than this.
_THROTTLED_BYTES_MAX: Final = 1 << 20  # Stop reading a connection while it has more throttled requests than this.
_SMALL_WRITE_BYTES: Final = 1 << 10  # A client may have one write of this size in flight even under overload.
# Above this many outstanding bytes, assume that a queued read returns a value that is being written. Below it, even
# many reads of such values take little memory.
HEAVY_WRITES_BYTES: Final = 1 << 20
# Check for backpressure once per this many queued requests. A check costs a tenth of a write, and a few extra requests
# do no harm.
BACKPRESSURE_INTERVAL: Final = 16
# Check for backpressure after every request larger than this, unless it is the only one queued: pings must still be
# read behind a single large request.
LARGE_BYTES: Final = 1 << 13

# Enum members are slow to look up in Python 3.11, so the hot path uses module constants.
_HANDSHAKE: Final = ConnectionState.HANDSHAKE
_CONNECTING: Final = ConnectionState.CONNECTING
_AUTHENTICATING: Final = ConnectionState.AUTHENTICATING
_SERVING: Final = ConnectionState.SERVING
_ENDED: Final = ConnectionState.ENDED
_GET_DATA: Final = int(Opcode.GET_DATA)
_SET_DATA: Final = int(Opcode.SET_DATA)
_FAST_PATH_WRITES: Final = frozenset(map(int, (Opcode.SET_DATA, *PLAIN_CREATES)))
_PING: Final = int(Opcode.PING)
_UNKNOWN: Final = int(Opcode.ERROR)
_CLOSE_SESSION: Final = Opcode.CLOSE_SESSION
_AUTH: Final = Opcode.AUTH
_SASL: Final = Opcode.SASL
_SYNC: Final = Opcode.SYNC

Serve = Callable[[ReplicaState, ClientConnection, bytes], None]
"""The type of `serve`, and of the request throttle that can wrap it."""


def is_blocked(replica: ReplicaState, connection: ClientConnection) -> bool:
    """Return whether to apply backpressure, by leaving the client's bytes in the socket until replies are sent."""
    waiting = connection.waiting
    connection.account_memory()  # The hot loops queue requests and replies without accounting for them.
    return (
        connection.out_bytes > SOFT_UNSENT_BYTES
        or connection in replica.stalled
        or (connection.state is _ENDED and connection in replica.ready)
        or connection.deferred_bytes > limits.DEFERRED_BYTES_MAX
        or len(waiting) >= limits.WAITING_REQUESTS_MAX
        or len(waiting) * connection.identities_bytes > limits.WAITING_IDENTITIES_BYTES_MAX
        or bool(waiting and (type(waiting[-1]) is PendingHistoryRead or replica.role.is_overloaded))
        or (connection.state is _CONNECTING and len(connection.inbox) > limits.RECEIVE_BYTES)
        or connection.throttled_bytes > _THROTTLED_BYTES_MAX
        or len(connection.throttled) >= limits.WAITING_REQUESTS_MAX
    )


def receive(replica: ReplicaState, connection: ClientConnection, data: bytes, serve: Serve) -> None:
    """Dispatch a client's bytes according to the connection's state. See `Replica.receive`."""
    if connection.inbox:
        if connection.long_request is not None:
            replica.role.touch(connection.session_id)
            pieces = connection.long_request.feed(data)
            if not pieces:
                return
            connection.drop_long_request()
            data = b"".join((connection.inbox, *pieces))
        else:
            data = connection.inbox + data
        connection.inbox = b""
    try:
        while connection.state is not _SERVING:
            before = connection.state
            if before is _HANDSHAKE:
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
        serve(replica, connection, data)
    except ProtocolError as error:
        connection.end(str(error))


def serve(replica: ReplicaState, connection: ClientConnection, data: bytes) -> None:
    """Serve the requests of a client that has a session. Raises ProtocolError.

    This is the hot loop of the read path. A plain getData costs one `unpack` (frame length, xid, opcode and path
    length), one dict lookup and one `pack`. Anything added here measurably lowers throughput.
    """
    role = replica.role
    waiting = connection.waiting
    if waiting and type(waiting[-1]) is PendingHistoryRead:
        connection.inbox, connection.paused = data, True
        connection.account_memory()
        return
    if len(data) > OPCODE_LOW_BYTE_AT and data[OPCODE_LOW_BYTE_AT] in LOGIN_OPCODES and handshake.has_only_logins(data):
        if not role.has_session(connection.session_id):
            return
    elif not role.touch(connection.session_id):
        return  # The session is closing, so further requests are dropped without a reply.
    tree, out, frame_max = replica.tree, connection.out, replica.frame_bytes_max
    records, special, zxid = tree.records, tree.special, tree.zxid
    checks_acl_eagerly = replica.settings.eager_acl_check
    offset, end = 0, len(data)
    last_head = end - 16
    xid = opcode = -1
    count = sets = 0
    frame_error = None
    connection.paused = False
    while offset < end:
        if offset <= last_head:
            length, xid_, opcode_, path_length = _unpack_head(data, offset)
        elif end - offset < 4:
            break
        else:
            (length,), path_length = unpack_int32(data, offset), -1
        if not 8 <= length <= frame_max:
            replica.stats.large_requests += length > frame_max
            frame_error = frame_length_error(length, frame_max)
            break
        stop = offset + 4 + length
        if stop > end:
            if length > limits.FRAME_BYTES_MAX:
                connection.long_request = replica.long_requests.begin(length, stop - end)
            break
        if path_length < 0:
            xid_, opcode_ = _HEADER.unpack_from(data, offset + 4)
        count += 1
        xid, opcode = xid_, opcode_
        if opcode == _GET_DATA and path_length + 13 == length and not waiting:
            path = data[offset + 16 : stop - 1]
            record = records.get(path)
            if (
                record is not None
                and path not in special
                and (not data[stop - 1] or connection.try_reserve(WATCH_BYTES + path_length))
            ):
                size = len(record)
                out.append(_pack_reply(size + 16, xid, zxid, 0))
                out.append(record)
                connection.out_bytes += size + 20
                connection.sent += 1
                if data[stop - 1]:
                    replica.watches.watch_data(path, connection)
                offset = stop
                if connection.out_bytes > SOFT_UNSENT_BYTES:
                    connection.paused = True
                    break
                continue
        if replica.outstanding_bytes > replica.outstanding_bytes_max and _stall_if_overloaded(
            replica, connection, opcode, length
        ):
            count -= 1
            break
        start, offset = offset + 12, stop
        if (
            checks_acl_eagerly
            and not waiting
            and eager_acl_check.reject_if_forbidden(replica, connection, xid, opcode, data, start, stop)
        ):
            continue
        if opcode in _FAST_PATH_WRITES:
            if opcode == _SET_DATA:
                sets += 1
                waiting.append(role.propose_set(connection, xid, data, start, stop, path_length))
            else:
                replica.stats.operations[opcode] += 1
                waiting.append(role.propose_create(connection, xid, opcode, data, start, stop, path_length))
            if (
                count > 1
                and len(waiting) % BACKPRESSURE_INTERVAL
                and length <= LARGE_BYTES
                and connection.state is _SERVING
            ):
                continue  # A write adds no reply and no queued read, so the previous request's check still holds.
        elif opcode == _GET_DATA and waiting:  # Like a getData that is served at once, this is not counted by opcode.
            record = records.get(data[start + 4 : stop - 1])
            size = 0 if record is None else len(record)
            if replica.outstanding_bytes > HEAVY_WRITES_BYTES:
                size = max(size, average_write_bytes(replica))
            size += length if length > LARGE_BYTES else 0
            connection.deferred_bytes += size
            waiting.append(_make_deferred((xid, opcode, data[start:stop], connection.identities, size)))
        else:
            _execute(replica, connection, xid, opcode, data, start, stop)
            if connection.paused:
                break
        if connection.state is not _SERVING:
            break
        if connection.out_bytes > SOFT_UNSENT_BYTES or (
            (queued := len(waiting)) > 1
            and (
                not queued % BACKPRESSURE_INTERVAL
                or length > LARGE_BYTES
                or connection.deferred_bytes > limits.DEFERRED_BYTES_MAX
            )
            and is_blocked(replica, connection)
        ):
            connection.paused = True
            break
    connection.inbox = data[offset:] if connection.state is _SERVING else b""
    if offset < end:
        connection.account_memory()
    if count:
        connection.received += count
        replica.stats.received += count
        if sets:
            replica.stats.operations[_SET_DATA] += sets
        connection.last_opcode = opcode
        if xid >= 0:
            connection.last_xid = xid
        if not waiting:
            connection.last_zxid, connection.last_response_ms = zxid, replica.now_ms
            connection.last_latency_ms = 0
    if frame_error is not None:
        raise ProtocolError(frame_error)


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


def _execute(
    replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, data: bytes, start: int, stop: int
) -> None:
    """Execute one request by the general path. Its body is data[start:stop]."""
    operations = replica.stats.operations
    operations[opcode if opcode in operations else _UNKNOWN] += 1
    if opcode == _PING:
        connection.reply(XID_PING, replica.tree.zxid, 0, b"")
    elif opcode in WRITES:
        if opcode == _CLOSE_SESSION:
            connection.state = ConnectionState.CLOSING
            if connection.is_local:
                _close_local(replica, connection, xid)
                return
        connection.waiting.append(replica.role.propose_request(connection, xid, opcode, Reader(data, start, stop)))
    elif opcode == _AUTH:
        authenticate(replica, connection, xid, Reader(data, start, stop))
    elif opcode == _SASL:
        negotiate_sasl(replica, connection, xid, Reader(data, start, stop))
    elif opcode == _SYNC and (sync := replica.role.sync(connection, xid, data[start:stop])) is not None:
        connection.waiting.append(sync)
        connection.deferred_bytes += len(sync.body)
    elif opcode == HISTORY and replica.read_history is not None:
        history_request.enqueue(replica, connection, xid, data[start:stop])
    else:
        # Execute a mirror request now, between segments: a queued request is served in the middle of one.
        if opcode == MIRROR and not replica.mirrors.handle_request(
            connection, MirrorRequest.decode(Reader(data, start, stop))
        ):
            opcode = THROTTLED  # Clients retry after this reply.
        if connection.waiting:
            defer(replica, connection, xid, opcode, data[start:stop])
        else:
            serve_read(replica, connection, xid, opcode, Reader(data, start, stop))


def _close_local(replica: ReplicaState, connection: ClientConnection, xid: int) -> None:
    """Close a local session immediately. The reply follows those to earlier requests."""
    replica.local_sessions.remove(connection.session_id)
    if connection.waiting:
        connection.waiting.append(Deferred(xid, _CLOSE_SESSION, b"", connection.identities))
    else:
        serve_read(replica, connection, xid, _CLOSE_SESSION, Reader(b""))
