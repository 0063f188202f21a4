"""Short torture runs: the client's recipes pass, and kazoo's lock does not."""

import re
from pathlib import Path

import pytest

from tools.crash import ensemble_cli as cli

BRIEF = ["--load=recipes", "--seed=1", "--servers=1", "--copies=1", "--timeout-ms=1000", "--turns-a-round=20"]


@pytest.mark.heavy
def test_the_recipes_keep_their_guarantees_under_faults(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    faults = "--kinds=lost-answers,pause-holder,block,kill-client"
    code = cli.main([*BRIEF, faults, "--turns=100", f"--output={tmp_path}"])
    report = capsys.readouterr().out
    assert code == 0, report
    assert re.search(r"guarded writes in the log: \d{2}", report)
    assert re.search(r"tried +[1-9]", report)
    assert not list(tmp_path.iterdir())


@pytest.mark.heavy
def test_a_paused_holder_of_kazoos_lock_is_caught_writing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tools.crash.torture.load._LASTS_TIMEOUTS", (4, 4.1))
    flags = [*BRIEF, "--kinds=pause-holder", "--styles=kazoo", "--recipes=lock", "--clients=2", "--turns=1"]
    # On a busy machine the other worker may not get to write during one pause.
    is_caught = any(cli.main([*flags, f"--output={tmp_path}"]) == 1 for _ in range(5))
    report = capsys.readouterr().out
    assert is_caught, report
    assert "WRONG former holder's write stored" in report
    assert f"kept in {tmp_path / 'nemesis-1'}" in report
