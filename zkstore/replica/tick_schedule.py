"""Decides when a server ticks: often while it works, and about once a second while it is idle.

A server is idle if only pings have arrived for a while, and no deadline is near. It then sleeps, which means that it
skips ticks. Each part with timers reports its next deadline as `next_due_ms`, so timers fire as exactly as if the
server never slept.

The server notices a pause of its process by a late tick, so it misses a pause that ends soon after a sleep. The
frequent ticks therefore resume some time before each deadline. Any pause that reaches a client's deadline is then
noticed, and does not count towards the client's timeout.
"""

from collections.abc import Callable
from typing import Final

from zkstore.replica.member import Member

# Memory use, files and the wall clock must be polled, because no event reports their changes.
_SLEEP_MS_MAX: Final = 1_000
_DELAY_MS_MIN: Final = 10
_QUIET_SLEEPS: Final = 2  # After work, the server stays awake for as long as this many sleeps.


class TickSchedule:
    """The time of one member's next tick. `host_due_ms` returns the next deadline outside the member.

    Attributes:
        due_ms: when to tick next.
        is_asleep: ticks are being skipped. Meanwhile, call `after_event` after each event.
    """

    def __init__(self, member: Member, interval_ms: int, host_due_ms: Callable[[], int]) -> None:
        self._member = member
        self._replica = member.replica
        self._interval_ms = interval_ms
        self._host_due_ms = host_due_ms
        self._sleep_ms = min(_SLEEP_MS_MAX, self._replica.settings.session_timeout_ms_min // 2)
        self._ticked_ms = self._worked_ms = self._replica.now_ms
        self._work = self._signs_of_work()
        self.due_ms = self._due_after(interval_ms)
        self.is_asleep = False

    def after_tick(self) -> None:
        """Plan the next tick."""
        now_ms = self._ticked_ms = self._replica.now_ms
        work = self._signs_of_work()
        if work != self._work:
            self._work = work
            self._worked_ms = now_ms

        self.due_ms = self._due_after(self._interval_ms)
        wake_ms = self._due_after(self._sleep_ms)
        is_quiet = now_ms - self._worked_ms >= _QUIET_SLEEPS * self._sleep_ms
        is_far = wake_ms - now_ms > max(self._interval_ms, self._member.peer.state.settings.poll_ms)
        self.is_asleep = is_quiet and is_far and self._may_sleep_until(wake_ms)
        if self.is_asleep:
            self.due_ms = wake_ms
            self._member.skip_ticks(wake_ms - self._interval_ms)

    def after_event(self) -> None:
        """End the sleep if there is work. The next tick then comes when it would have come without the sleep."""
        now_ms = self._replica.now_ms
        if not self.is_asleep or now_ms >= self.due_ms:
            return
        is_due_sooner = self._due_after(self._sleep_ms) < self.due_ms
        if is_due_sooner or self._signs_of_work() != self._work or not self._may_sleep_until(self.due_ms):
            self.is_asleep = False
            left_ms = self._interval_ms - (now_ms - self._ticked_ms) % self._interval_ms
            self.due_ms = min(self.due_ms, self._due_after(left_ms))
            self._member.skip_ticks(now_ms)

    def _due_after(self, delay_ms: int) -> int:
        """Return the time after this delay, or the consensus peer's next deadline if that comes sooner."""
        peer = self._member.peer
        if (peer_ms := peer.next_due_ms) is not None:
            delay_ms = min(delay_ms, max(peer_ms - peer.state.running_ms, _DELAY_MS_MIN))
        return self._replica.now_ms + delay_ms

    def _signs_of_work(self) -> tuple[int, ...]:
        """Return counters that stay the same while only pings arrive."""
        replica = self._replica
        return replica.stats.received - replica.stats.pings, replica.tree.zxid, len(replica.connections)

    def _may_sleep_until(self, wake_ms: int) -> bool:
        """Return whether all deadlines are so long after `wake_ms` that a pause which reaches one would be noticed."""
        until_ms = wake_ms + self._member.stall_ms + 1  # A tick that is later than `stall_ms` counts as a pause.
        return self._replica.next_due_ms(until_ms) >= until_ms and self._host_due_ms() >= until_ms
