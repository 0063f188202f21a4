"""The credentials of a command, from files, an environment variable and flags."""

import argparse
import io
import os
import subprocess
import sys
from pathlib import Path

import pytest

from zkstore.cli import main
from zkstore.cli.common import credentials
from zkstore.cli.common.parsing import Parser
from zkstore.model.acl import digest_id
from zkstore.testing.servers import Server

ALICE = ("digest", b"alice:pa:ss#1 ")
BOB = ("ip", "grün".encode())
LINES = "# me\n\ndigest:alice:pa:ss#1 \n  \n  # him\n  ip:grün"


@pytest.fixture(autouse=True)
def no_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(credentials.VARIABLE, raising=False)


def parse(*arguments: str) -> credentials.Identities:
    parser = Parser("test", "")
    parser.add_argument("a")
    parser.add_argument("b", nargs="?")
    credentials.add_argument(parser)
    options: argparse.Namespace = parser.parse([*arguments, "place"])
    assert isinstance(options.auth, credentials.Identities)
    return options.auth


def saved(path: Path, content: bytes, mode: int = 0o600) -> str:
    path.write_bytes(content)
    path.chmod(mode)
    return str(path)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("last", ["", "\n", "\n\n"])
def test_a_file_is_read_however_it_was_saved(tmp_path: Path, encoding: str, end: str, last: str) -> None:
    content = (LINES + last).replace("\n", end).encode(encoding)
    assert parse("--auth-file", saved(tmp_path / "auth", content)) == [ALICE, BOB]


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"digest:a:b\nSECRET", "line 2: this is not SCHEME:CREDENTIAL"),
        (b'"digest:a:SECRET"', "line 1: this is not SCHEME:CREDENTIAL"),
        ("\n\ndigest:a:SECRETü".encode("latin-1"), "line 3: this is not UTF-8"),
        (b"# nobody\n", "there is no credential in it"),
        (b"", "there is no credential in it"),
        (b"SECRET" * 200_000, "too long"),
    ],
)
def test_an_invalid_credential_is_reported_by_line_number_and_not_shown(
    tmp_path: Path, content: bytes, words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    name = saved(tmp_path / "auth", content)
    with pytest.raises(SystemExit) as stop:
        parse("--auth-file", name)
    said = capsys.readouterr().err
    assert stop.value.code == 2
    assert name in said.splitlines()[-1]
    assert words in said.splitlines()[-1]
    assert "SECRET" not in said


def test_a_file_that_is_not_there_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        parse("--auth-file", str(tmp_path / "none"))
    assert f"{tmp_path / 'none'}: cannot be read (No such file or directory)" in capsys.readouterr().err


def test_an_invalid_flag_is_not_shown_either(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        parse("--auth", "SECRET")
    said = capsys.readouterr().err
    assert "is not SCHEME:CREDENTIAL, as digest:user:password is" in said
    assert "SECRET" not in said


@pytest.mark.parametrize(("mode", "is_warned"), [(0o600, False), (0o640, True), (0o644, True)])
def test_a_file_that_others_can_read_is_warned_of(
    tmp_path: Path, mode: int, is_warned: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    name = saved(tmp_path / "auth", LINES.encode(), mode)
    assert parse("--auth-file", name) == [ALICE, BOB]
    said = capsys.readouterr().err
    assert (f"warning: {name} can be read by other users" in said) is is_warned
    if is_warned:
        saved(tmp_path / "new", LINES.encode() + b"\ndigest:carol:later\n", mode)
        (tmp_path / "new").replace(name)  # Another program has added a login meanwhile.
        subprocess.run([*said.partition("; run ")[2].partition(" on it")[0].split(), name], check=True)
        assert parse("--auth-file", name) == [ALICE, BOB, ("digest", b"carol:later")]
        assert "other users" not in capsys.readouterr().err


def test_flags_and_files_add_up_and_win_over_the_variable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(credentials.VARIABLE, "digest:carol:x\r\ndigest:dora:y\n")
    assert parse() == [("digest", b"carol:x"), ("digest", b"dora:y")]
    told = parse("--auth", "digest:eve:z", "--auth-file", saved(tmp_path / "auth", LINES.encode()), "--auth", "x:y")
    assert told == [("digest", b"eve:z"), ALICE, BOB, ("x", b"y")]


def test_an_invalid_variable_is_named(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setenv(credentials.VARIABLE, "SECRET")
    with pytest.raises(SystemExit):
        parse()
    said = capsys.readouterr().err
    assert "ZKSTORE_AUTH, line 1: this is not SCHEME:CREDENTIAL" in said
    assert "SECRET" not in said


def test_a_variable_for_other_commands_does_not_hinder_one_that_needs_no_server(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with Server() as server:
        monkeypatch.setenv(credentials.VARIABLE, "digest:alice:pw")
        assert main.main(["backup", str(server.data_dir), str(tmp_path / "a.zkb")]) == 0
        capsys.readouterr()
        assert main.main(["shell", "-server", server.address, "whoami"]) == 0
        assert "digest: alice" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("password", "said"),
    [
        ("pw", ["you are the user super"]),
        ("wrong", ["you are not the user super"]),
        ("pw ", ["line 1 ends with whitespace", "you are not the user super"]),
    ],
)
def test_whoami_says_whether_the_password_of_super_is_right(
    password: str, said: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with Server(super_digest=digest_id(b"super:pw")) as server:
        monkeypatch.setenv(credentials.VARIABLE, f"digest:super:{password}")
        assert main.main(["shell", "-server", server.address, "whoami"]) == 0
    lines = capsys.readouterr().err.splitlines()
    assert all(part in line for part, line in zip(said, lines, strict=True))


def test_credentials_may_come_from_stdin_if_nothing_else_reads_it(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with Server() as server:
        arguments = ["shell", "-server", server.address, "--auth-file", "-"]
        with piped(b"digest:alice:pw\n") as stdin:
            monkeypatch.setattr(sys, "stdin", stdin)
            assert main.main([*arguments, "whoami"]) == 0
        assert "digest: alice" in capsys.readouterr().out
        with piped(b"digest:alice:pw\n") as stdin:
            monkeypatch.setattr(sys, "stdin", stdin)
            with pytest.raises(SystemExit):
                main.main(arguments)
        assert "uses up standard input" in capsys.readouterr().err


def piped(content: bytes) -> io.TextIOWrapper:
    ours, theirs = os.pipe()
    os.write(theirs, content)
    os.close(theirs)
    return io.TextIOWrapper(os.fdopen(ours, "rb"))
