"""The power cut tool's command line: reports and replay."""

import json
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tools.crash.powercut import cli, run
from tools.crash.powercut.run import Batch, BatchOutcome


def test_a_passing_run_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    report = tmp_path / "report.json"
    assert cli.main(["--images", "60", "--loads", "first start", "--servers", "1", "--json", str(report)]) == 0
    captured = capsys.readouterr()
    assert "different ones" in captured.out and "wrong       0\n" in captured.out
    assert "first start, seed 0" in captured.err and "nothing wrong" in captured.err
    found = json.loads(report.read_text())
    assert found["images"] >= 60 and found["servers"] == 1 and found["findings"] == []
    assert found["kinds"]["before"] > 0


def test_a_failure_is_reported_and_can_be_replayed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def outcomes(work: Iterator[Batch], jobs: int) -> Generator[BatchOutcome]:
        monkeypatch.setattr(
            run.Campaign, "run", lambda self, images: iter([run.Defect(run.PowerCut(9, "all", 0), "bad")])
        )
        yield run.run(next(work))

    monkeypatch.setattr(run, "outcomes", outcomes)
    assert cli.main(["--loads", "first start", "--images", "1", "--output", str(tmp_path), "--servers=0"]) == 1
    said = capsys.readouterr().out
    assert "WRONG first start, seed 0: bad (replay with --replay" in said
    case = next(tmp_path.glob("power-cut-first-start-0-1"))
    assert cli.main(["--replay", str(case)]) == 0
    assert capsys.readouterr().out.endswith("nothing is wrong\n")


@pytest.mark.parametrize(("findings", "code"), [([], 2), (["the process died"], 1)])
def test_a_run_that_makes_no_image_gives_up(
    findings: list[str], code: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def outcomes(work: Iterator[Batch], jobs: int) -> Generator[BatchOutcome]:
        for batch in work:
            yield BatchOutcome(batch, findings=findings)

    monkeypatch.setattr(run, "outcomes", outcomes)
    assert cli.main(["--images", "1"]) == code
    assert f"giving up: {len(run.NAMES)} recordings in a row produced no image" in capsys.readouterr().err


@pytest.mark.parametrize(("fruitless", "code", "end"), [("", 0, "wrong       0"), ("server", 2, "not run     server")])
def test_every_load_runs_although_the_first_has_made_enough_images(
    fruitless: str, code: int, end: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    ran = []

    def outcomes(work: Iterator[Batch], jobs: int) -> Generator[BatchOutcome]:
        for batch in work:
            ran.append(batch.load)
            yield BatchOutcome(batch, tally=run.CutStats(images=0 if batch.load == fruitless else 100))

    monkeypatch.setattr(run, "outcomes", outcomes)
    assert cli.main(["--images", "100"]) == code
    assert ran == list(run.NAMES)
    assert capsys.readouterr().out.splitlines()[-1] == end


def test_an_interrupted_run_does_not_report_success(monkeypatch: pytest.MonkeyPatch) -> None:
    def outcomes(work: Iterator[Batch], jobs: int) -> Generator[BatchOutcome]:
        yield BatchOutcome(next(work))
        raise KeyboardInterrupt

    monkeypatch.setattr(run, "outcomes", outcomes)
    assert cli.main(["--images", "1"]) == 2


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (["--loads", ","], "no such load: (none); give some of first start"),
        (["--loads", "nonsense"], "no such load: nonsense; give some of first start, appends"),
        (["--replay", "/nonexistent"], "/nonexistent cannot be replayed"),
    ],
)
def test_invalid_arguments_are_refused(arguments: list[str], text: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(arguments) == 2
    assert text in capsys.readouterr().err


@pytest.mark.parametrize("arguments", [["--images", "0"], ["--images", "many"], ["--jobs", "0"], ["--jobs", "300"]])
def test_an_impossible_number_is_refused(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        cli.main(arguments)
    assert "give a number" in capsys.readouterr().err
