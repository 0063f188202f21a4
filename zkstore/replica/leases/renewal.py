"""Renews the leases of a server's own clients, and disconnects the clients whose sessions it cannot keep alive.

A reply tells a client that its session, and so its locks, are alive. A server that is cut off cannot know that. So each
server sends the voters a *report* (a Touch) of its active sessions, and each voter grants them their timeout
(`expiry`). Once a quorum has confirmed a report, the server holds a *lease* on its sessions, and may reply.

A client leaves its server after two thirds of its timeout without a reply, and needs the last third to reconnect. That
gives the times below. Each counts from when the last confirmed report was sent, and is extended by the *grace*, which
is the half tick that voters add to a grant:

    up to 1/3 of the timeout   the server replies at once (`ClientConnection.lease_ms`)
    after that                 new requests and pings wait for the next confirmation
    at 2/3                     a server that still has no confirmation closes the connection
    at 3/3                     the session may expire

Invariants:

- A lease counts from when its report was first sent, and a grant from when the report arrived. So a delay in the
  network can only shorten the lease or lengthen the grant.
- A lease whose grants may have run out is not renewed, because the leader may have decided on the expiry meanwhile.
- A session is resumed only after a quorum has confirmed a report, and has shown that no newer leader exists.

For example, the timeout is 12 s and the grace is 1 s. A report is sent at 0 s and confirmed, and then the server is cut
off. It replies until 5 s, and closes the connection at 9 s. The grants last until 13 s. Even a client that misses the
close gives up by then: 8 s after the last reply.

A ticket is a message's serial number, which its reply repeats. Messages travel by gossip, directly between any two
servers, or on links, which connect the leader with its learners.
"""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count, islice
from typing import Final, NamedTuple, final

from zkstore.consensus.state import PeerState
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.jute import Reader
from zkstore.protocol.messages import LEADING, LOOKING, TOUCH, TOUCHED, ExpiryCheck, LeaseMessage, Touch, Touched
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leases.expiry import Expiry
from zkstore.replica.leases.host import SESSIONS_PER_MESSAGE, LeaseHost, Voters, first_ticket
from zkstore.replica.proposal import Proposal
from zkstore.replica.waiting import NEVER_MS, ConnectionState, Hold

_REPORTS_PER_TICK: Final = 8
_TICKETS_MAX: Final = 64  # A report remembers this many of its earlier tickets, and ignores replies to older ones.
_IN_FLIGHT_MAX: Final = 4  # Further sessions wait for the next report, so that an outage builds no backlog.


class _Newcomer(NamedTuple):
    """A connection that waits to resume a session. `session_id` is 0 unless its password is known to be right."""

    connection: ClientConnection
    session_id: int
    timeout_ms: int
    proceed: Callable[[], None]


@dataclass(slots=True)
class _Report:
    """A Touch in flight.

    Attributes:
        sent_ms, repeated_ms: when the report was first sent, and when it was last sent.
        timeouts_ms: the connections whose leases the report renews, with their timeouts.
        newcomers: the connections that wait for this report to resume their sessions.
        pass_back: a callback that replies to the learner. It is set if the leader sends the report on a learner's
            behalf. The leader does not repeat such a report, because the learner does.
        epochs: the promised epoch of each voter that has replied.
        tickets: one ticket for each time that the report was sent.
        prompt: the voters that have answered the last ticket within `Expiry.round_ms`.
    """

    message: Touch
    sent_ms: int
    repeated_ms: int
    timeouts_ms: dict[ClientConnection, int] = field(default_factory=dict)
    newcomers: list[_Newcomer] = field(default_factory=list)
    pass_back: Callable[[], None] | None = None
    epochs: dict[int, int] = field(default_factory=dict)
    tickets: list[int] = field(default_factory=list)
    prompt: set[int] = field(default_factory=set)


