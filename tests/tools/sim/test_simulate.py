"""The simulator's command line: its reports, and replaying a failure."""

import json
import os
import pty
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S, wait_until
from tools.sim import simulate, workers
from tools.sim.workers import Died
from zkstore.consensus.leading.broadcast import Broadcast

ROOT = Path(__file__).resolve().parents[3]


def test_a_passing_run_is_reported(capsys: pytest.CaptureFixture[str]) -> None:
    assert simulate.main(["--seeds", "2", "--first-seed", "5"]) == 0
    output = capsys.readouterr().out
    assert output.startswith("seeds      2, of which 0 failed: []")
    for word in ("times real time", "recovery", "plans", "happened", "checks     ", "I5 ", "monotonic reads "):
        assert word in output


def test_the_report_can_be_json(capsys: pytest.CaptureFixture[str]) -> None:
    assert simulate.main(["--seeds", "2", "--json", "--bare", "--servers", "3"]) == 0
    report = json.loads(capsys.readouterr().out)
    assert report["seeds"] == 2 and report["failures"] == []
    assert report["simulated_s"] > 5 and report["speed"] > 0 and report["operations"] > 100
    assert report["checks"]["I1"] > 0


def test_a_run_in_which_an_invariant_has_hardly_applied_is_no_success(capsys: pytest.CaptureFixture[str]) -> None:
    assert simulate.main(["--seeds", "2", "--bare", "--servers", "3", "--applied-min", "2"]) == 2
    heading, _, rare = capsys.readouterr().err.strip().partition(": ")
    assert heading == "these have applied in fewer than 2 seeds"
    assert {"S1 0", "reads 0", "one holder 0"} <= set(rare.split(", "))
    assert "I5" not in rare


def test_mixed_seeds_have_the_plans_that_ordinary_ones_lack() -> None:
    cases = [simulate.SeedRun(is_mixed=True).case(seed) for seed in range(60)]
    assert {"a fault lasts", "an operator errs", "clean changes of leader"} <= {case.plan for case in cases}
    assert any(case.recipe for case in cases)


def test_several_processes_report_what_one_does(capsys: pytest.CaptureFixture[str]) -> None:
    reports = []
    for jobs in ("1", "2"):
        assert simulate.main(["--seeds", "2", "--json", "--bare", "--servers", "3", "--jobs", jobs]) == 0
        reports.append(json.loads(capsys.readouterr().out))
        assert reports[-1].pop("cpu_s") > 0
        for name in ("took_s", "speed"):
            del reports[-1][name]
    assert reports[0] == reports[1]


@pytest.mark.parametrize("jobs", ["0", "257", "-1", "two"])
def test_an_impossible_number_of_processes_is_refused(capsys: pytest.CaptureFixture[str], jobs: str) -> None:
    with pytest.raises(SystemExit):
        simulate.main(["--seeds", "1", f"--jobs={jobs}"])
    assert f"give a number of processes from 1 to 256, not '{jobs}'" in capsys.readouterr().err


def test_a_worker_that_died_is_a_failure(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    died = Died(4, 2, 4711, "SIGKILL")
    monkeypatch.setattr(workers, "outcomes", lambda seeds, run, jobs: (one for one in [died]))
    assert simulate.main(["--seeds", "5", "--jobs", "2"]) == 1
    output = capsys.readouterr().out
    assert "worker 2 (process 4711) died with SIGKILL while it ran seed 4; look at it with --seed 4" in output
    assert "of which 1 failed: [4]" in output


@pytest.mark.parametrize("jobs", ["1", "2"])
def test_ctrl_c_ends_all_workers_and_reports_what_was_done(jobs: str) -> None:
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "tools", "simulate", "--minutes", "5", "--bare", "--servers", "3", "--jobs", jobs]
    run = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=theirs, text=True, start_new_session=True)
    os.close(theirs)
    try:
        shown = b""
        while b" seeds, " not in shown:
            shown += os.read(ours, 4096)
        assert b"\n" not in shown
        os.killpg(run.pid, signal.SIGINT)
        output, _ = run.communicate(timeout=DEADLINE_S)
    finally:
        if run.poll() is None:
            os.killpg(run.pid, signal.SIGKILL)
    assert run.returncode == 130
    assert output.startswith("interrupted; results so far:\nseeds      ")
    assert int(output.partition("seeds ")[2].split(",")[0]) > 0
    rest = b"".join(_left_to_read(ours))
    os.close(ours)
    assert rest.endswith(b"\r\x1b[K") and b"Traceback" not in rest
    wait_until(lambda: _is_gone(run.pid))  # multiprocessing's resource tracker exits after the workers.


def _is_gone(group: int) -> bool:
    try:
        os.killpg(group, 0)
    except ProcessLookupError:
        return True
    return False


def _left_to_read(terminal: int) -> Iterator[bytes]:
    """Read until the other end is closed, which Linux reports as an error."""
    with suppress(OSError):
        while data := os.read(terminal, 4096):
            yield data


def test_minutes_end_a_run(capsys: pytest.CaptureFixture[str]) -> None:
    assert simulate.main(["--minutes", "0", "--bare"]) == 0
    assert capsys.readouterr().out.startswith("seeds      0,")


def test_a_single_seed_prints_its_full_trace(capsys: pytest.CaptureFixture[str]) -> None:
    assert simulate.main(["--seed", "5", "--bare", "--trace"]) == 0
    output = capsys.readouterr().out
    assert output.startswith("seed 5, plan ")
    assert "s1  starts, life 1" in output
    assert "Lead(epoch=" in output
    assert "ALL FAULTS HEALED" in output
    assert "hash " in output


@pytest.mark.python_alone
def test_a_failure_is_shrunk_and_can_be_replayed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def too_soon(broadcast: Broadcast) -> int:
        return max(broadcast.acked.values(), default=0)

    with monkeypatch.context() as broken:
        broken.setattr(Broadcast, "agreed_zxid", too_soon)
        options = ["--bare", "--output", str(tmp_path / "not" / "there"), "--shrink-runs", "40"]
        assert simulate.main(["--seeds", "5", *options]) == 1
        output = capsys.readouterr().out
        assert "VIOLATED I18" in output
        (path,) = (tmp_path / "not" / "there").iterdir()
        assert f"replay with --replay {path}" in output
        assert simulate.main(["--replay", str(path)]) == 1
        replayed = capsys.readouterr().out
        assert "VIOLATED I18" in replayed
        assert replayed.count("\n") < 250
    assert simulate.main(["--replay", str(path)]) == 0


@pytest.mark.python_alone
def test_failures_are_listed_in_json(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(Broadcast, "agreed_zxid", lambda broadcast: max(broadcast.acked.values(), default=0))
    options = ["--bare", "--output", str(tmp_path), "--shrink-runs", "0", "--json", "--failures", "2"]
    assert simulate.main(["--seeds", "5", *options]) == 1
    report = json.loads(capsys.readouterr().out)
    assert len(report["failures"]) == 2 == report["seeds"]
    assert all("I18" in failure["violations"][0] for failure in report["failures"])


@pytest.mark.parametrize("content", [None, "no json", '{"format": 7}'])
def test_an_invalid_case_file_is_not_replayed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], content: str | None
) -> None:
    path = tmp_path / "case.json"
    if content is not None:
        path.write_text(content)
    assert simulate.main(["--replay", str(path)]) == 2
    output = capsys.readouterr().err
    assert f"{path} cannot be replayed: " in output
    assert "give a file that --output has written" in output
