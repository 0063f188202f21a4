"""A watch that starts at a past zxid and continues live, without missing or repeating an event.

It first sets a recursive watch and buffers its events. Then it replays the server's history up to some zxid, and
delivers only the watch events after that. Watches do not cover the time without a connection, so after each reconnect
it replays the history since the last event, from whichever server it is connected to.
"""

from collections.abc import Callable
from contextlib import aclosing
from typing import Final

import anyio

from zkstore.client.client import Client
from zkstore.client.watch_table import WatchEvent
from zkstore.client.watching import Watch
from zkstore.errors import ConnectionLossError
from zkstore.protocol.opcodes import AddWatchMode

_POLL_INTERVAL_S: Final = 0.5


class ResumableWatch:
    """Calls `tell` with each event at or below `path` after `after_zxid`."""

    def __init__(self, client: Client, path: str, after_zxid: int, tell: Callable[[WatchEvent], None]) -> None:
        self._client = client
        self._path = path
        self._deliver = tell
        self._complete_to = after_zxid  # All events up to this zxid were delivered.
        self._partial_zxid = 0  # a later txn whose events may be delivered only in part
        self._partial: list[tuple[int, str]] = []  # the events of that txn that were delivered
        self._connection = -1  # the connection on which the history was last replayed

    async def run(self) -> None:
        """Run until cancelled. Raises HistoryError, RequestError, SessionLostError or WatchOverflowError."""
        client = self._client
        with Watch() as watch:
            while True:
                try:
                    await client.add_watch(self._path, AddWatchMode.PERSISTENT_RECURSIVE, watch=watch)
                    break
                except ConnectionLossError:
                    continue
            event: WatchEvent | None = None
            while True:
                await self._catch_up()
                if event is not None:
                    self._deliver_live(event)
                    event = None
                # A reconnect sends no event, so wake up regularly to notice it.
                with anyio.move_on_after(_POLL_INTERVAL_S):
                    event = await watch.receive()

    async def _catch_up(self) -> None:
        """Replay the history up to the server's newest zxid, once per connection."""
        while self._connection != self._client.connections:
            connection = self._client.connections
            try:
                await self._client.sync(self._path)
                async with aclosing(self._client.history.events(self._path, self._complete_to)) as batches:
                    async for events, complete_to in batches:
                        for event in events:
                            self._deliver_replayed(WatchEvent(event.type, event.path, event.zxid))
                        self._complete_to = max(self._complete_to, complete_to)
            except ConnectionLossError:
                continue
            self._connection = connection

    def _deliver_replayed(self, event: WatchEvent) -> None:
        """Deliver a replayed event, unless it was delivered live. The replay may omit some of the live events."""
        event_key = event.type, event.path
        if event.zxid == self._partial_zxid and event_key in self._partial:
            self._partial.remove(event_key)
        else:
            self._deliver(event)

    def _deliver_live(self, event: WatchEvent) -> None:
        if event.zxid <= self._complete_to:
            return
        self._complete_to = event.zxid - 1  # More events of this txn may follow.
        if event.zxid != self._partial_zxid:
            self._partial_zxid = event.zxid
            self._partial = []
        self._partial.append((event.type, event.path))
        self._deliver(event)
