"""Collects the `SourceInfo` of a data directory. Each part is opened separately, so damage does not hide the rest.

An image's mark has `restarts_log` set if it came from a leader, a backup or an import.

In the report, `Kind.MISSING` means that acknowledged writes may be lost, and `Kind.REDUNDANT` marks damage to a part
that is not needed to prove the tree. `losses` are the errors that may have cost the log its newest txns. The journal's
intact segments after a gap are *stranded*.
"""

import stat
import time
from contextlib import closing, suppress
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final

from zkstore.common import file_status
from zkstore.errors import DamageError, FormatTooNewError, MovedOnError, StorageError
from zkstore.model import zxid as zxids
from zkstore.offline.inspection.protocols import SegmentLog, TreeImage
from zkstore.offline.inspection.report import Kind, Report
from zkstore.offline.inspection.source_info import ImageInfo, SourceInfo, ZxidRange
from zkstore.offline.inspection.stored_image import EmptyImage, StoredImage, UnfinishedImageError
from zkstore.offline.inspection.stored_log import JournalAlone, StoredLog
from zkstore.offline.inspection.view import Opener
from zkstore.protocol import segment as segments_
from zkstore.storage import backup_markers, directory, durable_files, end_marker, history_archive, recovery
from zkstore.storage.checked_json import read_shutdown_marker
from zkstore.storage.directory import DataDirectory
from zkstore.storage.lock import holder_of
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.snapshots import SNAPSHOT_NAME, Snapshots
from zkstore.storage.tree_image import ImageMark

SourceParts = tuple[SourceInfo, list[tuple[int, Opener]], SegmentLog | None]
"""The arguments of `Source`: the summary, the tree images as (zxid, opener), and the log."""

_ATTEMPTS: Final = 100
_PAUSES_S: Final = (0.0, 0.01, 0.02, 0.05)


def open_image(path: Path) -> SourceParts:
    """Open a single checkpoint or snapshot. Raises StorageError if it cannot be read."""
    kind = "snapshot" if file_status.exists(path / "checksum") else "checkpoint"
    info = SourceInfo(path, kind)
    image_info = _read_image_info(path, kind, info.report, Kind.MISSING)
    info.formats["image"] = image_info.format_version
    info.start = info.end = SegmentEnd(image_info.zxid, image_info.crc)
    if kind == "snapshot":
        info.snapshots = [image_info]
    else:
        info.checkpoint = image_info
    info.total_bytes = durable_files.disk_usage_bytes(path)
    info.reach = [ZxidRange(image_info.zxid, image_info.zxid)]
    return info, [(image_info.zxid, _opener(path, kind))], None


def open_directory(path: Path, log_directory: Path | None) -> SourceParts:
    """Open a data directory. Raises FormatTooNewError, and StorageError if nothing in it can be read."""
    for pause_s in _PAUSES_S:
        parts = _open_directory(path, log_directory)
        info, _, log = parts
        is_retry = pause_s > 0
        # After findings, always read once more. Go on retrying only while a process holds the lock of the directory.
        if not info.report.findings or (is_retry and not info.holder):
            return parts
        if log is not None:
            log.close()
        time.sleep(pause_s)  # A file may look damaged while a server writes or replaces it.
    return _open_directory(path, log_directory)


