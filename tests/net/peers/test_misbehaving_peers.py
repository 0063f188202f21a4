"""Unknown peers, impostors and members that violate the protocol are each disconnected with one log line."""

import os
import random
import socket
import struct

import pytest
from trio.testing import MockClock

from tests.net.peers.ensemble import Ensemble, RawPeer, Server, commit, ensemble_of, join, vote, warnings_in
from zkstore import limits
from zkstore.net.peers.connection import PeerConnection
from zkstore.net.peers.frames import GOSSIP, LINK, Hello, decode_hello_reply, encode_hello, frames_of, urgent_frame
from zkstore.net.peers.links import PendingConnections
from zkstore.protocol import message_codec
from zkstore.protocol.messages import PONG, PROPOSE, VERSION, Pong, Propose

pytestmark = [pytest.mark.trio, pytest.mark.thorough]


def _hello(sender: int = 2, receiver: int = 1, version: int = VERSION, ensemble_id: bytes = b"") -> bytes:
    return b"".join(frames_of(encode_hello(Hello(version, LINK, sender, receiver, ensemble_id))))


@pytest.mark.parametrize(
    ("said", "complaint"),
    [
        pytest.param(b"GET / HTTP/1.1\r\n\r\n", "the other side is not a server of an ensemble", id="http"),
        pytest.param(b"\x16\x03\x01\x02\x00\x01", "the other side speaks TLS", id="tls"),
        pytest.param(struct.pack(">I", 0), "a frame of 0 bytes", id="nothing"),
        pytest.param(struct.pack(">I", 2_100) + bytes(2_100), "a message of more than 2048 bytes", id="long"),
        pytest.param(struct.pack(">I", 70_000), "a frame of 70000 bytes", id="longer"),
        pytest.param(b"".join(frames_of(b"\xc1")), "does not identify itself", id="garbage"),
        pytest.param(b"".join(frames_of(message_codec.encode(vote(2)))), "does not identify itself", id="vote"),
        pytest.param(_hello(sender=9), "server 9 is not a member", id="unknown id"),
        pytest.param(_hello(sender=1), "it says that it is server 1, and so is this one", id="own id"),
        pytest.param(_hello(sender=-3), "-3 is not a valid server id", id="no id"),
        pytest.param(_hello(receiver=3), "the caller wants server 3, but this is server 1", id="wrong server"),
        pytest.param(_hello(version=99), "it speaks version 99 of the servers' protocol", id="version"),
        pytest.param(_hello(ensemble_id=bytes(16)), "server 2 belongs to ensemble 0000", id="another ensemble"),
        pytest.param(_hello(ensemble_id=bytes(3)), "an ensemble's id of 3 bytes", id="half an ensemble"),
    ],
)
async def test_an_unknown_peer_is_disconnected_with_one_line(
    three: Ensemble, caplog: pytest.LogCaptureFixture, said: bytes, complaint: str
) -> None:
    three[1].port.admission.ensemble_id = b"e" * 16
    stranger = await RawPeer(three, 1).say(said)
    assert stranger.is_hung_up_on()
    [line] = warnings_in(caplog)
    assert line.startswith("a connection from 127.0.0.1:")
    assert complaint in line
    stranger.close()
    three.tell(2, 1, vote(2))
    await three.settle()
    assert three[1].votes == [vote(2)], "everything else goes on"
    assert three[1].links == []


async def test_a_refused_peer_is_told_why(three: Ensemble) -> None:
    stranger = await RawPeer(three, 1).say(_hello(sender=9))
    [reply] = stranger.hear()
    assert decode_hello_reply(reply).refusal == "server 9 is not a member of this ensemble"
    stranger.close()


async def test_a_guest_is_admitted_where_that_is_configured(three: Ensemble) -> None:
    three[1].port.admission.admits = lambda server_id: server_id == 9
    guest = await RawPeer(three, 1).hello(9, 1)
    assert three[1].links == [("accepted", 1, 9)]
    guest.close()


