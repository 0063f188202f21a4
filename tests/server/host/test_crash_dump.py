"""A bug in the server stops it like a broken invariant does, and leaves a crash dump."""

import json
import re
from contextlib import suppress
from pathlib import Path

import pytest

from zkstore.cli.serve import program as serve
from zkstore.errors import StorageError
from zkstore.offline.inspection.source import open_source
from zkstore.server.config.config import Config
from zkstore.server.host import crash_dump
from zkstore.server.service import Service


def break_tick(service: Service) -> None:
    """Simulate a programming error."""
    raise KeyError("the session that was here")


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Config:
    monkeypatch.setattr(Service, "_check_memory", break_tick)
    return Config(data_dir=tmp_path / "data", client_host="127.0.0.1", client_port=0, admin_enabled=False)


def test_a_bug_stops_the_server_with_one_line_and_a_crash_dump(
    config: Config, capsys: pytest.CaptureFixture[str]
) -> None:
    serve.logs.configure(serve.sys.stderr, "warning", {})
    assert serve.run(config) == 1
    [line] = capsys.readouterr().err.splitlines()
    message = json.loads(line)["message"]
    told = re.fullmatch(
        r"this program is broken at zxid 0x0: KeyError: 'the session that was here' "
        r"\(test_crash_dump\.py, line \d+\)\. This server stops; the evidence is in (\S+), and in the log in (\S+)",
        message,
    )
    assert told is not None, message
    assert Path(told[1]).parent == Path(told[2]) == config.data_dir
    facts = json.loads(Path(told[1], "facts.json").read_text())
    assert "break_tick" in "".join(facts["traceback"])
    with open_source(Path(told[1])) as source:
        assert source.view().get(b"/zookeeper") is not None


def test_without_space_for_the_dump_the_log_says_where_it_happened(
    config: Config, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(path: Path) -> None:
        raise StorageError("no space", where=path)

    monkeypatch.setattr(crash_dump, "make_directory", refuse)
    serve.logs.configure(serve.sys.stderr, "warning", {})
    assert serve.run(config) == 1
    place, last = map(json.loads, capsys.readouterr().err.splitlines())
    assert "break_tick" in place["exception"]
    assert "the tree could not be saved" in last["message"]


def test_simultaneous_bugs_are_each_reported() -> None:
    group = ExceptionGroup("", [AssertionError("one\nline"), ExceptionGroup("", [ValueError()])])
    for error in (group.exceptions[0], group.exceptions[1].exceptions[0]):
        with suppress(AssertionError, ValueError):
            raise error
    first, second = crash_dump.as_invariant_errors(group, 7).exceptions
    assert str(first).startswith("this program is broken at zxid 0x7: AssertionError: one line (test_crash_dump.py")
    assert str(second).startswith("this program is broken at zxid 0x7: ValueError (test_crash_dump.py")
