"""`test-endurance --churn`: does a month's work of a small service on three servers, and judges their memory.

The tool prints each server's anonymous memory after each day's work. That must stay within `MEMORY_MIB_MAX`.

The tool also looks for smaller leaks. For that it leaves out glibc's heaps for worker threads, which fill with freed
memory for weeks. The first half of the run fills the caches. In the second half, the rest of a server's memory may grow
neither steadily nor by more than a few steps. The steady growth is the median change per day, times the days. So a run
of 20 minutes finds a leak of about 150 bytes per session, and more `--days` find smaller ones. A leak within the heap
of a worker thread shows only at `MEMORY_MIB_MAX`.

The servers use TLS among themselves, and the allocator's default settings, as the service and the image do. The leader
changes once a day. `churn_clients` describes the other work.

Exits with 0 if all servers kept both limits for at least a month's work. Exits with 1 if not, or if a request failed.
Exits with 2 if less than a month's work was done.
"""

import json
import re
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from http.client import HTTPException
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from tools.crash.churn_clients import HOUR, SmallService, small_service
from tools.harness.load import LoadError
from tools.harness.servers.under_test import ServerUnderTestError, scratch
from zkstore.replica.load.accounting import MINUTES

MONTH_DAYS: Final = 30
DAY_HOURS: Final = 24
MONTH: Final = {**{kind: count * DAY_HOURS * MONTH_DAYS for kind, count in HOUR.items()}, "elections": MONTH_DAYS}

MEMORY_MIB_MAX: Final = 100
NOISE_MIB: Final = 2.0
CHART_MIB_PER_MINUTE: Final = 0.1
"""The chart of the last hour's load fills by the clock, however much work is done."""
STEPS_MIB: Final = 8.0
"""The C library keeps the memory of the largest job so far, which may come on any day."""

_THREAD_HEAP_BYTES: Final = 64 << 20

HEAD: Final = (
    "  day  minutes   sessions  anonymous MiB of each server, and the same without the heaps of worker threads"
)


class Sample(NamedTuple):
    """Each server's anonymous memory after an hour's work, and the minutes that the run has taken until then."""

    minutes: float
    anonymous_mib: Sequence[float]
    without_thread_heaps_mib: Sequence[float]


class ChurnVerdict(NamedTuple):
    """The exit code, and the last line that explains it."""

    code: int
    text: str


def verdict(hours: Sequence[Sample], done: Counter[str]) -> ChurnVerdict:
    """Judge the second half of a run. The steady growth is the median change per day, times the days."""
    percent = min(100 * done[kind] // count for kind, count in MONTH.items())
    work = f"{percent} % of a month's work"
    if percent < 100:
        return ChurnVerdict(2, f"too short to judge: {work} is done")
    all_days = [hours[start : start + DAY_HOURS] for start in range(0, len(hours) - DAY_HOURS + 1, DAY_HOURS)]
    largest_mib = max(max(_medians(hour.anonymous_mib for hour in day)) for day in all_days)
    if largest_mib > MEMORY_MIB_MAX:
        return ChurnVerdict(1, f"memory grows: a server has reached {_figures([largest_mib], MEMORY_MIB_MAX)}")
    days = all_days[len(all_days) // 2 - 1 :]
    daily_mib = [_medians(hour.without_thread_heaps_mib for hour in day) for day in days]
    began, ended = (min(day[-1].minutes, MINUTES) for day in (days[0], days[-1]))
    allowed = NOISE_MIB + CHART_MIB_PER_MINUTE * (ended - began)
    changes = [[after - before for before, after in pairwise(mib)] for mib in zip(*daily_mib, strict=True)]
    steady, total = [median(each) * len(each) for each in changes], [sum(each) for each in changes]
    found = (
        f"in the second half of {work}, the servers grew steadily by {_figures(steady, allowed)},"
        f" and in all by {_figures(total, allowed + STEPS_MIB)}"
    )
    if max(steady) > allowed or max(total) > allowed + STEPS_MIB:
        return ChurnVerdict(1, f"memory grows: {found}")
    return ChurnVerdict(0, f"no leak found: {found}")


def _figures(growths_mib: Sequence[float], allowed_mib: float) -> str:
    return f"{', '.join(f'{growth:.1f}' for growth in growths_mib)} MiB (allowed: {allowed_mib:.1f})"


def _medians(hours_mib: Iterable[Sequence[float]]) -> list[float]:
    """Return each server's typical memory, without the peaks of checkpoints and history reads."""
    return [median(column) for column in zip(*hours_mib, strict=True)]


def without_thread_heaps_mib(pid: int) -> float:
    """Return a process's anonymous memory outside the heaps that glibc keeps for threads other than the main one."""
    smaps = Path(f"/proc/{pid}/smaps").read_text()
    total_kib = 0
    for start, kib, flags in re.findall(r"(?ms)^([0-9a-f]+)-.*?^Anonymous: +(\d+).*?^VmFlags:(.*?)$", smaps):
        # glibc aligns such a heap to its largest size, and maps it with MAP_NORESERVE.
        is_thread_heap = int(start, 16) % _THREAD_HEAP_BYTES == 0 and "nr" in flags.split()
        if not is_thread_heap:
            total_kib += int(kib)
    return total_kib / 1024


def _work(service: SmallService, hours: int, minutes_max: float, rate: float) -> Iterator[Sample]:
    began_s = time.monotonic()
    servers = [member.running for member in service.ensemble.servers.values() if member.running]
    for hour in range(hours):
        if service.done["elections"] <= hour // DAY_HOURS:
            service.elect()
        service.work_an_hour()
        if rate:
            time.sleep(max(0, began_s + service.done["sessions"] / rate - time.monotonic()))
        minutes = (time.monotonic() - began_s) / 60
        yield Sample(
            minutes,
            [server.memory().anonymous_mib for server in servers],
            [without_thread_heaps_mib(server.pid) for server in servers],
        )
        if minutes >= minutes_max:
            return


def run(days: float, minutes_max: float, rate: float, work_dir: Path | None, report: Path | None) -> int:
    """Work until `days` are done or `minutes_max` have passed, at up to `rate` sessions a second unless that is 0."""
    hours: list[Sample] = []
    try:
        with scratch(work_dir) as home, small_service(home.resolve()) as service:
            print(HEAD, flush=True)
            for sample in _work(service, round(days * DAY_HOURS), minutes_max, rate):
                hours.append(sample)
                if len(hours) % DAY_HOURS == 0:
                    columns = _medians(
                        [*hour.anonymous_mib, *hour.without_thread_heaps_mib] for hour in hours[-DAY_HOURS:]
                    )
                    memory = "".join(f"{mib:>8.1f}" for mib in columns)
                    day, sessions = len(hours) // DAY_HOURS, service.done["sessions"]
                    print(f"{day:>5} {sample.minutes:>8.1f} {sessions:>10,}{memory}", flush=True)
            service.wait_for_expiries()
    except (ServerUnderTestError, LoadError, HTTPException, OSError) as error:
        print(f"endurance: {error}", file=sys.stderr)
        return 1
    for kind, count in MONTH.items():
        print(f"{kind}: {service.done[kind]:,} of a month's {count:,}")
    found = verdict(hours, service.done)
    print(found.text)
    if report:
        figures = {"hours": [each._asdict() for each in hours], "done": service.done, "verdict": found._asdict()}
        report.write_text(json.dumps(figures, indent=1) + "\n")
    return found.code
