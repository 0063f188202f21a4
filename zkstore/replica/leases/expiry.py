"""The voters' side of leases: when each session was last active, and the check that precedes an expiry.

When a voter hears that a client is active, it gives the session a *grant*: for the session's timeout plus half a tick,
this voter will not agree to expire it. The client's server replies only while a quorum's grants last (`renewal`), and
the leader expires a session only if a quorum agrees. Any two quorums share a voter, so both cannot happen at once.

Invariants:

- A grant is never shortened, unless the client reconnects and so may have negotiated a shorter timeout.
- The leader expires a session only if a quorum of voters, including the leader, had no grant left for the session when
  the check was sent.
- Grants are only in memory. A server that may have missed some, after a restart for example, *presumes* that every
  client was active just then. Otherwise it could agree to an expiry that a forgotten grant would have prevented.

The presumption ends once a quorum of the other voters has reported its grants, so restarts of followers prolong no
session. A change of leader or voters does prolong them (`restart_timeouts`).

For example, a tick is 2 s, a session's timeout is 12 s, and server 1 leads servers 2 and 3:

    0 s     All three hear of the client, which is connected to server 3. Their grants last until 13 s.
    4 s     The client pings, and then dies. The report misses the leader, but servers 2 and 3 grant until 17 s.
    13 s    The leader's grant ends, so it sends an ExpiryCheck. Both replies say that 4 s are left. The session lives.
    17 s    The leader keeps asking. Just afterwards, server 2 replies that its grant has ended. The session expires.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

from zkstore.common.slicing import batches
from zkstore.protocol.messages import EXPIRY_CHECK, EXPIRY_REPLY, ExpiryCheck, ExpiryReply
from zkstore.replica.leases.host import SESSIONS_PER_MESSAGE, LeaseHost, Voters, first_ticket


class Activity(NamedTuple):
    """When a session was last active, and its timeout. Its grant ends after that timeout and `Expiry.grace_ms`."""

    active_ms: int
    timeout_ms: int


@dataclass(slots=True)
class _Check:
    """An ExpiryCheck in flight.

    Attributes:
        is_recovery: whether the check asks for grants that this server has missed, instead of preparing an expiry.
        ends_ms: for each voter that has replied, the latest time at which each session's grant can end there. The times
            are on this server's clock, and in the order of `session_ids`.
    """

    session_ids: tuple[int, ...]
    sent_ms: int
    is_recovery: bool
    ends_ms: dict[int, list[int]] = field(default_factory=dict)


class Expiry:
    """One server's grants.

    Attributes:
        grace_ms: the half tick that a grant adds to the timeout. A dead client's session must end within one tick after
            its timeout, which leaves the other half for the report and the check.
        round_ms: how long a server waits for replies before it repeats its report of active clients. A restarted server
            waits this long before it asks for the others' grants, so that a report which it answered before the restart
            has reached them.
        overdue: the sessions that the leader is about to check.
    """

    def __init__(self, replica: LeaseHost) -> None:
        self.grace_ms = replica.settings.tick_ms // 2
        self.round_ms = max(1, self.grace_ms // 2)
        self.overdue: list[int] = []
        self._replica = replica
        self._active: dict[int, Activity] = {}
        self._restarted_ms = -1 << 62  # No timeout starts before this time, which is at first in the far past.
        self._presumed_ms: int | None = replica.now_ms  # Every client is presumed active at this time, if it is set.
        # A session created after `_presumed_ms` is presumed active at the time stored here. Unlike a grant, this
        # presumption can be shortened by the other voters' replies.
        self._created_ms: dict[int, int] = {}
        self._unrecovered: list[int] | None = None  # The sessions still to ask about, or None before recovery begins.
        self._recover_at_ms = replica.now_ms + self.round_ms
        self._tickets = count(first_ticket(replica))
        self._checks: dict[int, _Check] = {}  # By ticket, the number that a check's replies repeat.
        self._agreed_ms: dict[int, int] = {}  # A time at which a quorum had no grant left for the session.

    # --- grants -----------------------------------------------------------------------------------

    def grant(self, session_ids: Iterable[int], timeout_ms: int, age_ms: int = 0) -> None:
        """Record that these sessions were active `age_ms` ago.

        An earlier grant stays if it lasts longer. Otherwise a repeated old report could shorten a grant that a newer
        lease relies on.
        """
        active = self._active
        activity = Activity(self._replica.now_ms - age_ms, timeout_ms)
        end_ms = activity.active_ms + timeout_ms
        for session_id in session_ids:
            before = active.get(session_id)
            if before is None or before.active_ms + before.timeout_ms <= end_ms:
                active[session_id] = activity

    def on_created(self, session_id: int, timeout_ms: int) -> None:
        """Grant a new session its timeout.

        A server that is catching up may apply the creation long after the client has died. So it only presumes that
        the client is active, which the other voters can correct.
        """
        if self._presumed_ms is not None and self._unrecovered is None:  # It has yet to ask the other voters.
            self._created_ms[session_id] = self._replica.now_ms
        else:
            self.grant((session_id,), timeout_ms)

    def withdraw(self, session_ids: Iterable[int]) -> None:
        """Drop the grants of sessions whose clients are reconnecting, so that a shorter new timeout takes effect."""
        for session_id in session_ids:
            self._active.pop(session_id, None)

    def last_active(self, session_id: int) -> Activity:
        """Return the latest time at which a session may have been active, and its current timeout.

        A reconnect may have changed the timeout that is stored in the tree.
        """
        replica = self._replica
        presumed_ms = self._presumed_ms
        granted = self._active.get(session_id)
        session = replica.tree.sessions.get(session_id)
        if session is None:
            # This server may not have applied the session's creation yet, so it must not agree to an expiry.
            active_ms = replica.now_ms
            timeout_ms = replica.settings.session_timeout_ms_min if granted is None else granted.timeout_ms
        elif presumed_ms is None:
            if granted is None:  # Nothing is known about this client, so its timeout starts now.
                granted = self._active[session_id] = Activity(replica.now_ms, session.timeout_ms)
            active_ms, timeout_ms = granted
        else:
            active_ms, timeout_ms = granted or (presumed_ms, session.timeout_ms)
            active_ms = max(active_ms, presumed_ms, self._created_ms.get(session_id, presumed_ms))
        return Activity(max(active_ms, self._restarted_ms), timeout_ms)

    def _end_ms(self, session_id: int) -> int:
        """Return when this server's grant for a session ends."""
        active_ms, timeout_ms = self.last_active(session_id)
        return active_ms + timeout_ms + self.grace_ms

    def presume_all_active(self) -> None:
        """Give every session a full timeout, because this server may have missed reports of active clients."""
        self._presumed_ms = self._replica.now_ms
        self._unrecovered = None
        self._created_ms = {}
        self._recover_at_ms = self._replica.now_ms + self.round_ms
        self._checks.clear()  # Replies to an earlier check could lack the grants that this server has just missed.

    def restart_timeouts(self, at_ms: int) -> None:
        """Give every session at least its full timeout from `at_ms` on."""
        self._restarted_ms = max(self._restarted_ms, at_ms)

    def answer(self, check: ExpiryCheck) -> ExpiryReply:
        """Reply with how long each session's grant still lasts. The reply has durations, because clocks differ."""
        now_ms = self._replica.now_ms
        return ExpiryReply(EXPIRY_REPLY, check.ticket, tuple(self._end_ms(each) - now_ms for each in check.session_ids))

    # --- the leader's check -----------------------------------------------------------------------

    def wait_ms(self, session_id: int) -> int:
        """Return how long the leader has to wait before it asks again, or 0 if it may expire this silent session."""
        end_ms = self._end_ms(session_id)
        now_ms = self._replica.now_ms
        agreed_ms = self._agreed_ms.pop(session_id, None)
        # The leader is part of the quorum that has agreed. So a grant that it has given since cancels the agreement.
        if agreed_ms is not None and end_ms <= agreed_ms:
            return 0

        if end_ms <= now_ms:
            self.overdue.append(session_id)
        # Look again within half a tick, because the end of a presumption can bring `end_ms` forward.
        return max(1, min(end_ms - now_ms, self.grace_ms))

    def check_overdue(self, voters: Voters) -> None:
        """Ask the voters about the sessions that have timed out here.

        If the check or its replies are lost, `wait_ms` lists the sessions again.
        """
        overdue, self.overdue = self.overdue, []
        for session_ids in batches(overdue, SESSIONS_PER_MESSAGE):
            check = self._ask(voters, session_ids, is_recovery=False)
            self._count(voters, check)  # This server may be a quorum by itself.

    def _ask(self, voters: Voters, session_ids: Iterable[int], *, is_recovery: bool) -> _Check:
        ticket = next(self._tickets)
        check = self._checks[ticket] = _Check(tuple(session_ids), self._replica.now_ms, is_recovery)
        voters.send_to_voters(ExpiryCheck(EXPIRY_CHECK, ticket, check.session_ids))
        return check

    def on_reply(self, voters: Voters, server_id: int, reply: ExpiryReply) -> None:
        """Take a voter's answer to a check."""
        check = self._checks.get(reply.ticket)
        if check is None or len(reply.left_ms) != len(check.session_ids):
            return

        # Counting from the reply's arrival can only overestimate a grant, however long the reply was delayed.
        now_ms = self._replica.now_ms
        check.ends_ms[server_id] = [now_ms + left_ms for left_ms in reply.left_ms]
        if not check.is_recovery:
            self._count(voters, check)
        elif check.ends_ms.keys() >= voters.state.voters - {self._replica.settings.server_id}:
            self._recover(voters, check)

    def _count(self, voters: Voters, check: _Check) -> None:
        """Note the sessions for which a quorum had no grant left when the check was sent.

        The voters reply at different times, but must agree about one moment. Otherwise a voter could give a new grant
        after its reply and before another voter's grant ends, so that the lease never lapses.
        """
        assert not check.is_recovery, "a recovery must not lead to an expiry"
        own_id = self._replica.settings.server_id
        for index, session_id in enumerate(check.session_ids):
            agreeing = {voter for voter, ends_ms in check.ends_ms.items() if ends_ms[index] <= check.sent_ms}
            if voters.state.has_quorum({own_id, *agreeing}):
                self._agreed_ms[session_id] = check.sent_ms

    # --- recovery and upkeep ----------------------------------------------------------------------

    def ask_for_grants(self, voters: Voters) -> None:
        """Ask the other voters for their grants, one batch of sessions at a time, to end this server's presumption.

        This server's tree must be up to date, because it supplies the list of sessions.
        """
        replica = self._replica
        latest = next((check for check in reversed(self._checks.values()) if check.is_recovery), None)
        if latest is not None:
            self._recover(voters, latest)  # Some voter is slow or gone, so settle for the replies of a quorum.

        if self._presumed_ms is None or replica.now_ms < self._recover_at_ms:
            return
        if replica.now_ms - self._presumed_ms > replica.settings.session_timeout_ms_max:
            return  # The presumption has run out by itself.

        if self._unrecovered is None:
            self._unrecovered = list(replica.tree.sessions)
        if self._unrecovered:
            self._recover_at_ms = replica.now_ms + replica.settings.tick_ms
            self._ask(voters, self._unrecovered[-SESSIONS_PER_MESSAGE:], is_recovery=True)
        else:
            self._presumed_ms = None

    def _recover(self, voters: Voters, check: _Check) -> None:
        """Adopt the grants of a quorum of the other voters, if a quorum has replied.

        That quorum shares a voter with any quorum that has renewed a lease. So its latest grant for a session covers
        any grant that this server has forgotten and that a lease relies on.
        """
        assert check.is_recovery, "only a recovery asks about the last batch of unrecovered sessions"
        replies = _earliest_quorum(voters, check)
        if replies is None:
            return

        now_ms = self._replica.now_ms
        self._recover_at_ms = now_ms
        for session_id, *ends_ms in zip(check.session_ids, *replies, strict=True):
            timeout_ms = self.last_active(session_id).timeout_ms
            # A voter that has restarted after this server reports a later presumption. This server can only have
            # forgotten activity from before its own restart, so its own presumption is the upper bound.
            end_ms = min(self._end_ms(session_id), max(ends_ms))
            active_ms = end_ms - self.grace_ms - timeout_ms
            self.grant((session_id,), timeout_ms, now_ms - active_ms)

        assert self._unrecovered is not None, "a new presumption abandons the checks"
        del self._unrecovered[-SESSIONS_PER_MESSAGE:]
        if not self._unrecovered:
            self._presumed_ms = None
        self._checks = {ticket: each for ticket, each in self._checks.items() if not each.is_recovery}

    def forget_ended(self, checks_before_ms: int) -> None:
        """Drop old checks. Drop the records of ended sessions too, once they far outnumber the live sessions."""
        sessions = self._replica.tree.sessions
        if self._checks:
            self._checks = {ticket: each for ticket, each in self._checks.items() if each.sent_ms >= checks_before_ms}
        if len(self._active) + len(self._created_ms) > 3 * len(sessions) + SESSIONS_PER_MESSAGE:
            self._active = {each: entry for each, entry in self._active.items() if each in sessions}
            self._created_ms = {each: at_ms for each, at_ms in self._created_ms.items() if each in sessions}
            self._agreed_ms = {each: at_ms for each, at_ms in self._agreed_ms.items() if each in sessions}


def _earliest_quorum(voters: Voters, check: _Check) -> list[list[int]] | None:
    """Return the replies of the quorum whose grants end earliest, or None if no quorum has replied.

    A voter that still presumes all clients active replies with late end times, which would prolong dead sessions. So
    such a voter is chosen last.
    """
    chosen: dict[int, list[int]] = {}
    for server_id in sorted(check.ends_ms, key=lambda each: sum(check.ends_ms[each])):
        chosen[server_id] = check.ends_ms[server_id]
        if voters.state.has_quorum(set(chosen)):
            return list(chosen.values())
    return None
