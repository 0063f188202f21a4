"""The leader's role, which joins the parts of this package and runs their timers.

The write path, with the caller of each step:

    connection   propose_request()    validates a write, assigns its zxid and queues it; learners' writes too
    server       next_segment()       seals the queue into a segment for the local disk and the learners
    server       Replica.commit_to()  applies what a quorum has, fires watches and replies
    server       abort_proposals()    fails all proposals if the disk was full and no peer has seen them

There is only one write path. A standalone server is a leader whose quorum is itself, so a txn is committed once it is
on the local disk.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import final

from zkstore.model.acl import OPEN_ACL, READ_ACL
from zkstore.model.paths import ROOT, parent_of
from zkstore.model.quota_paths import QUOTA_ROOT
from zkstore.model.txns import CreateSessionTxn, ReconfigTxn, Txn
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.jute import Reader
from zkstore.protocol.messages import LinkMessage
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ConnectRequest, SetAclRequest
from zkstore.protocol.segment import Segment
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leading.downgrade import Downgrade
from zkstore.replica.leading.learners import LearnerRequests
from zkstore.replica.leading.memory_limit import MemoryLimit
from zkstore.replica.leading.prepare import RequestContext
from zkstore.replica.leading.proposal_queue import ProposalQueue
from zkstore.replica.leading.reaping import Reaper
from zkstore.replica.leading.reconfig import Reconfiguration
from zkstore.replica.leading.sessions import LeaderSessions
from zkstore.replica.leading.syncs import LeaderSyncs
from zkstore.replica.leading.writes import LeaderWrites
from zkstore.replica.proposal import Proposal, Requester
from zkstore.replica.role import Claim, OtherServers, unclaimed
from zkstore.replica.settings import OWN_WRITE_RETRY_MS
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import PendingSync


@compiled
@final
class LeaderRole:
    """The role of the leader of `epoch`. A standalone server needs no epochs, and uses 0."""

    __slots__ = (
        "_downgrade", "_learners", "_must_close_root", "_reaper", "_reconfig_retry_ms", "_replica",
        "_syncs", "_writes", "queue", "sessions",
    )  # fmt: skip

    is_serving = True
    is_read_only = False

    def __init__(
        self, replica: ReplicaState, epoch: int, ensemble: OtherServers, reconfiguration: Reconfiguration
    ) -> None:
        """All segments that this server has received must already be committed."""
        self._replica = replica
        self.queue = ProposalQueue(replica, epoch, reconfiguration, MemoryLimit(replica, ensemble), self._start_job)
        self._syncs = LeaderSyncs(replica, ensemble, self.queue)
        self.sessions = LeaderSessions(replica, self.queue, self._syncs)
        self._writes = LeaderWrites(replica, self.queue, self.sessions)
        self._learners = LearnerRequests(replica, ensemble, self.queue, self._syncs, self.sessions, self._writes)
        self._reconfig_retry_ms = 0
        self._reaper = Reaper(replica, self._reap, self._start_job)
        self._propose_members(reconfiguration.store_initial_members(self.queue.proposed_zxid + 1, replica.time_ms))
        self._downgrade = Downgrade(replica, reconfiguration, self.propose_own)
        self._must_close_root = replica.settings.close_root
        self._close_root()

    # --- load -------------------------------------------------------------------------------------

    @property
    def outstanding_count(self) -> int:
        """The number of proposals that have not been applied."""
        return self.queue.outstanding_count

    @property
    @compiled
    def unsealed_count(self) -> int:
        """The number of proposals that are not yet in a segment."""
        return self.queue.unsealed_count()

    # --- requests ---------------------------------------------------------------------------------

    @compiled
    def propose_request(self, requester: Requester, xid: i64, opcode: i64, body: Reader) -> Proposal:
        """Validate a write, and queue its txn or its failure."""
        return self._writes.propose_request(requester, xid, opcode, body)

    def propose_own(self, opcode: int, body: bytes) -> None:
        """Propose a write on the server's own behalf, as the super user. Nobody waits for its reply."""
        self._writes.propose_own(opcode, body)

    @compiled
    def next_segment(self) -> Segment | None:
        """Seal the queued proposals. See `ProposalQueue.next_segment`."""
        return self.queue.next_segment()

    def abort_proposals(self) -> None:
        """Fail all outstanding proposals because the disk was full, and send their clients errors."""
        self._writes.abort_all()
        self._must_close_root = self._replica.settings.close_root
        self._reconfig_retry_ms = self._replica.now_ms + OWN_WRITE_RETRY_MS

    def unfinished(self) -> list[Proposal]:
        """Return the proposals that await their commit, their segment, or room to close a session."""
        return [*self.queue.unapplied(), *self.sessions.closer.waiting_proposals()]

    def match_proposals(self, txns: Iterable[Txn], claims: tuple[Claim, ...]) -> list[Proposal]:
        """Return proposals without clients. A leader does not receive segments, so it has no claims."""
        return unclaimed(txns)

    def sync(self, connection: ClientConnection, xid: int, body: bytes) -> PendingSync | None:
        """Start a sync, which completes once all proposals are applied and a quorum has confirmed this leader."""
        return self._syncs.sync(connection, xid, body)

    def on_confirmed(self, ticket: int) -> None:
        """Release the requests that waited for this leadership check or an earlier one."""
        self._syncs.on_confirmed(ticket)

    @compiled
    def on_message(self, link: int, server_id: int, message: LinkMessage) -> None:
        """Handle a message from a learner. Raise PeerMessageError if no learner should send it."""
        self._learners.on_message(link, server_id, message)

    # --- sessions ---------------------------------------------------------------------------------

    def has_session(self, session_id: int) -> bool:
        """Return whether the session is alive."""
        return session_id in self._replica.tracker or session_id in self._replica.local_sessions

    @compiled
    def touch(self, session_id: int) -> bool:
        """Renew the session's timeout. Return False if the session is no longer alive."""
        self._replica.keep_alive.tell_voters(session_id)
        return self.sessions.touch(session_id)

    def open_session(self, connection: ClientConnection, timeout_ms: int) -> None:
        """Propose a new session for a client of this server."""
        self._close_root()
        self.sessions.open(connection, timeout_ms)

    def propose_session(self, connection: ClientConnection, lost: CreateSessionTxn) -> Proposal:
        """Propose a session that an earlier leader has not created."""
        return self.sessions.open_again(connection, lost)

    def resume_session(self, connection: ClientConnection, request: ConnectRequest, timeout_ms: int) -> None:
        """Resume a session for a client of this server."""
        self.sessions.resume(connection, request, timeout_ms)

    def close_session(self, session_id: int) -> None:
        """Close a session as if it had expired."""
        self.sessions.closer.close(session_id)

    def on_session_opened(self, session_id: int, timeout_ms: int, proposal: Proposal) -> None:
        """Start tracking the session and record its owner, unless its close has already been proposed."""
        self.sessions.on_opened(session_id, timeout_ms, proposal)

    def on_session_closed(self, session_id: int) -> None:
        """Drop the session's deadline, owner and origin."""
        self.sessions.on_closed(session_id)

    def on_identified(self, connection: ClientConnection) -> None:
        """Log the client's current identities, which apply to its writes from now on."""
        if connection.session_id:
            self.queue.log_origin(connection.session_id, connection.identities, connection.peer[1])

    # --- maintenance ------------------------------------------------------------------------------

    def _start_job(self, job: Iterator[None]) -> None:
        """Run a job in slices, for as long as this role lasts."""

        def while_leading() -> Iterator[None]:
            while self._replica.role is self and not next(job, True):
                yield

        self._replica.turns.start(while_leading())

    def on_config_applied(self) -> None:
        """Finish the pending reconfig, so that the next one can start."""
        if self.queue.reconfiguration.on_applied():
            # The version was lowered. A further txn records on every disk that this is committed, so that an older
            # release can start there.
            self.queue.propose_noop()

    def on_memory_changed(self) -> None:
        """Re-evaluate whether writes that grow the tree are refused."""
        self.queue.memory_limit.tick(self.queue.reconfiguration.members)

    @property
    def next_due_ms(self) -> int:
        """When `tick` next has work to do, apart from expiring sessions."""
        if self._replica.now_ms < self._reconfig_retry_ms or self.sessions.closer.session_ids():
            return self._replica.now_ms
        return min(self.queue.reconfiguration.next_due_ms, self._reaper.next_due_ms)

    def tick(self) -> None:
        """Do the periodic work: check memory and membership, expire sessions, and reap container and TTL znodes."""
        replica = self._replica
        self.on_memory_changed()
        at = self.queue.proposed_zxid + 1, replica.time_ms
        change = self.queue.reconfiguration
        if replica.now_ms >= self._reconfig_retry_ms:
            self._propose_members(
                change.store_initial_members(*at) or change.adopt_configured_members(*at) or change.change_version(*at)
            )
            self._close_root()
        self._downgrade.tick()
        self.sessions.tick()
        self._reaper.tick()

    def _close_root(self) -> None:
        """Carry out `close_root`. Its txns precede the first session's, also after a full disk has failed them."""
        if self._must_close_root:
            self._must_close_root = False
            tree = self._replica.tree
            for path in (ROOT, parent_of(QUOTA_ROOT), QUOTA_ROOT):
                if path in tree.records and tree.stat(path).aversion == 0 and tree.acl(path) == OPEN_ACL:
                    self.propose_own(Opcode.SET_ACL, SetAclRequest(path, READ_ACL, 0).encode())

    def _propose_members(self, txn: ReconfigTxn | None) -> None:
        """Propose a membership change that the server itself initiated, if there is one."""
        if txn is not None:
            self.queue.propose(Proposal(txn, None, 0, Opcode.RECONFIG, self._replica.now_ms))

    def _reap(self, path: bytes) -> bool:
        """Propose to delete a container or TTL znode. Return False if an outstanding write changes it."""
        replica = self._replica
        txn = self.queue.prepare.reap(RequestContext(0, 0, replica.time_ms, self.queue.proposed_zxid + 1, ()), path)
        if txn is not None:
            self.queue.propose(Proposal(txn, None, 0, Opcode.DELETE_CONTAINER, replica.now_ms))
        return txn is not None


use_compiled(__name__)
