"""Forecasts the work of the requests that a commit will serve, and the length of their replies.

Other work is measured (`turns`). But a commit cannot pause, so the write window (`window`) has to know the cost of a
request before it admits the request. The forecast also says which held request is the lightest. Its figures are rough
nanoseconds of the compiled build.

`SLICE_NS` is the length of one step of a long job. It serves as the forecast for work of unknown size, which then
counts as long.
"""

from typing import Final

from zkstore import limits
from zkstore.errors import RequestError, TruncatedRecordError
from zkstore.model.acl import OPEN_ACL, build_index
from zkstore.model.paths import parent_of
from zkstore.model.quota_paths import QUOTA_ROOT, STATS_NAME
from zkstore.model.record import image_end
from zkstore.model.tree import Tree
from zkstore.model.watches import Watches
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import has_at, int32_at
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import decode_ops
from zkstore.protocol.opcodes import CREATES, KEEPER_READS, LISTS, WRITES, Opcode, Trait, opcodes_with
from zkstore.protocol.records import (
    FilteredListRequest,
    ListWithDataRequest,
    Operation,
    SetAclRequest,
    decode_operation,
)
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.host import FlowHost
from zkstore.replica.flow.turns import LIGHT_NS, SLICE_NS
from zkstore.replica.proposal import OPERATION_BYTES, Proposal

WRITE_NS: Final[i64] = 4_000
"""A short write or a sync, from its request to its reply."""
ITEM_NS: Final[i64] = 500
"""Encoding or queuing one item: an event for a watcher, an entry of an ACL, or an identity."""
AVERAGED_WRITES: Final[i64] = 4
"""The length of the moving average in `FlowState.events_ns`."""
_PART_NS: Final[i64] = 2_000  # One operation of a multi.
_ACL_ENTRY_NS: Final[i64] = 2_000  # Each entry after the first in the ACL that a write stores.
_READ_NS: Final[i64] = 1_200
_LOOK_UP_NS: Final[i64] = 150  # Looking at one ancestor, ephemeral, entry of an ACL or identity.
_WRITTEN_BYTE_NS: Final[i64] = 3  # This includes the disk's time, because later writes wait for that too.
_COPIED_BYTES_PER_NS: Final[i64] = 4  # A setACL builds its znode's record anew.
_REPLY_BYTES_PER_NS: Final[i64] = 2

_OPERATION_HEAD_BYTES: Final = 9  # The header of a multi's operation: opcode, done flag and error code.
_SHALLOW_PATH_BYTES: Final[i64] = 128  # A path up to this length has too few ancestors to add to the cost.
_ACL_ENTRIES_MAX: Final[i64] = limits.ACL_ENTRIES_MAX

_MULTI: Final = int(Opcode.MULTI)
_GET_DATA: Final = int(Opcode.GET_DATA)
_GET_ACL: Final = int(Opcode.GET_ACL)
_SET_ACL: Final = int(Opcode.SET_ACL)
_WHO_AM_I: Final = int(Opcode.WHO_AM_I)
_MULTI_READ: Final = int(Opcode.MULTI_READ)
_GET_EPHEMERALS: Final = int(Opcode.GET_EPHEMERALS)
_REMOVE_RECURSIVE: Final = int(Opcode.REMOVE_RECURSIVE)
_CHECKING_OWN_ACL: Final = opcodes_with(Trait.OWN_ACL)
_WITH_ACL: Final = CREATES | {_SET_ACL}
_WALKS: Final[frozenset[int]] = opcodes_with(Trait.WALK)  # The requests that visit a whole subtree.
_LISTINGS: Final[frozenset[int]] = LISTS - KEEPER_READS
_KEEPER_LISTINGS: Final[frozenset[int]] = LISTS - _LISTINGS - _WALKS
# Requests that consist of many parts, and their cost for each byte if the parts are short.
_BYTE_NS: Final[dict[int, int]] = {
    Opcode.MULTI: 60,
    Opcode.MULTI_READ: 30,
    Opcode.SET_WATCHES: 30,
    Opcode.SET_WATCHES2: 30,
}
_MEASURED_CHILDREN_MAX: Final = 32  # Adding up more records than this would be work in itself.
# The size that is assumed for a reply of unknown size. It takes a whole slice, so that its read counts as long.
_UNKNOWN_BYTES: Final[i64] = _REPLY_BYTES_PER_NS * SLICE_NS


