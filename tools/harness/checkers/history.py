"""The recorded history of a run: what clients sent and received, and what servers applied.

Clients record their requests, replies and watch events. The simulator records applied segments, digests, queue lengths
and faults. This module checks only what must be checked as it happens; `check` does the rest after the run. All times
are true time in microseconds, regardless of the servers' clocks.
"""

from collections import Counter, deque
from typing import Final, NamedTuple, Protocol

from tools.harness.habits import OURS
from zkstore import limits
from zkstore.model.acl import Identity
from zkstore.model.sessions import closing_session_id
from zkstore.model.tree import Tree
from zkstore.model.txns import CloseSessionTxn, CreateSessionTxn, Txn
from zkstore.protocol import segment as segments
from zkstore.protocol.history import HISTORY
from zkstore.protocol.opcodes import KEEPER_WRITES, Opcode
from zkstore.protocol.segment import Segment

WRITES: Final = frozenset(
    {
        Opcode.CREATE,
        Opcode.CREATE2,
        Opcode.CREATE_CONTAINER,
        Opcode.CREATE_TTL,
        Opcode.DELETE,
        Opcode.SET_DATA,
        Opcode.SET_ACL,
        Opcode.MULTI,
        Opcode.RECONFIG,
        Opcode.CLOSE_SESSION,
        *KEEPER_WRITES,
    }
)
_CONTACTS_KEPT: Final = 64
_VIOLATIONS_MAX: Final = 50


def name_of(opcode: int) -> str:
    """Return an opcode's name, including zkstore's own HISTORY opcode."""
    return "HISTORY" if opcode == HISTORY else Opcode(opcode).name


class RequestRecord(Protocol):
    """The body of a request, as in `protocol.records`."""

    def encode(self) -> bytes:
        """Return the bytes that follow the request header."""


class Call:
    """One client request and its reply.

    Attributes:
        xid: its number in its session. `sent_xid` is what the server sees; a client may repeat that on one connection.
        request: the body, or None if the opcode has none.
        floor: the highest zxid that any client had seen when the request was sent.
        returned_us: when the reply arrived, or -1 if none has.
        zxid, code, body: the fields of the reply.
    """

    __slots__ = (
        "body", "called_us", "code", "connection", "floor", "opcode", "request", "returned_us", "sent_xid", "xid",
        "zxid",
    )  # fmt: skip

    def __init__(
        self,
        channel: RecordedConnection,
        xid: int,
        opcode: int,
        request: RequestRecord | None,
        called_us: int,
        floor: int,
    ) -> None:
        self.connection = channel
        self.xid = self.sent_xid = xid
        self.opcode = opcode
        self.request = request
        self.called_us = called_us
        self.floor = floor
        self.returned_us = -1
        self.zxid = 0
        self.code = 0
        self.body = b""

    def __repr__(self) -> str:
        name = name_of(self.opcode)
        end = "no answer" if self.returned_us < 0 else f"zxid {self.zxid:#x}, code {self.code}, at {self.returned_us}"
        asked = repr(self.request)
        asked = asked if len(asked) < 300 else f"{asked[:300]}..."
        return f"{self.connection!r} xid {self.xid} {name} {asked} asked at {self.called_us} us: {end}"


class SeenNotification(NamedTuple):
    """A watch event that a client received. `zxid` is -1 if setWatches generated it."""

    zxid: int
    event_type: int
    path: bytes
    received_us: int


class RecordedConnection:
    """One connection of a session, recorded from its successful handshake on.

    Attributes:
        requested_us: when the client started to connect.
        calls: the requests, in the order sent.
        received: the replies and events, in the order received.
        closed_us: when the client noticed that the connection had closed, or -1 while it is open.
        opened_us, heard_us: when the first and the last frame arrived.
        is_lost: whether it has closed or timed out, and not by the client's choice.
        has_sent_eof: whether the client has closed its socket, which a machine that dies does not.
    """

    __slots__ = (
        "calls", "closed_us", "has_sent_eof", "heard_us", "identities", "is_lost", "is_read_only", "number",
        "opened_us", "received", "requested_us", "server_id", "session",
    )  # fmt: skip

    def __init__(
        self, number: int, session: ClientSession, server_id: int, identities: tuple[Identity, ...], asked_us: int
    ) -> None:
        self.number = number
        self.session = session
        self.server_id = server_id
        self.identities = identities
        self.requested_us = self.opened_us = self.heard_us = asked_us
        self.is_lost = self.is_read_only = self.has_sent_eof = False
        self.closed_us = -1
        self.calls: list[Call] = []
        self.received: list[Call | SeenNotification] = []

    def __repr__(self) -> str:
        return f"<connection {self.number} of session {self.session.session_id:#x} to server {self.server_id}>"


