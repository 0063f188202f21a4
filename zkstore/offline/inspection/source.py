"""Opens a data directory, a snapshot or a backup, to read its tree and its history.

    with open_source(Path("data")) as source:
        view = source.view(source.resolve("2h ago"))
        for path, record in view.znodes(below=b"/app"): ...
        for zxid, txn in source.txns(): ...

Nothing is written, locked or mapped, so a server may be running on the directory. If the server overwrites data during
a read, the reader detects that and retries.

A `View` is an image plus the log's changes up to some zxid.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import closing, suppress
from functools import cache
from pathlib import Path
from typing import Any, Final

from zkstore import time_parsing
from zkstore.errors import DamageError, MovedOnError, StorageError
from zkstore.model import zxid as zxids
from zkstore.model.txns import Txn
from zkstore.offline.inspection import backup_file, directory_info
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.protocols import SegmentLog
from zkstore.offline.inspection.roll_forward import ReplayResult, roll_forward
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.offline.inspection.source_kind import Identity, SourceKind, identify
from zkstore.offline.inspection.stored_image import StoredImage
from zkstore.offline.inspection.traced_view import TracedView, TracedViews
from zkstore.offline.inspection.view import Opener, View, replaced_error
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage import segment_chain
from zkstore.time_parsing import time_text

_READ_AHEAD_MAX = 256  # segments
_READ_AHEAD_BYTES = 1 << 20
_CHECKED_BYTES_MAX = 16 << 20  # An image of this size is read in about 0.2 s.
_CLOCK_SKEW_MS = 60_000
"""How far in the future a time may be, to allow for clock skew between machines."""


def _read_ahead(log: SegmentLog, after_zxid: int, up_to_zxid: int) -> list[Segment]:
    """Return the segments in a range, or none if they are far larger than expected."""
    segments = []
    size = 0
    for segment in log.segments(after_zxid, up_to_zxid, damage=[]):
        segments.append(segment)
        size += len(segment.data)
        if size > 8 * _READ_AHEAD_BYTES:
            return []
    return segments


def _next_span(segments: list[Segment]) -> int:
    """Return how many zxids to read ahead after these segments. Under load, a segment holds many txns."""
    if not segments:
        return 1
    # Double the span, unless that would exceed the limit on segments or on bytes.
    growth = min(2, _READ_AHEAD_MAX / len(segments), _READ_AHEAD_BYTES / sum(len(each.data) for each in segments))
    return max(1, int(growth * sum(each.last_zxid - each.first_zxid + 1 for each in segments)))


def open_source(path: Path, *, log_directory: Path | None = None) -> Source:
    """Open a data directory, a snapshot or a backup. For anything else, raise a StorageError that says what it is."""
    return open_identified(identify(path, log_directory))


def open_identified(identity: Identity) -> Source:
    """Open zkstore's files, or raise the reason why they are unusable. Raises StorageError."""
    if identity.reason is not None:
        raise identity.reason
    try:
        if identity.kind is SourceKind.DIRECTORY:
            return Source(identity, *directory_info.open_directory(identity.root, identity.log_directory))
        if identity.kind is SourceKind.IMAGE:
            return Source(identity, *directory_info.open_image(identity.root))
        return Source(identity, *backup_file.open_backup(identity.root))
    except OSError as error:
        advice = "Run this as the server's user, or as root" if isinstance(error, PermissionError) else None
        where = error.filename or identity.path
        raise StorageError(f"cannot be read: {error.strerror}", where=where, advice=advice) from None


NO_LOG: Final = "there is no log here; history is in a server, in its data directory, and in `zkstore backup --history`"


