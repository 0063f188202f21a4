"""Commits txns that a quorum has on disk: applies each one, sends its watch events, and then replies.

Because of this order, a client receives a watch event before any reply that shows the change, including the reply to
the write itself. ZooKeeper's clients rely on that.
"""

from __future__ import annotations

from typing import Any, Final, cast

from zkstore.errors import SessionMovedError
from zkstore.model import apply
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.apply import CreateBatch
from zkstore.model.integers import pack_int32
from zkstore.model.paths import CONFIG, ROOT, parent_of
from zkstore.model.record import image_end, stat_bytes_of, ttl_ms_of
from zkstore.model.txns import (
    CREATE,
    CREATE_OVERFLOWING,
    SET_DATA,
    Change,
    CloseSessionTxn,
    CreateFields,
    CreateSessionTxn,
    CreateTxn,
    DeleteTxn,
    ErrorTxn,
    MultiTxn,
    ReconfigTxn,
    SetDataFields,
    SetDataTxn,
)
from zkstore.model.watches import EventType, Notification
from zkstore.protocol import jute
from zkstore.protocol.multi import TERMINATOR, encode_result
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.responses import event_frame
from zkstore.replica.clients.events import may_receive, withhold
from zkstore.replica.clients.replies import reply_to_write, serve_deferred
from zkstore.replica.clients.sessions import admit
from zkstore.replica.connection import REPLY, REPLY_BYTES, ClientConnection
from zkstore.replica.outstanding import NEW_ZNODE
from zkstore.replica.proposal import Proposal, Requester
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState

_CREATE: Final = int(Opcode.CREATE)
_ENDED: Final = ConnectionState.ENDED


