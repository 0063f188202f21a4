"""The status of a server's scrubs, and the damage found in its files.

A scrub reads the server's files in the background to find damage. `host.scrubber` runs it, and updates this status.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from zkstore.storage.damage import KnownDamage

_WARNING_MS: Final = 24 * 3_600_000


@dataclass(frozen=True)
class DiskUsage:
    """The sizes of a server's files, and the oldest tree that they hold. The names appear in JSON."""

    total_bytes: int
    log_bytes: int
    checkpoint_bytes: int
    snapshots_bytes: int
    history_bytes_max: int
    oldest_zxid: str
    oldest_time_ms: int | None


@dataclass
class Compaction:
    """A requested compaction. Its `id` is random, so that nobody takes one after a restart for the same.

    `advice` is set if nothing could be freed, which is no failure.
    """

    id: str
    has_ended: bool = False
    failure: str | None = None
    before: DiskUsage | None = None
    after: DiskUsage | None = None
    advice: str | None = None


class ScrubStatus:
    """The scrubs of one server.

    Attributes:
        begun, ended: how many scrubs have begun and ended since the server started.
        is_requested: an operator has asked for a scrub, which has not begun yet.
        last_ms: when the last complete scrub began, even if that was before a restart. None if there has been none.
        failure: why the last scrub was not complete, or "".
        compaction: the last one that was requested since the server started, or None.
    """

    def __init__(self) -> None:
        self.damage = KnownDamage()
        self.begun = 0
        self.ended = 0
        self.is_requested = False
        self.last_ms: int | None = None
        self.failure = ""
        self.compaction: Compaction | None = None
        self._seen_count = 0
        self._seen_ms = 0

    def request(self) -> int:
        """Request a new scrub, and return its number.

        A scrub that is already running does not count, because it has checked some files before the request.
        """
        self.is_requested = True
        return self.begun + 1

    def begin(self) -> None:
        """Record that a scrub begins."""
        self.is_requested = False
        self.damage.is_suspected = False
        self.begun += 1

    def end(self, failure: str) -> None:
        """Record that the scrub has ended."""
        self.ended = self.begun
        self.failure = failure

    def warnings(self, now_ms: int) -> Iterator[str]:
        """Yield the warnings. Repaired damage is reported for a day, because the disk that caused it is still there."""
        places = self.damage.places
        counts = self.damage.counts
        if places or counts.total() != self._seen_count:
            self._seen_count = counts.total()
            self._seen_ms = now_ms
        for place in places:
            yield f"the {place} is damaged, and not repaired yet; keep this server running, and see its log"
        if not places and self._seen_count and now_ms - self._seen_ms < _WARNING_MS:
            parts = ", ".join(part for part, count in counts.items() if count)
            yield f"damage was found and repaired ({parts}); unless somebody deleted files, check the disk and memory"
