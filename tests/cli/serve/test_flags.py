"""The help pages of `zkstore serve`, and of `zkstore observe`, which has the same flags."""

import re

import pytest

from zkstore.cli import observe
from zkstore.cli.serve import flags, program
from zkstore.server.config.settings import SETTINGS


@pytest.fixture(autouse=True)
def narrow_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")


def help_page(capsys: pytest.CaptureFixture[str], *arguments: str, command: str = "serve") -> str:
    with pytest.raises(SystemExit) as stopped:
        (program.main if command == "serve" else observe.main)(list(arguments))
    assert stopped.value.code == 0
    return capsys.readouterr().out


def listed_flags(page: str) -> set[str]:
    return set(re.findall(r"^  (--[\w-]+)", page, re.MULTILINE))


def test_help_fits_two_screens_and_ends_by_naming_help_all(capsys: pytest.CaptureFixture[str]) -> None:
    page = help_page(capsys, "--help")
    assert page.startswith("usage: zkstore serve [CONFIG] [options]\n\nRun a server.")
    assert page.endswith("--help-all.\n")
    assert len(page.splitlines()) <= 80
    assert max(map(len, page.splitlines())) <= 80
    common = {f"--{field.replace('_', '-')}" for field in flags._COMMON}
    assert listed_flags(page) == common | {"--ensemble", "--help-all"}


@pytest.mark.parametrize("option", ["--help", "--help-all"])
@pytest.mark.parametrize(
    ("flag", "default"),
    [
        ("--data-dir DIR", "data"),
        ("--port PORT", "2181"),
        ("--history-enabled BOOL", "false"),
        ("--four-letter-words WORDS", "srvr"),
    ],
)
def test_a_flag_is_shown_with_its_kind_of_value_and_its_default(
    capsys: pytest.CaptureFixture[str], option: str, flag: str, default: str
) -> None:
    page = " ".join(help_page(capsys, option).split())
    assert re.search(rf"{flag} [^(]+\([^)]*default: {default}\)", page)


def test_help_all_lists_every_setting_except_the_ensemble_secret(capsys: pytest.CaptureFixture[str]) -> None:
    page = help_page(capsys, "--help-all")
    expected = {f"--{setting.field.replace('_', '-')}" for setting in SETTINGS} - {"--ensemble-secret"}
    assert listed_flags(page) == expected | {"--check", "--ensemble", "--help-all", "--until-stdin-ends"}
    assert "ZKSTORE_ENSEMBLE_SECRET" in page
    assert "examples:" in page


def test_help_all_lists_flags_under_their_own_headings(capsys: pytest.CaptureFixture[str]) -> None:
    page = help_page(capsys, "--help-all")
    sections = {section.partition(":\n")[0]: listed_flags(section) for section in page.split("\n\n")}
    assert all(sections[heading] for heading in flags._HEADINGS.values())
    for heading, prefix in (
        ("the HTTP port", "--admin-"),
        ("the metrics port for Prometheus", "--metrics-"),
        ("the audit log", "--audit-"),
        ("observing an Apache ZooKeeper ensemble", ("--observe", "--old-servers-")),
    ):
        assert sections[heading] == {flag for flag in listed_flags(page) if flag.startswith(prefix)}


def test_observe_shows_all_flags_under_its_own_name(capsys: pytest.CaptureFixture[str]) -> None:
    page = help_page(capsys, "--help-all", command="observe")
    assert page.startswith("usage: zkstore observe SERVERS")
    assert listed_flags(page) == listed_flags(help_page(capsys, "--help-all"))


def test_a_flag_that_help_omits_is_accepted_and_suggested(capsys: pytest.CaptureFixture[str]) -> None:
    assert flags.parse_flags(["--checkpoint-txns", "5"], "serve", None).checkpoint_txns == "5"
    for typed in ("--snapCount", "--checkpoint-txn"):
        with pytest.raises(SystemExit):
            program.main([typed, "5"])
        assert capsys.readouterr().err.endswith("did you mean --checkpoint-txns?\n")


def test_no_flag_lacks_its_default_or_states_it_twice() -> None:
    explaining = {each.field for each in SETTINGS if each.default_text and "default" in each.help}
    assert explaining == flags._DEFAULT_IN_HELP
