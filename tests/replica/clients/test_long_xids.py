"""ClickHouse's handshakes: xids of 64 bits are accepted, and compression and trace contexts are declined."""

import struct
from typing import Any

import pytest

from tests.replica.client import Client, Reply, WatchEvent
from tests.replica.ensemble import Ensemble
from tests.replica.world import World
from tools.harness.turns import has_outstanding
from zkstore import limits
from zkstore.errors import AuthRequiredError, NodeExistsError, NoNodeError, ThrottledOpError, UnimplementedError
from zkstore.model.watches import EventType
from zkstore.protocol import jute, segment
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import XID_AUTH, XID_NOTIFICATION, XID_PING, AddWatchMode, Opcode
from zkstore.protocol.records import AuthPacket, SetDataRequest
from zkstore.protocol.responses import WatcherEvent

CLOSE_XID = 2**63 - 1
FIRST_XID = 5 * 2**32 + 2**31  # Neither half of it is a valid xid of 32 bits.
LOGIN = AuthPacket(0, "digest", b"bob:builder").encode()


def handshake(version: int, flags: bytes = b"") -> bytes:
    """Return a ConnectRequest as ClickHouse writes it. The length is 45, however many flags there are."""
    return struct.pack(">ii", 45, version) + flags + struct.pack(">qiqi16s?", 0, 30_000, 0, 16, b"", True)


def frame(xid: int, opcode: int, body: bytes = b"") -> bytes:
    return jute.buffer(struct.pack(">qi", xid, opcode) + body)


class LongXidClient(Client):
    """A client with ClickHouse's `use_xid_64`."""

    def __init__(self, world: Any) -> None:
        super().__init__(world, "127.0.0.1", 9000)
        self._xid = FIRST_XID

    def send_connect(self, **changes: Any) -> None:
        self.receive(handshake(11, b"\0"))

    def request(self, opcode: int, body: bytes, xid: int | None = None) -> int:
        if xid is None:
            xid = self._xid = self._xid + 1
        self.receive(frame(xid, opcode, body))
        return xid

    def take(self) -> list[Reply | WatchEvent]:
        taken: list[Reply | WatchEvent] = []
        for each in self.frames():
            xid, zxid, code = struct.unpack_from(">qqi", each)
            if xid == XID_NOTIFICATION:
                event = WatcherEvent.decode(Reader(each, 20))
                taken.append(WatchEvent(event.type, event.path, zxid))
            else:
                taken.append(Reply(xid, zxid, code, each[20:]))
        return taken


def codes(client: Client) -> list[tuple[int, int]]:
    return [(reply.xid, reply.code) for reply in client.replies()]


def test_the_handshake_is_echoed_and_requests_may_arrive_byte_by_byte(world: World) -> None:
    client = LongXidClient(world)
    for byte in handshake(11, b"\0"):
        assert not has_outstanding(world.replica)
        client.receive(bytes([byte]))
    world.run_disk()
    response = client.connect_response()
    assert (response.protocol_version, response.timeout_ms) == (11, 30_000)
    for byte in frame(XID_PING, Opcode.PING):
        client.receive(bytes([byte]))
    assert codes(client) == [(XID_PING, 0)]


def test_every_kind_of_reply_has_the_whole_xid(world: World) -> None:
    client = LongXidClient(world).connect()
    assert client.add_auth("digest", b"bob:builder") == 0
    large = bytes(100_000)
    expected = [
        (client.send.get_data(b"/a"), NoNodeError.code),
        (client.send.create(b"/a", large), 0),
        (client.send.get_data(b"/a"), 0),
        (client.send.create(b"/a"), NodeExistsError.code),
        (client.send.sync(), 0),
        (client.send.multi(world.ops.check(b"/a"), world.ops.create(b"/a/b")), 0),
        (client.send.get_children2(b"/a"), 0),
        (client.request(4711, b""), UnimplementedError.code),
    ]
    world.run_disk()
    replies = client.replies()
    assert [(reply.xid, reply.code) for reply in replies] == expected
    assert (replies[2].data, replies[6].children) == (large, [b"b"])
    assert client.connection.stats.last_xid == expected[-1][0]
    client.request(Opcode.CLOSE_SESSION, b"", CLOSE_XID)
    world.run_disk()
    assert codes(client) == [(CLOSE_XID, 0)]
    assert client.is_ended


def test_watchers_with_either_size_of_xid_get_the_same_event(world: World, client: Client) -> None:
    watchers = [world.client(), LongXidClient(world).connect(), world.client()]
    for watcher in watchers:
        watcher.exists(b"/a", watch=True)
    zxid = client.create(b"/a").zxid
    assert [watcher.take() for watcher in watchers] == [[WatchEvent(EventType.NODE_CREATED, b"/a", zxid)]] * 3


