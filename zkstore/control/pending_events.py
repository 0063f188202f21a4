"""Finds the events of a persistent watch for which a mirror of the same subtree has no change.

A mirror omits all that is below an unreadable znode, and a watch does not. A server sends both in the order of the
txns. So an event that the mirror has passed without a change was omitted. And a change without an event either comes
from a time without the watch, or is a znode that a new ACL hides or reveals.
"""

from collections import deque
from contextlib import suppress

import trio

from zkstore.client.watch_table import WatchEvent
from zkstore.client.watching import Watch
from zkstore.errors import ClientError


class PendingEvents:
    """The events of `watch` that the mirror's changes have not reached yet.

    Attributes:
        connection: the client's connection on which the watch is known to be set, or -1.
    """

    def __init__(self, watch: Watch) -> None:
        self._watch = watch
        self._events: deque[WatchEvent] = deque()
        self.connection = -1
        self._start_zxid = 0

    def begin(self, connection: int, zxid: int) -> None:
        """Note that on this connection, the watch gets the events of all txns after `zxid`."""
        self.connection, self._start_zxid = connection, zxid

    def has_all(self, connection: int, zxid: int) -> bool:
        """Return whether the watch surely gets the events of this txn, if `connection` is the current one."""
        return connection == self.connection and zxid > self._start_zxid and not self._watch.closed

    def take_until(self, path: str, zxid: int) -> tuple[list[WatchEvent], bool]:
        """Take the events before a change, and drop its own. Also return whether it had one."""
        earlier = self.take_up_to(zxid - 1)
        for count, event in enumerate(self._events):
            if event.zxid > zxid:
                break
            if event.path == path:
                earlier += [self._events.popleft() for _ in range(count)]
                self._events.popleft()
                return earlier, True
        return earlier, False

    def take_up_to(self, zxid: float) -> list[WatchEvent]:
        """Take the events of the txns up to and including `zxid`."""
        self._receive()
        taken = []
        while self._events and self._events[0].zxid <= zxid:
            taken.append(self._events.popleft())
        return taken

    def _receive(self) -> None:
        with suppress(trio.WouldBlock, ClientError):
            while True:
                self._events.append(self._watch.receive_nowait())
