"""Short torture runs: the client's recipes pass, and kazoo's lock does not."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tools.crash.torture import cli

BRIEF = ["--servers=1", "--copies=1", "--timeout-ms=1000", "--turns-a-round=20"]


@pytest.mark.heavy
def test_the_recipes_keep_their_guarantees_under_faults(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    faults = "--faults=lost-answers,pause-holder,block,kill"
    code = cli.main([*BRIEF, faults, "--turns=100", "--seed=1", f"--output={tmp_path}"])
    report = capsys.readouterr().out
    assert code == 0, report
    assert re.search(r"guarded writes in the log: \d{2}", report)
    assert re.search(r"faults, [1-9]", report)
    assert not list(tmp_path.iterdir())


@pytest.mark.heavy
def test_a_paused_holder_of_kazoos_lock_is_caught_writing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tools.crash.torture.run._LASTS_TIMEOUTS", (4,))
    flags = [*BRIEF, "--faults=pause-holder", "--kazoo", "--workers=2", "--turns=1", f"--output={tmp_path}"]
    # On a busy machine the other worker may not get to write during one pause.
    is_caught = any(cli.main(flags) == 1 for _ in range(5))
    report = capsys.readouterr().out
    assert is_caught, report
    assert "WRONG former holder's write stored" in report
    assert f"kept in {next(tmp_path.iterdir())}" in report


@pytest.mark.parametrize("flag", ["--recipes=lok", "--faults=", "--styles=tornado", "--turns=0"])
def test_a_bad_flag_is_named(flag: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        cli.main([flag])
    assert f"argument {flag.partition('=')[0]}: " in capsys.readouterr().err
