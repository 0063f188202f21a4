"""Sample results of a benchmark."""

from tools.bench.measures import summary, workloads
from tools.harness.load import LoadResult
from tools.harness.report import NOT_SLOWER, LoadRow


def result(requests_per_s: float, cycles_per_s: float | None = None) -> LoadResult:
    return LoadResult("lock", 1, 1, 1, requests_per_s, 1, 1, 1, 1, 0.5, cycles_per_s)


def rows(ratios: dict[str, float]) -> list[LoadRow]:
    """Return a row for each load of a summary. Apache does 1,000 requests/s, and the default ratio is 2."""
    names = [each.name for each in (*workloads.LOADS, *summary.PLAIN_LOADS)]
    return [LoadRow(name, NOT_SLOWER, [result(1000 * ratios.get(name, 2))] * 2, [result(1000)] * 2) for name in names]
