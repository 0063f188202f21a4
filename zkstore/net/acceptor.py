"""Accepts connections on the listening sockets of one port, within that port's poller.

If the system has no resources for another connection, accepting pauses. Open connections go on, new ones wait in the
system's queue, and the log says so every ten seconds while it lasts.
"""

from __future__ import annotations

import errno
import logging
import socket
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from zkstore import system
from zkstore.net.listeners import Encryption, Listener, unmapped
from zkstore.net.log_throttle import Repetition

logger = logging.getLogger(__name__)

_ACCEPTS_PER_TURN: Final = 64
_PAUSE_MS: Final = 500
_COMPLAIN_EVERY_MS: Final = 10_000
_NOTHING_LEFT: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)

Accepted = tuple[socket.socket, Any, Encryption]
"""A connection, the address of the other end as its family has it, and what it is to speak."""


class Acceptor:
    """Accepts for one port. `complaint` begins the log line about a pause; `failpoint` is called before each accept."""

    def __init__(self, poller: system.Poller, complaint: str, failpoint: Callable[[], None]) -> None:
        self._poller = poller
        self._complaint = complaint
        self._failpoint = failpoint
        self._listeners: dict[int, Listener] = {}
        self._again_ms: int | None = None
        self._complaints = Repetition(_COMPLAIN_EVERY_MS)

    @property
    def listeners(self) -> list[Listener]:
        """The listeners at which connections are accepted."""
        return list(self._listeners.values())

    def __contains__(self, descriptor: int) -> bool:
        return descriptor in self._listeners

    def listen_on(self, listeners: Sequence[Listener]) -> None:
        """Accept at these alone; listeners that are not among them are closed."""
        wanted = {listener.socket.fileno(): listener for listener in listeners}
        for descriptor, listener in self._listeners.items():
            if descriptor not in wanted:
                self._poller.unregister(descriptor)
                listener.socket.close()
        for descriptor, listener in wanted.items():
            if descriptor not in self._listeners:
                listener.socket.setblocking(False)
                self._poller.register(descriptor, 0 if self._again_ms is not None else system.READABLE)
        self._listeners = wanted

    def close(self) -> None:
        """Accept nothing more."""
        self.listen_on(())

    def accept(self, descriptor: int, now_ms: int) -> Iterator[Accepted]:
        """Accept connections that wait at one of the listeners."""
        listener = self._listeners[descriptor]
        for _ in range(_ACCEPTS_PER_TURN):
            try:
                self._failpoint()
                accepted, address = listener.socket.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno in _NOTHING_LEFT:
                    self._pause(error, now_ms)
                    return
                continue  # This one connection was gone before it was accepted.
            if not address:  # macOS hands out a connection that was reset, without its address.
                accepted.close()
                continue
            if (host := unmapped(address[0])) != address[0]:
                address = host, address[1]
            yield accepted, address, listener.encryption

    def _pause(self, error: OSError, now_ms: int) -> None:
        text = f"{self._complaint}: {error.strerror}; raise the limit on open files (ulimit -n)"
        if self._complaints.may_say(text, now_ms):
            logger.error("%s", text)
        self._again_ms = now_ms + _PAUSE_MS
        self._watch(0)

    def tick(self, now_ms: int) -> None:
        """Time has passed: accept again after a pause."""
        for text, count in self._complaints.due(now_ms):
            logger.error("%d more times: %s", count, text)
        if self._again_ms is not None and now_ms >= self._again_ms:
            self._again_ms = None
        if self._again_ms is None:  # Also without a pause: after `system.listen_again` the poller has to be told anew.
            self._watch(system.READABLE)

    def _watch(self, events: int) -> None:
        for descriptor in self._listeners:
            self._poller.modify(descriptor, events)