@compiled
def write_ns(connection: ClientConnection, proposal: Proposal, each_ns: i64) -> i64:
    """Return the cost of a write that was submitted, given the result of `operation_ns`."""
    count: i64 = len(proposal.operations)
    walks: bool = _REMOVE_RECURSIVE in proposal.operations if count else proposal.opcode == _REMOVE_RECURSIVE
    walk_ns: i64 = SLICE_NS if walks else 0
    size: i64 = proposal.size + connection.identities_bytes  # A learner forwards the identities with each write.
    size -= OPERATION_BYTES * count  # This part of `proposal.size` is only memory overhead, and is not written.
    return WRITE_NS + _PART_NS * count + _WRITTEN_BYTE_NS * size + walk_ns + each_ns * (count or 1)


@compiled
def operation_ns(replica: FlowHost, connection: ClientConnection, opcode: i64, body: Reader) -> i64:
    """Return the extra cost that ACLs, watchers and a deep path add to a write that is not decoded yet.

    For a multi, only the first operation is examined.

    Neither a commit nor the leader can make a write wait, so the client's server has to foresee this work. It counts a
    znode's own watchers if they are many, and otherwise expects as many events as the client's last writes caused.
    Watchers whose events `fan_out` batches are left out. Their cost is mostly one send for each watcher in each commit.
    Counting them would make commits smaller and more frequent, which would add work.
    """
    data = body.data
    end = body.end
    at: i64 = body.offset
    if (opcode == _MULTI or has_at(data, QUOTA_ROOT, at + 4)) and data.find(STATS_NAME, at, end) >= 0:
        return SLICE_NS  # When a quota is created, the server has to count its whole subtree.
    if opcode == _MULTI:
        opcode = _number_at(data, at, end)
        at += _OPERATION_HEAD_BYTES
    length: i64 = _number_at(data, at, end)
    if not 0 < length <= end - at - 4:
        return 0

    cost_ns: i64 = connection.flow.events_ns
    watches: Watches[ClientConnection] = replica.watches
    if length > _SHALLOW_PATH_BYTES or opcode == _SET_ACL or _has_acls(replica.tree) or watches.has_many():
        path: bytes = data[at + 4 : at + 4 + length]
        cost_ns = max(cost_ns, ITEM_NS * watches.count_listed(path))
        cost_ns += _check_ns(replica, connection, path if opcode in _CHECKING_OWN_ACL else parent_of(path))
        if opcode == _SET_ACL:
            cost_ns += len(replica.tree.records.get(path, b"")) // _COPIED_BYTES_PER_NS
        if length > _SHALLOW_PATH_BYTES:
            cost_ns += _LOOK_UP_NS * path.count(b"/")

    if opcode in _WITH_ACL:
        at += 4 + length  # Skip the path.
        if opcode != _SET_ACL:
            at += 4 + _number_at(data, at, end)  # Skip the data.
        entry_count: i64 = min(_number_at(data, at, end), _ACL_ENTRIES_MAX)
        cost_ns += _ACL_ENTRY_NS * max(0, entry_count - 1)
    return cost_ns


@compiled
def _has_acls(tree: Tree) -> bool:
    """Return whether a znode may have an ACL, other than the one that /zookeeper/config has in every tree."""
    return len(tree.acls_held) > 0 or len(tree.reserved_acls_held) > 1


@compiled
def _number_at(data: bytes, at: i64, end: i64) -> i64:
    """Return a length, count or opcode of a request that may be malformed, or 0 if it is missing or negative."""
    return max(0, int32_at(data, at)) if at + 4 <= end else 0


@compiled
def _check_ns(replica: FlowHost, connection: ClientConnection, path: bytes) -> i64:
    """Return the cost of checking a znode's ACL later.

    A long ACL is indexed now, which can take milliseconds. A turn can end after that work, but a commit cannot pause.
    """
    tree: Tree = replica.tree
    acl = tree.acl(path)
    if acl is OPEN_ACL or replica.settings.skip_acl:
        return 0
    build_index(acl)
    return _LOOK_UP_NS * (len(acl) + len(connection.identities))


