"""Servers that require authentication before any other request."""

import pytest

from tests.replica.client import Client
from tests.replica.world import World
from zkstore.model.acl import Identity
from zkstore.protocol import jute
from zkstore.protocol.opcodes import XID_AUTH, XID_PING, Opcode
from zkstore.protocol.records import AuthPacket, PathWatchRequest
from zkstore.replica.clients.authentication import add_identities

DIGEST = frozenset({"digest"})
AUTH = AuthPacket(0, "digest", b"bob:builder").encode()


@pytest.fixture
def anonymous() -> Client:
    """Return an unauthenticated client with a session, on a server that requires a digest identity."""
    return World(required_schemes=DIGEST).client()


@pytest.mark.parametrize(
    ("xid", "opcode"),
    [(1, Opcode.GET_DATA), (1, Opcode.CREATE), (XID_PING, Opcode.PING), (1, Opcode.CLOSE_SESSION), (1, 4711)],
)
def test_an_unauthenticated_request_is_refused_and_closes_the_connection(
    anonymous: Client, xid: int, opcode: int
) -> None:
    anonymous.request(opcode, PathWatchRequest(b"/", False).encode(), xid)
    (reply,) = anonymous.replies()
    assert (reply.xid, reply.zxid, reply.code, reply.body) == (xid, 0, -124, b"")
    assert anonymous.is_ended
    assert anonymous.session_id in anonymous.world.tree.sessions


def test_an_authenticated_client_is_served(anonymous: Client) -> None:
    assert anonymous.add_auth("digest", b"bob:builder") == 0
    assert anonymous.create(b"/a", b"x").code == 0
    assert anonymous.get_data(b"/a").data == b"x"


def test_requests_right_after_the_login_are_served(anonymous: Client) -> None:
    frames = [
        jute.int32(XID_AUTH) + jute.int32(Opcode.AUTH) + AUTH,
        jute.int32(1) + jute.int32(Opcode.GET_DATA) + PathWatchRequest(b"/", False).encode(),
    ]
    data = b"".join(map(jute.buffer, frames))
    for byte in data:
        anonymous.receive(bytes([byte]))
    assert [(reply.xid, reply.code) for reply in anonymous.replies()] == [(XID_AUTH, 0), (1, 0)]


def test_a_failed_login_is_an_ordinary_failure(anonymous: Client) -> None:
    assert anonymous.add_auth("kerberos", b"x") == -115
    assert anonymous.is_ended


def test_another_identity_is_not_enough(anonymous: Client) -> None:
    assert anonymous.add_auth("ip", b"") == 0
    assert anonymous.get_data(b"/").code == -124


def test_a_client_authenticated_by_its_connection_is_served_at_once() -> None:
    assert World(required_schemes=frozenset({"ip", "sasl"})).client().get_data(b"/").code == 0
    anonymous = World(required_schemes=frozenset({"x509"})).raw_client()
    add_identities(anonymous.world.replica, anonymous.connection, [Identity("x509", "CN=bob")])
    assert anonymous.connect().get_data(b"/").code == 0


def test_an_invalid_frame_ends_the_connection(anonymous: Client) -> None:
    anonymous.receive(jute.int32(3))
    assert anonymous.is_ended
    assert anonymous.output() == b""


def test_a_reconnect_has_to_authenticate_again(anonymous: Client) -> None:
    assert anonymous.add_auth("digest", b"bob:builder") == 0
    anonymous.disconnect()
    again = anonymous.reconnect()
    assert again.get_data(b"/").code == -124
