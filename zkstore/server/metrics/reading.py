"""Reads the metrics table: for Prometheus, for mntr and the `monitor` command, and for the web UI.

This code runs in the server's event loop, so it must be fast. The text for Prometheus is rendered later, in a thread.
"""

from collections.abc import Iterable, Iterator, Mapping
from math import isnan
from typing import Final, NamedTuple

from zkstore.common.summary import Summary
from zkstore.server.metrics.metric import Metric, Scrape, Source, Value
from zkstore.server.metrics.table import MNTR_DETAILS, MNTR_OVERVIEW, SECTIONS, SETTINGS
from zkstore.server.view import ServerView
from zkstore.version import ZOOKEEPER_VERSION

_ALL: Final = tuple(metric for section in SECTIONS.values() for metric in section)
_CHANGING: Final = tuple(metric for metric in (*_ALL, *SETTINGS) if not metric.is_always_zero)

ALWAYS_ZERO: Final = tuple(metric for metric in _ALL if metric.is_always_zero)

_PERCENTILES: Final = {"p50": 0.5, "p95": 0.95, "p99": 0.99, "p999": 0.999}
_PEER_STATES: Final = {"leader": "leading", "follower": "following", "observer": "observing"}


class Distribution(NamedTuple):
    """A copy of a summary's values. `quantiles` correspond to `common.summary.QUANTILES`."""

    times: int
    sum: float
    quantiles: tuple[float, ...]


class Reading(NamedTuple):
    """A copy of one metric's values, keyed by label value. The key is "" if the metric has no label."""

    metric: Metric
    values: Mapping[str, int | float | Distribution]


def for_prometheus(view: ServerView) -> list[Reading]:
    """Return copies of the values, which another thread may read. `ALWAYS_ZERO` is omitted."""
    server = Scrape(view)
    return [
        Reading(metric, {key: _copy(metric, each, server.now_ms) for key, each in values.items()})
        for metric, values in measured(server, _CHANGING)
    ]


def for_mntr(view: ServerView) -> dict[str, str | int | float]:
    """Return all metrics by name, without the `zk_` prefix. mntr is public, so metrics that name znodes are omitted."""
    server = Scrape(view)
    mode = server.overview.mode
    stats: dict[str, str | int | float] = {"version": ZOOKEEPER_VERSION, "server_state": mode}
    if server.ensemble is not None:
        stats["peer_state"] = f"{_PEER_STATES[mode]} - broadcast"
        if mode == "observer":
            stats["observer_master_id"] = server.ensemble.leader_id

    for name, number in _listed_lines(server, (*MNTR_OVERVIEW, *MNTR_DETAILS)):
        stats.setdefault(name, number)
    for metric, values in measured(server, (metric for metric in _ALL if not metric.names_znodes)):
        for name, number in _lines(metric, values, server.now_ms):
            stats.setdefault(name, number)
    return stats


def for_web_ui(view: ServerView) -> dict[str, int | float]:
    """Return the metrics for the web UI, under their mntr names."""
    return dict(_listed_lines(Scrape(view), MNTR_DETAILS))


def measured(server: Scrape, metrics: Iterable[Metric] = _ALL) -> Iterator[tuple[Metric, Mapping[str, Value]]]:
    """Yield each metric that currently has a value, with its values by label. Summaries are not copied."""
    for metric in metrics:
        values = _values(metric.source, server)
        if values is None and metric.fallback is not None:
            values = _values(metric.fallback, server)
        if values is not None:
            yield metric, values


def _values(source: Source, server: Scrape) -> Mapping[str, Value] | None:
    value = source(server)
    return value if value is None or isinstance(value, Mapping) else {"": value}


def _copy(metric: Metric, value: Value, now_ms: int) -> int | float | Distribution:
    if isinstance(value, Summary):
        quantiles = tuple(each / metric.divisor for each in value.quantiles(now_ms))
        return Distribution(value.count, value.sum / metric.divisor, quantiles)
    return value


def _listed_lines(server: Scrape, metrics: Iterable[Metric]) -> Iterator[tuple[str, int | float]]:
    """Yield the mntr lines of the metrics that apply now. No `fallback` is used."""
    for metric in metrics:
        yield from _lines(metric, _values(metric.source, server) or {}, server.now_ms)


def _lines(metric: Metric, values: Mapping[str, Value], now_ms: int) -> Iterator[tuple[str, int | float]]:
    """Yield a metric's mntr lines. As in ZooKeeper, a label is a prefix, and a summary takes five or nine lines."""
    for key, value in values.items():
        name = f"{key}_{metric.name}" if key else metric.name
        if not isinstance(value, Summary):
            yield name, value
            continue

        average = value.sum / value.count if value.count else 0.0
        yield f"avg_{name}", round(average / metric.divisor, 4)
        yield f"min_{name}", int(value.min / metric.divisor)
        yield f"max_{name}", int(value.max / metric.divisor)
        yield f"cnt_{name}", value.count
        yield f"sum_{name}", int(value.sum / metric.divisor)
        if metric.percentiles:
            quantiles = value.quantiles(now_ms, tuple(_PERCENTILES.values()))
            for percentile, each in zip(_PERCENTILES, quantiles, strict=True):
                yield f"{percentile}_{name}", 0 if isnan(each) else int(each / metric.divisor)
