"""A command of another tool is answered with at most three whole commands, which zkstore's own parsers accept."""

import argparse
import re
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from zkstore import manual
from zkstore.cli.common import guesses, tasks
from zkstore.cli.common.parsing import Parser
from zkstore.cli.inspect import hints as inspect_hints
from zkstore.cli.main import main
from zkstore.cli.shell import program as shell
from zkstore.cli.shell.commands import COMMANDS as SHELL_COMMANDS
from zkstore.cli.shell.help_pages import wants_help

SAMPLES = {"SESSION": "0x100003a2b4c0007", "COUNT": "3", "ID": "2", "HOST:PORT": "127.0.0.1:1", "VERSION": "4"}
"""What a user would fill in for the placeholders whose form the parsers check."""

Lines = Callable[[str], list[str]]


class ParsedError(Exception):
    """Ends a command once its arguments are parsed."""


@pytest.fixture
def lines(capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Lines:
    """Run a wrong guess, check each command that it is answered with, and return those commands."""
    monkeypatch.chdir(tmp_path)

    def lines(typed: str) -> list[str]:
        assert exit_code(shlex.split(typed)) == 2
        found = commands_in(capsys.readouterr().err)
        assert 1 <= len(found) <= 3, typed
        for line in found:
            require_valid(line)
        capsys.readouterr()
        assert list(tmp_path.iterdir()) == []
        return found

    return lines


def exit_code(arguments: list[str]) -> object:
    try:
        return main(arguments)
    except SystemExit as leaving:
        return leaving.code


def commands_in(message: str) -> list[str]:
    return re.findall(r"(?m)^  zkstore (.*)$", message)


def require_valid(line: str) -> None:
    """Parse each command of a line with its real parser, and run nothing."""
    real_parse = Parser.parse

    def parse(parser: Parser, arguments: Sequence[str]) -> argparse.Namespace:
        options = real_parse(parser, arguments)
        if not hasattr(options, "as_json"):  # The shell's commands have a second parser, which `run` calls.
            raise ParsedError
        return options

    def run(options: argparse.Namespace) -> int:
        if options.command and not wants_help(options.command):
            SHELL_COMMANDS[options.command[0]].parse(options.command[1:])
        raise ParsedError

    for command in line.removesuffix(" > FILE").split(" | zkstore "):
        words = [SAMPLES.get(word, word) for word in shlex.split(command)]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Parser, "parse", parse)
            patch.setattr(shell, "run", run)
            try:
                assert exit_code(words) == 0, line  # --help and --version end before any parser returns.
            except ParsedError:
                continue


