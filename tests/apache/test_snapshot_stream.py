import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.trials import trials
from tools.harness.fake_apache import formats
from tools.harness.fake_apache.server import Server, comparable_znodes
from zkstore.apache.snapshot_stream import SnapshotStream
from zkstore.errors import ProtocolError

BYTES_MAX = 1 << 20


@settings(max_examples=trials(40))
@given(st.integers(0, 1 << 32), st.lists(st.integers(1, 300), min_size=1), st.binary(max_size=20))
def test_a_tree_arrives_however_its_bytes_are_cut(seed: int, sizes: list[int], packets: bytes) -> None:
    server = Server(seed)
    server.run(20)
    sent = formats.stream(server.snapshot(20, 20, digest=False))
    stream, at, pieces = SnapshotStream(BYTES_MAX), 0, iter(sizes * len(sent))
    while at < len(sent) - 1:
        size = min(next(pieces), len(sent) - 1 - at)
        assert not stream.feed(sent[at : at + size])
        at += size
    assert stream.feed(sent[at:] + packets)
    assert stream.rest == packets
    assert comparable_znodes(stream.tree) == comparable_znodes(server.trees[-1])
    assert stream.tree.sessions == server.trees[-1].sessions
    assert stream.tree.wrapped_digest == server.trees[-1].wrapped_digest


ZNODES = b"".join(formats.RESERVED)


@pytest.mark.parametrize(
    ("sent", "message"),
    [
        (formats.i32(-1), "a list cannot have -1 elements"),
        (bytes(4) + formats.i32(1) + formats.i64(0) + formats.acl([]), "an ACL cannot have the key 0"),
        (bytes(4) + formats.i32(1) + formats.i64(1) + formats.i32(1) + bytes(4) + formats.i32(-2), "cannot have -2"),
        (bytes(8) + formats.i32(BYTES_MAX + 1), "a path cannot have 1048577 bytes"),
        (bytes(8) + formats.i32(0) + formats.i32(-2), "a znode cannot have -2 bytes of data"),
        (bytes(8) + ZNODES + formats.node("/a/b"), "the znode b'/a/b' comes before its parent"),
        (bytes(8) + ZNODES + formats.buffer(b"/") + formats.buffer(b"BenIsThere"), "not its end mark"),
    ],
)
def test_an_invalid_stream_is_refused_at_once(sent: bytes, message: str) -> None:
    with pytest.raises(ProtocolError, match=message):
        SnapshotStream(BYTES_MAX).feed(sent)