class Committer:
    """Commits one replica's proposals in zxid order, like ZooKeeper's FinalRequestProcessor."""

    __slots__ = ("_outstanding", "_replica", "_tree", "_watches")

    def __init__(self, replica: ReplicaState) -> None:
        self._replica = replica
        self._outstanding = replica.outstanding
        self._tree = replica.tree
        self._watches = replica.watches

    def commit_all(self, proposals: list[Proposal], first_zxid: int) -> None:
        """Commit all proposals of a segment. No sync may be waiting.

        This is equivalent to calling `commit` for each. But setData and plain creates, which make up most writes, are
        applied and replied to inline, which saves many function calls per txn.
        """
        tree, replica, outstanding = self._tree, self._replica, self._outstanding
        tree.deferred_counts.begin()
        if replica.extension is not None and not tree.quotas:
            replica.extension.commit_all(replica, self, proposals, first_zxid)
            return
        sets, change_records = outstanding.sets, outstanding.changes
        watches, set_data, pack = self._watches, apply.set_data, REPLY.pack
        watched, children_watched, watched_below = watches.watched, watches.children_watched, watches.watched_below
        now_ms = replica.now_ms
        siblings: CreateBatch | None = None  # The latest creates, which their parent's Stat does not include yet.
        count = latency_ms = 0  # A run of replies with equal latency, not yet added to the stats.
        started_ms = now_ms
        last: ClientConnection | None = None  # The connection that got the latest reply of the run.
        for zxid, proposal in enumerate(proposals, first_zxid):
            txn: Any = proposal.txn  # Its type depends on `kind`.
            kind = txn[0]
            tree.zxid = zxid
            if kind == SET_DATA:
                if siblings is not None:
                    siblings = self._finish_siblings(siblings)
                path = txn[4]
                body = set_data(tree, zxid, txn)
                if sets.get(path) is txn:
                    del sets[path]
                elif change_records:
                    outstanding.retire(path, zxid)
                if path in watched or watched_below:
                    self._notify_changed(path, zxid)
            elif kind == CREATE and txn[6] is None and not txn[7]:  # It has the open ACL and no owner.
                path = txn[4]
                parent = path.rpartition(b"/")[0] or ROOT
                if siblings is None or parent != siblings.parent:
                    self._finish_siblings(siblings)
                    siblings = apply.create_batch_under(tree, parent)
                    if siblings is None:
                        self.commit(proposal, zxid)
                        continue
                record = siblings.create(zxid, txn)
                if change_records.get(path) is NEW_ZNODE:
                    del change_records[path]
                elif change_records:
                    outstanding.retire(path, zxid)
                if path in watched or siblings.parent in children_watched or watched_below:
                    siblings = self._finish_siblings(siblings)
                    self._notify_created(path, parent, zxid)
                body = pack_int32(len(path)) + path
                if proposal.opcode != _CREATE:
                    body += stat_bytes_of(record)
            else:
                siblings = self._finish_siblings(siblings)
                self.commit(proposal, zxid)
                continue
            requester = proposal.connection
            if type(requester) is not ClientConnection or requester.state is _ENDED:
                continue  # No client of this server is waiting. A learner replies to its own clients.
            waiting = requester.waiting
            first = waiting.popleft()
            assert first is proposal, f"{requester!r} expected a reply to {first}, not to {proposal}"
            if proposal.started_ms != started_ms:
                if count:
                    replica.stats.note_updates(count, latency_ms)
                started_ms = proposal.started_ms
                count, latency_ms, last = 0, now_ms - started_ms, None
            if requester is not last:
                last = requester
                requester.last_response_ms = now_ms
                requester.last_latency_ms = latency_ms
                if latency_ms > requester.latency_max_ms:
                    requester.latency_max_ms = latency_ms
            count += 1
            requester.last_zxid = zxid
            requester.latency_total_ms += latency_ms
            out = requester.out
            if not out:
                replica.ready[requester] = None
            size = REPLY_BYTES + len(body)
            out.append(pack(size, proposal.xid, zxid, 0) + body)
            requester.out_bytes += 4 + size
            requester.sent += 1
            if requester.out_bytes > requester.unsent_bytes_max:
                requester.account_memory()
            if waiting and type(waiting[0]) is not Proposal:
                siblings = self._finish_siblings(siblings)
                serve_deferred(replica, requester)
        self._finish_siblings(siblings)
        if count:
            replica.stats.note_updates(count, latency_ms)

    def _finish_siblings(self, siblings: CreateBatch | None) -> CreateBatch | None:
        """Update the siblings' parent, and retire its change record unless a later txn needs it. Return None."""
        if siblings is None:
            return None
        siblings.finish()
        self._outstanding.retire(siblings.parent, siblings.zxid)
        return None

    def commit(self, proposal: Proposal, zxid: int) -> None:
        """Commit one proposal. `zxid` must follow the zxid that was committed last."""
        txn = proposal.txn
        self._tree.zxid = zxid
        if txn[0] == SET_DATA:
            body = self._set_data(cast("SetDataFields", txn), zxid)
        elif txn[0] == CREATE or txn[0] == CREATE_OVERFLOWING:
            created = cast("CreateFields", txn)
            record = self._create(created, zxid)
            body = jute.buffer(created[4])
            if proposal.opcode != _CREATE:
                body += stat_bytes_of(record)
        elif isinstance(txn, ErrorTxn):
            if proposal.connection is not None:
                self._reply_with_error(proposal, proposal.connection, zxid)
            return
        elif isinstance(txn, MultiTxn):
            body = self._multi(proposal.operations, txn, zxid)
        elif isinstance(txn, CreateSessionTxn):
            self._create_session(proposal, txn, zxid)
            return
        elif isinstance(txn, CloseSessionTxn):
            self._close_session(proposal, txn, zxid)
            return
        elif isinstance(txn, ReconfigTxn):
            body = self._reconfig(txn, zxid)
        else:
            body = self._change(cast("Change", txn), zxid)
        self._reply(proposal, zxid, 0, body)

    def _reply(self, proposal: Proposal, zxid: int, code: int, body: bytes) -> None:
        """Reply if the client is connected to this server. A learner replies to its own clients."""
        if isinstance(proposal.connection, ClientConnection):
            reply_to_write(self._replica, proposal.connection, proposal, zxid, code, body)

    def _reply_with_error(self, proposal: Proposal, connection: Requester, zxid: int) -> None:
        assert proposal.failure is not None, "an error txn has no failure to reply with"
        code, body = proposal.failure
        if proposal.opcode == Opcode.CREATE_SESSION:
            connection.end("the leader could not open a session")
        elif code == SessionMovedError.code:
            connection.end("its session has moved to another server")
        else:
            self._reply(proposal, zxid, code, body)

    # --- changes and their events ---------------------------------------------------------------

    def _change(self, txn: Change, zxid: int) -> bytes:
        """Apply one change and fire its watches. Return the znode's new encoded Stat, or b"" for a delete."""
        if isinstance(txn, SetDataTxn):
            return self._set_data(txn, zxid)
        if isinstance(txn, CreateTxn):
            return stat_bytes_of(self._create(txn, zxid))
        if isinstance(txn, DeleteTxn):
            self._delete(txn.path, zxid)
            return b""
        record = apply.set_acl(self._tree, txn)
        self._outstanding.retire(txn.path, zxid)
        return stat_bytes_of(record)

    def _set_data(self, txn: SetDataFields, zxid: int) -> bytes:
        path = txn[4]
        stat = apply.set_data(self._tree, zxid, txn)
        self._outstanding.retire_set(txn, zxid)
        if path in self._watches.watched or self._watches.watched_below:
            self._notify_changed(path, zxid)
        return stat

    def _create(self, txn: CreateFields, zxid: int) -> bytes:
        path, owner = txn[4], txn[7]
        parent = parent_of(path)
        record = apply.create(self._tree, zxid, txn)
        self._outstanding.retire(path, zxid)
        self._outstanding.retire(parent, zxid)
        if owner:
            self._outstanding.retire_ephemeral(owner, path)
            self._replica.stats.ttl_created += ttl_ms_of(owner) is not None
        watches = self._watches
        if path in watches.watched or parent in watches.children_watched or watches.watched_below:
            self._notify_created(path, parent, zxid)
        return record

    def _delete(self, path: bytes, zxid: int) -> None:
        parent = parent_of(path)
        acl = self._tree.acl(path)
        apply.delete(self._tree, zxid, path)
        self._outstanding.retire(path, zxid)
        self._outstanding.retire(parent, zxid)
        if acl is not OPEN_ACL:
            withhold(self._replica, EventType.NODE_DELETED, path, acl)
        if parent in self._watches.children_watched:
            self._withhold_child_event(parent)
        events = self._watches.deleted(path, parent)
        if events:
            self._send_events(events, acl, path, zxid)

    def _notify_changed(self, path: bytes, zxid: int) -> None:
        acl = self._tree.acl(path)
        if acl is not OPEN_ACL:
            withhold(self._replica, EventType.NODE_DATA_CHANGED, path, acl)
        self._send_events(self._watches.changed(path), acl, path, zxid)

    def _notify_created(self, path: bytes, parent: bytes, zxid: int) -> None:
        acl = self._tree.acl(path)
        if acl is not OPEN_ACL:
            withhold(self._replica, EventType.NODE_CREATED, path, acl)
        if parent in self._watches.children_watched:
            self._withhold_child_event(parent)
        self._send_events(self._watches.created(path, parent), acl, path, zxid)

    def _withhold_child_event(self, parent: bytes) -> None:
        acl = self._tree.acl(parent)
        if acl is not OPEN_ACL:
            withhold(self._replica, EventType.NODE_CHILDREN_CHANGED, parent, acl)

    def _send_events(
        self, events: list[Notification[ClientConnection]], acl: tuple[Acl, ...], path: bytes, zxid: int
    ) -> None:
        """Send events to the watchers that may read the znode. For a deleted znode, `acl` is its last ACL."""
        for event_type, where, watchers in events:
            if event_type == EventType.NODE_CHILDREN_CHANGED and where != path:
                acl = self._tree.acl(where)
            event = event_frame(event_type, where, zxid)
            self._replica.stats.note_event(event_type, len(watchers), len(event))
            for watcher in watchers:
                if acl is OPEN_ACL or may_receive(self._replica, watcher, acl):
                    watcher.send_event(event)

    def _reconfig(self, txn: ReconfigTxn, zxid: int) -> bytes:
        """Apply a membership change. Return the response, which equals that of getData on /zookeeper/config."""
        record = apply.reconfig(self._tree, zxid, txn)
        self._outstanding.retire(CONFIG, zxid)
        self._replica.role.on_config_applied()
        self._notify_changed(CONFIG, zxid)
        return record[: image_end(record)]

    def _multi(self, operations: tuple[int, ...], txn: MultiTxn, zxid: int) -> bytes:
        """Apply a multi and return its response. `operations` is empty unless a client waits for that response."""
        changed = [(change, self._change(change, zxid)) for change in txn.changes]
        if not operations:
            return TERMINATOR
        changes = iter(changed)
        results = []
        for opcode in operations:
            body = b""
            if opcode != Opcode.CHECK:
                change, body = next(changes)
                if isinstance(change, CreateTxn):
                    body = _created_body(opcode, change, body)
            results.append(encode_result(opcode, body))
        return b"".join(results) + TERMINATOR

    # --- sessions -------------------------------------------------------------------------------

    def _create_session(self, proposal: Proposal, txn: CreateSessionTxn, zxid: int) -> None:
        apply.apply(self._tree, zxid, txn)
        self._replica.role.on_session_opened(txn.session_id, txn.timeout_ms, proposal)
        connection = proposal.connection
        if isinstance(connection, ClientConnection) and connection.state == ConnectionState.CONNECTING:
            admit(self._replica, connection, txn.session_id, txn.timeout_ms, txn.password)

    def _close_session(self, proposal: Proposal, txn: CloseSessionTxn, zxid: int) -> None:
        for path in txn.paths:
            self._delete(path, zxid)
        self._tree.close_session(txn.session_id)
        self._replica.role.on_session_closed(txn.session_id)
        if proposal.connection is not None:
            self._reply(proposal, zxid, 0, b"")
            proposal.connection.end(None)
        attached = self._replica.by_session.get(txn.session_id)
        if attached is not None:
            attached.end(None)


def _created_body(opcode: int, txn: CreateTxn, stat: bytes) -> bytes:
    return jute.buffer(txn.path) if opcode == _CREATE else jute.buffer(txn.path) + stat
