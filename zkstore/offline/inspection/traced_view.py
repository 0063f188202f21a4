"""The tree at one zxid for a reader of a few znodes, at a small part of the time and memory that a `View` takes.

A `View` applies every txn since an image, and holds every znode that they touch. A `TracedView` traces only the znodes
that are asked for. It turns to the `View` if they are many, and at any sign of damage, so it gives the same results.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain
from operator import itemgetter
from typing import Final

from zkstore.errors import DamageError, MovedOnError, StorageError
from zkstore.model.paths import is_at_or_below, name_of, parent_of
from zkstore.offline.inspection import digest_check
from zkstore.offline.inspection.protocols import SegmentLog
from zkstore.offline.inspection.report import diverted
from zkstore.offline.inspection.stored_image import StoredImage
from zkstore.offline.inspection.tracer import TRACE_ERRORS, ZnodeTracer, can_trace, can_trace_below
from zkstore.offline.inspection.view import Opener, View
from zkstore.storage.lmdb_file.page_file import Rows

_TRACED_BYTES_MAX: Final = 8 << 20
_SCANS_MAX: Final = 6  # Building a `View` takes about twice as long as this many scans of the log.
_ZNODES_PER_TXN: Final = 8  # How many znodes are compared with an image's digest in the time that a `View` takes a txn.

Images = list[tuple[int, Opener]]
"""Images with their zxids, newest first."""


class _Base:
    """An open image, and what has been traced from it."""

    def __init__(self, view: View, log: SegmentLog) -> None:
        self.view = view
        self.tracer = ZnodeTracer(lambda: view, log.segments, _TRACED_BYTES_MAX)
        self._log = log
        self._confirmed_zxids: set[int] = set()
        self._has_its_digest: bool | None = None  # known once the whole image has been read

    def read(self, paths: Collection[bytes], tops: Collection[bytes], zxid: int) -> dict[bytes, bytes] | None:
        """Return the records in path order, or None if only a `View` can tell them. Raises MovedOnError."""
        tracer = self.tracer
        try:
            with diverted(self.view.damage) as damage:  # The `View` finds it again, and may work around it.
                tracer.trace(paths, zxid, tops=tops)
                wanted = sorted({*paths, *tops, *chain.from_iterable(map(tracer.paths_below, tops))})
                records = {path: record for path in wanted if (record := tracer.record(path, zxid)) is not None}
        except MovedOnError:
            raise
        except TRACE_ERRORS:
            return None
        if damage:
            return None
        change_zxids = set(filter(None, (tracer.first_change_zxid(path, zxid) for path in records)))
        return records if self._is_intact(change_zxids - self._confirmed_zxids, zxid) else None

    def _is_intact(self, change_zxids: set[int], zxid: int) -> bool:
        """Return whether the records that these txns have changed were right, as far as a `View` would know."""
        view = self.view
        if not change_zxids or not isinstance(view.base, StoredImage):  # Other images have checksums.
            return True
        if self._has_its_digest is not None:
            return self._has_its_digest
        confirmed_zxids = digest_check.confirmed(view, self._log.segments, change_zxids, zxid)
        if confirmed_zxids is not None:
            self._confirmed_zxids |= confirmed_zxids
            return True
        if view.base.znodes > _ZNODES_PER_TXN * (zxid - view.zxid):
            return False
        known = len(view.damage)
        view.check()
        self._has_its_digest = len(view.damage) == known
        return self._has_its_digest


class TracedViews:
    """The traced views of one source. Those that start from the same image share a tracer.

    `damage` is the source's list, and `on_open` gets the view of each image that is opened.
    """

    def __init__(self, log: SegmentLog, damage: list[DamageError], on_open: Callable[[View], None]) -> None:
        self._log = log
        self._damage = damage
        self._on_open = on_open
        self._bases: dict[int, _Base] = {}
        self._views: dict[int, TracedView] = {}

    def at(self, zxid: int, images: Images, whole: Callable[[int], View]) -> View | TracedView:
        """Return the tree at `zxid`. The log leads there from each of the `images`, and `whole` builds a `View`."""
        if zxid not in self._views:
            last_zxid = self._last_zxid(zxid)
            if not images or last_zxid <= images[0][0]:  # the zxid of the newest image
                return whole(zxid)
            bases = partial(self._open_bases, last_zxid, images)
            self._views[zxid] = TracedView(last_zxid, bases, partial(whole, last_zxid))
        return self._views[zxid]

    def close(self) -> None:
        """Forget the views. They refer back to this object, and a server rarely looks for such cycles."""
        self._views.clear()

    def _last_zxid(self, zxid: int) -> int:
        """Return `zxid`, or the earlier epoch's last zxid if it lies between two. Return 0 if the log cannot tell."""
        try:
            last = self._log.segment_at(zxid)
            if last is not None and last.last_zxid < zxid:
                list(self._log.segments(last.last_zxid, zxid))  # This raises if the txn's segment is only missing.
        except StorageError:
            return 0
        return 0 if last is None else min(last.last_zxid, zxid)

    def _open_bases(self, zxid: int, images: Images) -> Iterator[_Base]:
        """Yield the newest image, and then older ones for as long as a running server replaces them meanwhile."""
        for at, opener in images:
            if at not in self._bases:
                damage: list[DamageError] = []
                try:
                    view = View([opener], None, zxid, damage)
                except MovedOnError:
                    continue
                except StorageError:
                    return
                if damage:
                    view.close()
                    return
                view.damage = self._damage
                self._on_open(view)
                self._bases[at] = _Base(view, self._log)
            if self._bases[at].view.zxid <= zxid:
                yield self._bases[at]


