"""The multi and multiRead requests, which carry several operations and return one result for each.

Requests and responses are sequences of a MultiHeader (int type, boolean done, int code) and a record. A header with
`done` set ends the sequence.

ClickHouse Keeper's form of multiRead allows more kinds of reads. In that form, the result of a failed read has the
read's own type instead of ERROR, and has no record.
"""

import struct
from typing import Final, NamedTuple, cast

from zkstore.errors import MarshallingError, ProtocolError
from zkstore.model.integers import INT32
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import (
    CreateMode,
    Opcode,
    Trait,
    opcodes_with,
)
from zkstore.protocol.records import CreateRequest, CreateTtlRequest, Operation, decode_operation
from zkstore.protocol.responses import (
    Children2Response,
    ChildrenResponse,
    CreatedResponse,
    DataResponse,
    ListWithDataResponse,
    PathResponse,
    StatResponse,
)

OpResponse = (
    PathResponse
    | CreatedResponse
    | StatResponse
    | DataResponse
    | ChildrenResponse
    | Children2Response
    | ListWithDataResponse
)

_HEADER: Final = struct.Struct(">i?i")
_HEADER_BYTES: Final = 9
_DONE_AT: Final = 4  # the offset of the flag `done` in a header

TERMINATOR: Final = _HEADER.pack(-1, True, -1)
"""The header that ends both the operations and the results."""

_WRITES: Final = opcodes_with(Trait.IN_MULTI)
_READS: Final = opcodes_with(Trait.IN_MULTI_READ)
_KEEPER_READS: Final = opcodes_with(Trait.IN_MULTI_READ, Trait.IN_KEEPER_MULTI_READ)
_RESULT_HEADERS: Final[dict[int, bytes]] = {each: _HEADER.pack(each, False, 0) for each in _WRITES | _KEEPER_READS}
# The results of these two creates have the type of create2.
_RESULT_HEADERS[Opcode.CREATE_CONTAINER] = _RESULT_HEADERS[Opcode.CREATE_TTL] = _RESULT_HEADERS[Opcode.CREATE2]

_RESPONSES: Final[dict[int, type[OpResponse] | None]] = {
    Opcode.CREATE: PathResponse,
    Opcode.CREATE2: CreatedResponse,
    Opcode.DELETE: None,
    Opcode.SET_DATA: StatResponse,
    Opcode.CHECK: None,
    Opcode.GET_DATA: DataResponse,
    Opcode.GET_CHILDREN: ChildrenResponse,
    Opcode.EXISTS: StatResponse,
    Opcode.GET_CHILDREN2: Children2Response,
    Opcode.FILTERED_LIST: Children2Response,
    Opcode.CHECK_NOT_EXISTS: None,
    Opcode.CREATE_IF_NOT_EXISTS: PathResponse,
    Opcode.REMOVE_RECURSIVE: None,
    Opcode.CHECK_STAT: None,
    Opcode.TRY_REMOVE: None,
    Opcode.LIST_WITH_STAT_AND_DATA: ListWithDataResponse,
    Opcode.GET_CHILDREN_RECURSIVE: ChildrenResponse,
}

_TTL_FLAGS: Final = frozenset({CreateMode.TTL, CreateMode.TTL_SEQUENTIAL})
_CONTAINER: Final = int(CreateMode.CONTAINER)  # The highest of the flags without a TTL.
_CREATE_IF_NOT_EXISTS: Final = int(Opcode.CREATE_IF_NOT_EXISTS)


class Op(NamedTuple):
    """One operation of a multi."""

    opcode: int
    request: Operation


class MultiRequest(NamedTuple):
    """The body of a multi (atomic writes) or a multiRead (independent reads)."""

    ops: tuple[Op, ...]

    @classmethod
    def decode(cls, reader: Reader, opcode: int = Opcode.MULTI) -> MultiRequest:
        """Decode a request whose `opcode` is MULTI or MULTI_READ, as `decode_ops` does."""
        return cls(tuple(decode_ops(reader, is_read=opcode == Opcode.MULTI_READ)))

    def encode(self) -> bytes:
        return b"".join([_HEADER.pack(op.opcode, False, -1) + op.request.encode() for op in self.ops]) + TERMINATOR


class Result(NamedTuple):
    """The result of one operation.

    On success, `code` is 0 and `response` is the operation's response, or None for delete and check. Otherwise `opcode`
    is ERROR, and `code` is 0 for an operation that was rolled back, -2 for one that was not attempted, or the error.
    """

    opcode: int
    code: int
    response: OpResponse | None


