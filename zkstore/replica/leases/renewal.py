"""Renews the leases of a server's own clients, and sends those away whose sessions it can no longer keep alive.

A client gives its server up after two thirds of its timeout without a reply, and needs the last third to move. So,
counted from the last report that a quorum has confirmed, plus the voters' grace:

    up to 1/3 of the timeout   the server replies at once (`ClientConnection.lease_ms`)
    after that                 new requests and pings wait for the next confirmation
    at 2/3                     a server that gets none closes the connection
    at 3/3                     the session may expire
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count, islice
from typing import Final, NamedTuple, final

from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.messages import LEADING, TOUCH, TOUCHED, Touch, Touched
from zkstore.protocol.opcodes import XID_PING
from zkstore.replica.connection import NO_LEASE_MS, ClientConnection
from zkstore.replica.leases.expiry import Expiry
from zkstore.replica.leases.host import SESSIONS_PER_MESSAGE, LeaseHost, Voters, first_ticket
from zkstore.replica.waiting import ConnectionState, Hold

_REPORTS_PER_TICK: Final = 8
_REPEATS_PER_TICK: Final = 4
_IN_FLIGHT_MAX: Final = 4  # Further sessions wait for the next report, so that an outage builds no backlog.


class _Newcomer(NamedTuple):
    """A connection that waits to resume a session. `session_id` is 0 unless its password is known to be right."""

    connection: ClientConnection
    session_id: int
    timeout_ms: int
    proceed: Callable[[], None]


@dataclass(slots=True)
class _Report:
    """A Touch in flight, and the promised epoch of each voter that has replied.

    `pass_back` is set if a leader sends it for a learner, which repeats it itself.
    """

    message: Touch
    sent_ms: int
    repeated_ms: int
    connections: list[ClientConnection] = field(default_factory=list)
    newcomers: list[_Newcomer] = field(default_factory=list)
    pass_back: Callable[[], None] | None = None
    epochs: dict[int, int] = field(default_factory=dict)


@compiled
@final
class Leases:
    """The leases of one server's connections.

    Attributes:
        is_enabled: whether this server has other members, and its own settings keep connections through elections.
        is_active: whether those members do so too. Otherwise there are no leases, and sessions work as in ZooKeeper.
        touched: the sessions that have been active since the last report.
        expiry: this server's side as a voter.
    """

    __slots__ = (
        "_confirmed_ms", "_due_ms", "_newcomers", "_owed_pings", "_passed_on", "_repeat_ms", "_replica", "_reports",
        "_tickets", "expiry", "is_active", "is_enabled", "touched",
    )  # fmt: skip

    def __init__(self, replica: LeaseHost) -> None:
        self.is_enabled: bool = False
        self.is_active: bool = False
        self.touched: dict[int, None] = {}
        self.expiry = Expiry(replica)
        self._replica = replica
        self._due_ms: i64 = replica.now_ms
        self._confirmed_ms = replica.now_ms
        self._repeat_ms = replica.settings.tick_ms // _REPEATS_PER_TICK
        self._tickets = count(first_ticket(replica))
        self._reports: dict[int, _Report] = {}
        self._passed_on: dict[int, _Report] = {}
        self._newcomers: list[_Newcomer] = []
        self._owed_pings: dict[ClientConnection, int] = {}

    def set_active(self, is_active: bool) -> None:
        """Begin or end to use leases, because the members or their releases have changed."""
        self.is_active = is_active
        self.expiry.presume_all_active()
        newcomers = self.take_newcomers()
        self._reports.clear()
        for connection in list(self._replica.by_session.values()):
            connection.lease_ms = NO_LEASE_MS
            self.begin(connection, connection.timeout_ms, self._replica.now_ms)
            self.release(connection)
        self._admit(newcomers, self._replica.now_ms)

    # --- connections ------------------------------------------------------------------------------

    @compiled
    def begin(self, connection: ClientConnection, timeout_ms: int, since_ms: int) -> None:
        """Give a connection a lease, because a quorum knows that its client was active at that time."""
        if self.is_active and not connection.is_local:
            connection.lease_ms = since_ms + self.expiry.grace_ms + timeout_ms // 3

    def hold(self, connection: ClientConnection) -> None:
        """Let the new requests of a connection whose lease has ended wait for its renewal."""
        self.touched[connection.session_id], self._due_ms = None, self._replica.now_ms
        if connection.hold is None:
            self._replica.gate.hold(connection, Hold.QUORUM)

    def hold_ping(self, connection: ClientConnection) -> None:
        """Reply to a ping only once the connection's lease is renewed."""
        self.touched[connection.session_id], self._due_ms = None, self._replica.now_ms
        self._owed_pings[connection] = self._owed_pings.get(connection, 0) + 1

    @compiled
    def drop(self, connection: ClientConnection) -> None:
        """Forget a connection that has ended."""
        self._owed_pings.pop(connection, None)

    def before_resuming(
        self, connection: ClientConnection, session_id: int, timeout_ms: int, proceed: Callable[[], None]
    ) -> None:
        """Call `proceed` once a quorum has the next report, and has shown that no later leader exists.

        Otherwise a server that is cut off would tell a client that its session lives, while the others expire it. A
        learner sends that report through the leader. On a stuck link, a Revalidate would outlast the client's patience.
        """
        self._newcomers.append(_Newcomer(connection, session_id, timeout_ms, proceed))
        self._due_ms = self._replica.now_ms

    def take_newcomers(self) -> list[_Newcomer]:
        """Remove and return the connections that wait to resume a session."""
        taken = [each for report in self._reports.values() for each in report.newcomers] + self._newcomers
        self._newcomers = []
        for report in self._reports.values():
            report.newcomers = []
        return taken

    def _admit(self, newcomers: list[_Newcomer], since_ms: int) -> None:
        for connection, _, timeout_ms, proceed in newcomers:
            if connection.state is ConnectionState.CONNECTING:
                self.begin(connection, timeout_ms, since_ms)
                proceed()

    @compiled
    def renew(self, connections: list[ClientConnection], since_ms: int) -> None:
        """Renew the leases that a report of that time has asked for."""
        now_ms = self._replica.now_ms
        connection: ClientConnection
        for connection in connections:
            before_ms = connection.lease_ms
            if now_ms - before_ms >= 2 * connection.timeout_ms // 3:
                connection.end("its session may have expired")  # The leader may have checked before this report.
                continue
            self.begin(connection, connection.timeout_ms, since_ms)
            if connection.lease_ms < before_ms < NO_LEASE_MS:
                connection.lease_ms = before_ms  # A later report has overtaken this one.
            if now_ms > before_ms:
                self.release(connection)

    def release(self, connection: ClientConnection) -> None:
        """Let a connection's held requests and pings go on, or else ask for the lease that they need."""
        replica = self._replica
        if replica.now_ms > connection.lease_ms:
            if connection.hold is Hold.QUORUM or connection in self._owed_pings:
                self.touched[connection.session_id] = None
            return
        for _ in range(self._owed_pings.pop(connection, 0)):
            connection.reply(XID_PING, replica.tree.zxid, 0, b"")
        if connection.hold is Hold.QUORUM:
            replica.gate.release(connection)

    def send_away(self, thirds: int) -> None:
        """Close the connections whose leases have ended so many thirds of their timeouts ago."""
        replica, now_ms = self._replica, self._replica.now_ms
        late = [each for each in replica.by_session.values() if now_ms - each.lease_ms >= thirds * each.timeout_ms // 3]
        replica.close_all(late, "no quorum has renewed their sessions")

    # --- reports ----------------------------------------------------------------------------------

    @property
    def is_idle(self) -> bool:
        """Whether no report waits for its time. One that is in flight is repeated at the next tick."""
        return not (self.is_active and (self.touched or self._newcomers or self.unconfirmed_ms > self._repeat_ms))

    @property
    def unconfirmed_ms(self) -> int:
        """How long reports have been in flight without any confirmation."""
        oldest = next(iter(self._reports.values()), None)
        return 0 if oldest is None else self._replica.now_ms - max(oldest.sent_ms, self._confirmed_ms)

    def on_resumed(self, paused_ms: int) -> None:
        """Answer no client whose session may have expired in a pause of this process, and blame no voter for it."""
        self.send_away(thirds=2)
        self._forget_departed()
        self._confirmed_ms = self._replica.now_ms - max(0, self.unconfirmed_ms - paused_ms)

    @compiled
    def send(self, voters: Voters, now_ms: i64) -> None:
        """Send the report and the check that are due. Every turn passes here."""
        if now_ms >= self._due_ms and (self.touched or self._newcomers) and len(self._reports) < _IN_FLIGHT_MAX:
            self._report(voters)
        if self.expiry.overdue:
            self.expiry.check_overdue(voters)

    def _report(self, voters: Voters) -> None:
        replica, now_ms = self._replica, self._replica.now_ms
        by_timeout: defaultdict[int, list[int]] = defaultdict(list)
        connections = []
        newcomers, self._newcomers = self._newcomers[:SESSIONS_PER_MESSAGE], self._newcomers[SESSIONS_PER_MESSAGE:]
        for newcomer in newcomers:
            if newcomer.session_id:
                self.touched.pop(newcomer.session_id, None)
                by_timeout[newcomer.timeout_ms].append(newcomer.session_id)
        for session_id in list(islice(self.touched, SESSIONS_PER_MESSAGE)):
            del self.touched[session_id]
            connection = replica.by_session.get(session_id)
            if connection is not None and not connection.is_local:
                by_timeout[connection.timeout_ms].append(session_id)
                connections.append(connection)
            elif session_id in replica.tree.sessions:
                by_timeout[self.expiry.last_active(session_id)[1]].append(session_id)
        if not (self.touched or self._newcomers):
            self._due_ms = now_ms + replica.settings.tick_ms // _REPORTS_PER_TICK
        if by_timeout or newcomers:
            sessions = tuple((timeout_ms, tuple(ids)) for timeout_ms, ids in by_timeout.items())
            message = Touch(TOUCH, next(self._tickets), 0, sessions, tuple(each.session_id for each in newcomers))
            self._reports[message.ticket] = _Report(message, now_ms, now_ms, connections, newcomers)
            if newcomers and voters.peer.role != LEADING:
                voters.send_on_links(message)
            else:
                self._broadcast(voters, message)

    def _broadcast(self, voters: Voters, message: Touch) -> None:
        voters.send_to_voters(message)
        self.on_touched(voters, self._replica.settings.server_id, self.answer(voters, message))

    def repeat(self, voters: Voters) -> None:
        """Send unconfirmed reports again, also on the links, which may work where gossip does not."""
        now_ms = self._replica.now_ms
        for report in list(self._reports.values()):
            if now_ms - report.repeated_ms >= self._repeat_ms:
                report.repeated_ms, message = now_ms, report.message._replace(age_ms=now_ms - report.sent_ms)
                report.epochs.clear()  # A voter may have restarted since its reply.
                voters.send_on_links(message)
                self._broadcast(voters, message)
        since_ms = now_ms - voters.peer.settings.sync_ms
        self._passed_on = {ticket: each for ticket, each in self._passed_on.items() if each.sent_ms >= since_ms}
        self._newcomers = [each for each in self._newcomers if each.connection.state is ConnectionState.CONNECTING]
        if self.unconfirmed_ms >= voters.peer.settings.suspicion_ms:
            self._forget_departed()

    def _forget_departed(self) -> None:
        """Report no client that has left. After a delay, it would pass for being active."""
        self.touched = {each: None for each in self.touched if each in self._replica.by_session}

    def pass_on(self, voters: Voters, touch: Touch, reply: Callable[[Touched], None]) -> None:
        """As the leader, get a quorum for a learner that reaches none by itself."""
        message, now_ms = touch._replace(ticket=next(self._tickets)), self._replica.now_ms
        touched = Touched(TOUCHED, touch.ticket, voters.peer.epoch)
        self._passed_on[message.ticket] = _Report(message, now_ms, now_ms, pass_back=lambda: reply(touched))
        voters.send_on_links(message)
        self._broadcast(voters, message)

    def answer(self, voters: Voters, touch: Touch) -> Touched:
        """Promise the sessions of a report their timeout."""
        tracker, now_ms = self._replica.tracker, self._replica.now_ms
        self.expiry.withdraw(() if touch.age_ms else touch.resumed)
        for timeout_ms, session_ids in touch.sessions:
            self.expiry.promise(session_ids, timeout_ms, touch.age_ms)
            if tracker and not (touch.age_ms and self.is_active):
                for session_id in session_ids:
                    tracker.touch(session_id, now_ms, timeout_ms)
        return Touched(TOUCHED, touch.ticket, voters.peer.promised_epoch)

    def on_touched(self, voters: Voters, server_id: int, touched: Touched, *, is_of_quorum: bool = False) -> None:
        """Take a voter's reply, or with `is_of_quorum` that of a leader which has passed the report on."""
        report, peer = self._reports.get(touched.ticket) or self._passed_on.get(touched.ticket), voters.peer
        if report is None:
            return
        report.epochs[server_id] = touched.promised_epoch
        is_current = peer.has_quorum({each for each, epoch in report.epochs.items() if epoch <= peer.epoch})
        if report.pass_back is not None:
            if is_current:
                del self._passed_on[touched.ticket]
                report.pass_back()
        elif is_of_quorum or peer.has_quorum(set(report.epochs)):
            del self._reports[touched.ticket]
            self._confirmed_ms = self._replica.now_ms
            self.renew(report.connections, report.sent_ms)
            if is_of_quorum or (is_current and peer.role == LEADING):
                self._admit(report.newcomers, report.sent_ms)
            else:
                self._newcomers += report.newcomers


use_compiled(__name__)
