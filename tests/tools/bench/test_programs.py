"""The probe reports what a program's output does not show, and the table compares CPU times."""

from pathlib import Path

import pytest

from tools.bench import client_benchmark, programs
from tools.harness.old_releases import ROOT

THREADS_THAT_FAIL = """
import logging, threading

def once():
    raise KeyError

def twice():
    logging.getLogger("library").error("a callback has failed", exc_info=ValueError())

for function in (once, twice, twice):
    thread = threading.Thread(target=function)
    thread.start()
    thread.join()
print("done")
"""


def test_the_probe_reports_threads_and_their_exceptions(tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text(THREADS_THAT_FAIL)
    assert programs.behaviour(program, ROOT) == [
        "done",
        "background threads: once in one, twice in several",
        "threads left: 0",
        "background errors: ['KeyError', 'ValueError']",
    ]


def test_a_program_that_raises_has_no_result(tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text("1 / 0")
    with pytest.raises(programs.ProgramFailedError, match="ZeroDivisionError"):
        programs.behaviour(program, ROOT)


@pytest.mark.thorough
def test_the_table_has_the_cpu_time_of_both_sides(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program = tmp_path / "busy.py"
    program.write_text("from time import process_time\nend = process_time() + 0.05\nwhile process_time() < end: pass")
    monkeypatch.setattr(programs, "PROGRAMS", [program])
    *_, row = programs.cpu_table("same", ROOT, rounds=1)
    name, released_ms, current_ms, ratio = row.replace(",", "").strip("| ").split(" | ")
    assert name == "busy"
    assert min(int(released_ms), int(current_ms)) >= 50
    assert float(ratio) == pytest.approx(int(current_ms) / int(released_ms), abs=0.1)


def test_an_unknown_release_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    assert client_benchmark.main(["--release", "no-such-commit"]) == 2
    assert capsys.readouterr().err.startswith("client_benchmark: ")
