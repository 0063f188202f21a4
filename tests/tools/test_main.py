"""`python -m tools`."""

import os
import re
import sys
from contextlib import suppress
from unittest.mock import patch

import pytest

from tools.__main__ import COMMANDS, main
from tools.harness.old_releases import ROOT


def test_the_help_lists_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([]) == 0
    assert re.findall(r"(?m)^  (\S+)  ", capsys.readouterr().out) == list(COMMANDS)


@pytest.mark.parametrize("name", COMMANDS)
def test_a_command_has_help(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    with patch.object(sys, "argv", []), patch.dict(os.environ), suppress(SystemExit):
        main([name, "--help"])
    assert "usage: " in capsys.readouterr().out


def test_a_mistyped_command_gets_a_suggestion(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["simulat"]) == 2
    assert "Did you mean simulate?" in capsys.readouterr().err


def test_the_manual_names_only_commands_that_exist() -> None:
    text = "".join(path.read_text() for path in (ROOT / "tools/README.md", *ROOT.glob("zkstore/manual/*.md")))
    assert set(re.findall(r"-m tools ([a-z][a-z-]*)", text)) <= COMMANDS.keys()