def _open_directory(path: Path, log_directory: Path | None) -> SourceParts:
    layout = directory.locate(path, log_directory)
    info = SourceInfo(path, "data directory")
    report = info.report
    _read_format(layout, info)
    _check_entries(layout, report)
    marked = _read_markers(layout, info)
    applied_zxid = backup_markers.read_committed(layout.root)
    images = _images(layout, info)

    losses: list[StorageError] = []
    # Open the log last, so that a running server's log covers all the images.
    stored_log = _open_log(layout, info, losses)
    # A new server's first checkpoint may be unfinished. Its log then starts at 0, and there is no other image.
    is_new_server = stored_log is not None and not stored_log.start.zxid and not images
    if info.unfinished and not is_new_server:
        report.add(Kind.REDUNDANT, info.unfinished)
    if stored_log is not None:
        if info.store_id and stored_log.store_id is not None and stored_log.store_id.hex() != info.store_id:
            report.add(Kind.MISSING, "this log belongs to another data directory", layout.log)
        if not losses and (damage := end_marker.check(marked, stored_log, partial(_crc_at, stored_log))):
            report.add(Kind.MISSING, damage)
        _use_installed_tree(layout, stored_log, images, info)
        _check_checkpoint_zxid(stored_log, images, info)
        _check_checkpoint_fits(stored_log, images, info)

    log = stored_log or _journal_alone(layout, info)
    if log is None and not images:
        reasons = [*map(str, losses), *(finding.message for finding in report.findings)]
        raise DamageError(". ".join(["nothing in this data directory can be read", *reasons]), where=path)
    if log is not None and max((zxid for zxid, _ in images), default=0) < info.start.zxid:
        text = f"no checkpoint or snapshot has the writes up to {info.start.zxid:#x}, where the log begins"
        report.add(Kind.DAMAGED, text, layout.tree)

    _measure(layout, log, images, info)
    _judge_end(info, losses, marked)
    # Within an epoch, all logs are prefixes of the leader's log, so the txns up to `applied_zxid` are committed. If
    # this log ends in another epoch than that zxid, the ensemble may have dropped its last txns.
    if info.holder and applied_zxid is not None and zxids.epoch_of(applied_zxid) == zxids.epoch_of(info.end.zxid):
        info.committed_zxid = max(info.committed_zxid, min(applied_zxid, info.end.zxid))
    return info, images, log


def _read_format(layout: DataDirectory, info: SourceInfo) -> None:
    """Fill in the directory's format version and id, or report that its format file is missing or damaged."""
    try:
        store_id = directory.store_id(layout)
        if store_id is None:
            info.report.add(Kind.REDUNDANT, "there is no format file", layout.format)
        else:
            info.formats["directory"] = directory.format_version(layout)
            info.store_id = store_id.hex()
    except FormatTooNewError:
        raise
    except StorageError as error:
        info.report.add(Kind.REDUNDANT, error)


def time_ms_at(log: SegmentLog, zxid: int) -> int | None:
    """Return when a txn was proposed, or None if the log does not have it or cannot be read there."""
    try:
        segment = log.segment_at(zxid)
        if segment is None or segment.last_zxid < zxid:
            return None
        return segments_.txns(segment)[zxid - segment.first_zxid].time_ms
    except DamageError:
        return None


# --- the parts ------------------------------------------------------------------------------------


def _check_entries(layout: DataDirectory, report: Report) -> None:
    """Report broken links, and files in place of directories or the reverse. Readers would take them for missing."""
    folders = [layout.log, layout.tree, layout.snapshots]
    files = [layout.format, layout.clean, layout.root / end_marker.NAME, layout.tree / "data.mdb"]
    files += [layout.log / name for name in history_archive.LOG_FILES]
    with suppress(StorageError, OSError):  # `_images` reports it.
        folders += [snapshot.path for snapshot in Snapshots(layout.snapshots).all()]
        for file in sorted(layout.snapshots.glob("[!.]*/data.mdb")):
            if not SNAPSHOT_NAME.fullmatch(file.parent.name):
                report.warn(f"{file.parent} is not named by a zxid, so no server uses it, and it was not read")
    for path in (*folders, *files):
        try:
            with suppress(OSError):  # The reader of this part reports it if it is missing or unreadable.
                durable_files.reject_dangling_link(path)
                if stat.S_ISDIR(path.stat().st_mode) != (path in folders):
                    report.add(Kind.REDUNDANT, f"this should be a {'directory' if path in folders else 'file'}", path)
        except StorageError as error:
            report.add(Kind.REDUNDANT, error)


