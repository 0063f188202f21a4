"""Normalises a server's replies, so that those of two servers can be compared.

Zxids become offsets from the start of the run, session ids become labels, and times are reduced to whether they are
set. Unordered lists of names are sorted. Everything else is kept exactly, and frames that do not decode stay bytes.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from zkstore.errors import ZkStoreError
from zkstore.model.stat import Stat
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import MultiResponse, Result
from zkstore.protocol.opcodes import XID_NOTIFICATION, Opcode
from zkstore.protocol.records import ConnectResponse, ReplyHeader, SaslPacket
from zkstore.protocol.responses import (
    AclResponse,
    Children2Response,
    ChildrenResponse,
    CreatedResponse,
    DataResponse,
    NumberResponse,
    PathResponse,
    StatResponse,
    WatcherEvent,
    WhoAmIResponse,
)

RESPONSES: dict[int, Any] = {
    Opcode.CREATE: PathResponse,
    Opcode.EXISTS: StatResponse,
    Opcode.GET_DATA: DataResponse,
    Opcode.SET_DATA: StatResponse,
    Opcode.GET_ACL: AclResponse,
    Opcode.SET_ACL: StatResponse,
    Opcode.GET_CHILDREN: ChildrenResponse,
    Opcode.SYNC: PathResponse,
    Opcode.GET_CHILDREN2: Children2Response,
    Opcode.MULTI: MultiResponse,
    Opcode.CREATE2: CreatedResponse,
    Opcode.RECONFIG: DataResponse,
    Opcode.CREATE_CONTAINER: CreatedResponse,
    Opcode.CREATE_TTL: CreatedResponse,
    Opcode.MULTI_READ: MultiResponse,
    Opcode.SASL: SaslPacket,
    Opcode.GET_EPHEMERALS: ChildrenResponse,
    Opcode.GET_ALL_CHILDREN_NUMBER: NumberResponse,
    Opcode.ADD_WATCH: NumberResponse,
    Opcode.WHO_AM_I: WhoAmIResponse,
}
"""The response record of each opcode. Other opcodes have no body."""

_UNORDERED = (ChildrenResponse, Children2Response, WhoAmIResponse)


class Connected(NamedTuple):
    """The reply to a connect request."""

    timeout_ms: int
    session: str
    password_bytes: int | None
    read_only: bool | None


class SeenReply(NamedTuple):
    """A reply. `zxid` is an offset such as `+3`, unless it is 0 or -1. `opcode` is that of the request."""

    opcode: int
    xid: int
    zxid: str
    code: int
    body: Any


class SeenEvent(NamedTuple):
    """A watch event."""

    type: int
    state: int
    path: bytes | None
    zxid: str


class Fence(NamedTuple):
    """The reply to a fence, with the server's zxid at that point."""

    zxid: str


class Bytes(NamedTuple):
    """A frame, or a part of one, that does not decode."""

    hex: str


class ConnectionEnd(NamedTuple):
    """The server closed the connection, or timed out."""

    how: str


CLOSED = ConnectionEnd("closed")
SILENT = ConnectionEnd("silent")
NOT_OPEN = ConnectionEnd("not open")

type Seen = Connected | SeenReply | SeenEvent | Fence | Bytes | ConnectionEnd

FENCE_XID = 0x7FFF0001
"""The xid of fences. The xids of scripts count from 1."""


class Normaliser(NamedTuple):
    """Normalises one server's zxids and session ids."""

    base_zxid: int
    session_name: Callable[[int], str]

    def zxid(self, zxid: int) -> str:
        """Return a zxid as an offset. 0 and -1 are special values and stay. Zxids from before the run are all equal."""
        if zxid in (0, -1):
            return str(zxid)
        return f"{zxid - self.base_zxid:+d}" if zxid >= self.base_zxid else "before"


def decode_connect_reply(payload: bytes, normaliser: Normaliser) -> Seen:
    """Decode and normalise the reply to a connect request."""
    reader = Reader(payload)
    try:
        response = ConnectResponse.decode(reader)
    except ZkStoreError:
        return Bytes(payload.hex())
    if reader.remaining:
        return Bytes(payload.hex())
    session = normaliser.session_name(response.session_id)
    password_bytes = None if response.password is None else len(response.password)
    return Connected(response.timeout_ms, session, password_bytes, response.read_only)


def decode_reply(payload: bytes, opcodes: dict[int, int], normaliser: Normaliser) -> Seen:
    """Decode and normalise a reply or a watch event. `opcodes` maps xids to the requests' opcodes."""
    reader = Reader(payload)
    try:
        header = ReplyHeader.decode(reader)
        if header.xid == XID_NOTIFICATION:
            event = WatcherEvent.decode(reader)
            seen: Seen = SeenEvent(event.type, event.state, event.path, normaliser.zxid(header.zxid))
        elif header.xid == FENCE_XID:
            return Fence(normaliser.zxid(header.zxid))
        else:
            opcode = opcodes[header.xid]
            response = RESPONSES.get(opcode)
            body = None
            if response is not None and (header.code == 0 or reader.remaining):
                body = _masked(response.decode(reader), normaliser)
            seen = SeenReply(opcode, header.xid, normaliser.zxid(header.zxid), header.code, body)
    except ZkStoreError, KeyError:
        return Bytes(payload.hex())
    return Bytes(payload.hex()) if reader.remaining else seen


def _masked(value: Any, normaliser: Normaliser) -> Any:
    if isinstance(value, Stat):
        return _masked_stat(value, normaliser)
    if isinstance(value, tuple):
        items = [_masked(item, normaliser) for item in value]
        if isinstance(value, _UNORDERED):
            items[0] = tuple(sorted(items[0]))
        return type(value)(*items) if hasattr(value, "_fields") else tuple(items)
    return value


def _masked_stat(stat: Stat, normaliser: Normaliser) -> tuple[str, ...]:
    values: dict[str, Any] = stat._asdict()
    for name in ("czxid", "mzxid", "pzxid"):
        values[name] = normaliser.zxid(values[name])
    values["mtime_ms"] = "later" if stat.mtime_ms >= stat.ctime_ms else "earlier than its creation"
    values["ctime_ms"] = "set" if stat.ctime_ms else 0
    values["ephemeral_owner"] = normaliser.session_name(stat.ephemeral_owner)
    return tuple(f"{name.removesuffix('_ms')}={value}" for name, value in values.items())


def results_of(reply: SeenReply) -> tuple[Result, ...]:
    """Return a multi's results, which are empty if it failed as a whole."""
    return reply.body.results if isinstance(reply.body, MultiResponse) else ()


def describe(seen: Seen) -> str:
    """Describe an observation in one line."""
    if isinstance(seen, SeenReply):
        head = f"reply to xid {seen.xid}, zxid {seen.zxid}, code {seen.code}"
        return head if seen.body is None else f"{head}: {_plain(seen.body)}"
    if isinstance(seen, SeenEvent):
        return f"event {seen.type} of {_plain(seen.path)}, state {seen.state}, zxid {seen.zxid}"
    if isinstance(seen, Connected):
        return "connected: " + " ".join(f"{name}={value}" for name, value in seen._asdict().items())
    if isinstance(seen, Fence):
        return f"then zxid {seen.zxid}"
    if isinstance(seen, Bytes):
        return f"bytes {seen.hex}"
    return seen.how


def _plain(value: Any) -> str:
    if isinstance(value, bytes):
        return repr(value)[1:]
    if isinstance(value, tuple):
        return "(" + ", ".join(map(_plain, value)) + ")"
    return str(value)
