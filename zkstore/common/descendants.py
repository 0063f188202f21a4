"""Finds and signals all processes below one process, including those that have left its process group or session."""

import os
import signal
import time
from contextlib import suppress
from typing import Final

from zkstore.common import system

_POLL_S: Final = 0.01
_KILL_S_MAX: Final = 5.0


class Descendants:
    """Tracks the descendants of `root`, which defaults to this process. `spared` and its descendants are left out.

    Once seen, a descendant is remembered. Otherwise it would be lost when its parent exits, on a system where `root`
    cannot adopt orphans.
    """

    def __init__(self, root: int = 0, spared: int = 0) -> None:
        self._root = root or os.getpid()
        self._spared = spared
        self._known: set[int] = set()

    def find(self) -> set[int]:
        """Return the pids of the living descendants."""
        parents = system.parents_of_processes()
        parents.pop(self._spared, None)
        self._known &= parents.keys()
        generation = self._known | {self._root}
        while generation:
            children = {pid for pid, parent in parents.items() if parent in generation}
            generation = children - self._known
            self._known |= generation
        return self._known.copy()

    def signal(self, number: int, *also: int) -> bool:
        """Send a signal to all descendants and to the pids in `also`. Return False if there are none left."""
        # Sorting usually puts parents first. If a child died first, its shell would start the next command.
        pids = sorted(self.find().union(also))
        for pid in pids:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, number)
        return bool(pids)

    def kill(self) -> None:
        """Send SIGKILL until no descendant is left.

        Give up after `_KILL_S_MAX`, because a process may belong to another user, or hang in the kernel.
        """
        give_up_s = time.monotonic() + _KILL_S_MAX
        while self.signal(signal.SIGKILL) and time.monotonic() < give_up_s:
            time.sleep(_POLL_S)