def _judge_end(info: SourceInfo, losses: list[StorageError], marked: end_marker.LogEnd | None) -> None:
    """Report the doubts about the end of the log. After a clean shutdown, the marker says where the log ends."""
    clean = info.clean
    store_id = bytes.fromhex(info.store_id) or None
    is_behind_marker = marked is not None and marked.is_ahead_of(store_id, info.end.zxid)
    ends_at_shutdown = clean is not None and clean.zxid == info.end.zxid
    is_proved = ends_at_shutdown and not (info.stranded or is_behind_marker)
    info.is_end_unproved = not is_proved and (marked is None or marked.store_id != store_id)
    for loss in losses:
        info.report.add(Kind.REDUNDANT if is_proved else Kind.MISSING, loss)
    if clean is not None and clean.zxid > info.end.zxid:
        text = f"the server shut down cleanly at {clean.zxid:#x}, but its data ends at {info.end.zxid:#x}"
        info.report.add(Kind.MISSING, f"{text}: files were lost or replaced", info.path)


def _journal_alone(layout: DataDirectory, info: SourceInfo) -> JournalAlone | None:
    """Return the journal as a stand-in for an unreadable log, or None if it does not continue the newest image."""
    ends = [SegmentEnd(image.zxid, image.crc) for image in info.images]
    try:
        log = JournalAlone(layout.log, max(ends, default=info.start))
    except StorageError:  # The log is already reported as unreadable.
        return None
    info.stranded = log.stranded
    if not log.unflushed:
        return None
    info.start = log.start
    info.end = log.end
    info.has_segments = True
    info.journal = log.unflushed
    return log


def _open_log(layout: DataDirectory, info: SourceInfo, losses: list[StorageError]) -> StoredLog | None:
    if _is_missing(layout.log / "data.mdb"):
        advice = "If it is kept elsewhere, name that directory with --log-directory"
        losses.append(StorageError("there is no log", where=layout.log, advice=advice))
        return None
    info.log_path = layout.log
    try:
        log = StoredLog(layout.log)
    except FormatTooNewError:
        raise
    except StorageError as error:
        losses.append(error)
        return None

    info.formats["log"] = log.format_version
    info.formats["segment"] = segments_.FORMAT_VERSION
    info.epochs = log.epochs
    info.ensemble_id = "" if log.ensemble_id is None else log.ensemble_id.hex()
    info.start = log.start
    info.end = log.end
    info.has_segments = log.has_segments
    info.journal = log.unflushed
    info.log_used_bytes = log.used_bytes
    info.log_file_bytes = log.size_bytes
    info.history_bytes_max = log.history_bytes_max
    info.forgotten = log.forgotten
    info.stranded = log.stranded
    losses += log.losses
    for damage in log.damage:
        info.report.add(Kind.REDUNDANT, damage)
    return log


def _images(layout: DataDirectory, info: SourceInfo) -> list[tuple[int, Opener]]:
    """Return (zxid, opener) for each readable image, and add it to `info`. A checkpoint is always `images[0]`."""
    images: list[tuple[int, Opener]] = []
    places = [] if _is_missing(layout.tree / "data.mdb") else [(layout.tree, "checkpoint")]
    try:
        places += [(snapshot.path, "snapshot") for snapshot in Snapshots(layout.snapshots).all()]
    except StorageError as error:
        info.report.add(Kind.REDUNDANT, error)
    for place, kind in places:
        try:
            image_info = _read_image_info(place, kind, info.report, Kind.REDUNDANT)
        except FormatTooNewError:
            raise
        except UnfinishedImageError as error:
            info.unfinished = str(error)
            continue
        except StorageError as error:
            if not _is_missing(place):  # Otherwise a running server has just purged it.
                info.report.add(Kind.REDUNDANT, error)
            continue
        if kind == "checkpoint":
            info.checkpoint = image_info
        elif image_info.zxid != int(place.name, 16):
            info.report.add(Kind.REDUNDANT, "the content does not match the name", place)
            continue
        else:
            info.snapshots.append(image_info)
        images.append((image_info.zxid, _opener(place, kind)))
        info.formats["image"] = max(image_info.format_version, info.formats.get("image", 0))
    return images


def _is_missing(path: Path) -> bool:
    """Return whether a file is known not to exist. Any other obstacle is reported by the attempt to read it."""
    with suppress(OSError):
        return not file_status.exists(path)
    return False


