"""The start of a client connection: the handshake, and the login that a server may require before any request.

A request's frame has a 4-byte length, an xid of `connection.xid_bytes`, a 4-byte opcode, and then the body.
"""

from collections.abc import Iterator
from typing import Final

from zkstore import limits
from zkstore.errors import AuthRequiredError, ClientLimitError, ProtocolError
from zkstore.model.integers import INT32, unpack_int32
from zkstore.native import compiled, use_compiled
from zkstore.native.primitives import int32_at
from zkstore.protocol import keeper_handshake
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import LOGINS, Opcode
from zkstore.protocol.records import ConnectRequest
from zkstore.replica.clients import pending_connections, sessions
from zkstore.replica.clients.authentication import authenticate, is_authenticated, negotiate_sasl
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState

_TLS_HELLO: Final = 0x1603  # The first two bytes of a TLS handshake record.
_PLAUSIBLE_FRAME_BYTES_MAX: Final = 1 << 28  # A greater length is taken for the first bytes of another protocol.


@compiled
def receive_handshake(replica: ReplicaState, connection: ClientConnection, data: bytes) -> None:
    """Process a four-letter word or a ConnectRequest, and keep any further bytes in `inbox`. Raises ProtocolError."""
    if len(data) < 4:
        connection.inbox = data
        return

    word = data[:4]
    if word in replica.words:
        _count_packet(replica, connection)
        reply = replica.words[word](connection, data[4:])
        if reply is None:
            connection.inbox = data  # The word `stmk` takes an argument, which has not arrived yet.
        elif isinstance(reply, bytes):
            connection.send_frame(reply)
            connection.end(None)
        else:
            connection.state = ConnectionState.REPORTING
            replica.turns.start(_report(connection, reply), connection)
        return

    length = int32_at(data, 0)
    if not 0 <= length <= _frame_limit(replica):
        raise frame_length_error(length, _frame_limit(replica))
    if len(data) < 4 + length:
        connection.inbox = data
        return
    # ClickHouse may ask for Keeper's extensions, with flags that the frame's length does not include.
    options = keeper_handshake.options_of(data)
    stop = 4 + length + options.flag_bytes
    if len(data) < stop:
        connection.inbox = data
        return

    request = ConnectRequest.decode(Reader(options.record_of(data[:stop])))
    connection.inbox = data[stop:]
    _count_packet(replica, connection)
    connection.wants_read_only_byte = request.read_only is not None
    if options.refusal:
        # The response does not echo the requested protocol version, which tells ClickHouse that its option is
        # refused. If that option was compression, ClickHouse connects again without it.
        sessions.refuse(replica, connection, options.refusal)
        return
    connection.xid_bytes = options.xid_bytes
    pending_connections.connect(replica, connection, request)


def _report(connection: ClientConnection, pieces: Iterator[bytes]) -> Iterator[None]:
    """Send the reply to a four-letter word, one piece in each slice, and end the connection."""
    try:
        while connection.state is ConnectionState.REPORTING and (piece := next(pieces, None)) is not None:
            if piece:
                connection.send_frame(piece)
                connection.stats.sent = 1  # The stats count the whole reply as one packet.
            yield
    except ProtocolError as error:
        connection.end_for(error)
    connection.end(None)


def receive_login(replica: ReplicaState, connection: ClientConnection, data: bytes) -> None:
    """Process auth and sasl packets until the client is logged in, and keep any further bytes in `inbox`.

    Any other request closes the connection. Raises ProtocolError.
    """
    if not replica.role.has_session(connection.session_id):
        return
    while len(data) >= INT32.size:
        (length,) = unpack_int32(data)
        if not connection.xid_bytes + 4 <= length <= _frame_limit(replica):
            raise frame_length_error(length, _frame_limit(replica))
        stop = 4 + length
        if len(data) < stop:
            break
        xid = connection.xid_at(data, 0)
        opcode = connection.opcode_at(data, 0)
        _count_packet(replica, connection)
        connection.stats.last_opcode = opcode
        if opcode not in LOGINS:
            connection.reply(xid, 0, AuthRequiredError.code, b"")
            schemes = " or ".join(sorted(replica.settings.required_schemes))
            connection.end(f"the client has not logged in by {schemes} (enforce.auth.*, sessionRequireClientSASLAuth)")
            return
        body = Reader(data, connection.xid_bytes + 8, stop)
        if opcode == Opcode.AUTH:
            authenticate(replica, connection, xid, body)
        else:
            negotiate_sasl(replica, connection, xid, body)
        data = data[stop:]
        if connection.state != ConnectionState.AUTHENTICATING:
            return
        if is_authenticated(replica, connection):
            connection.state = ConnectionState.SERVING
            break
    connection.inbox = data


def has_only_logins(connection: ClientConnection, data: bytes) -> bool:
    """Return whether `data` has only auth and sasl packets. As in ZooKeeper, these do not keep a session alive."""
    at = 0
    while at + connection.xid_bytes + 8 <= len(data):
        (length,) = unpack_int32(data, at)
        if connection.opcode_at(data, at) not in LOGINS or length < connection.xid_bytes + 4:
            return False
        at += 4 + length
    return at >= len(data)


@compiled
def _frame_limit(replica: ReplicaState) -> int:
    """Return the frame limit before login. No long frame is needed that early, whatever jute.maxbuffer allows."""
    return min(replica.frame_bytes_max, limits.FRAME_BYTES_MAX)


@compiled
def _count_packet(replica: ReplicaState, connection: ClientConnection) -> None:
    connection.stats.received += 1
    replica.stats.received += 1
    replica.stats.handshake_packets += 1


def frame_length_error(length: int, frame_bytes_max: int) -> ProtocolError:
    """Return the error for an invalid frame length."""
    if length >> 16 == _TLS_HELLO:
        return ProtocolError("the client speaks TLS, and this port does not (secureClientPort does)")
    if length < 0 or length > _PLAUSIBLE_FRAME_BYTES_MAX:
        return ProtocolError(f"a frame of {length} bytes: this is not the ZooKeeper protocol")
    if length <= frame_bytes_max:
        return ProtocolError(f"a frame of {length} bytes is too short for a request")
    return ClientLimitError(f"a frame of {length} bytes is longer than jute.maxbuffer allows ({frame_bytes_max})")


use_compiled(__name__)
