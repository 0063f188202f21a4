"""The endurance test: a short run, its verdict, and invalid options."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from tools.crash import endurance
from tools.crash.endurance import Minute, verdict

SOME = [Minute(number, 1000.0, 1.0, 4.0, 9.0, 50.0, 90.0, 60.0, number * 10.0) for number in range(1, 10)]


def test_a_short_run_writes_and_reports_every_interval(disk_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    figures = disk_path / "figures.json"
    flags = ["--minutes", "0.02", "--interval", "0.4", "--connections", "4", "--nodes", "20", "--json", str(figures)]
    endurance.main([*flags, "--work-dir", str(disk_path)])
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == endurance.HEAD
    assert [line.split()[0] for line in lines[1:4]] == ["1", "2", "3"]
    assert lines[4].startswith("median p99 of the last third / of the first:")
    found = json.loads(figures.read_text())
    assert all(minute["requests_per_s"] > 0 and minute["p50_ms"] <= minute["p99_ms"] for minute in found["minutes"])
    assert found["minutes"][-1]["written_mib"] > found["minutes"][0]["written_mib"]
    assert list(disk_path.iterdir()) == [figures]


def test_the_given_rate_is_not_exceeded(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    flags = ["--minutes", "0.06", "--interval", "1.2", "--connections", "2", "--rate", "100"]
    endurance.main([*flags, "--work-dir", str(tmp_path)])
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == endurance.HEAD
    for line in lines[1:4]:
        assert float(line.split()[1]) <= 105


def test_a_stable_server_passes() -> None:
    found = verdict(SOME, 100.0)
    assert found.is_well
    assert (found.p99_growth, found.disk_mib, found.memory_growth) == (1.0, 50.0, 1.0)
    assert "1.00 (goal: at most 1.5)" in found.text()


@pytest.mark.parametrize(
    ("numbers", "changes", "text"),
    [
        ([-2, -3], {"p99_ms": 6.1}, "1.52 (goal"),
        ([2], {"disk_mib": 101.0}, "101 MiB at most, of a budget of 100 MiB"),
        ([-2, -3], {"anonymous_mib": 90.0}, "it grows"),
    ],
)
def test_a_server_that_gets_slower_or_larger_fails(numbers: list[int], changes: dict[str, float], text: str) -> None:
    minutes = SOME.copy()
    for number in numbers:
        minutes[number] = replace(minutes[number], **changes)  # type: ignore[arg-type]
    found = verdict(minutes, 100.0)
    assert not found.is_well
    assert text in found.text()


@pytest.mark.parametrize("factor", [0.1, 10])
def test_no_single_minute_decides(factor: float) -> None:
    for number, minute in enumerate(SOME):
        minutes = SOME.copy()
        minutes[number] = replace(minute, p99_ms=factor * minute.p99_ms, anonymous_mib=factor * minute.anonymous_mib)
        assert verdict(minutes, 100.0) == verdict(SOME, 100.0)


def test_a_run_of_two_minutes_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    assert endurance.main(["--minutes", "2"]) == 2
    assert "run at least three minutes" in capsys.readouterr().err
