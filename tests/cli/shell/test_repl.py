"""The shell's REPL, which runs many commands in one session."""

import codecs
import io
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from tests.waiting import DEADLINE_S
from zkstore.cli.shell import program, repl
from zkstore.cli.shell.commands import COMMANDS
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.live_shell import LiveShell
from zkstore.cli.shell.repl import LineJoiner, read_commands
from zkstore.cli.shell.shell import INTERRUPTED, Settings
from zkstore.cli.shell.syntax import data_of, quote_left_open, split
from zkstore.client import connect_blocking
from zkstore.testing.servers import Server


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with Server(tmp_path / "data", tick_ms=100) as server:
        yield server


def run_repl(server: Server, lines: Iterator[str], monkeypatch: pytest.MonkeyPatch) -> int:
    """Run the REPL on these lines. The iterator may act before it yields each one."""

    class Script:
        def isatty(self) -> bool:
            return False

        def readline(self) -> str:
            return next(lines, "")

    monkeypatch.setattr(sys, "stdin", Script())
    settings = Settings(servers=server.address, timeout_ms=2000, read_only=False, wait=False, as_json=False)
    return repl.run(settings, [])


@pytest.mark.parametrize("end", [[], ["quit\n"]], ids=["end of input", "quit"])
def test_the_last_result_of_a_script_is_its_last_line(
    server: Server, end: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_repl(server, iter(["ls /\n", *end]), monkeypatch) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[-2:] == ["WatchedEvent state:SyncConnected type:None path:null zxid: -1", "[zookeeper]"]


def test_ephemerals_that_end_with_a_script_add_no_event_to_its_output(
    server: Server, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_repl(server, iter(["create -e /e\n", "ls -w /\n"]), monkeypatch) == 0
    assert capsys.readouterr().out.splitlines()[-1] == "[e, zookeeper]"


def test_a_script_ends_when_its_server_has_gone_for_good(
    server: Server, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def script() -> Iterator[str]:
        yield "create /a 1\n"
        server.stop()
        yield "set /a 2\n"
        yield "help ls\n"
        yield "get /a\n"
        yield "redo 1\n"

    assert run_repl(server, script(), monkeypatch) == 1
    out, err = capsys.readouterr()
    assert "list a znode's children" in out
    assert err.count(f"ConnectionLoss: no server of {server.address} answers any more") == 3


@pytest.mark.own_process
def test_ctrl_c_ends_a_whole_script_but_only_the_watch_that_it_is_meant_for(
    server: Server, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def interrupted(*_: object) -> CommandResult:
        signal.raise_signal(signal.SIGINT)
        await trio.sleep_forever()
        raise AssertionError

    for name in ("watch", "ls"):
        monkeypatch.setitem(COMMANDS, name, COMMANDS[name]._replace(run=interrupted))
    assert run_repl(server, iter(["watch /\n", "create /a\n", "ls /\n", "create /b\n"]), monkeypatch) == INTERRUPTED
    assert capsys.readouterr().err == "Created /a\n"


@pytest.mark.own_process
@pytest.mark.parametrize("name", ["get", "deleteall"])
@pytest.mark.parametrize("while_it_waits", [False, True])
def test_ctrl_c_within_a_command_ends_the_script_and_closes_its_session(
    server: Server, monkeypatch: pytest.MonkeyPatch, name: str, *, while_it_waits: bool
) -> None:
    async def interrupted(*_: object) -> CommandResult:
        if while_it_waits:
            trio.lowlevel.current_trio_token().run_sync_soon(signal.raise_signal, signal.SIGINT)
        else:
            signal.raise_signal(signal.SIGINT)
        await trio.sleep_forever()
        raise AssertionError

    monkeypatch.setitem(COMMANDS, name, COMMANDS[name]._replace(run=interrupted))
    monkeypatch.setattr(sys, "stdin", io.StringIO(f"create -e /a\n{name} /a\ncreate /b\n"))
    assert program.main(["--server", server.address]) == INTERRUPTED
    with connect_blocking(server.address) as client:
        assert client.children("/") == ["zookeeper"]


@pytest.mark.own_process
def test_a_ctrl_c_that_is_too_late_for_a_command_does_not_end_the_prompt() -> None:
    async def print_long_reply() -> str:
        with repl._until_ctrl_c(is_script=False):
            signal.raise_signal(signal.SIGINT)
        await trio.lowlevel.checkpoint()
        return "the next prompt"

    assert trio.run(print_long_reply) == "the next prompt"


@pytest.mark.own_process
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_no_command_begins_after_a_ctrl_c_that_was_too_late_for_the_one_before(
    server: Server, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], *, is_cancelled: bool
) -> None:
    async def interrupted_at_its_end(*_: object) -> CommandResult:
        signal.raise_signal(signal.SIGINT)
        while is_cancelled and trio.current_effective_deadline() > 0:  # as if its reply had woken it already
            await trio.lowlevel.cancel_shielded_checkpoint()
        return await finish(*_)

    finish = COMMANDS["version"].run
    monkeypatch.setitem(COMMANDS, "version", COMMANDS["version"]._replace(run=interrupted_at_its_end))
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"create /a\nversion\ncreate /b\n")))
    assert program.main(["--server", server.address]) == INTERRUPTED
    assert capsys.readouterr().err == "Created /a\n"
    with connect_blocking(server.address) as client:
        assert client.exists("/b") is None