def _read_image_info(path: Path, kind: str, report: Report, if_older: Kind) -> ImageInfo:
    """Summarise an image.

    With a damaged meta page, the file may show an older tree. That is reported as a finding of the kind `if_older`.
    """
    image = _opened(path, kind)
    for problem in image.problems:
        report.add(if_older, problem)
    try:
        mark = image.mark
        counts = image.counts
        size_bytes = durable_files.disk_usage_bytes(path)
        znodes = image.znodes
        format_version = image.format_version
    finally:
        image.close()
    return ImageInfo(
        kind,
        path,
        mark.zxid,
        mark.digest,
        mark.crc,
        znodes,
        None if counts is None else counts.data_bytes,
        None if counts is None else counts.ephemerals,
        size_bytes,
        format_version,
    )


def _opened(path: Path, kind: str) -> StoredImage:
    for _ in range(_ATTEMPTS - 1):
        with suppress(MovedOnError):
            return StoredImage(path, kind)
    return StoredImage(path, kind)


def _opener(path: Path, kind: str) -> Opener:
    def opened() -> TreeImage:
        """Open the image. Raises MovedOnError if it has been removed, and StorageError if it is unreadable."""
        try:
            return _opened(path, kind)
        except StorageError as error:
            if file_status.exists(path):
                raise
            raise MovedOnError("a running server has removed it", where=path) from error

    return opened


def _crc_at(log: StoredLog, zxid: int) -> int | None:
    """Return the CRC of the chain at this zxid, or None if no readable segment ends there or begins right after it."""
    segment = next(log.segments(max(zxid - 1, 0), log.end.zxid, damage=[]), None)
    if segment is None:
        return None
    if zxid == segment.last_zxid:
        return segment.crc
    return segment.prev_crc if zxid == segment.prev_zxid else None


def _check_checkpoint_zxid(log: StoredLog, images: list[tuple[int, Opener]], info: SourceInfo) -> None:
    """Correct the checkpoint's zxid if the log has the checkpoint's CRC at another zxid.

    No checksum protects an `ImageMark`, and with a damaged zxid an old tree could pass for the newest.
    """
    stated = info.checkpoint
    if (
        stated is None
        or not stated.crc
        or log.start == (stated.zxid, stated.crc)
        or _crc_at(log, stated.zxid) == stated.crc
    ):
        return

    segments = log.segments(0, log.end.zxid, damage=[])
    ends = chain.from_iterable(((each.prev_zxid, each.prev_crc), (each.last_zxid, each.crc)) for each in segments)
    zxid = next((zxid for zxid, crc in ends if crc == stated.crc), stated.zxid)
    if zxid == stated.zxid:
        return

    def corrected() -> TreeImage:
        image = _opened(stated.path, stated.kind)
        if image.mark.crc == stated.crc:
            image.mark = image.mark._replace(zxid=zxid)
        return image

    info.report.add(Kind.REDUNDANT, f"it says that it is of {stated.zxid:#x}, but the log shows {zxid:#x}", stated.path)
    info.checkpoint = stated._replace(zxid=zxid)
    images[0] = (zxid, corrected)


def _use_installed_tree(
    layout: DataDirectory, log: StoredLog, images: list[tuple[int, Opener]], info: SourceInfo
) -> None:
    """If the log already starts at a tree that a leader has sent, use that tree as the checkpoint, like recovery."""
    with suppress(StorageError):  # Usually there is no such tree, or it is unfinished.
        arrived = _read_image_info(layout.incoming, "checkpoint", Report(), Kind.REDUNDANT)
        if recovery.is_installed(_mark_of(arrived), log.start, log.end):
            if info.checkpoint is not None:
                del images[0]
            images.insert(0, (arrived.zxid, _opener(layout.incoming, "checkpoint")))
            info.checkpoint = arrived


