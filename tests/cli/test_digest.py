"""`zkstore digest` prints the digest with which a server checks a login."""

import getpass
import io
import sys
from pathlib import Path

import pytest

from zkstore.cli.main import main
from zkstore.server.config.loading import load

_SHA1 = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=\n"
_SHA256 = "super:wjySwxg860UATFtciuZ1lpzrCHrPeov6SPu/ZD56uig=\n"
_ALGORITHM = "DigestAuthenticationProvider.digestAlg"


def pipe(monkeypatch: pytest.MonkeyPatch, content: bytes) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(content)))


@pytest.mark.parametrize("content", [b"test", b"test\n", b"test\r\n", "test\r\n".encode("utf-16")])
def test_the_end_of_the_line_is_no_part_of_a_piped_password(
    content: bytes, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    pipe(monkeypatch, content)
    assert main(["digest", "super"]) == 0
    assert capsys.readouterr().out == _SHA1


@pytest.mark.parametrize(
    ("arguments", "environ", "digest"),
    [
        (["--digest-algorithm", "SHA-256"], {}, _SHA256),
        (["--config", "zoo.cfg"], {}, _SHA256),
        ([], {"ZKSTORE_DIGEST_ALGORITHM": "sha-256"}, _SHA256),
        ([], {"SERVER_JVMFLAGS": f"-Dzookeeper.{_ALGORITHM}=SHA-256"}, _SHA256),
        (["--config", "zoo.cfg", "--digest-algorithm", "SHA1"], {}, _SHA1),
    ],
)
def test_the_algorithm_is_found_as_a_server_finds_it(
    arguments: list[str],
    environ: dict[str, str],
    digest: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    (tmp_path / "zoo.cfg").write_text(f"{_ALGORITHM}=SHA-256\nDigestAuthenticationProvider.superDigest=to come\n")
    monkeypatch.chdir(tmp_path)
    for name, value in environ.items():
        monkeypatch.setenv(name, value)
    pipe(monkeypatch, b"test")
    assert main(["digest", "super", *arguments]) == 0
    assert capsys.readouterr().out == digest


@pytest.mark.parametrize(("content", "why"), [(b"", "is empty"), (b"a\nb\n", "one line"), (b"\xe4", "not UTF-8")])
def test_an_invalid_password_is_refused(
    content: bytes, why: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    pipe(monkeypatch, content)
    assert main(["digest", "super"]) == 1
    said = capsys.readouterr()
    assert why in said.err
    assert said.out == ""


def test_a_password_in_the_command_line_is_refused_and_not_repeated(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main(["digest", "super:hunter2"])
    said = capsys.readouterr().err
    assert "without a colon" in said
    assert "hunter2" not in said


@pytest.mark.parametrize(("again", "code", "out"), [("test", 0, _SHA1), ("tset", 1, "")])
def test_a_terminal_is_asked_twice(
    again: str, code: int, out: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    typed = iter(["test", again])
    pipe(monkeypatch, b"")
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr(getpass, "getpass", lambda _: next(typed))
    assert main(["digest", "super"]) == code
    assert capsys.readouterr().out == out


@pytest.mark.parametrize(("algorithm", "is_told"), [("SHA1", True), ("SHA-256", False)])
def test_a_server_warns_of_a_super_digest_of_another_algorithm(algorithm: str, is_told: bool) -> None:
    _, warnings = load(None, {"super_digest": _SHA256.strip(), "digest_algorithm": algorithm}, {})
    assert any("zkstore digest super" in warning for warning in warnings) is is_told
