"""Verifies all data on disk, and lists the problems that it finds.

`check` works with or without a running server, while `verify` locks the data directory. Both check:

- the structure of each LMDB file, as strictly as a server's scrub, and the snapshots' checksums;
- the digest and the tree invariants of each tree image;
- the CRC and the chain of all segments, and that each txn can be decoded;
- that replaying the log leads from each image to the next, with matching digests along the way.
"""

import os
from collections.abc import Callable
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from struct import error as StructError
from typing import Final, NamedTuple

from zkstore.common import file_status
from zkstore.common.progress import CountReport, Stage
from zkstore.errors import DamageError, FormatTooNewError, MovedOnError, StorageError
from zkstore.model import record as records_
from zkstore.model.integers import hex_text
from zkstore.model.paths import ROOT, parent_of, text_of
from zkstore.offline.inspection.last_write import LastWrite, last_write
from zkstore.offline.inspection.report import Finding, Kind, Report, diverted
from zkstore.offline.inspection.source import Source, open_identified
from zkstore.offline.inspection.source_info import ImageInfo
from zkstore.offline.inspection.source_kind import Identity, SourceKind, identify
from zkstore.offline.inspection.tree_usage import ProgressCounter
from zkstore.offline.inspection.view import View
from zkstore.protocol import segment as segments_
from zkstore.storage import directory, lmdb_probe, snapshots
from zkstore.storage.lmdb_file.page_file import PageFile
from zkstore.storage.lmdb_file.scan import Scan
from zkstore.storage.lock import DirectoryLock
from zkstore.storage.snapshots import Snapshot

_PROGRESS_INTERVAL_BITS: Final = 18  # Report progress once per 256 KiB of the log.
_FINDINGS_MAX: Final = 1000
_STRUCTURE_ATTEMPTS: Final = 3  # How often to check an LMDB file that a running server keeps changing.
# The check reads past the known end of the log, because damaged segments may follow that end.
_LAST_ZXID: Final = (1 << 63) - 1


class CheckResult(NamedTuple):
    """How much was checked, and the problems found. `findings` is empty if the data is intact.

    `awaiting` counts the segments that are only in the journal, because there was no clean shutdown. That is not
    damage.

    `is_end_unproved` means that no marker file confirms where the log ends.
    """

    files: int
    images: int
    znodes: int
    segments: int
    txns: int
    awaiting: int
    report: Report
    last_write: LastWrite | None = None
    is_end_unproved: bool = False

    @property
    def findings(self) -> list[Finding]:
        """The findings in `report`."""
        return self.report.findings


def verify(
    root: Path, *, log_directory: Path | None = None, progress: Callable[[str], None] = lambda _: None
) -> CheckResult:
    """Check a backup, a snapshot, or a data directory that no server is using.

    For a data directory, this also has LMDB walk the files in a child process. Raises DirectoryInUseError,
    DirectoryUnusableError and FormatTooNewError.
    """
    return verify_identified(identify(root, log_directory), progress)


def verify_identified(identity: Identity, progress: Callable[[str], None]) -> CheckResult:
    """Like `verify`, for a caller that has identified the source."""
    if identity.reason is not None:
        raise identity.reason
    if identity.kind is not SourceKind.DIRECTORY:
        return _check_opened(identity, progress)
    layout = directory.locate(identity.root, identity.log_directory)
    can_lock = all(os.access(owned, os.W_OK) for owned in layout.roots if file_status.exists(owned))
    if not can_lock:
        return _check_opened(identity, progress)
    with ExitStack() as stack:
        for owned in filter(Path.exists, layout.roots):
            stack.callback(DirectoryLock(owned).release)
        checked = _check_opened(identity, progress)
        for path in (layout.tree, layout.log):
            try:
                lmdb_probe.check_in_subprocess(path)
            except DamageError as error:
                checked.report.add(Kind.DAMAGED, error, path)
    return checked


def _check_opened(identity: Identity, progress: Callable[[str], None]) -> CheckResult:
    try:
        with open_identified(identity) as source:
            return check(source, progress)
    except FormatTooNewError:
        raise
    except StorageError as error:
        report = Report(identity.root)
        report.add(Kind.DAMAGED, error, identity.root)
        return CheckResult(files=0, images=0, znodes=0, segments=0, txns=0, awaiting=0, report=report)


def check(source: Source, progress: Callable[[str], None]) -> CheckResult:
    """Check an open source. Damage is reported in the result, not raised."""
    return _Check(source, progress).run()


