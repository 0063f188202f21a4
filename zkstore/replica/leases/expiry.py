"""The voters' side of leases: when each session was last active, and the check that precedes an expiry.

A voter grants a session its timeout and half a tick, from the moment at which it hears of its client. The grants
are only in memory. A server that may have missed some, after a restart for example, presumes that every client was
active just then. It drops that presumption once a quorum of the others has told it what they have granted, so that
restarts of followers prolong no session. Only a change of leader or voters does that (`restart_timeouts`).
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import count

from zkstore.common.slicing import batches
from zkstore.protocol.messages import EXPIRY_CHECK, EXPIRY_REPLY, ExpiryCheck, ExpiryReply
from zkstore.replica.leases.host import SESSIONS_PER_MESSAGE, LeaseHost, Voters, first_ticket


@dataclass(slots=True)
class _Check:
    """An ExpiryCheck in flight. `ends_ms` has each voter's reply, as the latest times at which its grants can end."""

    session_ids: tuple[int, ...]
    sent_ms: int
    is_recovery: bool
    ends_ms: dict[int, list[int]] = field(default_factory=dict)


class Expiry:
    """One server's grants.

    Attributes:
        grace_ms: what a grant adds to the timeout. The other half of the tick is for the report and the check.
        round_ms: how long a report waits for replies before it is repeated. A server that restarts waits it out.
        overdue: the sessions that the leader is about to check.
    """

    def __init__(self, replica: LeaseHost) -> None:
        self.grace_ms = replica.settings.tick_ms // 2
        self.round_ms = max(1, self.grace_ms // 2)
        self.overdue: list[int] = []
        self._replica = replica
        self._active: dict[int, tuple[int, int]] = {}  # For each session, when it was active, and its timeout.
        self._restarted_ms = -1 << 62
        self._presumed_ms: int | None = replica.now_ms
        self._created_ms: dict[int, int] = {}  # Later presumptions. Unlike a grant, one can be corrected.
        self._unrecovered: list[int] | None = None
        self._recover_at_ms = replica.now_ms + self.round_ms
        self._tickets = count(first_ticket(replica))
        self._checks: dict[int, _Check] = {}
        self._agreed_ms: dict[int, int] = {}  # A time at which a quorum had no grant left for the session.

    # --- grants -----------------------------------------------------------------------------------

    def grant(self, session_ids: Iterable[int], timeout_ms: int, age_ms: int = 0) -> None:
        """Record that these sessions were active `age_ms` ago. A grant that lasts longer stays."""
        active, entry = self._active, (self._replica.now_ms - age_ms, timeout_ms)
        end_ms = sum(entry)
        for session_id in session_ids:
            before = active.get(session_id, entry)
            if before[0] + before[1] <= end_ms:
                active[session_id] = entry

    def on_created(self, session_id: int, timeout_ms: int) -> None:
        """Grant a new session its timeout. To a server that is catching up, the creation may be old news."""
        if self._presumed_ms is not None and self._unrecovered is None:
            self._created_ms[session_id] = self._replica.now_ms
        else:
            self.grant((session_id,), timeout_ms)

    def withdraw(self, session_ids: Iterable[int]) -> None:
        """Drop the grants that were meant for these sessions' previous connections."""
        for session_id in session_ids:
            self._active.pop(session_id, None)

    def last_active(self, session_id: int) -> tuple[int, int]:
        """Return when a session was last active at the latest, and its timeout, which a reconnect may have changed."""
        replica, presumed_ms = self._replica, self._presumed_ms
        entry, session = self._active.get(session_id), replica.tree.sessions.get(session_id)
        if session is None:  # This server may lag behind its creation.
            entry = replica.now_ms, replica.settings.session_timeout_ms_min if entry is None else entry[1]
        elif presumed_ms is None:
            entry = entry or self._active.setdefault(session_id, (replica.now_ms, session.timeout_ms))
        else:
            active_ms, timeout_ms = entry or (presumed_ms, session.timeout_ms)
            entry = max(active_ms, presumed_ms, self._created_ms.get(session_id, presumed_ms)), timeout_ms
        return max(entry[0], self._restarted_ms), entry[1]

    def _end_ms(self, session_id: int) -> int:
        return sum(self.last_active(session_id)) + self.grace_ms

    def presume_all_active(self) -> None:
        """Give every session a full timeout, because this server may have missed its client."""
        self._presumed_ms, self._unrecovered, self._created_ms = self._replica.now_ms, None, {}
        self._recover_at_ms = self._replica.now_ms + self.round_ms
        self._checks.clear()

    def restart_timeouts(self, at_ms: int) -> None:
        """Count no session's timeout from before that time."""
        self._restarted_ms = max(self._restarted_ms, at_ms)

    def answer(self, check: ExpiryCheck) -> ExpiryReply:
        """Say how long each of these grants still lasts."""
        now_ms = self._replica.now_ms
        return ExpiryReply(EXPIRY_REPLY, check.ticket, tuple(self._end_ms(each) - now_ms for each in check.session_ids))

    # --- the leader's check -----------------------------------------------------------------------

    def wait_ms(self, session_id: int) -> int:
        """Return how long the leader has to wait before it asks again, or 0 if it may expire this silent session."""
        end_ms, now_ms = self._end_ms(session_id), self._replica.now_ms
        if end_ms <= self._agreed_ms.pop(session_id, end_ms - 1):
            return 0
        if end_ms <= now_ms:
            self.overdue.append(session_id)
        return max(1, min(end_ms - now_ms, self.grace_ms))  # A presumption may end sooner.

    def check_overdue(self, voters: Voters) -> None:
        """Ask the voters about the sessions that have timed out here. If that is lost, `wait_ms` lists them again."""
        overdue, self.overdue = self.overdue, []
        for session_ids in batches(overdue, SESSIONS_PER_MESSAGE):
            self._count(voters, self._ask(voters, session_ids, is_recovery=False))

    def _ask(self, voters: Voters, session_ids: Iterable[int], *, is_recovery: bool) -> _Check:
        ticket = next(self._tickets)
        check = self._checks[ticket] = _Check(tuple(session_ids), self._replica.now_ms, is_recovery)
        voters.send_to_voters(ExpiryCheck(EXPIRY_CHECK, ticket, check.session_ids))
        return check

    def on_reply(self, voters: Voters, server_id: int, reply: ExpiryReply) -> None:
        """Take a voter's answer to a check."""
        check, now_ms = self._checks.get(reply.ticket), self._replica.now_ms
        if check is None or len(reply.left_ms) != len(check.session_ids):
            return
        check.ends_ms[server_id] = [now_ms + left_ms for left_ms in reply.left_ms]
        if not check.is_recovery:
            self._count(voters, check)
        elif check.ends_ms.keys() >= voters.state.voters - {self._replica.settings.server_id}:
            self._recover(voters, check)

    def _count(self, voters: Voters, check: _Check) -> None:
        """Note the sessions for which a quorum had no grant left when the check was sent."""
        own_id = self._replica.settings.server_id
        for index, session_id in enumerate(check.session_ids):
            agreeing = {voter for voter, ends_ms in check.ends_ms.items() if ends_ms[index] <= check.sent_ms}
            if voters.state.has_quorum({own_id, *agreeing}):
                self._agreed_ms[session_id] = check.sent_ms

    # --- recovery and upkeep ----------------------------------------------------------------------

    def ask_for_grants(self, voters: Voters) -> None:
        """Ask the others for the next part of what this server only presumes. Its tree must be up to date."""
        replica = self._replica
        if latest := next((each for each in reversed(self._checks.values()) if each.is_recovery), None):
            self._recover(voters, latest)  # Some voter is slow or gone.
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
        """Take over the grants of a quorum, if one has replied. Those who presume too are the last choice."""
        told: dict[int, list[int]] = {}
        for server_id in sorted(check.ends_ms, key=lambda each: sum(check.ends_ms[each])):
            told[server_id] = check.ends_ms[server_id]
            if voters.state.has_quorum(set(told)):
                break
        else:
            return
        now_ms = self._recover_at_ms = self._replica.now_ms
        for session_id, *ends_ms in zip(check.session_ids, *told.values(), strict=True):
            # A voter that has restarted since only presumes too. This server has forgotten nothing that late.
            timeout_ms, end_ms = self.last_active(session_id)[1], min(self._end_ms(session_id), max(ends_ms))
            self.grant((session_id,), timeout_ms, now_ms - (end_ms - self.grace_ms - timeout_ms))
        assert self._unrecovered is not None, "a new presumption abandons the checks"
        del self._unrecovered[-SESSIONS_PER_MESSAGE:]
        if not self._unrecovered:
            self._presumed_ms = None
        self._checks = {ticket: each for ticket, each in self._checks.items() if not each.is_recovery}

    def forget_ended(self, checks_before_ms: int) -> None:
        """Drop old checks, and the sessions that have ended, once those are the larger part."""
        sessions = self._replica.tree.sessions
        if self._checks:
            self._checks = {ticket: each for ticket, each in self._checks.items() if each.sent_ms >= checks_before_ms}
        if len(self._active) + len(self._created_ms) > 3 * len(sessions) + SESSIONS_PER_MESSAGE:
            self._active = {each: entry for each, entry in self._active.items() if each in sessions}
            self._created_ms = {each: at_ms for each, at_ms in self._created_ms.items() if each in sessions}
            self._agreed_ms = {each: at_ms for each, at_ms in self._agreed_ms.items() if each in sessions}
