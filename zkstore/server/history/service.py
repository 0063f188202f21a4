"""Passes history requests from the server's event loop to a thread that reads the data directory.

The thread serves one request at a time. Meanwhile the loop keeps running, and sends keepalives to the waiting client.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from pathlib import Path
from typing import Final

import trio

from zkstore.errors import MarshallingError, TruncatedRecordError
from zkstore.history.files import HistoryFiles
from zkstore.replica.replica import Replica
from zkstore.replica.waiting import HistoryRead
from zkstore.server.history.reader import HistoryQuery, HistoryReader, decode_query
from zkstore.server.runtime import memory

_CLOSE_WHEN_IDLE_S: Final = 30.0
_KEEPALIVE_INTERVAL_S: Final = 1.0


class HistoryService:
    """Serves one replica's history requests from its data directory. `settle` flushes the replies that are ready."""

    def __init__(
        self, replica: Replica, data_dir: Path, log_directory: Path | None, settle: Callable[[], object]
    ) -> None:
        self._reader = HistoryReader(HistoryFiles(data_dir, log_directory, memory.guard), lambda: replica.tree)
        self._replica = replica
        self._settle = settle
        self._is_stale = False
        # Unbounded, but each connection has at most one request queued.
        self._sender, self._receiver = trio.open_memory_channel[tuple[HistoryRead, HistoryQuery]](math.inf)
        replica.read_history = self.begin

    def begin(self, lookup: HistoryRead) -> None:
        """Queue a request that is ready to run, or reject it if it is malformed."""
        try:
            query = decode_query(self._replica, lookup)
        except TruncatedRecordError:
            lookup.reply(MarshallingError.code, b"")
            return
        self._sender.send_nowait((lookup, query))

    def invalidate(self) -> None:
        """Discard the open files before the next request, because history was erased."""
        self._is_stale = True

    async def run(self) -> None:
        """Serve requests until cancelled."""
        while True:
            with trio.move_on_after(_CLOSE_WHEN_IDLE_S) as waiting:
                lookup, query = await self._receiver.receive()
            if self._is_stale:
                self._is_stale = False
                self._reader.close()
            if waiting.cancelled_caught:
                self._reader.close()
            elif lookup.is_wanted:
                await self._serve(lookup, query)

    async def _serve(self, lookup: HistoryRead, query: HistoryQuery) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send_keepalives, lookup)
            code, body = await trio.to_thread.run_sync(self._reader.execute, query, abandon_on_cancel=True)
            nursery.cancel_scope.cancel()
        lookup.reply(code, body)
        self._settle()

    async def _send_keepalives(self, lookup: HistoryRead) -> None:
        while True:
            await trio.sleep(_KEEPALIVE_INTERVAL_S)
            lookup.keep_alive()
            self._settle()
