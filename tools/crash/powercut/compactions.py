"""The workload that compacts a store while segments are appended, also on a disk that fills up halfway."""

from contextlib import suppress
from typing import Protocol

from tools.crash.powercut.recorder import Recorder
from tools.crash.powercut.writer import HistoryWriter
from zkstore.errors import DiskFullError
from zkstore.storage.compaction import compact
from zkstore.storage.compaction_plan import Plan
from zkstore.storage.lmdb_rewrite import REWRITE_TEMP_NAME
from zkstore.storage.store import Store


class Recorded(Protocol):
    """What this load uses of `loads.RecordedStore`."""

    store: Store
    recorder: Recorder
    writer: HistoryWriter

    def append(self, times: int) -> None:
        """Append random segments."""

    def checkpoint(self) -> None:
        """Write a checkpoint."""

    def stop(self) -> None:
        """Close the store."""


def compactions(recorded: Recorded) -> None:
    """Compact four times. The appends after each must survive in whichever file a power cut leaves."""
    # A log that is still all in its journal is copied without a pause for appends. That moves it into its table.
    recorded.append(2)
    compact(recorded.store, Plan(rewrites_log=True), lambda: None)

    for fills_disk in (False, True, False):
        recorded.append(5)
        recorded.checkpoint()
        recorded.append(2)
        _compact(recorded, fills_disk=fills_disk)
        recorded.append(1)
        recorded.store.append(recorded.writer.group(1, big=True))
    recorded.stop()


def _compact(recorded: Recorded, *, fills_disk: bool) -> None:
    directory = recorded.store.directory
    awaited = [directory.tree / REWRITE_TEMP_NAME, directory.log / REWRITE_TEMP_NAME]

    def append_during_each_copy() -> None:
        if awaited and awaited[0].exists():
            del awaited[0]
            recorded.append(2)
            recorded.recorder.is_full = fills_disk and not awaited

    with suppress(DiskFullError):
        plan = Plan(rewrites_checkpoint=True, takes_snapshot=True, rewrites_log=True)
        compact(recorded.store, plan, append_during_each_copy)
    assert not awaited, "both files were copied"
    recorded.recorder.is_full = False