class TracedView:
    """The methods of a `View` that read znodes. Each call that names other znodes may scan the log again.

    Attributes:
        zxid: as in a `View`. It drops if the log turns out to be damaged before that point.
    """

    def __init__(self, zxid: int, bases: Callable[[], Iterator[_Base]], whole: Callable[[], View]) -> None:
        self.zxid = zxid
        self._bases = bases
        self._build_whole = whole
        self._scans = 0
        self._has_whole = False
        # The last subtree that was read. A walk through it asks for each of its parents in turn.
        self._top: bytes | None = None
        self._rows: Rows = []

    def select(self, paths: Collection[bytes], tops: Collection[bytes] = ()) -> dict[bytes, bytes] | None:
        """Return the records of these znodes and subtrees in path order, or None if that takes the whole tree."""
        if self._has_whole or not (all(map(can_trace, paths)) and all(map(can_trace_below, tops))):
            return None
        for base in self._bases():
            if not base.tracer.knows(paths, self.zxid, tops=tops):
                self._scans += 1
            if self._scans > _SCANS_MAX:
                self._scans = 0  # If the whole tree does not fit into memory, later calls can still be served.
                return None
            with suppress(MovedOnError):
                return base.read(paths, tops, self.zxid)
        return None

    def get(self, path: bytes) -> bytes | None:
        """See `View.get`."""
        return self.get_many((path,))[path]

    def get_many(self, paths: Collection[bytes]) -> dict[bytes, bytes | None]:
        """See `View.get_many`."""
        records = self.select(paths) if paths else {}
        if records is None:
            return self._whole().get_many(paths)
        return {path: records.get(path) for path in paths}

    def slices(self, below: bytes) -> Iterator[Rows]:
        """See `View.slices`."""
        rows = self._subtree(below)
        if rows is None:
            return self._whole().slices(below)
        return iter([rows] if rows else [])

    def children(self, path: bytes, after: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """See `View.children`."""
        rows = self._subtree(path)
        if rows is None:
            return self._whole().children(path, after)
        children = ((name_of(child), record) for child, record in rows if parent_of(child) == path)
        return ((name, record) for name, record in children if after is None or name > after)

    def _subtree(self, top: bytes) -> Rows | None:
        if self._top is None or not is_at_or_below(top, self._top):
            if (records := self.select((), (top,))) is None:
                return None
            self._top, self._rows = top, list(records.items())
        # A zero byte gives the first path after the top, and "0" the first one after its descendants.
        bounds = (top, top + b"\0", top + b"/", top + b"0")
        top_at, top_end, first, end = (bisect_left(self._rows, bound, key=itemgetter(0)) for bound in bounds)
        return self._rows[top_at:top_end] + self._rows[first:end]

    def _whole(self) -> View:
        self._has_whole = False  # A server may have closed it, and fail to build it again.
        view = self._build_whole()
        self._has_whole = True
        self.zxid = view.zxid
        return view
