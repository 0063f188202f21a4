"""All that differs between Linux and macOS, and between builds of Python. No other module names any of it.

Python has a name in `os`, `select` or `socket` only if the machine that built it had: conda-forge's lacks some even on
Linux. So this module asks whether a name exists, and asks for the platform only where a name cannot tell.
"""

from __future__ import annotations

import resource
import select
import selectors
import sys
from pathlib import Path
from typing import Final, Protocol

# --- waiting for descriptors --------------------------------------------------------------------

READABLE: Final = 1  # EPOLLIN
WRITABLE: Final = 4  # EPOLLOUT


class Poller(Protocol):
    """A set of descriptors to wait for, with the methods of epoll. It is readable itself while one of them is ready."""

    @property
    def closed(self) -> bool:
        """Whether `close` was called."""

    def fileno(self) -> int:
        """The poller's own descriptor."""

    def register(self, descriptor: int, events: int, /) -> None:
        """Add a descriptor; `events` is `READABLE`, `WRITABLE`, both or 0."""

    def modify(self, descriptor: int, events: int, /) -> None:
        """Wait for other events of a descriptor."""

    def unregister(self, descriptor: int, /) -> None:
        """Remove a descriptor."""

    def poll(self, timeout_s: float, events_max: int = ..., /) -> list[tuple[int, int]]:
        """The descriptors that are ready, each once, with its events."""

    def close(self) -> None:
        """Close the poller's own descriptor."""


def new_poller() -> Poller:
    """epoll itself where there is one: a wrapper would slow down every request."""
    poller: Poller = getattr(select, "epoll", _SelectorPoller)()
    return poller


class _SelectorPoller:
    """A `Poller` on Python's default selector, which is kqueue on macOS.

    Unlike epoll, it does not report that a connection is lost while nothing is asked of its descriptor.
    """

    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()
        self.closed = False

    def fileno(self) -> int:
        return self._selector.fileno()

    def register(self, descriptor: int, events: int, /) -> None:
        self.unregister(descriptor)
        reads = selectors.EVENT_READ if events & READABLE else 0
        writes = selectors.EVENT_WRITE if events & WRITABLE else 0
        if reads or writes:  # A selector refuses to wait for nothing.
            self._selector.register(descriptor, reads | writes)

    modify = register

    def unregister(self, descriptor: int, /) -> None:
        if descriptor in self._selector.get_map():
            self._selector.unregister(descriptor)

    def poll(self, timeout_s: float, events_max: int = -1, /) -> list[tuple[int, int]]:
        ready: dict[int, int] = {}
        for key, events in self._selector.select(timeout_s):  # kqueue reports reading and writing apart.
            reads = READABLE if events & selectors.EVENT_READ else 0
            writes = WRITABLE if events & selectors.EVENT_WRITE else 0
            ready[key.fd] = ready.get(key.fd, 0) | reads | writes
        # All of them, whatever `events_max` says: the same ones would be left out each time.
        return list(ready.items())

    def close(self) -> None:
        self._selector.close()
        self.closed = True


# --- this process -------------------------------------------------------------------------------

PROCESSES: Final = Path("/proc")
"""macOS has none, and a sandbox may hide it. So every reader has to do without."""
OWN_PROCESS: Final = PROCESSES / "self"


def peak_resident_bytes() -> int:
    """The most memory that this process has ever held."""
    unit_bytes = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit_bytes
