"""The client benchmark runs, and its table compares with kazoo's faster mode."""

import subprocess
import sys

from tools.bench import client_benchmark
from tools.bench.client_benchmark import CLIENTS, ClientTrial
from tools.harness.servers.under_test import CHECKOUT


def test_a_short_run_measures_every_load_of_every_client() -> None:
    command = [sys.executable, "-m", "tools", "bench-client", "--seconds=0.02", "--rounds=1", "--clients=3"]
    done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    rows = {cells[0]: cells[1:] for line in done.stdout.splitlines()[2:] for cells in [line[2:-2].split(" | ")]}
    assert tuple(rows) == CLIENTS
    assert rows.pop("kazoo, get_async")[2:4] == ["", ""]
    assert all(len(cells) == 5 and all(cells) and "0" not in cells[:3] for cells in rows.values())


def test_the_medians_are_compared_with_kazoos_faster_mode() -> None:
    loads = (ClientTrial("read", 1, "one"), ClientTrial("read", 100, "many"))
    rates = ([100.0], [200.0], [1.0, 700.0, 9000.0], [600.0], [300.0])
    table = client_benchmark.table(loads, {(name, loads[1]): each for name, each in zip(CLIENTS, rates, strict=True)})
    assert "| zkstore, asyncio |  | 700 | 3.5 |" in table
