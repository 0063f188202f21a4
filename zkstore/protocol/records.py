"""The handshake, header and request records of the client protocol, laid out as in zookeeper.jute.

Each record has `decode(reader)` and its inverse, `encode()`. Only the layout is checked. Paths, data and ACL lists are
raw and may be null, because the request processor validates them. Bytes after the last field are left unread.
"""

# `from __future__ import annotations` is omitted: every NamedTuple would compile its annotations at each start.

import struct
from typing import Final, NamedTuple, Self, cast

from zkstore.errors import MarshallingError
from zkstore.model.stat import STAT, STAT_BYTES, Stat
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol import jute
from zkstore.protocol.jute import AclList, Reader
from zkstore.protocol.opcodes import Opcode

_REQUEST_HEADER: Final = struct.Struct(">ii")
_REPLY_HEADER: Final = struct.Struct(">iqi")
_UINT32: Final = struct.Struct(">I")


# --- the handshake and the headers ----------------------------------------------------------------


class ConnectRequest(NamedTuple):
    """The first frame of a connection. A `session_id` of 0 requests a new session.

    `read_only` is None if an old client omitted that byte. The response must then omit it too.
    """

    protocol_version: int
    last_zxid_seen: int
    timeout_ms: int
    session_id: int
    password: bytes | None
    read_only: bool | None

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        """Decode the record, whose last byte is optional. Raises TruncatedRecordError if more is missing."""
        return cast("Self", decode_connect(reader))

    def encode(self) -> bytes:
        """Encode the record, omitting the last byte if `read_only` is None."""
        fixed = struct.pack(">iqiq", self.protocol_version, self.last_zxid_seen, self.timeout_ms, self.session_id)
        last = b"" if self.read_only is None else jute.boolean(self.read_only)
        return fixed + jute.buffer(self.password) + last


@compiled
def decode_connect(reader: Reader) -> ConnectRequest:
    """Implement `ConnectRequest.decode`. This is a function because a NamedTuple's methods cannot be compiled."""
    return ConnectRequest(
        reader.int32(),
        reader.int64(),
        reader.int32(),
        reader.int64(),
        reader.buffer(),
        reader.boolean() if reader.offset < reader.end else None,
    )


class ConnectResponse(NamedTuple):
    """The reply to a ConnectRequest. It has no ReplyHeader.

    For an expired session, `timeout_ms`, `session_id` and the password are all zero. If `read_only` is None, that byte
    is omitted.
    """

    protocol_version: int
    timeout_ms: int
    session_id: int
    password: bytes | None
    read_only: bool | None

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        """Decode the record, whose last byte is optional. Raises TruncatedRecordError if more is missing."""
        return cls(
            reader.int32(),
            reader.int32(),
            reader.int64(),
            reader.buffer(),
            reader.boolean() if reader.remaining else None,
        )

    def encode(self) -> bytes:
        """Encode the record, omitting the last byte if `read_only` is None."""
        fixed = struct.pack(">iiq", self.protocol_version, self.timeout_ms, self.session_id)
        last = b"" if self.read_only is None else jute.boolean(self.read_only)
        return fixed + jute.buffer(self.password) + last


class RequestHeader(NamedTuple):
    """Precedes every request. The reply echoes `xid`. `opcode` may be an unknown number."""

    xid: int
    opcode: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(*_REQUEST_HEADER.unpack(reader.fixed(8)))

    def encode(self) -> bytes:
        return _REQUEST_HEADER.pack(*self)


class ReplyHeader(NamedTuple):
    """Precedes every reply and watch event. A body follows only if `code` is 0."""

    xid: int
    zxid: int
    code: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(*_REPLY_HEADER.unpack(reader.fixed(16)))

    def encode(self) -> bytes:
        return _REPLY_HEADER.pack(*self)


# --- writes ---------------------------------------------------------------------------------------


class CreateRequest(NamedTuple):
    """The request of create, create2, createContainer and createIfNotExists. `flags` should be a `CreateMode`."""

    path: bytes | None
    data: bytes | None
    acl: AclList
    flags: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.CREATE, reader))

    def encode(self) -> bytes:
        return jute.buffer(self.path) + jute.buffer(self.data) + jute.acl(self.acl) + jute.int32(self.flags)


class CreateTtlRequest(NamedTuple):
    """The request of createTTL. `ttl_ms` is how long the znode may stay unmodified and childless."""

    path: bytes | None
    data: bytes | None
    acl: AclList
    flags: int
    ttl_ms: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.CREATE_TTL, reader))

    def encode(self) -> bytes:
        return CreateRequest(self.path, self.data, self.acl, self.flags).encode() + jute.int64(self.ttl_ms)


class DeleteRequest(NamedTuple):
    """The request of delete and tryRemove. A `version` of -1 matches any."""

    path: bytes | None
    version: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.DELETE, reader))

    def encode(self) -> bytes:
        return jute.buffer(self.path) + jute.int32(self.version)


