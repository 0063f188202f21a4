"""What a server tells about its scrubs, and about the damage in its files. `host.scrubber` keeps it up to date."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from zkstore.storage.damage import KnownDamage

_WARNING_MS: Final = 24 * 3_600_000


class ScrubStatus:
    """The scrubs of one server.

    Attributes:
        begun, ended: how many scrubs have begun and ended since the server started.
        is_requested: an operator has asked for a scrub, which has not begun yet.
        last_ms: when the last complete scrub began, also before a restart; None before the first.
        failure: why the last scrub was not complete, or "".
    """

    def __init__(self) -> None:
        self.damage = KnownDamage()
        self.begun = self.ended = 0
        self.is_requested = False
        self.last_ms: int | None = None
        self.failure = ""
        self._seen_count = self._seen_ms = 0

    def request(self) -> int:
        """Ask for a scrub, and return its number. One that is running does not count, since it has read some files."""
        self.is_requested = True
        return self.begun + 1

    def begin(self) -> None:
        """Record that a scrub begins."""
        self.is_requested = self.damage.is_suspected = False
        self.begun += 1

    def end(self, failure: str) -> None:
        """Record that the scrub has ended."""
        self.ended, self.failure = self.begun, failure

    def warnings(self, now_ms: int) -> Iterator[str]:
        """Yield the warnings. Repaired damage stays one for a day, because the disk that caused it is still there."""
        places, counts = self.damage.places, self.damage.counts
        if places or counts.total() != self._seen_count:
            self._seen_count, self._seen_ms = counts.total(), now_ms
        for place in places:
            yield f"the {place} is damaged, and not repaired yet; keep this server running, and see its log"
        if not places and self._seen_count and now_ms - self._seen_ms < _WARNING_MS:
            parts = ", ".join(part for part, count in counts.items() if count)
            yield f"damage was found and repaired ({parts}); unless somebody deleted files, check the disk and memory"
