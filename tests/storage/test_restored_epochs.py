"""Restored data begins in an epoch that no earlier history has used."""

from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import pytest

from zkstore.model.tree import Tree
from zkstore.model.zxid import make
from zkstore.offline.backup.new_directory import create_data_directory
from zkstore.storage import restored_epochs
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store


class Clock:
    def __init__(self, time_s: float) -> None:
        self._time_s = time_s

    def time(self) -> float:
        return self._time_s

    def sleep(self, duration_s: float) -> None:
        self._time_s += duration_s


def first_epoch(root: Path, backup_epoch: int) -> int:
    zxid, znodes = make(backup_epoch, 5), sorted(Tree.new().records.items())
    create_data_directory(root, znodes, {}, zxid, Epochs(backup_epoch, backup_epoch), gives_up_later=True)
    store = Store.open(root)
    try:
        epoch = restored_epochs.skip_alone(store.log) + 1
        assert store.log.discarded_zxids == (zxid, make(epoch, 0))
        store.log.set_epochs(Epochs(epoch, epoch))
        assert restored_epochs.to_skip(store.log) == 0
        return epoch
    finally:
        store.close(None)


def test_each_restore_begins_later_also_from_a_backup_of_restored_data(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(restored_epochs, "time", Clock(1_800_000_000.25))
    first, second = (first_epoch(tmp_path / name, 3) for name in "ab")
    third, fourth = (first_epoch(tmp_path / name, second) for name in "cd")
    assert 1_003 < first < second < third < fourth


@pytest.mark.parametrize("time_s", [0.0, 1e10])
def test_a_clock_that_is_far_off_is_ignored(tmp_path: Path, monkeypatch, time_s: float) -> None:
    monkeypatch.setattr(restored_epochs, "time", Clock(time_s))
    assert first_epoch(tmp_path / "a", 3) == 1_004


@pytest.mark.parametrize(("age_s", "skipped"), [(1_001, 1_000), (1_000, 1), (0, 1), (-1_000, 1), (-1_001, 1_000)])
def test_a_restore_skips_many_epochs_unless_the_backup_is_close_to_the_clock(
    monkeypatch, age_s: int, skipped: int
) -> None:
    monkeypatch.setattr(restored_epochs, "time", Clock(datetime(2025, 1, 2, tzinfo=UTC).timestamp()))
    epoch = 24 * 3600 - age_s
    assert restored_epochs.promise_after(epoch) == epoch + skipped


def test_a_later_start_still_knows_which_zxids_the_restore_has_discarded(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(restored_epochs, "time", Clock(1_800_000_000.25))
    epoch = first_epoch(tmp_path / "a", 3)
    with closing(Store.open(tmp_path / "a")) as store:
        assert restored_epochs.skip_alone(store.log) == 0
        assert store.log.discarded_zxids == (make(3, 5), make(epoch, 0))
