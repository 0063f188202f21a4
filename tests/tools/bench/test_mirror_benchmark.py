"""The mirror benchmark, run at a tiny size."""

import subprocess
import sys

from tools.bench import mirror_benchmark
from tools.bench.mirror_benchmark import CopyResult
from tools.harness.servers.under_test import CHECKOUT


def test_a_short_run_measures_both_kinds_of_copy() -> None:
    sizes = ["--znodes=20", "--clients=3", "--processes=2", "--writes=3"]
    command = [sys.executable, "-m", "tools", "bench-mirror", *sizes, "--minutes=1", "--only=mirror,kazoo"]
    done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    rows = [line[2:-2].split(" | ") for line in done.stdout.splitlines()[2:]]
    assert [(row[0], len(row)) for row in rows] == [("mirror", 7), ("kazoo", 7)]


def test_a_short_run_measures_each_number_of_followers() -> None:
    command = [sys.executable, "-m", "tools", "bench-mirror", "--writes=2", "--followers", "1", "2"]
    done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    rows = [line[2:-2].split(" | ") for line in done.stdout.splitlines()[2:]]
    assert [(row[0], len(row)) for row in rows] == [("1", 8), ("2", 8)]


def test_the_table_has_the_first_and_the_last_copy_and_the_cost_of_one() -> None:
    table = mirror_benchmark.table({"mirror": CopyResult([2.0, 0.5], [0.001, 0.009, 0.002], 1.0, 8.0)})
    assert table.endswith("| mirror | 0.50 | 2.00 | 2.0 | 9.0 | 0.500 | 4.0 |")
