"""Commits txns that a quorum has on disk: applies each one, sends its watch events, and then replies.

Every server runs this code on the same txns in the same order, and so has the same tree. Applying a txn cannot fail,
because the leader has validated it (`leading.prepare`).

Invariants:

- A client receives a watch event before any reply that shows the change, including the reply to the write itself.
  ZooKeeper's clients rely on that.
- Where many clients watch one path (a crowd), `fan_out` batches their events. A connection receives its batched events
  (`catch_up`) before it is sent anything else or is closed. Otherwise a reply could overtake an event.
- A connection gets its replies in the order of its requests.
- At the same zxid, this tree has the same digest as the leader's. A server that finds a difference stops.

For example, a client watches /a, and sends a setData and then a getData for /a. The setData becomes txn 7. When txn 7
commits, the tree gets the new value, and the client is sent the NodeDataChanged event, the reply to setData, and the
reply to getData, in that order. The getData is served before that client's next write is applied, so it cannot see
that write.

Follow one txn through `commit_to`, `commit_all`, `commit` and `_change`.
"""

from collections import deque
from typing import Final, cast, final

from zkstore.common.slicing import let_threads_run
from zkstore.errors import InvariantError, SessionMovedError
from zkstore.model import apply, roles
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.paths import CONFIG, parent_of
from zkstore.model.record import image_end, is_stored_only, stat_bytes_of, ttl_ms_of
from zkstore.model.sessions import closing_session_id
from zkstore.model.tree import Tree
from zkstore.model.txns import (
    Change,
    CloseSessionTxn,
    CreateSessionTxn,
    CreateTxn,
    DeleteTxn,
    ErrorTxn,
    MultiTxn,
    ReconfigTxn,
    SetAclTxn,
    SetDataTxn,
    Txn,
)
from zkstore.model.watches import EventType, Notification, Watches
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import sized
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import TERMINATOR, result_header
from zkstore.protocol.opcodes import CONDITIONAL_WRITES, KEEPER_WRITES, Opcode
from zkstore.protocol.responses import event_frame
from zkstore.protocol.segment import Segment
from zkstore.replica.clients.events import may_receive, withhold
from zkstore.replica.clients.replies import reply_to_syncs, reply_to_write
from zkstore.replica.clients.sessions import admit
from zkstore.replica.connection import ClientConnection
from zkstore.replica.failover.writes import HeldWrites
from zkstore.replica.fan_out import FanOut
from zkstore.replica.flow.costs import AVERAGED_WRITES, ITEM_NS
from zkstore.replica.leading.leader import LeaderRole
from zkstore.replica.outcomes import only_response
from zkstore.replica.outstanding import Outstanding
from zkstore.replica.proposal import LONG_WRITE_BYTES, Proposal, Requester
from zkstore.replica.role_members import MemberChanges
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState

_CREATE: Final = int(Opcode.CREATE)
_CHECK: Final = int(Opcode.CHECK)
_RECONFIG: Final[i64] = int(Opcode.RECONFIG)
_FIRST_OF_KEEPER: Final = int(min(KEEPER_WRITES))  # ClickHouse Keeper's writes have the highest opcodes.
_NO_REPLY: Final = -1  # Stands for the opcode where no client of this server waits for the response.
_CHANGES_PER_YIELD: Final[i64] = 32
_EVENT_NS: Final[i64] = 4_000  # The estimated work of an event, besides `ITEM_NS` for each watcher.
_LONG_SEAL_ZNODES: Final[i64] = 2_000  # The bookkeeping after so many changes takes a millisecond.
_DIGESTS_KEPT: Final = 1024  # How many recent digests are kept for comparison with the leader's.
_CREATED: Final = EventType.NODE_CREATED
_DELETED: Final = EventType.NODE_DELETED
_DATA_CHANGED: Final = EventType.NODE_DATA_CHANGED
_CHILDREN_CHANGED: Final = EventType.NODE_CHILDREN_CHANGED