def test_a_line_from_a_slow_pipe_runs_at_once_and_ctrl_c_ends_the_wait_for_the_next(server: Server) -> None:
    command = [sys.executable, "-m", "zkstore", "shell", "--server", server.address]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as shell:
        assert shell.stdin is not None
        assert shell.stderr is not None
        for written, path in ((b"create /a\ncreate /", b"/a"), (b"b\n", b"/b")):
            shell.stdin.write(written)
            shell.stdin.flush()
            assert shell.stderr.readline() == b"Created %b\n" % path
        shell.send_signal(signal.SIGINT)
        assert shell.wait(DEADLINE_S) in (INTERRUPTED, -signal.SIGINT)
        assert b"Traceback" not in shell.stderr.read()


def test_ctrl_c_that_comes_too_late_to_stop_a_command_leaves_its_exit_status(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    close = LiveShell.close

    async def interrupted(shell: LiveShell) -> None:
        await close(shell)
        if shell.last_status is not None:
            signal.raise_signal(signal.SIGINT)

    monkeypatch.setattr(LiveShell, "close", interrupted)
    assert program.main(["--server", server.address, "setAcl", "-R", "/zookeeper/quota", "world:anyone:cdrwa"]) == 0


def test_events_of_one_txn_are_printed_in_its_order(
    server: Server, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    lines = ["create /a", "create /a/b", "create /a/c", "create /a/d", "addWatch /a", "deleteall /a"]
    assert run_repl(server, iter(f"{line}\n" for line in lines), monkeypatch) == 0
    told = re.findall("type:NodeDeleted path:(.*) zxid", capsys.readouterr().out)
    assert told == ["/a/d", "/a/c", "/a/b", "/a"]


@pytest.mark.parametrize(
    ("content", "printed", "cause"),
    [
        ("version\n".encode("utf-16") + b"ls /\n", ["ZooKeeper"], "the input begins as utf-16"),
        ("version\n".encode("utf-16-le"), [], "UTF-16 without a byte-order mark"),
        ("version\n".encode("utf-32"), [], "UTF-32"),
    ],
)
def test_input_that_cannot_be_decoded_is_reported(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], content: bytes, printed: list[str], cause: str
) -> None:
    async def open_nothing(*_: object) -> None:
        pass

    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(content))))
    monkeypatch.setattr(LiveShell, "open", open_nothing)
    settings = Settings(servers="none:1", timeout_ms=300, read_only=False, wait=False, as_json=False)
    assert repl.run(settings, []) == 1
    out, err = capsys.readouterr()
    assert out.split()[:1] == printed
    assert cause in err


