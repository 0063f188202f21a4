"""The leader's role: it proposes writes, seals them into segments, tracks sessions and serves learners.

The write path, with the caller of each step:

    connection   propose_request()    validates a write, assigns its zxid and queues it; learners' writes too
    server       next_segment()       seals the queue into a segment for the local disk and the learners
    server       Replica.commit_to()  applies what a quorum has, fires watches and replies
    server       abort_proposals()    fails all proposals if the disk was full and no peer has seen them

There is only one write path. A standalone server is a leader whose quorum is itself, so a txn is committed once it is
on the local disk. A failed request also becomes a proposal and takes a zxid, which keeps its reply in order.

`propose_set` and `propose_create` are fast paths. They parse, validate and propose the most common writes inline.

A session outlives its connections. It is created and closed by txns, so every server knows it. Only the leader knows
which server owns it and when its client was last active; the learners report that.

A zxid is proposed only once. The exception is a leader that is its own quorum: it may withdraw proposals that nobody
else has seen, and reuse their zxids. Any other leader that loses a proposal steps down.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from struct import error as StructError
from typing import Final, TypeAlias, cast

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
from zkstore.model.acl import OPEN_ACL, SUPER, Identity
from zkstore.model.integers import unpack_int32
from zkstore.model.paths import CONFIG, PLAIN_CHARACTERS, ROOT, SEQUENTIAL
from zkstore.model.sessions import SessionTracker
from zkstore.model.stat import COUNTER_MAX, VERSION_FROM_END
from zkstore.model.txns import (
    CREATE,
    CREATE_SESSION,
    ERROR,
    SET_DATA,
    CloseSessionTxn,
    CreateSessionTxn,
    CreateTxn,
    ErrorTxn,
    ReconfigTxn,
    SetAclTxn,
    Txn,
    parts_of,
)
from zkstore.protocol import jute, segment, versions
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
from zkstore.protocol.multi import TERMINATOR, MultiRequest, encode_error
from zkstore.protocol.opcodes import PLAIN_CREATES, WRITES, CreateMode, Opcode
from zkstore.protocol.records import (
    ConnectRequest,
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    ReconfigRequest,
    SetAclRequest,
    SetDataRequest,
)
from zkstore.protocol.segment import Segment
from zkstore.replica import local_sessions
from zkstore.replica.clients import sessions
from zkstore.replica.clients.replies import reply_to_sync, reply_to_syncs, reply_to_write
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leading.downgrade import Downgrade
from zkstore.replica.leading.memory_limit import MemoryLimit
from zkstore.replica.leading.origins import Origins
from zkstore.replica.leading.prepare import MultiFailedError, RequestContext, TxnPreparer, stored_acl_bytes
from zkstore.replica.leading.reaping import Reaper
from zkstore.replica.leading.reconfig import Reconfiguration
from zkstore.replica.outstanding import GONE, NEW_ZNODE
from zkstore.replica.proposal import OPERATION_BYTES, Proposal, RemoteRequester, Requester
from zkstore.replica.role import Claim, OtherServers, unclaimed
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState, PendingSync, SyncWaiter

PERSISTENT_END: Final = jute.acl(OPEN_ACL) + jute.int32(CreateMode.PERSISTENT)
SEQUENTIAL_END: Final = jute.acl(OPEN_ACL) + jute.int32(CreateMode.PERSISTENT_SEQUENTIAL)
_PLAIN_CREATES: Final = {PERSISTENT_END: False, SEQUENTIAL_END: True}
"""Maps the encoded ACL and flags of a persistent create with the open ACL to whether it is sequential."""
_VERSION_AT: Final = -VERSION_FROM_END
_VERSION_MAX: Final = 0x7FFFFFFF
# Enum members are slow to look up in Python 3.11, so the hot path uses module constants.
_SET_DATA_OPCODE: Final = int(Opcode.SET_DATA)
_CREATE_SESSION_OPCODE: Final = int(Opcode.CREATE_SESSION)
# The request types that can grow the tree, by opcode.
_GROWING_REQUESTS: Final[dict[int, type[CreateRequest | CreateTtlRequest | SetDataRequest | SetAclRequest]]] = {
    Opcode.CREATE: CreateRequest,
    Opcode.CREATE2: CreateRequest,
    Opcode.CREATE_CONTAINER: CreateRequest,
    Opcode.CREATE_TTL: CreateTtlRequest,
    Opcode.SET_DATA: SetDataRequest,
    Opcode.SET_ACL: SetAclRequest,
}
# At this multiple of the outstanding limit, writes whose ACLs expand greatly are refused.
_OVERLOAD_FACTOR: Final = 4
_SHORT_ACL_BYTES: Final = 512  # An ACL may always expand by this much.
_EXPIRIES_PER_TICK: Final = 500  # Bounds the work per tick, so that a mass expiry does not stall other clients.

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
        "_downgrade",
        "_ensemble",
        "_has_remote",
        "_memory_limit",
        "_open",
        "_outstanding",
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
        self.proposed_zxid = self._base_zxid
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
        self._outstanding = replica.outstanding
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
        self._reaper = Reaper(replica, self._reap)
        self._memory_limit = MemoryLimit(replica, ensemble)
        replica.tracker = SessionTracker(settings.tick_ms)
        for session_id, session in tree.sessions.items():
            replica.tracker.add(session_id, session.timeout_ms, replica.now_ms)
        self._propose_members(reconfiguration.store_initial_members(self.proposed_zxid + 1, replica.time_ms))
        self._downgrade = Downgrade(replica, reconfiguration, self.propose_own)

    # --- load -------------------------------------------------------------------------------------

    @property
    def outstanding_count(self) -> int:
        """The number of proposals that have not been applied."""
        return len(self._open) + self.replica.pending_count

    @property
    def unsealed_count(self) -> int:
        """The number of proposals that are not yet in a segment."""
        return len(self._open)

    @property
    def is_overloaded(self) -> bool:
        """Whether to stop reading connections that have an outstanding write (globalOutstandingLimit)."""
        replica = self.replica
        return (
            len(self._open) + replica.pending_count > replica.settings.outstanding_max
            or replica.outstanding_bytes > replica.outstanding_bytes_max
        )

    # --- requests to proposals --------------------------------------------------------------------

    def propose_request(self, requester: Requester, xid: int, opcode: int, body: Reader) -> Proposal:
        """Validate a write against the outstanding changes, assign its zxid and queue it. A failure takes a zxid too.

        A local session is upgraded first if the request needs that.
        """
        if opcode == Opcode.CLOSE_SESSION:
            self.opening.discard(requester.session_id)
            self._delete_excess_ephemerals(requester.session_id)
        elif (
            requester.is_local
            and isinstance(requester, ClientConnection)
            and self.replica.settings.local_sessions_upgrading
        ):
            raw = body.fixed(body.remaining)
            body = Reader(raw)
            if local_sessions.creates_ephemeral(opcode, raw):
                self._upgrade_session(requester)
        replica = self.replica
        zxid = self.proposed_zxid + 1
        context = RequestContext(
            requester.session_id, xid, replica.time_ms, zxid, requester.identities, requester.is_local
        )
        size = body.remaining
        operations: tuple[int, ...] = ()
        failure: tuple[int, bytes] | None = None
        txn: Txn
        try:
            if opcode == Opcode.MULTI:
                multi = MultiRequest.decode(body)
                operations = tuple(operation.opcode for operation in multi.ops)
                requests = [operation.request for operation in multi.ops]
                txn = self._prepare_within_memory(
                    requester, requests, size, partial(self.prepare.multi, context, multi)
                )
            elif opcode in _GROWING_REQUESTS:
                request = _GROWING_REQUESTS[opcode].decode(body)
                txn = self._prepare_within_memory(
                    requester, (request,), size, partial(self.prepare.change, context, opcode, request)
                )
            else:
                txn = self._prepare_other(context, opcode, body)
        except MultiFailedError as failed:
            txn = _error_txn(context, failed.cause.code)
            failure = (0, _failed_multi(len(operations), failed))
            self._count_quota_refusal(failed.cause)
        except RequestError as error:
            txn = _error_txn(context, error.code)
            failure = (error.code, b"")
            self._count_quota_refusal(error)
        except TruncatedRecordError:
            txn = _error_txn(context, MarshallingError.code)
            failure = (MarshallingError.code, b"")
        proposal = Proposal(txn, requester, xid, opcode, replica.now_ms, operations, failure, size)
        proposal.size += OPERATION_BYTES * len(operations) + _acl_memory_bytes(txn)
        if replica.audit is not None:
            proposal.request = body.data[body.end - size : body.end]
        self.propose(proposal)
        return proposal

    def _count_quota_refusal(self, refusal: RequestError) -> None:
        if isinstance(refusal, QuotaExceededError) and refusal.path is not None:
            self.replica.stats.note_quota(refusal.path)

    def propose_set(
        self, requester: Requester, xid: int, data: bytes, start: int, stop: int, path_length: int
    ) -> Proposal:
        """The fast path of `propose_request` for setData. See `Role.propose_set` for the arguments.

        It parses and validates the most common write inline: a valid request for an existing znode with the open ACL.
        Every other case takes the general path.
        """
        replica = self.replica
        tree, outstanding = replica.tree, self._outstanding
        path_at, value_end = start + 4, stop - 4
        path_end = path_at + path_length
        value_at = path_end + 4
        if (
            path_length > 0
            and value_at <= value_end
            and value_at + unpack_int32(data, path_end)[0] == value_end
            and not (replica.refuses_growth or (tree.quotas and replica.settings.enforce_quota))
        ):
            path = data[path_at:path_end]
            if (last_set := outstanding.sets.get(path)) is not None:
                version = last_set[6]
            elif path in tree.special or path in outstanding.changes or path == CONFIG:
                version = -1
            else:
                record = tree.records.get(path)
                version = -1 if record is None else unpack_int32(record, _VERSION_AT)[0]
            (expected,) = unpack_int32(data, value_end)
            if 0 <= version < _VERSION_MAX and (expected == -1 or expected == version):
                self.proposed_zxid += 1
                txn = (
                    SET_DATA,
                    requester.session_id,
                    xid,
                    replica.time_ms,
                    path,
                    data[value_at:value_end],
                    version + 1,
                )
                outstanding.sets[path] = txn
                size = stop - start
                proposal = Proposal(txn, requester, xid, _SET_DATA_OPCODE, replica.now_ms, (), None, size)
                self._open.append(proposal)
                replica.outstanding_bytes += size
                return proposal
        return self.propose_request(requester, xid, _SET_DATA_OPCODE, Reader(data, start, stop))

    def propose_create(
        self, requester: Requester, xid: int, opcode: int, data: bytes, start: int, stop: int, path_length: int
    ) -> Proposal:
        """The fast path of `propose_request` for create. See `Role.propose_create` for the arguments.

        It handles a persistent znode, sequential or not, with the open ACL, under a parent that has the open ACL and no
        owner. Only the last path component is validated: the parent exists, so its path is valid.
        """
        replica, outstanding = self.replica, self._outstanding
        path_at = start + 4
        path_end = path_at + path_length
        value_at = path_end + 4
        if path_length > 0 and value_at <= stop and not (replica.refuses_growth or replica.settings.enforce_quota):
            (length,) = unpack_int32(data, path_end)
            value_end = value_at + length
            is_sequential = _PLAIN_CREATES.get(data[value_end:stop]) if length >= 0 else None
            path = data[path_at:path_end]
            head, slash, name = path.rpartition(b"/")
            is_plain = is_sequential is not None and (is_sequential or name) and not name.strip(PLAIN_CHARACTERS)
            # A path without a slash is invalid. So is "//x", although its parent looks like the root.
            if is_plain and slash and head != ROOT:
                parent_path, change_records = head or ROOT, outstanding.changes
                parent = change_records.get(parent_path) or outstanding.get(parent_path) or GONE
                _, exists, version, aversion, created, children, owner, acl = parent
                if is_sequential:
                    path = SEQUENTIAL % (path, created)
                created += 1
                is_new = path not in change_records and path not in replica.tree.records
                if is_new and exists and not owner and acl is OPEN_ACL and created & COUNTER_MAX:
                    self.proposed_zxid = zxid = self.proposed_zxid + 1
                    if outstanding.sets:
                        outstanding.sets.pop(parent_path, None)
                    change_records[parent_path] = (zxid, True, version, aversion, created, children + 1, 0, OPEN_ACL)
                    change_records[path] = NEW_ZNODE
                    txn = (CREATE, requester.session_id, xid, replica.time_ms, path, data[value_at:value_end], None, 0)
                    size = stop - start
                    proposal = Proposal(txn, requester, xid, opcode, replica.now_ms, (), None, size)
                    if replica.audit is not None:
                        proposal.request = data[start:stop]
                    self._open.append(proposal)
                    replica.outstanding_bytes += size
                    return proposal
        return self.propose_request(requester, xid, opcode, Reader(data, start, stop))

    def _prepare_within_memory(
        self, requester: Requester, requests: Sequence[object], size: int, prepare: Callable[[], Txn]
    ) -> Txn:
        """Prepare a write of `size` bytes that may grow the tree. Raise SystemFailureError if memory is too low."""
        replica, reserve = self.replica, self._memory_limit.reserve
        if replica.outstanding_bytes > _OVERLOAD_FACTOR * replica.outstanding_bytes_max:
            # Backpressure normally starts long before this. But it goes by request size, and cannot see how far an
            # `auth` ACL expands.
            expanded = sum(stored_acl_bytes(request, requester.identities) for request in requests)
            if expanded > 2 * size + _SHORT_ACL_BYTES:
                raise SystemFailureError
        if reserve is None:
            return prepare()
        costs = reserve.check_costs(requester, requests)
        txn = prepare()
        reserve.charge(requester, txn, costs)
        return txn

    def _prepare_other(self, context: RequestContext, opcode: int, body: Reader) -> Txn:
        prepare = self.prepare
        if opcode == Opcode.DELETE:
            return prepare.delete(context, DeleteRequest.decode(body))
        if opcode == Opcode.RECONFIG:
            return self.reconfiguration.prepare(context, ReconfigRequest.decode(body), prepare)
        assert opcode == Opcode.CLOSE_SESSION, f"opcode {opcode} is not a write"
        self.replica.tracker.remove(context.session_id)
        return prepare.close_session(context)

    def propose(self, proposal: Proposal) -> None:
        """Queue a proposal that was prepared for the next zxid."""
        replica = self.replica
        self.proposed_zxid += 1
        self._open.append(proposal)
        replica.outstanding_bytes += proposal.size
        if self._memory_limit.reserve is not None:
            # The fast paths' plain tuples never get here.
            self._memory_limit.reserve.refund(cast("Txn", proposal.txn))

    def _propose_error(self, requester: Requester, xid: int, opcode: int, code: int, size: int) -> None:
        """Propose an error txn for a request, without parsing it."""
        replica = self.replica
        txn = ErrorTxn(ERROR, requester.session_id, xid, replica.time_ms, code)
        self.propose(Proposal(txn, requester, xid, opcode, replica.now_ms, (), (code, b""), size))

    def propose_own(self, opcode: int, body: bytes) -> None:
        """Propose a write on the server's own behalf, as the super user. Nobody waits for its reply."""
        session_id = sessions.new_session_id(
            self.replica
        )  # No session has this id. It lets the log attribute the write.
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
        txns = [proposal.txn for proposal in proposals]
        sealed = segment.encode(
            txns,
            packed=None if replica.extension is None else replica.extension.pack_txns(txns),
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
            self._log_all_origins()
        self.claims = _claims_of(proposals) if self._has_remote else _NO_CLAIMS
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
        self._log_all_origins()
        if replica.audit is not None:
            replica.audit(lost, has_failed=True)
        for proposal in lost:
            self._abort(proposal)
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
        extension = self.replica.extension
        if isinstance(message, Forwards) and extension is not None:
            extension.take_forwards(self.replica, self, link, server_id, message.forwards, self._take_forward)
        elif isinstance(message, Forwards):
            for forward in message.forwards:
                self._take_forward(link, server_id, forward)
        elif isinstance(message, Forward):
            self._take_forward(link, server_id, message)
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

    def _take_forward(self, link: int, server_id: int, forward: Forward) -> None:
        kind, ticket, session_id, xid, opcode, body, identities, port = forward
        origin = self.origins.logged.get(session_id)
        if origin is None or origin != (identities, port):
            origin = tuple(Identity(*identity) for identity in identities), port
            self.origins.record(self.proposed_zxid + 1, session_id, *origin)
        is_local = kind == FORWARD_LOCAL
        remote = RemoteRequester(link, server_id, ticket, session_id, origin[0], is_local)
        self._has_remote = True
        size = len(body)
        if is_local and opcode == Opcode.CLOSE_SESSION:
            raise PeerMessageError("the end of a session that only the learner knows")
        if opcode == _CREATE_SESSION_OPCODE:
            self._create_remote_session(remote, body)
        elif opcode not in WRITES:
            raise PeerMessageError(f"opcode {opcode} is not a write that a learner would forward")
        elif not is_local and not self.touch(session_id) and session_id not in self.opening:
            self._propose_error(remote, xid, opcode, SessionExpiredError.code, size)
        elif not is_local and self.owners.setdefault(session_id, server_id) != server_id:
            self._propose_error(remote, xid, opcode, SessionMovedError.code, size)
        elif opcode == _SET_DATA_OPCODE and size >= 4:
            self.propose_set(remote, xid, body, 0, size, unpack_int32(body)[0])
        elif opcode in PLAIN_CREATES and size >= 4:
            self.propose_create(remote, xid, opcode, body, 0, size, unpack_int32(body)[0])
        else:
            self.propose_request(remote, xid, opcode, Reader(body))

    # --- sessions ---------------------------------------------------------------------------------

    def has_session(self, session_id: int) -> bool:
        """Return whether the session is alive."""
        return session_id in self.replica.tracker or session_id in self.replica.local_sessions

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

    def _upgrade_session(self, connection: ClientConnection) -> None:
        """Upgrade a local session to a global one. It is tracked at once, because its client keeps sending requests."""
        replica, session_id = self.replica, connection.session_id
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
        `_PendingRevalidation`.
        """
        look = partial(self._touch_and_set_owner, session_id, password, timeout_ms, server_id)
        granted_ms = look()
        session = self.replica.tree.sessions.get(session_id)
        is_certain = granted_ms > 0 or (session is not None and session.password != password)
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

    def _expire_sessions(self) -> None:
        """Close a bounded number of sessions that have timed out."""
        replica = self.replica
        for session_id in replica.tracker.expired(replica.now_ms, _EXPIRIES_PER_TICK):
            replica.stats.sessions_expired += 1
            self.close_session(session_id)

    def close_session(self, session_id: int) -> None:
        """Close a session as if it had expired."""
        replica = self.replica
        replica.tracker.remove(session_id)
        self.opening.discard(session_id)
        self._delete_excess_ephemerals(session_id)
        context = RequestContext(session_id, 0, replica.time_ms, self.proposed_zxid + 1, ())
        txn = self.prepare.close_session(context)
        size = sum(map(len, txn.paths))
        self.propose(Proposal(txn, None, 0, Opcode.CLOSE_SESSION, replica.now_ms, size=size))

    def _delete_excess_ephemerals(self, session_id: int) -> None:
        """Delete those ephemeral znodes of a closing session that do not fit into its closeSession txn.

        If the leader fails halfway, the next leader inherits the session and the remaining znodes.
        """
        replica = self.replica
        owned = replica.outstanding.ephemerals(session_id)
        left = sum(map(len, owned))
        for path in owned:
            if left <= limits.CLOSE_SESSION_BYTES_MAX:
                break
            left -= len(path)
            context = RequestContext(session_id, 0, replica.time_ms, self.proposed_zxid + 1, ())
            txn = self.prepare.delete_ephemeral(context, path)
            self.propose(Proposal(txn, None, 0, Opcode.DELETE, replica.now_ms, size=len(path)))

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

    def _log_all_origins(self) -> None:
        for session_id, connection in self.replica.by_session.items():
            self.log_origin(session_id, connection)

    # --- maintenance ------------------------------------------------------------------------------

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
        self._expire_sessions()
        self._reaper.tick()

    def _reap(self, path: bytes) -> bool:
        """Propose to delete a container or TTL znode. Return False if an outstanding write changes it."""
        replica = self.replica
        txn = self.prepare.reap(RequestContext(0, 0, replica.time_ms, self.proposed_zxid + 1, ()), path)
        if txn is not None:
            self.propose(Proposal(txn, None, 0, Opcode.DELETE_CONTAINER, replica.now_ms))
        return txn is not None


def _claims_of(proposals: list[Proposal]) -> Claims:
    """Return the claims of a segment's forwarded requests, by link."""
    claims: defaultdict[int, list[Claim]] = defaultdict(list)
    for index, proposal in enumerate(proposals):
        remote = proposal.connection
        if type(remote) is RemoteRequester:
            code, body = proposal.failure or (0, b"")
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


def _acl_memory_bytes(txn: Txn) -> int:
    """Estimate the memory of a txn's ACLs, which can be much longer than in the request."""
    size = 0
    for part in parts_of(txn):
        if (type(part) is CreateTxn or type(part) is SetAclTxn) and part.acl is not None:
            size += acls.expanded_bytes(part.acl)
    return acls.MEMORY_PER_BYTE * size


def _error_txn(context: RequestContext, code: int) -> ErrorTxn:
    return ErrorTxn(ERROR, context.session_id, context.cxid, context.time_ms, code)


def _failed_multi(count: int, failed: MultiFailedError) -> bytes:
    """Encode the response to a failed multi: 0 for earlier operations, the error's code, and -2 for later ones."""
    codes = [0] * failed.index + [failed.cause.code] + [-2] * (count - failed.index - 1)
    return b"".join(map(encode_error, codes)) + TERMINATOR
