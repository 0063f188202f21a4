"""Runs the ordinary programs of `data/programs/` with this checkout's code, or with a release's.

`tests/released/test_programs.py` compares their behaviour, and `bench-client --release` their CPU time.
"""

import compileall
import statistics
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tools.harness import old_releases

PROGRAMS: Final = sorted((old_releases.ROOT / "data" / "programs").glob("*.py"))
PROBE: Final = Path(__file__).with_name("program_probe.py")
_TIMEOUT_S: Final = 120


class ProgramFailedError(Exception):
    """A program has raised an exception, or has not ended."""


def environment_for(code: Path) -> dict[str, str]:
    """Return an environment that runs `code` in Python alone, since a release from git has no C extension."""
    return old_releases.environment_for(code) | {"ZKSTORE_COMPILED": "false"}


def behaviour(program: Path, code: Path) -> list[str]:
    """Return the lines that a program prints, followed by the probe's report on its threads and errors."""
    return _probe("behaviour", program, code)


def cpu_ms(program: Path, code: Path) -> float:
    """Return the CPU time of a program and its test servers, without the time to import the libraries."""
    *_, seconds = _probe("cpu", program, code)
    return float(seconds) * 1000


def cpu_table(release: str, released_code: Path, rounds: int) -> Iterator[str]:
    """Yield the lines of a Markdown table with each program's median CPU time. The two sides take turns."""
    for code in (released_code, old_releases.ROOT):  # Otherwise the first round would pay for compiling.
        compileall.compile_dir(code / "zkstore", quiet=1)
    yield f"| program | CPU ms, {release} | CPU ms, this code | ratio |"
    yield "| --- | ---: | ---: | ---: |"
    for program in PROGRAMS:
        released_times = []
        current_times = []
        for _ in range(rounds):
            released_times.append(cpu_ms(program, released_code))
            current_times.append(cpu_ms(program, old_releases.ROOT))
        released_ms = statistics.median(released_times)
        current_ms = statistics.median(current_times)
        yield f"| {program.stem} | {released_ms:,.0f} | {current_ms:,.0f} | {current_ms / released_ms:.1f} |"


def _probe(report: str, program: Path, code: Path) -> list[str]:
    command = [sys.executable, str(PROBE), report, str(program)]
    what = f"{program}, with the zkstore in {code},"
    try:
        done = subprocess.run(
            command, env=environment_for(code), capture_output=True, text=True, timeout=_TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        raise ProgramFailedError(f"{what} has not ended after {_TIMEOUT_S} s") from None
    if done.returncode:
        raise ProgramFailedError(f"{what} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout.splitlines()
