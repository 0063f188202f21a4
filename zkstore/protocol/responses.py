"""The response records and the watch event, which follow a ReplyHeader with code 0.

Each record has `decode(reader)` and its inverse, `encode()`. The server sends a znode's stored bytes instead of
encoding a `DataResponse`, because the bytes are the same.
"""

# `from __future__ import annotations` is omitted: every NamedTuple would compile its annotations at each start.

from struct import Struct
from typing import Final, NamedTuple, Self

from zkstore.errors import ProtocolError
from zkstore.model.stat import STAT, Stat
from zkstore.native import compiled, use_compiled
from zkstore.protocol import jute
from zkstore.protocol.jute import AclList, Reader
from zkstore.protocol.opcodes import STATE_SYNC_CONNECTED, XID_NOTIFICATION

# The frame's length, and then 28 bytes: xid, zxid, error code, event type, state, and the path's length.
_EVENT: Final = Struct(">iiqiiii")


def _stat(reader: Reader) -> Stat:
    return Stat._make(STAT.unpack(reader.fixed(STAT.size)))


def _paths(reader: Reader) -> tuple[bytes, ...]:
    """Read a list of names or paths. Servers never send a null in it."""
    paths = reader.vector(Reader.buffer) or ()
    present = tuple([path for path in paths if path is not None])
    if len(present) < len(paths):
        raise ProtocolError("a response contains a null name")
    return present


class PathResponse(NamedTuple):
    """The response to create and createIfNotExists, with the actual path, and to sync, with the requested path."""

    path: bytes | None

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.buffer())

    def encode(self) -> bytes:
        return jute.buffer(self.path)


class CreatedResponse(NamedTuple):
    """The response to create2, createContainer and createTTL."""

    path: bytes | None
    stat: Stat

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.buffer(), _stat(reader))

    def encode(self) -> bytes:
        return jute.buffer(self.path) + STAT.pack(*self.stat)


class StatResponse(NamedTuple):
    """The response to exists, setData and setACL."""

    stat: Stat

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(_stat(reader))

    def encode(self) -> bytes:
        return STAT.pack(*self.stat)


class DataResponse(NamedTuple):
    """The response to getData and reconfig."""

    data: bytes | None
    stat: Stat

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.buffer(), _stat(reader))

    def encode(self) -> bytes:
        return jute.buffer(self.data) + STAT.pack(*self.stat)


class AclResponse(NamedTuple):
    """The response to getACL."""

    acl: AclList
    stat: Stat

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.acl(), _stat(reader))

    def encode(self) -> bytes:
        return jute.acl(self.acl) + STAT.pack(*self.stat)


class ChildrenResponse(NamedTuple):
    """The response to getChildren, with names, and to getEphemerals and getChildrenRecursive, with full paths."""

    children: tuple[bytes, ...]

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(_paths(reader))

    def encode(self) -> bytes:
        return jute.buffers(self.children)


class Children2Response(NamedTuple):
    """The response to getChildren2 and filteredList."""

    children: tuple[bytes, ...]
    stat: Stat

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(_paths(reader), _stat(reader))

    def encode(self) -> bytes:
        return jute.buffers(self.children) + STAT.pack(*self.stat)


class ListWithDataResponse(NamedTuple):
    """The response to listWithStatAndData.

    `stats` and `values` are in the same order as `children`. Each is empty if it was not requested.
    """

    children: tuple[bytes, ...]
    stat: Stat
    stats: tuple[Stat, ...]
    values: tuple[bytes | None, ...]

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(_paths(reader), _stat(reader), reader.vector(_stat) or (), reader.vector(Reader.buffer) or ())

    def encode(self) -> bytes:
        stats = jute.vector([STAT.pack(*stat) for stat in self.stats])
        return Children2Response(self.children, self.stat).encode() + stats + jute.buffers(self.values)


class NumberResponse(NamedTuple):
    """The response to getAllChildrenNumber, with the number of descendants, and to addWatch, with 0."""

    number: int

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.int32())

    def encode(self) -> bytes:
        return jute.int32(self.number)


class ClientInfo(NamedTuple):
    """One identity of a connection."""

    scheme: str | None
    user: str | None


class WhoAmIResponse(NamedTuple):
    """The response to whoAmI."""

    identities: tuple[ClientInfo, ...]

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.vector(lambda reader: ClientInfo(reader.string(), reader.string())) or ())

    def encode(self) -> bytes:
        return jute.vector([jute.string(scheme) + jute.string(user) for scheme, user in self.identities])


class WatcherEvent(NamedTuple):
    """The body of a frame with xid -1. `type` is the model's `EventType`, `state` is `STATE_SYNC_CONNECTED`."""

    type: int
    state: int
    path: bytes | None

    @classmethod
    def decode(cls, reader: Reader) -> Self:
        return cls(reader.int32(), reader.int32(), reader.buffer())

    def encode(self) -> bytes:
        return jute.int32(self.type) + jute.int32(self.state) + jute.buffer(self.path)


@compiled
def event_frame(event_type: int, path: bytes, zxid: int) -> bytes:
    """Encode a complete watch event frame: the length, the ReplyHeader and the WatcherEvent."""
    return _EVENT.pack(28 + len(path), XID_NOTIFICATION, zxid, 0, event_type, STATE_SYNC_CONNECTED, len(path)) + path


use_compiled(__name__)
