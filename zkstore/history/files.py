"""Reads past trees and log segments from a data directory while its server is running.

A `Source` is the open files, and a `View` is their tree at one zxid (see `offline.inspection`).
Sources and views stay open between requests, because a client usually needs many requests to walk through a tree.
"""

import time
from collections.abc import Callable, Iterator
from contextvars import copy_context
from pathlib import Path
from typing import Final

from zkstore.common import system
from zkstore.errors import DamageError, StorageError
from zkstore.model.zxid import lag_text
from zkstore.offline.inspection.overlay import GUARD
from zkstore.offline.inspection.source import Source, open_source
from zkstore.offline.inspection.traced_view import TracedView
from zkstore.offline.inspection.view import View
from zkstore.protocol.segment import Segment

Guard = Callable[[str, str], Callable[..., None]]
"""The type of `server.runtime.memory.guard`, which aborts building a view before it exhausts memory."""

_VIEWS_MAX: Final = 4  # Each open view holds files and memory, so only a few are cached.
_TRACED_ZXIDS_MAX: Final = 8  # A source keeps what it has traced, so it is replaced after this many points in time.
_ATTEMPTS: Final = 16  # How often to reopen the files while waiting for a txn to appear in them.
_PAUSE_S: Final = 0.01
_SOURCE_S_MAX: Final = 5.0  # A source is reopened at this age, so that it reflects the current files.
_MEMORY_ADVICE: Final = (
    "Ask for fewer znodes, run `zkstore inspect`, `undo` or `backup` with the server's data directory as SOURCE"
)