class ClientSession:
    """A session, as seen by its client.

    Attributes:
        leader_us: the send time of the latest request whose reply proves that it reached the leader.
        heard_us: the send times of the requests that any server replied to, oldest first.
        timeout_us, timeouts_us: its last timeout, and all that it has had. Once its client has left, a new leader may
            go by an earlier one, as in ZooKeeper.
        attempts: (time, server id) of each attempt to resume it.
        silent_us: when the client stopped for good, or -1.
        refused_us: when a reconnect was refused as expired, or -1. `refused_by` is the server that refused it.
        habits, has_list: its client's library, and whether that tries all servers in turn.
        began_local: whether it started as a local session. `is_local` holds until a txn upgrades it at `created_us`.
    """

    __slots__ = (
        "attempts", "began_local", "connections", "created_us", "habits", "has_list", "heard_us", "is_local",
        "leader_us", "password", "refused_by", "refused_us", "session_id", "silent_us", "timeout_us", "timeouts_us",
    )  # fmt: skip

    def __init__(
        self, session_id: int, timeout_us: int, password: bytes, asked_us: int, *, is_local: bool = False
    ) -> None:
        self.began_local = self.is_local = is_local
        self.habits, self.has_list = OURS, True
        self.created_us = -1
        self.refused_by = 0
        self.session_id = session_id
        self.timeout_us = timeout_us
        self.timeouts_us = {timeout_us}
        self.password = password
        self.leader_us = asked_us
        self.heard_us: deque[int] = deque([asked_us], maxlen=_CONTACTS_KEPT)
        self.silent_us = -1
        self.refused_us = -1
        self.connections: list[RecordedConnection] = []
        self.attempts: list[tuple[int, int]] = []

    @property
    def has_sent_close(self) -> bool:
        """Whether the client has asked to close it, with or without a reply."""
        return any(call.opcode == Opcode.CLOSE_SESSION for channel in self.connections for call in channel.calls)


class SessionClose(NamedTuple):
    """A session's closeSession txn as first applied on any server, and the session's last activity before it.

    `cxid` is the xid of the client's closeSession, or 0 if the session expired. `leader_us` and `heard_us` are as in
    `ClientSession`; `heard_us` is the newest entry that was at least `RunHistory.report_us` old.
    """

    session_id: int
    zxid: int
    applied_us: int
    cxid: int
    leader_us: int
    heard_us: int
    is_tombstone: bool = False


class RecordedViolation(NamedTuple):
    """A violation that was detected while the run was being recorded."""

    rule: str
    zxid: int
    text: str