class Source:
    """An open data directory, snapshot or backup, created by `open_source`.

    Attributes:
        identity: what it was found to be, before it was opened.
        info: the summary that was gathered when it was opened.
        report: what could not be read or proved so far.
        damage: the errors that reads have run into. They are part of `report`.
    """

    def __init__(
        self, identity: Identity, info: SourceInfo, images: list[tuple[int, Opener]], log: SegmentLog | None
    ) -> None:
        self.identity = identity
        self.info = info
        self.report = info.report
        self.damage = info.report.damage
        self._images = sorted(images, key=lambda image: image[0], reverse=True)
        self._log = log
        self._views: list[View] = []
        self._traced = None if log is None else TracedViews(log, self.damage, self._views.append)

    def __enter__(self) -> Source:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all files, including those of views."""
        for view in self._views:
            view.close()
        self._views.clear()
        if self._traced is not None:
            self._traced.close()
        self._traced = None
        if self._log is not None:
            self._log.close()

    # --- the tree -----------------------------------------------------------------------------------

    def view(self, zxid: int | None = None) -> View:
        """Return the tree at exactly `zxid`, or the newest tree for None.

        Raises StorageError if the history does not cover that zxid, or cannot be read.
        """
        wanted = self._wanted(zxid)
        bases = [opener for _, opener in self._images_for(wanted)]
        if not bases:
            raise self._out_of_reach(wanted)
        view = View(bases, self._log, wanted, self.damage)
        self._views.append(view)
        if view.zxid > wanted and wanted < self.info.end.zxid:
            raise replaced_error(wanted)
        return view

    def traced_view(self, zxid: int | None = None, view_at: Callable[[int], View] | None = None) -> View | TracedView:
        """Like `view`, but far cheaper if only a few znodes or a small subtree are read.

        `view_at` replaces `view` for building the whole tree, if that is needed after all.
        """
        wanted = self._wanted(zxid)
        whole = view_at or cache(self.view)
        return whole(wanted) if self._traced is None else self._traced.at(wanted, self._images_for(wanted), whole)

    def whole_view(self, zxid: int | None = None) -> View:
        """Like `view`, for a caller that writes the tree somewhere.

        If the report has failures, this raises UnprovedError. The view repeats that check whenever it has finished
        reading a range of znodes.
        """
        view = self.view(zxid)
        self.report.require()
        view.after_range = self.report.require
        return view

    def prepare_copy(self, zxid: int) -> None:
        """Call this before `whole_view` if the copy of the tree at `zxid` may take the place of the source.

        zkstore's own files need nothing more. `ApacheSource` overrides this.
        """

    def check_views(self) -> None:
        """Verify the digest of each image that was only partly read. If that would take long, warn instead."""
        done = {view.base.mark for view in self._views if view.is_checked}
        for view in self._views:
            image = view.base
            if isinstance(image, StoredImage) and image.mark not in done:
                done.add(image.mark)
                if image.size_bytes <= _CHECKED_BYTES_MAX:
                    with suppress(MovedOnError):
                        view.check()
                if not view.is_checked:
                    self.report.warn(f"the {image.name} was not compared with its digest; `verify` does that")

    def views(self, zxid: int) -> Iterator[View]:
        """Yield the tree at `zxid` once for each image that may lead to it, starting with the newest image.

        This is for a caller that distrusts an image even though it can be opened. Errors go to `damage`.
        """
        for _, opener in self._images_for(zxid):
            try:
                view = View([opener], self._log, zxid, self.damage)
            except DamageError as error:
                self.damage.append(error)
                continue
            except StorageError as error:
                self.damage.append(DamageError(str(error)))
                continue
            self._views.append(view)
            yield view

    def replay(self, begin_zxid: int, end_zxid: int) -> ReplayResult:
        """Replay the log from the image at `begin_zxid`, or from an older one if a running server has replaced it.

        Raises DamageError for the image, and MovedOnError if none is left.
        """
        for at, opener in self._images:
            if self.info.start.zxid <= at <= begin_zxid:
                with suppress(MovedOnError), closing(opener()) as image:
                    if image.mark.zxid == at:
                        return roll_forward(image, self._log, end_zxid)
        raise replaced_error(end_zxid)

    # --- history --------------------------------------------------------------------------------------

    def segments(self, after_zxid: int = 0, up_to_zxid: int | None = None) -> Iterator[Segment]:
        """Yield the segments that hold the zxids after `after_zxid` up to `up_to_zxid`, oldest first.

        The range is clipped to the history. Damaged segments are skipped and reported in `damage`.
        """
        if self._log is None:
            return
        end = self.info.end.zxid if up_to_zxid is None else up_to_zxid
        before = max(after_zxid, self.info.start.zxid)
        known = len(self.damage)
        for segment in self._log.segments(before, end, damage=self.damage):
            # There is a gap before this segment, and no new damage explains it.
            if segment.prev_zxid > before and len(self.damage) == known:
                if self.info.kind == "backup":
                    self.damage.append(segment_chain.missing(before, segment, self.info.path))
                elif self.info.kind == "data directory":
                    self.report.warn("the running server has purged some old txns before they were read")
            before = segment.last_zxid
            known = len(self.damage)
            yield segment

    def segments_back(self, from_zxid: int | None = None) -> Iterator[Segment]:
        """Yield segments backwards from the one that holds `from_zxid`, or from the newest. Stop at a damaged one."""
        zxid = self.info.end.zxid if from_zxid is None else from_zxid
        ahead: list[Segment] = []  # the read-ahead buffer; the next segment is at its end
        span = 1
        while self._log is not None and zxid > self.info.start.zxid:
            if ahead and ahead[-1].last_zxid != zxid:
                ahead.clear()  # There is a gap.
            segment = ahead.pop() if ahead else None
            if segment is None:
                try:
                    segment = self._log.segment_at(zxid)
                except DamageError as error:
                    self.damage.append(error)
                    return
            if segment is None:
                return
            yield segment
            zxid = segment.prev_zxid
            # Read ahead, because a scan is much faster than one lookup per segment.
            if not ahead and zxid > self.info.start.zxid:
                ahead = _read_ahead(self._log, max(zxid - span, self.info.start.zxid), zxid)
                span = _next_span(ahead)

    def follow(self, origins: OriginNotes, segment: Segment) -> None:
        """Pass a segment to `origins`. An error goes to `damage`."""
        try:
            origins.follow(segment)
        except DamageError as error:
            self.damage.append(error)

    def origins(self, wanted: Collection[int] | None = None, up_to_zxid: int | None = None) -> OriginNotes:
        """Return the origins of the sessions in `wanted`, or of all sessions, from the log up to `up_to_zxid`."""
        origins = OriginNotes(wanted)
        if up_to_zxid != 0:
            for segment in self.segments(0, up_to_zxid):
                self.follow(origins, segment)
        return origins

    def as_logged(self, zxid: int, txn: Txn) -> dict[str, Any] | None:
        """Return a txn's type and fields as Apache ZooKeeper has logged them, or None for zkstore's own files.

        `ApacheSource` overrides this, because translating Apache's txns drops details, such as a multi's checks.
        """
        return None

    def txns(
        self,
        after_zxid: int = 0,
        up_to_zxid: int | None = None,
        *,
        containing: bytes | None = None,
        origins: OriginNotes | None = None,
    ) -> Iterator[tuple[int, Txn]]:
        """Yield (zxid, txn) for the txns after `after_zxid` up to `up_to_zxid`, oldest first.

        `containing` is a fast prefilter: segments without these bytes (a path, or a session id in msgpack) are skipped,
        and all txns of the others are yielded. Damaged segments are skipped and reported in `damage`. `origins` must
        already have read the log up to `after_zxid`, and is updated along the way.
        """
        end = self.info.end.zxid if up_to_zxid is None else up_to_zxid
        for segment in self.segments(after_zxid, end):
            if origins is not None:
                self.follow(origins, segment)
            if containing is not None and containing not in segment.data:
                continue
            try:
                txns = segments_.txns(segment)
            except DamageError as error:
                self.damage.append(error)
                continue
            if segment.first_zxid > after_zxid and segment.last_zxid <= end:
                yield from enumerate(txns, segment.first_zxid)
            else:
                for zxid, txn in enumerate(txns, segment.first_zxid):
                    if after_zxid < zxid <= end:
                        yield zxid, txn

    # --- points in time ---------------------------------------------------------------------------------

    def resolve_or_newest(self, text: str | None) -> int:
        """Like `resolve`, but None means the newest tree."""
        return self.info.end.zxid if text is None else self.resolve(text)

    def resolve(self, text: str) -> int:
        """Parse a zxid or a time (`time_parsing`). For a time, return the zxid of the last txn at or before it.

        Raises StorageError if the text is invalid, or if the time is before the history or in the future.
        """
        return self._resolve(text, time_parsing.last_ms_of, allows_future=False)

    def resolve_until(self, text: str) -> int:
        """Like `resolve`, for the end of a range, which may be in the future."""
        return self._resolve(text, time_parsing.last_ms_of, allows_future=True)

    def resolve_since(self, text: str) -> int:
        """Like `resolve`, for the start of a range. A time before the very first txn resolves to 0.

        So "the last two hours" of a server that is one hour old means everything.
        """
        return self._resolve(
            text, time_parsing.time_ms_of, allows_future=False, allows_before_history=self.info.start.zxid == 0
        )

    def zxid_of(self, text: str) -> int | None:
        """Like `time_parsing.zxid_of`, but raise StorageError for a number without 0x that may mean something else."""
        zxid = time_parsing.zxid_of(text)
        as_hex = time_parsing.as_hex(text)
        is_hex = as_hex is not None and self._has_zxid(as_hex)
        if zxid is None and is_hex:
            stripped = text.strip()
            is_duration = stripped[:-1].isdecimal() and stripped[-1] in "dD"  # as in `2d`
            ago = f', or "{text} ago" for a time' if is_duration else ""
            raise StorageError(f"{text!r} looks like a zxid in hex. Write {as_hex:#x} for that{ago}")
        # Scripts pass 1 to mean the start of the history, and the last zxid plus 1 to mean future txns.
        if zxid is None or zxid in (0, 1, self.info.end.zxid + 1):
            return zxid
        if not time_parsing.is_decimal(text) or self._has_zxid(zxid):
            return zxid

        readings = [f"{as_hex:#x} if it is hex"] if is_hex else []
        if time := time_parsing.as_time(text):
            readings.append(f"{time} if it is a time")
        raise StorageError(
            f"{text.strip()} is no zxid here, as a decimal number ({zxid:#x}): {self._reach_text()}",
            advice=f"Write {', or '.join(readings)}" if readings else time_parsing.SYNTAX_HELP,
        )

    def _has_zxid(self, zxid: int) -> bool:
        """Return whether this is the zxid of a txn or of an image. Between two epochs, most numbers are neither."""
        info = self.info
        image_zxids = {at for at, _ in self._images} | {at for at, _, _ in info.snapshot_files}
        if zxid in image_zxids or zxid in (info.start.zxid, info.end.zxid):
            return True
        if self._log is None or not info.start.zxid < zxid < info.end.zxid:
            return False
        try:
            segment = self._log.segment_at(zxid)
        except DamageError:  # The read that follows reports it.
            return True
        is_epoch_start = not zxids.counter_of(zxid)
        return is_epoch_start or (segment is not None and segment.last_zxid >= zxid)

    def _resolve(
        self,
        text: str,
        time_ms_of: Callable[[str, int], int],
        *,
        allows_future: bool,
        allows_before_history: bool = False,
    ) -> int:
        zxid = self.zxid_of(text)
        if zxid is not None:
            return zxid
        now_ms = time_parsing.now_ms()
        time_ms = time_ms_of(text, now_ms)
        if time_ms > max(now_ms + _CLOCK_SKEW_MS, self.info.last_time_ms or 0) and not allows_future:
            now = time_text(now_ms, "seconds")
            raise StorageError(f"{text!r} is {time_text(time_ms, 'seconds')}, and that is in the future: it is {now}")
        zxid_at_time = self.zxid_at(time_ms)
        if zxid_at_time is None and not allows_before_history:
            raise StorageError(
                f"{time_text(time_ms, 'seconds')} is before the start of the history: {self._reach_text()}"
            )
        return zxid_at_time or 0

    def zxid_at(self, time_ms: int) -> int | None:
        """Return the last zxid at or before a time, by the leaders' clocks, or None if that is before the history."""
        log = self._log
        first = self.info.first_time_ms
        if log is None or first is None:
            raise StorageError(f"there is no log here, so times cannot be resolved. Name a zxid{self.archive_hint}")
        last = self.info.last_time_ms
        if last is not None and time_ms >= last:
            # Test this first: older txns have later times if their server started with a clock that was ahead.
            return self.info.end.zxid
        if time_ms < first:
            return None

        low = self.info.start.zxid + 1
        high = self.info.end.zxid
        while low < high:  # Find the last segment that starts at or before that time.
            middle = (low + high + 1) // 2
            segment = log.segment_at(middle)
            if segment is None or segments_.txns(segment)[0].time_ms <= time_ms:
                low = middle
            else:
                high = segment.first_zxid - 1

        holder = log.segment_at(low)
        if holder is None:
            return None
        latest_zxid = holder.first_zxid
        for zxid, txn in enumerate(segments_.txns(holder), holder.first_zxid):
            if txn.time_ms <= time_ms:
                latest_zxid = zxid
        return latest_zxid

    def time_ms_at(self, zxid: int) -> int | None:
        """Return when a txn was proposed, by the leader's clock, or None if the log does not have it."""
        if self._log is None and zxid == self.info.end.zxid:
            return self.info.last_time_ms
        if self._log is None or not self.info.start.zxid < zxid <= self.info.end.zxid:
            return None
        return directory_info.time_ms_at(self._log, zxid)

    @property
    def archive_hint(self) -> str:
        """A hint for error messages that names the archives with the history from before a gap, or ""."""
        return (
            f". The history from before a gap is in {' and '.join(map(str, self.info.pasts))}"
            if self.info.pasts
            else ""
        )

    # --- internals --------------------------------------------------------------------------------

    def _wanted(self, zxid: int | None) -> int:
        wanted = self.info.end.zxid if zxid is None else zxid
        if wanted > self.info.end.zxid:
            raise StorageError(f"there is no {zxids.text(wanted)} yet: history ends at {self._end_text()}")
        return wanted

    def _images_for(self, zxid: int) -> list[tuple[int, Opener]]:
        """Return the images from which the log may lead to `zxid`, newest first."""
        return [(at, opener) for at, opener in self._images if at == zxid or self.info.start.zxid <= at <= zxid]

    def _out_of_reach(self, wanted: int) -> StorageError:
        return StorageError(f"the tree at {zxids.text(wanted)} cannot be seen any more: {self._reach_text()}")

    def _end_text(self) -> str:
        last = self.info.last_time_ms
        return zxids.text(self.info.end.zxid) + ("" if last is None else f" ({time_text(last, 'seconds')})")

    def _reach_text(self) -> str:
        if not self.info.reach:
            return "nothing can be seen here"
        places = [
            zxids.text(reach.first_zxid)
            if reach.first_zxid == reach.last_zxid
            else f"{zxids.text(reach.first_zxid)} to {zxids.text(reach.last_zxid)}"
            for reach in self.info.reach
        ]
        first = self.info.first_time_ms
        since = "" if first is None else f"; the log begins at {time_text(first, 'seconds')}"
        return f"history covers {' and '.join(places)}{since}{self.archive_hint}"
