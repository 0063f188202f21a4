"""Checks the three rules for sessions, and that clients do not notice a clean change of leader (S1 to S4).

The checks know nothing of leases. They compare what the clients saw with the periods in which the machines and the
network were in order, which `sim.world.health` records.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Final, NamedTuple

from tools.harness.checkers.history import ClientSession, RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.plans.case import Case
from zkstore.consensus.membership import Membership

_CLIENT_TRIP_US: Final = 4_000
_RETRANSMISSION_US: Final = 110_000  # What a block has held up arrives this soon after its end.


class Period(NamedTuple):
    """The state of an ensemble, until the next period begins.

    Attributes:
        sound: the servers that are in order, reach each other, and have caught up since their last fault.
        is_working: whether those have a leader, or have not been without one for long.
        epoch: that of the leader whom they all follow, or 0.
        reachable: the servers that run, and that clients can reach.
        blocked: the servers whose clients' packets are held up.
        has_late_news: whether a server may only now get what was sent long ago, after a pause for example.
    """

    since_us: int
    config: Membership
    sound: frozenset[int]
    is_working: bool
    epoch: int
    reachable: frozenset[int]
    blocked: frozenset[int]
    has_late_news: bool


class FailoverChecker:
    """Checks a finished run, in which all servers have kept connections through elections."""

    def __init__(self, case: Case, history: RunHistory, periods: Sequence[Period], observer: InvariantChecker) -> None:
        self._history = history
        self._periods = periods
        self._starts_us = [period.since_us for period in periods]
        self._observer = observer
        self._tick_us = case.tick_ms * 1000
        self._sync_us = case.sync_limit * self._tick_us
        self._has_small_sockets = case.socket_bytes > 0
        self._drift = max(map(abs, case.drifts_ppm)) / 1e6
        self._commit_us = _CLIENT_TRIP_US + 4 * (case.latency_us + case.jitter_us + case.disk_us)
        self._closings = {closing.session_id: closing for closing in reversed(history.closings)}

    def check_sessions(self, *, may_lose_some: bool) -> None:
        """Check S1 to S3. With `may_lose_some`, the faults can keep a live client from finding a server in time."""
        for session in self._history.sessions.values():
            if session.is_local:
                continue
            closing = self._closings.get(session.session_id)
            end_us = self._history.ended_us if closing is None else closing.applied_us
            if session.silent_us >= 0:
                self._check_not_late(session, end_us)
            if closing is not None and not closing.cxid and not session.has_sent_close:
                self._check_not_early(session, end_us)
                self._check_connections_lost(session, end_us)
                if not may_lose_some:
                    was_dead = session.refused_us < 0 <= session.silent_us <= end_us
                    self._check("S2", was_dead, session, f"has expired at {end_us} us, and its client was alive")

    def check_connections_kept(self) -> None:
        """Check S4, for a run whose faults only ever take one server away."""
        for channel in self._history.connections:
            session, lost_us = channel.session, channel.closed_us
            before = self._during(min(channel.heard_us, lost_us - self._tick_us), lost_us)
            self._observer.counts["S4"] += 1
            if not channel.is_lost or not all(channel.server_id in period.sound for period in before):
                continue
            # If the leader is lost just as a session moves, nobody can tell whose writes the history has.
            moving = self._during(channel.opened_us, channel.opened_us + self._commit_us)
            was_moving = channel is not session.connections[0] and not all(period.epoch for period in moving)
            self._check("S4", was_moving, session, f"has lost {channel!r} at {lost_us} us")

    def _check_not_late(self, session: ClientSession, end_us: int) -> None:
        """Look for a timeout and a tick after the client's last word, in which a quorum worked and left it alive.

        That time begins no earlier than syncLimit after the last election.
        """
        self._observer.counts["S1"] += 1
        last = session.connections[-1]
        said_us = max(session.created_us, last.opened_us, session.attempts[-1][0] if session.attempts else 0)
        for call in last.calls:  # A request that waits at its server keeps the session alive.
            said_us = max(said_us, call.returned_us if call.returned_us >= 0 else last.closed_us)
        if self._has_small_sockets:  # So does a client that makes room in a full socket.
            said_us = max(said_us, last.closed_us)
        allowed_us = int((session.timeout_us + self._tick_us) * (1 + self._drift)) + self._commit_us
        starts_us = sorted(each + extra_us for each in self._starts_us for extra_us in (0, self._sync_us))
        for since_us in (said_us, *(each for each in starts_us if said_us < each < end_us)):
            due_us = since_us + allowed_us
            epochs = {period.epoch for period in self._during(since_us - self._sync_us, due_us)}
            is_excused = len(epochs) > 1 or any(period.has_late_news for period in self._during(since_us, due_us))
            if due_us < end_us and epochs != {0} and not is_excused and self._working(since_us, due_us):
                text = f"is silent since {said_us} us, was due at {due_us} us, and lives until {end_us} us"
                self._check("S1", False, session, text)
                return

    def _check_not_early(self, session: ClientSession, end_us: int) -> None:
        """Check that nothing reached a working server during the last timeout, unless the expiry was under way."""
        self._observer.counts["S2"] += 1
        since_us = end_us - int(session.timeout_us * (1 - self._drift))
        calls = [(call.called_us, channel.server_id) for channel in session.connections for call in channel.calls]
        for sent_us, server_id in (*session.attempts, *calls):
            until_us = sent_us + self._tick_us + self._commit_us
            if since_us < sent_us and until_us < end_us and self._is_reachable(server_id, sent_us, until_us):
                is_led = all(period.epoch for period in self._during(sent_us, until_us))
                has_reached = is_led and server_id in self._working(sent_us - self._tick_us, until_us)
                text = f"has expired at {end_us} us; its client wrote to server {server_id} at {sent_us} us"
                self._check("S2", not has_reached, session, text)

    def _check_connections_lost(self, session: ClientSession, end_us: int) -> None:
        """Check that the client had no connection left, and that a running server has sent it away in time."""
        timeout_us = session.timeout_us
        error_us = _CLIENT_TRIP_US + int(2 * self._drift * (timeout_us + self._tick_us))
        for channel in session.connections:
            server_id, heard_us = channel.server_id, channel.heard_us
            if any(server_id in period.blocked for period in self._during(heard_us - _RETRANSMISSION_US, heard_us)):
                continue  # No server can help a reply that the network delivers late.
            lost_us = channel.closed_us if channel.closed_us >= 0 else self._history.ended_us
            text = f"has expired at {end_us} us; {channel!r} had a reply at {heard_us} us, and lasted to {lost_us} us"
            self._check("S3", lost_us <= end_us + error_us, session, text)
            if self._is_reachable(server_id, lost_us - timeout_us, lost_us):
                self._check("S2", lost_us + timeout_us // 3 <= end_us + error_us + self._tick_us // 4, session, text)

    def _during(self, since_us: int, until_us: int) -> Sequence[Period]:
        first = max(0, bisect_right(self._starts_us, since_us) - 1)
        return self._periods[first : max(first + 1, bisect_right(self._starts_us, until_us))]

    def _working(self, since_us: int, until_us: int) -> frozenset[int]:
        """Return the servers that have worked all that time, if they are a quorum of unchanged members."""
        periods = self._during(since_us, until_us)
        servers, config = frozenset.intersection(*(period.sound for period in periods)), periods[0].config
        is_working = config is periods[-1].config and all(period.is_working for period in periods)
        return servers if is_working and config.has_quorum(set(servers)) else frozenset()

    def _is_reachable(self, server_id: int, since_us: int, until_us: int) -> bool:
        return all(server_id in period.reachable for period in self._during(since_us - _RETRANSMISSION_US, until_us))

    def _check(self, invariant: str, holds: bool, session: ClientSession, text: str) -> None:
        self._observer.counts[invariant] += 1
        if not holds:
            self._observer.violate(
                invariant, 0, 0, f"session {session.session_id:#x} of {session.timeout_us} us {text}"
            )
