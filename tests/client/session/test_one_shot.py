"""A session on a blocking socket. The socket is scripted, and its clock advances only while the session waits."""

import socket
from collections.abc import Iterator
from typing import Any, cast

import pytest

from zkstore.client.connect_string import Address
from zkstore.client.session import one_shot
from zkstore.client.session.frames import PING, PlannedRequest
from zkstore.client.session.one_shot import OneShotSession, SocketConnection, finish
from zkstore.errors import AuthFailedError, ConnectionLossError
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import XID_AUTH, XID_NOTIFICATION, XID_PING, Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse, ReplyHeader, RequestHeader

SILENCE = b"silence"


class ScriptedSocket:
    """Returns the scripted pieces one at a time. SILENCE lasts until the caller's timeout."""

    def __init__(self, *given: bytes | BaseException) -> None:
        self.sent: list[bytes] = []
        self.now_s = 0.0
        self.is_closed = False
        self._given = iter(given)
        self._patience_s = 0.0

    def settimeout(self, patience_s: float) -> None:
        self._patience_s = patience_s

    def sendall(self, data: bytes) -> None:
        self.sent.append(data)

    def recv(self, _: int) -> bytes:
        given = next(self._given, SILENCE)
        if isinstance(given, BaseException):
            raise given
        if given is SILENCE:
            self.now_s += self._patience_s
            raise TimeoutError
        return given

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        self.is_closed = True


def reply_frame(xid: int, body: bytes = b"", *, code: int = 0) -> bytes:
    return jute.buffer(ReplyHeader(xid, 1, code).encode() + body)


