"""Checks the rules for sessions, and that clients do not notice a clean change of leader (S1 to S6).

The checks know nothing of leases. They compare what the clients saw with the periods in which the machines and the
network were in order, which `sim.world.health` records.

A check is counted only after its exemptions, where a server that broke the rule would have failed it.

The checks have these limits:

S1  Time counts only while a quorum works, and starts again after a server's pause or a network outage.
S2  A paused server need not disconnect its clients. After a leader falls silent, one tick of error is allowed.
S3  A reply may arrive late if the network has delayed it.
S4  It applies if one server fails at a time, and the client keeps pinging. A client is exempt if it reconnects at the
    moment of the failure, or if rule 3 or 5 for sessions sends it away while the servers are patient.
S5  It applies to faults that last at least `syncLimit` plus 2.5 ticks. If the write was sent to a paused server, a
    pause of `syncLimit` is enough. A session's close counts only if it was sent during the fault.
S6  It applies if the client pings on time, and a commit takes less than a quarter of a tick.

If the ensemble closes connections at elections, only S5 is checked here, and S7 to S9 in `progress`.
"""

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from itertools import groupby, pairwise
from typing import Final, NamedTuple

from tools.harness.checkers.history import WRITES, Call, ClientSession, RecordedConnection, RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.plans.case import Case
from zkstore.consensus.membership import Membership
from zkstore.protocol.opcodes import Opcode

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
        absent: (server, why) for each that stands still, is cut off from its leader, or has none.
        silent: the servers from which no other one gets anything, not even a reset.
        silent_epoch: the latest epoch, if its leader is silent, or else 0.
        latest_epoch: the latest epoch that a leader has activated.
        quiet_since_us: since when nothing has been wrong but lasting slowness and a minority that is down, or -1.
    """

    since_us: int
    config: Membership
    sound: frozenset[int]
    is_working: bool
    epoch: int
    reachable: frozenset[int]
    blocked: frozenset[int]
    has_late_news: bool
    absent: frozenset[tuple[int, str]] = frozenset()
    silent_epoch: int = 0
    latest_epoch: int = 0
    silent: frozenset[int] = frozenset()
    quiet_since_us: int = -1


class ArrivedRead(NamedTuple):
    """A read that had no earlier request to wait for. `was_held` says that its server made it wait for a quorum."""

    session_id: int
    at_us: int
    was_held: bool


def last_word_us(session: ClientSession, *, has_small_sockets: bool) -> int:
    """Return the last time at which a dead client may have kept its session alive."""
    last = session.connections[-1]
    said_us = max(session.created_us, last.opened_us, session.attempts[-1][0] if session.attempts else 0)
    for call in last.calls:  # A request that waits at its server keeps the session alive.
        said_us = max(said_us, call.returned_us if call.returned_us >= 0 else last.closed_us)
    return max(said_us, last.closed_us) if has_small_sockets else said_us  # So does making room in a full socket.


def had_done_its_part(session: ClientSession, end_us: int) -> bool:
    """Return whether a session's client was alive at that time, and is of a kind that finds another server in time."""
    was_dead = session.refused_us < 0 <= session.silent_us <= end_us
    return not was_dead and session.has_list and session.habits.name in ("Java", "zkstore")


def _last_silence_us(channel: RecordedConnection, end_us: int) -> int:
    """Return the longest time for which a client has sent nothing, since its last request that got a reply."""
    answered_us = max((call.called_us for call in channel.calls if call.returned_us >= 0), default=channel.opened_us)
    later_us = [call.called_us for call in channel.calls if call.called_us > answered_us]
    return max(second - first for first, second in pairwise([answered_us, *later_us, end_us]))


