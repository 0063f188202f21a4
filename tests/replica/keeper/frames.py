"""Requests and responses as ClickHouse writes and reads them, built without zkstore's codecs."""

import struct
from typing import NamedTuple

from tests.replica.client import Client, Reply
from zkstore.model.stat import Stat

ALL, PERSISTENT, EPHEMERAL = range(3)
ANY_STAT = Stat(*[-1] * 11)
NO_LIMIT = 0xFFFFFFFF
END = struct.pack(">i?i", -1, True, -1)

BAD_ARGUMENTS, UNIMPLEMENTED, MARSHALLING, SYSTEM_ERROR = -8, -6, -5, -1
NO_NODE, NO_AUTH, BAD_VERSION, NODE_EXISTS, NOT_EMPTY = -101, -102, -103, -110, -111
CREATED, DELETED, CHANGED, CHILD = 1, 2, 3, 4


class Request(NamedTuple):
    opcode: int
    body: bytes


def text(value: bytes) -> bytes:
    return struct.pack(">i", len(value)) + value


def vector(*items: bytes) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def names(*values: bytes) -> bytes:
    return vector(*map(text, values))


def packed(stat: Stat) -> bytes:
    return struct.pack(">qqqqiiiqiiq", *stat)


def create(path: bytes, data: bytes = b"", flags: int = 0, opcode: int = 1) -> Request:
    acl = vector(struct.pack(">i", 31) + text(b"world") + text(b"anyone"))
    return Request(opcode, text(path) + text(data) + acl + struct.pack(">i", flags))


def create_if_not_exists(path: bytes, data: bytes = b"", flags: int = 0) -> Request:
    return create(path, data, flags, 502)


def remove(path: bytes, version: int = -1, opcode: int = 2) -> Request:
    return Request(opcode, text(path) + struct.pack(">i", version))


def try_remove(path: bytes, version: int = -1) -> Request:
    return remove(path, version, 505)


def remove_recursive(path: bytes, limit: int = NO_LIMIT) -> Request:
    return Request(503, text(path) + struct.pack(">I", limit))


def set_data(path: bytes, data: bytes) -> Request:
    return Request(5, text(path) + text(data) + struct.pack(">i", -1))


def check_not_exists(path: bytes, version: int = -1) -> Request:
    return remove(path, version, 501)


def check_stat(path: bytes, stat: Stat, version: int = -1) -> Request:
    return Request(504, text(path) + struct.pack(">i", version) + packed(stat))


def read(opcode: int, path: bytes, watch: bool = False) -> Request:
    return Request(opcode, text(path) + bytes([watch]))


def filtered_list(path: bytes, kind: int, watch: bool = False) -> Request:
    return Request(500, text(path) + bytes([watch, kind]))


def list_with(path: bytes, kind: int = ALL, *, stat: bool = True, data: bool = True, watch: bool = False) -> Request:
    return Request(506, text(path) + bytes([watch, kind, stat, data]))


def list_recursive(path: bytes, limit: int = NO_LIMIT) -> Request:
    return Request(507, text(path) + struct.pack(">I", limit))


def multi(*requests: Request, opcode: int = 14) -> Request:
    return Request(opcode, b"".join(struct.pack(">i?i", each.opcode, False, -1) + each.body for each in requests) + END)


def multi_read(*requests: Request) -> Request:
    return multi(*requests, opcode=22)


def result(opcode: int, body: bytes = b"", code: int = 0) -> bytes:
    return struct.pack(">i?i", opcode, False, code) + body


def failed(*codes: int) -> bytes:
    """Return the response to a multi that has failed."""
    return b"".join(result(-1, struct.pack(">i", code), code) for code in codes) + END


def call(client: Client, request: Request) -> Reply:
    client.request(*request)
    client.world.run_disk()
    (reply,) = client.replies()
    return reply


def ask(client: Client, request: Request) -> bytes | int:
    """Return the response's body, or the error code."""
    reply = call(client, request)
    assert not (reply.code and reply.body)
    return reply.code or reply.body


def read_flags(client: Client) -> bytes | None:
    """Read the flags, as ClickHouse does first. Return None if there are none."""
    reply = client.get_data(b"/keeper/feature_flags")
    return None if reply.code == NO_NODE else reply.data


def make(client: Client, *paths: bytes) -> None:
    assert not any(client.multi(*map(client.world.ops.create, paths)).codes)
