"""The multi and multiRead requests, which carry several operations and return one result for each.

Requests and responses are sequences of a MultiHeader (int type, boolean done, int code) and a record. A header with
`done` set ends the sequence.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from zkstore.errors import MarshallingError, ProtocolError
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import CreateMode, Opcode
from zkstore.protocol.records import (
    CheckVersionRequest,
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    PathWatchRequest,
    SetDataRequest,
)
from zkstore.protocol.responses import ChildrenResponse, CreatedResponse, DataResponse, PathResponse, StatResponse

WriteRequest = CreateRequest | CreateTtlRequest | DeleteRequest | SetDataRequest | CheckVersionRequest
OpRequest = WriteRequest | PathWatchRequest
OpResponse = PathResponse | CreatedResponse | StatResponse | DataResponse | ChildrenResponse

_HEADER: Final = struct.Struct(">i?i")

TERMINATOR: Final = _HEADER.pack(-1, True, -1)
"""The header that ends both the operations and the results."""

_WRITES: Final[dict[int, type[WriteRequest]]] = {
    Opcode.CREATE: CreateRequest,
    Opcode.CREATE2: CreateRequest,
    Opcode.CREATE_CONTAINER: CreateRequest,
    Opcode.CREATE_TTL: CreateTtlRequest,
    Opcode.DELETE: DeleteRequest,
    Opcode.SET_DATA: SetDataRequest,
    Opcode.CHECK: CheckVersionRequest,
}
_READS: Final[dict[int, type[PathWatchRequest]]] = {
    Opcode.GET_DATA: PathWatchRequest,
    Opcode.GET_CHILDREN: PathWatchRequest,
}

_RESPONSES: Final[dict[int, type[OpResponse] | None]] = {
    Opcode.CREATE: PathResponse,
    Opcode.CREATE2: CreatedResponse,
    Opcode.DELETE: None,
    Opcode.SET_DATA: StatResponse,
    Opcode.CHECK: None,
    Opcode.GET_DATA: DataResponse,
    Opcode.GET_CHILDREN: ChildrenResponse,
}

_FLAGS: Final = frozenset(CreateMode)
_TTL_FLAGS: Final = frozenset({CreateMode.TTL, CreateMode.TTL_SEQUENTIAL})


class Op(NamedTuple):
    """One operation of a multi."""

    opcode: int
    request: OpRequest


class MultiRequest(NamedTuple):
    """The body of a multi (atomic writes) or a multiRead (independent reads)."""

    ops: tuple[Op, ...]

    @classmethod
    def decode(cls, reader: Reader, opcode: int = Opcode.MULTI) -> MultiRequest:
        """Decode the operations of a request whose `opcode` is MULTI or MULTI_READ.

        Raises `MarshallingError` for an operation that this opcode does not allow, a null path, an invalid create flag
        or a missing terminator. Raises `TruncatedRecordError` for an incomplete operation.
        """
        known = _READS if opcode == Opcode.MULTI_READ else _WRITES
        ops: list[Op] = []
        while reader.remaining:
            kind, done, _ = _read_header(reader)
            if done:
                return cls(tuple(ops))
            record = known.get(kind)
            if record is None:
                raise MarshallingError
            ops.append(_op(kind, record.decode(reader)))
        raise MarshallingError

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
        """Decode results up to the terminator. An unknown type raises `ProtocolError`, as its length is unknown."""
        results: list[Result] = []
        while True:
            kind, done, _ = _read_header(reader)
            if done:
                return cls(tuple(results))
            if kind == Opcode.ERROR:
                results.append(Result(kind, reader.int32(), None))
            elif kind in _RESPONSES:
                record = _RESPONSES[kind]
                results.append(Result(kind, 0, None if record is None else record.decode(reader)))
            else:
                raise ProtocolError(f"a multi result has the unknown type {kind}")

    def encode(self) -> bytes:
        return b"".join([_encode(result) for result in self.results]) + TERMINATOR


def encode_result(opcode: int, body: bytes) -> bytes:
    """Encode a successful result from the opcode and the encoded response, which is b"" for delete and check."""
    created = opcode in (Opcode.CREATE_CONTAINER, Opcode.CREATE_TTL)
    return _HEADER.pack(Opcode.CREATE2 if created else opcode, False, 0) + body


def encode_error(code: int) -> bytes:
    """Encode an error result. The code appears twice: the Java client reads the header's, the C client the body's."""
    return _HEADER.pack(Opcode.ERROR, False, code) + jute.int32(code)


def _op(opcode: int, request: OpRequest) -> Op:
    """Validate and normalise an operation. In a multi, a create's flags take precedence over its opcode.

    The flags alone decide whether it creates a container. A TTL znode needs the createTTL opcode, which carries the
    TTL, and that opcode without a TTL flag is a plain create.
    """
    if request.path is None:
        raise MarshallingError
    if isinstance(request, CreateTtlRequest) and request.flags not in _TTL_FLAGS:
        opcode, request = Opcode.CREATE, CreateRequest(*request[:4])
    elif isinstance(request, CreateRequest) and (request.flags not in _FLAGS or request.flags in _TTL_FLAGS):
        raise MarshallingError
    if isinstance(request, CreateRequest) and request.flags == CreateMode.CONTAINER:
        opcode = Opcode.CREATE_CONTAINER
    return Op(opcode, request)


def _encode(result: Result) -> bytes:
    if result.opcode == Opcode.ERROR:
        return encode_error(result.code)
    return encode_result(result.opcode, b"" if result.response is None else result.response.encode())


def _read_header(reader: Reader) -> tuple[int, bool, int]:
    return reader.int32(), reader.boolean(), reader.int32()
