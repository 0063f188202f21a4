"""Fuzz the server with bytes that a client could send.

    python -m tools fuzz-requests --seconds 600
    python -m tools fuzz-requests --seconds 600 --corpus DIR
    python -m tools fuzz-requests INPUT ...

The targets are every record's decoder and client connections to a replica (`targets.py`). If atheris is installed
(`pip install atheris`), fuzzing is coverage-guided, and runs in Python alone unless ZKSTORE_COMPILED=true. Otherwise
hypothesis generates the inputs.

Inputs that reach new code are kept in DIR for the next run. tests/protocol/corpus holds some that reach code the seeds
do not. An input that fails a check ends the run with a traceback, and is saved in DIR or the current directory. Pass
it as INPUT to reproduce the failure.

Exits with 0 if all checks passed.
"""

from __future__ import annotations

import argparse
import hashlib
import importlib
import importlib.util
import os
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

lazy from hypothesis import HealthCheck, given, seed, settings
lazy from hypothesis import strategies as st

lazy from tools.fuzz import targets

INPUT_BYTES_MAX = 2048
"""Longer inputs are slower and reach no new code."""

INPUT_S_MAX = 20
"""An input that takes this long counts as a hang."""


def main(arguments: Sequence[str]) -> int:
    """Return 0 if all checks passed. A failure ends in a traceback, or in atheris's exit code."""
    options = _parser().parse_args(arguments)
    if options.inputs:
        return replay(options.inputs)
    if importlib.util.find_spec("atheris") is not None:
        return guided(options.seconds, options.corpus)
    return unguided(options.seconds, options.corpus or Path())


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Fuzz the server with bytes that a client could send.",
        epilog="example: python -m tools fuzz-requests --seconds 600 --corpus /tmp/corpus",
    )
    parser.add_argument("inputs", nargs="*", type=Path, metavar="INPUT", help="replay these inputs instead of fuzzing")
    parser.add_argument("--seconds", type=int, default=60, help="how long to fuzz (default 60)")
    parser.add_argument("--corpus", type=Path, metavar="DIR", help="where to keep inputs between runs")
    return parser


def replay(inputs: Sequence[Path]) -> int:
    """Run each input once. An input that fails a check raises."""
    for path in inputs:
        print(path, flush=True)
        targets.run_input(path.read_bytes())
    return 0


def guided(seconds: int, corpus: Path | None) -> int:
    """Fuzz with atheris. It runs in a child process, because it never returns to its caller."""
    with tempfile.TemporaryDirectory() as seeds:
        found = corpus or Path(seeds)
        found.mkdir(parents=True, exist_ok=True)
        child = os.fork()
        if not child:
            _run_atheris(seconds, found, Path(seeds), corpus or Path())
        _, status = os.waitpid(child, 0)
    return os.waitstatus_to_exitcode(status)


def _run_atheris(seconds: int, found: Path, seeds: Path, failures: Path) -> None:
    os.environ.setdefault("ZKSTORE_COMPILED", "false")  # atheris sees no coverage within compiled code.
    atheris = importlib.import_module("atheris")
    with atheris.instrument_imports(include=["zkstore"]):
        inputs = targets.seeds()  # This first use imports the targets.
    for number, data in enumerate(inputs):
        (seeds / f"seed-{number:04d}").write_bytes(data)
    flags = [f"-max_total_time={seconds}", f"-max_len={INPUT_BYTES_MAX}", f"-timeout={INPUT_S_MAX}"]
    flags += [f"-artifact_prefix={failures}/", "-print_final_stats=1"]
    directories = [str(found)] if found == seeds else [str(found), str(seeds)]
    atheris.Setup([sys.argv[0], *flags, *directories], targets.run_input)
    atheris.Fuzz()


def unguided(seconds: int, failures: Path) -> int:
    """Fuzz with hypothesis, using random bytes and mutations of valid inputs."""
    pieces = st.one_of(st.binary(max_size=8), st.sampled_from([b"\xff" * 4, b"\x7f\xff\xff\xff", b"\0" * 4, b"/"]))
    changes = st.lists(st.tuples(st.integers(0, 400), st.integers(0, 8), pieces), max_size=4)
    changed = st.builds(_change, st.sampled_from(targets.seeds()), changes)

    @settings(max_examples=200, deadline=None, database=None, suppress_health_check=list(HealthCheck))
    @given(st.one_of(st.binary(max_size=400), changed))
    def run_input(data: bytes) -> None:
        """Run one input and save it if it fails. This includes the inputs tried while shrinking."""
        try:
            targets.run_input(data)
        except BaseException:
            failure = failures / f"crash-{hashlib.sha1(data).hexdigest()}"
            failure.write_bytes(data)
            print(f"fuzz_wire: {failure} fails a check", file=sys.stderr)
            raise

    began_s = time.monotonic()
    rounds = 0
    while time.monotonic() - began_s < seconds:
        seed(rounds)(run_input)()
        rounds += 1
    print(f"{rounds * 200} inputs from hypothesis, and all checks passed")
    return 0


def _change(data: bytes, changes: list[tuple[int, int, bytes]]) -> bytes:
    """Replace slices of `data` with other bytes. Positions wrap around at the end."""
    for position, size, piece in changes:
        at = position % (len(data) + 1)
        data = data[:at] + piece + data[at + size :]
    return data