@pytest.mark.parametrize("connection", [[], ["--endpoints=http://127.0.0.1:1", "--tls"]])
def test_every_line_of_the_table_is_a_valid_command(connection: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    found = set()
    for hint in set(guesses.HINTS.values()):
        monkeypatch.setitem(guesses.HINTS, "sample", hint)
        message = guesses.for_task(["sample", *connection])
        assert 1 <= len(commands_in(message)) <= 3, hint
        assert "{" not in message
        found.update(commands_in(message))
    for line in found:
        require_valid(line)


def test_every_page_that_the_table_names_exists() -> None:
    for topic in set(re.findall(r"zkstore manual (\S+)", "\n".join(guesses.HINTS.values()))):
        assert manual.find(topic), topic


def test_no_phrase_has_two_hints() -> None:
    phrases = [phrase for key in (*tasks.THINGS, *tasks.ACTIONS) for phrase in key.split(", ")]
    assert sorted(phrases) == sorted(set(phrases))


def test_no_line_of_the_table_applies_a_preview_or_deletes_a_subtree() -> None:
    for line in commands_in("\n".join(guesses.HINTS.values())):
        assert not {"--apply", "--overwrite", "--force"} & set(line.split())
        if "deleteall" in line or "--subtree" in line:
            assert line.endswith("--dry-run")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("user add alice:hunter2", "init --client NAME"),
        ("set -v 0 /a new", "shell set -v 0 /a new"),
        ("delete -v 0 /a", "shell delete -v 0 /a"),
        ("hset /a host db9", "put /PATH VALUE"),
        ("delete /a 3", "rm /PATH"),
        ("kv put /a 1 --ttl 3600", "shell create -t 60s /PATH VALUE"),
        ("add /a x", "shell create /PATH VALUE"),
        ("find /app -name host", "inspect HOST:PORT find PATTERN /"),
        ("add user alice", "init --client NAME"),
        ("adduser alice", "init --client NAME"),
        ("create-user alice", "init --client NAME"),
        ("grant alice /shop", "access /PATH --grant x509:CN=NAME:r --like role:TEAM"),
        ("passwd alice", "access role:TEAM --new-password NAME"),
        ("acl /shop", "access /"),
        ("replace zk3 zk4", "init --replace OLD NEW"),
        ("upgrade", "init --upgrade"),
        ("rollback /shop", "undo /PATH"),
        ("unlock locks/job", "locks /"),
        ("env /shop/.env", "follow /PATH DIR --file -- COMMAND"),
        ("kv put shop/name 'a b'", "put /PATH VALUE"),
        ("kv put shop/conf @conf.json", "put /PATH --file FILE"),
        ("kv get -recurse shop/", "tree / --data"),
        ("kv history /shop", "history /PATH"),
        ("set shop/threads=4", "put /PATH VALUE"),
        ("set name value NX", "shell create /PATH VALUE"),
        ("config get /shop/threads", "get /PATH"),
        ("config set log-level debug", "serve --help-all"),
        ("del /shop --prefix", "rm -r /PATH"),
        ("rm -f /shop/a", "rm /PATH"),
        ("access add-user bob", "init --client NAME"),
        ("watch /shop -- nginx -s reload", "follow /PATH DIR -- COMMAND"),
        ("member list -w json", "status"),
        ("list members", "status"),
        ("alter user bob", "digest NAME"),
        ("cluster upgrade", "init --upgrade"),
        ("snapshot diff a.db b.db", "diff FILE HOST:PORT --data"),
        ("sys health", "status"),
        ("set-data /a 1", "put /PATH VALUE"),
        ("list-locks", "locks /"),
        ("who-holds /locks/a", "locks /"),
        ("reset --hard /shop", "undo /PATH"),
        ("snapshot save a.db", "backup FILE"),
        ("snapshot restore a.db", "restore FILE NEWDIR"),
        ("stat /a", "shell stat /a"),
        ("help stat", "shell stat --help"),
        ("--server 127.0.0.1:1 status --json", "status --server 127.0.0.1:1 --json"),
        ("-v", "--version"),
        ("-h 127.0.0.1 -p 1 ping", "status --server HOST:PORT"),
        ("frobnicate", "manual frobnicate"),
        # Slips of the keyboard
        ("sevre --host 127.0.0.1", "serve --host 127.0.0.1"),
        ("hisotry /shop", "history /shop"),
        ("pussh config /shop", "push config /shop"),
        ("getAlc /shop", "shell getAcl /shop"),
        ("reste data", "reset --help"),
        ("rollbak /shop", "undo /PATH"),
        # Commands that exist, but not for this task
        ("get shop --prefix", "tree / --data"),
        ("get /shop -w json", "get /PATH --json"),
        ("get pods", "status"),
        ("put /shop -f conf.json", "put /PATH --file FILE"),
        ("lock list", "locks /"),
        ("backup list", "inspect DIR snapshots"),
        ("backup verify a.zkb", "verify SOURCE"),
        ("shell blame /shop", "history --server HOST:PORT /PATH"),
        ("shell --server 127.0.0.1:1/app blame /a", "history --server HOST:PORT /PATH"),
        ("shell --server 127.0.0.1:1/app history /a", "history --server HOST:PORT /PATH"),
        ("restore /shop", "undo /PATH"),
        ("restore /shop", "restore FILE --subtree /PATH --to HOST:PORT --dry-run"),
        ("export /shop", "tree / --data --json"),
        ("export /shop shop.json", "tree / --data --json"),
        ("inspect search a.zkb postgres", "inspect a.zkb grep postgres"),
        ("inspect a.zkb histroy /shop", "inspect a.zkb history /shop"),
        ("inspect a.zkb /shop", "inspect a.zkb get /shop"),
    ],
)
def test_a_guess_leads_to_the_command_for_its_task(lines: Lines, typed: str, meant: str) -> None:
    assert meant in lines(typed)


