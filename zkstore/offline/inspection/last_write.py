"""Finds the time of a tree's last write. It shows the age of a backup's data, which the file's time does not."""

from datetime import UTC, datetime
from typing import NamedTuple

from zkstore.model.record import stat_of
from zkstore.offline.inspection.source import Source


class LastWrite(NamedTuple):
    """The time of a tree's last txn. Unless `is_exact`, it is the newest mtime of a znode, which misses deletions."""

    time_ms: int
    is_exact: bool = True

    def __str__(self) -> str:
        try:
            text = f"{datetime.fromtimestamp(self.time_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
        except ValueError, OverflowError, OSError:
            text = f"{self.time_ms} ms"
        return f"the last write was at {text}" if self.is_exact else f"the newest value was written at {text}"


def last_write(source: Source, zxid: int) -> LastWrite | None:
    """Return the last write up to `zxid`, if there was one. Without a record of its time, this reads all znodes."""
    if (time_ms := source.time_ms_at(zxid)) is not None:
        return LastWrite(time_ms)
    time_ms = max((stat_of(record).mtime_ms for _, record in source.view(zxid).znodes()), default=0)
    return LastWrite(time_ms, is_exact=False) if time_ms else None
