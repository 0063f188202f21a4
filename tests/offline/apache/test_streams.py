from __future__ import annotations

import gzip
import io
import zlib
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tools.harness.fake_apache import formats
from tools.harness.fake_apache.server import Server, comparable_znodes
from zkstore.errors import DamageError
from zkstore.offline.apache import snapshot_reader, streams
from zkstore.offline.apache.streams import StreamWindow


def window(content: bytes, piece_bytes: int) -> StreamWindow:
    pieces = (content[at : at + piece_bytes] for at in range(0, len(content), piece_bytes))
    return StreamWindow(pieces, Path("file"), lambda: None)


@given(st.integers(1, 40))
def test_fields_are_read_across_pieces_of_any_size(piece_bytes: int) -> None:
    content = formats.i32(-5) + formats.i64(1 << 60) + formats.buffer(b"some bytes") + formats.buffer(None)
    view = window(content, piece_bytes)
    assert (view.int32(), view.int64(), view.buffer(), view.buffer()) == (-5, 1 << 60, b"some bytes", None)
    assert view.offset == len(content)
    assert view.checksum() == zlib.adler32(content)
    assert view.available(1) == 0


def test_a_stream_that_ends_too_early_says_where() -> None:
    with pytest.raises(DamageError, match="file: the file is truncated: it ends at byte 10"):
        window(bytes(10), 3).need(11)


@pytest.mark.parametrize("length", [-2, 1 << 30])
def test_an_impossible_length_is_damage(length: int) -> None:
    with pytest.raises(DamageError, match=f"a field cannot have {length} bytes, at byte 0"):
        window(formats.i32(length), 4).buffer()


def test_gzip_is_unpacked_piece_by_piece() -> None:
    content = bytes(5 << 20) + b"end"
    pieces = list(streams.pieces(io.BytesIO(gzip.compress(content)), Path("snapshot.1.gz")))
    assert b"".join(pieces) == content
    assert max(map(len, pieces)) <= streams.PIECE_BYTES
    for broken in (gzip.compress(content)[:-9], b"no gzip"):
        with pytest.raises(DamageError, match=r"snapshot\.1\.gz"):
            list(streams.pieces(io.BytesIO(broken), Path("snapshot.1.gz")))


@pytest.mark.parametrize("piece_bytes", [1, 7, 64])
def test_a_snapshot_may_come_in_pieces_of_any_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, piece_bytes: int
) -> None:
    server = Server(1)
    server.run(40)
    (tmp_path / "snapshot.28").write_bytes(server.snapshot(40, 40))

    def small(file: io.BufferedReader, _: Path) -> Iterator[bytes]:
        return iter(lambda: file.read(piece_bytes), b"")

    monkeypatch.setattr(snapshot_reader, "pieces", small)
    read = snapshot_reader.read(tmp_path / "snapshot.28", lambda _: None)
    assert comparable_znodes(read.tree) == comparable_znodes(server.trees[-1])
    assert read.digest == (40, server.trees[-1].wrapped_digest)
