import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.apache import packets
from zkstore.apache.packets import Packet, PacketStream
from zkstore.errors import PeerMessageError

BYTES_MAX = 1 << 10
SESSION = 0x6500000000000001


def taken(stream: PacketStream) -> list[Packet]:
    return list(iter(stream.take, None))


@pytest.mark.parametrize(
    ("packet", "encoded"),
    [
        (
            Packet(packets.OBSERVER_INFO, 0, packets.learner_info(101)),
            "00000010 0000000000000000 00000014 0000000000000065 00010000 0000000000000000 ffffffff",
        ),
        (Packet(packets.ACK, 5 << 32), "00000003 0000000500000000 ffffffff ffffffff"),
        (Packet(packets.PING, 7, packets.touched_sessions([])), "00000005 0000000000000007 00000000 ffffffff"),
        (
            Packet(packets.PING, 7, packets.touched_sessions([(SESSION, 30_000)])),
            "00000005 0000000000000007 0000000c 6500000000000001 00007530 ffffffff",
        ),
        (
            Packet(packets.REQUEST, -1, packets.request(SESSION, 3, 9, b"\0\0\0\1/"), ()),
            "00000001 ffffffffffffffff 00000015 6500000000000001 00000003 00000009 00000001 2f 00000000",
        ),
        (
            Packet(packets.REQUEST, -1, b"", (("ip", "::1"), ("digest", "ü:h"))),
            "00000001 ffffffffffffffff 00000000 00000002"
            "00000002 6970 00000003 3a3a31 00000006 646967657374 00000004 c3bc3a68",
        ),
        (
            Packet(packets.REVALIDATE, -1, packets.revalidation(SESSION, 30_000)),
            "00000006 ffffffffffffffff 0000000c 6500000000000001 00007530 ffffffff",
        ),
    ],
)
def test_packets_are_what_a_learner_of_apache_sends(packet: Packet, encoded: str) -> None:
    assert packet.encode() == bytes.fromhex(encoded)
    stream = PacketStream(BYTES_MAX)
    stream.feed(packet.encode())
    assert taken(stream) == [packet]


PACKETS = st.builds(
    Packet,
    st.integers(1, 19),
    st.integers(-1, 1 << 60),
    st.none() | st.binary(max_size=40),
    st.none() | st.lists(st.tuples(st.text(max_size=5), st.text(max_size=5)), max_size=3).map(tuple),
)


@given(st.lists(PACKETS, max_size=8), st.lists(st.integers(1, 60), min_size=1), st.binary(max_size=10))
def test_packets_arrive_however_their_bytes_are_cut(sent: list[Packet], sizes: list[int], rest: bytes) -> None:
    content = b"".join(packet.encode() for packet in sent)
    stream, received, at = PacketStream(BYTES_MAX), [], 0
    while at < len(content):
        size = sizes[at % len(sizes)]
        stream.feed(content[at : at + size])
        at += size
        received += taken(stream)
    assert received == sent
    stream.feed(rest)
    assert (stream.rest(), stream.rest()) == (rest, b"")


def test_what_follows_a_snap_is_given_as_it_came() -> None:
    snap, inform = Packet(packets.SNAP, 5), Packet(packets.INFORM, 6, b"txn")
    stream = PacketStream(BYTES_MAX)
    stream.feed(snap.encode() + b"the ")
    stream.feed(b"tree")
    assert stream.take() == snap
    assert stream.rest() == b"the tree"
    stream.feed(inform.encode())
    assert stream.take() == inform


HEAD = "00000008 0000000000000001"


@pytest.mark.parametrize(
    ("begun", "message"),
    [
        (f"{HEAD} 00000401", "kind 8 cannot have 1,025 bytes of data; 1,024 are allowed"),
        (f"{HEAD} fffffffe", "kind 8 cannot have -2 bytes of data"),
        (f"{HEAD} ffffffff fffffffe", "cannot name -2 identities"),
        (f"{HEAD} ffffffff 00001000", "cannot name 4,096 identities"),
        (f"{HEAD} ffffffff 00000001 ffffffff", "an identity cannot have -1 bytes"),
        (f"{HEAD} ffffffff 00000001 00000400", "an identity cannot have 1,024 bytes"),
    ],
)
def test_an_invalid_length_is_refused_before_the_body_arrives(begun: str, message: str) -> None:
    stream = PacketStream(BYTES_MAX)
    stream.feed(bytes.fromhex(begun))
    with pytest.raises(PeerMessageError, match=message):
        stream.take()


def test_the_leader_says_whether_a_session_lives() -> None:
    assert packets.validity(bytes.fromhex("6500000000000001 01")) == (SESSION, True)
    assert packets.validity(bytes(9)) == (0, False)
    for wrong in (None, b"", bytes(12)):
        with pytest.raises(PeerMessageError, match="validity has 9 bytes"):
            packets.validity(wrong)
