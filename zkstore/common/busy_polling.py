"""Decides whether a thread polls for a moment before it sleeps."""

from typing import Final, final

from zkstore.native import compiled, i64, use_compiled

SLEEPS_MAX: Final[i64] = 255  # the most waits without polling between two attempts


@compiled
@final
class BusyPolling:
    """Backs off exponentially while polling does not help. Each success takes back `recovery_sleeps` of that."""

    __slots__ = ("_recovery_sleeps", "_sleeps", "_sleeps_left")

    def __init__(self, *, recovery_sleeps: i64) -> None:
        self._recovery_sleeps = recovery_sleeps
        self._sleeps: i64 = 0
        self._sleeps_left: i64 = 0

    @compiled
    def is_due(self) -> bool:
        """Count a wait, and return whether it should begin by polling. If so, call `record` after it."""
        if not self._sleeps_left:
            return True
        self._sleeps_left -= 1
        return False

    @compiled
    def record(self, *, has_helped: bool) -> None:
        """Note whether the awaited event came during the polling."""
        if has_helped:
            self._sleeps = max(0, self._sleeps - self._recovery_sleeps)
        else:
            self._sleeps = self._sleeps_left = min(2 * self._sleeps + 1, SLEEPS_MAX)


use_compiled(__name__)