class CheckVersionRequest(NamedTuple):
    """The request of check and of its opposite, checkNotExists.

    A check fails unless the znode exists with this `version`. A `version` of -1 matches any.
    """

    path: bytes | None
    version: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.CHECK, reader))

    def encode(self) -> bytes:
        return jute.buffer(self.path) + jute.int32(self.version)


class SetDataRequest(NamedTuple):
    """The request of setData. A `version` of -1 matches any."""

    path: bytes | None
    data: bytes | None
    version: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.SET_DATA, reader))

    def encode(self) -> bytes:
        return jute.buffer(self.path) + jute.buffer(self.data) + jute.int32(self.version)


class SetAclRequest(NamedTuple):
    """The request of setACL. `version` is compared with the znode's aversion, and -1 matches any."""

    path: bytes | None
    acl: AclList
    version: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.SET_ACL, reader))

    def encode(self) -> bytes:
        return jute.buffer(self.path) + jute.acl(self.acl) + jute.int32(self.version)


class ReconfigRequest(NamedTuple):
    """The request of reconfig. Unused strings are null, and a `config_version` of -1 matches any."""

    joining: str | None
    leaving: str | None
    new_members: str | None
    config_version: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.string(), reader.string(), reader.string(), reader.int64())

    def encode(self) -> bytes:
        strings = b"".join(map(jute.string, (self.joining, self.leaving, self.new_members)))
        return strings + jute.int64(self.config_version)


# --- reads ----------------------------------------------------------------------------------------


class PathRequest(NamedTuple):
    """The request of getACL, sync, getAllChildrenNumber and getEphemerals. For the last, `path` is a prefix."""

    path: bytes | None

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.buffer())

    def encode(self) -> bytes:
        return jute.buffer(self.path)


class PathWatchRequest(NamedTuple):
    """The request of exists, getData, getChildren and getChildren2."""

    path: bytes | None
    watch: bool

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.GET_DATA, reader))

    def encode(self) -> bytes:
        return jute.buffer(self.path) + jute.boolean(self.watch)


# --- ClickHouse Keeper's requests -----------------------------------------------------------------


class FilteredListRequest(NamedTuple):
    """The request of filteredList. `kind` should be a `keeper.ListKind`."""

    path: bytes | None
    watch: bool
    kind: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.FILTERED_LIST, reader))

    def encode(self) -> bytes:
        return PathWatchRequest(self.path, self.watch).encode() + bytes([self.kind])


class ListWithDataRequest(NamedTuple):
    """The request of listWithStatAndData: a filteredList that can also return each child's Stat and data."""

    path: bytes | None
    watch: bool
    kind: int
    with_stat: bool
    with_data: bool

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.LIST_WITH_STAT_AND_DATA, reader))

    def encode(self) -> bytes:
        listing = FilteredListRequest(self.path, self.watch, self.kind)
        return listing.encode() + jute.boolean(self.with_stat) + jute.boolean(self.with_data)


class SubtreeRequest(NamedTuple):
    """The request of removeRecursive and getChildrenRecursive. `znodes_max` is unsigned, and has 32 bits."""

    path: bytes | None
    znodes_max: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.REMOVE_RECURSIVE, reader))

    def encode(self) -> bytes:
        return jute.buffer(self.path) + _UINT32.pack(self.znodes_max)


class CheckStatRequest(NamedTuple):
    """The request of checkStat: a check that also compares each field of `stat` that is not -1."""

    path: bytes | None
    version: int
    stat: Stat

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cast("Self", decode_operation(Opcode.CHECK_STAT, reader))

    def encode(self) -> bytes:
        return jute.buffer(self.path) + jute.int32(self.version) + STAT.pack(*self.stat)


# --- operations -----------------------------------------------------------------------------------

Operation = (
    CreateRequest
    | CreateTtlRequest
    | DeleteRequest
    | SetDataRequest
    | CheckVersionRequest
    | PathWatchRequest
    | FilteredListRequest
    | ListWithDataRequest
    | SubtreeRequest
    | CheckStatRequest
)
"""A request that can be part of a multi or a multiRead."""

_CREATE_TTL: Final = int(Opcode.CREATE_TTL)
_DELETE: Final = int(Opcode.DELETE)
_SET_DATA: Final = int(Opcode.SET_DATA)
_SET_ACL: Final = int(Opcode.SET_ACL)
_CHECK: Final = int(Opcode.CHECK)
_EXISTS: Final = int(Opcode.EXISTS)
_GET_DATA: Final = int(Opcode.GET_DATA)
_GET_CHILDREN: Final = int(Opcode.GET_CHILDREN)
_GET_CHILDREN2: Final = int(Opcode.GET_CHILDREN2)
_FILTERED_LIST: Final = int(Opcode.FILTERED_LIST)
_CHECK_NOT_EXISTS: Final = int(Opcode.CHECK_NOT_EXISTS)
_CREATE_IF_NOT_EXISTS: Final = int(Opcode.CREATE_IF_NOT_EXISTS)
_CHECK_STAT: Final = int(Opcode.CHECK_STAT)
_TRY_REMOVE: Final = int(Opcode.TRY_REMOVE)
_LIST_WITH_STAT_AND_DATA: Final = int(Opcode.LIST_WITH_STAT_AND_DATA)