@pytest.fixture
def session(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a factory of sessions on a scripted socket, with a timeout of 30 s."""

    def make(*given: bytes | BaseException) -> tuple[OneShotSession, ScriptedSocket]:
        stream = ScriptedSocket(*given)
        monkeypatch.setattr(one_shot, "monotonic", lambda: stream.now_s)
        connection = SocketConnection(cast(socket.socket, stream))
        return OneShotSession(connection, Address("one", 1), 30_000, []), stream

    return make


def test_a_reply_may_come_in_pieces_and_after_other_frames(session: Any) -> None:
    whole = reply_frame(XID_NOTIFICATION) + reply_frame(XID_PING) + reply_frame(1, b"body")
    asking, stream = session(whole[:30], whole[30:61], whole[61:])
    codes: list[int] = []
    reply = finish(asking.request(Opcode.GET_DATA, b"what", codes.append))
    assert (reply.code, reply.body.fixed(4), codes) == (0, b"body", [0])
    assert stream.sent == [jute.buffer(RequestHeader(1, Opcode.GET_DATA).encode() + b"what")]


def test_many_requests_are_pipelined(session: Any) -> None:
    asking, stream = session(reply_frame(1, b"a"), reply_frame(2, code=-101) + reply_frame(3, b"c"))
    replies = finish(asking.request_all([PlannedRequest(Opcode.GET_CHILDREN, body) for body in (b"1", b"2", b"3")]))
    assert [(reply.code, reply.body.fixed(reply.body.remaining)) for reply in replies] == [
        (0, b"a"),
        (-101, b""),
        (0, b"c"),
    ]
    assert len(stream.sent) == 1


def test_a_slow_server_is_pinged(session: Any) -> None:
    asking, stream = session(SILENCE, reply_frame(XID_PING), SILENCE, reply_frame(1))
    assert finish(asking.request(Opcode.SYNC)).code == 0
    assert stream.sent[1:] == [PING, PING]
    assert stream.now_s == 20


def test_a_silent_server_is_given_up_after_two_thirds_of_the_timeout(session: Any) -> None:
    asking, stream = session()
    with pytest.raises(ConnectionLossError, match=r"connection to one:1: the server was silent for 20\.0 s"):
        finish(asking.request(Opcode.SYNC))
    assert stream.now_s == 20


@pytest.mark.parametrize(
    ("given", "why"),
    [
        (b"", "the server closed the connection"),
        (ConnectionResetError(104, "Connection reset by peer"), "the connection broke: .*Connection reset by peer"),
        (b"HTTP/1.1 400 Bad Request", ".* is it a ZooKeeper client port"),
        (reply_frame(2), "a reply to request 2, which is not the next one"),
    ],
)
def test_a_lost_connection_ends_the_session(session: Any, given: bytes | BaseException, why: str) -> None:
    asking, stream = session(given)
    for _ in range(2):
        with pytest.raises(ConnectionLossError, match=f"lost the connection to one:1: {why}"):
            finish(asking.request(Opcode.SYNC))
    finish(asking.close())
    assert (len(stream.sent), stream.is_closed) == (1, True)


def test_identities_are_sent_first_and_a_rejection_ends_the_session(session: Any) -> None:
    accepted, _ = session(reply_frame(XID_AUTH) + reply_frame(1))
    finish(accepted.send_identities([("digest", b"ann:secret")]))
    assert finish(accepted.request(Opcode.SYNC)).code == 0
    refused, stream = session(reply_frame(XID_AUTH, code=AuthFailedError.code))
    finish(refused.send_identities([("digest", b"ann:secret")]))
    with pytest.raises(AuthFailedError):
        finish(refused.request(Opcode.SYNC))
    first = RequestHeader.decode(Reader(stream.sent[0][4:]))
    assert first == (XID_AUTH, Opcode.AUTH)


def test_the_session_is_closed_cleanly_after_an_interruption(session: Any) -> None:
    asking, stream = session(KeyboardInterrupt(), reply_frame(1), reply_frame(2))
    with pytest.raises(KeyboardInterrupt):
        finish(asking.request(Opcode.SYNC))
    finish(asking.close())
    assert RequestHeader.decode(Reader(stream.sent[1][4:])) == (2, Opcode.CLOSE_SESSION)
    assert (stream.now_s, stream.is_closed) == (0, True)


def test_closing_waits_for_a_silent_server_only_briefly(session: Any) -> None:
    asking, stream = session()
    finish(asking.close())
    assert (stream.now_s, stream.is_closed) == (one_shot.CLOSE_S_MAX, True)


def test_what_would_wait_for_an_event_loop_is_a_mistake() -> None:
    class Waiting:
        def __await__(self) -> Iterator[None]:
            yield

    async def wait() -> None:
        await Waiting()

    with pytest.raises(AssertionError):
        finish(wait())


def test_too_long_a_request_is_named_where_the_server_hangs_up(session: Any) -> None:
    asking, _ = session(b"")
    with pytest.raises(ConnectionLossError, match="2,000,008 bytes at once, and takes 1,048,575 unless"):
        finish(asking.request(Opcode.SET_DATA, bytes(2_000_000)))


@pytest.mark.parametrize("cut_off", [("one",), ("one", "two")])
def test_a_read_only_server_is_used_if_no_other_serves(
    cut_off: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    class Stream(ScriptedSocket):
        def __init__(self, address: Address) -> None:
            super().__init__()
            self.is_cut_off = address.host in cut_off

        def recv(self, _: int) -> bytes:
            asked = ConnectRequest.decode(Reader(self.sent[0][4:]))
            if self.is_cut_off and not asked.read_only:
                return b""  # hung up
            return jute.buffer(ConnectResponse(0, 1000, 7, bytes(16), self.is_cut_off).encode())

        def close(self) -> None:
            pass

    served: list[str] = []

    def dial(address: Address, _: float) -> Stream:
        served.append(address.host)
        return Stream(address)

    monkeypatch.setattr(one_shot, "_dial", dial)
    monkeypatch.setattr(one_shot, "_look_up", lambda addresses, _: [(each, each) for each in addresses])
    addresses = [Address("one", 1), Address("two", 1)]
    for _ in range(10):
        assert one_shot.open_session(addresses, timeout_ms=1000, identities=(), read_only=True) is not None
        assert served[-1] == "two" or cut_off == ("one", "two")
