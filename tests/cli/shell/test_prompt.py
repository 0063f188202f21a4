"""The shell's interactive prompt: line editing, completion and the history file."""

from pathlib import Path

import pytest
import trio
from prompt_toolkit.application import create_app_session
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document
from prompt_toolkit.history import FileHistory, InMemoryHistory
from prompt_toolkit.input import create_pipe_input
from prompt_toolkit.output import DummyOutput

from zkstore.cli.shell.live_shell import LiveShell
from zkstore.cli.shell.prompt import CommandCompleter, holds_secret, open_history, read_lines
from zkstore.cli.shell.shell import Settings

SETTINGS = Settings(servers="fake:1", timeout_ms=1, read_only=False, wait=False, as_json=False)


@pytest.mark.trio
async def test_enter_ends_a_command_only_where_no_quote_is_open(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with create_pipe_input() as keys, create_app_session(input=keys, output=DummyOutput()):
        keys.send_text("get /it's\rset /a '{\r\"b\": 1\r}'\r\x04")
        found = [line async for line in read_lines(LiveShell(SETTINGS, nursery, prints_states=False))]
    assert found == ["get /it's", "set /a '{\n\"b\": 1\n}'"]


class _OneParent:
    async def children(self, path: str) -> list[str]:
        return ["plain", "sp ace", 'a "b" c', 'it\'s "it"'] if path == "/" else []


@pytest.mark.trio
@pytest.mark.parametrize(
    ("typed", "completed"),
    [
        ("get /pl", ["get /plain"]),
        ("get /sp", ['get "/sp ace"']),
        ('get "/sp a', ['get "/sp ace"']),
        ("get '/sp", ["get '/sp ace'"]),
        ('get "/pl', ['get "/plain"']),
        ("get /a", ["get '/a \"b\" c'"]),
        ("get /it", []),
        ("get /a --r", ["get /a --raw"]),
        ("set /a --file /dev/nul", ["set /a --file /dev/null"]),
        ("getE", ["getEphemerals"]),
        ("reconfig -a", ["reconfig -add"]),
        ("reconfig -", [f"reconfig {option}" for option in ("-add", "-file", "-members", "-remove", "-s", "-v")]),
    ],
)
async def test_a_path_with_blanks_is_completed_in_quotes(
    typed: str, completed: list[str], nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(LiveShell, "client", _OneParent())
    shell = LiveShell(SETTINGS, nursery, prints_states=False)

    def lines() -> list[str]:
        found = CommandCompleter(shell).get_completions(Document(typed), CompleteEvent())
        return [typed[: len(typed) + each.start_position] + each.text for each in found]

    assert await trio.to_thread.run_sync(lines) == completed


# --- typed lines that are kept ------------------------------------------------------------------------

SECRET = [
    "addauth digest super:PW",
    "  addauth digest super:PW",
    "\taddauth   digest super:PW",
    "AddAuth digest super:PW",
    '"addauth" digest super:PW',
    "adauth digest super:PW",
    "addauht digest super:PW",
    "addauth sasl PW",
    "ls /\naddauth digest super:PW\nget /a",
    "ls /; addauth digest super:PW",
    "add auth digest super:PW",
    "authadd digest super:PW",
    "setAcl /a auth:alice:PW:cdrwa",
    "create /a data digest:alice:PW:cdrwa",
    "zkstore shell --auth digest:super:PW get /a",
    "set /app/db-password PW",
]
OTHERS = [
    "ls /",
    "get -s /app/config",
    'create /test "count=0"',
    "setAcl /a world:anyone:r",
    "setAcl /a ip:10.0.0.1:cdrwa",
    "create /digest x",
    "whoami",
    "addWatch -m PERSISTENT /a",
    "reconfig -add server.4=zk4:2888:3888;2181",
]


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "zkstore" / "shell_history"


@pytest.mark.parametrize("line", SECRET)
def test_a_password_stays_out_of_the_history_file_but_can_be_recalled_until_exit(state: Path, line: str) -> None:
    history = open_history()
    for each in ("ls /", line, "ls /b"):
        history.append_string(each)
    assert history.get_strings() == ["ls /", line, "ls /b"]
    assert "PW" not in state.read_text()
    assert list(open_history().load_history_strings()) == ["ls /b", "ls /"]


def test_other_lines_are_saved_for_their_owner_alone(state: Path) -> None:
    history = open_history()
    for line in OTHERS:
        assert not holds_secret(line)
        history.append_string(line)
    assert list(open_history().load_history_strings()) == OTHERS[::-1]
    assert state.stat().st_mode & 0o777 == 0o600


def test_a_history_file_that_others_can_read_is_closed_to_them(state: Path) -> None:
    state.parent.mkdir()
    FileHistory(state).store_string("ls /")
    state.chmod(0o644)
    assert list(open_history().load_history_strings()) == ["ls /"]
    assert state.stat().st_mode & 0o777 == 0o600


def test_without_a_place_for_the_file_lines_are_remembered_until_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "file"))
    assert isinstance(open_history(), InMemoryHistory)


def test_a_user_without_a_home_can_type_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(_: int) -> None:
        raise KeyError

    for name in ("HOME", "XDG_STATE_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr("pwd.getpwuid", unknown)
    assert isinstance(open_history(), InMemoryHistory)
