"""The damage sweep's command line and report."""

import json
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from tools.crash.corruption import bad_page, cli
from tools.crash.corruption.damage import DirectoryDamage
from tools.crash.corruption.sample_store import Sample
from tools.crash.corruption.trial import HEALED, RIGHT, WRONG, Run, TrialResult

# The tool forks, and Python warns of that because every xdist worker has threads.
pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")


def test_a_passing_sweep_prints_a_table_of_outcomes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    arguments = ["--only", "format", "--kind", "byte", "--every", "400", "--flips", "0", "--directory", str(tmp_path)]
    assert cli.main([*arguments, "--state", "stopped"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].split() == ["file", "damage", *RIGHT, "wrong"]
    assert lines[-1].endswith("; 0 of them failed")
    assert list(tmp_path.iterdir()) == []


def test_failed_trials_are_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def attempts(
        sample: Sample, damages: Iterable[DirectoryDamage], scratch: Path, *, run: Run, parallel: int
    ) -> Iterator[tuple[DirectoryDamage, TrialResult]]:
        for damage in damages:
            is_wrong = damage.kind == "missing"
            yield damage, TrialResult(WRONG, "a znode is not there") if is_wrong else TrialResult(HEALED, "")

    monkeypatch.setattr(cli, "attempts", attempts)
    monkeypatch.setattr(cli, "_PROGRESS_S", float("inf"))
    arguments = ["--only", "tree/data", "--flips", "0", "--json", "--directory", str(tmp_path)]
    assert cli.main([*arguments, "--state", "stopped", "--state", "crashed"]) == 1
    captured = capsys.readouterr()
    report = json.loads(captured.out)
    assert ["tree/data.mdb", "missing", "wrong", 2] in report["counts"]
    assert report["wrong"][0] == "tree/data.mdb, missing, stopped: wrong: a znode is not there"
    assert captured.err.splitlines() == report["wrong"]


@pytest.mark.parametrize(
    ("kind", "end"), [("unreadable", "no file system can be mounted"), ("none", "0 of them failed")]
)
def test_a_sweep_that_skips_trials_or_has_none_does_not_pass(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, kind: str, end: str
) -> None:
    monkeypatch.setattr(bad_page, "is_available", lambda _: False)
    assert cli.main(["--kind", kind, "--flips", "0", "--state", "stopped", "--directory", str(tmp_path)]) == 2
    assert capsys.readouterr().out.splitlines()[-1].endswith(end)
