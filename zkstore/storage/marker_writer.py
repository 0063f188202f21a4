"""Keeps a marker up to date in the background: the file `committed`, or `log-end` if the log has a disk of its own.

A *marker* is a small file that records how far the server has got (see `backup_markers` and `end_marker`).
No reply to a client waits for these files. Waiting would double a write's syncs, and let a hung disk block the server.
"""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Final, final

from zkstore.common import system
from zkstore.native import compiled, use_compiled

_PAUSE_S: Final = 0.005
_IDLE_S: Final = 1.0
_IGNORING_ERRORS: Final = suppress(OSError)


@compiled
@final
class MarkerWriter:
    """Calls `write` with the newest value in a thread of its own, and syncs `file` once no more values follow.

    While values follow each other closely, the file lags by up to `pauses_max` times 5 ms.
    """

    __slots__ = ("_file", "_is_asleep", "_is_closing", "_pauses_max", "_thread", "_wakeups", "_write", "value")

    def __init__(self, file: Path, write: Callable[[int], None], pauses_max: int) -> None:
        self.value = -1
        self._file = file
        self._write = write
        self._pauses_max = pauses_max
        self._is_asleep = False
        self._is_closing = False
        self._wakeups: SimpleQueue[None] = SimpleQueue()  # A `threading.Event` costs ten times as much.
        self._thread = threading.Thread(target=self._run, name=f"marker {file.name}", daemon=True)
        self._thread.start()

    @compiled
    def set(self, value: int) -> None:
        """Ask the thread to write this value, which must not be negative."""
        self.value = value
        if self._is_asleep:
            self._is_asleep = False
            self._wakeups.put(None)

    def close(self) -> None:
        """Write the last value, and end the thread."""
        self._is_closing = True
        self._wakeups.put(None)
        self._thread.join()

    def _run(self) -> None:
        value = synced_value = -1
        while True:
            is_synced = synced_value == value
            is_idle = not self._await_change(value, None if is_synced else _IDLE_S)
            if not is_synced:  # The first value after an idle period is written at once.
                self._await_pause()

            is_last = self._is_closing  # Read this before the value, so that the last value is never missed.
            value = self.value
            with _IGNORING_ERRORS:  # The disk is full, so try again later.
                if value >= 0:
                    self._write(value)
                if is_idle:
                    with self._file.open("rb") as file:
                        system.sync_data(file.fileno())
                    synced_value = value
            if is_last:
                return

    def _await_pause(self) -> None:
        """Wait while values follow each other closely."""
        for _ in range(self._pauses_max):
            value = self.value
            time.sleep(_PAUSE_S)
            if self.value == value:
                return

    def _await_change(self, value: int, timeout_s: float | None) -> bool:
        """Sleep until there is a newer value than `value`, or `close` is called. Return False on a timeout."""
        self._is_asleep = True  # This comes before the comparison, so that no change is missed.
        try:
            if self.value == value:
                self._wakeups.get(timeout=timeout_s)
        except Empty:
            return False
        finally:
            self._is_asleep = False
        return True


use_compiled(__name__)
