"""Estimates what a request costs, for fair turns (`replica.turns`), and how long its reply is, for memory.

The figures are nanoseconds of the compiled build on an ordinary core. Being within a factor of two is enough.
"""

from __future__ import annotations

from typing import Final

from zkstore.errors import RequestError, TruncatedRecordError
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import int32_at
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import decode_ops
from zkstore.protocol.opcodes import WRITES, Opcode
from zkstore.protocol.records import (
    FilteredListRequest,
    ListWithDataRequest,
    Operation,
    SetAclRequest,
    decode_operation,
)
from zkstore.replica.connection import ClientConnection
from zkstore.replica.proposal import Proposal
from zkstore.replica.state import ReplicaState
from zkstore.replica.turns import LIGHT_NS, SLICE_NS

READ_NS: Final[i64] = 1_200
"""A short read, or one part of a multiRead or setWatches."""
HANDSHAKE_NS: Final[i64] = 60_000
"""Accepting a connection, and opening its session."""
APPLY_NS: Final[i64] = 1_500
"""Applying one change for which no client of this server waits."""
EVENT_NS: Final[i64] = 500
"""Queuing an event for one watcher."""
CROWD_EVENT_NS: Final[i64] = 25
"""The same for a watcher in a crowd. Nearly all of it is the later copy into its socket."""
_WRITE_NS: Final[i64] = 4_000  # A short write, or one part of a multi, from its request to its reply.
_WRITTEN_BYTE_NS: Final[i64] = 2

_OPERATION_HEAD_BYTES: Final = 9

_MULTI: Final = int(Opcode.MULTI)
_GET_DATA: Final = int(Opcode.GET_DATA)
_MULTI_READ: Final = int(Opcode.MULTI_READ)
_GET_EPHEMERALS: Final = int(Opcode.GET_EPHEMERALS)
_REMOVE_RECURSIVE: Final = int(Opcode.REMOVE_RECURSIVE)
_LISTINGS: Final = frozenset({Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2})
_KEEPER_LISTINGS: Final = frozenset({Opcode.FILTERED_LIST, Opcode.LIST_WITH_STAT_AND_DATA})
_WALKS: Final = frozenset({Opcode.GET_ALL_CHILDREN_NUMBER, Opcode.GET_CHILDREN_RECURSIVE})
"""Reads of a whole subtree, whose cost is unknown until they are done."""
# Requests that consist of many parts, and their cost for each byte if the parts are short.
_BYTE_NS: Final[dict[int, int]] = {
    Opcode.MULTI: 60,
    Opcode.MULTI_READ: 30,
    Opcode.SET_WATCHES: 30,
    Opcode.SET_WATCHES2: 30,
}
# Above this many outstanding bytes, assume that a queued read returns a value that is being written. Below it, even
# many reads of such values take little memory.
_HEAVY_WRITES_BYTES: Final = 1 << 20
_MEASURED_CHILDREN_MAX: Final = 32  # Adding up more records than this would be work in itself.
_UNKNOWN_BYTES: Final[i64] = 2 * SLICE_NS  # This makes a read count as long.


@compiled
def write_ns(proposal: Proposal, each_event_ns: i64) -> i64:
    """Return the cost of a write that was submitted, given the result of `events_ns`."""
    count: i64 = len(proposal.operations)
    walks: bool = _REMOVE_RECURSIVE in proposal.operations if count else proposal.opcode == _REMOVE_RECURSIVE
    walk_ns: i64 = SLICE_NS if walks else 0
    return _WRITE_NS * (count + 1) + _WRITTEN_BYTE_NS * proposal.size + walk_ns + each_event_ns * (count or 1)


@compiled
def events_ns(replica: ReplicaState, opcode: int, body: Reader) -> i64:
    """Return the cost of the events of a write that has not been decoded yet, or of a multi's first operation.

    Crowds are left out, because they add little to a commit. Their cost is charged to the writer afterwards.
    """
    at: i64 = body.offset + (_OPERATION_HEAD_BYTES if opcode == _MULTI else 0) + 4
    length: i64 = int32_at(body.data, at - 4) if at <= body.end else 0
    if not 0 < length <= body.end - at:
        return 0
    return EVENT_NS * replica.watches.count_listed(body.data[at : at + length])