def _check_checkpoint_fits(log: StoredLog, images: list[tuple[int, Opener]], info: SourceInfo) -> None:
    """Report a checkpoint that the log does not continue.

    Like recovery, ignore that checkpoint if the log can be replayed from a snapshot or from the empty tree.
    """
    checkpoint = info.checkpoint
    if checkpoint is None or log.start == (checkpoint.zxid, checkpoint.crc) or checkpoint.zxid > log.end.zxid:
        return
    mark = _mark_of(checkpoint)
    is_continued = mark.restarts_log and _crc_at(log, mark.zxid) == mark.crc
    problem = "" if is_continued else recovery.why_not_continued(mark, log.start, log.end, partial(_crc_at, log))
    if problem and (not log.start.zxid or any(zxid >= log.start.zxid for zxid, _ in images[1:])):
        info.report.add(Kind.REDUNDANT, f"the checkpoint cannot be used: {problem}", checkpoint.path)
        info.checkpoint = None
        del images[0]
    elif mark.restarts_log:  # The mark or the log's start may be damaged, because neither has a checksum.
        info.start = SegmentEnd(mark.zxid, mark.crc)
        kind = Kind.REDUNDANT if is_continued else Kind.MISSING
        info.report.add(kind, "the log and the checkpoint name different starts", log.path)


def _mark_of(info: ImageInfo) -> ImageMark:
    with closing(_opened(info.path, info.kind)) as image:
        return ImageMark(info.zxid, info.digest, info.crc, image.mark.restarts_log)


def _measure(layout: DataDirectory, log: SegmentLog | None, images: list[tuple[int, Opener]], info: SourceInfo) -> None:
    """Fill in how far back the history reaches, and its size."""
    newest = max((zxid for zxid, _ in images), default=0)
    if log is None:
        if info.end.zxid < newest:
            info.start = info.end = SegmentEnd(newest, 0)
    else:
        if log.end.zxid < newest:
            text = f"the log ends at {log.end.zxid:#x}, before the newest image of the tree, {newest:#x}"
            info.report.add(Kind.MISSING, text, layout.log)
            info.end = SegmentEnd(newest, 0)
        if info.start.zxid == 0:
            images.append((0, EmptyImage))
        info.first_time_ms = _first_time_ms(log)
        info.last_time_ms = time_ms_at(log, log.end.zxid)
        info.committed_zxid = max(newest, _committed_zxid(log), 0 if info.clean is None else info.clean.zxid)

    at = sorted({zxid for zxid, _ in images})
    info.reach = [ZxidRange(zxid, zxid) for zxid in at if zxid < info.start.zxid]
    begin = min((zxid for zxid in at if zxid >= info.start.zxid), default=None)
    if begin is not None:
        info.reach.append(ZxidRange(begin, info.end.zxid))
    info.total_bytes = sum(durable_files.disk_usage_bytes(root) for root in layout.roots)


def _committed_zxid(log: SegmentLog) -> int:
    """Return the newest zxid that is known to be committed.

    Normally that is the zxid of the digest in the newest segment. Everything is committed on a standalone server, and
    on an observer of an Apache leader whose ensemble is in sync.
    """
    if isinstance(log, StoredLog) and log.committed_epoch and log.committed_epoch == log.epochs.accepted:
        return log.end.zxid
    try:
        segment = log.segment_at(log.end.zxid)
    except DamageError:
        return 0
    return 0 if segment is None else segment.digest_zxid


def _first_time_ms(log: SegmentLog) -> int | None:
    damage: list[DamageError] = []
    segment = next(log.segments(log.start.zxid, log.end.zxid, damage=damage), None)
    return None if segment is None else time_ms_at(log, segment.first_zxid)


def _read_markers(layout: DataDirectory, info: SourceInfo) -> end_marker.LogEnd | None:
    """Fill in the shutdown marker, the lock's holder and the archives, and return the end marker.

    Call this before you open the log, so that a running server's markers are not ahead of the log that you read.
    """
    try:
        info.clean = read_shutdown_marker(layout.clean)
    except DamageError as error:
        info.report.add(Kind.REDUNDANT, error)
    info.holder = holder_of(layout.root)
    info.pasts = history_archive.copies(layout)
    try:
        return end_marker.read(layout.root)
    except StorageError as error:
        info.report.add(Kind.REDUNDANT if isinstance(error, DamageError) else Kind.UNVERIFIED, error)
        return None
