"""Files pass through the shell byte for byte."""

import base64
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from zkstore.cli.shell.commands import COMMANDS
from zkstore.cli.shell.syntax import UsageError
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server

DATA = b"---\r\n" + bytes(range(256)) * 800 + b"\n"


@pytest.fixture(scope="module")
def shell() -> Iterator[list[str]]:
    with Server() as server:
        yield [sys.executable, "-m", "zkstore", "shell", "--server", server.address]


def run(shell: list[str], line: str, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    return subprocess.run([*shell, *line.split()], input=given, capture_output=True, check=False)


def test_a_pipe_and_a_file_come_back_as_they_were(shell: list[str], tmp_path: Path) -> None:
    assert run(shell, "create /a --file - world:anyone:rw", DATA).returncode == 0
    assert run(shell, "get /a --raw").stdout == DATA
    assert b": rw\n" in run(shell, "getAcl /a").stdout
    (tmp_path / "file").write_bytes(base64.encodebytes(DATA[::-1]))
    assert run(shell, "", f"set /a -b --file {tmp_path}/file".encode()).returncode == 0
    assert run(shell, "get /a --raw").stdout == DATA[::-1]


@pytest.mark.parametrize("is_piped", [False, True])
def test_a_single_command_reads_its_file_without_an_event_loop(
    shell: list[str], tmp_path: Path, is_piped: bool
) -> None:
    (tmp_path / "file").write_bytes(DATA)
    command = [shell[0], "-X", "importtime", *shell[1:]]
    result = run(command, f"put /quick/{is_piped} --file {'-' if is_piped else tmp_path / 'file'}", DATA)
    assert b" zkstore.cli" in result.stderr
    assert b" trio" not in result.stderr
    assert run(shell, f"get /quick/{is_piped} --raw").stdout == DATA


@pytest.mark.thorough
def test_a_named_pipe_is_read_once_even_if_the_server_comes_later(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    os.mkfifo(tmp_path / "fifo")
    shell = [sys.executable, "-m", "zkstore", "shell", "--server", f"127.0.0.1:{port}"]
    with subprocess.Popen([*shell, "create", "/a", "--file", tmp_path / "fifo"], stderr=subprocess.PIPE) as process:
        (tmp_path / "fifo").write_bytes(DATA)
        assert process.stderr is not None
        assert b"still trying" in process.stderr.readline()
        with Server(client_port=port):
            assert process.wait() == 0
            assert run(shell, "get /a --raw").stdout == DATA


@pytest.mark.parametrize("name", ["-", "/dev/stdin", "/proc/self/fd/0"])
def test_an_empty_pipe_leaves_the_value(shell: list[str], name: str) -> None:
    run(shell, "create /kept value")
    result = run(shell, f"set /kept --file {name}")
    assert result.returncode == 1
    assert b"is empty; nothing was written" in result.stderr
    assert run(shell, "get /kept --raw").stdout == b"value"


def test_an_empty_file_that_is_named_gives_an_empty_value(shell: list[str], tmp_path: Path) -> None:
    (tmp_path / "empty").touch()
    assert run(shell, f"create /empty --file {tmp_path}/empty").returncode == 0
    assert run(shell, "set /empty --file /dev/null").returncode == 0


def test_standard_input_may_be_empty_only_if_it_is_an_ordinary_file(shell: list[str], tmp_path: Path) -> None:
    (tmp_path / "empty").touch()
    command = [*shell, "create", "/redirected", "--file", "-"]
    assert subprocess.run(command, stdin=subprocess.DEVNULL, check=False).returncode == 1
    with (tmp_path / "empty").open() as empty:
        assert subprocess.run(command, stdin=empty, check=False).returncode == 0


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("line", "given", "message"),
    [
        ("", b"create /b --file -\n", b"carries the commands"),
        ("", b"create /b --file /dev/stdin\n", b"carries the commands"),
        ("--auth-file - create /b --file -", b"digest:a:b\n", b"carries the login"),
        ("--auth-file /dev/stdin create /b --file -", b"digest:a:b\n", b"carries the login"),
        ("create /b --file -", b"", b"standard input is empty"),
        ("create /b --file /", b"", b"/: cannot be read"),
        ("create /b --file /dev/zero", b"", b"too much for a znode"),
        pytest.param("create /b --file -", DATA * 10, b"jute.maxbuffer", id="above the server's limit"),
        ("get / --raw -s", b"", b"cannot be combined"),
        ("--json get / --raw", b"", b"cannot be combined"),
    ],
)
def test_a_refusal_says_why_and_writes_nothing(shell: list[str], line: str, given: bytes, message: bytes) -> None:
    result = run(shell, line, given)
    assert result.returncode
    assert message in result.stderr
    assert b"does not exist" in run(shell, "stat /b").stderr


@pytest.mark.parametrize("ends_pipe", [False, True])
def test_ctrl_c_stores_no_part_of_a_pipe(shell: list[str], ends_pipe: bool) -> None:
    with subprocess.Popen([*shell, "create", "/c", "--file", "-"], stdin=subprocess.PIPE) as process:
        assert process.stdin is not None
        process.stdin.write(DATA)  # This is more than a pipe holds, so the shell is reading when it returns.
        process.stdin.flush()
        process.send_signal(signal.SIGINT)
        if ends_pipe:
            process.stdin.close()
        assert process.wait() == 130
    assert b"does not exist" in run(shell, "stat /c").stderr


@pytest.mark.parametrize("name", ["create", "set"])
def test_the_data_is_a_word_or_a_file_but_not_both(name: str) -> None:
    assert COMMANDS[name].parse(["/a", "-"]).words == ("/a", "-")
    assert COMMANDS[name].parse(["/a", "--", "--file"]).words == ("/a", "--file")
    with pytest.raises(UsageError, match="not both"):
        COMMANDS[name].parse(["/a", "3", "--file", "x"])


@pytest.mark.parametrize("name", ["create", "set"])
def test_no_single_word_in_the_place_of_the_data_reads_a_file(name: str) -> None:
    assert COMMANDS[name].parse(["/a", "--", "--file=secret"]).words == ("/a", "--file=secret")
    with pytest.raises(UsageError, match="if this is data"):
        COMMANDS[name].parse(["/a", "--file=secret"])