@compiled
@final
class Leases:
    """The leases of one server's connections.

    Attributes:
        expiry: the grants that this server gives as a voter.
        round_trip_ms: how long the last confirmed report has taken. Timeouts allow for it, so that a distant server
            does not consider itself cut off.
        rounding_ms: the leader rounds sessions' deadlines up to a multiple of this. It is small, because the voters'
            grace and the check take most of the tick within which a session must expire.
    """

    __slots__ = (
        "_confirmed", "_connecting", "_due_ms", "_newcomers", "_owed_pings", "_passed_on", "_replica", "_report_ms",
        "_reports", "_tickets", "_touched", "_unconfirmed_since_ms", "expiry", "round_trip_ms", "rounding_ms",
    )  # fmt: skip

    def __init__(self, replica: LeaseHost, expiry: Expiry) -> None:
        self.expiry = expiry
        self._replica = replica
        self._touched: dict[int, None] = replica.touched
        self._due_ms: i64 = replica.now_ms
        # This is a time from `running_ms`, so that a pause of this process does not count.
        self._unconfirmed_since_ms = 0
        self._report_ms = replica.settings.tick_ms // _REPORTS_PER_TICK
        self.round_trip_ms = 0
        self.rounding_ms = max(1, self._report_ms // 2)
        self._tickets = count(first_ticket(replica))
        # These three hold reports by their first tickets.
        self._reports: dict[int, _Report] = {}  # No quorum has confirmed them yet.
        self._confirmed: dict[int, _Report] = {}  # Their newcomers still wait for the leader, however late it is.
        self._passed_on: dict[int, _Report] = {}  # This leader has sent them for learners.
        self._newcomers: list[_Newcomer] = []
        self._connecting: dict[int, tuple[ClientConnection, int]] = {}  # By session, with the timeout.
        self._owed_pings: dict[ClientConnection, int] = {}

    def start(self) -> None:
        """Give all connections a lease. Call this once all members keep their connections through elections."""
        for connection in self._replica.by_session.values():
            self.begin(connection, connection.timeout_ms, self._replica.now_ms)

    def stop(self) -> None:
        """Let all connections go on without a lease, including those that wait for their session."""
        newcomers = self.take_newcomers()
        self._reports.clear()
        self._connecting.clear()
        self._admit(newcomers, self._replica.now_ms)
        for connection in list(self._replica.connections):
            connection.lease_ms = NEVER_MS
            self.release(connection)

    # --- connections ------------------------------------------------------------------------------

    @compiled
    def begin(self, connection: ClientConnection, timeout_ms: int, since_ms: int) -> None:
        """Give a connection a lease, because a quorum knows that its client was active at `since_ms`."""
        lease_ms = since_ms + self.expiry.grace_ms + timeout_ms // 3
        # A later report may have been confirmed first. NEVER_MS means that the connection has no lease yet.
        has_longer_lease: bool = lease_ms < connection.lease_ms < NEVER_MS
        if not connection.is_local and not has_longer_lease:
            connection.lease_ms = lease_ms

    @compiled
    def renew_while_connecting(self, connection: ClientConnection, session_id: int, timeout_ms: int) -> None:
        """Keep a session alive while its handshake waits for the leader, because its client cannot ping yet."""
        # No quorum backs this lease yet. That is safe, because the handshake gets its reply only after a quorum has
        # heard from this server about the session.
        self.begin(connection, timeout_ms, self._replica.now_ms)
        self._connecting[session_id] = connection, timeout_ms

    def hold(self, connection: ClientConnection, *, is_ping: bool = False) -> None:
        """Ask for a renewal, and let the connection's new requests, or the reply to a ping, wait for `release`."""
        self._touched[connection.session_id] = None
        self._due_ms = self._replica.now_ms
        if is_ping:
            self._owed_pings[connection] = self._owed_pings.get(connection, 0) + 1
        elif connection.flow.hold is None:
            self._replica.gate.hold(connection, Hold.QUORUM)

    @compiled
    def keep_request(self, proposal: Proposal, connection: ClientConnection, body: Reader) -> None:
        """Keep what `failover` needs to propose a write again."""
        proposal.request = body.rest()
        proposal.identities = connection.identities

    @compiled
    def drop(self, connection: ClientConnection) -> None:
        """Forget a connection that has ended."""
        self._owed_pings.pop(connection, None)

    def before_resuming(
        self, connection: ClientConnection, session_id: int, timeout_ms: int, proceed: Callable[[], None]
    ) -> None:
        """Call `proceed` once a quorum has confirmed the next report, and has shown that no later leader exists.

        Otherwise a server that is cut off would tell a client that its session lives, while the others expire it.

        A learner sends that report through the leader, which also tests the link. On a stuck link, the request to
        resume could arrive after the client has given up, and take the session away from the client's next server.
        """
        connection.state = ConnectionState.CONNECTING
        if session_id:
            self.renew_while_connecting(connection, session_id, timeout_ms)
        self._newcomers.append(_Newcomer(connection, session_id, timeout_ms, proceed))

    def take_newcomers(self) -> list[_Newcomer]:
        """Remove and return the connections that wait to resume a session."""
        taken = [each for report in self._unanswered() for each in report.newcomers] + self._newcomers
        self._newcomers = []
        self._confirmed = {}
        for report in self._reports.values():
            report.newcomers = []
        return taken

    def _unanswered(self) -> list[_Report]:
        return [*self._confirmed.values(), *self._reports.values()]

    def _admit(self, newcomers: list[_Newcomer], since_ms: int) -> None:
        for connection, _, timeout_ms, proceed in newcomers:
            if connection.state is ConnectionState.CONNECTING:
                self.begin(connection, timeout_ms, since_ms)
                proceed()

    @compiled
    def renew(self, timeouts_ms: dict[ClientConnection, int], since_ms: int) -> None:
        """Renew these connections' leases, because a quorum has confirmed the report that was sent at `since_ms`."""
        now_ms = self._replica.now_ms
        connection: ClientConnection
        for connection, timeout_ms in timeouts_ms.items():
            before_ms = connection.lease_ms
            # If the old grants have run out, a quorum may have agreed to the expiry before this report arrived.
            if end_if_outdated(connection, timeout_ms, now_ms):
                continue
            self.begin(connection, timeout_ms, since_ms)
            if now_ms > before_ms:
                self.release(connection)

    def release(self, connection: ClientConnection) -> None:
        """Let a connection's held requests and pings go on, or else ask for the lease that they need."""
        replica = self._replica
        if replica.now_ms > connection.lease_ms:
            if connection.flow.hold is Hold.QUORUM or connection in self._owed_pings:
                self._touched[connection.session_id] = None
            return
        for _ in range(self._owed_pings.pop(connection, 0)):
            connection.reply_to_ping(replica.tree.zxid)
        if connection.flow.hold is Hold.QUORUM:
            replica.gate.release(connection)

    def send_away(self, thirds: int) -> None:
        """Close the connections whose leases ended at least `thirds` thirds of their session timeout ago."""
        replica = self._replica
        now_ms = replica.now_ms
        late = [each for each in replica.by_session.values() if now_ms - each.lease_ms >= thirds * each.timeout_ms // 3]
        replica.close_all(late, "no quorum has renewed their sessions")

    # --- reports ----------------------------------------------------------------------------------

    @compiled
    def tell_voters(self, session_id: int) -> None:
        """Name a session in the next report."""
        self._touched[session_id] = None

    def take_for_pong(self) -> tuple[int, ...]:
        """Return no sessions, because the reports name them."""
        return ()

    def timeout_ms(self, session_id: int) -> int:
        """Return the timeout that a session's client has negotiated last."""
        return self.expiry.last_active(session_id).timeout_ms

    def expiry_wait_ms(self, session_id: int) -> int:
        """See `Expiry.wait_ms`."""
        return self.expiry.wait_ms(session_id)

    @property
    def next_due_ms(self) -> int:
        """When the next report is due. A report in flight is repeated at the next tick, whenever that comes."""
        has_work = self._touched or self._newcomers or self._confirmed or self.unconfirmed_ms > self.expiry.round_ms
        return self._due_ms if has_work else NEVER_MS

    @property
    def unconfirmed_ms(self) -> int:
        """How long reports have been in flight without any confirmation."""
        return self._replica.running_ms() - self._unconfirmed_since_ms if self._reports else 0

    @compiled
    def send(self, voters: Voters, now_ms: i64) -> None:
        """Send the report and the expiry check, if they are due. This is called in every turn, so it must be cheap."""
        # Newcomers are reported at once, unless several reports already wait for the leader. More reports would only
        # add to the leader's load.
        is_urgent = self._newcomers and len(self._confirmed) < _IN_FLIGHT_MAX
        is_due = is_urgent or (now_ms >= self._due_ms and (self._touched or self._newcomers))
        # To allow for distant voters, the limit grows by the number of reports that fall due within one round trip.
        if is_due and len(self._reports) < _IN_FLIGHT_MAX + self.round_trip_ms // max(1, self._report_ms):
            self._report(voters)
        if self.expiry.overdue:
            self.expiry.check_overdue(voters)

    def _report(self, voters: Voters) -> None:
        """Send the next report, which names the newcomers and the sessions that have been active."""
        replica = self._replica
        now_ms = replica.now_ms
        newcomers = self._newcomers[:SESSIONS_PER_MESSAGE]
        self._newcomers = self._newcomers[SESSIONS_PER_MESSAGE:]
        by_timeout, timeouts_ms = self._take_active(newcomers)
        if not (self._touched or self._newcomers):
            self._due_ms = now_ms + self._report_ms
        if not (by_timeout or newcomers):
            return

        sessions = tuple((timeout_ms, tuple(ids)) for timeout_ms, ids in by_timeout.items())
        resumed = tuple(each.session_id for each in newcomers)
        message = Touch(TOUCH, next(self._tickets), age_ms=0, sessions=sessions, resumed=resumed)
        if not self._reports:
            self._unconfirmed_since_ms = replica.running_ms()
        self._reports[message.ticket] = report = _Report(message, now_ms, now_ms, timeouts_ms, newcomers)
        report.tickets.append(message.ticket)

        if newcomers and voters.state.role != LEADING:
            voters.send_on_links(message)
        self._broadcast(voters, message)

    def _take_active(self, newcomers: list[_Newcomer]) -> tuple[dict[int, list[int]], dict[ClientConnection, int]]:
        """Take the sessions for one report.

        Return their ids by timeout, and the timeout of each connection whose lease the report will renew.
        """
        replica = self._replica
        by_timeout: defaultdict[int, list[int]] = defaultdict(list)
        for newcomer in newcomers:
            if newcomer.session_id:
                self._touched.pop(newcomer.session_id, None)
                by_timeout[newcomer.timeout_ms].append(newcomer.session_id)

        timeouts_ms = {}
        for session_id in list(islice(self._touched, SESSIONS_PER_MESSAGE)):
            del self._touched[session_id]
            connection = replica.by_session.get(session_id)
            if connection is None:
                connection, timeout_ms = self._connecting.get(session_id, (None, 0))
            else:
                timeout_ms = connection.timeout_ms

            if connection is not None and not connection.is_local:
                timeouts_ms[connection] = timeout_ms
                by_timeout[timeout_ms].append(session_id)
            elif session_id in replica.tree.sessions:
                by_timeout[self.timeout_ms(session_id)].append(session_id)
        return by_timeout, timeouts_ms

    def _broadcast(self, voters: Voters, message: Touch) -> None:
        """Send a report to the other voters, and answer it here too."""
        voters.send_to_voters(message)
        self.on_touched(voters, self._replica.settings.server_id, self.answer(voters, message))

    def repeat(self, voters: Voters) -> None:
        """Send unconfirmed reports again, also on the links, which may work where gossip does not."""
        now_ms = self._replica.now_ms
        self._confirmed = {ticket: each for ticket, each in self._confirmed.items() if _still_waiting(each.newcomers)}
        for report in self._unanswered():
            if now_ms - report.repeated_ms >= self.expiry.round_ms:
                # Without its age, each repeat would restart the timeouts of clients that may have died since.
                message = report.message._replace(ticket=next(self._tickets), age_ms=now_ms - report.sent_ms)
                report.repeated_ms = now_ms
                report.prompt = set()
                report.tickets = [*report.tickets[-_TICKETS_MAX:], message.ticket]
                voters.send_on_links(message)
                self._broadcast(voters, message)

        since_ms = now_ms - voters.state.settings.sync_ms
        self._passed_on = {ticket: each for ticket, each in self._passed_on.items() if each.sent_ms >= since_ms}
        self._newcomers = _still_waiting(self._newcomers)

        for session_id, (connection, _) in list(self._connecting.items()):
            if connection.state is not ConnectionState.CONNECTING:
                del self._connecting[session_id]
            elif now_ms > connection.lease_ms:
                self._touched[session_id] = None
        if self.unconfirmed_ms >= voters.state.settings.suspicion_ms:  # That is usually one tick.
            self.forget_departed()

    def forget_departed(self) -> None:
        """Leave clients that have disconnected out of the next report.

        That report is late, so the voters would take their old activity for new, and prolong dead sessions.
        """
        for session_id in self._touched.keys() - self._replica.by_session.keys():
            del self._touched[session_id]

    def pass_on(self, voters: Voters, learner: int, touch: Touch, reply: Callable[[Touched], None]) -> None:
        """As the leader, get a learner's report confirmed, if the learner cannot reach a quorum or has newcomers.

        The learner's own grant is counted at once, which saves a round trip. That is safe, because the link delivers
        the report to the learner before the leader's reply.
        """
        message = touch._replace(ticket=next(self._tickets))
        now_ms = self._replica.now_ms
        touched = Touched(TOUCHED, touch.ticket, voters.state.epoch)
        report = self._passed_on[message.ticket] = _Report(message, now_ms, now_ms, pass_back=lambda: reply(touched))
        report.epochs[learner] = voters.state.epoch
        voters.send_on_links(message)
        self._broadcast(voters, message)

    def on_gossip(self, voters: Voters, server_id: int, message: LeaseMessage) -> LeaseMessage | None:
        """Handle a message from another server, and return the reply, if it needs one."""
        if isinstance(message, Touch):
            return self.answer(voters, message)
        if isinstance(message, ExpiryCheck):
            return self.expiry.answer(message)
        if isinstance(message, Touched):
            self.on_touched(voters, server_id, message)
        else:
            self.expiry.on_reply(voters, server_id, message)
        return None

    def answer(self, voters: Voters, touch: Touch) -> Touched:
        """Grant the sessions of a report their timeout."""
        tracker = self._replica.tracker
        now_ms = self._replica.now_ms
        if not touch.age_ms:  # A repeated report must not withdraw the grants that were given since it was first sent.
            self.expiry.withdraw(touch.resumed)
        for timeout_ms, session_ids in touch.sessions:
            self.expiry.grant(session_ids, timeout_ms, touch.age_ms)
            # Servers switch to leases one by one. A leader that has not yet done so ignores grants, and expires
            # sessions by the deadlines in `tracker`, which is empty on other servers. A leader with leases
            # (`keeps_connections`) skips a repeated report here, because `tracker` would take its old activity for new.
            if tracker and not (touch.age_ms and voters.state.keeps_connections):
                for session_id in session_ids:
                    tracker.touch(session_id, now_ms, timeout_ms)
        return Touched(TOUCHED, touch.ticket, voters.state.promised_epoch, voters.state.newest_config_version)

    def on_touched(self, voters: Voters, server_id: int, touched: Touched, *, is_of_quorum: bool = False) -> None:
        """Count a voter's reply to a report. With `is_of_quorum`, the leader replies on behalf of a quorum.

        A reply does not count if the voter knows a newer membership than this server does. Once a membership change is
        committed, every quorum of the old voters includes such a voter. So a server that has missed the change cannot
        renew a lease that the new voters would not honour.
        """
        state = voters.state
        report = self._report_with(touched.ticket)
        if report is None or (touched.config_version or 0) > state.newest_config_version:
            return

        report.epochs[server_id] = touched.promised_epoch
        is_last_ticket = touched.ticket in report.tickets[-1:]  # A report that the leader passes on has no `tickets`.
        if is_last_ticket and self._replica.now_ms - report.repeated_ms < self.expiry.round_ms:
            report.prompt.add(server_id)

        # If a quorum has promised no newer epoch, no newer leader existed when the report was sent.
        is_current = state.has_quorum({each for each, epoch in report.epochs.items() if epoch <= state.epoch})
        if report.pass_back is not None:
            if is_current:
                del self._passed_on[touched.ticket]
                report.pass_back()
        elif is_of_quorum or _is_confirmed(state, report, is_current=is_current):
            earlier_confirmation = self._confirmed.pop(report.message.ticket, None)
            if earlier_confirmation is None:
                del self._reports[report.message.ticket]
                self._unconfirmed_since_ms = self._replica.running_ms()
                self.round_trip_ms = min(self._replica.now_ms - report.sent_ms, state.settings.sync_ms // 2)
                self.renew(report.timeouts_ms, report.sent_ms)
            if is_of_quorum or (is_current and state.role == LEADING):
                self._admit(report.newcomers, report.sent_ms)
            elif report.newcomers:
                self._confirmed[report.message.ticket] = report

    def _report_with(self, ticket: int) -> _Report | None:
        """Return the report that was sent with this ticket, if it still waits for replies."""
        for report in self._unanswered():
            if ticket in report.tickets:
                return report
        return self._passed_on.get(ticket)


@compiled
def end_if_outdated(connection: ClientConnection, timeout_ms: int, now_ms: int) -> bool:
    """End a connection, and return True, if the grants behind its lease may have run out."""
    is_outdated = now_ms - connection.lease_ms >= 2 * timeout_ms // 3
    if is_outdated:
        connection.end("its session may have expired")
    return is_outdated


def _still_waiting(newcomers: list[_Newcomer]) -> list[_Newcomer]:
    return [each for each in newcomers if each.connection.state is ConnectionState.CONNECTING]


def _is_confirmed(state: PeerState, report: _Report, *, is_current: bool) -> bool:
    """Return whether a quorum has given grants for a report, and a voter's restart cannot have erased them.

    Suppose that voter A replies, restarts, and recovers its grants from voter B before the report reaches B. Then B
    replies too, but A's grant is gone. So replies from two or more other voters count only in two cases:

    - They came within `Expiry.round_ms`, which is how long a restarted voter waits before it recovers.
    - The current leader is among the voters that replied. It expires no session while its own grant lasts, and a new
      leader restarts all timeouts.
    """
    if len(report.epochs.keys() - {state.settings.server_id}) < 2:
        return state.has_quorum(set(report.epochs))
    has_leader = is_current and state.role != LOOKING and state.leader_id in report.epochs
    return has_leader or state.has_quorum(report.prompt)


use_compiled(__name__)
