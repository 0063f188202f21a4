"""The nemesis's command line: exit codes, reports, and the data that is kept after a failure."""

import json
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from tools.crash import ensemble_cli as cli
from tools.crash.nemesis.case import NemesisCase, NemesisOutcome
from tools.harness import old_releases
from tools.harness.checkers.verdict import Verdict


@pytest.fixture
def play(monkeypatch: pytest.MonkeyPatch) -> Callable[[bool], list[NemesisCase]]:
    """Return a function that fakes the run, and returns the list of cases that are run."""

    def replace(passes: bool) -> list[NemesisCase]:
        cases: list[NemesisCase] = []

        def run(
            case: NemesisCase, root: Path, tell: Callable[[str], None], keep: Callable[[], object]
        ) -> NemesisOutcome:
            cases.append(case)
            (root / "1.log").write_text("said")
            outcome = NemesisOutcome(case, ("kill",), verdict=Verdict(), struck={"Kill": 2}, calls=10, answers=9)
            outcome.drawn, outcome.left_out = {"kill"}, ["clock"]
            if not passes:
                outcome.findings.append("server 1 ended by itself")
                keep()
            return outcome

        monkeypatch.setattr("tools.crash.loads.run", run)
        return cases

    return replace


def test_a_passing_run_exits_with_0_and_keeps_nothing(
    play: Callable[[bool], list[NemesisCase]], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    cases = play(True)
    assert cli.main(["--seed", "4", "--servers", "5", "--seconds", "2", "--output", str(tmp_path)]) == 0
    assert cases == [NemesisCase(4, 5, 2_000)]
    assert "seed 4: nothing was wrong; 2 faults" in capsys.readouterr().out
    assert list(tmp_path.iterdir()) == []


def test_the_last_line_names_the_kinds_that_were_not_run(
    play: Callable[[bool], list[NemesisCase]], capsys: pytest.CaptureFixture[str]
) -> None:
    play(True)
    cli.main(["--seed", "4", "--kinds", "kill,clock"])
    assert capsys.readouterr().out.endswith("does not allow them: clock\n")


def test_a_failure_is_reported_and_its_data_is_kept(
    play: Callable[[bool], list[NemesisCase]], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    play(False)
    assert cli.main(["--seed", "4", "--output", str(tmp_path)]) == 1
    told = capsys.readouterr().out
    assert "WRONG server 1 ended by itself" in told
    assert str(tmp_path / "nemesis-4") in told
    assert (tmp_path / "nemesis-4" / "1.log").read_text() == "said"


def test_the_case_of_a_failed_run_is_run_again_with_the_same_faults(
    play: Callable[[bool], list[NemesisCase]], tmp_path: Path
) -> None:
    cases = play(False)
    cli.main(["--seed", "4", "--kinds", "kill", "--output", str(tmp_path)])
    cli.main(["--replay", str(tmp_path / "nemesis-4.json"), "--output", str(tmp_path)])
    assert cases[1].plan == cases[0].faults(("kill",))


def test_the_json_report_has_each_run(play: Callable[[bool], list[NemesisCase]], tmp_path: Path) -> None:
    play(False)
    assert cli.main(["--seed", "4", "--json", str(tmp_path / "report"), "--output", str(tmp_path)]) == 1
    (report,) = json.loads((tmp_path / "report").read_text())["runs"]
    assert (report["seed"], report["answers"], report["problems"]) == (4, 9, ["server 1 ended by itself"])
    assert report["kept"] == str(tmp_path / "nemesis-4")


def test_at_least_one_seed_is_run_however_short_the_time(play: Callable[[bool], list[NemesisCase]]) -> None:
    cases = play(True)
    cli.main(["--minutes", "0", "--first-seed", "9", "--kinds", "kill, pause"])
    assert [(case.seed, case.kinds) for case in cases] == [(9, ("kill", "pause"))]


@pytest.mark.parametrize(
    "flags",
    [
        "--kinds=plague",
        "--kinds=kill-client",
        "--parallel=0",
        "--seconds=0",
        "--clients=0",
        "--turns=5",
        "--load=upgrades --servers=5",
        "--load=recipes --recipes=lok",
        "--load=recipes --kinds=",
        "--load=recipes --styles=tornado",
        "--load=recipes --turns=0",
    ],
)
def test_a_flag_that_the_load_cannot_follow_is_named(flags: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        cli.main(flags.split())
    assert flags.split()[-1].partition("=")[0] in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.parametrize(
    ("flags", "cause"),
    [
        ("--replay=no-such-file", "no-such-file"),
        ("--servers=1 --kinds=partition", "this needs several servers"),
        ("--load=recipes --styles=kazoo", "add --recipes lock"),
        ("--load=upgrades", "release 0000000 is not in this repository's history"),
    ],
)
def test_a_case_that_cannot_be_run_exits_with_2(
    flags: str, cause: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(old_releases, "RELEASES", ("0000000",))
    assert cli.main(flags.split()) == 2
    assert cause in capsys.readouterr().err


def test_a_test_in_which_no_run_could_be_checked_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tools.crash.loads.run", lambda case, *_: NemesisOutcome(case, (), is_judged=False))
    assert cli.main(["--seed", "1"]) == 1


def test_an_interrupt_before_any_run_finishes_does_not_report_success(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("tools.crash.loads.run", Mock(side_effect=KeyboardInterrupt))
    assert cli.main([]) == 130
    assert "there is no result" in capsys.readouterr().err


def test_crashes_kill_one_server_that_purges_and_also_pause_and_restart_several(
    play: Callable[[bool], list[NemesisCase]],
) -> None:
    cases = play(True)
    for flags in ([], ["--servers=3"], ["--kinds=kill,clock"]):
        cli.main(["--load=crashes", "--seed=5", *flags])
    assert [(case.servers, case.kinds, case.history_bytes_max < 1 << 30) for case in cases] == [
        (1, ("kill",), True),
        (3, ("kill", "pause", "restart"), False),
        (1, ("kill", "clock"), True),
    ]


def test_a_replay_keeps_the_load_and_its_flags(play: Callable[[bool], list[NemesisCase]], tmp_path: Path) -> None:
    cases = play(False)
    cli.main(["--load=recipes", "--seed=4", "--kinds=kill", "--recipes=lock", "--turns=7", f"--output={tmp_path}"])
    cli.main(["--replay", str(tmp_path / "nemesis-4.json"), "--output", str(tmp_path)])
    assert cases[1] == cases[0]
    assert (cases[1].load, cases[1].recipes, cases[1].turns) == ("recipes", ("lock",), 7)


@pytest.mark.interop
@pytest.mark.heavy
def test_a_server_that_is_killed_again_and_again_loses_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    figures, drawn = tmp_path / "report.json", tmp_path / "timeline.svg"
    files = [f"--output={tmp_path}", f"--json={figures}", f"--picture={drawn}"]
    assert cli.main(["--load=crashes", "--seed=0", "--seconds=5", "--parallel=2", *files]) == 0
    assert "lost       nothing" in capsys.readouterr().out
    found = json.loads(figures.read_text())
    assert found["summary"]["faults"]["Kill"] > 0
    assert found["summary"]["checks"]["survival"] > 0
    assert found["runs"][0]["starts"] == 1 + found["summary"]["faults"]["Kill"]
    assert "1 server; Kill" in drawn.read_text()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["report.json", "timeline.svg"]


def test_some_seeds_have_local_sessions_and_most_do_not(play: Callable[[bool], list[NemesisCase]]) -> None:
    cases = play(True)
    for seed in range(60):
        cli.main(["--seed", str(seed)])
    local = [case for case in cases if case.local_sessions]
    assert 0 < len(local) < len(cases) / 2
    assert 0 < sum(case.upgrades_sessions for case in local) < len(local)
