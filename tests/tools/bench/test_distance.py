"""The benchmark's delays on real servers, and the page that it writes."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from tests.tools.bench.sample_results import result, rows
from tools.bench.benchmark import make_plan, read_options
from tools.bench.measures import distance, failover, full_log, manual_page
from tools.harness.report import NOT_SLOWER, LoadRow, ValueRow
from tools.harness.servers.under_test import CHECKOUT


@pytest.mark.heavy
@pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler")
@pytest.mark.parametrize(("servers", "name", "limits_ms"), [(1, "disk", [8, 8]), (3, "regions", [62, 62, 62, 60])])
def test_no_request_to_delayed_servers_beats_the_physical_limit(
    servers: int, name: str, limits_ms: list[int], tmp_path: Path
) -> None:
    flags = [f"--servers={servers}", f"--only={name}", "--no-apache", "--seconds=0.1", "--rounds=1"]
    plan = make_plan(read_options(flags))
    settings = {"tickTime": "500", "maxSessionTimeout": "40000", "admin.enableServer": "false"}
    measured = distance.measure(replace(plan, ours=replace(plan.ours, settings=settings)), tmp_path, servers)
    latencies = [row for row in measured if isinstance(row, ValueRow)]
    assert [row.limit for row in latencies] == limits_ms
    assert all(row.ours[0] >= limit_ms for row, limit_ms in zip(latencies, limits_ms, strict=True))


def test_a_run_replaces_the_results_of_the_manuals_page_and_nothing_else(tmp_path: Path) -> None:
    before = (CHECKOUT / "zkstore/manual/performance.md").read_text()
    (page := tmp_path / "page.md").write_text(before)
    loads = [row for row in rows({"large 12x1": 0.5}) if row.name in {each.name for each in manual_page.LOADS}]
    latency = ValueRow("regions: one writer", "ms", None, [63.2], [63.9], limit=62)
    rate = LoadRow("regions: insert 6x16", NOT_SLOWER, [result(17_502)], [result(9_043)])
    wait, lost = failover.CHANGES[2].rows()
    wait.ours, wait.theirs, lost.ours, lost.theirs = [0.01, 0.0184, 0.9], [10.6], [0], [100]
    full = LoadRow(full_log.LOADS[1].name, NOT_SLOWER, [replace(result(900), p99_us=15_490)], [result(600)])
    text = manual_page.text({1: [*loads, full], 3: [*loads, latency, rate, wait, lost]}, "Apache", "Two cores")
    manual_page.write(read_options([f"--page={page}"]).page, text)
    head, tail = page.read_text().split(text)
    assert head == before[: before.index("## Results")] + "## Results\n\n"
    assert tail == before[before.index("\n\n## Real programs") :]
    words = " ".join(text.split())
    assert "| regions: one writer | 62 | 63 | 64 |" in words
    assert "| regions: insert 6x16 | 17,500 | 9,040 | 1.94 |" in words
    assert "| full log: large 12x1 | 900 | 600 | 1.50 | 15 ms | 0.001 ms |" in words
    assert words.count("full log: large") == 1
    assert "with three servers on `large 12x1` (0.50)." in words
    assert "| `kill -9` | 0.018 s | 11 s | 0 % | 100 % |" in words


def test_a_page_without_a_place_for_results_is_refused_before_the_run(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        read_options([f"--page={CHECKOUT}/README.md"])
    assert "README.md has no section '## Results'" in capsys.readouterr().err
