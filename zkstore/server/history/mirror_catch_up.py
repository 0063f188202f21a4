"""Reads the log for the changes that mirrors have missed, one piece at a time, in a worker thread.

A *mirror* is a client's live copy of a subtree, and its *feed* is the server's stream of changes to it. A mirror that
resumes after a lost connection has a *gap*: the range of zxids that it has missed.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable
from typing import Final

import trio

from zkstore.errors import DamageError, MovedOnError, StorageError
from zkstore.model.paths import text_of
from zkstore.replica.mirrors import Gap, MirrorStream, Piece
from zkstore.replica.replica import Replica
from zkstore.server.config.config import Config
from zkstore.server.runtime import memory
lazy from zkstore.history import mirror_replay
lazy from zkstore.history.access import HistoryAccess
lazy from zkstore.history.files import HistoryFiles
lazy from zkstore.history.mirror_replay import AclHistory

logger = logging.getLogger(__name__)

_CLOSE_WHEN_IDLE_S: Final = 30.0
_LOG_INTERVAL_MS: Final = 1000
_AFTER_REFUSAL_S: Final = 0.01
"""The pause after a mirror's request to resume is rejected.

To resume, a client shows a ticket which proves that it had reached the start of the gap; see `protocol.mirror`. With
this pause, guessing a ticket takes over a year on average.
"""


class MirrorCatchUp:
    """Serves one replica's mirrors from its data directory. For `settle` and `await_log`, see `HistoryService`."""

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
        self._replica = replica
        self._directories = config.data_dir, config.data_log_dir
        self._settle = settle
        self._open: tuple[HistoryFiles, AclHistory] | None = None
        self._is_stale = False
        self._quiet_until_ms = 0
        # Unbounded, but each feed is queued at most once.
        self._sender, self._receiver = trio.open_memory_channel[MirrorStream](math.inf)
        self.begin = self._sender.send_nowait

    def invalidate(self) -> None:
        """Discard the open files before the next read, because history was erased."""
        self._is_stale = True

    async def run(self) -> None:
        """Serve until cancelled."""
        while True:
            with trio.move_on_after(math.inf if self._open is None else _CLOSE_WHEN_IDLE_S) as waiting:
                feed = await self._receiver.receive()
            if self._is_stale or waiting.cancelled_caught:
                self._close()
            if not waiting.cancelled_caught and feed.is_open and feed.gap is not None:
                await self._serve(feed, feed.gap)

    async def _serve(self, feed: MirrorStream, gap: Gap) -> None:
        await self._await_log(gap.end_zxid)
        piece = await trio.to_thread.run_sync(self._piece, gap, abandon_on_cancel=True)
        self._replica.mirrors.on_gap_read(feed, piece)
        self._settle()
        if piece is None:
            await trio.sleep(_AFTER_REFUSAL_S)

    def _close(self) -> None:
        opened, self._open = self._open, None
        self._is_stale = False
        if opened is not None:
            files, _ = opened
            files.close()

    def _piece(self, gap: Gap) -> Piece | None:
        """Return the gap's next piece, or None if the mirror cannot resume. This runs in the thread."""
        try:
            try:
                return self._read(gap)
            except DamageError, MovedOnError:
                self._close()  # The open files may belong to a checkpoint that has since been replaced.
                return self._read(gap)
        except (StorageError, ImportError, OSError, MemoryError) as error:
            # Rate-limit the log line, because a client can trigger it at will.
            if self._replica.now_ms >= self._quiet_until_ms:
                self._quiet_until_ms = self._replica.now_ms + _LOG_INTERVAL_MS
                logger.info("a mirror of %r cannot resume after %#x: %s", text_of(gap.top), gap.after_zxid, error)
            return None

    def _read(self, gap: Gap) -> Piece:
        if self._open is None:
            files = HistoryFiles(*self._directories, memory.guard, stays_open=True, on_damage=self._on_damage)
            self._open = files, mirror_replay.AclHistory(files)
        files, acl_history = self._open
        files.close_replaced()

        replica = self._replica
        access = HistoryAccess(gap.identities, replica.settings.skip_acl, replica.settings.sasl_any_user)
        return mirror_replay.next_piece(files, acl_history, gap, access, lambda path: replica.tree.records.get(path))
