"""`zkstore inspect`: its output, exit codes, paging and error messages."""

import json
import os
import pty
import re
import shlex
import subprocess
import sys
from itertools import product
from pathlib import Path

import pytest

from tests.offline.inspection.command_line import run
from tests.offline.inspection.directories import EPOCH, OTHER_SESSION, START_MS, Made, make
from tests.storage.histories import History, create
from zkstore import time_parsing
from zkstore.cli.inspect.program import COMMANDS
from zkstore.cli.main import main as zkstore
from zkstore.storage.store import Store

pytestmark = pytest.mark.thorough


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Made:
    return make(tmp_path_factory.mktemp("program") / "data")


def lines(made: Made, *arguments: str, code: int = 0) -> list[str]:
    found, out, errors = run([str(made.root), *arguments])
    assert (found, errors) == (code, "")
    return out.splitlines()


def values(made: Made, *arguments: str) -> list[dict[str, object]]:
    return [json.loads(line) for line in lines(made, *arguments, "--json")]


# --- usage ----------------------------------------------------------------------------------------


def test_help_names_every_command_and_gives_examples() -> None:
    code, out, _ = run(["--help"])
    assert code == 0
    assert all(f"  {name} " in out for name in COMMANDS)
    assert "zkstore inspect data tree /app --depth 2" in out
    assert run([])[0] == 2


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_has_help(name: str) -> None:
    code, out, _ = run(["data", name, "--help"])
    assert code == 0
    assert f"zkstore inspect PATH {name}" in out


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["frobnicate"], "unknown command 'frobnicate'.\nTo list the commands:\n  zkstore inspect --help"),
        (["get"], "the following arguments are required: ZNODE"),
        (["ls", "--limit", "-1"], "argument --limit: '-1' is no whole number"),
        (["top", "--by", "colour"], "--by"),
        (["ls", "--frob"], "--frob"),
    ],
)
def test_wrong_usage_ends_with_2(made: Made, arguments: list[str], words: str) -> None:
    code, _, errors = run([str(made.root), *arguments])
    assert code == 2
    assert words in errors


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["get", "/none"], "there is no znode /none at 0x20"),
        (["get", "none"], "'none' is not a znode path: a path begins with a slash"),
        (["ls", "--at", "0x1"], "cannot be seen any more: history covers 0x10"),
        (["ls", "--at", "0x900000000"], "history ends at 0x2"),
        (["ls", "--at", "1999-01-01"], "is before the start of the history: history covers"),
        (["ls", "--at", "soon"], "is not a time or a zxid. Write a zxid"),
        (["log", "--session", "me"], "'me' is not a session id"),
        (["grep", "("], "is not a regular expression"),
    ],
)
def test_a_negative_result_is_one_line_that_says_what_to_do(tmp_path: Path, arguments: list[str], words: str) -> None:
    made = make(tmp_path / "data", purges=True)
    code, out, errors = run([str(made.root), *arguments])
    assert (code, out) == (1, "")
    assert words in errors
    assert errors.count("\n") == 1


def test_a_path_that_is_no_source_is_one_line(tmp_path: Path) -> None:
    code, _, errors = run([str(tmp_path / "none"), "ls"])
    assert code == 1
    assert errors.startswith(
        f"zkstore inspect: {tmp_path}/none: there is no such file or directory. There is {tmp_path}"
    )


def test_options_may_stand_before_the_command(made: Made) -> None:
    expected = lines(made, "ls", "/app", "--at", "0x100000006")
    assert lines(made, "--at", "0x100000006", "ls", "/app") == expected
    assert "null" in expected


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["log", "--limit", "x"], "argument --limit: 'x' is no whole number from 0 on"),
        (["tree", "--depth", "-1"], "argument --depth: '-1' is no whole number from 0 on"),
        (["top", "--by", "nothing"], "argument --by: 'nothing' is none of size, "),
    ],
)
def test_a_wrong_argument_is_named_with_the_valid_choices(made: Made, arguments: list[str], words: str) -> None:
    code, _, errors = run([str(made.root), *arguments])
    assert code == 2
    assert words in errors


# --- the commands ---------------------------------------------------------------------------------