@compiled
def decode_operation(opcode: i64, reader: Reader) -> Operation | SetAclRequest:
    """Decode a request that changes one znode, or an operation of a multi or a multiRead."""
    path = reader.buffer()
    if opcode == _SET_DATA:
        return SetDataRequest(path, reader.buffer(), reader.int32())
    if opcode == _DELETE:
        return DeleteRequest(path, reader.int32())
    if opcode == _CHECK:
        return CheckVersionRequest(path, reader.int32())
    # Keeper's opcodes begin at filteredList. Its createIfNotExists has the layout of an ordinary create.
    if opcode >= _FILTERED_LIST and opcode != _CREATE_IF_NOT_EXISTS:
        return _decode_keeper_operation(opcode, path, reader)
    if opcode in (_GET_DATA, _GET_CHILDREN, _EXISTS, _GET_CHILDREN2):
        return PathWatchRequest(path, reader.boolean())
    if opcode == _SET_ACL:
        return SetAclRequest(path, reader.acl(), reader.int32())
    if opcode == _CREATE_TTL:
        return CreateTtlRequest(path, reader.buffer(), reader.acl(), reader.int32(), reader.int64())
    return CreateRequest(path, reader.buffer(), reader.acl(), reader.int32())


@compiled
def _decode_keeper_operation(opcode: i64, path: bytes | None, reader: Reader) -> Operation:
    if opcode == _CHECK_NOT_EXISTS:
        return CheckVersionRequest(path, reader.int32())
    if opcode == _TRY_REMOVE:
        return DeleteRequest(path, reader.int32())
    if opcode == _FILTERED_LIST:
        return FilteredListRequest(path, reader.boolean(), reader.fixed(1)[0])
    if opcode == _LIST_WITH_STAT_AND_DATA:
        return ListWithDataRequest(path, reader.boolean(), reader.fixed(1)[0], reader.boolean(), reader.boolean())
    if opcode == _CHECK_STAT:
        return CheckStatRequest(path, reader.int32(), Stat._make(STAT.unpack(reader.fixed(STAT_BYTES))))
    return SubtreeRequest(path, _UINT32.unpack(reader.fixed(4))[0])


# --- identities -----------------------------------------------------------------------------------


class AuthPacket(NamedTuple):
    """The request of auth, which adds an identity to the connection. `type` is ignored."""

    type: int
    scheme: str | None
    credential: bytes | None

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.int32(), reader.string(), reader.buffer())

    def encode(self) -> bytes:
        return jute.int32(self.type) + jute.string(self.scheme) + jute.buffer(self.credential)


class SaslPacket(NamedTuple):
    """One token of a SASL exchange, in both the request and the response."""

    token: bytes | None

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.buffer())

    def encode(self) -> bytes:
        return jute.buffer(self.token)


# --- watches --------------------------------------------------------------------------------------


@compiled
def watch_paths(reader: Reader) -> tuple[bytes, ...]:
    """Read a list of paths. Raises `MarshallingError` if the list or a path is null."""
    count = reader.count()
    paths = tuple([reader.buffer() for _ in range(count)])
    if count == -1 or None in paths:
        raise MarshallingError
    return cast("tuple[bytes, ...]", paths)


class SetWatches(NamedTuple):
    """The request of setWatches: a reconnected client's watches, and the last zxid that it has seen."""

    relative_zxid: int
    data: tuple[bytes, ...]
    exist: tuple[bytes, ...]
    child: tuple[bytes, ...]

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.int64(), watch_paths(reader), watch_paths(reader), watch_paths(reader))

    def encode(self) -> bytes:
        return jute.int64(self.relative_zxid) + b"".join(map(jute.buffers, (self.data, self.exist, self.child)))


class SetWatches2(NamedTuple):
    """The request of setWatches2, which adds persistent watches to setWatches."""

    relative_zxid: int
    data: tuple[bytes, ...]
    exist: tuple[bytes, ...]
    child: tuple[bytes, ...]
    persistent: tuple[bytes, ...]
    persistent_recursive: tuple[bytes, ...]

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(*SetWatches.decode(reader), watch_paths(reader), watch_paths(reader))

    def encode(self) -> bytes:
        path_lists = (self.data, self.exist, self.child, self.persistent, self.persistent_recursive)
        return jute.int64(self.relative_zxid) + b"".join(map(jute.buffers, path_lists))


class AddWatchRequest(NamedTuple):
    """The request of addWatch. `mode` should be an `AddWatchMode`."""

    path: bytes | None
    mode: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.buffer(), reader.int32())

    def encode(self) -> bytes:
        return jute.buffer(self.path) + jute.int32(self.mode)


class RemoveWatchesRequest(NamedTuple):
    """The request of checkWatches and removeWatches. `type` should be a `WatchKind`."""

    path: bytes | None
    type: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.buffer(), reader.int32())

    def encode(self) -> bytes:
        return jute.buffer(self.path) + jute.int32(self.type)


use_compiled(__name__)
