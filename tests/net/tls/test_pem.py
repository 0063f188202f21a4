"""Normalising PEM text as it is found in practice."""

import ssl
from pathlib import Path

import pytest

from tests.authority import Authority, parts
from zkstore.key_files import pem


@pytest.fixture
def text(tmp_path: Path) -> str:
    return Authority(tmp_path).server_file.read_text()


def test_a_proper_file_stays_as_it_is(text: str) -> None:
    assert "".join(block.text for block in pem.blocks(text.encode())) == text


@pytest.mark.parametrize(
    "spoil",
    [
        lambda text: text.replace("-----\n-----", "----------"),
        lambda text: text.replace("\n", "\\n"),
        lambda text: text.replace("\n", "\\r\\n") + "\n",
        lambda text: text.replace("\n", " "),
        lambda text: text.replace("\n", ""),
        lambda text: text.replace("\n", "\r\n"),
        lambda text: "key: |\n  " + text.replace("\n", "\n  "),
        lambda text: f'KEY="{text}"',
        lambda text: "subject=CN = localhost\n" + text,
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_line_ends_and_what_stands_around_do_not_matter(text: str, spoil: object, encoding: str) -> None:
    assert callable(spoil)
    assert "".join(block.text for block in pem.blocks(spoil(text).encode(encoding))) == text


def test_the_headers_of_an_old_encrypted_key_are_kept() -> None:
    text = (
        "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n"
        f"{'A' * 64}\nAAAA\n-----END RSA PRIVATE KEY-----\n"
    )
    assert pem.blocks(text.encode()) == [pem.Block("RSA PRIVATE KEY", text)]
    assert pem.blocks(text.replace("\n", "\\n").encode()) == [pem.Block("RSA PRIVATE KEY", text)]


def test_truncated_text_is_an_error(text: str) -> None:
    with pytest.raises(ValueError, match="has no matching -----END"):
        pem.blocks(text[:-40].encode())


def test_openssl_reads_it_from_memory(text: str) -> None:
    key, certificates = parts(text.encode())
    with pem.in_memory((key + certificates).decode()) as path:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(path)
    assert not Path(path).exists()
