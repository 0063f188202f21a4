"""A compaction only shrinks the files, and the room that it asks for is enough."""

import os
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests import small_disk as disks
from tests.storage.histories import History, create, delete, same, set_data
from zkstore.server.health.scrubs import Compaction
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.compactor import Compactor
from zkstore.server.host.machine import RealMachine
from zkstore.storage.paced_io import Urgency
from zkstore.storage.store import Store

pytestmark = pytest.mark.trio

MIB = 1 << 20


@contextmanager
def filled(root: Path, value_bytes: int) -> Iterator[tuple[Store, History]]:
    """Yield a store with 3 MB of values, which only its log has. Afterwards, check that a start finds the tree."""
    history = History()
    with closing(Store.open(root)) as store:
        store.recover()
        store.append(
            [history.add(*(create(b"/%06d" % n, bytes(value_bytes)) for n in range(3_000_000 // value_bytes)))]
        )
        yield store, history
    with closing(Store.open(root)) as started:
        assert same(started.recover().tree, history.tree)


def paths_of(history: History) -> list[bytes]:
    return sorted(path for path in history.tree.records if path.startswith(b"/0"))


async def compact(store: Store, history: History) -> Compaction:
    report = Compaction("id")
    checkpoints = Checkpoints(history.tree, RealMachine(store), checkpoint_txns=100_000)
    await Compactor(store, checkpoints, Urgency()).run(report)
    return report


def files(root: Path) -> dict[Path, int]:
    return {path: path.stat().st_mtime_ns for path in root.rglob("*")}


@pytest.mark.parametrize("budget_bytes", [MIB, 100 * MIB])
@pytest.mark.parametrize("has_checkpoint", [False, True])
async def test_a_tree_that_has_only_grown_is_left_alone(
    tmp_path: Path, has_checkpoint: bool, budget_bytes: int
) -> None:
    with filled(tmp_path, 2_100) as (store, history):
        if has_checkpoint:
            history.checkpoint(store)
            store.append(history.fill(1))
        store.history_bytes_max = budget_bytes
        before = files(tmp_path)
        report = await compact(store, history)
        assert report.failure is None and "delete znodes" in str(report.advice)
        assert files(tmp_path) == before


async def test_a_lower_budget_is_advised_if_it_would_help(tmp_path: Path) -> None:
    with filled(tmp_path, 100_000) as (store, history):
        store.append([history.add(delete(path)) for path in paths_of(history)])
        report = await compact(store, history)
        [freed_mib] = re.findall(r"free up to ([\d.]+) MiB.*historyBytesMax", str(report.advice))
        store.history_bytes_max = 1
        report = await compact(store, history)
        assert report.before.total_bytes - report.after.total_bytes == pytest.approx(float(freed_mib) * MIB, rel=0.1)


@pytest.mark.parametrize("value_bytes", [1_000, 1_300, 2_100, 500_000])
@pytest.mark.parametrize("batch_bytes_max", [None, MIB])
async def test_the_room_that_is_asked_for_is_enough_to_update_the_checkpoint(
    tmp_path: Path, value_bytes: int, batch_bytes_max: int | None
) -> None:
    with disks.small_disk(tmp_path, 64) as disk, filled(disk / "data", value_bytes) as (store, history):
        history.checkpoint(store)
        paths = paths_of(history)
        store.append([history.add(*map(delete, paths[::2]))])
        for version in (1, 2):
            store.append([history.add(*(set_data(path, bytes(value_bytes), version) for path in paths[1::2]))])
        store.history_bytes_max, store.checkpoint.batch_bytes_max = MIB, batch_bytes_max
        ballast = disks.fill(disk)
        [missing_mib] = re.findall(r"(\d+) MiB are missing", str((await compact(store, history)).failure))
        os.truncate(ballast, ballast.stat().st_size - int(missing_mib) * MIB)

        report = await compact(store, history)
        assert (report.failure, report.advice, store.checkpoint_mark.zxid) == (None, None, history.tree.zxid)
        assert report.after.total_bytes < 0.7 * report.before.total_bytes
        assert "nothing can be freed" in str((await compact(store, history)).advice)