class HistoryFiles:
    """The open sources and views of one data directory, snapshot or backup."""

    def __init__(
        self,
        data_dir: Path,
        log_directory: Path | None,
        guard: Guard | None = None,
        *,
        stays_open: bool = False,
        on_damage: Callable[[], None] = lambda: None,
        reopen: Callable[[], Source] | None = None,
    ) -> None:
        """With `stays_open`, a source that was replaced by a newer one remains readable until `close_replaced`.

        `on_damage` is called when a read fails in a way that may mean damage. `reopen` replaces `open_source`.
        """
        self._on_damage = on_damage
        self._guard = guard
        self._reopen = reopen or (lambda: open_source(data_dir, log_directory=log_directory))
        self._source: Source | None = None
        self._stays_open = stays_open
        self._replaced: list[Source] = []
        self._opened_s = 0.0
        self._views: dict[int, tuple[Source, View]] = {}
        self._tracing: Source | None = None  # the source of the traced views
        self._traced_zxids: set[int] = set()

    def close(self) -> None:
        """Close all files. The next query reopens them."""
        self._stop_tracing()
        self.close_replaced()
        for source, _ in self._views.values():
            source.close()
        self._views.clear()
        if self._source is not None:
            self._source.close()
            self._source = None

    def close_replaced(self) -> None:
        """Close the sources that were replaced. Call this only when nothing is reading them."""
        for source in self._replaced:
            source.close()
        self._replaced.clear()

    def source_up_to(self, end_zxid: int) -> Source:
        """Return a source that reaches at least `end_zxid`."""
        source, now_s = self._source, system.clock_s()
        if source is not None and source.damage:  # An earlier reader may have skipped the damage without reporting it.
            self._on_damage()
        if source is not None and (source.info.end.zxid < end_zxid or now_s - self._opened_s > _SOURCE_S_MAX):
            self._replaced.append(source)
            source = self._source = None
            if not self._stays_open:
                self.close_replaced()
        if source is None:
            source = self._source = self._open_source(end_zxid)
            self._opened_s = now_s
        return source

    def _open_source(self, zxid: int) -> Source:
        """Open a source that reaches `zxid`, which is on disk or about to be.

        This retries, because a reader can lag slightly behind the writer.
        """
        for attempt in range(_ATTEMPTS):
            time.sleep(_PAUSE_S * attempt)
            source = self._reopen()
            source.info.pasts = []  # Do not reveal this machine's directory names to clients.
            if source.info.end.zxid >= zxid:
                return source
            source.close()
        self._on_damage()
        raise DamageError(f"the log cannot be read up to {zxid:#x}. It is {lag_text(source.info.end.zxid, zxid)}")

    def view(self, zxid: int) -> View:
        """Return the tree at `zxid`. A zxid between two epochs gives the last tree of the earlier one."""
        cached = self._views.pop(zxid, None)
        source, view = cached or self._open_view(zxid)
        self._views[view.zxid] = source, view  # Reinserting keeps the dict in LRU order.
        while len(self._views) > _VIEWS_MAX:
            oldest_source, _ = self._views.pop(next(iter(self._views)))
            oldest_source.close()
        self._check_intact(source)
        return view

    def traced_view(self, zxid: int) -> View | TracedView:
        """Like `view`, but far cheaper if only a few znodes or a small subtree are read."""
        if zxid in self._views:
            return self.view(zxid)
        zxids = self._traced_zxids
        # After those zxids, the source may have seen txns that were never committed.
        is_newer = zxid > max(zxids, default=zxid)
        if is_newer or len(zxids | {zxid}) > _TRACED_ZXIDS_MAX or (self._tracing and self._tracing.damage):
            self._stop_tracing()
        if self._tracing is None:
            self._tracing = self._open_source(zxid)
        source = self._tracing
        zxids.add(zxid)

        def view_if_intact(zxid: int) -> View:
            self._check_intact(source)  # The tracing may have found damage that a view would miss.
            return self.view(zxid)

        return view_if_intact(zxid) if source.damage else source.traced_view(zxid, view_if_intact)

    def _stop_tracing(self) -> None:
        if self._tracing is not None:
            self._replaced.append(self._tracing)
        self._tracing = None
        self._traced_zxids.clear()
        if not self._stays_open:
            self.close_replaced()

    def _open_view(self, zxid: int) -> tuple[Source, View]:
        """Open a view. If it turns out to be the same tree as an open view, return that one instead."""
        source = self._open_source(zxid)
        try:
            # `_guarded_view` sets the context variable GUARD. The copy confines that guard to this view.
            view = copy_context().run(self._guarded_view, source, zxid)
            self._check_intact(source)
            if view.zxid != zxid and _last_zxid_up_to(source, zxid) > view.zxid:
                raise DamageError(f"the log only reaches {view.zxid:#x}")
        except BaseException:
            source.close()
            raise
        same = self._views.pop(view.zxid, None)
        if same is None:
            return source, view
        source.close()
        return same

    def _guarded_view(self, source: Source, zxid: int) -> View:
        """Build a view under the memory guard.

        A view holds every znode that has changed since a snapshot, and these may not fit in memory.
        """
        if self._guard is not None:
            GUARD.set(self._guard("the tree at that point in time", _MEMORY_ADVICE))
        return source.view(zxid)

    def check_intact(self, view: View) -> None:
        """Raise DamageError if what was read from the view may be incomplete."""
        source, _ = self._views[view.zxid]
        self._check_intact(source)

    def crc_at(self, view: View) -> int:
        """Return the CRC of the segment that ends at the view's zxid, or 0 if no such segment is known."""
        zxid = view.zxid
        source, _ = self._views[zxid]
        last = next(source.segments(zxid - 1, zxid), None)
        return last.crc if last is not None and last.last_zxid == zxid else source.info.crc_at(zxid)

    def segments(self, after_zxid: int, end_zxid: int) -> Iterator[Segment]:
        """Yield the segments between two zxids, without gaps. Raise StorageError if some are no longer kept."""
        if after_zxid >= end_zxid:
            return
        source = self.source_up_to(end_zxid)
        if after_zxid < source.info.start.zxid:
            start = source.info.start.zxid
            raise StorageError(f"the log after {after_zxid:#x} is not kept: history begins at {start:#x}")
        previous: int | None = None
        for segment in source.segments(after_zxid, end_zxid):
            follows_gap = segment.prev_zxid > after_zxid if previous is None else segment.prev_zxid != previous
            if follows_gap:
                self._check_intact(source)
                raise StorageError(f"the log after {after_zxid:#x} is not kept any more")
            previous = segment.last_zxid
            yield segment
        self._check_intact(source)
        reached_zxid = after_zxid if previous is None else previous
        if reached_zxid < _last_zxid_up_to(source, end_zxid):
            raise StorageError(f"the log after {after_zxid:#x} was dropped while it was read")

    def _check_intact(self, source: Source) -> None:
        if source.damage:
            self._on_damage()
            raise source.damage[0]


def _last_zxid_up_to(source: Source, zxid: int) -> int:
    """Return the last zxid in the log that is not after `zxid`, or 0 if there is none."""
    last = next(source.segments_back(zxid), None)
    return 0 if last is None else min(last.last_zxid, zxid)
