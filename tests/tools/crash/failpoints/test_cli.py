"""The failpoint sweep's command line and report."""

import json
from pathlib import Path

import pytest

from tools.crash.failpoints import cli
from tools.crash.failpoints.trial import TrialOutcome


def fake(name: str, action: str, load: str, problems: list[str]) -> TrialOutcome:
    return TrialOutcome(name, action, load, has_struck=not problems, answered=10, problems=problems)


@pytest.fixture
def _faked(monkeypatch: pytest.MonkeyPatch) -> None:
    class FakeTrial:
        def __init__(self, name: str, action: str, load: object, root: Path, fork_server: object) -> None:
            (root / "kept").write_text("a log")
            problems = ["it is lost"] if (name, action) == ("log.cut.after_sync", "crash") else []
            self._outcome = fake(name, action, getattr(load, "__name__", ""), problems)

        def run(self) -> TrialOutcome:
            return self._outcome

    monkeypatch.setattr(cli, "Trial", FakeTrial)


@pytest.mark.usefixtures("_faked")
def test_a_failed_trial_is_reported_and_its_files_are_kept(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["log.cut", "--output", str(tmp_path)]) == 1
    captured = capsys.readouterr()
    assert "failpoints 3, of which 3 were reached" in captured.out
    assert "FAILED     log.cut.after_sync=crash in tail: it is lost" in captured.out
    assert "WRONG log.cut.after_sync=crash in tail" in captured.err
    assert (tmp_path / "log.cut.after_sync-crash-tail" / "kept").read_text() == "a log"


@pytest.mark.usefixtures("_faked")
def test_the_json_report_has_every_trial(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["log.cut", "--action", "delay", "--json", "--output", str(tmp_path)]) == 0
    report = json.loads(capsys.readouterr().out)
    assert [one["name"] for one in report] == ["log.cut.before_write", "log.cut.before_sync", "log.cut.after_sync"]
    assert list(tmp_path.iterdir()) == []


def test_a_filter_that_matches_nothing_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["no.such.place"]) == 2
    assert "no trial matches" in capsys.readouterr().err
