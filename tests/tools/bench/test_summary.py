"""Which workloads the benchmark measures, in which order, and the table that it prints at the end."""

import json
from pathlib import Path

import pytest

from tests.tools.bench.sample_results import result, rows
from tools.bench.benchmark import main, make_plan, read_options
from tools.bench.measures import plan as plans
from tools.bench.measures import summary, workloads
from tools.bench.measures.plan import MeasurePlan
from tools.bench.measures.workloads import Load
from tools.bench.workloads.script import NAMES
from tools.harness.load import LoadResult
from tools.harness.report import NOT_SLOWER, LoadRow
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest


def test_every_script_is_measured_and_can_be_selected() -> None:
    assert {each.mode for each in workloads.LOADS} == set(NAMES)
    only = read_options(["--servers=3", "--only=lock,tls,failover"]).only
    names = [each.name for each in workloads.chosen_loads(only)]
    assert names == ["lock 1x1", "lock 99x1", "secured 99x1 TLS", "insert 6x16 TLS"]
    assert workloads.chosen_loads(read_options([]).only) == list(workloads.LOADS)


def test_a_workloads_ratio_counts_cycles_so_that_retries_are_not_work() -> None:
    assert LoadRow("handover", NOT_SLOWER, [result(900, 100)], [result(1000, 200)]).ratio() == 0.5


def test_java_is_warmed_up_once_on_each_workload_and_then_the_servers_take_turns(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    runs = []

    def run_round(subject: EnsembleUnderTest, mode: str, conns: int, _: int, seconds: float) -> LoadResult:
        runs.append(f"{subject.program.name} {mode} {conns} {seconds:g}")
        return result(1)

    monkeypatch.setattr(plans, "run_round", run_round)
    plan = make_plan(read_options(["--version-command=java", "--warm-up=5", "--seconds=2", "--rounds=2"]))
    unstarted = [EnsembleUnderTest(program, tmp_path) for program in plan.programs()]
    plans.measure_loads(plan, unstarted, [("lock", 1, 1, 1.0), ("lock", 99, 1, 1.0), ("state", 99, 1, 1.0)])

    def turns(load: str) -> list[str]:
        order = [("zkstore", 2), ("Apache", 2), ("zkstore", 2), ("Apache", 2), ("Apache", 2), ("zkstore", 2)]
        return [f"{name} {load} {seconds}" for name, seconds in order]

    assert runs == ["Apache lock 30 30", *turns("lock 1"), *turns("lock 99"), "Apache state 30 10", *turns("state 99")]


def test_the_table_leads_with_workloads_and_names_every_load_where_apache_is_ahead() -> None:
    one = rows({"lock 99x1": 8, "large 12x1": 0.5, "get 99x1": 20})
    three = rows({"insert 1x1": 0.8, "insert 6x16 TLS": 5, "set 99x1": 0.9})
    table, sentence = summary.text({1: one, 3: three}, "Apache").split("\n\n")
    head, _, *lines = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines())
    assert head == ["cycles/s", "zkstore, one server", "Apache", "ratio", "zkstore, three servers", "Apache", "ratio"]
    assert [line[0] for line in lines[:-1]] == list(summary.LABELS.values())
    assert lines[0][1:] == ["8,000", "1,000", "8.00 (8.00–8.00)", "2,000", "1,000", "2.00 (2.00–2.00)"]
    assert lines[-1] == ["geometric mean of 17 workloads", "", "", "2.00", "", "", "2.00"]  # without the plain loads
    assert " ".join(sentence.split()).startswith(
        "zkstore is ahead on 35 of the 38 loads. **Apache is ahead** with one server on `large 12x1` (0.50),"
        " and with three servers on `insert 1x1` (0.80), `set 99x1` (0.90)."
    )


def test_the_table_says_so_if_apache_is_ahead_nowhere() -> None:
    assert (
        summary.text({1: rows({})}, "Apache").split("\n\n")[1].startswith("zkstore is ahead on 19 of the 19 loads. `")
    )


def test_nobody_is_ahead_on_a_load_whose_interval_includes_one() -> None:
    def row(name: str, *ours: int) -> LoadRow:
        return LoadRow(name, NOT_SLOWER, list(map(result, ours)), [result(100)] * len(ours))

    steady, high, low, once = row("a", 120, 121, 122), row("b", 90, 150, 200), row("c", 50, 80, 110), row("d", 200)
    assert summary.ahead_text({1: [steady, high], 3: [low, once]}, "Apache").startswith(
        "zkstore is ahead on 1 of the 4 loads."
        " This run does not show who is ahead with one server on `b`, and with three servers on `c`, `d`."
    )
    assert "More `--rounds`" in summary.ahead_text({1: [once]}, "Apache")


def test_without_apache_the_table_claims_nothing_about_it() -> None:
    alone = [LoadRow(row.name, row.goal, row.ours) for row in rows({})]
    *_, last = summary.text({1: alone}, "Apache").splitlines()
    assert [cell.strip() for cell in last.split("|")[1:-1]] == ["plain writes, 99 clients", "2,000", "–", "–"]


@pytest.mark.parametrize(("flags", "counts"), [([], {1: 19, 3: 19}), (["--quick"], {1: 6})])
def test_a_summary_prints_and_stores_all_that_it_measured(
    flags: list[str],
    counts: dict[int, int],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
) -> None:
    def measure_each(_: MeasurePlan, __: Path, ___: int, loads: list[Load]) -> list[LoadRow]:
        return [row for row in rows({}) if row.name in {each.name for each in loads}]

    monkeypatch.setattr(workloads, "measure_each", measure_each)
    assert main(["--summary", *flags, "--version-command=java", f"--json={tmp_path}/figures.json"]) == 0
    figures = json.loads((tmp_path / "figures.json").read_text())
    assert [row["servers"] for row in figures["rows"]] == [size for size, count in counts.items() for _ in range(count)]
    assert figures["workloads_mean"] == {str(size): pytest.approx(2) for size in counts}
    printed = capsys.readouterr().out
    assert printed.count("Workloads, zkstore ÷ Apache: geometric mean 2.00") == len(counts)
    assert "| Curator's lock" in printed


def test_a_ratio_is_the_quotient_of_its_two_columns() -> None:
    row = LoadRow("lock 1x1", NOT_SLOWER, [result(900, 100), result(900, 300)], [result(900, 200), result(900, 50)])
    assert summary.cells(row) == ["200", "125", f"1.60 ({row.interval().text()})"]