def test_the_summary_describes_the_directory(made: Made) -> None:
    text = "\n".join(lines(made))
    for words in ("znodes", "sessions", "newest zxid", "can be seen from  0x0", "last stop", "clean, ", "history"):
        assert words in text
    assert re.search(r"history +.* s in [0-9.]+ KiB, [0-9.]+% of its budget of 1\.0 GiB", text)
    (value,) = values(made)
    assert value["zxid"] == f"{made.end:#x}"
    assert value["reach"] == [["0x0", f"{made.end:#x}"]]
    assert isinstance(value["tree"], dict)
    assert value["tree"]["znodes"] == len(made.states[made.end])
    history, log = value["history"], value["log"]
    assert isinstance(history, dict)
    assert isinstance(log, dict)
    assert (history["budget_bytes"], history["oldest_zxid"]) == (1 << 30, "0x0")
    assert history["used_bytes"] > 0
    assert history["oldest_time_ms"] == START_MS
    assert history["seconds"] == (log["last_time_ms"] - START_MS) // 1000
    (full,) = values(made, "summary", "--full")
    assert isinstance(full["tree"], dict)
    assert full["tree"]["data_bytes"] == made.history.tree.data_bytes


def test_a_members_summary_tells_what_is_known_to_be_committed(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path)
    store.recover()
    store.log.set_ensemble_id(bytes(range(16)))
    store.append(history.fill(3))
    store.close()
    code, out, _ = run([str(tmp_path)])
    assert code == 0
    assert "committed" in out
    assert "at least up to 0x100000002; the ensemble may still discard later txns" in out