@pytest.mark.parametrize("word", [*inspect_hints.SYNONYMS, *inspect_hints.OWN_COMMANDS])
def test_every_hint_of_inspect_is_a_valid_command(lines: Lines, word: str) -> None:
    assert all("a.zkb" in line for line in lines(f"inspect a.zkb {word}"))


@pytest.mark.parametrize(
    "option", ["--endpoints zk1", "-http-addr=zk1:1", "--server zk1:1/app", "-p 2182", "-s zk1:1", "--profile prod"]
)
def test_no_line_acts_on_the_default_server_if_the_guess_has_named_another(lines: Lines, option: str) -> None:
    assert lines(f"del /a {option}")[0] == "rm --server HOST:PORT /PATH"
    assert lines(f"{option} defrag") == ["scrub --server HOST:PORT --compact"]
    assert lines(f"du /a {option}")[0] == "inspect HOST:PORT du /"


def test_a_server_among_the_arguments_counts_too(lines: Lines) -> None:
    assert lines("del zk1:2181 /a")[0] == "rm --server HOST:PORT /PATH"


def test_a_respelled_line_keeps_its_server(lines: Lines) -> None:
    assert lines("stat /a --server 127.0.0.1:1") == ["shell --server 127.0.0.1:1 stat /a"]


@pytest.mark.parametrize(
    "option", ["-h zk1 -p 2181", "--endpoints=zk1:1", "--addr zk1:1", "--user root:pw", "--server zk1 --port 2182"]
)
def test_a_respelled_line_repeats_no_option_of_another_tool(lines: Lines, option: str) -> None:
    assert lines(f"{option} history /a") == ["history --server HOST:PORT /a"]
    assert lines(f"hisotry /a {option}") == ["history --server HOST:PORT /a"]
    assert lines(f"stat /a {option}") == ["shell --server HOST:PORT stat /a"]


def test_a_path_in_a_local_folder_is_not_taken_for_a_znode(tmp_path: Path) -> None:
    assert guesses.for_wrong_usage(["restore", str(tmp_path / "missing.zkb")]) == ""


@pytest.mark.parametrize(
    "typed",
    [
        "del /a --user me:secret",
        "hisotry /a --user me:secret",
        "hisotry /a -token=secret",
        "--auth=digest:me:secret status",
        "bakup a --auth digest:me:secret",
        "inspcet a --auth digest:me:secret",
        "inspect a cat /b --auth=digest:me:secret",
    ],
)
def test_a_hint_has_no_password(typed: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(typed.split()) == 2
    assert "secret" not in capsys.readouterr().err


def test_a_hint_names_the_options_that_it_drops() -> None:
    assert "leaves out your option cas" in guesses.for_task(["kv", "delete", "-cas", "a"])
    assert "leaves out" not in guesses.for_task(["kv", "delete", "-recurse", "a"])


@pytest.mark.parametrize(
    "typed", ["get shop/a", "ls shop/a/", "get /shop/a/", "history shop/a", "undo shop/a", "lock shop/a -- true"]
)
def test_a_key_without_a_slash_leads_to_its_path(typed: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert exit_code(typed.split()) == 2
    assert capsys.readouterr().err.endswith("did you mean /shop/a?\n")
