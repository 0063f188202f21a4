"""The leader's role: it proposes writes, seals them into segments, tracks sessions and serves learners.

The write path, with the caller of each step:

    connection   propose_request()    validates a write, assigns its zxid and queues it; learners' writes too
    server       next_segment()       seals the queue into a segment for the local disk and the learners
    server       Replica.commit_to()  applies what a quorum has, fires watches and replies
    server       abort_proposals()    fails all proposals if the disk was full and no peer has seen them

There is only one write path. A standalone server is a leader whose quorum is itself, so a txn is committed once it is
on the local disk. A failed request also becomes a proposal and takes a zxid, which keeps its reply in order.

A session outlives its connections. It is created and closed by txns, so every server knows it. Only the leader knows
which server owns it and when its client was last active; the learners report that.

A zxid is proposed only once. The exception is a leader that is its own quorum: it may withdraw proposals that nobody
else has seen, and reuse their zxids. Any other leader that loses a proposal steps down.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from struct import error as StructError
from typing import Final, TypeAlias, cast, final

from zkstore import limits
from zkstore.consensus.membership import Membership
from zkstore.errors import (
    MarshallingError,
    PeerMessageError,
    QuotaExceededError,
    RequestError,
    SessionExpiredError,
    SessionMovedError,
    SystemFailureError,
    TruncatedRecordError,
)
from zkstore.model import acl as acls
from zkstore.model import zxid as zxids
from zkstore.model.acl import SUPER, Identity
from zkstore.model.sessions import SessionTracker
from zkstore.model.txns import (
    CREATE_SESSION,
    ERROR,
    CloseSessionTxn,
    CreateSessionTxn,
    ErrorTxn,
    ReconfigTxn,
    Txn,
)
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol import segment, versions
from zkstore.protocol.jute import Reader
from zkstore.protocol.messages import (
    FORWARD_LOCAL,
    REVALIDATED,
    SYNCED,
    Forward,
    Forwards,
    LinkMessage,
    Pong,
    Revalidate,
    Revalidated,
    Synced,
    SyncRequest,
)
from zkstore.protocol.multi import TERMINATOR, Op, decode_ops, encode_error
from zkstore.protocol.opcodes import WRITES, Opcode
from zkstore.protocol.records import (
    ConnectRequest,
    Operation,
    ReconfigRequest,
    decode_operation,
)
from zkstore.protocol.segment import Segment
from zkstore.replica import local_sessions
from zkstore.replica.clients import sessions
from zkstore.replica.clients.costs import READ_NS
from zkstore.replica.clients.replies import reply_to_sync, reply_to_syncs, reply_to_write
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leading.closing import SessionCloser
from zkstore.replica.leading.downgrade import Downgrade
from zkstore.replica.leading.memory_limit import MemoryLimit
from zkstore.replica.leading.origins import Origins
from zkstore.replica.leading.prepare import MultiFailedError, RequestContext, TxnPreparer, stored_acl_bytes
from zkstore.replica.leading.reaping import Reaper
from zkstore.replica.leading.reconfig import Reconfiguration
from zkstore.replica.outcomes import changes_by_operation
from zkstore.replica.proposal import LONG_WRITE_BYTES, OPERATION_BYTES, Proposal, RemoteRequester, Requester
from zkstore.replica.role import UNKNOWN_TXN, Claim, OtherServers, unclaimed
from zkstore.replica.state import ReplicaState
from zkstore.replica.turns import SLICE_NS
from zkstore.replica.waiting import ConnectionState, PendingSync, SyncWaiter

# Enum members are slow to look up in Python 3.11, so the hot path uses module constants.
_CREATE_SESSION: Final = int(Opcode.CREATE_SESSION)
_CLOSE_SESSION: Final = int(Opcode.CLOSE_SESSION)
_RECONFIG: Final = int(Opcode.RECONFIG)
_MULTI: Final = int(Opcode.MULTI)
_DELETE: Final = int(Opcode.DELETE)
# At this multiple of the outstanding limit, writes whose ACLs expand greatly are refused.
_OVERLOAD_FACTOR: Final = 4
_SHORT_ACL_BYTES: Final = 512  # An ACL may always expand by this much.
_ORIGIN_NS: Final = 5_000  # The work of logging one origin.

Claims: TypeAlias = "dict[int, tuple[Claim, ...]]"
_NO_CLAIMS: Final[Claims] = {}
_RECONFIG_RETRY_MS: Final = 5_000
"""The pause before an automatic reconfig after the disk was full. Without it, every tick would retry and log it."""

_COUNTER_MAX: Final = 0xFFFFFFF0
"""The last zxid counter of an epoch. It is below the real maximum, so that no `+ 1` carries into the next epoch."""


class _PendingRevalidation:
    """A request to resume a session that this leader does not consider alive.

    The client may be refused only once that is certain. The createSession txn may be committed but not yet applied
    here, or a newer leader may exist. So the request waits like a sync, and is then checked again.
    """

    __slots__ = ("_lookup", "_on_done", "is_complete", "is_confirmed", "zxid")

    def __init__(self, look: Callable[[], int], tell: Callable[[int], None]) -> None:
        self.zxid = 0
        self.is_confirmed = self.is_complete = False
        self._lookup = look
        self._on_done = tell

    def complete(self) -> None:
        """Look up the session again, now that the tree is up to date, and report the result."""
        self.is_complete = True
        self._on_done(self._lookup())


@compiled
@final
class LeaderRole:
    """The role of the leader of `epoch`. A standalone server needs no epochs, and uses 0.

    Attributes:
        proposed_zxid: the zxid of the latest proposal.
        prepare: turns requests into txns.
        reconfiguration: builds the txns that change the membership.
        owners: maps a session id to the server that its client is connected to, if known.
        opening: sessions whose creation is proposed but not yet applied here. A follower may already have committed it,
        so their clients can already write.
        claims: for each link, which txns of the last sealed segment belong to requests forwarded over it.
        new_members: the membership that the last sealed segment introduces, if any.
        origins: the log's records of where clients write from.
    """

    __slots__ = (
        "_base_zxid",
        "_closer",
        "_downgrade",
        "_ensemble",
        "_has_remote",
        "_memory_limit",
        "_open",
        "_reaper",
        "_reconfig_retry_ms",
        "_sealed_zxid",
        "_unconfirmed",
        "_zxid_max",
        "claims",
        "new_members",
        "opening",
        "origins",
        "owners",
        "prepare",
        "proposed_zxid",
        "reconfiguration",
        "replica",
    )  # fmt: skip

    is_serving = True
    is_read_only = False

    def __init__(
        self, replica: ReplicaState, epoch: int, ensemble: OtherServers, reconfiguration: Reconfiguration
    ) -> None:
        """All segments that this server has received must already be committed."""
        tree, settings = replica.tree, replica.settings
        self._base_zxid = max(tree.zxid, zxids.make(epoch, 0))
        self.replica = replica
        self.proposed_zxid: i64 = self._base_zxid
        self.reconfiguration = reconfiguration
        self.prepare = TxnPreparer(
            replica.tree,
            replica.outstanding,
            acl_schemes=settings.acl_schemes,
            any_sasl_user=settings.any_sasl_user,
            skip_acl=settings.skip_acl,
            extended_types=settings.extended_types,
            enforce_quota=settings.enforce_quota,
            guards_config=reconfiguration.members is not None,
            may_overflow=partial(reconfiguration.may_write, versions.OVERFLOWING),
            frame_bytes_max=settings.frame_bytes_max,
        )
        self._open: list[Proposal] = []
        self.owners: dict[int, int] = {}
        self.opening: set[int] = set()
        self.claims = _NO_CLAIMS
        self.new_members: Membership | None = None
        self.origins = Origins()
        self._ensemble = ensemble
        self._sealed_zxid = self._base_zxid
        self._zxid_max = zxids.make(epoch, _COUNTER_MAX) if epoch else (1 << 63) - 1
        self._has_remote = False
        self._reconfig_retry_ms = 0
        self._unconfirmed: deque[tuple[int, SyncWaiter | tuple[int, Synced]]] = deque()
        self._reaper = Reaper(replica, self._reap, self.start_job)
        self._memory_limit = MemoryLimit(replica, ensemble)
        replica.tracker = SessionTracker(settings.tick_ms)
        for session_id, session in tree.sessions.items():
            replica.tracker.add(session_id, session.timeout_ms, replica.now_ms)
        self._closer = SessionCloser(replica, self)
        self._propose_members(reconfiguration.store_initial_members(self.proposed_zxid + 1, replica.time_ms))
        self._downgrade = Downgrade(replica, reconfiguration, self.propose_own)

    # --- load -------------------------------------------------------------------------------------

    @property
    def outstanding_count(self) -> int:
        """The number of proposals that have not been applied."""
        return len(self._open) + self.replica.pending_count

    @property
    @compiled
    def unsealed_count(self) -> int:
        """The number of proposals that are not yet in a segment."""
        return len(self._open)

    @property
    def has_long_unsealed(self) -> bool:
        """Whether the last of those is a long write."""
        return bool(self._open) and self._open[-1].size >= LONG_WRITE_BYTES

    @property
    @compiled
    def is_overloaded(self) -> bool:
        """Whether to stop reading connections that have an outstanding write (globalOutstandingLimit)."""
        replica = self.replica
        return (
            len(self._open) + replica.pending_count > replica.settings.outstanding_max
            or replica.outstanding_bytes > replica.outstanding_bytes_max
        )

    # --- requests to proposals --------------------------------------------------------------------

    @compiled
    def propose_request(self, requester: Requester, xid: i64, opcode: i64, body: Reader) -> Proposal:
        """Validate a write against the outstanding changes, assign its zxid and queue it. A failure takes a zxid too.

        A local session is upgraded first if the request needs that. A closeSession may get its zxid later.
        """
        replica, session_id = self.replica, requester.session_id
        is_local: bool = requester.is_local
        proposal = Proposal(UNKNOWN_TXN, requester, xid, opcode, replica.now_ms, body.end - body.offset)
        if opcode == _CLOSE_SESSION:
            self._closer.close(session_id, proposal)
            return proposal
        if is_local and isinstance(requester, ClientConnection):
            self._upgrade_for(requester, opcode, body)
            is_local = requester.is_local
        if replica.audit is not None:
            proposal.request = body.rest()
        zxid = self.proposed_zxid + 1
        context = RequestContext(session_id, xid, replica.time_ms, zxid, requester.identities, is_local)
        try:
            proposal.txn = self._prepare(requester, proposal, context, body)
        except (MultiFailedError, RequestError, TruncatedRecordError) as error:
            self._fail(proposal, context, error)
        replica.turns.work_ns += READ_NS * context.removed_count
        proposal.size += OPERATION_BYTES * len(proposal.operations)
        self.propose(proposal)
        return proposal

    @compiled
    def _prepare(self, requester: Requester, proposal: Proposal, context: RequestContext, body: Reader) -> Txn:
        """Decode a write and turn it into a txn. One that may grow the tree is refused if memory is too low."""
        opcode, replica = proposal.opcode, self.replica
        if opcode == _RECONFIG:
            return self.reconfiguration.prepare(context, ReconfigRequest.decode(body), self.prepare)
        ops = request = costs = None
        if opcode == _MULTI:
            ops = decode_ops(body, is_read=False)
            proposal.operations = tuple([op.opcode for op in ops])
        else:
            request = decode_operation(opcode, body)
        reserve = self._memory_limit.reserve
        is_flooded = replica.outstanding_bytes > _OVERLOAD_FACTOR * replica.outstanding_bytes_max
        if opcode != _DELETE and (is_flooded or reserve is not None):
            parts = [Op(opcode, cast("Operation", request))] if ops is None else ops
            if is_flooded:
                _check_acl_growth([op.request for op in parts], context.identities, proposal.size)
            if reserve is not None:
                costs = reserve.check_costs(requester, parts)
        txn = self.prepare.single(context, opcode, request) if ops is None else self.prepare.multi(context, ops)
        if context.acl_bytes:
            proposal.size += acls.MEMORY_PER_BYTE * context.acl_bytes
        if context.outcomes:
            proposal.outcomes = context.outcomes
            proposal.size += OPERATION_BYTES * context.removed_count + context.removed_bytes
        if reserve is not None and costs is not None:
            reserve.charge(requester, changes_by_operation(parts, txn, context.outcomes), costs)
        return txn

    @compiled
    def _fail(
        self, proposal: Proposal, context: RequestContext, error: MultiFailedError | RequestError | TruncatedRecordError
    ) -> None:
        """Give a proposal an error txn, and the reply for its client."""
        if isinstance(error, MultiFailedError):
            cause = error.cause
            proposal.failure = 0, _failed_multi(len(proposal.operations), error)
        else:
            cause = error if isinstance(error, RequestError) else MarshallingError()
            proposal.failure = cause.code, b""
        proposal.txn = ErrorTxn(ERROR, context.session_id, context.cxid, context.time_ms, cause.code)
        if isinstance(cause, QuotaExceededError) and cause.path is not None:
            self.replica.stats.note_quota(cause.path)

    @compiled
    def propose(self, proposal: Proposal) -> None:
        """Queue a proposal that was prepared for the next zxid."""
        self.proposed_zxid += 1
        self._open.append(proposal)
        self.replica.outstanding_bytes += proposal.size
        reserve = self._memory_limit.reserve
        if reserve is not None:
            reserve.refund(proposal.txn)

    def _propose_error(self, requester: Requester, xid: int, opcode: int, code: int, size: int) -> None:
        """Propose an error txn for a request, without parsing it."""
        replica = self.replica
        txn = ErrorTxn(ERROR, requester.session_id, xid, replica.time_ms, code)
        proposal = Proposal(txn, requester, xid, opcode, replica.now_ms, size)
        proposal.failure = code, b""
        self.propose(proposal)

    def propose_own(self, opcode: int, body: bytes) -> None:
        """Propose a write on the server's own behalf, as the super user. Nobody waits for its reply."""
        session_id = sessions.new_session_id(self.replica)  # No session has it. It lets the log attribute the write.
        requester = RemoteRequester(0, self.replica.settings.server_id, 0, session_id, (SUPER,), is_local=True)
        self.origins.record(self.proposed_zxid + 1, session_id, requester.identities, 0)
        self.propose_request(requester, 0, opcode, Reader(body)).connection = None

    # --- proposals to segments --------------------------------------------------------------------

    def propose_noop(self) -> None:
        """Propose a no-op txn, unless a proposal is already queued."""
        if not self._open:
            replica = self.replica
            txn = ErrorTxn(ERROR, 0, 0, replica.time_ms, 0)
            self.propose(Proposal(txn, None, 0, Opcode.ERROR, replica.now_ms))

    def _propose_members(self, txn: ReconfigTxn | None) -> None:
        """Propose a membership change that the server itself initiated, if there is one."""
        if txn is not None:
            self.propose(Proposal(txn, None, 0, Opcode.RECONFIG, self.replica.now_ms))

    def next_segment(self) -> Segment | None:
        """Seal the queued proposals into a segment, or return None if there is nothing to seal yet.

        The caller must pass segments to consensus in order. This also sets `claims` and `new_members` for the segment.
        """
        proposals = self._open
        if not proposals:
            return None
        replica = self.replica
        if replica.outstanding_bytes > replica.outstanding_bytes_max < replica.pending_bytes:
            return None  # Wait for commits: a segment is a second copy of its txns, and every learner holds it too.
        if (
            len(proposals) > limits.SEGMENT_TXNS_MAX
            or replica.outstanding_bytes > self._segment_bytes_max
            or self.proposed_zxid > self._zxid_max
            or self.reconfiguration.pending is not None
        ):
            count = self._count_sealable()
            if not count:
                return None
            proposals, self._open = proposals[:count], proposals[count:]
        else:
            self._open = []
            self.new_members = None
        tree = replica.tree
        sealed = segment.encode(
            [proposal.txn for proposal in proposals],
            prev_zxid=replica.learned_zxid,
            first_zxid=self._sealed_zxid + 1,
            digest_zxid=tree.zxid,
            digest=tree.digest,
            prev_crc=replica.learned_crc,
            notes=self.origins.take_records() if self.origins.notes else (),
        )
        self._sealed_zxid = sealed.last_zxid
        replica.stats.note_sealed(len(proposals), len(sealed.data), replica.now_ms - proposals[0].started_ms)
        if self.origins.is_repeat_due(len(sealed.data)):
            self.start_job(self._log_all_origins())
        self.claims = claims_of(proposals) if self._has_remote else _NO_CLAIMS
        replica.add_pending(sealed, proposals)
        return sealed

    @property
    def _segment_bytes_max(self) -> int:
        most = self.replica.outstanding_bytes_max
        return most if most < limits.SEGMENT_BYTES_MAX else limits.SEGMENT_BYTES_MAX  # This is much faster than `min`.

    def _count_sealable(self) -> int:
        """Return how many of the queued proposals may go into the next segment."""
        self.new_members = None
        proposals = self._open
        count = min(_count_within(proposals, self._segment_bytes_max), self._zxid_max - self._sealed_zxid)
        pending = self.reconfiguration.pending
        if pending is not None:
            at = next((index for index, proposal in enumerate(proposals) if proposal.txn is pending[0]), None)
            if at is not None:  # A reconfig gets its own segment, because later txns also need the new members' quorum.
                count = min(count, max(at, 1))
                self.new_members = pending[1] if not at else None
        return count

    def abort_proposals(self) -> None:
        """Fail all outstanding proposals because the disk was full, and send their clients errors.

        Sessions that were about to expire get another timeout. Clients that were connecting have to retry.
        """
        replica = self.replica
        lost = replica.discard_pending() + self._open
        self._open = []
        replica.outstanding.clear()
        replica.outstanding_bytes = 0
        self.proposed_zxid = self._sealed_zxid = max(replica.tree.zxid, self._base_zxid)
        self.reconfiguration.pending = None
        self.opening.clear()
        self.origins = Origins()
        for session_id, connection in replica.by_session.items():  # At once, because they must precede the next write.
            self.log_origin(session_id, connection)
        if replica.audit is not None:
            replica.audit(lost, has_failed=True)
        for proposal in lost:
            self._abort(proposal)
        self._closer.abort(self._abort)
        replica.syncs.complete_all()
        self._reconfig_retry_ms = replica.now_ms + _RECONFIG_RETRY_MS

    def _abort(self, proposal: Proposal) -> None:
        replica, txn, connection = self.replica, proposal.txn, proposal.connection
        if isinstance(txn, CloseSessionTxn) and txn.session_id in replica.tree.sessions:
            replica.tracker.add(txn.session_id, replica.tree.sessions[txn.session_id].timeout_ms, replica.now_ms)
            if txn.session_id in replica.by_session:
                # Its requests since then were dropped without a reply, so the client has to reconnect.
                replica.by_session[txn.session_id].end("its session could not be closed, because the disk is full")
        if isinstance(txn, CreateSessionTxn):
            replica.tracker.remove(txn.session_id)
        if not isinstance(connection, ClientConnection):
            return  # The requester is a learner, whose link is being closed, or there is none.
        if isinstance(txn, CreateSessionTxn | CloseSessionTxn):
            connection.end("the disk is full: no session can be opened or closed")
        else:
            reply_to_syncs(replica, connection)
            reply_to_write(replica, connection, proposal, replica.tree.zxid, SystemFailureError.code, b"")

    def match_proposals(self, txns: Iterable[Txn], claims: tuple[Claim, ...]) -> list[Proposal]:
        """Return proposals without clients. A leader does not receive segments, so it has no claims."""
        return unclaimed(txns)

    # --- syncs ------------------------------------------------------------------------------------

    def sync(self, connection: ClientConnection, xid: int, body: bytes) -> PendingSync | None:
        """Start a sync, which completes once all proposals are applied and a quorum has confirmed this leader."""
        sync = PendingSync(self._newest_zxid, False, partial(reply_to_sync, self.replica, connection), xid, body)
        return sync if self._queue_if_needed(sync) else None

    def _queue_if_needed(self, waiting: SyncWaiter) -> bool:
        """Queue `waiting` until all proposals are applied and leadership is confirmed. Return False if they are."""
        ticket = self._ensemble.confirm_leadership()
        if not ticket and not self.outstanding_count:
            return False
        waiting.zxid = self._newest_zxid
        waiting.is_confirmed = not ticket
        if ticket:
            self._unconfirmed.append((ticket, waiting))
        self.replica.syncs.waiting.append(waiting)
        return True

    @property
    def _newest_zxid(self) -> int:
        """The zxid of the newest txn. `proposed_zxid` is not a real txn until the epoch has its first."""
        return self.proposed_zxid if self.outstanding_count else self.replica.tree.zxid

    def on_confirmed(self, ticket: int) -> None:
        """Release the requests that waited for this leadership check or an earlier one."""
        while self._unconfirmed and self._unconfirmed[0][0] <= ticket:
            _, waiting = self._unconfirmed.popleft()
            if isinstance(waiting, tuple):
                self._ensemble.relay(*waiting)
            else:
                waiting.is_confirmed = True
        self.replica.syncs.complete_due(self.replica.tree.zxid)

    # --- learners ---------------------------------------------------------------------------------

    def on_message(self, link: int, server_id: int, message: LinkMessage) -> None:
        """Handle a message from a learner. Raise PeerMessageError if no learner should send it."""
        if isinstance(message, Forwards):
            self.take_forwards(link, server_id, message.forwards)
        elif isinstance(message, Forward):
            self.take_forwards(link, server_id, (message,))
        elif isinstance(message, Pong):
            self._memory_limit.on_report(server_id, is_tight=message.is_at_memory_limit)
            self.on_memory_changed()
            for session_id in message.touched:
                # Accept this from any server, because `owners` may be stale: a Revalidate from the server that the
                # client left can arrive after the one from its current server.
                self.touch(session_id)
        elif isinstance(message, SyncRequest):
            ticket = self._ensemble.confirm_leadership()
            reply = Synced(SYNCED, message.ticket, self._newest_zxid)
            if ticket:
                self._unconfirmed.append((ticket, (link, reply)))
            else:
                self._ensemble.relay(link, reply)
        elif isinstance(message, Revalidate):
            self.replica.stats.sessions_revalidated += 1
            self._revalidate_for_learner(link, server_id, message)
        else:
            raise PeerMessageError(f"a leader does not accept {type(message).__name__}")

    def _revalidate_for_learner(self, link: int, server_id: int, message: Revalidate) -> None:
        session_id = message.session_id

        def tell(granted_ms: int) -> None:
            """Reply to the learner. A timeout of 0 is a refusal."""
            if granted_ms and session_id in self.replica.by_session:
                self.replica.by_session[session_id].end(f"its session has moved to server {server_id}")
            if granted_ms:
                identities = tuple(Identity(*identity) for identity in message.identities)
                self.origins.record(self.proposed_zxid + 1, session_id, identities, message.port)
            self._ensemble.relay(link, Revalidated(REVALIDATED, message.ticket, granted_ms))

        self._revalidate_session(session_id, message.password, message.timeout_ms, server_id, tell)

    @compiled
    def take_forwards(self, link: int, server_id: int, forwards: Iterable[Forward]) -> None:
        """Propose the writes that a learner has forwarded. Raise PeerMessageError if no learner should send one."""
        for forward in forwards:
            self._take_forward(link, server_id, forward)

    @compiled
    def _take_forward(self, link: int, server_id: int, forward: Forward) -> None:
        kind, ticket, session_id, xid, opcode, body, identities, port = forward
        origin = self.origins.logged.get(session_id)
        if origin is None or origin != (identities, port):
            origin = tuple([Identity(*identity) for identity in identities]), port
            self.origins.record(self.proposed_zxid + 1, session_id, *origin)
        is_local = kind == FORWARD_LOCAL
        remote = RemoteRequester(link, server_id, ticket, session_id, origin[0], is_local)
        self._has_remote = True
        size = len(body)
        if is_local and opcode == _CLOSE_SESSION:
            raise PeerMessageError("the end of a session that only the learner knows")
        if opcode == _CREATE_SESSION:
            self._create_remote_session(remote, body)
        elif opcode not in WRITES:
            raise PeerMessageError(f"opcode {opcode} is not a write that a learner would forward")
        elif not is_local and not self.touch(session_id) and session_id not in self.opening:
            # A client must not hear that its session has expired before that is so. "Moved" just disconnects it.
            code = SessionMovedError.code if session_id in self._closer else SessionExpiredError.code
            self._propose_error(remote, xid, opcode, code, size)
        elif not is_local and self.owners.setdefault(session_id, server_id) != server_id:
            self._propose_error(remote, xid, opcode, SessionMovedError.code, size)
        else:
            self.propose_request(remote, xid, opcode, Reader(body))

    # --- sessions ---------------------------------------------------------------------------------

    def has_session(self, session_id: int) -> bool:
        """Return whether the session is alive."""
        return session_id in self.replica.tracker or session_id in self.replica.local_sessions

    @compiled
    def touch(self, session_id: int) -> bool:
        """Renew the session's timeout. Return False if the session is no longer alive."""
        replica = self.replica
        return replica.tracker.touch(session_id, replica.now_ms) or replica.local_sessions.touch(
            session_id, replica.now_ms
        )

    def open_session(self, connection: ClientConnection, timeout_ms: int) -> None:
        """Propose a new session for a client of this server."""
        session_id = sessions.new_session_id(self.replica)
        if not self._has_room_for(session_id, connection):
            connection.end(sessions.NO_MEMORY)
            return
        self.log_origin(session_id, connection)
        connection.state = ConnectionState.CONNECTING
        self._propose_session(connection, session_id, timeout_ms, self.replica.make_password())

    def _has_room_for(self, session_id: int, requester: Requester) -> bool:
        reserve = self._memory_limit.reserve
        return reserve is None or reserve.admit_session(session_id, requester)

    def resume_session(self, connection: ClientConnection, request: ConnectRequest, timeout_ms: int) -> None:
        """Resume a session for a client of this server."""
        replica, session_id, password = self.replica, request.session_id, request.password or b""
        connection.state = ConnectionState.CONNECTING

        def tell(granted_ms: int) -> None:
            """Reply to the client with the session's timeout, or refuse it if that is 0."""
            if connection.state != ConnectionState.CONNECTING:
                return  # The client has disconnected in the meantime.
            if granted_ms:
                sessions.admit(replica, connection, session_id, granted_ms, password)
            else:
                sessions.refuse(replica, connection)

        self._revalidate_session(session_id, password, timeout_ms, replica.settings.server_id, tell)

    def _upgrade_for(self, connection: ClientConnection, opcode: int, body: Reader) -> None:
        """Upgrade a local session if this request creates an ephemeral znode.

        The session is tracked at once, because its client keeps sending requests.
        """
        replica, session_id = self.replica, connection.session_id
        if not (replica.settings.local_sessions_upgrading and local_sessions.creates_ephemeral(opcode, body.rest())):
            return
        timeout_ms, password = replica.local_sessions.remove_for_upgrade(connection)
        replica.tracker.add(session_id, timeout_ms, replica.now_ms)
        self._propose_session(connection, session_id, timeout_ms, password)

    def _create_remote_session(self, remote: RemoteRequester, body: bytes) -> None:
        """Propose a session for a learner's client, under the id that the learner chose. Raises PeerMessageError."""
        try:
            timeout_ms, password = sessions.CREATE_SESSION_BODY.unpack(body)
        except StructError as error:
            raise PeerMessageError(f"a createSession of {len(body)} bytes is malformed") from error
        if remote.session_id in self.replica.tree.sessions or remote.session_id in self.opening:
            self._propose_error(remote, 0, Opcode.CREATE_SESSION, SystemFailureError.code, len(body))
        elif not self._has_room_for(remote.session_id, remote):
            self.origins.remove(remote.session_id)
            self._propose_error(remote, 0, Opcode.CREATE_SESSION, SystemFailureError.code, len(body))
        else:
            self._propose_session(remote, remote.session_id, timeout_ms, password)

    def _propose_session(self, connection: Requester, session_id: int, timeout_ms: int, password: bytes) -> None:
        replica = self.replica
        self.opening.add(session_id)
        txn = CreateSessionTxn(CREATE_SESSION, session_id, 0, replica.time_ms, timeout_ms, password)
        self.propose(Proposal(txn, connection, 0, Opcode.CREATE_SESSION, replica.now_ms))

    def _revalidate_session(
        self, session_id: int, password: bytes, timeout_ms: int, server_id: int, tell: Callable[[int], None]
    ) -> None:
        """Revalidate a session for a client that has connected to `server_id`.

        The callback gets the timeout, or 0 if the session is gone or the password is wrong. It may be called later; see
        `_PendingRevalidation`. The client of a closing session is refused only once its ephemerals are gone.
        """
        look = partial(self._touch_and_set_owner, session_id, password, timeout_ms, server_id)
        granted_ms = look()
        session = self.replica.tree.sessions.get(session_id)
        is_certain = granted_ms > 0 or (session is not None and session.password != password)
        retry = partial(self._revalidate_session, session_id, password, timeout_ms, server_id, tell)
        if not is_certain and self._closer.postpone(session_id, retry):
            return
        if is_certain or not self._queue_if_needed(_PendingRevalidation(look, tell)):
            tell(granted_ms)

    def _touch_and_set_owner(self, session_id: int, password: bytes, timeout_ms: int, server_id: int) -> int:
        """Touch a session and record its new owner. Return the timeout, or 0 for a dead session or a wrong password."""
        replica = self.replica
        session = replica.tree.sessions.get(session_id)
        if (
            session is None
            or session.password != password
            or not replica.tracker.touch(session_id, replica.now_ms, timeout_ms)
        ):
            return 0
        self.owners[session_id] = server_id
        return timeout_ms

    def close_session(self, session_id: int) -> None:
        """Close a session as if it had expired."""
        self._closer.close(session_id)

    def on_session_opened(self, session_id: int, timeout_ms: int, proposal: Proposal) -> None:
        """Start tracking the session and record its owner, unless its close has already been proposed."""
        if session_id not in self.opening:
            return
        replica, connection = self.replica, proposal.connection
        self.opening.remove(session_id)
        replica.tracker.add(session_id, timeout_ms, replica.now_ms)
        own_id = replica.settings.server_id
        self.owners[session_id] = connection.server_id if isinstance(connection, RemoteRequester) else own_id

    def on_session_closed(self, session_id: int) -> None:
        """Drop the session's deadline, owner and origin."""
        self.replica.tracker.remove(session_id)
        self.owners.pop(session_id, None)
        self.origins.remove(session_id)

    def on_identified(self, connection: ClientConnection) -> None:
        """Log the client's current identities, which apply to its writes from now on."""
        if connection.session_id:
            self.log_origin(connection.session_id, connection)

    def log_origin(self, session_id: int, connection: ClientConnection) -> None:
        """Log the address and identities of a session's client."""
        self.origins.record(self.proposed_zxid + 1, session_id, connection.identities, connection.peer[1])

    def _log_all_origins(self) -> Iterator[int]:
        by_session, count = self.replica.by_session, SLICE_NS // _ORIGIN_NS
        session_ids = list(by_session)
        for at in range(0, len(session_ids), count):
            part = [session_id for session_id in session_ids[at : at + count] if session_id in by_session]
            for session_id in part:
                self.log_origin(session_id, by_session[session_id])
            yield _ORIGIN_NS * len(part)

    # --- maintenance ------------------------------------------------------------------------------

    def start_job(self, job: Iterator[int]) -> None:
        """Run a job in slices, for as long as this role lasts."""

        def while_leading() -> Iterator[int]:
            while self.replica.role is self and (slice_ns := next(job, None)) is not None:
                yield slice_ns

        self.replica.turns.start(while_leading())

    def on_config_applied(self) -> None:
        """Finish the pending reconfig, so that the next one can start."""
        if self.reconfiguration.on_applied():
            # The version was lowered. A further txn records on every disk that this is committed, so that an older
            # release can start there.
            self.propose_noop()

    def on_memory_changed(self) -> None:
        """Re-evaluate whether writes that grow the tree are refused."""
        self._memory_limit.tick(self.reconfiguration.members)

    def tick(self) -> None:
        """Do the periodic work: check memory and membership, expire sessions, and reap container and TTL znodes."""
        replica = self.replica
        self.on_memory_changed()
        at = self.proposed_zxid + 1, replica.time_ms
        change = self.reconfiguration
        if replica.now_ms >= self._reconfig_retry_ms:
            self._propose_members(
                change.store_initial_members(*at) or change.adopt_configured_members(*at) or change.change_version(*at)
            )
        self._downgrade.tick()
        self._closer.tick()
        self._reaper.tick()

    def _reap(self, path: bytes) -> bool:
        """Propose to delete a container or TTL znode. Return False if an outstanding write changes it."""
        replica = self.replica
        txn = self.prepare.reap(RequestContext(0, 0, replica.time_ms, self.proposed_zxid + 1, ()), path)
        if txn is not None:
            self.propose(Proposal(txn, None, 0, Opcode.DELETE_CONTAINER, replica.now_ms))
        return txn is not None