class _Check:
    """One check of one source."""

    def __init__(self, source: Source, progress: Callable[[str], None]) -> None:
        self._source = source
        self._log_path = source.info.log_path or source.info.path
        self._progress = progress
        self._report = source.report
        self._files = self._images = self._znodes = self._segments = self._txns = 0
        self._znodes_seen = self._znodes_expected = 0

    def run(self) -> CheckResult:
        info = self._source.info
        images = info.images
        expects_checkpoint = info.log_path is not None and bool(info.start.zxid or images)
        is_reported = any(
            Path(each.where).is_relative_to(info.path.absolute() / "tree") for each in self._report.findings
        )
        if expects_checkpoint and info.checkpoint is None and not (info.unfinished or is_reported):
            self._add_message("there is no checkpoint", info.path)

        for image in images:
            self._check_structure(image.path / "data.mdb", is_writable=image is info.checkpoint)
        if info.log_path is not None:
            self._check_structure(info.log_path / "data.mdb", is_writable=True)
        images = [image for image in images if self._has_valid_checksum(image)]
        self._check_log()
        self._znodes_expected = sum(image.znodes for image in {each.zxid: each for each in images}.values())
        for image in sorted(images, key=lambda each: each.zxid):
            self._check_image(image)
        self._check_replay(images)

        counts = self._files, self._images, self._znodes, self._segments, self._txns
        written = None
        try:
            written = None if self._report.findings else last_write(self._source, info.end.zxid)
        except StorageError as error:
            self._add(error, info.path)
        return CheckResult(*counts, info.awaiting, self._report, written, info.is_end_unproved)

    # --- internals --------------------------------------------------------------------------------

    def _add(self, error: StorageError, where: Path) -> None:
        if isinstance(error, MovedOnError):
            self._report.warn(f"{where}: the running server has replaced a part of this before it was checked")
        else:
            self._report.add(Kind.DAMAGED, error, where)

    def _add_message(self, message: str, where: Path, zxid: int | None = None) -> None:
        error = DamageError(message)
        error.zxid = zxid
        self._add(error, where)

    def _check_structure(self, file: Path, *, is_writable: bool) -> None:
        """Check an LMDB file's structure. An error counts only if no server wrote to the file during the check.

        The count of pages must be exact only in a file that a server goes on writing.
        """
        if not file_status.exists(file):
            return
        self._files += 1
        for _ in range(_STRUCTURE_ATTEMPTS):
            before = _txnid(file)
            try:
                with PageFile(file) as pages:
                    scan = Scan(pages)
                    scan.finish()
                    if is_writable:
                        scan.check_page_count()
                return
            except StorageError as error:
                if before == _txnid(file) and file_status.exists(file):
                    self._add(error, file)
                    return
        self._add(MovedOnError("it changes all the time"), file)

    def _has_valid_checksum(self, image: ImageInfo) -> bool:
        """Verify a snapshot's checksum, and return whether it is worth checking further. Other images always pass."""
        if image.kind != "snapshot" or not file_status.is_dir(image.path):  # A backup has its own checksums.
            return True
        try:
            snapshots.check(Snapshot(image.zxid, image.path))
        except StorageError as error:
            if file_status.exists(image.path):
                self._add(error, image.path)
            return False
        return True

    def _check_log(self) -> None:
        """Check the CRCs and the chain, and that each txn can be read."""
        info = self._source.info
        size = 0
        for segment in self._source.segments(info.start.zxid, _LAST_ZXID):
            self._segments += 1
            try:
                self._txns += len(segments_.txns(segment))
            except DamageError as error:
                self._add(error, self._log_path)
            before = size
            size += len(segment.data)
            if before >> _PROGRESS_INTERVAL_BITS != size >> _PROGRESS_INTERVAL_BITS:
                self._progress(
                    CountReport(
                        size >> 10,
                        info.log_used_bytes >> 10,
                        "KiB of the log checked",
                        Stage.CHECK_LOG,
                        prefix="step 1/3: ",
                    )
                )

    def _count_znodes(self, more: int) -> None:
        self._znodes_seen += more
        self._progress(
            CountReport(
                self._znodes_seen, self._znodes_expected, "znodes checked", Stage.CHECK_ZNODES, prefix="step 2/3: "
            )
        )

    def _check_image(self, image: ImageInfo) -> None:
        """Check an image's znodes, and their digest."""
        checkpoint = self._source.info.checkpoint
        place = image.path
        # A reader's errors may not name the image, so they are added below, with its path.
        with diverted(self._source.damage) as skipped:
            try:
                view = self._source.view(image.zxid)
                if checkpoint is not None and view.base.name == checkpoint.kind:
                    # If a snapshot has the checkpoint's zxid, the view reads the checkpoint, so any damage is there.
                    # The snapshot has already passed its checksum.
                    place = checkpoint.path
                # A view that has fallen back to an older image plus the log says nothing about this image.
                if view.base.mark.zxid == image.zxid and not view.overlay.records:
                    self._znodes += _check_znodes(
                        view, lambda message: self._add_message(message, place), self._count_znodes
                    )
                self._images += 1
            except StorageError as error:
                self._add(error, place)
        for each in skipped:
            self._add(each, place)

    def _check_replay(self, images: list[ImageInfo]) -> None:
        """Replay the log from each image to the next one, and to its end, and compare the digests."""
        info = self._source.info
        if not info.has_segments:
            return
        images = [image for image in images if image.zxid >= info.start.zxid]
        expected = {image.zxid: (image.digest, f"the image of {image.zxid:#x}") for image in images}
        begins = {image.zxid for image in images} | ({0} if info.start.zxid == 0 else set())
        if not begins:
            self._add_message(
                f"the log begins after {info.start.zxid:#x} and there is no intact image of the tree before",
                self._log_path,
            )
            return
        if info.clean is not None:
            expected.setdefault(info.clean.zxid, (info.clean.digest, "the clean-shutdown marker"))
        for image in images:
            if image.zxid == info.end.zxid and info.end.crc not in (0, image.crc):
                self._add_message(
                    f"the log ends with another segment than the image of {image.zxid:#x}", self._log_path
                )

        stretches = list(pairwise(sorted(begins | {info.end.zxid})))
        for done, (begin, end) in enumerate(stretches):
            self._progress(
                CountReport(
                    done, len(stretches), "stretches of the log replayed", Stage.REPLAY_LOG, prefix="step 3/3: "
                )
            )
            try:
                arrived = self._source.replay(begin, end)
            except StorageError as error:
                self._add(error, self._log_path)
                continue
            if arrived.damage is not None:
                self._add(arrived.damage, self._log_path)
            elif end in expected:
                digest, name = expected[end]
                if digest != arrived.digest:
                    self._add_message(
                        f"the log arrives at {end:#x} with digest {arrived.digest:016x}; {name} has {digest:016x}",
                        self._log_path,
                        end,
                    )


