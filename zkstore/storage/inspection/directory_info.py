"""Collects the `SourceInfo` of a data directory. Each part is opened separately, so damage does not hide the rest."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Final

from zkstore.errors import DamageError, FormatTooNewError, MovedOnError, StorageError
from zkstore.protocol import segment as segments_
from zkstore.storage import directory as directory_
from zkstore.storage import durable_files, history_archive
from zkstore.storage.checked_json import read_shutdown_marker
from zkstore.storage.directory import DataDirectory
from zkstore.storage.inspection.protocols import SegmentLog, TreeImage
from zkstore.storage.inspection.source_info import ImageInfo, SourceInfo, ZxidRange
from zkstore.storage.inspection.stored_image import EmptyImage, StoredImage, UnfinishedImageError
from zkstore.storage.inspection.stored_log import StoredLog
from zkstore.storage.inspection.view import Opener
from zkstore.storage.lock import holder_of
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.snapshots import Snapshots

SourceParts = tuple[SourceInfo, list[tuple[int, Opener]], "StoredLog | None", Callable[[], None]]

_ATTEMPTS: Final = 100


def open_image(path: Path) -> SourceParts:
    """Open a single checkpoint or snapshot. Raises StorageError if it cannot be read."""
    kind = "snapshot" if (path / "checksum").exists() else "checkpoint"
    image_facts = _image_facts(path, kind)
    facts = SourceInfo(path, kind, formats={"image": image_facts.format_version})
    facts.start = facts.end = SegmentEnd(image_facts.zxid, image_facts.crc)
    if kind == "snapshot":
        facts.snapshots = [image_facts]
    else:
        facts.checkpoint = image_facts
    facts.total_bytes = durable_files.disk_usage_bytes(path)
    facts.reach = [ZxidRange(image_facts.zxid, image_facts.zxid)]
    return facts, [(image_facts.zxid, _opener(path, kind))], None, lambda: None


def open_directory(path: Path, log_directory: Path | None) -> SourceParts:
    """Open a data directory. Raises FormatTooNewError, and StorageError if nothing in it can be read."""
    layout = directory_.locate(path, log_directory)
    facts = SourceInfo(path, "data directory")
    troubles = facts.problems
    try:
        store_id = directory_.store_id(layout)
        if store_id is None:
            troubles.append(f"{layout.format}: there is no format file")
        else:
            facts.formats["directory"], facts.store_id = directory_.format_version(layout), store_id.hex()
    except FormatTooNewError:
        raise
    except StorageError as error:
        troubles.append(str(error))
    images = _images(layout, facts)
    log = _open_log(layout, facts)  # Open the log last, so that a running server's log covers all the images.
    if facts.unfinished and (log is None or log.start.zxid or images):  # A server's first checkpoint may be unfinished.
        troubles.append(facts.unfinished)
    if log is None and not images:
        raise DamageError(". ".join(["nothing in this data directory can be read", *troubles]), where=path)
    _read_markers(layout, facts)
    if log is not None:
        if facts.store_id and log.store_id is not None and log.store_id.hex() != facts.store_id:
            troubles.append(f"{layout.log}: this log belongs to another data directory")
        log = _unless_restarted(log, images, facts)
    _measure(layout, log, images, facts)
    return facts, images, log, (lambda: None) if log is None else log.close


def time_text(time_ms: int) -> str:
    """Format a time in the local zone, with its offset: 2026-03-01 14:00:05+01:00."""
    try:
        return datetime.fromtimestamp(time_ms / 1000).astimezone().isoformat(" ", "seconds")
    except (ValueError, OverflowError, OSError):
        return f"{time_ms} ms"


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


def _open_log(layout: DataDirectory, facts: SourceInfo) -> StoredLog | None:
    if not (layout.log / "data.mdb").exists():
        facts.problems.append(
            f"{layout.log}: there is no log. If it is kept elsewhere, name that directory with --log-directory"
        )
        return None
    facts.log_path = layout.log
    try:
        log = StoredLog(layout.log)
    except FormatTooNewError:
        raise
    except StorageError as error:
        facts.problems.append(str(error))
        return None
    facts.formats["log"] = log.format_version
    facts.formats["segment"] = segments_.FORMAT_VERSION
    facts.epochs = log.epochs
    facts.ensemble_id = "" if log.ensemble_id is None else log.ensemble_id.hex()
    facts.start, facts.end = log.start, log.end
    facts.has_segments, facts.awaiting = log.has_segments, len(log.unflushed)
    facts.log_used_bytes, facts.log_file_bytes = log.used_bytes, log.size_bytes
    facts.history_bytes_max, facts.forgotten = log.history_bytes_max, log.forgotten
    facts.problems += log.problems
    return log


def _images(layout: DataDirectory, facts: SourceInfo) -> list[tuple[int, Opener]]:
    images: list[tuple[int, Opener]] = []
    checkpoint = layout.tree
    if not checkpoint.exists() and (layout.root / f".{checkpoint.name}.doomed").exists():
        checkpoint = layout.incoming  # A crash interrupted `Checkpoint.replace_by` between its two renames.
    places = [(checkpoint, "checkpoint")] if (checkpoint / "data.mdb").exists() else []
    with suppress(OSError):
        places += [(snapshot.path, "snapshot") for snapshot in Snapshots(layout.snapshots).all()]
    for place, kind in places:
        try:
            image_facts = _image_facts(place, kind)
        except FormatTooNewError:
            raise
        except UnfinishedImageError as error:
            facts.unfinished = str(error)
            continue
        except StorageError as error:
            if place.exists():  # Otherwise a running server has just purged it.
                facts.problems.append(str(error))
            continue
        if kind == "checkpoint":
            facts.checkpoint = image_facts
        else:
            facts.snapshots.append(image_facts)
        images.append((image_facts.zxid, _opener(place, kind)))
        facts.formats["image"] = max(image_facts.format_version, facts.formats.get("image", 0))
    return images


def _image_facts(path: Path, kind: str) -> ImageInfo:
    image = _opened(path, kind)
    try:
        mark, counts = image.mark, image.counts
        size_bytes = durable_files.disk_usage_bytes(path)
        znodes, format_version = image.znodes, image.format_version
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
    for attempt in range(_ATTEMPTS):
        try:
            return StoredImage(path, kind)
        except MovedOnError:
            if attempt == _ATTEMPTS - 1:
                raise
    raise AssertionError("the last attempt returns or raises")


def _opener(path: Path, kind: str) -> Opener:
    def opened() -> TreeImage:
        """Open the image. Raises MovedOnError if it has been removed, and StorageError if it is unreadable."""
        try:
            return _opened(path, kind)
        except StorageError as error:
            if path.exists():
                raise
            raise MovedOnError("a running server has removed it", where=path) from error

    return opened


def _unless_restarted(log: StoredLog, images: list[tuple[int, Opener]], facts: SourceInfo) -> StoredLog | None:
    """Return the log, or None if the checkpoint has just been installed from elsewhere and so supersedes it."""
    checkpoint = facts.checkpoint
    if checkpoint is None or log.start == (checkpoint.zxid, checkpoint.crc):
        return log
    image = _opened(checkpoint.path, "checkpoint")
    image.close()
    if not image.mark.restarts_log:
        return log
    log.close()
    facts.problems.append(
        f"the tree came from elsewhere at {checkpoint.zxid:#x}; the log and the snapshots belong to the previous tree,"
        " and are removed at the next start"
    )
    images[:] = [(at, opener) for at, opener in images if at == checkpoint.zxid][:1]
    facts.start = facts.end = SegmentEnd(checkpoint.zxid, checkpoint.crc)
    facts.snapshots = []
    return None


def _measure(layout: DataDirectory, log: StoredLog | None, images: list[tuple[int, Opener]], facts: SourceInfo) -> None:
    """Fill in how far back the history reaches, and its size."""
    newest = max(images, key=lambda image: image[0], default=(0, None))[0]
    if log is None:
        if facts.end.zxid < newest:
            facts.start = facts.end = SegmentEnd(newest, 0)
    else:
        if log.end.zxid < newest:
            facts.problems.append(
                f"the log ends at {log.end.zxid:#x}, before the newest image of the tree, {newest:#x}"
            )
            facts.end = SegmentEnd(newest, 0)
        if facts.start.zxid == 0:
            images.append((0, EmptyImage))
        facts.first_time_ms = _first_time_ms(log)
        facts.last_time_ms = time_ms_at(log, log.end.zxid)
        facts.committed_zxid = max(newest, _committed_zxid(log), 0 if facts.clean is None else facts.clean.zxid)
    at = sorted({zxid for zxid, _ in images})
    facts.reach = [ZxidRange(zxid, zxid) for zxid in at if zxid < facts.start.zxid]
    begin = min((zxid for zxid in at if zxid >= facts.start.zxid), default=None)
    if begin is not None:
        facts.reach.append(ZxidRange(begin, facts.end.zxid))
    facts.total_bytes = sum(durable_files.disk_usage_bytes(root) for root in layout.roots)


def _committed_zxid(log: StoredLog) -> int:
    """Return the newest zxid that is known to be committed.

    Normally that is the zxid of the digest in the newest segment. Everything is committed on a standalone server, and
    on an observer of an Apache leader whose ensemble is in sync.
    """
    if log.committed_epoch and log.committed_epoch == log.epochs.accepted:
        return log.end.zxid
    try:
        segment = log.segment_at(log.end.zxid)
    except DamageError:
        return 0
    return 0 if segment is None else segment.digest_zxid


def _first_time_ms(log: StoredLog) -> int | None:
    damage: list[DamageError] = []
    segment = next(log.segments(log.start.zxid, log.end.zxid, damage=damage), None)
    return None if segment is None else time_ms_at(log, segment.first_zxid)


def _read_markers(layout: DataDirectory, facts: SourceInfo) -> None:
    try:
        facts.clean = read_shutdown_marker(layout.clean)
    except DamageError as error:
        facts.problems.append(str(error))
    facts.holder = holder_of(layout.root)
    facts.pasts = history_archive.copies(layout)
