"""Keeps the file `committed` up to date, so that a member still knows its commit point after a crash.

The log records a commit only in a later segment. Consensus needs no more, but a forked majority could have the last
txns truncated. No reply waits for this file: that would double a write's syncs, and let a hung disk stop the loop.
"""

from __future__ import annotations

import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.common import system
from zkstore.storage import backup_markers

_PAUSE_S: Final = 0.01  # After a lull, a commit is written at once. Under load, this keeps the thread off the GIL.
_IDLE_S: Final = 1.0


class CommitMarker:
    """Writes the newest `zxid` in a thread of its own, and syncs the file once no more commits follow."""

    def __init__(self, data_dir: Path) -> None:
        self.zxid = -1
        self._data_dir = data_dir
        self._has_changed, self._is_closing = threading.Event(), threading.Event()
        self._thread = threading.Thread(target=self._run, name="commit marker", daemon=True)
        self._thread.start()

    def set(self, zxid: int) -> None:
        """Record that all up to `zxid` is committed."""
        self.zxid = zxid
        if not self._has_changed.is_set():
            self._has_changed.set()

    def close(self) -> None:
        """Write the last zxid, and end the thread."""
        self._is_closing.set()
        self._has_changed.set()
        self._thread.join()

    def _run(self) -> None:
        synced_zxid, is_last = -1, False
        while not is_last:
            is_idle = not self._has_changed.wait(None if synced_zxid == self.zxid else _IDLE_S)
            self._has_changed.clear()
            is_last, zxid = self._is_closing.is_set(), self.zxid
            with suppress(OSError):  # The disk is full, so try again later.
                if zxid >= 0:
                    backup_markers.write_committed(self._data_dir, zxid)
                if is_idle:
                    with (self._data_dir / backup_markers.COMMITTED).open("rb") as file:
                        system.sync_data(file.fileno())
                    synced_zxid = zxid
            self._is_closing.wait(_PAUSE_S)
