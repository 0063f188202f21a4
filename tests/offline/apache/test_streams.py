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


def test_a_negative_length_is_damage() -> None:
    with pytest.raises(DamageError, match="a field cannot have -2 bytes, at byte 0"):
        window(formats.i32(-2), 4).buffer()


def test_a_length_beyond_the_end_of_the_file_is_damage_and_costs_no_memory(tmp_path: Path) -> None:
    (file := tmp_path / "file").write_bytes(formats.i32(1 << 30) + bytes(3 * streams.PIECE_BYTES))
    with file.open("rb") as content:
        view = StreamWindow(streams.pieces(content, file), file, lambda: None)
        with pytest.raises(DamageError, match=f"or a length is damaged: {1 << 30} more bytes are needed, at byte 4"):
            view.buffer()
    assert len(view.data) == streams.PIECE_BYTES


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