class FailoverChecker:
    """Checks a finished run. All rules but S5 need servers that keep connections through elections."""

    def __init__(self, case: Case, history: RunHistory, periods: Sequence[Period], observer: InvariantChecker) -> None:
        self._history = history
        self._periods = periods
        self._starts_us = [period.since_us for period in periods]
        self._observer = observer
        self._tick_us = case.tick_ms * 1000
        self._sync_us = case.sync_limit * self._tick_us
        self._has_small_sockets = case.socket_bytes > 0
        self._drift = max(map(abs, case.drifts_ppm)) / 1e6
        self._commit_us = _CLIENT_TRIP_US + 4 * (case.latency_us + case.far_us + case.jitter_us + case.disk_us)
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
            has_expired = closing is not None and not closing.cxid and not session.has_sent_close
            if closing is not None and has_expired:
                self._check_not_early(session, end_us)
                self._check_connections_lost(session, end_us)
                self._check_time_to_move(session, closing.zxid >> 32, end_us)
            if not may_lose_some and had_done_its_part(session, end_us):
                self._check("S2", not has_expired, session, f"has expired at {end_us} us, and its client was alive")

    def check_connections_kept(self) -> None:
        """Check S4, for a run whose faults only ever take one server away."""
        for channel in self._history.connections:
            if self._may_be_lost(channel):
                continue
            life = self._during(channel.opened_us, self._end_us(channel))
            has_seen_election = life[0].latest_epoch < life[-1].latest_epoch
            if channel.is_lost or has_seen_election:
                text = f"has lost {channel!r} at {channel.closed_us} us"
                self._check("S4", not channel.is_lost, channel.session, text)

    def _may_be_lost(self, channel: RecordedConnection) -> bool:
        """Return whether a connection is exempt from S4."""
        session = channel.session
        end_us = self._end_us(channel)
        before = self._during(min(channel.heard_us, end_us - self._tick_us), end_us)
        if not all(channel.server_id in period.sound for period in before):
            return True
        if session.habits.pings == "idle" and end_us - channel.heard_us >= min(session.timeouts_us) * 2 // 3:
            return True  # The client has not asked for a sign of life.
        if session.habits.pings == "traffic" and _last_silence_us(channel, end_us) >= session.timeout_us:
            return True  # Watch events have kept the client from pinging for its whole timeout.
        if self._was_patient(end_us) and self._has_waited(channel, session.timeout_us // 3):
            return True  # Rule 5 sends it away. On ZooKeeper it may have left by now too.
        # If the leader is lost just as a session moves, nobody can tell whose writes the history has.
        moving = self._during(channel.opened_us, channel.opened_us + self._commit_us)
        return channel is not session.connections[0] and not all(period.epoch for period in moving)

    def check_abandoned_writes(self, applied: Mapping[tuple[int, int], tuple[int, int]]) -> None:
        """Check S5. A write was proposed no earlier than any write before it in the history was sent."""
        calls = {(one.session.session_id, call.xid): call for one in self._history.connections for call in one.calls}
        proposed_us = 0
        for key, (zxid, code) in applied.items():
            if (call := calls.get(key)) is None:
                continue
            channel = call.connection
            proposed_us = max(proposed_us, call.called_us)
            if code or not channel.has_sent_eof or proposed_us <= channel.closed_us + _CLIENT_TRIP_US:
                continue
            if self._must_be_dropped(call, proposed_us):
                text = f"has left, and {call!r} was proposed as {zxid:#x} after {proposed_us} us"
                self._check("S5", False, channel.session, text)
        # The rule has held for each write that had to be dropped, and is not in the history.
        for key, call in calls.items():
            is_abandoned = call.opcode in WRITES and call.returned_us < 0 and call.connection.has_sent_eof
            if is_abandoned and key not in applied:
                by_us = min(call.connection.closed_us + self._sync_us + 3 * self._tick_us, self._history.ended_us)
                self._observer.counts["S5"] += self._must_be_dropped(call, by_us)

    def _must_be_dropped(self, call: Call, by_us: int) -> bool:
        """Return whether, by that time, the server of an abandoned write has been absent for too long to propose it."""
        server_id = call.connection.server_id
        if self._was_blocked(server_id, call.called_us, by_us):
            return False
        for period in self._periods:
            if call.opcode == Opcode.CLOSE_SESSION and call.called_us < period.since_us:
                continue  # The close may have begun by then. A leader finishes that, in several txns if need be.
            # A write that is on a link arrives if the link survives, which it does for a little longer.
            is_unread = period.since_us < call.called_us and (server_id, "paused") in period.absent
            limit_us = self._sync_us + (0 if is_unread else 5 * self._tick_us // 2)
            until_us = period.since_us + int(limit_us * (1 + self._drift))
            if call.called_us <= until_us <= by_us:
                absent = frozenset.intersection(*(each.absent for each in self._during(period.since_us, until_us)))
                if server_id in dict(absent):
                    return True
        return False

    def check_local_reads(self, reads: Sequence[ArrivedRead]) -> None:
        """Check S6 for each read that has reached a server while nothing failed."""
        for session_id, at_us, was_held in reads:
            session = self._history.sessions[session_id]
            third_us = max(session.timeouts_us) // 3
            is_near = self._commit_us + self._drift * third_us < self._tick_us // 4
            if not is_near or not session.habits.pings_in_time:
                continue
            server_id = next(each.server_id for each in reversed(session.connections) if each.opened_us <= at_us)
            since_us = at_us - third_us - self._tick_us
            if not all(each.epoch and not each.has_late_news for each in self._during(since_us, at_us)):
                continue
            if server_id in self._working(since_us, at_us) and self._is_reachable(server_id, since_us, at_us):
                text = f"has waited for a quorum at {at_us} us, on server {server_id}"
                self._check("S6", not was_held, session, text)

    def _check_time_to_move(self, session: ClientSession, epoch: int, end_us: int) -> None:
        """Check that the successor of a silent leader has given the session syncLimit and its timeout.

        That is not due if the leader was heard again before it had a successor, because its clients heard it too. If
        it was heard later, but within syncLimit, the timeout is due from then on.
        """
        since_us = end_us - int((self._sync_us - self._tick_us + session.timeout_us) * (1 - self._drift))
        periods = self._during(since_us, end_us)
        runs = [list(run) for _, run in groupby(periods, lambda period: period.silent_epoch)]
        for before, silence, after in zip(runs, runs[1:], runs[2:], strict=False):
            began_us, old = silence[0].since_us, silence[0].silent_epoch
            leader = self._observer.leaders.get(old)
            is_clean = before[-1].epoch == old > 0 and self._working(began_us - self._tick_us, end_us)
            if (
                is_clean
                and old < min(epoch, after[0].latest_epoch)
                and silence[-1].since_us - began_us >= self._tick_us
            ):
                back_us = next((each.since_us for each in after if leader not in each.silent), end_us)
                has_timeout = end_us - back_us >= (session.timeout_us - self._tick_us) * (1 - self._drift)
                text = f"has expired at {end_us} us; its leader fell silent at {began_us} us"
                self._check("S2", has_timeout, session, text)

    def _check_not_late(self, session: ClientSession, end_us: int) -> None:
        """Look for a timeout and a tick after the client's last word, in which a quorum worked and left it alive.

        That time begins no earlier than syncLimit after the last election.
        """
        said_us = last_word_us(session, has_small_sockets=self._has_small_sockets)
        allowed_us = int((max(session.timeouts_us) + self._tick_us) * (1 + self._drift)) + self._commit_us
        starts_us = sorted(each + extra_us for each in self._starts_us for extra_us in (0, self._sync_us))
        for since_us in (said_us, *(each for each in starts_us if said_us < each < end_us)):
            due_us = since_us + allowed_us
            epochs = {period.epoch for period in self._during(since_us - self._sync_us, due_us)}
            is_excused = len(epochs) > 1 or any(period.has_late_news for period in self._during(since_us, due_us))
            if due_us < self._history.ended_us and epochs != {0} and not is_excused and self._working(since_us, due_us):
                text = f"is silent since {said_us} us, was due at {due_us} us, and lives until {end_us} us"
                self._check("S1", end_us <= due_us, session, text)
                return

    def _check_not_early(self, session: ClientSession, end_us: int) -> None:
        """Check that nothing reached a working server during the last timeout, unless the expiry was under way."""
        since_us = end_us - int(min(session.timeouts_us) * (1 - self._drift))
        calls = [(call.called_us, channel.server_id) for channel in session.connections for call in channel.calls]
        for sent_us, server_id in sorted((*session.attempts, *calls), reverse=True):
            until_us = sent_us + self._tick_us + self._commit_us
            if until_us >= end_us or not self._is_reachable(server_id, sent_us, until_us):
                continue
            is_led = all(period.epoch for period in self._during(sent_us, until_us))
            if is_led and server_id in self._working(sent_us - self._tick_us, until_us):
                text = f"has expired at {end_us} us; its client wrote to server {server_id} at {sent_us} us"
                self._check("S2", sent_us <= since_us, session, text)
                return

    def _check_connections_lost(self, session: ClientSession, end_us: int) -> None:
        """Check that the client had no connection left, and that a running server has sent it away in time."""
        timeout_us = min(session.timeouts_us)
        error_us = _CLIENT_TRIP_US + int(2 * self._drift * (timeout_us + self._tick_us))
        for channel in session.connections:
            server_id, heard_us = channel.server_id, channel.heard_us
            if self._was_blocked(server_id, heard_us, heard_us):
                continue  # No server can help a reply that the network delivers late.
            lost_us = self._end_us(channel)
            text = f"has expired at {end_us} us; {channel!r} had a reply at {heard_us} us, and lasted to {lost_us} us"
            replies_us = [channel.opened_us, *(call.returned_us for call in channel.calls)]
            self._check("S3", max(replies_us) <= end_us + error_us, session, text)
            is_running = self._is_reachable(server_id, lost_us - timeout_us, lost_us)
            if session.habits.pings_in_time and (is_running or session.habits.gives_up == "reply"):
                self._check("S3", lost_us <= end_us + error_us, session, text)
            if session.habits.pings_in_time and is_running:
                self._check("S2", lost_us + timeout_us // 3 <= end_us + error_us + self._tick_us // 4, session, text)

    def _end_us(self, channel: RecordedConnection) -> int:
        return channel.closed_us if channel.closed_us >= 0 else self._history.ended_us

    def _was_patient(self, at_us: int) -> bool:
        """Return whether the leader is silent, and not for the first time. It then gets syncLimit."""
        silences = [epoch for epoch, _ in groupby(each.silent_epoch for each in self._during(0, at_us)) if epoch]
        return len(silences) > 1 and any(each.silent_epoch for each in self._during(at_us - self._tick_us, at_us))

    def _has_waited(self, channel: RecordedConnection, for_us: int) -> bool:
        """Return whether a lost connection had waited so long for a reply, or for the sync that follows a move."""
        sent_us = [call.called_us for call in channel.calls if call.returned_us < 0 and call.opcode != Opcode.PING]
        if any(each.silent_epoch for each in self._during(channel.opened_us, channel.opened_us + self._commit_us)):
            sent_us.append(channel.opened_us)
        return bool(sent_us) and channel.closed_us - min(sent_us) >= for_us - self._tick_us // 2

    def _was_blocked(self, server_id: int, since_us: int, until_us: int) -> bool:
        return any(server_id in period.blocked for period in self._during(since_us - _RETRANSMISSION_US, until_us))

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
