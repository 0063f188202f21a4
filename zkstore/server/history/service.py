"""Passes history requests from the server's event loop to a thread that reads the data directory.

The thread serves one request at a time. Meanwhile the loop keeps running, and replies to the waiting client's pings.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable
from functools import cached_property, partial
from typing import Final

import trio

from zkstore import errors
from zkstore.model.acl import has_super
from zkstore.protocol.history import BACKUP_KINDS, HistoryRequest, Kind
from zkstore.protocol.jute import Reader
from zkstore.replica.replica import Replica
from zkstore.replica.waiting import HistoryRead
from zkstore.server.config.config import Config
from zkstore.server.runtime import late_imports, memory
from zkstore.storage.backup_markers import write_last_backup
lazy from zkstore.history.files import HistoryFiles
lazy from zkstore.server.history.reader import HistoryReader, decode_query

logger = logging.getLogger(__name__)

_CLOSE_WHEN_IDLE_S: Final = 30.0
_ABANDONED_S: Final = 600.0  # A client that asks for no further slice for this long has given up its copy.
_READER_MODULES: Final = ("zkstore.history.files", "zkstore.server.history.reader")
"""These are imported only for a request that is allowed."""
_CAUSES: Final = {
    errors.UnimplementedError.code: "Unimplemented: that needs zkstore.historyEnabled",
    errors.MarshallingError.code: "MarshallingError: the request is malformed",
    errors.NoAuthError.code: "NoAuth: only super may read all of it; others must pass the ACLs, then and now",
    errors.BadArgumentsError.code: "BadArguments: it is invalid, or outside the history (zkstore.historyBytesMax)",
    errors.SystemFailureError.code: "SystemError: history cannot be read here; `zkstore inspect` tells why",
}


class HistoryService:
    """Serves one replica's history requests from its data directory.

    `settle` flushes the replies that are ready. `await_log` takes the zxid of an applied txn, and waits until the log
    on disk has that txn too.
    """

    def __init__(
        self,
        replica: Replica,
        config: Config,
        settle: Callable[[], object],
        await_log: Callable[[int], Awaitable[None]],
        on_damage: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_damage = on_damage
        self._await_log = await_log
        self._config = config
        self._replica = replica
        self._settle = settle
        self._is_stale = False
        self._last_slice: HistoryRead | None = None  # the last request for a slice, if more of them are to follow
        self._last_slice_s = 0.0
        # Unbounded, but each connection has at most one request queued.
        self._sender, self._receiver = trio.open_memory_channel[tuple[HistoryRead, int]](math.inf)

    @cached_property
    def _reader(self) -> HistoryReader:
        data_dir = self._config.data_dir
        files = HistoryFiles(data_dir, self._config.data_log_dir, memory.guard, on_damage=self._on_damage)
        return HistoryReader(files, lambda: self._replica.tree, partial(write_last_backup, data_dir))

    def begin(self, lookup: HistoryRead) -> None:
        """Queue a request that is ready to run, or reject it. With history off, the super user can still back up."""
        is_enabled = self._config.history_enabled
        if not is_enabled and not has_super(lookup.identities):
            self._reply(lookup, errors.UnimplementedError.code)
            return
        try:
            request = HistoryRequest.decode(Reader(lookup.body))
        except errors.TruncatedRecordError:
            self._reply(lookup, errors.MarshallingError.code)
            return
        if is_enabled or request.kind in BACKUP_KINDS:
            self._sender.send_nowait((lookup, self._replica.tree.zxid))
        else:
            self._reply(lookup, errors.UnimplementedError.code)

    def _reply(self, lookup: HistoryRead, code: int, body: bytes = b"") -> None:
        if code in _CAUSES:
            lookup.log_refusal("history", _CAUSES[code])
        lookup.reply(code, body)

    def is_sending_tree(self) -> bool:
        """Return whether a client, such as a backup, has fetched some slices of a tree, and is to fetch the rest."""
        if self._last_slice is None:
            return False
        return self._last_slice.is_connected and trio.current_time() - self._last_slice_s < _ABANDONED_S

    def invalidate(self) -> None:
        """Discard the open files before the next request, because history was erased."""
        self._is_stale = True

    async def run(self) -> None:
        """Serve requests until cancelled."""
        lookup, end_zxid = await self._first_request()
        while True:
            if self._is_stale:
                self._close_files()
            if lookup.is_wanted:
                await self._serve(lookup, end_zxid)
            lookup, end_zxid = await self._next_request()

    async def _first_request(self) -> tuple[HistoryRead, int]:
        """Wait for a request, and load the code that serves it. Requests fail for as long as it cannot be loaded."""
        while True:
            lookup, end_zxid = await self._receiver.receive()
            try:
                for module in _READER_MODULES:
                    await late_imports.load(module)
            except ImportError, OSError, MemoryError:
                logger.exception("the code that reads history cannot be loaded")
                lookup.reply(errors.SystemFailureError.code, b"")
                self._settle()
            else:
                return lookup, end_zxid

    async def _next_request(self) -> tuple[HistoryRead, int]:
        with trio.move_on_after(_CLOSE_WHEN_IDLE_S):
            return await self._receiver.receive()
        self._close_files()  # Open views hold memory, and the disk space of purged snapshots.
        return await self._receiver.receive()

    def _close_files(self) -> None:
        self._is_stale = False
        self._reader.close()

    async def _serve(self, lookup: HistoryRead, end_zxid: int) -> None:
        query = decode_query(self._replica, lookup)._replace(end_zxid=end_zxid)
        await self._await_log(end_zxid)
        code, body = await trio.to_thread.run_sync(self._reader.execute, query, abandon_on_cancel=True)
        if query.request.kind == Kind.SLICE and not code:
            self._last_slice = lookup if self._reader.has_more_slices else None
            self._last_slice_s = trio.current_time()
        self._reply(lookup, code, body)
        self._settle()