@compiled
def claims_of(proposals: list[Proposal]) -> Claims:
    """Return the claims of a segment's forwarded requests, by link."""
    claims: defaultdict[int, list[Claim]] = defaultdict(list)
    proposal: Proposal
    for index, proposal in enumerate(proposals):
        remote = proposal.connection
        if type(remote) is RemoteRequester:
            code, body = proposal.failure or (0, proposal.outcomes)
            claims[remote.link].append((index, remote.ticket, code, body))
    return {link: tuple(replies) for link, replies in claims.items()}


def _count_within(proposals: list[Proposal], bytes_max: int) -> int:
    """Return how many of the leading proposals fit into one segment, which is at least one."""
    size = 0
    for count, proposal in enumerate(proposals[: limits.SEGMENT_TXNS_MAX]):
        size += proposal.size
        if size > bytes_max and count:
            return count
    return min(len(proposals), limits.SEGMENT_TXNS_MAX)


def _check_acl_growth(requests: Sequence[object], identities: tuple[Identity, ...], size: int) -> None:
    """Raise SystemFailureError if the ACLs of a write of `size` bytes expand greatly.

    Backpressure goes by request size, and cannot see how far an `auth` ACL expands.
    """
    if sum(stored_acl_bytes(request, identities) for request in requests) > 2 * size + _SHORT_ACL_BYTES:
        raise SystemFailureError


def _failed_multi(count: int, failed: MultiFailedError) -> bytes:
    """Encode the response to a failed multi: 0 for earlier operations, the error's code, and -2 for later ones."""
    codes = [0] * failed.index + [failed.cause.code] + [-2] * (count - failed.index - 1)
    return b"".join(map(encode_error, codes)) + TERMINATOR


use_compiled(__name__)
