"""How many tests run at once, and in which order.

There are two more workers than cores, because tests wait for their servers. A `heavy` test takes the place of two
workers, so two cores never carry more than two real ensembles or browsers.
"""

from __future__ import annotations

import fcntl
import math
import os
import time
from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import pytest

HEAVY_SLOTS: Final = 2
_POLL_S: Final = 0.02


def pytest_xdist_auto_num_workers() -> int | None:
    return None if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ else (os.cpu_count() or 1) + 2


def _worker_count(config: pytest.Config) -> int:
    return getattr(config, "workerinput", {}).get("workercount", 1)


@contextmanager
def slots(path: Path, wanted: int, total: int) -> Iterator[None]:
    """Hold `wanted` of the `total` slots that processes share through this file. A slot is a lock on one byte."""
    with path.open("ab") as file:
        # One process at a time collects slots. So no two hold half of what they need, and none is overtaken for ever.
        fcntl.lockf(file, fcntl.LOCK_EX, 1, total)
        held: set[int] = set()
        while True:
            for slot in range(total):
                if len(held) < wanted:
                    with suppress(BlockingIOError, PermissionError):
                        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, slot)
                        held.add(slot)
            if len(held) == wanted:
                break
            time.sleep(_POLL_S)
        fcntl.lockf(file, fcntl.LOCK_UN, 1, total)
        yield


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    workers = _worker_count(item.config)
    if workers < HEAVY_SLOTS:
        return (yield)
    shared = Path(item.config.option.basetemp).parent  # xdist gives each worker a folder in it.
    with slots(shared / "slots", HEAVY_SLOTS if item.get_closest_marker("heavy") else 1, workers):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    """Deal the `first` tests out to the workers. Each gets an equal slice of the items, and begins at its head."""
    yield
    count, workers = len(items), _worker_count(config)
    first = [item for item in items if item.get_closest_marker("first")]
    items[:] = [item for item in items if not item.get_closest_marker("first")]
    for worker in range(workers):
        head = math.ceil(count * worker / workers)
        items[head:head] = first[worker::workers]


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Let one worker compile a changed file, and the others wait for its result: they all collect in step."""
    with ExitStack() as held:
        if isinstance(collector, pytest.Module):
            fcntl.flock(held.enter_context(collector.path.open("rb")), fcntl.LOCK_EX)
        return (yield)
