import codecs

import pytest

from zkstore.common import decoding
from zkstore.errors import ConfigError

TEXT = "# Größe\r\npassword=пароль\r\n"


@pytest.mark.parametrize(
    ("mark", "encoding"),
    [
        (b"", "utf-8"),
        (codecs.BOM_UTF8, "utf-8"),
        (codecs.BOM_UTF16_LE, "utf-16-le"),
        (codecs.BOM_UTF16_BE, "utf-16-be"),
    ],
)
def test_a_byte_order_mark_names_the_encoding(mark: bytes, encoding: str) -> None:
    assert decoding.decode(mark + TEXT.encode(encoding), "file") == TEXT


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be"])
def test_other_wide_encodings_are_refused(encoding: str) -> None:
    with pytest.raises(ConfigError, match=r"file:1: .* UTF-32, or UTF-16 without a byte-order mark; give UTF-8"):
        decoding.decode(TEXT.encode(encoding), "file")


def test_a_line_that_powershell_has_appended_in_its_own_encoding_is_named() -> None:
    with pytest.raises(ConfigError, match="file:3: "):
        decoding.decode(TEXT.encode() + "tickTime=1\r\n".encode("utf-16-le"), "file")
