"""Mutation tests of the power cut checker: it must find each bug that is patched into the real storage."""

import fcntl
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import lmdb
import pytest

from tools.crash.powercut import loads
from tools.crash.powercut.campaign import Campaign
from zkstore.common import system
from zkstore.errors import DiskFullError
from zkstore.native.primitives import write_and_sync
from zkstore.storage import (
    checkpoint,
    durable_files,
    journal,
    journal_reader,
    lmdb_env,
    paced_io,
    quarantine,
    retention,
    snapshots,
)
from zkstore.storage.lmdb_env import Environment
from zkstore.storage.lmdb_file import undo_record
from zkstore.storage.log import Log
from zkstore.storage.retention import DropLog, DropSnapshot, RetainedHistory
from zkstore.storage.snapshots import Snapshots

Patch = pytest.MonkeyPatch

IMAGES_MAX = 1_500


def nothing(*_: object, **__: object) -> None:
    """Replaces a step that the mutant omits."""


def _direct_write_not_synced(patch: Patch) -> None:
    _records_not_synced(patch, os.O_DIRECT)


def _append_not_synced(patch: Patch) -> None:
    _records_not_synced(patch, 0)


def _records_not_synced(patch: Patch, direct_flag: int) -> None:
    def write(descriptor: int, pages: memoryview, at: int, linked: int, sync: Callable[[int], None]) -> int:
        is_skipped = at and fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DIRECT == direct_flag
        return write_and_sync(descriptor, pages, at, linked, nothing if is_skipped else sync)

    patch.setattr(journal, "write_and_sync", write)


def _lmdb_not_synced(patch: Patch) -> None:
    _open_with(patch, sync=False)


def _lmdb_meta_page_not_synced(patch: Patch) -> None:
    _open_with(patch, metasync=False)


def _open_with(patch: Patch, **more: bool) -> None:
    opened: Any = lmdb.open
    patch.setattr(lmdb, "open", lambda *arguments, **keywords: opened(*arguments, **(keywords | more)))


def _journal_not_replayed(patch: Patch) -> None:
    patch.setattr(journal_reader, "_walk", lambda *_: ([], [], ""))


def _journal_rewound_before_flush(patch: Patch) -> None:
    def settle(self: Log, more: Any = ()) -> None:
        try:
            settling(self, more)
        except DiskFullError:
            assert self._journal is not None
            self._journal.rewind()
            raise

    settling = Log._flush
    patch.setattr(Log, "_flush", settle)


def _rename_before_sync(patch: Patch) -> None:
    patch.setattr(durable_files, "sync_file", nothing)


def _snapshot_not_synced(patch: Patch) -> None:
    without_sync = SimpleNamespace(clock_s=system.clock_s, write_back=system.write_back, sync_data=nothing)
    patch.setattr(paced_io, "system", without_sync)


def _checkpoint_without_undo_record(patch: Patch) -> None:
    patch.setattr(undo_record, "write", nothing)


def _undo_record_removed_before_sync(patch: Patch) -> None:
    patch.setattr(Environment, "sync", nothing)


def _no_directory_is_synced(patch: Patch) -> None:
    for module in (checkpoint, durable_files, lmdb_env, snapshots, undo_record):
        patch.setattr(module, "sync_directory", nothing)


def _checkpoint_rename_not_synced(patch: Patch) -> None:
    patch.setattr(checkpoint, "sync_directory", nothing)


def _snapshot_removal_not_synced(patch: Patch) -> None:
    def remove(self: Snapshots, zxid: int) -> None:
        with patch.context() as once:
            once.setattr(snapshots, "sync_directory", nothing)
            removing(self, zxid)

    removing = Snapshots.remove
    patch.setattr(Snapshots, "remove", remove)


def _truncation_keeps_generation(patch: Patch) -> None:
    def cut(self: Log, zxid: int, known_crc: int | None = None) -> None:
        with patch.context() as once:
            once.setattr(Log, "_end_generation", Log._flush)
            cutting(self, zxid, known_crc)

    cutting = Log.truncate_after
    patch.setattr(Log, "truncate_after", cut)


def _environment_created_in_place(patch: Patch) -> None:
    patch.setattr(lmdb_env, "_create", lambda file, databases, map_bytes: None)
    opened = lmdb.open

    def open_or_make(*arguments: Any, **keywords: Any) -> Any:
        return opened(*arguments, **(keywords | {"create": not keywords["readonly"]}))

    patch.setattr(lmdb, "open", open_or_make)


def _log_purged_up_to_checkpoint(patch: Patch) -> None:
    def next_drop(history: RetainedHistory, **bounds: int) -> DropSnapshot | DropLog | None:
        if history.log_start_zxid < history.checkpoint_zxid:
            return DropLog(history.checkpoint_zxid)
        return dropping(history, **bounds)

    dropping = retention.next_drop
    patch.setattr(retention, "next_drop", next_drop)


def _quarantine_not_resumed(patch: Patch) -> None:
    patch.setattr(quarantine, "resume", lambda directory: None)


def _quarantine_record_not_synced(patch: Patch) -> None:
    def write(path: Path, content: bytes) -> None:
        path.write_bytes(content)

    patch.setattr(quarantine, "replace_file", write)


MUTANTS: dict[Callable[[Patch], None], str] = {
    _direct_write_not_synced: "appends",
    _append_not_synced: "cached appends",
    _lmdb_not_synced: "appends",
    _journal_not_replayed: "appends",
    _journal_rewound_before_flush: "refusals",
    _lmdb_meta_page_not_synced: "agreement",
    _rename_before_sync: "first start",
    _snapshot_not_synced: "checkpoints",
    _checkpoint_without_undo_record: "checkpoints",
    _undo_record_removed_before_sync: "checkpoints",
    _no_directory_is_synced: "first start",
    _checkpoint_rename_not_synced: "installs",
    _snapshot_removal_not_synced: "checkpoints",
    _truncation_keeps_generation: "agreement",
    _environment_created_in_place: "first start",
    _log_purged_up_to_checkpoint: "checkpoints",
    _quarantine_not_resumed: loads.DAMAGED_MEMBER,
    _quarantine_record_not_synced: loads.DAMAGED_MEMBER,
}

SLOW = {_snapshot_removal_not_synced, _log_purged_up_to_checkpoint}
"""These are found only after several hundred images."""


def _quick_and_slow() -> Iterator[Any]:
    for mutate in MUTANTS:
        marks = [pytest.mark.long if mutate in SLOW else pytest.mark.thorough]
        if mutate in (_direct_write_not_synced, _append_not_synced):
            marks.append(pytest.mark.python_alone)
        yield pytest.param(mutate, id=mutate.__name__.strip("_"), marks=marks)


@pytest.mark.parametrize("mutate", list(_quick_and_slow()))
def test_a_bug_in_the_storage_is_found(mutate: Callable[[Patch], None], tmp_path: Path, monkeypatch: Patch) -> None:
    mutate(monkeypatch)
    load, root = MUTANTS[mutate], tmp_path / "recorded"
    recording = loads.record(load, 0, root)
    assert next(Campaign(recording, tmp_path / "image").run(IMAGES_MAX), None) is not None
