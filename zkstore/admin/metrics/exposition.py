"""Renders metrics in Prometheus' text format 0.0.4.

The Prometheus library appends `_total` to each counter's name, as ZooKeeper does from 3.10 on. ZooKeeper 3.6 to 3.9 and
their dashboards use the plain name. So each of ZooKeeper's counters is exported under both names.
"""

import re
from collections.abc import Iterable, Sequence
from functools import cache
from math import nan
from typing import Final

from prometheus_client import generate_latest
from prometheus_client.metrics_core import Metric as Family
from prometheus_client.registry import Collector
from prometheus_client.samples import Sample

from zkstore.admin.metrics.process import ProcessMetrics
from zkstore.common.summary import QUANTILES
from zkstore.server.metrics.metric import COUNTER, SUMMARY
from zkstore.server.metrics.reading import ALWAYS_ZERO, Distribution, Reading
from zkstore.version import VERSION, ZOOKEEPER_VERSION

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

# A counter's name in a sample ("x_total 7") or a header ("# TYPE x_total counter"). The groups leave out "_total".
_TOTAL: Final = re.compile(rb"^(# HELP |# TYPE |)(\w+)_total\b", re.MULTILINE)
_QUANTILE_LABELS: Final = tuple(map(str, QUANTILES))


class _Collected(Collector):
    """Wraps ready-made metric families in the collector interface that the library requires."""

    def __init__(self, families: Iterable[Family]) -> None:
        self._families = families

    def collect(self) -> Iterable[Family]:
        return self._families


def text(readings: Sequence[Reading], process: ProcessMetrics) -> bytes:
    """Return the body of a `/metrics` response."""
    aliases = [
        Reading(metric._replace(name=alias, meaning=f"same as {metric.name}"), values)
        for metric, values in readings
        for alias in metric.aliases
    ]
    all_readings = [*readings, *aliases]
    return b"".join(
        (_text([_release()]), _text_with_counter_aliases(all_readings), _always_zero(), _text(process.families()))
    )


def _text_with_counter_aliases(readings: Sequence[Reading]) -> bytes:
    """Render the readings, with each of ZooKeeper's counters under both of its names."""
    counters = _text(_family(reading) for reading in readings if _is_apache_counter(reading))
    others = _text(_family(reading) for reading in readings if not _is_apache_counter(reading))
    return others + _TOTAL.sub(rb"\1\2", counters) + counters


def _is_apache_counter(reading: Reading) -> bool:
    return reading.metric.kind == COUNTER and not reading.metric.name.startswith("zkstore_")


@cache
def _always_zero() -> bytes:
    """Render the metrics of ZooKeeper that never have a value here. Their text does not change."""
    nothing = Distribution(times=0, sum=0, quantiles=(nan,) * len(QUANTILES))
    return _text_with_counter_aliases(
        [Reading(metric, {"": nothing if metric.kind == SUMMARY else 0}) for metric in ALWAYS_ZERO]
    )


def _text(families: Iterable[Family]) -> bytes:
    return generate_latest(_Collected(families))


def _release() -> Family:
    family = Family("zkstore_release", "always 1; its labels name this release and the compatible ZooKeeper", "gauge")
    family.samples.append(Sample("zkstore_release", {"version": VERSION, "zookeeper": ZOOKEEPER_VERSION}, 1))
    return family


def _family(reading: Reading) -> Family:
    metric, values = reading
    name = metric.name.removesuffix("_total") if metric.kind == COUNTER else metric.name
    family = Family(name, metric.meaning, metric.kind)
    for key, value in values.items():
        labels = {metric.label: key} if metric.label else {}
        if isinstance(value, Distribution):
            family.samples += [
                Sample(name, {**labels, "quantile": quantile}, each)
                for quantile, each in zip(_QUANTILE_LABELS, value.quantiles, strict=True)
            ]
            family.samples.append(Sample(f"{name}_count", labels, value.times))
            family.samples.append(Sample(f"{name}_sum", labels, value.sum))
        else:
            family.samples.append(Sample(f"{name}_total" if metric.kind == COUNTER else name, labels, value))
    return family