async def test_a_port_check_causes_no_warning(three: Ensemble, caplog: pytest.LogCaptureFixture) -> None:
    RawPeer(three, 1).close()
    await three.settle()
    assert warnings_in(caplog) == []


@pytest.mark.parametrize("said", [b"", _hello()[:5], b"\0\0"])
async def test_a_peer_that_sends_no_hello_is_disconnected(
    three: Ensemble, mock_clock: MockClock, caplog: pytest.LogCaptureFixture, said: bytes
) -> None:
    stranger = await RawPeer(three, 1).say(said)
    mock_clock.jump(limits.PEER_HANDSHAKE_TIMEOUT_MS / 1000 - 0.1)
    await three.settle()
    assert not stranger.is_hung_up_on(0)
    mock_clock.jump(0.3)
    await three.settle()
    assert stranger.is_hung_up_on()
    assert [line.partition("refused: ")[2] for line in warnings_in(caplog)] == ["no handshake within 5000 ms"]
    stranger.close()


async def test_a_silent_link_is_closed(
    three: Ensemble, mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    silent = await RawPeer(three, 1).hello(2, 1)
    mock_clock.jump(limits.PEER_HANDSHAKE_TIMEOUT_MS / 1000 + 0.2)
    await three.settle()
    assert three[1].links == [("accepted", 1, 2), ("broke", 1, 2)]
    assert warnings_in(caplog)[0].endswith("no first message within 5000 ms")
    silent.close()


@pytest.mark.parametrize(
    ("purpose", "said", "complaint"),
    [
        (LINK, frames_of(b"\x93\x01\x02\x03"), "Vote"),
        (LINK, frames_of(b"\xc1\xc1"), "not a valid message"),
        (LINK, frames_of(message_codec.encode(vote(2))), "a vote on a link"),
        (LINK, frames_of(message_codec.encode(join(3))), "a Join in the name of server 3"),
        (LINK, frames_of(bytes(1_000_001)), "a message of more than 1000000 bytes"),
        (LINK, [struct.pack(">I", 1 << 24 | 1) + b"x", frames_of(b"y")[0]], "a message begins within another one"),
        (LINK, [struct.pack(">I", 9 << 24 | 1) + b"x"], "a frame begins with the byte 0x09"),
        (GOSSIP, frames_of(message_codec.encode(vote(3))), "a vote in the name of server 3"),
        (GOSSIP, frames_of(message_codec.encode(commit(1))), "a Commit on a gossip connection"),
        (GOSSIP, frames_of(bytes(9_001)), "a message of more than 9000 bytes"),
        (GOSSIP, frames_of(message_codec.encode(vote(2))) * 1_001, "it has sent more than 1000 votes in a second"),
    ],
)
async def test_a_peer_that_breaks_the_protocol_is_disconnected_with_one_line(
    three: Ensemble,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    purpose: str,
    said: list[bytes],
    complaint: str,
) -> None:
    monkeypatch.setattr(limits, "PEER_MESSAGE_BYTES_MAX", 1_000_000)  # the real bound takes seconds to send
    monkeypatch.setattr(limits, "PEER_LEASE_BYTES_MAX", 9_000)
    await three.kill(2)  # It could dial again, and its new connection would replace the one under test.
    caplog.clear()
    peer = await RawPeer(three, 1).hello(2, 1, purpose)
    rest = b"".join(said)
    while rest and not peer.is_hung_up_on(0):
        await peer.say(rest[:100_000])
        rest = rest[100_000:]
    assert peer.is_hung_up_on()
    [line] = [line for line in warnings_in(caplog) if "server 2 at 127.0.0.1" in line]
    assert complaint in line
    peer.close()
    three.tell(3, 1, vote(3))
    await three.settle()
    assert three[1].votes[-1] == vote(3)


async def test_a_priority_message_may_come_between_the_parts_of_another_message(three: Ensemble) -> None:
    peer = await (await RawPeer(three, 1).hello(2, 1)).speak(join(2))
    large = Propose(PROPOSE, os.urandom(200_000), 0, ())
    first, *others = frames_of(message_codec.encode(large))
    await peer.say(first + urgent_frame(message_codec.encode(Pong(PONG, 1, 0, ()))) + b"".join(others))
    assert three[1].messages == [join(2), Pong(PONG, 1, 0, ()), large]
    peer.close()


async def test_a_flood_of_unknown_peers_keeps_no_member_out(three: Ensemble, caplog: pytest.LogCaptureFixture) -> None:
    crowd = [RawPeer(three, 1) for _ in range(limits.PEER_PENDING_HANDSHAKES_MAX + 5)]
    await three.settle()
    assert all(stranger.is_hung_up_on() for stranger in crowd[:5])
    assert not any(stranger.is_hung_up_on(0) for stranger in crowd[5:])
    assert await three.link(2, 1)
    assert len(warnings_in(caplog)) == 1, "the same complaint is not repeated for each"
    for stranger in crowd:
        stranger.close()


async def test_another_server_at_a_members_address_is_named(
    mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    async with ensemble_of(Server(1), Server(2), settles=False) as ensemble:
        ensemble[1].port.set_members({2: [ensemble[2].address], 3: [ensemble[2].address]})
        ensemble[1].port.dial(-1, 3)
        await ensemble.settle()
        assert ensemble[1].links == [("broke", -1, 0)]
        [line] = [line for line in warnings_in(caplog) if "to server 3 at" in line]
        assert line.endswith("server 2 answers there; correct the line server.3, or its myid")


async def test_servers_of_two_ensembles_do_not_mix(mock_clock: MockClock, caplog: pytest.LogCaptureFixture) -> None:
    one, other = Server(1), Server(2)
    one.port.admission.ensemble_id, other.port.admission.ensemble_id = b"a" * 16, b"b" * 16
    async with ensemble_of(one, other) as ensemble:
        ensemble.tell(1, 2, vote(1))
        ensemble[2].port.dial(-1, 1)
        await ensemble.settle()
        assert ensemble[2].votes == []
        assert ensemble[2].links == [("broke", -1, 0)]
        assert any("server 1 belongs to ensemble 6161" in line for line in warnings_in(caplog))


@pytest.mark.parametrize("purpose", [GOSSIP, LINK])
async def test_no_bytes_of_a_member_raise_anything(three: Ensemble, purpose: str) -> None:
    """ZOOKEEPER-3769: one malformed message must not end the receiver of all."""
    chance = random.Random(3769)
    good = b"".join(frames_of(message_codec.encode(vote(2) if purpose == GOSSIP else commit(1))))
    for _ in range(40):
        peer = await RawPeer(three, 1).hello(2, 1, purpose)
        damaged = bytearray(good * 3)
        for _ in range(chance.randint(1, 4)):
            damaged[chance.randrange(len(damaged))] = chance.randrange(256)
        await peer.say(bytes(damaged[: chance.randint(1, len(damaged))]) + chance.randbytes(chance.randint(0, 9)))
        peer.close()
    three.tell(3, 1, vote(3))
    await three.settle()
    assert three[1].votes[-1] == vote(3)


async def test_the_oldest_connection_of_the_busiest_address_is_evicted() -> None:
    strangers = PendingConnections()
    with socket.socket() as any_socket:

        def stranger(host: str) -> PeerConnection:
            return PeerConnection(any_socket, (host, 1), is_dialled=False, tls=None)

        lone = stranger("10.0.0.1")
        assert strangers.add(lone) is None
        crowd = [stranger("10.0.0.2") for _ in range(limits.PEER_PENDING_HANDSHAKES_MAX)]
        assert [strangers.add(each) for each in crowd] == [None] * (len(crowd) - 1) + [crowd[0]]
        strangers.remove(crowd[0])
        strangers.remove(crowd[1])
        assert strangers.add(stranger("10.0.0.3")) is None
