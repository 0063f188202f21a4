"""Measures the progress of a leader and of its learners; see `consensus.progress`.

It looks at the commit point once in each call of `tick`, so that a write costs nothing here.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from zkstore.consensus.core import Core
from zkstore.consensus.leading.learner_handler import LearnerHandler

_REMEMBERED_TIMEOUTS: Final = 4  # A client whose write hangs at one follower tries the next within this time.


class Watchdog:
    """One leader's timers of progress."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._waiting_since_ms: int | None = core.now_ms
        self._commits: deque[tuple[int, int]] = deque()  # (when it was first seen, commit point), oldest first
        self._silent_ms: dict[int, int] = {}  # when each follower's silent link has ended
        self._stuck_ms: dict[int, int] = {}

    @property
    def waited_ms(self) -> int:
        """How long the leader has waited for its learners without any progress."""
        return 0 if self._waiting_since_ms is None else self._core.now_ms - self._waiting_since_ms

    @property
    def commit_age_ms(self) -> int | None:
        """How long ago the commit point has last advanced, or None before the first tick."""
        return self._core.now_ms - self._commits[-1][0] if self._commits else None

    def note_progress(self) -> None:
        """Record a step towards the first commit."""
        self._waiting_since_ms = self._core.now_ms

    def tick(self) -> None:
        """Look at the commit point of an established leader."""
        core, commits = self._core, self._commits
        has_advanced = not commits or commits[-1][1] != core.known_committed
        if has_advanced:
            commits.append((core.now_ms, core.known_committed))
        while len(commits) > 1 and core.now_ms - commits[1][0] > core.settings.silence_ms:
            commits.popleft()
        if core.known_committed == core.end[0]:
            self._waiting_since_ms = None
        elif has_advanced or self._waiting_since_ms is None:
            self._waiting_since_ms = core.now_ms

    def lag_ms(self, handle: LearnerHandler) -> int:
        """Return the age of the oldest commit that a learner has not stored. Beyond `silence_ms`, it may be older."""
        return next((self._core.now_ms - seen_ms for seen_ms, zxid in self._commits if zxid > handle.acked_zxid), 0)

    # --- links that are stuck towards the leader --------------------------------------------------

    def note_link_lost(self, handle: LearnerHandler) -> None:
        """Record if a follower was silent before its link ended. Either side, or its kernel, may give up first."""
        core = self._core
        if core.is_voter(handle.server_id) and core.now_ms - handle.heard_ms >= core.settings.sync_ms // 2:
            self._silent_ms[handle.server_id] = core.now_ms

    def note_joined(self, server_id: int) -> None:
        """Record a Join. A silent server that is back at once was alive, so its link was stuck."""
        core, silent_ms = self._core, self._silent_ms.pop(server_id, None)
        if silent_ms is not None and core.now_ms - silent_ms <= core.settings.tick_ms:
            self._stuck_ms[server_id] = core.now_ms

    @property
    def has_just_lost_silent_link(self) -> bool:
        """Whether a follower's link has ended in silence, so lately that it may still be back at once."""
        core = self._core
        return any(core.now_ms - silent_ms <= core.settings.tick_ms for silent_ms in self._silent_ms.values())

    def stuck_links(self) -> set[int]:
        """Return the servers whose links have got stuck lately. If they are many, the fault is likely to be here."""
        since_ms = self._core.now_ms - _REMEMBERED_TIMEOUTS * self._core.settings.silence_ms
        return {server_id for server_id, stuck_ms in self._stuck_ms.items() if stuck_ms > since_ms}