class RunHistory:
    """Everything that was recorded in one run.

    Attributes:
        base: the tree before the first segment.
        txns: every committed txn with its zxid, in order.
        segment_ends: the index in `txns` after each segment's last txn.
        sessions: the sessions by id.
        connects: (server id, from, until) of each wait for the reply to a ConnectRequest, until a tombstone at most.
        shown_zxid: the highest zxid that any client has seen.
        segment_ends_us: when each segment was first applied.
        calm_us: the time of the last fault or leader change. Session timers have run undisturbed since then.
        healed_us: the time of the last fault.
        rested_us: when the clients stopped sending requests, or -1.
        report_us: how long a server may take to report session activity to the leader.
        local_sessions: whether new sessions are local. With `upgrades`, they become global to own an ephemeral.
        close_session_ephemerals_max: up to this many ephemerals, a session must end in one txn.
        stopped_us: when each server was stopped, and so lost its local sessions.
        serving_us: when each server last started to serve.
        left_local: the local sessions that remain at the end, for each serving server.
        digests: the servers' digest at each zxid.
        finals: each server's (zxid, digest) at the end.
        counts: how often each rule was checked during recording.
    """

    def __init__(
        self, *, report_us: int, base: Tree | None = None, local_sessions: bool = False, upgrades: bool = False
    ) -> None:
        self.report_us = report_us
        self.local_sessions = local_sessions
        self.upgrades = upgrades
        self.close_session_ephemerals_max = limits.CLOSE_SESSION_PATHS_MAX
        self.stopped_us: dict[int, list[int]] = {}
        self.serving_us: dict[int, int] = {}
        self.left_local: dict[int, tuple[int, ...]] = {}
        self.base = base or Tree.new()
        self.txns: list[tuple[int, Txn]] = []
        self.segment_ends: list[int] = []
        self.segment_ends_us: list[int] = []
        self.last_zxid = self.base.zxid
        self.sessions: dict[int, ClientSession] = {}
        self.connections: list[RecordedConnection] = []
        self.connects: list[tuple[int, int, int]] = []
        self.closings: list[SessionClose] = []
        self.calls_count = 0
        self.session_requests = 0
        self.sessions_created: Counter[int] = Counter()  # by epoch
        self.shown_zxid = 0
        self.calm_us = self.healed_us = 0
        self.rested_us = -1
        self.ended_us = -1
        self.digests: dict[int, int] = {}
        self.finals: dict[int, tuple[int, int]] = {}
        self.longest: dict[str, tuple[int, int]] = {}
        self.violations: list[RecordedViolation] = []
        self.counts: dict[str, int] = dict.fromkeys(("agreement", "digests", "bounds", "answer order"), 0)
        self._crcs: dict[int, int] = {}

    def violate(self, rule: str, zxid: int, text: str) -> None:
        """Record a violation. Their number is capped, because one bug may break a rule a million times."""
        if len(self.violations) < _VIOLATIONS_MAX:
            self.violations.append(RecordedViolation(rule, zxid, text))

    # --- recorded by clients --------------------------------------------------------------------------

    def session_requested(self) -> None:
        """Record that a client requests a new session."""
        self.session_requests += 1

    def connected(
        self, session_id: int, timeout_us: int, password: bytes, server_id: int, asked_us: int, now_us: int
    ) -> RecordedConnection:
        """Record the handshake of a new or resumed session. The caller then sets `RecordedConnection.identities`."""
        session = self.sessions.get(session_id)
        if session is None:
            session = ClientSession(session_id, timeout_us, password, asked_us, is_local=self.local_sessions)
            self.sessions[session_id] = session
        elif session.is_local and session.connections[0].server_id != server_id:
            self.violate("sessions", 0, f"server {server_id} resumed another server's local session {session_id:#x}")
        if session.password != password:
            self.violate("sessions", 0, f"two clients were given session {session_id:#x}, or its password changed")
        session.timeout_us = timeout_us
        session.timeouts_us.add(timeout_us)
        # This does not update `leader_us`: a deposed leader that has not noticed yet may still accept a reconnect.
        session.heard_us.append(asked_us)
        channel = RecordedConnection(len(self.connections), session, server_id, (), asked_us)
        channel.opened_us = channel.heard_us = now_us
        self.connections.append(channel)
        session.connections.append(channel)
        return channel

    def refused(self, session_id: int, now_us: int, server_id: int = 0) -> None:
        """Record that a reconnect was refused because the session had expired."""
        session = self.sessions[session_id]
        session.refused_us, session.refused_by = now_us, server_id
        self.silenced(session_id, now_us)

    def silenced(self, session_id: int, now_us: int) -> None:
        """Record that the session's client has stopped for good."""
        session = self.sessions[session_id]
        if session.silent_us < 0:
            session.silent_us = now_us

    def called(
        self, channel: RecordedConnection, xid: int, opcode: int, request: RequestRecord | None, now_us: int
    ) -> Call:
        """Record that a client sends a request."""
        call = Call(channel, xid, opcode, request, now_us, self.shown_zxid)
        self.calls_count += 1
        channel.calls.append(call)
        return call

    def replied(self, call: Call, zxid: int, code: int, body: bytes, now_us: int) -> None:
        """Record the reply to a request."""
        call.returned_us = now_us
        call.zxid = zxid
        call.code = code
        call.body = body
        channel = call.connection
        channel.received.append(call)
        session = channel.session
        session.heard_us.append(call.called_us)
        if call.opcode in WRITES:
            session.leader_us = max(session.leader_us, call.called_us)
        if zxid > self.shown_zxid:
            self.shown_zxid = zxid

    def notified(self, channel: RecordedConnection, zxid: int, event_type: int, path: bytes, now_us: int) -> None:
        """Record a watch event."""
        channel.received.append(SeenNotification(zxid, event_type, path, now_us))
        if zxid > self.shown_zxid:
            self.shown_zxid = zxid

    # --- recorded about the servers -------------------------------------------------------------------

    def applied(self, server_id: int, segment: Segment, now_us: int) -> None:
        """Record that a server applied a committed segment. All servers must apply the same ones (I3, I5)."""
        self.counts["agreement"] += 1
        known = self._crcs.get(segment.first_zxid)
        if known is not None:
            if known != segment.crc:
                self.violate("agreement", segment.first_zxid, f"server {server_id} applied another segment than others")
            return
        if segment.prev_zxid != self.last_zxid or segment.first_zxid <= self.last_zxid:
            self.violate(
                "agreement",
                segment.first_zxid,
                f"server {server_id} applied a segment after {segment.prev_zxid:#x},"
                f" where the history ends at {self.last_zxid:#x}",
            )
            return
        self._crcs[segment.first_zxid] = segment.crc
        for zxid, txn in enumerate(segments.txns(segment), segment.first_zxid):
            self._append(zxid, txn, now_us)
        self.segment_ends.append(len(self.txns))
        self.segment_ends_us.append(now_us)

    def _append(self, zxid: int, txn: Txn, now_us: int) -> None:
        self.txns.append((zxid, txn))
        self.last_zxid = zxid
        # For the timing of expiry, a session that ends in slices ends with its tombstone.
        closing_id = closing_session_id(txn.timeout_ms, txn.password) if isinstance(txn, CreateSessionTxn) else None
        if closing_id is not None or isinstance(txn, CloseSessionTxn):
            session = self.sessions.get(closing_id or txn.session_id)
            if session is None:
                return  # Its client never received the session.
            heard = [heard_us for heard_us in session.heard_us if heard_us <= now_us - self.report_us]
            close = SessionClose(session.session_id, zxid, now_us, txn.cxid, session.leader_us, max(heard, default=-1))
            self.closings.append(close._replace(is_tombstone=closing_id is not None))
        elif isinstance(txn, CreateSessionTxn):
            self.sessions_created[zxid >> 32] += 1
            session = self.sessions.get(txn.session_id)
            if session is not None:
                session.is_local, session.created_us = False, now_us

    def server_stopped(self, server_id: int, now_us: int) -> None:
        """Record that a server was stopped, which ends its local sessions."""
        self.stopped_us.setdefault(server_id, []).append(now_us)

    def serves(self, server_id: int, now_us: int) -> None:
        """Record that a server leads or is in sync with a leader, which restarts the timers of its local sessions."""
        self.serving_us[server_id] = now_us

    def digest(self, server_id: int, zxid: int, digest: int) -> None:
        """Record a server's digest at the end of a segment, and compare it with the other servers' (I15)."""
        self.counts["digests"] += zxid in self.digests
        if self.digests.setdefault(zxid, digest) != digest:
            self.violate("digests", zxid, f"the digest of server {server_id} differs from another's")

    def queued(self, server_id: int, what: str, length: int, length_max: int) -> None:
        """Record a queue's length, and check it against its bound."""
        self.counts["bounds"] += 1
        if length > self.longest.get(what, (-1, 0))[0]:
            self.longest[what] = (length, length_max)
        if length > length_max:
            self.violate("bounds", 0, f"server {server_id}: {length} in {what}, {length_max} are allowed")

    def disturbed(self, now_us: int) -> None:
        """Record that a fault starts or ends."""
        self.calm_us = self.healed_us = now_us

    def led(self, now_us: int) -> None:
        """Record that a new leader has started, which restarts the session timers."""
        self.calm_us = now_us

    def rested(self, now_us: int) -> None:
        """Record that the clients stop sending requests."""
        self.rested_us = now_us

    def final(self, server_id: int, zxid: int, digest: int) -> None:
        """Record a server's final state, after all faults have healed and nothing is in flight."""
        self.finals[server_id] = (zxid, digest)

    def ended(self, now_us: int) -> None:
        """Record the end of the run."""
        self.ended_us = now_us
