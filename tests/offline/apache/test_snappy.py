import io
from pathlib import Path

import pytest

from zkstore.errors import DamageError
from zkstore.offline.apache import snappy

HEADER = snappy.MAGIC + (1).to_bytes(4, "big") * 2


def framed(*blocks: bytes) -> io.BytesIO:
    return io.BytesIO(HEADER + b"".join(len(block).to_bytes(4, "big") + block for block in blocks))


def test_the_blocks_of_a_stream_are_decompressed_in_order() -> None:
    literal = bytes([0x05, 0x10]) + b"hello"
    repeated = bytes([0x0C, 0x04]) + b"ab" + bytes([9 << 2 | 2, 0x02, 0x00])
    assert list(snappy.blocks(framed(literal, repeated), Path("file"))) == [b"hello", b"ab" * 6]


def test_a_block_that_claims_gigabytes_is_refused_before_they_are_allocated() -> None:
    with pytest.raises(DamageError, match="it claims 4294967295 bytes"):
        list(snappy.blocks(framed(b"\xff\xff\xff\xff\x0f\x00a"), Path("file")))


@pytest.mark.parametrize(
    "block",
    [
        b"",
        b"\xff\xff\xff\xff\xff\x01",
        bytes([0x05, 0x10]) + b"hell",
        bytes([0x06, 0x10]) + b"hello",
        bytes([0x09, 0x10]) + b"hello" + bytes([0b00000001, 0x06]),
        bytes([0x09, 0x10]) + b"hello" + bytes([0b00000001, 0x00]),
        bytes([0x09, 0x10]) + b"hello" + bytes([0b00000001]),
    ],
)
def test_a_damaged_block_is_refused(block: bytes) -> None:
    with pytest.raises(DamageError, match=r"file: a compressed block"):
        list(snappy.blocks(framed(block), Path("file")))


def test_a_truncated_file_is_refused() -> None:
    whole = framed(bytes([0x05, 0x10]) + b"hello").getvalue()
    assert b"".join(snappy.blocks(io.BytesIO(whole), Path("file"))) == b"hello"
    for end in range(len(HEADER) + 1, len(whole)):
        with pytest.raises(DamageError):
            list(snappy.blocks(io.BytesIO(whole[:end]), Path("file")))
    with pytest.raises(DamageError, match="does not begin"):
        list(snappy.blocks(io.BytesIO(b"no snappy"), Path("file")))
