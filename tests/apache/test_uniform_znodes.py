"""Parsing a run of similar siblings in bulk gives the same result as parsing them one by one."""

import struct

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.trials import trials
from tools.harness.fake_apache import formats
from tools.harness.fake_apache.server import copy_tree
from zkstore.apache import conversion, uniform_znodes
from zkstore.apache.adapter import ReceivedSnapshot
from zkstore.apache.converted_snapshot import ConvertedSnapshot
from zkstore.apache.snapshot_stream import SnapshotStream
from zkstore.apache.tree import ApacheTree, split
from zkstore.errors import ProtocolError
from zkstore.model.acl import OPEN_ACL
from zkstore.model.record import digest_of
from zkstore.model.tree import DIGEST_MASK

BYTES_MAX = 1 << 20
ACLS = {1: formats.OPEN, 2: ((1, "world", "anyone"),)}

STANDING = ("", "/zookeeper", "/zookeeper/quota", "/a", "/b", "/a/00000000", "/a/00000000/b")

ZNODE = st.tuples(
    st.sampled_from(("/a", "/b", "/zookeeper/quota", "/a/00000000/b")),
    st.sampled_from((b"", b"four", None)),
    st.sampled_from((-1, 1, 2)),
    st.sampled_from((0, 0, 0, 0, 0, 7)),  # a session, or a counter
    st.integers(0, 3),  # letters after the name, in place of data
)
Run = tuple[tuple[str, bytes | None, int, int, int], int]
RUNS = st.lists(st.tuples(ZNODE, st.integers(1, 400)), max_size=8)


def written_znodes(runs: list[Run]) -> list[tuple[str, bytes]]:
    """Return (path, bytes) for runs of siblings that differ only in name, data and zxids."""
    znodes = [(path, formats.node(path)) for path in STANDING]
    number = 0
    for (parent, data, key, special, letters), count in runs:
        for _ in range(count):
            number += 1
            content = data and struct.pack(">i", number)[letters:]
            persisted = formats.stat(number, owner=special, aversion=special, pzxid=number + 1)
            path = f"{parent}/{number:08}" + "x" * letters
            znodes.append((path, formats.node(path, content, key, persisted)))
    return znodes


@settings(max_examples=trials(60))
@given(RUNS, st.integers(100, 70_000))
def test_siblings_are_read_as_one_by_one(runs: list[Run], piece_bytes: int) -> None:
    znodes = written_znodes(runs)
    sent = formats.stream(formats.snapshot([znode for _, znode in znodes], acls=ACLS))
    stream = SnapshotStream(BYTES_MAX)
    for at in range(0, len(sent), piece_bytes):
        stream.feed(sent[at : at + piece_bytes])

    each = ApacheTree()
    for key in ACLS:
        each.load_acl(key, stream.tree.acls[key])
    for path, znode in znodes:
        each.load(path.encode(), znode[4 + len(path.encode()) :])
    assert stream.tree.nodes == each.nodes
    assert stream.tree.wrapped_digest == each.wrapped_digest
    assert stream.tree.orphans() == each.orphans()
    assert conversion.convert(copy_tree(stream.tree)) == conversion.convert(copy_tree(each))

    for number, (path, _) in enumerate(znodes[len(STANDING) :], 1):  # what txns may do to any of them
        zxid = 1_000_000 + number
        if number % 5 == 0:
            stream.tree.set_data(zxid, 1, path.encode(), b"new", 1)
        elif number % 7 == 0:
            stream.tree.delete(zxid, path.encode())
        elif number % 31 == 0:
            stream.tree.create(zxid, 1, path.encode() + b"/child", b"", OPEN_ACL, 0, 1)
    arrived = ConvertedSnapshot(ReceivedSnapshot(stream.tree, 2_000_000)).tree
    assert arrived.digest == sum(digest_of(*row) for row in arrived.records.items()) & DIGEST_MASK
    assert arrived.data_bytes == sum(len(path) + arrived.stat(path).data_length for path in arrived.records)


def test_znodes_with_apaches_key_for_the_open_acl_load_like_those_with_none() -> None:
    trees = []
    for key in (1, -1):
        stream = SnapshotStream(BYTES_MAX)
        znodes = written_znodes([(("/a", b"four", key, 0, 0), 100), (("/b", None, key, 0, 1), 1)])
        stream.feed(formats.stream(formats.snapshot([znode for _, znode in znodes], acls=ACLS)))
        trees.append(stream.tree)
    with_key, without = trees
    assert len(with_key.odd) <= len(STANDING)
    assert conversion.convert(with_key) == conversion.convert(without)


def test_a_run_ends_where_the_siblings_do() -> None:
    tree = ApacheTree()
    for path in ("", "/a", "/b"):
        tree.load(path.encode(), formats.node(path)[4 + len(path) :])
    siblings = [formats.node(f"/a/{number:04}", b"data") for number in range(50)]
    data = b"".join([*siblings, formats.node("/b/0000", b"data"), *siblings])
    assert uniform_znodes.read(data, 0, 7, 4, tree) == len(b"".join(siblings))
    assert len(tree.nodes) == 53


def test_longer_names_with_shorter_data_are_another_run() -> None:
    znodes = [("", b""), ("/zookeeper", b""), ("/zookeeper/quota", b""), ("/a", b"")]
    znodes += [(f"/a/{number:03}", b"12345") for number in range(3)]
    znodes += [(f"/a/{number:03}x", b"1234") for number in range(100)]
    stream = SnapshotStream(BYTES_MAX)
    snapshot = formats.snapshot([formats.node(path, data) for path, data in znodes], acls=ACLS)
    assert stream.feed(formats.stream(snapshot))
    assert {path: split(raw)[0][4:] for path, raw in stream.tree.nodes.items()} == {
        path.encode(): data for path, data in znodes
    }


def test_where_siblings_of_one_size_differ_otherwise_they_are_hardly_ever_compared(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Comparing whole blocks at each znode would be slower than parsing them one by one."""
    compared: list[int] = []
    read = uniform_znodes.read

    def counted(data: bytes, start: int, path_bytes: int, data_bytes: int, tree: ApacheTree) -> int:
        compared.append(start)
        return read(data, start, path_bytes, data_bytes, tree)

    monkeypatch.setattr(uniform_znodes, "read", counted)
    siblings = [formats.node(f"/a/{number:04}", b"data", (-1, 2)[number % 2]) for number in range(2_000)]
    znodes = [formats.node(path) for path in ("", "/zookeeper", "/zookeeper/quota", "/a")]
    stream = SnapshotStream(BYTES_MAX)
    assert stream.feed(formats.stream(formats.snapshot([*znodes, *siblings], acls=ACLS)))
    assert len(stream.tree.nodes) == len(znodes) + len(siblings)
    assert len(compared) < 50


@pytest.mark.parametrize("count", [1, 20])
def test_a_znode_that_comes_twice_is_refused(count: int) -> None:
    siblings = [formats.node(f"/a/{number:03}", b"data") for number in range(count)]
    znodes = [formats.node(path) for path in ("", "/zookeeper", "/zookeeper/quota", "/a")]
    stream = SnapshotStream(BYTES_MAX)
    with pytest.raises(ProtocolError, match="comes twice"):
        stream.feed(formats.stream(formats.snapshot([*znodes, *siblings, *siblings], acls=ACLS)))