@compiled
def read_ns(opcode: int, size: i64, reply_size: i64) -> i64:
    """Return the cost of a read of `size` bytes that has not been served yet."""
    if opcode in _WALKS:
        return SLICE_NS
    byte_ns: i64 = _BYTE_NS.get(opcode, 1)
    return READ_NS + byte_ns * size + reply_size // 2


@compiled
def request_ns(replica: ReplicaState, connection: ClientConnection, opcode: int, body: Reader) -> i64:
    """Return the cost of any request that has not been executed yet."""
    size: i64 = body.end - body.offset
    if opcode == _REMOVE_RECURSIVE:
        return SLICE_NS
    if opcode in WRITES:
        byte_ns: i64 = _BYTE_NS.get(opcode, _WRITTEN_BYTE_NS)
        return _WRITE_NS + byte_ns * size
    cost_ns = read_ns(opcode, size, 0)
    if cost_ns > LIGHT_NS:
        return cost_ns  # Looking at all its parts would be heavy work too.
    return read_ns(opcode, size, reply_bytes(replica, connection, opcode, body.rest()))


@compiled
def reply_bytes(replica: ReplicaState, connection: ClientConnection, opcode: int, body: bytes) -> i64:
    """Return the size of the reply to a read, or 0 if it is short anyway."""
    size: i64 = 0
    if opcode == _GET_DATA:
        size = len(replica.tree.records.get(body[4:-1], b""))
        if connection.waiting and replica.outstanding_bytes > _HEAVY_WRITES_BYTES:
            size = max(size, _average_write_bytes(replica))
    elif opcode in _LISTINGS:
        size = _listing_bytes(replica, body[4:-1])
    elif opcode == _MULTI_READ:
        size = _multi_read_bytes(replica, body, connection.has_keeper_flags)
    elif opcode in _KEEPER_LISTINGS:
        try:
            size = _part_bytes(replica, opcode, decode_operation(opcode, Reader(body)), _average_write_bytes(replica))
        except TruncatedRecordError:
            size = 0
    elif opcode == _GET_EPHEMERALS and (owned := replica.tree.ephemerals.get(connection.session_id)):
        size = len(owned) * (len(next(reversed(owned))) + 4)
    return size


@compiled
def _listing_bytes(replica: ReplicaState, path: bytes) -> i64:
    # The last child is found at once. The first lies behind the gaps that a queue's deleted children leave.
    children = replica.tree.children.get(path)
    return len(children) * (len(next(reversed(children))) - len(path) + 3) if children else 0


@compiled
def _multi_read_bytes(replica: ReplicaState, body: bytes, as_keeper: bool) -> i64:
    try:
        ops = decode_ops(Reader(body), is_read=True, as_keeper=as_keeper)
    except (RequestError, TruncatedRecordError):
        return 0  # The reply will be an error, which is short.
    size: i64 = 0
    written = _average_write_bytes(replica)
    for op in ops:
        size += _part_bytes(replica, op.opcode, op.request, written)
    return size


@compiled
def _part_bytes(replica: ReplicaState, opcode: int, request: Operation | SetAclRequest, written: i64) -> i64:
    """Return the size of one read's result, if each value that it returns has at least `written` bytes."""
    path = request.path or b""
    if opcode == _GET_DATA:
        return max(len(replica.tree.records.get(path, b"")), written)
    if is_plain_listing(opcode, request):
        return _listing_bytes(replica, path)
    if opcode in _WALKS:
        return _UNKNOWN_BYTES
    if opcode not in _KEEPER_LISTINGS:
        return 0
    children = replica.tree.children.get(path) or {}
    if len(children) > _MEASURED_CHILDREN_MAX:
        return _UNKNOWN_BYTES
    return sum([len(child) + max(len(replica.tree.records[child]), written) for child in children])


@compiled
def is_plain_listing(opcode: int, request: object) -> bool:
    """Return whether a read lists all children, and nothing but their names."""
    if type(request) is ListWithDataRequest:
        return not (request.kind or request.with_stat or request.with_data)
    return opcode in _LISTINGS or (type(request) is FilteredListRequest and not request.kind)


@compiled
def _average_write_bytes(replica: ReplicaState) -> i64:
    """Return the average size of the outstanding writes. A read queued behind them may return that much."""
    return replica.outstanding_bytes // max(1, replica.role.outstanding_count)


use_compiled(__name__)
