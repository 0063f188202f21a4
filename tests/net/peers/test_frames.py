"""Frames and handshake messages: however the bytes are split, they yield the same messages or an error."""

import contextlib

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore import limits
from zkstore.errors import ProtocolError
from zkstore.net.peers.frames import (
    GOSSIP,
    LINK,
    FrameReader,
    Hello,
    HelloReply,
    decode_hello,
    decode_hello_reply,
    encode_hello,
    encode_hello_reply,
    frames_of,
    urgent_frame,
)
from zkstore.protocol.messages import VERSION
from zkstore.protocol.versions import SUPPORTED

_PART = limits.PEER_PART_BYTES_MAX
_BODIES = st.lists(st.integers(1, 3 * _PART).map(bytes) | st.binary(min_size=1, max_size=50), max_size=8)
_IDS = st.integers(0, 0xFFFFFFFF)
_ENSEMBLES = st.sampled_from([b"", bytes(range(16))])


@given(_BODIES, st.lists(st.integers(1, 5 * _PART), max_size=12))
def test_messages_come_out_as_they_went_in_however_the_stream_is_cut(bodies: list[bytes], cuts: list[int]) -> None:
    stream = b"".join(frame for body in bodies for frame in frames_of(body))
    reader = FrameReader(3 * _PART)
    found: list[bytes] = []
    for size in [*cuts, len(stream)]:
        found += reader.read(stream[:size])
        stream = stream[size:]
    assert found == bodies
    assert reader.held_bytes == 0


def test_messages_come_out_of_single_bytes() -> None:
    stream = b"".join([*frames_of(b"one"), urgent_frame(b"two"), *frames_of(b"three")])
    reader = FrameReader(100)
    found = [body for at in range(len(stream)) for body in reader.read(stream[at : at + 1])]
    assert found == [b"one", b"two", b"three"]


def test_a_priority_message_comes_out_before_the_message_that_it_interrupts() -> None:
    first, *others = frames_of(bytes(_PART + 1))
    stream = b"".join([first, urgent_frame(b"urgent"), *others])
    assert list(FrameReader(2 * _PART).read(stream)) == [b"urgent", bytes(_PART + 1)]


def test_no_frame_is_longer_than_a_part() -> None:
    frames = frames_of(bytes(5 * _PART))
    assert [len(frame) for frame in frames] == [_PART + 4] * 5


def test_a_message_that_is_too_long_is_refused_before_it_is_all_there() -> None:
    reader = FrameReader(3 * _PART)
    frames = frames_of(bytes(4 * _PART))
    for frame in frames[:3]:
        assert list(reader.read(frame)) == []
    with pytest.raises(ProtocolError, match=f"a message of more than {3 * _PART} bytes"):
        list(reader.read(frames[3][:4]))


@pytest.mark.parametrize(
    ("before", "body", "complaint"),
    [
        (b"", bytes(2 * _PART), "a frame of"),
        (b"", b"", "a frame of"),
        (frames_of(bytes(_PART + 1))[0], b"short", "within another one"),
    ],
    ids=["long", "empty", "amid parts"],
)
def test_a_frame_that_arrives_alone_is_checked_as_any_other(before: bytes, body: bytes, complaint: str) -> None:
    reader = FrameReader(3 * _PART)
    assert list(reader.read(before)) == []
    with pytest.raises(ProtocolError, match=complaint):
        list(reader.read(len(body).to_bytes(4) + body))


def test_a_short_message_that_arrives_alone_is_held_to_the_limit() -> None:
    assert list(FrameReader(3).read(frames_of(b"one")[0])) == [b"one"]
    with pytest.raises(ProtocolError, match="more than 3 bytes"):
        list(FrameReader(3).read(frames_of(b"four")[0]))


def test_the_rest_of_a_frame_is_not_taken_for_a_frame() -> None:
    [inner] = frames_of(b"inner")
    reader, [outer] = FrameReader(100), frames_of(inner)
    assert [*reader.read(outer[:4]), *reader.read(outer[4:])] == [inner]


@given(st.binary(max_size=300))
def test_any_bytes_raise_only_protocol_errors(data: bytes) -> None:
    with contextlib.suppress(ProtocolError):
        for body in FrameReader(100).read(data):
            decode_hello(body)


_ADDRESSES = st.lists(
    st.tuples(st.text("ab.é", min_size=1, max_size=200), st.integers(1, 65_535)), max_size=4, unique=True
)


@given(st.sampled_from([GOSSIP, LINK]), _IDS, _IDS, _ENSEMBLES, _ADDRESSES)
def test_a_hello_round_trips(
    purpose: str, sender: int, receiver: int, ensemble_id: bytes, addresses: list[tuple[str, int]]
) -> None:
    hello = Hello(VERSION, purpose, sender, receiver, ensemble_id, tuple(addresses))
    assert decode_hello(encode_hello(hello)) == hello
    assert len(encode_hello(hello)) <= limits.PEER_HANDSHAKE_BYTES_MAX


@given(_IDS, _ENSEMBLES, st.text(max_size=60))
def test_a_hello_reply_round_trips(sender: int, ensemble_id: bytes, refusal: str) -> None:
    reply = HelloReply(VERSION, sender, ensemble_id, refusal)
    assert decode_hello_reply(encode_hello_reply(reply)) == reply


@pytest.mark.parametrize(
    "fields",
    [
        [],
        ["zkstore peer"],
        ["zkstore peer", "1", LINK, 1, 2, b""],
        ["zkstore peer", VERSION],
        ["zkstore peer", VERSION, "chat", 1, 2, b"", []],
        ["zkstore peer", VERSION, LINK, 1, 2],
        ["zkstore peer", VERSION, LINK, 1, 2, b"", 3],
        ["zkstore peer", VERSION, LINK, 1, None, b""],
        ["zkstore peer", VERSION, LINK, 1 << 63, 2, b"", []],
        ["zookeeper", VERSION, LINK, 1, 2, b"", []],
        {"zkstore peer": VERSION},
        None,
    ],
)
def test_a_malformed_handshake_is_refused(fields: object) -> None:
    body = msgpack.packb(fields)
    with pytest.raises(ProtocolError):
        decode_hello(body)
    with pytest.raises(ProtocolError):
        decode_hello_reply(body)


@pytest.mark.parametrize("address", [["h"], ["", 1], ["h", 0], ["h", 70_000], [1, 1], ["h" * 300, 1], "h:1"])
def test_a_malformed_address_is_refused(address: object) -> None:
    body = msgpack.packb(["zkstore peer", VERSION, LINK, 1, 2, b"", [address]])
    with pytest.raises(ProtocolError, match="names an invalid address"):
        decode_hello(body)


def test_another_version_is_named_whatever_its_handshake_looks_like() -> None:
    with pytest.raises(ProtocolError, match=f"version 99 of the servers' protocol, this server {SUPPORTED};"):
        decode_hello(msgpack.packb(["zkstore peer", 99, {"anything": "else"}]))
