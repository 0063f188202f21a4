"""Decides what becomes of a long request. As in ZooKeeper, one above `jute.maxbuffer` closes its connection.

There are two exceptions for ClickHouse, which loses its session whenever it loses its connection:

    a multiRead in Keeper's form    It stands for any number of plain reads, and reaches neither a peer nor the log.
                                    So it may be as long as `/keeper/max_request_size` says.
    any other request               If the client has read that size, the request is skipped, and gets BadArguments.

A request's frame has a 4-byte length, an xid of `connection.xid_bytes`, a 4-byte opcode, and then the body.

`connection.has_size_limit` says that the client has read `/keeper/max_request_size`. `has_keeper_flags` says that it
has read Keeper's feature flags, and so sends Keeper's form of multiRead.
"""

from zkstore import limits
from zkstore.model.integers import pack_int32, unpack_int32
from zkstore.protocol import jute
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.clients.handshake import frame_length_error
from zkstore.replica.connection import ClientConnection
from zkstore.replica.long_requests import NO_MEMORY, TOO_LARGE, LongRequest
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState


def length_max(replica: ReplicaState, connection: ClientConnection, opcode: int) -> int:
    """Return the greatest length at which a request with this opcode still gets a reply."""
    if connection.has_size_limit or _is_keepers_multi_read(connection, opcode):
        return replica.keeper.request_bytes_max
    return replica.frame_bytes_max


def check_length(replica: ReplicaState, connection: ClientConnection, data: bytes, offset: int) -> None:
    """Raise ProtocolError if the frame at `offset`, which may be incomplete, closes its connection."""
    (length,) = unpack_int32(data, offset)
    has_opcode = len(data) - offset >= 8 + connection.xid_bytes
    # Until the opcode has arrived, assume the one with the highest limit.
    opcode = connection.opcode_at(data, offset) if has_opcode else Opcode.MULTI_READ
    most = length_max(replica, connection, opcode)
    if not connection.xid_bytes + 4 <= length <= most:
        if length > most:
            replica.stats.large_requests += 1
        raise frame_length_error(length, replica.frame_bytes_max)


def refuses(replica: ReplicaState, connection: ClientConnection, opcode: int, length: int) -> bool:
    """Decide whether a request that has passed `check_length` gets BadArguments, and log that."""
    if length <= replica.frame_bytes_max or _is_keepers_multi_read(connection, opcode):
        return False
    replica.stats.large_requests += 1
    host, port = connection.peer
    if replica.client_log.admits("requests were longer than jute.maxbuffer allows", connection.peer):
        replica.notice(f"{host}:{port} gets BadArguments: {frame_length_error(length, replica.frame_bytes_max)}")
    return True


def begin_long_request(replica: ReplicaState, connection: ClientConnection, head: bytes) -> None:
    """Prepare for the rest of a long frame, once its opcode is known. Raises ProtocolError."""
    if len(head) < 8 + connection.xid_bytes:
        return
    (length,) = unpack_int32(head, 0)
    opcode = connection.opcode_at(head, 0)
    is_refused = refuses(replica, connection, opcode, length)
    if not is_refused and (length <= limits.FRAME_BYTES_MAX or not _is_keepers_multi_read(connection, opcode)):
        connection.long_request = replica.long_requests.begin(length, head)
        return

    # This request needs no reservation in `long_requests`: it is skipped, or counts as the connection's memory.
    request = LongRequest(replica.long_requests, 0, length, head)
    if not is_refused and connection.try_reserve(length, is_lasting=False):
        request.unreserved_bytes = length
    else:
        # Discard the request as it arrives. A short frame takes its place, whose pseudo-opcode selects the error reply.
        xid = head[4 : 4 + connection.xid_bytes]
        request.replace_by(jute.buffer(xid + pack_int32(TOO_LARGE if is_refused else NO_MEMORY)))
    if connection.state is not ConnectionState.ENDED:
        connection.long_request = request


def _is_keepers_multi_read(connection: ClientConnection, opcode: int) -> bool:
    return connection.has_keeper_flags and opcode == Opcode.MULTI_READ
