"""The benchmark of a log that is at its budget."""

from dataclasses import replace
from pathlib import Path

import pytest

from tools.bench.benchmark import make_plan, read_options
from tools.bench.measures import full_log


@pytest.mark.heavy
def test_the_loads_run_on_a_server_that_has_begun_to_purge(tmp_path: Path) -> None:
    plan = make_plan(read_options(["--only=purge", "--no-apache", "--seconds=0.2", "--rounds=1"]))
    ours = replace(plan.ours, settings={"admin.enableServer": "false"})
    rows = full_log.measure(replace(plan, ours=ours, history_bytes=16 << 20), tmp_path)
    assert [row.name for row in rows] == ["full log: set 100x1 of 1 kB", "full log: large 12x1"]
    assert all(row.ours[0].requests and row.ours[0].p99_us for row in rows)
