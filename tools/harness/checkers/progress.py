"""Checks that an ensemble gets on while its servers stay slow (S2, and S7 to S9).

The checks in `failover` begin again after each stall, and leave out a server behind a slow link. These do neither. They
allow for the slowness once, and begin again only after another kind of fault.

The checks apply if a stall, a round trip and a tick together are shorter than `syncLimit`. They have these limits:

S2  It covers Java's client and ours, with a list of all servers.
S7  A connect may take two ticks, plus six writes in a row at its server. In seeds with very short epochs, that count
    begins again with each. Between faults, it is also limited by the slowness and by the slowest write.
S8  Time starts again after a fault or an election. Three ticks, four stalls and eight message delays are allowed.
S9  Two elections are allowed between two faults.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from typing import Final

from tools.harness.checkers.failover import Period, had_done_its_part, last_word_us
from tools.harness.checkers.history import WRITES, RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.checkers.outages import is_served
from tools.harness.plans.case import Case
from zkstore.consensus.settings import USUAL_PAUSE_MS
from zkstore.limits import EPOCH_COUNTER_MAX

_WRITES_PER_CONNECT: Final = 6  # A write takes one round trip at least, and resuming a session three at most.
_DELAYS_MAX: Final = 8  # An expiry takes the last report, two checks, and the txn's way to a quorum and back.
_ELECTIONS_MAX: Final = 2  # Patience begins only once a replaced leader is back, and another may stall first.


class ProgressChecker:
    """Checks a finished run. `delay_us` is the longest time that a message has taken without a fault."""

    def __init__(
        self, case: Case, history: RunHistory, periods: Sequence[Period], observer: InvariantChecker, delay_us: int
    ) -> None:
        self._case = case
        self._history = history
        self._periods = periods
        self._observer = observer
        self._has_short_epochs = case.epoch_counter_max < EPOCH_COUNTER_MAX
        self._tick_us = case.tick_ms * 1000
        self._sync_us = case.sync_limit * self._tick_us
        self._delay_us = delay_us + case.disk_us
        self._stall_us = sum(1000 * each.for_ms for each in case.slowness if each.every_ms)
        self._late_us = _DELAYS_MAX * self._delay_us + 4 * self._stall_us

    def check_connects(self) -> None:
        """Check S7: count the writes that a server has answered, one after another, while a client waited to get in."""
        writes: dict[int, list[tuple[int, int]]] = defaultdict(list)
        for channel in self._history.connections:
            writes[channel.server_id] += [
                (each.returned_us, each.called_us) for each in channel.calls if is_served(each)
            ]
        for spans in writes.values():
            spans.sort()
        for server_id, began_us, ended_us in self._history.connects:
            since_us = began_us + 2 * self._tick_us  # A lost report is repeated within that time.
            # After a power cut, the client waits for a process that is gone.
            stops_us = [at_us for at_us in self._history.stopped_us.get(server_id, ()) if at_us > began_us]
            stop_us = min(stops_us, default=self._history.ended_us)
            # The check applies if a client that was never let in would have failed it.
            self._observer.counts["S7"] += self._has_many_in_a_row(writes[server_id], since_us, stop_us)
            if self._has_many_in_a_row(writes[server_id], since_us, min(ended_us, stop_us)):
                text = f"has answered many writes in a row while a client waited, from {began_us} to {ended_us} us"
                self._observer.violate("S7", server_id, 0, text)

    def _has_many_in_a_row(self, writes: Sequence[tuple[int, int]], since_us: int, until_us: int) -> bool:
        """Return whether more writes than a connect may take have followed one another in that time."""
        if since_us >= until_us:
            return False
        if self._has_short_epochs:
            for old, new in pairwise(self._periods):
                if new.since_us < until_us and new.latest_epoch > old.latest_epoch:
                    since_us = max(since_us, new.since_us)  # The writes that have waited can use up a whole epoch.
        count = 0
        for returned_us, called_us in writes:
            if since_us <= called_us and returned_us <= until_us:
                count += 1
                since_us = returned_us
        return count > _WRITES_PER_CONNECT

    def check_lone_connects(self) -> None:
        """Check S7 by the clock, between faults. Once nobody gets in at a server, it has few writes to count."""
        for since_us, until_us, elections_us in self._undisturbed() if self._is_tolerable else ():
            since_us = max([since_us, *(each + self._sync_us for each in elections_us)])
            for server_id, began_us, ended_us in self._history.connects:
                due_us = max(began_us, since_us) + 2 * self._tick_us + self._late_us
                if due_us < min(ended_us, until_us) and self._serves(server_id, began_us, ended_us):
                    due_us += 3 * self._slowest_write_us(server_id, began_us, ended_us)
                    if due_us < min(ended_us, until_us):
                        self._observer.violate("S7", server_id, 0, f"keeps a client from {began_us} to {ended_us} us")

    def _serves(self, server_id: int, since_us: int, until_us: int) -> bool:
        periods = (
            each for each, later in pairwise(self._periods) if since_us < later.since_us and each.since_us < until_us
        )
        return all(server_id in each.config.by_id and (server_id, "looking") not in each.absent for each in periods)

    def _slowest_write_us(self, server_id: int, since_us: int, until_us: int) -> int:
        spans = (
            (call.called_us, call.returned_us if call.returned_us >= 0 else channel.closed_us)
            for channel in self._history.connections
            for call in channel.calls
            if channel.server_id == server_id and call.opcode in WRITES
        )
        return max((ended - began for began, ended in spans if since_us < ended and began < until_us), default=0)

    def check_dead_sessions(self) -> None:
        """Check S8. The time begins again only with an election, and S9 limits those."""
        case, history = self._case, self._history
        ends_us = {closing.session_id: closing.applied_us for closing in reversed(history.closings)}
        late_us = self._late_us + 2 * self._tick_us + 1000 * max(case.tick_ms, USUAL_PAUSE_MS)
        drift = 1 + max(map(abs, case.drifts_ppm)) / 1e6
        dead = [each for each in history.sessions.values() if each.silent_us >= 0 and not each.is_local]
        for since_us, until_us, elections_us in self._undisturbed():
            for session in dead if self._is_tolerable else ():
                end_us = min(until_us, ends_us.get(session.session_id, history.ended_us))
                restart_us = max([since_us, *(each + self._sync_us for each in elections_us if each < end_us)])
                said_us = last_word_us(session, has_small_sockets=case.socket_bytes > 0)
                due_us = max(said_us, restart_us) + int((max(session.timeouts_us) + late_us) * drift)
                self._observer.counts["S8"] += since_us < end_us and due_us < until_us
                if due_us < end_us:
                    text = f"is silent since {said_us} us, was due at {due_us} us, and lives at {end_us} us"
                    self._observer.violate("S8", 0, 0, f"session {session.session_id:#x} {text}")

    def check_live_sessions(self) -> None:
        """Check S2 between faults, where slowness is no excuse. This needs leases."""
        for since_us, until_us, _ in self._undisturbed() if self._is_tolerable else ():
            for closing in self._history.closings:
                session, end_us = self._history.sessions.get(closing.session_id), closing.applied_us
                if session is None or not had_done_its_part(session, end_us):
                    continue
                if since_us + session.timeout_us < end_us < until_us:
                    self._observer.counts["S2"] += 1
                    if not (closing.cxid or session.has_sent_close):
                        text = f"session {session.session_id:#x} has expired at {end_us} us, and its client was alive"
                        self._observer.violate("S2", 0, 0, text)

    def check_elections(self) -> None:
        """Check S9, unless the case's epochs are so short that they run out."""
        if self._is_tolerable and not self._has_short_epochs:
            for _, _, elections_us in self._undisturbed():
                self._observer.counts["S9"] += bool(self._case.slowness)
                if len(elections_us) > _ELECTIONS_MAX:
                    self._observer.violate("S9", 0, 0, f"without a fault, new leaders begin at {elections_us} us")

    @property
    def _is_tolerable(self) -> bool:
        """Whether no server is silent for syncLimit. Otherwise ZooKeeper too has one election after another."""
        return self._stall_us + 2 * self._delay_us + self._tick_us < self._sync_us

    def _undisturbed(self) -> Iterator[tuple[int, int, list[int]]]:
        """Yield when each time without a fault begins to count, when it ends, and when new leaders begin in it."""
        ends_us = [each.since_us for each in self._periods[1:]] + [self._history.ended_us]
        for quiet_us, run in groupby(zip(self._periods, ends_us, strict=True), lambda each: each[0].quiet_since_us):
            periods, run_ends_us = zip(*run, strict=True)
            since_us = quiet_us + self._sync_us
            elections_us = [new.since_us for old, new in pairwise(periods) if new.latest_epoch > old.latest_epoch]
            if quiet_us >= 0 and since_us < run_ends_us[-1]:
                yield since_us, run_ends_us[-1], [each for each in elections_us if each > quiet_us + self._tick_us]