@compiled
def read_ns(replica: FlowHost, connection: ClientConnection, opcode: int, body: bytes, reply_size: i64) -> i64:
    """Return the cost of a read that has not been served yet. A multiRead is judged by its first operation."""
    if opcode in _WALKS:
        return SLICE_NS
    cost_ns: i64 = _sized_ns(opcode, len(body)) + reply_size // _REPLY_BYTES_PER_NS
    if opcode == _WHO_AM_I:
        return cost_ns + ITEM_NS * len(connection.identities)
    if opcode == _GET_EPHEMERALS:
        return cost_ns + _LOOK_UP_NS * len(replica.tree.ephemerals.get(connection.session_id, ()))
    if not _has_acls(replica.tree):
        return cost_ns
    at: i64 = _OPERATION_HEAD_BYTES if opcode == _MULTI_READ else 0
    path: bytes = body[at + 4 : at + 4 + _number_at(body, at, len(body))]
    if opcode == _GET_ACL:
        cost_ns += ITEM_NS * len(replica.tree.acl(path))
    # The quotient estimates the number of operations, as if all were as long as the first.
    return cost_ns + _check_ns(replica, connection, path) * (len(body) // (at + 4 + len(path)))


@compiled
def _sized_ns(opcode: int, size: i64) -> i64:
    """Return the cost of a read, judged only by the size of its request."""
    byte_ns: i64 = _BYTE_NS.get(opcode, 1)
    return _READ_NS + byte_ns * size


@compiled
def is_long_multi_read(connection: ClientConnection, opcode: int, body: Reader) -> bool:
    """Return whether a request is a multiRead in Keeper's form whose length alone makes it take several slices."""
    return (
        connection.has_keeper_flags and opcode == _MULTI_READ and _sized_ns(opcode, body.end - body.offset) > SLICE_NS
    )


@compiled
def request_ns(replica: FlowHost, connection: ClientConnection, opcode: int, body: Reader) -> i64:
    """Return the cost of any request that has not been executed yet."""
    size: i64 = body.end - body.offset
    if opcode == _REMOVE_RECURSIVE or is_long_multi_read(connection, opcode, body):
        return SLICE_NS
    if opcode in WRITES:
        byte_ns: i64 = _BYTE_NS.get(opcode, _WRITTEN_BYTE_NS)
        return WRITE_NS + byte_ns * size
    cost_ns = _sized_ns(opcode, size)
    if cost_ns > LIGHT_NS:
        return cost_ns  # Looking at all its parts would be heavy work too.
    rest = body.rest()
    return read_ns(replica, connection, opcode, rest, reply_bytes(replica, connection, opcode, rest))


@compiled
def reply_bytes(replica: FlowHost, connection: ClientConnection, opcode: int, body: bytes) -> i64:
    """Return the size of the reply to a read, or 0 if it is short anyway."""
    size: i64 = 0
    if opcode == _GET_DATA:
        size = len(replica.tree.records.get(body[4:-1], b""))  # The path lies between its length and the watch flag.
        size = max(size, _written_bytes(replica, connection))
    elif opcode in _LISTINGS:
        size = _listing_bytes(replica, body[4:-1])
    elif opcode == _MULTI_READ:
        size = _multi_read_bytes(replica, connection, body)
    elif opcode in _KEEPER_LISTINGS:
        try:
            size = _part_bytes(
                replica, opcode, decode_operation(opcode, Reader(body)), _written_bytes(replica, connection)
            )
        except TruncatedRecordError:
            size = 0
    elif opcode == _GET_ACL and (record := replica.tree.records.get(body[4:])):
        size = len(record) - image_end(record)  # what follows the data and the Stat
    elif opcode == _WHO_AM_I:
        size = connection.identities_bytes
    elif opcode == _GET_EPHEMERALS and (owned := replica.tree.ephemerals.get(connection.session_id)):
        size = len(owned) * (len(next(reversed(owned))) + 4)  # The newest path serves as the sample.
    return size


@compiled
def _listing_bytes(replica: FlowHost, path: bytes) -> i64:
    # The last child's name serves as the sample. Finding the first child can be slow, because the deleted children of a
    # queue leave gaps at the start of the dict.
    children = replica.tree.children.get(path)
    # An encoded name lacks the parent's path and the slash, and has a 4-byte length: hence the 3.
    return len(children) * (len(next(reversed(children))) - len(path) + 3) if children else 0


@compiled
def _multi_read_bytes(replica: FlowHost, connection: ClientConnection, body: bytes) -> i64:
    try:
        ops = decode_ops(Reader(body), is_read=True, as_keeper=connection.has_keeper_flags)
    except RequestError, TruncatedRecordError:
        return 0  # The reply will be an error, which is short.
    size: i64 = 0
    written = _written_bytes(replica, connection)
    for op in ops:
        size += _part_bytes(replica, op.opcode, op.request, written)
    return size


@compiled
def _part_bytes(replica: FlowHost, opcode: int, request: Operation | SetAclRequest, written: i64) -> i64:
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
    """Return whether a read lists all children, and nothing but their names. A `kind` other than 0 is a filter."""
    if type(request) is ListWithDataRequest:
        return not (request.kind or request.with_stat or request.with_data)
    return opcode in _LISTINGS or (type(request) is FilteredListRequest and not request.kind)


@compiled
def _written_bytes(replica: FlowHost, connection: ClientConnection) -> i64:
    """Estimate the size of a value that is still being written, and that a queued read may return.

    The estimate is this client's largest recent write or the average write in flight, whichever is larger.
    """
    if not connection.waiting:
        return 0
    return max(connection.flow.written_bytes, replica.window.size_bytes // max(1, replica.role.outstanding_count))


use_compiled(__name__)
