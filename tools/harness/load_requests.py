"""Builds the requests of loads. This module uses no sockets and no clock.

Records and opcodes follow zookeeper.jute. A frame is a length prefix and a payload.
"""

import random
import struct
from collections.abc import Iterator
from dataclasses import dataclass

MODES = ("get", "set", "create", "exists", "children", "mix90")

GET_DATA, SET_DATA, EXISTS, GET_CHILDREN2, CREATE, DELETE, CLOSE_SESSION, SYNC = 4, 5, 3, 12, 1, 2, -11, 9
EPHEMERAL, SEQUENTIAL = 1, 2

REPLY_HEADER_BYTES = 20
"""Length prefix, xid, zxid, error code."""

STAT_BYTES = 68
CREATE_PREFIX = b"/benchc/s-"
SEQUENCE_DIGITS = 10
LISTED_CHILDREN = 10
"""The default number of children of the znode that the `children` load lists."""

_HEADER = struct.Struct(">iii")
_INT = struct.Struct(">i")


def connect_request(timeout_ms: int = 30_000) -> bytes:
    """Build a ConnectRequest frame for a new session, with the readOnly byte."""
    return struct.pack(">iiqiqi16x?", 45, 0, 0, timeout_ms, 0, 16, False)


def request(xid: int, opcode: int, body: bytes = b"") -> bytes:
    """Build a request frame."""
    return _HEADER.pack(8 + len(body), xid, opcode) + body


def text(value: bytes) -> bytes:
    """Encode a jute ustring or buffer."""
    return _INT.pack(len(value)) + value


def read_request(xid: int, opcode: int, path: bytes, *, watch: bool = False) -> bytes:
    """Build a getData, exists or getChildren2 frame."""
    return request(xid, opcode, text(path) + (b"\1" if watch else b"\0"))


def sync_request(xid: int, path: bytes) -> bytes:
    """Build a sync frame."""
    return request(xid, SYNC, text(path))


def set_request(xid: int, path: bytes, data: bytes) -> bytes:
    """Build a setData frame that matches any version."""
    return request(xid, SET_DATA, text(path) + text(data) + b"\xff\xff\xff\xff")


def create_request(
    xid: int, path: bytes, data: bytes, flags: int = 0, *, is_secured: bool = False, role: str = ""
) -> bytes:
    """Build a create frame with the open ACL, or with one that admits only the session's login, or only a role."""
    scheme, name = (b"auth", b"") if is_secured else (b"world", b"anyone")
    if role:
        scheme, name = b"role", role.encode()
    acl = struct.pack(">ii", 1, 31) + text(scheme) + text(name)
    return request(xid, CREATE, text(path) + text(data) + acl + _INT.pack(flags))


def delete_request(xid: int, path: bytes) -> bytes:
    """Build a delete frame that matches any version."""
    return request(xid, DELETE, text(path) + b"\xff\xff\xff\xff")


@dataclass(frozen=True, slots=True)
class Nodes:
    """The paths of a load's znodes: `/bench/nNNNNNN`, or `/bench1m/PPPP/nNNNNNN` when spread over `parents`.

    The `children` load lists a separate znode, which has `listed` children.
    """

    count: int
    parents: int = 0
    listed: int = LISTED_CHILDREN

    @property
    def listing(self) -> bytes:
        """The path of the znode whose children are listed."""
        return b"/bench-listed-%d" % self.listed

    def listed_path(self, number: int) -> bytes:
        """Return the path of the listed child `number`, from 0 to listed - 1."""
        return b"%s/c%06d" % (self.listing, number)

    def path(self, number: int) -> bytes:
        """Return the path of znode `number`, from 0 to count - 1."""
        if self.parents:
            return b"/bench1m/%04d/n%07d" % (number * self.parents // self.count, number)
        return b"/bench/n%06d" % number

    def ancestors(self) -> Iterator[bytes]:
        """Yield the znodes' ancestors, parents first."""
        if not self.parents:
            yield b"/bench"
            return
        yield b"/bench1m"
        for parent in range(self.parents):
            yield b"/bench1m/%04d" % parent


def plain_requests(mode: str, nodes: Nodes, size: int) -> list[bytes]:
    """Build a plain load's requests, for random znodes. There are enough to touch a good part of a large tree."""
    rng = random.Random(1)

    def build(path: bytes) -> bytes:
        if mode == "create":
            return create_request(1, CREATE_PREFIX, b"x" * size, SEQUENTIAL)
        if mode == "children":
            return read_request(1, GET_CHILDREN2, nodes.listing)
        if mode == "set" or (mode == "mix90" and rng.random() >= 0.9):
            return set_request(1, path, b"y" * size)
        return read_request(1, EXISTS if mode == "exists" else GET_DATA, path)

    return [build(nodes.path(rng.randrange(nodes.count))) for _ in range(max(4096, min(nodes.count // 10, 1 << 16)))]


def reply_sizes(mode: str, nodes: Nodes, size: int) -> list[int]:
    """Return the sizes that the successful replies of a plain load have, including their length prefix."""
    bodies = {
        "get": [4 + size + STAT_BYTES],
        "mix90": [4 + size + STAT_BYTES, STAT_BYTES],
        "children": [4 + nodes.listed * len(text(b"c000000")) + STAT_BYTES],
        "create": [len(text(CREATE_PREFIX)) + SEQUENCE_DIGITS],
    }
    return [REPLY_HEADER_BYTES + body for body in bodies.get(mode, [STAT_BYTES])]