# --- commands from a pipe or a file -------------------------------------------------------------------

QUOTED = st.binary(max_size=12).map(lambda data: data.replace(b"'", b"")).filter(lambda data: b"\r" not in data)
ENCODINGS = [
    ("utf-8", b""),
    ("utf-8", codecs.BOM_UTF8),
    ("utf-16-le", codecs.BOM_UTF16_LE),
    ("utf-16-be", codecs.BOM_UTF16_BE),
]


def commands(content: bytes) -> list[str]:
    """Return the commands that the shell reads from this standard input."""
    stream = io.TextIOWrapper(io.BufferedReader(io.BytesIO(content)), encoding="ascii")  # type: ignore[type-var]

    async def read() -> list[str]:
        return [command async for command in read_commands(stream)]

    return trio.run(read)


def words(content: bytes) -> list[list[str]]:
    return [found for command in commands(content) if (found := split(command))]


@given(st.lists(QUOTED, min_size=1, max_size=4))
def test_data_arrives_byte_for_byte(every: list[bytes]) -> None:
    content = b"".join(b"set /a '%b'\n" % data for data in every)
    assert [data_of(found[2]) for found in words(b"ls /\n" + content)[1:]] == every


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"], ids=["unix", "windows", "mac"])
@pytest.mark.parametrize(("encoding", "mark"), ENCODINGS)
def test_what_editors_and_shells_save_means_the_same(encoding: str, mark: bytes, end: str) -> None:
    lines = ["# don't 'mind", "", "  create /größe   ", "set /größe '{", ' "a": 1', "}'\t", "", "quit"]
    for last in (end, ""):
        content = mark + (end.join(lines) + last).encode(encoding)
        assert words(content) == [["create", "/größe"], ["set", "/größe", '{\n "a": 1\n}'], ["quit"]]


@pytest.mark.parametrize("read_bytes", [4, 5, 7])
@pytest.mark.parametrize(("encoding", "mark"), ENCODINGS)
def test_it_does_not_matter_in_which_pieces_the_input_arrives(
    encoding: str, mark: bytes, read_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repl, "_READ_BYTES", read_bytes)
    lines = ["create /größe\r\n", "ls /\r", "\r\n", "set /größe \u2028\x0c€\n", "quit"]
    assert commands(mark + "".join(lines).encode(encoding)) == ["create /größe\n", *lines[1:]]


def test_line_ends_that_are_data_stay() -> None:
    assert words(b"set /a 'x\r\ny'\nset /b 'x\ry'\n") == [["set", "/a", "x\r\ny"], ["set", "/b", "x\ry"]]


def test_an_open_quote_takes_all_that_follows_and_is_known_as_open() -> None:
    found = commands(b"ls /\nset /a 'x\nls /\nquit\n")
    assert found == ["ls /\n", "set /a 'x\nls /\nquit\n"]
    assert [quote_left_open(command) for command in found] == ["", "'"]


TEXT = st.text(st.sampled_from("ab'\" \n"), max_size=20)


@given(st.lists(TEXT, max_size=5))
def test_a_quote_is_open_where_a_word_lacks_its_end_however_the_text_comes(parts: list[str]) -> None:
    quote = ""
    for part in parts:
        quote = quote_left_open(part + "\n", quote)
    text = "".join(f"{part}\n" for part in parts)
    assert quote == quote_left_open(text)
    if quote:
        assert quote_left_open(text + quote) == ""


@given(st.lists(TEXT.map(lambda text: text.replace("\n", "") + "\n"), max_size=5))
def test_no_line_is_lost(lines: list[str]) -> None:
    def joined() -> Iterator[str]:
        joining = LineJoiner()
        for line in lines:
            yield from joining.add(line)
        yield from joining.flush()

    assert "".join(joined()) == "".join(lines)
