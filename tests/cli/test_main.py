"""The `zkstore` command: dispatch to subcommands, help and usage errors."""

from pathlib import Path

import pytest

import zkstore
from zkstore.cli import main as cli
from zkstore.cli import verify
from zkstore.version import VERSION


@pytest.mark.parametrize("arguments", [["--help"], ["-h"], ["help"]])
def test_help_names_every_command_and_gives_an_example(
    arguments: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(arguments) == 0
    text = capsys.readouterr().out
    for name in cli.COMMANDS:
        assert f"\n  {name} " in text
    assert "zkstore put /hello world" in text


def test_help_begins_with_a_dozen_commands_for_every_day(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--help"]) == 0
    heading, *lines = capsys.readouterr().out.split("\n\n")[2].splitlines()
    assert (heading, len(lines)) == ("Every day:", 12)


def test_without_a_command_the_help_comes_with_the_exit_code_of_wrong_usage(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert cli.main([]) == 2
    assert "usage: zkstore COMMAND" in capsys.readouterr().out


@pytest.mark.parametrize("arguments", [["--version"], ["-V"], ["version"]])
def test_the_version_is_printed(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(arguments) == 0
    assert capsys.readouterr().out == f"zkstore {VERSION}\n"
    assert zkstore.__version__ == VERSION


def test_help_with_a_command_is_that_command_s_help(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="0"):
        cli.main(["help", "backup"])
    assert capsys.readouterr().out.startswith("usage: zkstore backup ")
    assert cli.main(["help", "bakup"]) == 2
    assert "zkstore backup --help" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("typed", "advice"),
    [
        ("compact", "zkstore scrub --compact"),
        ("defrag", "zkstore scrub --compact"),
        ("repair", "zkstore verify DIR"),
        ("shell exists /a", "did you mean stat?"),
        ("inspect a diff b", "zkstore diff a b"),
        ("inspect ls data /app", "zkstore inspect data ls /app"),
        ("inspect - ls /", "save it to a file"),
    ],
)
def test_a_guess_leads_to_the_right_command(typed: str, advice: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(typed.split()) == 2
    assert advice in capsys.readouterr().err


def test_an_unknown_command_is_refused_with_a_line_to_copy(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["sevre"]) == 2
    assert capsys.readouterr() == ("", "zkstore: unknown command 'sevre'.\nDid you mean serve?\n  zkstore serve\n")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("-v", "--version"),
        ("start", "serve"),
        ("zkCli.sh", "shell"),
        ("stat", "shell stat /a"),
        ("deleteall", "shell deleteall /a"),
    ],
)
def test_the_arguments_of_zookeepers_scripts_are_understood(
    typed: str, meant: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main([typed, "/a"]) == 2
    assert capsys.readouterr().err.splitlines()[2] == f"  zkstore {meant}"


@pytest.mark.parametrize("name", sorted(cli.COMMANDS))
def test_every_command_explains_itself(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    try:
        code = cli.main([name, "--help"])
    except SystemExit as leaving:
        code = int(leaving.code or 0)
    assert code == 0
    assert "example" in capsys.readouterr().out.lower()


@pytest.mark.parametrize(
    ("raised", "code", "told"),
    [
        (KeyboardInterrupt(), 130, ""),
        (BaseExceptionGroup("tasks", [BaseExceptionGroup("more", [KeyboardInterrupt()])]), 130, ""),
        (PermissionError(13, "Permission denied", "/root/x"), 1, "zkstore verify: /root/x: Permission denied\n"),
    ],
)
def test_users_see_no_traceback(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], raised: BaseException, code: int, told: str
) -> None:
    def end(arguments: list[str]) -> int:
        raise raised

    monkeypatch.setattr(verify, "main", end)
    assert cli.main(["verify", "data"]) == code
    assert capsys.readouterr().err == told


def test_a_deleted_working_directory_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    gone = tmp_path / "gone"
    gone.mkdir()
    monkeypatch.chdir(gone)
    gone.rmdir()
    assert cli.main(["serve"]) == 1
    assert capsys.readouterr().err.startswith("zkstore serve: the current directory is gone; change to one")