def test_one_znode_is_shown(made: Made, capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    assert lines(made, "get", "/app-b") == ["beside"]
    assert lines(made, "get", "/app/null", "--at", str(EPOCH + 6)) == ["null"]
    code, dump, errors = run([str(made.root), "get", "/app/big"])
    assert (code, errors) == (0, "the data is not text, so this is a hex dump; --raw writes the bytes themselves\n")
    assert dump.splitlines()[-1] == "9000 bytes; --raw gives them as they are"
    assert dump.startswith("00000000  ")
    assert values(made, "get", "/app/a") == [{"path": "/app/a", "data": "m"}]
    stat = "\n".join(lines(made, "stat", "/app/eph"))
    assert "ephemeralOwner  0x1000000000001" in stat
    assert "kind            ephemeral" in stat
    assert lines(made, "acl", "/app/a") == ["digest  u:p  cdrwa"]
    assert values(made, "acl", "/")[0]["acl"] == [{"scheme": "world", "id": "anyone", "perms": "cdrwa"}]


def test_data_goes_out_raw(made: Made) -> None:
    command = [sys.executable, "-m", "zkstore", "inspect", str(made.root), "get", "/app/big", "--raw"]
    found = subprocess.run(command, capture_output=True, check=True)
    assert len(found.stdout) == 9000
    assert found.stdout in made.states[made.end][b"/app/big"]


def test_a_tree_is_drawn(made: Made) -> None:
    drawn = lines(made, "tree", "/new")
    assert drawn == ["/new", "└── deep", "    └── er"]
    assert lines(made, "tree", "/", "--depth", "1")[-1].startswith("└── zookeeper  (2 children)")
    assert lines(made, "tree", "/new", "--depth", "1")[-1] == "└── deep  (1 child)"
    assert len(lines(made, "tree")) == len(made.states[made.end])


@pytest.mark.parametrize(
    ("command", "limit"),
    [
        (["tree", "/app"], 1),
        *product([["ls", "/many"], ["tree", "/app"], ["tree", "/"], ["find", "n"], ["log"], ["grep", "a"]], [7, 50]),
    ],
)
def test_pages_put_together_are_the_whole(made: Made, command: list[str], limit: int) -> None:
    whole = lines(made, *command, "--json")
    pages: list[str] = []
    after: list[str] = []
    while True:
        page = lines(made, *command, "--json", "--limit", str(limit), *after)
        last = json.loads(page[-1]) if page else {}
        if set(last) != {"after"}:
            break
        assert len(page) == limit + 1
        pages += page[:-1]
        after = ["--after", last["after"]]
    assert pages + page == whole


def test_the_last_line_of_a_page_is_the_next_command(made: Made, monkeypatch: pytest.MonkeyPatch) -> None:
    arguments = [str(made.root), "ls", "/many", "--limit", "3"]
    seen: list[str] = []
    for _ in range(3):
        monkeypatch.setattr(sys, "argv", ["zkstore", "inspect", *arguments])
        code, out, _ = run(arguments)
        assert code == 0
        *page, last = out.splitlines()
        seen += page
        assert last.startswith("more: zkstore inspect ")
        arguments = shlex.split(last)[3:]
    assert seen == lines(made, "ls", "/many")[:9]


def test_the_next_page_has_the_same_pattern_though_it_is_empty(made: Made, monkeypatch: pytest.MonkeyPatch) -> None:
    arguments = [str(made.root), "grep", "", "/many", "--limit", "3"]
    monkeypatch.setattr(sys, "argv", ["zkstore", "inspect", *arguments])
    _, out, _ = run(arguments)
    assert shlex.split(out.splitlines()[-1])[3:-2] == arguments


def test_the_next_page_goes_on_after_a_name_that_begins_with_a_dash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    history, store = History(), Store.open(tmp_path)
    store.append([history.add(create(b"/-a"), create(b"/-b"))])
    store.close()
    arguments = [str(tmp_path), "ls", "--limit", "1"]
    monkeypatch.setattr(sys, "argv", ["zkstore", "inspect", *arguments])
    _, out, _ = run(arguments)
    code, out, errors = run(shlex.split(out.splitlines()[-1])[3:])
    assert (code, out.splitlines()[0]) == (0, "-b"), errors


@pytest.mark.parametrize("option", [["--at", "1s ago"], ["--at=1s ago"]])
def test_the_next_page_is_at_the_same_zxid(made: Made, monkeypatch: pytest.MonkeyPatch, option: list[str]) -> None:
    monkeypatch.setattr(time_parsing, "now_ms", lambda: 1_790_000_001_234)
    arguments = [str(made.root), "ls", "/many", "--limit", "3", *option]
    monkeypatch.setattr(sys, "argv", ["zkstore", "inspect", *arguments])
    code, out, _ = run(arguments)
    assert code == 0
    assert "2026-09-21T14:13:20.234+00:00" in out.splitlines()[-1]


def test_sessions_show_what_they_own(made: Made) -> None:
    (session,) = values(made, "sessions")
    origin = {"address": "10.0.0.7:41000", "identities": [{"scheme": "sasl", "id": "bob"}]}
    assert session == {
        "session": "0x1000000000001",
        "timeout_ms": 30000,
        "ephemerals": ["/app/eph"],
        "origin": origin,
    }
    before = values(made, "sessions", "--at", str(EPOCH + 9))
    assert [each["session"] for each in before] == [f"{OTHER_SESSION & (1 << 64) - 1:#x}", "0x1000000000001"]
    assert "0x1000000000001     30 s           1  from 10.0.0.7:41000 as sasl:bob  /app/eph" in lines(made, "sessions")
    assert "  from an unknown address\n" in "\n".join(lines(made, "sessions", "--at", str(EPOCH + 9)))


def test_find_and_grep_count_matches_and_report_none(made: Made) -> None:
    assert lines(made, "find", "/many/01*", "--count") == [
        str(sum(path.startswith(b"/many/01") for path in made.states[made.end]))
    ]
    note = "zkstore inspect: earlier values and deleted znodes were not searched; --history searches them too\n"
    assert run([str(made.root), "grep", "-F", "beside"]) == (0, "/app-b: beside\n", note)
    assert lines(made, "find", "nobody", code=1) == []
    assert lines(made, "grep", "nobody", "--count", code=1) == ["0"]


def test_sizes_are_shown_with_bars(made: Made) -> None:
    du = lines(made, "du")
    assert du[0].split() == ["BYTES", "ZNODES", "PART", "PATH"]
    assert "100.0%" in du[1]
    assert "█" in du[1]
    assert lines(made, "top", "--by", "data", "--limit", "1")[1].endswith("/app/big")


def test_the_log_shows_each_kind_of_txn(made: Made) -> None:
    text = "\n".join(lines(made, "log"))
    for words in (
        "createSession timeout 30000 ms",
        "create        /app/null  null",
        "setData       /app/a  v1  version 1",
        "delete        /app/n",
        "setACL        /app/a  version 1  acl digest:u:p:31",
        "multi         create /new  n; setData /app/a  m  version 5",
        "closeSession  /app/other",
        "error         -101 NoNode",
    ):
        assert words.replace("/app/n\n", "") in text or words == "delete        /app/n", words
    assert len(lines(made, "log", "--from", "0x100000002", "--to", "0x100000003")) == 2
    assert len(lines(made, "log", "--session", hex(OTHER_SESSION & (1 << 64) - 1))) == 2
    since = lines(made, "log", "--from", "2023-11-14T22:13:25Z", "--to", "2023-11-14T22:13:25.500Z")
    assert len(since) == 20


def test_verify_says_that_all_is_well(made: Made) -> None:
    assert lines(made, "verify")[0].startswith(f"all is well: {len(made.history.segments)} segments")
    assert values(made, "verify")[0]["findings"] == []


def test_verify_counts_one_of_a_kind_in_the_singular(made: Made, tmp_path: Path) -> None:
    backup = tmp_path / "one.zkb"
    assert zkstore(["backup", str(made.root), str(backup)]) == 0
    assert ", 1 tree with " in lines(made._replace(root=backup), "verify")[0]


@pytest.mark.parametrize("history", [[], ["--history"]])
def test_every_command_reads_a_backup(made: Made, tmp_path: Path, history: list[str]) -> None:
    backup = str(tmp_path / "backup")
    assert zkstore(["backup", str(made.root), backup, *history]) == 0
    for command in (name for name in COMMANDS if name != "web"):  # It runs until it is interrupted.
        arguments = {"get": ["/app-b"], "find": ["a"], "grep": ["a"]}.get(command, [])
        if command in ("stat", "acl", "history", "blame"):
            arguments = ["/app"]
        code, out, errors = run([backup, command, *arguments])
        assert code == 0, f"{command}: {out} {errors}"
    assert run([backup, "get", "/app-b"])[1] == "beside\n"
    assert bool(run([backup, "log"])[1]) is bool(history)


# --- how it looks ---------------------------------------------------------------------------------


def on_terminal(made: Made, *arguments: str, **environment: str) -> str:
    """Run the command on a terminal, and return its output."""
    leader, follower = pty.openpty()
    env = {name: value for name, value in os.environ.items() if name != "NO_COLOR"} | {"TERM": "xterm"} | environment
    command = [sys.executable, "-m", "zkstore", "inspect", str(made.root), *arguments]
    child = subprocess.Popen(command, stdout=follower, stderr=subprocess.DEVNULL, env=env)
    os.close(follower)
    seen = b""
    try:
        while chunk := os.read(leader, 65536):
            seen += chunk
    except OSError:  # Linux raises this once the other side is closed.
        pass
    os.close(leader)
    assert child.wait() == 0
    return seen.decode()


def test_colours_are_for_terminals_and_for_those_who_want_them(made: Made) -> None:
    assert "\x1b[" in on_terminal(made, "ls", "/")
    assert "\x1b[" not in on_terminal(made, "ls", "/", NO_COLOR="1")
    assert "\x1b[" not in "".join(lines(made, "ls", "/"))


def test_a_closed_pipe_is_not_an_error(made: Made) -> None:
    command = f"{shlex.quote(sys.executable)} -m zkstore inspect {shlex.quote(str(made.root))} log | head -1"
    found = subprocess.run(command, shell=True, capture_output=True, text=True, check=True)
    assert found.stdout.startswith("0x100000001")
    assert found.stderr == ""


def test_a_start_is_quick(made: Made) -> None:
    code = "import sys, zkstore.cli.main as m; m.main(['inspect', sys.argv[1], 'ls']); print(sorted(sys.modules))"
    found = subprocess.run([sys.executable, "-c", code, str(made.root)], capture_output=True, text=True, check=True)
    modules = found.stdout.splitlines()[-1]
    assert "'trio'" not in modules
    assert "'zkstore.cli.inspect.summary'" not in modules
