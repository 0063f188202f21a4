"""Turns a write into a proposal, and fails the proposals that a full disk has lost.

A failed request also becomes a proposal and takes a zxid, which keeps its reply in order.
"""

from __future__ import annotations

from typing import Final, cast, final

from zkstore.errors import MarshallingError, QuotaExceededError, RequestError, SystemFailureError, TruncatedRecordError
from zkstore.model import acl as acls
from zkstore.model.acl import SUPER
from zkstore.model.txns import ERROR, CloseSessionTxn, CreateSessionTxn, ErrorTxn, Txn
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import TERMINATOR, Op, decode_parts, encode_error
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import Operation, ReconfigRequest, decode_operation
from zkstore.replica.clients.replies import reply_to_syncs, reply_to_write
from zkstore.replica.clients.sessions import new_session_id
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leading.prepare import MultiFailedError, RequestContext
from zkstore.replica.leading.proposal_queue import ProposalQueue
from zkstore.replica.leading.sessions import LeaderSessions
from zkstore.replica.outcomes import changes_by_operation
from zkstore.replica.proposal import OPERATION_BYTES, REQUEST_HEAD_BYTES, Proposal, RemoteRequester, Requester
from zkstore.replica.role import UNKNOWN_TXN
from zkstore.replica.state import ReplicaState

# Enum members are slow to look up in Python 3.11, so the hot path uses module constants.
_CLOSE_SESSION: Final = int(Opcode.CLOSE_SESSION)
_RECONFIG: Final = int(Opcode.RECONFIG)
_MULTI: Final = int(Opcode.MULTI)
_DELETE: Final = int(Opcode.DELETE)
# At this multiple of the outstanding limit, writes whose ACLs expand greatly are refused.
_OVERLOAD_FACTOR: Final = 4
_SHORT_ACL_BYTES: Final = 512  # An ACL may always expand by this much.


@compiled
@final
class LeaderWrites:
    """Proposes the writes of one leader's clients, of its learners' clients, and of the server itself."""

    __slots__ = ("_queue", "_replica", "_sessions")

    def __init__(self, replica: ReplicaState, queue: ProposalQueue, sessions: LeaderSessions) -> None:
        self._replica = replica
        self._queue = queue
        self._sessions = sessions

    @compiled
    def propose_request(self, requester: Requester, xid: i64, opcode: i64, body: Reader) -> Proposal:
        """Validate a write against the outstanding changes, assign its zxid and queue it. A failure takes a zxid too.

        A local session is upgraded first if the request needs that. A closeSession may get its zxid later.
        """
        replica, session_id = self._replica, requester.session_id
        is_local: bool = requester.is_local
        proposal = Proposal(UNKNOWN_TXN, requester, xid, opcode, replica.now_ms, body.end - body.offset)
        if isinstance(requester, ClientConnection):
            replica.keep_alive.keep_request(proposal, requester, body)
        if opcode == _CLOSE_SESSION:
            self._sessions.closer.close(session_id, proposal)
            return proposal
        if is_local and isinstance(requester, ClientConnection):
            self._sessions.upgrade_for(requester, opcode, body)
            is_local = requester.is_local
        if replica.audit is not None:
            proposal.request = body.rest()
        zxid = self._queue.proposed_zxid + 1
        context = RequestContext(session_id, xid, replica.time_ms, zxid, requester.identities, is_local)
        start: i64 = body.offset
        try:
            proposal.txn = self._prepare(requester, proposal, context, body)
        except (MultiFailedError, RequestError, TruncatedRecordError) as error:
            proposal.request = proposal.request or body.data[start : min(body.end, start + REQUEST_HEAD_BYTES)]
            self._fail(proposal, context, error)
        proposal.size += OPERATION_BYTES * len(proposal.operations)
        self._queue.propose(proposal)
        return proposal

    @compiled
    def _prepare(self, requester: Requester, proposal: Proposal, context: RequestContext, body: Reader) -> Txn:
        """Decode a write and turn it into a txn. One that may grow the tree is refused if memory is too low."""
        opcode, replica = proposal.opcode, self._replica
        if opcode == _RECONFIG:
            return self._queue.reconfiguration.prepare(context, ReconfigRequest.decode(body), self._queue.prepare)
        requests = request = costs = None
        if opcode == _MULTI:
            proposal.operations, requests = decode_parts(body, is_read=False)
        else:
            request = decode_operation(opcode, body)
        reserve = self._queue.memory_limit.reserve
        is_flooded = replica.window.size_bytes > _OVERLOAD_FACTOR * replica.window.bytes_max
        if opcode != _DELETE and (is_flooded or reserve is not None):
            parts = (
                list(map(Op, proposal.operations, requests))
                if requests is not None
                else [Op(opcode, cast("Operation", request))]
            )
            acl_sizes = self._queue.prepare.acl_sizes([op.request for op in parts], context.identities)
            # Backpressure goes by request size, and cannot see how far an ACL expands by `auth` or by inheritance.
            if is_flooded and sum(acl_sizes) > 2 * proposal.size + _SHORT_ACL_BYTES:
                raise SystemFailureError
            if reserve is not None:
                costs = reserve.check_costs(requester, parts, acl_sizes)
        prepare = self._queue.prepare
        if requests is None:
            txn = prepare.single(context, opcode, request)
        else:
            txn = prepare.multi(context, proposal.operations, requests)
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
            proposal.failure = 0, failed_multi(len(proposal.operations), error)
        else:
            cause = error if isinstance(error, RequestError) else MarshallingError()
            proposal.failure = cause.code, b""
        proposal.txn = ErrorTxn(ERROR, context.session_id, context.cxid, context.time_ms, cause.code)
        if isinstance(cause, QuotaExceededError) and cause.path is not None:
            self._replica.stats.note_quota(cause.path)

    def propose_own(self, opcode: int, body: bytes) -> None:
        """Propose a write on the server's own behalf, as the super user. Nobody waits for its reply."""
        session_id = new_session_id(self._replica)  # No session has it. It lets the log attribute the write.
        requester = RemoteRequester(0, self._replica.settings.server_id, 0, session_id, (SUPER,), is_local=True)
        self._queue.log_origin(session_id, requester.identities, 0)
        self.propose_request(requester, 0, opcode, Reader(body)).connection = None

    def abort_all(self) -> None:
        """Fail all outstanding proposals because the disk was full, and send their clients errors.

        Sessions that were about to expire get another timeout. Clients that were connecting have to retry.
        """
        replica = self._replica
        lost = self._queue.withdraw_all()
        self._sessions.opening.clear()
        if replica.audit is not None:
            replica.audit(lost, has_failed=True)
        for proposal in lost:
            self._abort(proposal)
        self._sessions.closer.abort(self._abort)
        replica.syncs.complete_all()

    def _abort(self, proposal: Proposal) -> None:
        replica, txn, connection = self._replica, proposal.txn, proposal.connection
        if isinstance(txn, CloseSessionTxn) and txn.session_id in replica.tree.sessions:
            replica.tracker.add(txn.session_id, replica.tree.sessions[txn.session_id].timeout_ms, replica.running_ms())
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


def failed_multi(count: int, failed: MultiFailedError) -> bytes:
    """Encode the response to a failed multi: 0 for earlier operations, the error's code, and -2 for later ones."""
    codes = [0] * failed.index + [failed.cause.code] + [-2] * (count - failed.index - 1)
    return b"".join(map(encode_error, codes)) + TERMINATOR


use_compiled(__name__)
