"""The endurance test with --churn: a short run, its verdict, and the manual's definition of a month."""

import json
import os
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tools.crash import endurance
from tools.crash.churn import DAY_HOURS, MEMORY_MIB_MAX, MONTH, MONTH_DAYS, Sample, verdict, without_thread_heaps_mib
from tools.crash.churn_clients import HOUR
from tools.harness.servers.under_test import CHECKOUT

HOURS = DAY_HOURS * MONTH_DAYS


def month(third_server_mib: Callable[[int], float], minutes: float = 10.0) -> list[Sample]:
    hours_mib = [(60.0, 60.0, third_server_mib(hour)) for hour in range(HOURS)]
    return [Sample(minutes * hour / HOURS, mib, mib) for hour, mib in enumerate(hours_mib)]


@pytest.mark.heavy
def test_a_short_run_does_each_kind_of_work_and_gives_no_verdict(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    figures = tmp_path / "figures.json"
    assert endurance.main(["--churn", "--days", "0.08", "--json", str(figures), "--work-dir", str(tmp_path)]) == 2
    lines = capsys.readouterr().out.splitlines()
    assert "sessions: 120 of a month's 43,200" in lines
    assert lines[-1] == "too short to judge: 0 % of a month's work is done"
    found = json.loads(figures.read_text())
    assert Counter(found["done"]) >= HOUR + HOUR + Counter(elections=1)
    assert [len(hour["anonymous_mib"]) for hour in found["hours"]] == [3, 3]
    assert list(tmp_path.iterdir()) == [figures]


def test_caches_that_fill_early_and_peaks_of_checkpoints_are_no_growth() -> None:
    found = verdict(month(lambda hour: 40 + min(hour, 200) / 10 + 8 * (hour % 7 == 5)), Counter(MONTH))
    assert found.code == 0
    assert found.text.startswith("no leak found: in the second half of 100 % of a month's work")


def test_one_server_that_keeps_150_bytes_of_each_session_fails() -> None:
    found = verdict(month(lambda hour: 60 + hour * HOUR["sessions"] * 150 / 2**20), Counter(MONTH))
    assert found.code == 1
    assert found.text.startswith("memory grows: ")
    assert "grew steadily by 0.0, 0.0, 3.1 MiB (allowed: 2.5)" in found.text


@pytest.mark.parametrize(("every_days", "code"), [(8, 0), (3, 1)])
def test_a_few_steps_pass_and_are_reported_but_many_fail(every_days: int, code: int) -> None:
    found = verdict(month(lambda hour: 50 + 5 * (hour // (every_days * DAY_HOURS))), Counter(MONTH))
    assert found.code == code
    assert found.text.endswith(f"in all by 0.0, 0.0, {25 if code else 10}.0 MiB (allowed: 10.5)")


@pytest.mark.parametrize(("minutes", "code"), [(10, 1), (60, 0), (600, 1)])
def test_the_load_chart_excuses_growth_only_by_the_clock_and_in_the_first_hour(minutes: float, code: int) -> None:
    assert verdict(month(lambda hour: 60 + 6 * hour / HOURS, minutes), Counter(MONTH)).code == code


@pytest.mark.parametrize(("heaps_mib", "code"), [(35, 0), (45, 1)])
def test_the_heaps_of_threads_may_fill_but_only_within_the_bound(heaps_mib: int, code: int) -> None:
    hours = month(lambda hour: 60 + heaps_mib * hour / HOURS)
    hours = [hour._replace(without_thread_heaps_mib=(60, 60, 60)) for hour in hours]
    assert verdict(hours, Counter(MONTH)).code == code


@pytest.mark.own_process
def test_the_main_threads_memory_is_told_from_a_workers() -> None:
    def allocate_64_mib() -> list[bytes]:
        return [os.urandom(16 << 10) for _ in range(4096)]

    before_mib = without_thread_heaps_mib(os.getpid())
    with ThreadPoolExecutor() as pool:
        kept = pool.submit(allocate_64_mib).result()
    assert without_thread_heaps_mib(os.getpid()) < before_mib + 16
    kept += allocate_64_mib()
    assert without_thread_heaps_mib(os.getpid()) > before_mib + 48


@pytest.mark.parametrize("kind", MONTH)
def test_a_run_that_lacks_any_kind_of_work_is_not_judged(kind: str) -> None:
    found = verdict(month(lambda _: 60), Counter({**MONTH, kind: MONTH[kind] - 1}))
    assert found.code == 2
    assert found.text.startswith("too short to judge")


@pytest.mark.parametrize("flags", [["--churn", "--size", "5"], ["--days", "3"]])
def test_an_option_of_the_other_mode_is_refused(flags: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        endurance.main(flags)
    assert f"{flags[-2]} has no effect" in capsys.readouterr().err


def test_the_manual_gives_the_counts_of_a_month() -> None:
    page = (CHECKOUT / "zkstore/manual/verification.md").read_text()
    assert "{sessions:,} sessions, {writes:,} writes and {elections} elections".format(**MONTH) in page


def test_the_manual_gives_the_bound_that_is_tested() -> None:
    assert f"stays below {MEMORY_MIB_MAX} MiB" in (CHECKOUT / "zkstore/manual/sizing.md").read_text()
