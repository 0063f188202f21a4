"""An independent model of ClickHouse Keeper's reads, and of its form of multiRead. See `expected_replies`."""

from collections.abc import Iterator
from struct import Struct
from typing import Final

from tools.harness.checkers.expected_replies import NO_AUTH, Identities, read_path
from zkstore.errors import ProtocolError
from zkstore.model import record as records
from zkstore.model.paths import name_of
from zkstore.model.tree import Tree
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.keeper import ListKind
from zkstore.protocol.multi import Op
from zkstore.protocol.opcodes import KEEPER_READS, Opcode
from zkstore.protocol.records import FilteredListRequest, ListWithDataRequest
from zkstore.protocol.responses import (
    Children2Response,
    ChildrenResponse,
    DataResponse,
    ListWithDataResponse,
    StatResponse,
)

MULTI_HEADER: Final = Struct(">i?i")


def expected_result(tree: Tree, op: Op, identities: Identities) -> tuple[int, bytes]:
    """Return the code and the body for one read, with its children sorted."""
    request, path = op.request, op.request.path or b"/"
    code, body = read_path(tree, Opcode.EXISTS if op.opcode in KEEPER_READS else op.opcode, path, identities)
    if code or op.opcode not in KEEPER_READS:
        return code, body
    if not isinstance(request, FilteredListRequest | ListWithDataRequest):
        return 0, jute.buffers(sorted(_readable_below(tree, path, identities), key=_by_depth))
    with_stat, with_data = request[3:] or (False, False)
    children = sorted(tree.children.get(path, ()))
    if (request.kind or with_stat or with_data) and not all(_may_read(tree, each, identities) for each in children):
        return NO_AUTH, b""
    if request.kind:
        children = [
            each for each in children if bool(tree.stat(each).ephemeral_owner) == (request.kind == ListKind.EPHEMERAL)
        ]
    names, stat = tuple(map(name_of, children)), tree.stat(path)
    if isinstance(request, FilteredListRequest):
        return 0, Children2Response(names, stat).encode()
    stats = tuple(tree.stat(each) for each in children if with_stat)
    values = tuple(records.data_of(tree.records[each]) for each in children if with_data)
    return 0, ListWithDataResponse(names, stat, stats, values).encode()


def sorted_response(opcode: int, body: bytes) -> bytes:
    """Return a response with its children sorted, because their order is unspecified. A malformed one is unchanged."""
    reader = Reader(body)
    try:
        parts = list(_sorted_results(reader)) if opcode == Opcode.MULTI_READ else [_sorted(opcode, reader)]
    except ProtocolError:
        return body
    return b"".join(parts) + reader.rest()


def _sorted_results(reader: Reader) -> Iterator[bytes]:
    while True:
        yield (header := reader.fixed(MULTI_HEADER.size))
        opcode, is_done, code = MULTI_HEADER.unpack(header)
        if is_done:
            return
        if not code:
            yield _sorted(opcode, reader)


def _sorted(opcode: int, reader: Reader) -> bytes:
    if opcode in (Opcode.EXISTS, Opcode.GET_DATA):
        return (StatResponse if opcode == Opcode.EXISTS else DataResponse).decode(reader).encode()
    if opcode == Opcode.LIST_WITH_STAT_AND_DATA:
        names, stat, stats, values = ListWithDataResponse.decode(reader)
        order = sorted(range(len(names)), key=names.__getitem__)
        if len(stats) == len(names):
            stats = tuple(stats[at] for at in order)
        if len(values) == len(names):
            values = tuple(values[at] for at in order)
        return ListWithDataResponse(tuple(sorted(names)), stat, stats, values).encode()
    found = ChildrenResponse.decode(reader).children
    depths = [each.count(b"/") for each in found]
    listed = jute.buffers(sorted(found, key=_by_depth) if depths == sorted(depths) else found)
    has_stat = opcode in (Opcode.GET_CHILDREN2, Opcode.FILTERED_LIST)
    return listed + StatResponse.decode(reader).encode() if has_stat else listed


def _by_depth(path: bytes) -> tuple[int, bytes]:
    return path.count(b"/"), path


def _readable_below(tree: Tree, path: bytes, identities: Identities) -> Iterator[bytes]:
    for child in tree.children.get(path, ()):
        if _may_read(tree, child, identities):
            yield child
            yield from _readable_below(tree, child, identities)


def _may_read(tree: Tree, path: bytes, identities: Identities) -> bool:
    return not read_path(tree, Opcode.EXISTS, path, identities)[0]
