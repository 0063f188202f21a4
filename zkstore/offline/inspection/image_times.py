"""The times of snapshots and checkpoints."""

from zkstore.offline.inspection.source import Source


def image_time_ms(source: Source, zxid: int) -> int | None:
    """Return a time at which the tree was at `zxid`. A file's own time may only tell when it was copied or unpacked."""
    info = source.info
    if (time_ms := source.time_ms_at(zxid)) is not None:
        return time_ms
    return info.first_time_ms if zxid == info.start.zxid else None  # That txn is purged, but the next one is not.
