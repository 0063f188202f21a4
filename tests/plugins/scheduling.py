"""How many tests run at once, and in which order.

There are more workers than cores, because tests wait for their servers. `heavy` tests wait longest, so half of the
workers begin with them, while the other half keep the cores busy with the rest. No more than that many heavy tests ever
run at once, and none runs beside a simulation. The gates go further, and run heavy tests beside no others.
"""

import fcntl
import math
import os
import time
from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import cycle, groupby
from pathlib import Path
from typing import Final

import pytest

from tests.plugins.gates import PARTS
from tests.trials import IN_CI

_POLL_S: Final = 0.01
_SIMULATIONS: Final = "tests/tools/sim/"


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int | None:
    if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ:
        return None
    is_mixed = IN_CI and not config.option.again and not config.option.part
    return (os.cpu_count() or 1) + (0 if _takes_only_heavy_tests(config) else 4 if is_mixed else 2)


def _takes_only_heavy_tests(config: pytest.Config) -> bool:
    part = PARTS.get(config.option.part)
    return config.option.markexpr == "heavy" if part is None else "light" not in part.kinds


def _worker_count(config: pytest.Config) -> int:
    return getattr(config, "workerinput", {}).get("workercount", 1)


def _is_heavy(item: pytest.Item) -> bool:
    return item.get_closest_marker("heavy") is not None


@contextmanager
def _slot(path: Path, total: int) -> Iterator[None]:
    """Hold one of the `total` slots that processes share through this file. A slot is a lock on one byte."""
    with path.open("ab") as file:
        for slot in cycle(range(total)):
            with suppress(BlockingIOError, PermissionError):
                fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, slot)
                break
            time.sleep(_POLL_S)
        yield


@contextmanager
def _no_slot_taken(path: Path) -> Iterator[None]:
    """Wait until all slots are free, and keep them so. Several processes can do that at once."""
    with path.open("a+b") as file:
        fcntl.lockf(file, fcntl.LOCK_SH)
        yield


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    workers = _worker_count(item.config)
    is_heavy, is_simulation = _is_heavy(item), item.nodeid.startswith(_SIMULATIONS)
    if workers == 1 or _takes_only_heavy_tests(item.config) or not (is_heavy or is_simulation):
        return (yield)
    slots = Path(item.config.option.basetemp).parent / "slots"  # xdist gives each worker a folder beside it.
    with _slot(slots, workers // 2) if is_heavy else _no_slot_taken(slots):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    """Deal out the `first` and the `heavy` tests. Each worker begins at the head of an equal slice of the items."""
    yield
    count, workers = len(items), _worker_count(config)
    if workers == 1 or _takes_only_heavy_tests(config):
        return
    first = dict.fromkeys(item for item in items if item.get_closest_marker("first"))
    dealt = first | dict.fromkeys(filter(_is_heavy, items))
    hands: list[list[pytest.Item]] = [[] for _ in range(workers)]
    # A file's tests stay together, because they share fixtures.
    for (_, is_heavy), tests in groupby(dealt, lambda item: (item.path, _is_heavy(item))):
        min(hands[: workers // 2] if is_heavy else hands[workers // 2 :], key=len).extend(tests)
    items[:] = [item for item in items if item not in dealt]
    for worker, hand in enumerate(hands):
        head = math.ceil(count * worker / workers)
        items[head:head] = hand


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Let one worker compile a changed file, and the others wait for its result: they all collect in step."""
    with ExitStack() as held:
        if isinstance(collector, pytest.Module):
            fcntl.flock(held.enter_context(collector.path.open("rb")), fcntl.LOCK_EX)
        return (yield)