def _check_znodes(view: View, add: Callable[[str], None], progress: ProgressCounter) -> int:
    """Check the tree's invariants, and return the number of znodes."""
    missing: dict[bytes, int] = {}  # path -> the children that its Stat counts, but that have not been seen yet
    count = 0
    sessions = view.sessions
    for rows in view.slices():
        for path, record in rows:
            try:
                stat = records_.stat_of(record)
                data_bytes = int.from_bytes(record[:4], signed=True)  # the length before the data; -1 for null
                extras = records_.extras_of(record)
            except (StructError, ValueError, TypeError) as error:
                add(f"the record of {text_of(path)!r} cannot be read ({error})")
                continue
            if stat.data_length != max(data_bytes, 0):
                add(f"{text_of(path)!r} has {data_bytes} bytes of data and says {stat.data_length}")
            if stat.ephemeral_owner:
                if stat.ephemeral_owner not in sessions:
                    add(f"{text_of(path)!r} belongs to a session that is gone, {hex_text(stat.ephemeral_owner)}")
                if stat.num_children:
                    add(f"{text_of(path)!r} is ephemeral and has children")
            if extras is not None and not extras.acl:
                add(f"{text_of(path)!r} has an empty ACL")
            if path != ROOT:
                _subtract(missing, parent_of(path), 1)
            _subtract(missing, path, -stat.num_children)
        count += len(rows)
        progress(len(rows))
    for path, number in list(missing.items())[:_FINDINGS_MAX]:
        children = "1 child" if abs(number) == 1 else f"{abs(number)} children"
        if number < 0:
            add(f"{text_of(path)!r} has {children} more than it counts, or is missing itself")
        else:
            add(f"{text_of(path)!r} lacks {children}")
    return count


def _subtract(missing: dict[bytes, int], path: bytes, count: int) -> None:
    if count:
        left = missing.get(path, 0) - count
        if left:
            missing[path] = left
        else:
            del missing[path]


def _txnid(file: Path) -> int:
    """Return the id of an LMDB file's last commit, which changes with each write, or -1 if it is unreadable."""
    try:
        with PageFile(file) as opened:
            return opened.newest().txnid
    except StorageError:
        return -1
