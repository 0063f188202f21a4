"""Process metrics, under Prometheus' standard names and, where they fit, under the names that a JVM exports.

jvm_memory_bytes_used, _committed, _max     resident memory and its limit, all as area="heap"
jvm_memory_pool_bytes_used and so on        the same, as pool="heap": there are no generations and no buffer pools
jvm_threads_current, _daemon, _peak         threads
jvm_threads_state {state="RUNNABLE"}        all threads, because Python does not report which ones are waiting
jvm_threads_deadlocked                      always 0
jvm_classes_loaded                          loaded Python modules
jvm_gc_collection_seconds {gc="python"}     Python's cyclic garbage collector
"""

import gc
import resource
import sys
import threading
import time
from collections.abc import Iterator
from typing import Final

from prometheus_client import CollectorRegistry, GCCollector
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric, SummaryMetricFamily

from zkstore.common import system
from zkstore.server.runtime import memory


class GcStats:
    """Counts Python's garbage collections and their total duration."""

    def __init__(self) -> None:
        self.count = 0
        self.seconds = 0.0
        self._began_s = 0.0

    def __call__(self, phase: str, _: dict[str, int]) -> None:
        """Record the start or the end of a collection. This is a `gc` callback."""
        if phase == "start":
            self._began_s = time.perf_counter()
        else:
            self.count += 1
            self.seconds += time.perf_counter() - self._began_s


GC_STATS: Final = GcStats()
"""A global, because a process has one garbage collector even if a test runs several servers in it."""


class ProcessMetrics:
    """Collects the metrics of the process. `with_java_names` is the setting `metricsProvider.exportJvmInfo`."""

    def __init__(self, memory_bytes_max: int | None, *, with_java_names: bool = True) -> None:
        self._memory_bytes_max = memory_bytes_max
        self._with_java_names = with_java_names
        self._threads_peak = 0
        self._collector = GCCollector(registry=CollectorRegistry())
        if GC_STATS not in gc.callbacks:
            gc.callbacks.append(GC_STATS)

    def families(self) -> Iterator[Metric]:
        """Yield the current values as metric families of the Prometheus library."""
        yield from self._standard()
        yield from self._collector.collect()
        if self._with_java_names:
            yield from self._java()

    def _standard(self) -> Iterator[Metric]:
        """Yield the standard process metrics.

        The library's own collector lists every file descriptor, which is slow with thousands of clients.
        """
        yield CounterMetricFamily("process_cpu_seconds", "CPU time", time.process_time())
        yield GaugeMetricFamily("process_resident_memory_bytes", "resident memory", memory.resident_bytes())
        yield GaugeMetricFamily("process_start_time_seconds", "start time, in seconds since 1970", system.started_s())
        yield GaugeMetricFamily("process_open_fds", "open files and sockets", system.open_files_count())
        soft_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        yield GaugeMetricFamily("process_max_fds", "limit on open files and sockets", soft_limit)

    def _java(self) -> Iterator[Metric]:
        resident = memory.resident_bytes()
        allowed = self._memory_bytes_max or memory.default_limit_bytes() or memory.machine_bytes()
        for name, meaning, heap, nonheap in (
            ("used", "resident memory, all counted as heap", resident, 0),
            ("committed", "resident memory, all counted as heap", resident, 0),
            ("max", "memory that the server may use", allowed, -1),
        ):
            # Old and new releases of the Java client library use different names.
            for end in (f"bytes_{name}", f"{name}_bytes"):
                areas = GaugeMetricFamily(f"jvm_memory_{end}", meaning, labels=["area"])
                areas.add_metric(["heap"], heap)
                areas.add_metric(["nonheap"], nonheap)
                pool = GaugeMetricFamily(f"jvm_memory_pool_{end}", meaning, labels=["pool"])
                pool.add_metric(["heap"], heap)
                yield from (areas, pool)

        threads = threading.active_count()
        self._threads_peak = max(self._threads_peak, threads)
        daemons = sum(thread.daemon for thread in threading.enumerate())
        yield GaugeMetricFamily("jvm_threads_current", "threads", threads)
        yield GaugeMetricFamily("jvm_threads_daemon", "daemon threads", daemons)
        yield GaugeMetricFamily("jvm_threads_peak", "the most threads that a scrape has seen", self._threads_peak)
        states = GaugeMetricFamily("jvm_threads_state", "threads; all are counted as runnable", labels=["state"])
        states.add_metric(["RUNNABLE"], threads)
        yield states
        yield GaugeMetricFamily("jvm_threads_deadlocked", "always 0: no thread waits for two locks", 0)

        for name in ("jvm_classes_loaded", "jvm_classes_currently_loaded"):
            yield GaugeMetricFamily(name, "loaded Python modules", len(sys.modules))

        collections = SummaryMetricFamily("jvm_gc_collection_seconds", "collections of cyclic garbage", labels=["gc"])
        collections.add_metric(["python"], GC_STATS.count, GC_STATS.seconds)
        yield collections
