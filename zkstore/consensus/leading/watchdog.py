"""Measures the progress of a leader and of its learners; see `consensus.progress`.

It looks at the commit point once in each call of `tick`, so that a write costs nothing here.
"""

from collections import deque
from typing import NamedTuple

from zkstore.consensus.core import Core
from zkstore.consensus.leading.learner_handler import LearnerHandler


class _SeenCommit(NamedTuple):
    """A commit point, and the time of the tick that first saw it."""

    seen_ms: int
    zxid: int


class Watchdog:
    """Tracks how long a leader has waited for a commit, and how far each learner lags."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._waiting_since_ms: int | None = core.running_ms
        self._commits: deque[_SeenCommit] = deque()  # oldest first

    @property
    def waited_ms(self) -> int:
        """How long the leader has waited for its learners without any progress."""
        return 0 if self._waiting_since_ms is None else self._core.running_ms - self._waiting_since_ms

    @property
    def commit_age_ms(self) -> int | None:
        """How long ago the commit point has last advanced, or None before the first tick."""
        return self._core.running_ms - self._commits[-1].seen_ms if self._commits else None

    def note_progress(self) -> None:
        """Record a step towards the first commit."""
        self._waiting_since_ms = self._core.running_ms

    def tick(self) -> None:
        """Look at the commit point of an established leader."""
        core, commits = self._core, self._commits
        has_advanced = not commits or commits[-1].zxid != core.known_committed
        if has_advanced:
            commits.append(_SeenCommit(core.running_ms, core.known_committed))
        # Keep one entry that is older than `silence_ms`, so that `lag_ms` can exceed that limit.
        while len(commits) > 1 and core.running_ms - commits[1].seen_ms > core.settings.silence_ms:
            commits.popleft()
        if core.known_committed == core.end.zxid:
            self._waiting_since_ms = None
        elif has_advanced or self._waiting_since_ms is None:
            self._waiting_since_ms = core.running_ms

    def lag_ms(self, handle: LearnerHandler) -> int:
        """Return the age of the oldest commit that a learner has not stored, or 0.

        Older commits are forgotten, so a result above `silence_ms` is only a lower bound.
        """
        for seen_ms, zxid in self._commits:
            if zxid > handle.acked_zxid:
                return self._core.running_ms - seen_ms
        return 0
