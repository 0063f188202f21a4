"""The crash test's command line: a short real run, exit codes and invalid options."""

from __future__ import annotations

import io
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.tools.crash.nemesis.sample_records import record
from tools.crash import crash_test
from tools.crash.nemesis.case import NemesisCase, NemesisOutcome, write_case
from tools.crash.nemesis.parallel_runs import ParallelRuns, ParallelRunsError, ProgressDisplay
from tools.crash.nemesis.run import RunProgress
from tools.harness.real_runs.faults import Kill
from zkstore.errors import ConfigError


@pytest.fixture
def play(monkeypatch: pytest.MonkeyPatch) -> Callable[..., list[NemesisCase]]:
    """Return a function that fakes the parallel runs, and returns the list of first cases that they get."""

    def replace(*problems: str, error: Exception | None = None, has_ended: bool = True) -> list[NemesisCase]:
        cases: list[NemesisCase] = []

        def run(runs: ParallelRuns) -> list[dict[str, Any]]:
            cases.append(runs.first)
            if error is not None:
                raise error
            return [record(*problems)] if has_ended else []

        monkeypatch.setattr(ParallelRuns, "run", run)
        return cases

    return replace


@pytest.mark.interop
@pytest.mark.heavy
def test_a_server_that_is_killed_again_and_again_loses_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    figures, drawn = tmp_path / "report.json", tmp_path / "timeline.svg"
    arguments = ["--minutes", "0.08", "--output", str(tmp_path), "--json", str(figures), "--picture", str(drawn)]
    assert crash_test.main(arguments) == 0
    told, progress = capsys.readouterr()
    assert "lost       nothing" in told
    assert "nothing wrong" in progress
    found = json.loads(figures.read_text())
    assert found["summary"]["faults"]["Kill"] > 0
    assert found["summary"]["checks"]["survival"] > 0
    assert found["runs"][0]["starts"] == 1 + found["summary"]["faults"]["Kill"]
    assert "1 server; Kill" in drawn.read_text()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["report.json", "timeline.svg"]


def test_a_failure_exits_with_1(play: Callable[..., list[NemesisCase]], capsys: pytest.CaptureFixture[str]) -> None:
    play("survival at 0x7: gone")
    assert crash_test.main([]) == 1
    assert "--replay here/crash-test-1.json" in capsys.readouterr().out


def test_a_test_in_which_no_run_could_be_checked_fails(
    play: Callable[..., list[NemesisCase]], monkeypatch: pytest.MonkeyPatch
) -> None:
    play()
    monkeypatch.setattr(ParallelRuns, "run", lambda runs: [{**record(), "judged": False}])
    assert crash_test.main([]) == 1


def test_one_server_is_killed_and_several_are_paused_and_restarted_too(play: Callable[..., list[NemesisCase]]) -> None:
    cases = play()
    crash_test.main(["--seed", "5"])
    crash_test.main(["--servers", "3"])
    crash_test.main(["--servers", "3", "--faults", "all"])
    crash_test.main(["--faults", "kill, clock"])
    assert [(case.servers, case.kinds) for case in cases] == [
        (1, ("kill",)),
        (3, ("kill", "pause", "restart")),
        (3, ()),
        (1, ("kill", "clock")),
    ]
    assert cases[0].seed == 5


def test_only_a_standalone_server_may_purge_its_history(
    play: Callable[..., list[NemesisCase]],
) -> None:
    cases = play()
    crash_test.main([])
    crash_test.main(["--servers", "3"])
    assert cases[0].history_bytes_max < 1 << 30 < cases[1].history_bytes_max


def test_a_saved_case_is_replayed(play: Callable[..., list[NemesisCase]], tmp_path: Path) -> None:
    cases = play()
    path = tmp_path / "case.json"
    write_case(
        path,
        NemesisOutcome(
            NemesisCase(3, 1, plan=(Kill(at_ms=10, server=1, down_ms=0),)), ("kill",), findings=["it was wrong"]
        ),
    )
    assert crash_test.main(["--replay", str(path)]) == 0
    assert cases[0].plan == (Kill(at_ms=10, server=1, down_ms=0),)


@pytest.mark.parametrize(
    "arguments",
    [
        ["--faults", "plague"],
        ["--replay", "no-such-file"],
        ["--parallel", "0"],
        ["--seconds", "0"],
        ["--clients", "0"],
        ["--minutes", "-1"],
    ],
)
def test_invalid_options_exit_with_2(
    arguments: list[str], play: Callable[..., list[NemesisCase]], capsys: pytest.CaptureFixture[str]
) -> None:
    play()
    assert crash_test.main(arguments) == 2
    assert capsys.readouterr().err.startswith("crash_test: ")


def test_an_unavailable_kind_exits_with_2(
    play: Callable[..., list[NemesisCase]], capsys: pytest.CaptureFixture[str]
) -> None:
    play(error=ConfigError("power: not available here"))
    assert crash_test.main(["--faults", "power"]) == 2
    assert "power: not available here" in capsys.readouterr().err


def test_a_crashed_worker_does_not_look_like_success(play: Callable[..., list[NemesisCase]]) -> None:
    play(error=ParallelRunsError("a lane ended"))
    assert crash_test.main([]) == 1


def test_an_interrupt_before_any_run_finishes_does_not_report_success(
    play: Callable[..., list[NemesisCase]], capsys: pytest.CaptureFixture[str]
) -> None:
    play(has_ended=False)
    assert crash_test.main([]) == 130
    told, error = capsys.readouterr()
    assert told == ""
    assert "there is no result" in error


# --- the progress display -------------------------------------------------------------------------


class Terminal(io.StringIO):
    """A stream that says it is a terminal."""

    def isatty(self) -> bool:
        return True


def drawn(stream: io.StringIO) -> str:
    screen = ProgressDisplay(stream, 60)
    screen.note(1, RunProgress(3, 4, 1_000, 0))
    screen.note(2, RunProgress(5, 6, 2_000, 0))
    screen.done(3, record("it was wrong"))
    screen.draw()
    screen.draw()
    screen.say("FOUND something")
    return stream.getvalue()


def test_a_terminal_gets_one_updating_line_that_a_message_erases() -> None:
    said = drawn(Terminal())
    assert said.startswith("\r    0 s of 60: 11 faults, 14 starts, 4,000 requests, 1 PROBLEMS")
    assert said.count("faults") == 1
    assert said.endswith(" \rFOUND something\n")


def test_other_streams_get_a_new_line_at_intervals() -> None:
    said = drawn(io.StringIO())
    assert "\r" not in said
    assert said.splitlines()[0].endswith("1 PROBLEMS")
    assert said.splitlines()[1:] == ["FOUND something"]