@compiled
@final
class Committer:
    """Commits one replica's proposals in zxid order, like ZooKeeper's FinalRequestProcessor.

    Attributes:
        held_writes: the writes of this server's clients that were in flight at an election. A new leader does not know
            which txns belong to them, so this server has to match them itself (`failover.writes`).
    """

    __slots__ = (
        "_change_count",
        "_digests",
        "_events_ns",
        "_fan_out",
        "_member_changes",
        "_outstanding",
        "_replica",
        "_tree",
        "_watches",
        "held_writes",
    )

    def __init__(self, replica: ReplicaState) -> None:
        self._replica = replica
        self._outstanding: Outstanding = replica.outstanding
        self._tree: Tree = replica.tree
        self._watches: Watches[ClientConnection] = replica.watches
        self._fan_out: FanOut = FanOut(replica)
        self._digests: deque[tuple[int, int]] = deque([(replica.tree.zxid, replica.tree.digest)], maxlen=_DIGESTS_KEPT)
        self.held_writes: HeldWrites | None = None
        self._member_changes: MemberChanges | None = None  # Set during a segment that may change roles.
        self._change_count: i64 = 0
        self._events_ns: i64 = 0  # The estimated work of sending the current txn's events, except to crowds.

    @compiled
    def commit_to(self, zxid: int, replies_early: bool) -> None:
        """Commit the pending segments up to `zxid`, and check each segment's digest against the tree's.

        With `replies_early`, a single waiting client gets its reply before the segment's bookkeeping is done.
        """
        replica = self._replica
        tree = self._tree
        pending = replica.pending
        segment: Segment
        proposals: list[Proposal]
        while pending and replica.oldest_pending_zxid() <= zxid:
            segment, proposals = pending[0]
            self._check_digest(segment)
            replica.load.slow.on_progress(segment.last_zxid, replica.now_ms)
            pending.popleft()
            replica.pending_count -= len(proposals)
            replica.applied_crc = segment.crc

            if replica.audit is not None:
                replica.audit(proposals)
            self.commit_all(segment, proposals)

            is_urgent: bool = replies_early or len(tree.touched) > _LONG_SEAL_ZNODES
            # `ready` has the connections with output to send.
            if len(replica.ready) == 1 and is_urgent and replica.send_early is not None:
                # A single client need not wait for the bookkeeping. With several, the server is busy anyway.
                replica.send_early()

            if replica.role.is_serving:
                oldest: Txn = proposals[0].txn
                newest: Txn = proposals[-1].txn
                replica.stats.note_committed(
                    len(proposals),
                    replica.time_ms - oldest.time_ms,
                    replica.time_ms - newest.time_ms,
                    leads=type(replica.role) is LeaderRole,
                )
            tree.seal()
            self._digests.append((tree.zxid, tree.digest))
            if tree.zxid >= replica.digest_due_zxid:
                replica.keep_digest()

        if replica.syncs.waiting:
            replica.syncs.complete_due(tree.zxid)
        after_commit = replica.after_commit
        if after_commit is not None:
            replica.after_commit = None
            after_commit()
        assert pending or not self._outstanding or replica.role.unsealed_count, "change records outlived their txns"

    @compiled
    def _check_digest(self, segment: Segment) -> None:
        """Raise InvariantError if this tree differed from the leader's at the zxid that the segment names.

        A server whose tree has diverged would otherwise go on serving wrong data. The leader may have built the segment
        several commits ago, so the segment's digest is compared with the earlier digests that this server has kept.
        """
        digests = self._digests
        zxid, digest = digests[0]
        while zxid < segment.digest_zxid and len(digests) > 1:
            digests.popleft()  # `digest_zxid` never decreases, so older digests are no longer needed.
            zxid, digest = digests[0]
        if zxid == segment.digest_zxid and digest != segment.digest:
            text = f"the tree's digest is {digest:016x}, the leader's was {segment.digest:016x}"
            raise InvariantError("I15", zxid, text)  # `zkstore manual consensus` lists the invariants.

    @compiled
    def commit_all(self, segment: Segment, proposals: list[Proposal]) -> None:
        """Commit the proposals of the next segment, and complete the syncs that wait between them."""
        replica = self._replica
        mirrors = replica.mirrors
        syncs = replica.syncs.waiting
        if roles.ROLES in segment.data:
            self._member_changes = MemberChanges(replica, self._fan_out, proposals)
        # Mirrors are clients' live copies of subtrees. They get the segment now, unless they need it txn by txn.
        publishes_each: bool = bool(mirrors.streams) and mirrors.publish_segment(segment, proposals)
        is_observed: bool = publishes_each or replica.apply_hook is not None
        self._tree.deferred_writes.begin()
        self._note_latency(proposals)

        zxid: i64 = segment.first_zxid
        proposal: Proposal
        charged: ClientConnection | None = None  # The connection that the time since the last charge was spent for.
        for proposal in proposals:
            if self.held_writes is not None:
                proposal = self._claim(self.held_writes, proposal, zxid)

            writer: ClientConnection | None = (
                proposal.connection if isinstance(proposal.connection, ClientConnection) else None
            )
            if writer is not charged:
                replica.turns.charge(charged)
                charged = writer
            replica.window.add_bytes(-proposal.size)
            replica.window.note_write(writer)

            if proposal.size >= LONG_WRITE_BYTES and replica.ready and replica.send_early is not None:
                replica.send_early()  # The earlier replies should not wait while this long write is applied.
            if syncs:
                self._complete_syncs(proposal, zxid)
            if self._member_changes is not None:
                self._member_changes.before(proposal.txn)
            if is_observed:
                self._commit_observed(proposal, zxid, publishes_each)
            else:
                self.commit(proposal, zxid)

            if self._events_ns and writer is not None:
                # Flow control expects this client's next writes to cause about as many events as this one.
                # Add this txn's work per change to the moving average. `clients.replies` subtracts the old share.
                writer.flow.events_ns += self._events_ns // (len(proposal.operations) or 1) // AVERAGED_WRITES
            self._events_ns = 0
            zxid += 1

        self._fan_out.flush()
        if publishes_each:
            mirrors.finish_segment()
        self._member_changes = None
        replica.turns.charge(charged)

    def _claim(self, held_writes: HeldWrites, unclaimed: Proposal, zxid: int) -> Proposal:
        """Return the held write that has produced this proposal's txn, or else the proposal itself."""
        return held_writes.claim(unclaimed.txn, zxid, self._end) or unclaimed

    @compiled
    def _note_latency(self, proposals: list[Proposal]) -> None:
        """Tell the write window how long the segment's last write from this server's clients has taken.

        If a leader's own clients have no writes in flight, the leader's other proposals are measured instead. The
        window must adapt then too, because its size also limits how fast sessions are closed.
        """
        window = self._replica.window
        proposal: Proposal
        for proposal in reversed(proposals):
            # Only the writes of this server's clients have a `work_ns`, and `window.count` counts those in flight. A
            # txn that came from the leader without a request of this server has no `started_ms`.
            if proposal.work_ns or (proposal.started_ms and not window.count):
                window.note_commit(self._replica.now_ms - proposal.started_ms)
                return

    @compiled
    def _complete_syncs(self, proposal: Proposal, zxid: i64) -> None:
        """Complete the syncs that precede a proposal, so that the proposal's reply cannot overtake theirs."""
        syncs = self._replica.syncs
        if self._fan_out.frames and (syncs.waiting[0].is_complete or syncs.waiting[0].zxid < zxid):
            self._fan_out.flush()
        syncs.complete_before(zxid)
        if isinstance(proposal.connection, ClientConnection):
            self._fan_out.catch_up(proposal.connection)
            reply_to_syncs(self._replica, proposal.connection)

    def _commit_observed(self, proposal: Proposal, zxid: int, is_published: bool) -> None:
        """Commit a proposal for mirrors or a hook that read the tree before and after each txn."""
        mirrors, hook = self._replica.mirrors, self._replica.apply_hook
        opened = mirrors.before_txn(zxid, proposal.txn) if is_published else ()
        if hook is not None:
            hook.before(proposal.txn)
        self.commit(proposal, zxid)
        self._tree.flush_writes()
        if hook is not None:
            hook.after(zxid, proposal.txn)
        mirrors.after_txn(opened)

    @compiled
    def commit(self, proposal: Proposal, zxid: i64) -> None:
        """Commit one proposal. `zxid` must follow the zxid that was committed last."""
        txn = proposal.txn
        self._tree.zxid = zxid
        is_awaited: bool = isinstance(proposal.connection, ClientConnection)
        if type(txn) is SetDataTxn or type(txn) is CreateTxn or type(txn) is DeleteTxn or type(txn) is SetAclTxn:
            body = self._change(txn, zxid, proposal.opcode if is_awaited else _NO_REPLY)
        elif type(txn) is MultiTxn:
            apply.begin_changes(self._tree, txn.changes)
            body = self._multi(proposal.operations if is_awaited else (), proposal.outcomes, txn, zxid)
            apply.end_changes(self._tree)
        elif type(txn) is ReconfigTxn:
            body = self._reconfig(txn, zxid)
        else:
            if type(txn) is CreateSessionTxn:
                self._create_session(proposal, txn, zxid)
            elif type(txn) is CloseSessionTxn:
                self._close_session(proposal, txn, zxid)
            elif proposal.connection is not None:
                self._reply_with_error(proposal, proposal.connection, zxid)
            elif type(txn) is ErrorTxn and not txn.code and self._replica.allows_leases:  # Code 0 means a no-op.
                self._move_session(txn.session_id, zxid)
            return

        if self._member_changes is not None:
            self._member_changes.after()

        # One of ClickHouse Keeper's writes, outside a multi: the leader has worked out its response (`outcomes`).
        if is_awaited and proposal.outcomes and not proposal.operations:
            body = only_response(proposal.outcomes)
        self._reply(proposal, zxid, 0, body)

    @compiled
    def _reply(self, proposal: Proposal, zxid: i64, code: i64, body: bytes) -> None:
        """Reply if the client is connected to this server. A learner replies to its own clients."""
        if isinstance(proposal.connection, ClientConnection):
            self._fan_out.catch_up(proposal.connection)
            reply_to_write(self._replica, proposal.connection, proposal, zxid, code, body)

    @compiled
    def _reply_with_error(self, proposal: Proposal, connection: Requester, zxid: i64) -> None:
        assert proposal.failure is not None, "an error txn has no failure to reply with"
        code, body = proposal.failure
        if proposal.opcode == Opcode.CREATE_SESSION:
            connection.end("the leader could not open a session")
        elif code == SessionMovedError.code:
            self._end(connection, "its session has moved to another server, or is closing")
        else:
            self._reply(proposal, zxid, code, body)

    @compiled
    def _end(self, connection: Requester, reason: str | None) -> None:
        if isinstance(connection, ClientConnection):
            self._fan_out.catch_up(connection)
        connection.end(reason)

    # --- changes and their events ---------------------------------------------------------------

    @compiled
    def _change(self, txn: Change, zxid: i64, opcode: i64) -> bytes:
        """Apply one change and fire its watches. Return the response to a request with this opcode."""
        path: bytes = txn.path
        self._count_change()
        if type(txn) is DeleteTxn:
            self._delete(path, zxid)
            return b""
        self._outstanding.retire(path, zxid)
        if type(txn) is CreateTxn:
            record = self._create(txn, path, zxid)
        elif type(txn) is SetDataTxn:
            record = apply.set_data(self._tree, zxid, txn)
            if self._watches.concerns(path, None):
                self._notify(_DATA_CHANGED, path, None, self._tree.acl(path), zxid)
        else:
            record = apply.set_acl(self._tree, cast("SetAclTxn", txn))

        if opcode == _NO_REPLY:
            return b""
        if opcode == _RECONFIG:  # An Apache leader's reconfig arrives as a setData.
            return record[: image_end(record)]  # the data and the Stat
        if type(txn) is not CreateTxn:
            return stat_bytes_of(record)
        return sized(path) if opcode == _CREATE else sized(path) + stat_bytes_of(record)

    @compiled
    def _count_change(self) -> None:
        self._change_count += 1
        if not self._change_count % _CHANGES_PER_YIELD:
            let_threads_run()  # The log's writer can then sync the next segment during a long commit.

    @compiled
    def _create(self, txn: CreateTxn, path: bytes, zxid: i64) -> bytes:
        parent = parent_of(path)
        owner = txn.owner
        record = apply.create(self._tree, zxid, txn)
        self._outstanding.retire(parent, zxid)
        if owner:
            self._outstanding.retire_ephemeral(owner, path)
            if is_stored_only(owner) and ttl_ms_of(owner) is not None:
                self._replica.stats.ttl_created += 1
        if self._watches.concerns(path, parent):
            self._notify(_CREATED, path, parent, self._tree.acl(path), zxid)
        return record

    @compiled
    def _delete(self, path: bytes, zxid: i64) -> None:
        parent = parent_of(path)
        # The ACL decides who may receive the event, so it must be read before it is deleted with the znode.
        acl = self._tree.acl(path) if self._watches.concerns(path, parent) else None
        apply.delete(self._tree, zxid, path)
        self._replica.children_cache.note_deleted(parent, path)
        self._outstanding.retire(path, zxid)
        self._outstanding.retire(parent, zxid)
        if acl is not None:
            self._notify(_DELETED, path, parent, acl, zxid)

    @compiled
    def _notify(
        self, event_type: EventType, path: bytes, parent: bytes | None, acl: tuple[Acl, ...], zxid: i64
    ) -> None:
        """Fire a change's watches. `parent` is given for a create or a delete.

        `acl` is the znode's ACL, or the ACL that it had when it was deleted. `withhold` keeps the event for watchers
        that may not read the znode. It must run first, because firing removes the one-shot watches that it looks for.
        """
        replica = self._replica
        watches = self._watches
        parent_acl = OPEN_ACL if parent is None else self._tree.acl(parent)
        if acl is not OPEN_ACL:
            withhold(replica, event_type, path, acl)
        if parent is None:
            events = watches.changed(path)
        else:
            if parent_acl is not OPEN_ACL:
                withhold(replica, _CHILDREN_CHANGED, parent, parent_acl)
            events = watches.deleted(path, parent) if event_type is _DELETED else watches.created(path, parent)

        event: Notification[ClientConnection]
        for event in events:
            self._send_event(event, parent_acl if event.event_type is _CHILDREN_CHANGED else acl, zxid)

    @compiled
    def _send_event(self, event: Notification[ClientConnection], acl: tuple[Acl, ...], zxid: i64) -> None:
        """Send an event to the watchers that may read its znode."""
        watchers: list[ClientConnection] = event.watchers
        if self._watches.listeners:
            # A listener is a long read that began before this txn, and is still being served (`clients.frozen_reads`).
            # It may yet set a watch that this event would have fired, so it has to know of the event.
            for connection, listener in list(self._watches.listeners.items()):
                self._fan_out.catch_up(connection)
                listener(event, acl, zxid)
            if not (watchers or event.crowds):
                return

        frame: bytes = event_frame(event.event_type, event.path, zxid)
        in_crowds: i64 = self._fan_out.hold(frame, event.crowds, acl) if event.crowds else 0
        self._replica.stats.note_event(event.event_type, len(watchers) + in_crowds, len(frame))
        self._replica.load.on_event(event.path, len(watchers) + in_crowds, len(frame))
        if watchers:
            self._events_ns += _EVENT_NS + ITEM_NS * len(watchers)

        watcher: ClientConnection
        for watcher in watchers:
            if acl is OPEN_ACL or may_receive(self._replica, watcher, acl):
                self._fan_out.catch_up(watcher)
                watcher.stats.events += 1
                watcher.send_event(frame)

    def _reconfig(self, txn: ReconfigTxn, zxid: int) -> bytes:
        """Apply a membership change. Return the response, which equals that of getData on /zookeeper/config."""
        record = apply.reconfig(self._tree, zxid, txn)
        self._outstanding.retire(CONFIG, zxid)
        self._replica.role.on_config_applied()
        self._notify(_DATA_CHANGED, CONFIG, None, self._tree.acl(CONFIG), zxid)
        return record[: image_end(record)]

    @compiled
    def _multi(self, operations: tuple[int, ...], outcomes: bytes, txn: MultiTxn, zxid: i64) -> bytes:
        """Apply a multi and return its response. `operations` is empty unless a client waits for that response."""
        changes: tuple[Change, ...] = txn.changes
        if not operations:
            for change in changes:
                self._change(change, zxid, _NO_REPLY)
            return TERMINATOR

        results = []
        done: i64 = 0
        reader = Reader(outcomes)
        header = b""
        opcode: i64
        previous: i64 = _NO_REPLY
        for opcode in operations:
            if opcode != previous:
                header = result_header(opcode)
                previous = opcode
            results.append(header)
            if opcode < _FIRST_OF_KEEPER and opcode != _CHECK:  # A check changes nothing, so it is not in the txn.
                results.append(self._change(changes[done], zxid, opcode))
                done += 1
            elif opcode in CONDITIONAL_WRITES:
                # An outcome is the number of the operation's changes, and then its response (`outcomes`).
                for _ in range(reader.int32()):
                    self._change(changes[done], zxid, _NO_REPLY)
                    done += 1
                results.append(reader.buffer() or b"")
        assert done == len(changes), "a multi's request and its txn differ"
        results.append(TERMINATOR)
        return b"".join(results)

    # --- sessions -------------------------------------------------------------------------------

    @compiled
    def _create_session(self, proposal: Proposal, txn: CreateSessionTxn, zxid: i64) -> None:
        apply.apply(self._tree, zxid, txn)
        self._replica.role.on_session_opened(txn.session_id, txn.timeout_ms, proposal)
        connection = proposal.connection
        if self._replica.allows_leases:
            self._replica.expiry.on_created(txn.session_id, txn.timeout_ms)

        if isinstance(connection, ClientConnection) and connection.state is ConnectionState.CONNECTING:
            self._replica.keep_alive.begin(connection, txn.timeout_ms, proposal.started_ms)
            admit(self._replica, connection, txn.session_id, txn.timeout_ms, txn.password)
        elif not txn.timeout_ms:
            # This is a tombstone: a session with many ephemerals begins to close in steps (`leading.closing`). Its
            # client must not go on as if it still had its ephemerals.
            session_id = closing_session_id(txn.timeout_ms, txn.password) or 0
            if not txn.cxid:  # No client has requested the close.
                self._replica.client_log.on_expired(session_id, self._tree.ephemerals.get(session_id, ()))
            attached = self._replica.by_session.get(session_id)
            if attached is not None and attached.state != ConnectionState.CLOSING:
                self._end(attached, None)
            self._replica.client_log.departed.pop(session_id, None)

    def _move_session(self, session_id: int, zxid: int) -> None:
        """Apply the no-op that marks a session's move, and close the session's older connection if it is here.

        That connection could otherwise bring its old writes to the next leader, after the client has gone on elsewhere.
        """
        attached = self._replica.by_session.get(session_id)
        if attached is not None and attached.resumed_zxid < zxid:
            self._end(attached, "its session has moved to another connection")
        elif attached is not None and attached.resumed_zxid == zxid:
            attached.resumed_zxid = 0  # The session has moved to this very connection, and no move is pending now.
        self._replica.client_log.departed.pop(session_id, None)

    @compiled
    def _close_session(self, proposal: Proposal, txn: CloseSessionTxn, zxid: i64) -> None:
        apply.begin_changes(self._tree, ())
        for path in txn.paths:
            self._count_change()
            self._delete(path, zxid)
        apply.end_changes(self._tree)

        if not txn.cxid:  # No client has requested the close.
            self._replica.client_log.on_expired(txn.session_id, txn.paths)
        self._tree.close_session(txn.session_id)
        self._replica.role.on_session_closed(txn.session_id)

        if proposal.connection is not None:
            self._reply(proposal, zxid, 0, b"")
            proposal.connection.end(None)
        attached = self._replica.by_session.get(txn.session_id)
        if attached is not None:
            self._end(attached, None)


use_compiled(__name__)
