"""Control characters in user data are escaped for a terminal, and passed unchanged to a pipe."""

import os
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from zkstore.cli import main
from zkstore.cli.common import terminal
from zkstore.testing import environment
from zkstore.testing.servers import Server

NAME = "/evil\u202egpj.txt"
USER = "mallory\x1b]0;title\x07\nforged"
DATA = "first\n\x1b[2J\x1b[31m[zk: localhost(CONNECTED) 1] \u202e\x9b1A\rsecond"
STEERING = re.compile("(?!\r\n)[\x00-\x08\x0b-\x1f\x7f-\x9f\u200e\u200f\u2028-\u202e\u2066-\u2069]")


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server(history_enabled="true", four_letter_words="*") as server:
        yield server


@pytest.fixture(scope="module")
def directory(server: Server) -> Path:
    """The server's data directory, with control sequences in znode names, data and ACLs."""
    shell = ["shell", "-server", server.address, "--auth", f"digest:{USER}:pw"]
    for command in (
        ["create", NAME, DATA, f"digest:{USER}:hash:cdrwa,world:anyone:cdrwa"],
        ["create", f"{NAME}/child", "x"],
        ["set", f"{NAME}/child", DATA],
        ["set", NAME, DATA + "again"],
        ["create", f"{NAME}/binary", "\udcff"],
    ):
        assert main.main([*shell, *command]) == 0
    return server.data_dir


@pytest.fixture
def at_terminal(monkeypatch: pytest.MonkeyPatch) -> Callable[[list[str]], str]:
    """Return a function that runs a command on a terminal without colours, and returns its output."""
    monkeypatch.setenv("NO_COLOR", "1")

    def run(arguments: list[str]) -> str:
        ours, theirs = os.openpty()
        shown: list[bytes] = []

        def read() -> None:
            while True:
                try:
                    shown.append(os.read(ours, 65536))
                except OSError:  # The other side of the terminal is closed.
                    return

        reader = threading.Thread(target=read)
        reader.start()
        with monkeypatch.context() as patch, os.fdopen(theirs, "w", encoding="utf-8") as terminal:
            patch.setattr(sys, "stdout", terminal)
            patch.setattr(sys, "stderr", terminal)
            main.main(arguments)
        reader.join()
        os.close(ours)
        return b"".join(shown).decode()

    return run


SHELL = [
    ["get", NAME],
    ["get", "-s", NAME],
    ["get", f"{NAME}/binary"],
    ["get", NAME, "--at", "0x4"],
    ["ls", "/"],
    ["ls", "-R", "/"],
    ["tree"],
    ["getAcl", NAME],
    ["whoami"],
    ["access", NAME],
    ["get", f"{NAME}/none"],
    ["get", "/none\x1b[2J\nforged"],
    ["create", f"{NAME}/child"],
    ["create", f"{NAME}/more"],
    ["\x1b[2J"],
]

OFFLINE = [
    ["inspect", "DIR", "ls"],
    ["inspect", "DIR", "ls", "-l"],
    ["inspect", "DIR", "tree", "--data"],
    ["inspect", "DIR", "get", NAME],
    ["inspect", "DIR", "get", "/none\x1b[2J\u202e"],
    ["inspect", "DIR", "stat", NAME],
    ["inspect", "DIR", "acl", NAME],
    ["inspect", "DIR", "sessions", "--at", "0x2"],
    ["inspect", "DIR", "find", "evil"],
    ["inspect", "DIR", "grep", "first"],
    ["inspect", "DIR", "du"],
    ["inspect", "DIR", "top"],
    ["inspect", "DIR", "log"],
    ["inspect", "DIR", "history", NAME],
    ["inspect", "DIR", "blame", NAME],
    ["diff", "DIR", "--from", "0x1", "--data"],
    ["diff", "DIR", "--from", "0x1", "--path", f"{NAME}/none\x1b"],
    ["undo", "DIR", "--subtree", NAME, "--since", "0x4"],
    ["undo", "DIR", "--subtree", NAME, "--since", "0x4", "--to", "SERVER"],
    ["restore", "DIR", "--subtree", NAME, "--as", "/again\u202e", "--to", "SERVER", "--dry-run"],
    ["restore", "DIR", "--subtree", NAME, "--to", "SERVER"],
    ["status", "SERVER"],
    ["export", "DIR", "NEW", "--format", "jsonl"],
    ["import", "DIR", "NEW"],
    ["verify", "DIR", "--repair-to", "NEW"],
]


