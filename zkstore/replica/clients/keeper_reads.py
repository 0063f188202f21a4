"""Handlers for ClickHouse Keeper's reads, and for its form of multiRead. They follow the rules of `reads`.

Each reply shows the tree at one moment, as in Keeper. A long list with Stats, data or a filter is encoded in slices,
from the children's records of that moment. With a watch, or in a multiRead, it is encoded at once, because no event may
overtake the reply that tells the client of its watch. Plain listings are cached in slices even then.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, cast

from zkstore import limits
from zkstore.common.slicing import batches
from zkstore.errors import (
    MarshallingError,
    NoAuthError,
    NoNodeError,
    RequestError,
    SystemFailureError,
    TruncatedRecordError,
    UnimplementedError,
)
from zkstore.model import acl as acls
from zkstore.model.acl import Identity
from zkstore.model.frozen_tree import FrozenTree
from zkstore.model.integers import pack_int32
from zkstore.model.paths import ROOT
from zkstore.model.record import extras_of, image_end, stat_bytes_of
from zkstore.model.stat import OWNER_FROM_END, STAT_BYTES
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import int64_at, sized
from zkstore.protocol.jute import Reader
from zkstore.protocol.keeper import ListKind
from zkstore.protocol.multi import decode_ops, encode_failed_read, encode_result
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import FilteredListRequest, ListWithDataRequest, SubtreeRequest
from zkstore.replica.clients import descendants, reads
from zkstore.replica.clients.blocking_reads import start_now
from zkstore.replica.clients.costs import READ_NS, is_plain_listing
from zkstore.replica.clients.reads import (
    Body,
    MultiResults,
    Response,
    SlicedRead,
    readable_record,
    requested_path,
    reserve_memory,
    reserve_reply,
    reserve_watch,
)
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.turns import SLICE_NS

_COPY_NS: Final = 30  # to copy a reference to a child's path
_CHILD_NS: Final[i64] = 280  # to find a child, to check its ACL and kind, and to encode it
_SLICE_CHILDREN: Final = SLICE_NS // _CHILD_NS
_COPIED_BYTES: Final = 16  # two references for each child, while they are copied
_CHECKED_BYTES: Final[i64] = 64 << 10  # A growing reply is checked against its limits at such intervals.
_PERSISTENT: Final = int(ListKind.PERSISTENT)
_EPHEMERAL: Final = int(ListKind.EPHEMERAL)
_EMPTY_VECTOR: Final = pack_int32(0)

_Handler = Callable[[ReplicaState, ClientConnection, Reader], Response]


def filtered_list(replica: ReplicaState, connection: ClientConnection, body: Reader) -> Response:
    """Serve filteredList. A filter reveals something of each child, so the client must be able to read them all."""
    request = FilteredListRequest.decode(body)
    return _list(replica, connection, ListWithDataRequest(*request, False, False), has_details=False)


def list_with_stat_and_data(replica: ReplicaState, connection: ClientConnection, body: Reader) -> Response:
    """Serve listWithStatAndData."""
    return _list(replica, connection, ListWithDataRequest.decode(body), has_details=True)


def get_children_recursive(replica: ReplicaState, connection: ClientConnection, body: Reader) -> Response:
    """Serve getChildrenRecursive: the paths below a znode, breadth first, without the subtrees that are unreadable."""
    request = SubtreeRequest.decode(body)
    top = requested_path(request.path)
    if readable_record(replica, connection, top) is None:
        return None
    check_size = partial(reserve_reply, replica, connection, top)
    return descendants.paths(replica, connection, top, request.znodes_max, check_size)


@compiled
def multi_read(replica: ReplicaState, connection: ClientConnection, body: Reader) -> Response:
    """Serve multiRead, in Keeper's form if the client has read the feature flags. That form sets watches."""
    if not connection.has_keeper_flags:
        return reads.multi_read(replica, connection, body)
    if replica.children_cache.may_be_far_behind() and (parents := _uncached_parents(replica, body.rest())):
        serve = partial(multi_read_now, replica, connection, Reader(body.rest()))
        return reads.after_caching(replica, connection, parents, serve)
    return multi_read_now(replica, connection, body)


@compiled
def _uncached_parents(replica: ReplicaState, body: bytes) -> list[bytes]:
    try:
        return reads.uncached_parents(replica, decode_ops(Reader(body), is_read=True, as_keeper=True))
    except (RequestError, TruncatedRecordError):
        return []  # `multi_read_now` reports it.


@compiled
def multi_read_now(replica: ReplicaState, connection: ClientConnection, body: Reader) -> tuple[bytes, ...]:
    """Serve a multiRead in Keeper's form, in one step."""
    results = MultiResults(replica, connection)
    end_ns: i64 = replica.turns.work_ns + limits.MULTI_READ_NS_MAX
    while True:
        opcode, is_done, _ = body.int32(), body.boolean(), body.int32()
        if is_done:
            return results.finish()
        if replica.turns.work_ns > end_ns:
            raise SystemFailureError
        replica.turns.work_ns += READ_NS
        _read_part(replica, connection, opcode, body, results)