class MultiResponse(NamedTuple):
    """One result per operation, in order."""

    results: tuple[Result, ...]

    @classmethod
    def decode(cls, reader: Reader) -> MultiResponse:
        """Decode results up to the terminator. A failed read gives the same `Result` in Apache's and Keeper's form.

        An unknown type raises `ProtocolError`, because the length of such a result is unknown.
        """
        results: list[Result] = []
        while True:
            kind, done, code = reader.int32(), reader.boolean(), reader.int32()
            if done:
                return cls(tuple(results))
            if kind == Opcode.ERROR:
                results.append(Result(kind, reader.int32(), None))
            elif code and kind in _RESPONSES:
                results.append(Result(Opcode.ERROR, code, None))
            elif kind in _RESPONSES:
                record = _RESPONSES[kind]
                results.append(Result(kind, 0, None if record is None else record.decode(reader)))
            else:
                raise ProtocolError(f"a multi result has the unknown type {kind}")

    def encode(self) -> bytes:
        return b"".join([_encode(result) for result in self.results]) + TERMINATOR


@compiled
def decode_ops(reader: Reader, *, is_read: bool, as_keeper: bool = False) -> list[Op]:
    """Decode the operations of a multi or a multiRead. `as_keeper` allows the reads of Keeper's form.

    Raises `MarshallingError` for an operation that is not allowed there, a null path, an invalid create flag or a
    missing terminator. Raises `TruncatedRecordError` for an incomplete operation.
    """
    opcodes, requests = decode_parts(reader, is_read=is_read, as_keeper=as_keeper)
    return [Op(opcodes[index], requests[index]) for index in range(len(opcodes))]


@compiled
def decode_parts(reader: Reader, *, is_read: bool, as_keeper: bool = False) -> tuple[tuple[int, ...], list[Operation]]:
    """Like `decode_ops`, but return the opcodes and the requests separately, which saves creating each `Op`."""
    allowed = _WRITES
    if is_read:
        allowed = _KEEPER_READS if as_keeper else _READS
    opcodes: list[int] = []
    requests: list[Operation] = []
    while reader.offset < reader.end:
        start = reader.skip(_HEADER_BYTES)
        if reader.data[start + _DONE_AT]:
            return tuple(opcodes), requests
        opcode: i64 = INT32.unpack_from(reader.data, start)[0]
        if opcode not in allowed:
            raise MarshallingError
        request: Operation = cast("Operation", decode_operation(opcode, reader))
        if request.path is None:
            raise MarshallingError
        if type(request) is CreateTtlRequest and request.flags not in _TTL_FLAGS:  # Then it is a plain create.
            opcode = Opcode.CREATE_CONTAINER if request.flags == _CONTAINER else Opcode.CREATE
            request = CreateRequest(request.path, request.data, request.acl, request.flags)
        elif type(request) is CreateRequest:
            opcode = _create_opcode(opcode, request)
        opcodes.append(opcode)
        requests.append(request)
    raise MarshallingError


@compiled
def result_header(opcode: int) -> bytes:
    """Return what precedes the response in a successful result."""
    return _RESULT_HEADERS.get(opcode) or _HEADER.pack(opcode, False, 0)


@compiled
def encode_result(opcode: int, body: bytes) -> bytes:
    """Encode a successful result from the opcode and the encoded response, which is b"" for delete and check."""
    return result_header(opcode) + body


def encode_error(code: int) -> bytes:
    """Encode an error result.

    The code appears twice, because the Java client reads it from the header, and the C client reads it from the body.
    """
    return _HEADER.pack(Opcode.ERROR, False, code) + jute.int32(code)


@compiled
def encode_failed_read(opcode: int, code: int) -> bytes:
    """Encode an error result of Keeper's multiRead."""
    return _HEADER.pack(opcode, False, code)


@compiled
def _create_opcode(opcode: i64, request: CreateRequest) -> i64:
    """Validate the flags of a create without a TTL. Return the opcode to use.

    In a multi, the flags take precedence over the opcode that the client sent.
    """
    if opcode == _CREATE_IF_NOT_EXISTS:
        return opcode  # It has no variants, and the leader checks its flags.
    flags: i64 = request.flags
    if not 0 <= flags <= _CONTAINER:
        raise MarshallingError
    if flags == _CONTAINER:
        return Opcode.CREATE_CONTAINER
    return opcode


def _encode(result: Result) -> bytes:
    if result.opcode == Opcode.ERROR:
        return encode_error(result.code)
    return encode_result(result.opcode, b"" if result.response is None else result.response.encode())


use_compiled(__name__)