@pytest.mark.parametrize("form", [[], ["--json"]], ids=["text", "json"])
@pytest.mark.parametrize("command", SHELL, ids=lambda words: " ".join(words).encode("unicode_escape").decode())
def test_the_shell_sends_no_control_sequences_to_a_terminal(
    server: Server, directory: Path, at_terminal: Callable[[list[str]], str], command: list[str], form: list[str]
) -> None:
    auth = ["--auth", f"digest:{USER}:pw"]
    shown = at_terminal(["shell", "-server", server.address, *auth, *form, *command])
    assert shown.strip()
    assert not STEERING.findall(shown)
    assert "\nforged" not in shown


@pytest.mark.parametrize("form", [[], ["--json"]], ids=["text", "json"])
@pytest.mark.parametrize("command", OFFLINE, ids=lambda words: " ".join(words).encode("unicode_escape").decode())
def test_other_commands_send_no_control_sequences_to_a_terminal(
    server: Server,
    directory: Path,
    tmp_path: Path,
    at_terminal: Callable[[list[str]], str],
    command: list[str],
    form: list[str],
) -> None:
    places = {"DIR": str(directory), "SERVER": server.address, "NEW": str(tmp_path / "new\x1b[2J")}
    shown = at_terminal([*(places.get(word, word) for word in command), *form])
    assert shown.strip()
    assert "Traceback" not in shown
    assert not STEERING.findall(shown)


def test_a_terminal_gets_no_raw_bytes_that_are_not_text(
    server: Server, directory: Path, at_terminal: Callable[[list[str]], str]
) -> None:
    for command in (["shell", "-server", server.address], ["inspect", str(directory)]):
        assert "a terminal would damage it" in at_terminal([*command, "get", f"{NAME}/binary", "--raw"])


def test_a_pipe_gets_the_bytes_that_are_there(
    server: Server, directory: Path, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    for path, data in ((NAME, (DATA + "again").encode()), (f"{NAME}/binary", b"\xff")):
        assert main.main(["shell", "-server", server.address, "get", path]) == 0
        assert capfdbinary.readouterr().out == data + b"\n"
    assert main.main(["inspect", str(directory), "ls"]) == 0
    assert capfdbinary.readouterr().out == f"{NAME[1:]}\nzookeeper\n".encode()
    assert main.main(["inspect", str(directory), "get", "--raw", NAME]) == 0
    assert capfdbinary.readouterr().out == (DATA + "again").encode()


# --- the standard streams -----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("command", "code", "told"),
    [
        ("version 2>&-", 0, ""),
        ("version <&-", 0, ""),
        ("version >&-", 1, "zkstore version: the output cannot be written: Bad file descriptor\n"),
        ("version >/dev/full", 1, "zkstore version: the output cannot be written: No space left on device\n"),
        ("failpoints --help >&-", 1, "zkstore failpoints: the output cannot be written: Bad file descriptor\n"),
    ],
)
def test_a_closed_or_full_stream_is_reported_where_it_matters(command: str, code: int, told: str) -> None:
    done = subprocess.run(
        f"{sys.executable} -m zkstore {command}",
        shell=True,
        env=environment.for_servers(),
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (code, told)
    assert bool(done.stdout) == (code == 0)


def test_what_an_encoding_lacks_is_escaped_and_drawings_stay_drawings() -> None:
    terminal.prepare_streams()
    assert "├── größe 東\udce9".encode("latin-1", terminal.ESCAPE_HANDLER) == b"|-- gr\xf6\xdfe \\u6771\\xe9"
    assert "größe\udce9".encode("utf-8", terminal.ESCAPE_HANDLER) == "größe\\xe9".encode()
