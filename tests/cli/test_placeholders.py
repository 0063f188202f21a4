"""No command passes forgotten data or a hidden digest off as real."""

import json
from pathlib import Path

import pytest

from tests.storage.secret_search import usual
from zkstore.cli.main import main

Capture = pytest.CaptureFixture[str]
THEN = "0x100000004"
NAMED = "/app/db holds a placeholder for forgotten data"


@pytest.fixture(autouse=True)
def forgotten_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    usual(tmp_path / "data")
    assert main(["forget", "/app/db", "--data-dir", "data"]) == 0


def last_line(capsys: Capture, command: str, code: int) -> str:
    capsys.readouterr()
    assert main(command.split()) == code
    out, errors = capsys.readouterr()
    return (errors if command.startswith("diff") else out).splitlines()[-1]


def write_lines(**znode: object) -> None:
    lines = [{"format": "zkstore tree", "version": 1, "zxid": "0x1"}, znode]
    Path("lines").write_text("\n".join(map(json.dumps, lines)) + "\n")


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("restore", 1),
        ("export --format apache", 1),
        ("export --format jsonl", 0),
        ("export --format sqlite", 0),
        ("backup --history", 0),
    ],
)
def test_a_copy_names_forgotten_data_and_fails_if_it_is_for_a_server(capsys: Capture, command: str, code: int) -> None:
    said = last_line(capsys, f"{command} data then --at {THEN}", code)
    assert NAMED in said and "damage" not in said
    assert Path("then").exists()
    assert "a placeholder" not in last_line(capsys, f"{command} data now", 0)


@pytest.mark.parametrize(
    ("write", "read"),
    [("backup", "restore"), ("export --format jsonl", "import"), ("export --format apache", "import")],
)
def test_forgotten_data_is_still_known_in_a_copy(capsys: Capture, write: str, read: str) -> None:
    main(f"{write} data copy --at {THEN}".split())
    assert NAMED in last_line(capsys, f"{read} copy new", 1)


def test_trees_with_forgotten_data_are_not_called_equal(capsys: Capture) -> None:
    assert NAMED in last_line(capsys, f"diff data@{THEN} data@{THEN}", 2)
    assert NAMED in last_line(capsys, f"diff data@{THEN} data", 1)
    assert ": equal" in last_line(capsys, f"diff data@{THEN} data@{THEN} --subtree /zookeeper", 0)


def test_an_import_names_a_hidden_digest(capsys: Capture) -> None:
    write_lines(path="/closed", acl=[[31, "digest", "alice:x"]])
    assert "the ACL of /closed has the hidden digest alice:x" in last_line(capsys, "import lines new", 1)


def test_a_lone_parenthesis_is_named_but_is_no_failure(capsys: Capture) -> None:
    write_lines(path="/sign", data="(")
    assert "/sign may hold a placeholder" in last_line(capsys, "import lines new", 0)