def test_a_watcher_in_a_crowd_gets_every_event_of_a_segment(world: World, client: Client) -> None:
    watchers = [LongXidClient(world).connect(), *(world.client() for _ in range(limits.CROWD_WATCHERS_MIN))]
    for watcher in watchers:
        watcher.add_watch(b"/", AddWatchMode.PERSISTENT_RECURSIVE)
    client.multi(world.ops.create(b"/a"), world.ops.create(b"/longer"))
    for watcher in watchers:
        assert watcher.events() == [(EventType.NODE_CREATED, b"/a"), (EventType.NODE_CREATED, b"/longer")]


def test_a_write_through_any_server_is_logged_with_the_lower_31_bits_of_its_xid() -> None:
    ensemble = Ensemble(1, 2, 3)
    for host in ensemble.nodes.values():
        client = LongXidClient(host).connect()
        assert client.create(b"/%d" % host.server_id).xid == FIRST_XID + 1
        assert client.delete(b"/missing").code == NoNodeError.code
        assert client.sync().code == 0
        client.request(Opcode.CLOSE_SESSION, b"", CLOSE_XID)
        ensemble.settle()
        assert codes(client) == [(CLOSE_XID, 0)]
    ensemble.check()
    cxids = [txn.cxid for each in ensemble.leader().disk.segments for txn in segment.txns(each) if txn.session_id]
    assert cxids == [0, 1, 2, 2**31 - 1] * 3


def test_throttled_requests_are_admitted_or_refused_with_their_xids() -> None:
    world = World(requests_max=1, request_wait_ms_max=100)
    client = LongXidClient(world).connect()
    first, late = client.send.create(b"/a"), client.send.create(b"/b")
    client.request(Opcode.PING, b"", XID_PING)
    assert codes(client) == [(XID_PING, 0)]
    world.replica.now_ms += 101
    last = client.send.create(b"/c")
    world.run_disk()
    assert codes(client) == [(first, 0), (late, ThrottledOpError.code), (last, 0)]


def test_a_sample_finds_the_path(world: World) -> None:
    data = frame(FIRST_XID, Opcode.SET_DATA, SetDataRequest(b"/app/a", b"", -1).encode())
    LongXidClient(world).connect().receive(data)
    written = world.replica.load.namespaces.written_bytes
    assert {name: each.sum for name, each in written.items()} == {"app": len(data) - 4}


def test_a_required_login_works() -> None:
    world = World(required_schemes=frozenset({"digest"}))
    anonymous, client = LongXidClient(world).connect(), LongXidClient(world).connect()
    xid = anonymous.send.exists(b"/")
    assert codes(anonymous) == [(xid, AuthRequiredError.code)]
    client.receive(frame(XID_AUTH, Opcode.AUTH, LOGIN) + frame(FIRST_XID, Opcode.WHO_AM_I))
    assert codes(client) == [(XID_AUTH, 0), (FIRST_XID, 0)]


def test_logins_alone_do_not_keep_a_session_alive(world: World) -> None:
    idle, active = LongXidClient(world).connect(), LongXidClient(world).connect()
    for _ in range(4):
        idle.receive(frame(XID_AUTH, Opcode.AUTH, LOGIN))
        active.receive(frame(XID_AUTH, Opcode.AUTH, LOGIN) + frame(XID_PING, Opcode.PING))
        world.pass_time(10_000)
        world.run_disk()
    assert list(world.tree.sessions) == [active.session_id]


@pytest.mark.parametrize("settings", [{}, {"requests_max": 1}, {"required_schemes": frozenset({"digest"})}], ids=str)
def test_a_frame_that_is_too_short_for_its_header_closes_the_connection(settings: dict[str, Any]) -> None:
    client = LongXidClient(World(**settings)).connect()
    client.receive(jute.buffer(bytes(11)) + frame(XID_PING, Opcode.PING))
    assert client.connection.end_reason == "a frame of 11 bytes is too short for a request"


@pytest.mark.parametrize(
    ("version", "flags", "setting"),
    [
        (10, b"", "use_compression"),
        (11, b"\1", "use_compression"),
        (12, b"\0\0", "pass_opentelemetry_tracing_context"),
        (12, b"\1\1", "pass_opentelemetry_tracing_context"),
    ],
)
def test_an_unsupported_option_is_declined_by_name_and_leaves_no_session(
    world: World, version: int, flags: bytes, setting: str
) -> None:
    client = world.raw_client()
    client.receive(handshake(version, flags))
    world.run_disk()
    assert client.connect_response().protocol_version == 0
    assert setting in (client.connection.end_reason or "")
    assert not world.tree.sessions