@compiled
def _read_part(
    replica: ReplicaState, connection: ClientConnection, opcode: int, body: Reader, results: MultiResults
) -> None:
    """Serve the next operation of a multiRead, and add its result."""
    read = _PARTS.get(opcode)
    if read is None:
        raise MarshallingError
    if opcode in replica.keeper.refused:
        raise UnimplementedError
    try:
        response = read(replica, connection, body)
        if response is not None and not isinstance(response, (bytes, tuple)):
            response = _finish(replica, response)
    except MarshallingError:
        raise
    except RequestError as error:
        results.add(ROOT, encode_failed_read(opcode, error.code), False)
        return
    if response is None:
        results.add(ROOT, encode_failed_read(opcode, NoNodeError.code), False)
    elif isinstance(response, bytes):
        results.add(ROOT, encode_result(opcode, response), False)
    else:
        results.add(ROOT, encode_result(opcode, b""), False)
        for part in response:
            results.add(ROOT, part, True)


# --- lists ----------------------------------------------------------------------------------------


def _list(
    replica: ReplicaState, connection: ClientConnection, request: ListWithDataRequest, *, has_details: bool
) -> Response:
    """Serve a list. With `has_details`, the response ends with the vectors of Stats and of data."""
    path = requested_path(request.path)
    if is_plain_listing(Opcode.LIST_WITH_STAT_AND_DATA, request):
        return reads.listing(replica, connection, path, request.watch, (_EMPTY_VECTOR,) * 2 if has_details else ())
    record = readable_record(replica, connection, path)
    if record is None:
        return None
    reserve_memory(connection, _COPIED_BYTES * len(replica.tree.children.get(path, ())), is_lasting=False)
    frozen = FrozenTree(replica.tree, path)
    paths = frozen.children(path)
    replica.turns.work_ns += _COPY_NS * len(paths)
    encode = partial(encode_children, replica, connection.identities, request, len(path.rstrip(b"/")) + 1)
    check_size = partial(reserve_reply, replica, connection, path)
    is_sliced, size = not request.watch and len(paths) > _SLICE_CHILDREN, 0

    def job() -> SlicedRead:
        nonlocal size
        names: list[bytes] = []
        stats: list[bytes] = []
        values: list[bytes] = []
        count = 0
        with frozen:
            for batch in batches(paths, _SLICE_CHILDREN):
                found = encode(batch, frozen.records(batch), size, check_size)
                count += found[0]
                for vector, part in zip((names, stats, values), found[1:], strict=True):
                    vector.append(part)
                    size += len(part)
                work_ns = _CHILD_NS * len(batch) + len(values[-1]) // 4
                yield from frozen.pause(work_ns) if is_sliced else (work_ns,)
        check_size(size)
        parts = [pack_int32(count), *names, stat_bytes_of(record)]
        if has_details:
            parts += [pack_int32(count * request.with_stat), *stats, pack_int32(count * request.with_data), *values]
        return b"".join(parts)

    if is_sliced:
        return start_now(replica, connection, job(), lambda: _COPIED_BYTES * len(paths) + size + frozen.size_bytes)
    response = _finish(replica, job())
    if request.watch:
        reserve_watch(connection, path)
        replica.watches.watch_children(path, connection)
    return response


@compiled
def encode_children(
    replica: ReplicaState,
    identities: tuple[Identity, ...],
    request: ListWithDataRequest,
    name_at: i64,
    paths: list[bytes],
    records: list[bytes],
    size: i64,
    check_size: Callable[[int], None],
) -> tuple[int, bytes, bytes, bytes]:
    """Return how many of these children the request wants, and their encoded names, Stats and data.

    `check_size` gets the reply's size as it grows from `size`. Raise NoAuthError if a child is unreadable.
    """
    names: list[bytes] = []
    stats: list[bytes] = []
    values: list[bytes] = []
    kind: i64 = request.kind
    with_stat: bool = request.with_stat
    with_data: bool = request.with_data
    checked: i64 = size
    for index in range(len(paths)):
        path: bytes = paths[index]
        record: bytes = records[index]
        end = image_end(record)
        extras = None if end == len(record) else extras_of(record)
        if extras is not None and not replica.allows(extras.acl, acls.READ, identities):
            raise NoAuthError(path)
        if kind == (_PERSISTENT if int64_at(record, end - OWNER_FROM_END) else _EPHEMERAL):
            continue
        size += len(path) - name_at + (end - STAT_BYTES if with_data else 0)
        if size > checked:
            check_size(size)
            checked = size + _CHECKED_BYTES
        names.append(sized(path[name_at:]))
        if with_stat:
            stats.append(record[end - STAT_BYTES : end])
        if with_data:
            values.append(record[: end - STAT_BYTES])
    return len(names), b"".join(names), b"".join(stats), b"".join(values)


def _finish(replica: ReplicaState, job: SlicedRead) -> Body:
    """Run a job to its end, and return its response."""
    try:
        while True:
            replica.turns.work_ns += next(job)
    except StopIteration as end:
        return cast("Body", end.value)


_PARTS: Final[dict[int, _Handler]] = {}
"""The reads that Keeper's multiRead may contain. Each handler reads exactly its own record."""

use_compiled(__name__)

_PARTS.update(
    {
        **{
            each: reads.READS[each]
            for each in (Opcode.EXISTS, Opcode.GET_DATA, Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2)
        },
        Opcode.FILTERED_LIST: filtered_list,
        Opcode.LIST_WITH_STAT_AND_DATA: list_with_stat_and_data,
        Opcode.GET_CHILDREN_RECURSIVE: get_children_recursive,
    }
)
KEEPER_HANDLERS: Final[dict[int, _Handler]] = {**_PARTS, Opcode.MULTI_READ: multi_read}
"""The handlers for the opcodes that `reads.READS` lacks."""
