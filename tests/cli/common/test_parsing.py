"""What is said to those who mistype an argument."""

from importlib import import_module

import pytest

from zkstore.cli.main import COMMANDS, main


def complaint(capsys: pytest.CaptureFixture[str], command: str, *arguments: str) -> list[str]:
    """The lines that `zkstore COMMAND ARGUMENTS` says of wrong usage."""
    try:
        code = main([command, *arguments])
    except SystemExit as leaving:
        code = leaving.code
    assert code == 2
    out, err = capsys.readouterr()
    assert out == ""
    return str(err).splitlines()


@pytest.mark.parametrize("command", COMMANDS)
def test_a_wrong_option_costs_two_lines(capsys: pytest.CaptureFixture[str], command: str) -> None:
    arguments = [".", "ls", "--no-such"] if command == "inspect" else ["--no-such", "x", "y"]
    if command == "export":
        arguments.append("--format=jsonl")
    usage, wrong = complaint(capsys, command, *arguments)
    if command == "observe":  # It looks for its servers before it parses any option.
        assert wrong.endswith("there is no option --no-such")
    else:
        assert "there is no option --no-such; it has --help" in wrong
    assert usage.startswith(f"usage: zkstore {command} ")
    assert usage.endswith("; see --help")


def test_who_is_observed_is_said_first(capsys: pytest.CaptureFixture[str]) -> None:
    for option in ("--new", "--data-dir=there", "--client-port"):
        wrong = complaint(capsys, "observe", option, "zk1:2888")[1]
        assert f"name the servers before {option.partition('=')[0]}: zk1:2888,zk2:2888" in wrong


def test_options_may_stand_between_the_arguments(capsys: pytest.CaptureFixture[str]) -> None:
    assert import_module("zkstore.cli.diff").main(["/none/a", "--path", "/app", "/none/b"]) == 2
    assert capsys.readouterr().err.startswith("zkstore diff: /none/a: there is no such file or directory")


def test_a_mistyped_option_is_told_from_a_missing_one(capsys: pytest.CaptureFixture[str]) -> None:
    assert complaint(capsys, "serve", "--clientport=5")[1] == (
        "zkstore serve: there is no option --clientport; did you mean --client-port?"
    )


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("serve -p 5", "did you mean --client-port?"),
        ("serve -v", "did you mean --log-level?"),
        ("serve --config zoo.cfg", "name the file without an option"),
        ("status --host a", "did you mean --server?"),
        ("status -json", "did you mean --json?"),
        ("link -V", "`zkstore --version` prints the version"),
    ],
)
def test_the_options_of_other_programs_get_a_hint(capsys: pytest.CaptureFixture[str], typed: str, hint: str) -> None:
    assert complaint(capsys, *typed.split())[1].endswith(hint)


def test_a_setting_by_its_name_in_a_zoo_cfg_leads_to_the_option(capsys: pytest.CaptureFixture[str]) -> None:
    assert complaint(capsys, "serve", "--snapCount", "5")[1].endswith("did you mean --checkpoint-txns?")


def test_what_must_be_given_stands_in_the_usage(capsys: pytest.CaptureFixture[str]) -> None:
    assert complaint(capsys, "export", "data") == [
        "usage: zkstore export SOURCE OUT --format FORMAT [options]; see --help",
        "zkstore export: the following arguments are required: OUT, --format",
    ]
    assert complaint(capsys, "serve", "zoo.cfg", "more.cfg") == [
        "usage: zkstore serve [CONFIG] [options]; see --help",
        "zkstore serve: 'more.cfg' is one argument too many",
    ]
