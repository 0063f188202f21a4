"""Replays all committed txns in order, and checks everything that clients received against the result.

Every reply carries the zxid of the tree that it reflects, so `comparison` checks it against exactly that tree. One pass
over the history covers all replies. Each txn is also compared with its request, and with the outcome that
`expected_replies` computes from the preceding tree.
"""

import re
from typing import Final

from tools.harness.checkers import reconfig as members_
from tools.harness.checkers import roles
from tools.harness.checkers.comparison import SYSTEM_FAILURE, Comparison
from tools.harness.checkers.expected_replies import NO_AUTH, ON_LOCAL_SESSION, expected_write_reply, plan
from tools.harness.checkers.history import WRITES, Call, RunHistory
from tools.harness.checkers.verdict import Verdict
from zkstore.consensus import membership as memberships
from zkstore.model import apply
from zkstore.model import record as records
from zkstore.model.paths import parent_of
from zkstore.model.sessions import closing_session_id
from zkstore.model.txns import (
    CREATE_OVERFLOWING,
    Change,
    CloseSessionTxn,
    CreateSessionTxn,
    CreateTxn,
    DeleteTxn,
    ErrorTxn,
    MultiTxn,
    SetAclTxn,
    SetDataTxn,
    Txn,
)
from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest, CreateTtlRequest

SESSION_EXPIRED: Final = -112
SESSION_MOVED: Final = -118
_SESSION_ERRORS: Final = (SYSTEM_FAILURE, SESSION_EXPIRED, SESSION_MOVED)
_CONFIG: Final = b"/zookeeper/config"
_NUMBER: Final = re.compile(rb"\d{10}|-\d{9,10}")
_NUMBERS: Final = 1 << 32
_LAST_NUMBER: Final = (1 << 31) - 1
_WRAP_MARGIN: Final = 1 << 20
"""Within this distance of the last sequence number, numbers may restart at 0, as they do before protocol version 6."""


class Replay:
    """One pass over a history.

    Attributes:
        applied: maps (session id, xid) of each request in the history to (zxid, error code).
    """

    def __init__(self, history: RunHistory, verdict: Verdict) -> None:
        self._history = history
        self._verdict = verdict
        self._tree = history.base
        self._comparison = Comparison(history, verdict)
        self.applied = self._comparison.applied
        self._requests: dict[tuple[int, int], list[Call]] = {}
        self._owned: dict[int, set[bytes]] = {}
        self._owners: dict[bytes, int] = {}
        self._closing: set[int] = set()
        self._sequences: dict[tuple[bytes, int], int] = {}
        for channel in history.connections:
            for call in channel.calls:
                if call.opcode in WRITES:
                    self._requests.setdefault((channel.session.session_id, call.sent_xid), []).append(call)

    def run(self) -> None:
        """Replay and check the whole history."""
        ends = iter([*self._history.segment_ends, -1])
        end = next(ends)
        self._comparison.check_at(self._tree.zxid)
        for index, (zxid, txn) in enumerate(self._history.txns, 1):
            try:
                self._step(zxid, txn)
            except LookupError as error:
                self._verdict.violate("writes", zxid, f"{txn!r} does not fit the tree: {error!r} is not there")
                return
            self._comparison.check_at(zxid)
            if index == end:
                end = next(ends)
                self._tree.seal()
                self._compare_digest(zxid)
        self._compare_finals()

    # --- digests ----------------------------------------------------------------------------------

    def _compare_digest(self, zxid: int) -> None:
        digest = self._history.digests.get(zxid)
        if digest is not None:
            self._verdict.counts["digests"] += 1
            if digest != self._tree.digest:
                self._verdict.violate("digests", zxid, f"servers have {digest:016x}, replay {self._tree.digest:016x}")

    def _compare_finals(self) -> None:
        tree = self._tree
        if self._history.finals and not all(session.timeout_ms for session in tree.sessions.values()):
            self._verdict.violate("expiry at last", tree.zxid, "a session that began to close has never ended")
        for server_id, (zxid, digest) in self._history.finals.items():
            self._verdict.counts["final state"] += 1
            if (zxid, digest) != (tree.zxid, tree.digest):
                self._verdict.violate(
                    "final state",
                    zxid,
                    f"server {server_id} ends at {zxid:#x} with digest {digest:016x},"
                    f" the history at {tree.zxid:#x} with {tree.digest:016x}",
                )

    # --- txns -------------------------------------------------------------------------------------

    def _step(self, zxid: int, txn: Txn) -> None:
        self._verdict.seen[type(txn).__name__] += 1
        if isinstance(txn, CreateSessionTxn):
            self._verdict.counts["sessions"] += 1
            self._comparison.begun.add(txn.session_id)
            if txn.session_id in self._tree.sessions:
                self._verdict.violate("sessions", zxid, f"session {txn.session_id:#x} begins a second time")
            if (closing_id := closing_session_id(txn.timeout_ms, txn.password)) is not None:
                self._begin_closing(zxid, closing_id)
            apply.apply(self._tree, zxid, txn)
            return
        call = self._origin(zxid, txn)
        if isinstance(txn, CloseSessionTxn):
            self._close(zxid, txn)
            if call is not None:
                self._comparison.expected_replies[call] = 0, b""
            return
        changes = self._changes_of(zxid, txn)
        if call is None:
            if txn.session_id == 0 and isinstance(txn, DeleteTxn):
                self._check_reaping(zxid, txn)
            elif isinstance(txn, DeleteTxn) and txn.session_id in self._tree.sessions:
                self._check_slice(zxid, txn)
            for change in changes:
                self._change(zxid, change)
        else:
            self._check_txn(zxid, txn, call, changes)
        self._tree.zxid = zxid

    def _changes_of(self, zxid: int, txn: Txn) -> tuple[Change, ...]:
        if isinstance(txn, MultiTxn):
            return txn.changes
        if isinstance(txn, CreateTxn | DeleteTxn | SetDataTxn | SetAclTxn):
            return (txn,)
        if not isinstance(txn, ErrorTxn):
            apply.apply(self._tree, zxid, txn)  # A reconfig changes the data of one znode.
            self._comparison.changed(zxid, _CONFIG)
        return ()

    def _origin(self, zxid: int, txn: Txn) -> Call | None:
        """Return the request that caused a txn, or None if a server generated the txn."""
        verdict = self._verdict
        if txn.cxid == 0:
            if isinstance(txn, CloseSessionTxn):
                self._comparison.closed_by_leader.add((txn.session_id, zxid))
            return None
        verdict.counts["at most once"] += 1
        code = txn.code if isinstance(txn, ErrorTxn) else 0
        call = self._next_request(zxid, txn)
        key = txn.session_id, txn.cxid if call is None else call.xid
        if key in self.applied and call is not None and call.opcode == Opcode.CLOSE_SESSION:
            # A follower that rejoins its leader during a long close forwards it again, and the leader refuses the copy.
            if code == SESSION_EXPIRED and not self.applied[key][1]:
                return None
            if self.applied[key][1] == SESSION_MOVED:  # It has changed nothing, and the next leader may refuse too.
                del self.applied[key]
        if key in self.applied:
            verdict.violate("at most once", zxid, f"{txn!r} was applied at {self.applied[key][0]:#x} already")
        self.applied[key] = zxid, code
        if call is None:
            verdict.violate("at most once", zxid, f"no client requested {txn!r}")
            return None
        verdict.counts["real time"] += 1
        if call.floor >= zxid:
            verdict.violate("real time", zxid, f"{call!r}: {call.floor:#x} had been seen before it was sent")
        if not code and not isinstance(txn, CloseSessionTxn):  # Closing twice is harmless.
            verdict.counts["sessions"] += 1
            is_local = call.connection.session.began_local and txn.session_id not in self._comparison.begun
            if txn.session_id in self._closing or (txn.session_id not in self._tree.sessions and not is_local):
                verdict.violate("sessions", zxid, f"{call!r} was applied after the end of its session")
        return call

    def _next_request(self, zxid: int, txn: Txn) -> Call | None:
        """Return the oldest write with the txn's xid that awaits a txn, or else the last one."""
        call: Call | None = None
        for call in self._requests.get((txn.session_id, txn.cxid), ()):
            has_no_txn = call.code == SYSTEM_FAILURE and call.zxid < zxid
            if (txn.session_id, call.xid) not in self.applied and not has_no_txn:
                break
        return call

    def _check_txn(self, zxid: int, txn: Txn, call: Call, changes: tuple[Change, ...]) -> None:
        """Compare a txn with the expected outcome of its request, and then apply it."""
        verdict = self._verdict
        rule = "multi" if call.opcode == Opcode.MULTI else "writes"
        verdict.counts["writes"] += 1
        if isinstance(txn, ErrorTxn) and txn.code in _SESSION_ERRORS:
            verdict.seen[f"refused with {txn.code}"] += 1
            if txn.code == SESSION_EXPIRED and txn.session_id in self._tree.sessions:
                verdict.violate("sessions", zxid, f"{call!r} was refused as expired while its session was alive")
            self._comparison.expected_replies[call] = txn.code, b""
            return
        if call.opcode == Opcode.CLOSE_SESSION:  # It has the same xid as the writes before it, which all have txns.
            verdict.violate("at most once", zxid, f"no client requested {txn!r}")
            return
        if call.opcode == Opcode.RECONFIG:
            self._check_reconfig(zxid, txn, call)
            image = self._tree.records[_CONFIG]
            self._comparison.expected_replies[call] = (
                (txn.code, b"") if isinstance(txn, ErrorTxn) else (0, image[: records.image_end(image)])
            )
            return
        roles.check_write(self._tree, zxid, call, changes, verdict)
        overflows = any(change.kind == CREATE_OVERFLOWING for change in changes)
        code = txn.code if isinstance(txn, ErrorTxn) else 0
        planned = plan(self._tree, call, txn.time_ms, overflows=overflows, order=changes, code=code)
        if planned.code == ON_LOCAL_SESSION:
            verdict.seen["ephemerals of local sessions that were refused"] += 1
            if self._history.upgrades:
                verdict.violate("ephemerals", zxid, f"{call!r}: its session was not upgraded first")
        if rule == "multi":
            verdict.counts["multi"] += 1
            verdict.seen["multi that failed" if planned.code else "multi that succeeded"] += 1
        if planned.code != code or planned.changes != changes:
            verdict.violate(rule, zxid, f"{call!r}: the history has {txn!r}, expected is {planned!r}")
        made = [self._change(zxid, change) for change in changes]
        self._count_sequences(zxid, call, changes)
        if planned.changes == changes:
            self._comparison.expected_replies[call] = expected_write_reply(call, planned, made)

    def _check_reconfig(self, zxid: int, txn: Txn, call: Call) -> None:
        """Check that a reconfig, which is already applied, was authorized and produced the requested members."""
        verdict = self._verdict
        is_super = members_.IDENTITY in call.connection.identities
        if isinstance(txn, ErrorTxn):
            verdict.seen[f"reconfig refused with {txn.code}"] += 1
            if txn.code == NO_AUTH and is_super:
                verdict.violate("writes", zxid, f"{call!r} was denied to the super user")
            return
        verdict.seen["reconfig that succeeded"] += 1
        if not is_super:
            verdict.violate("writes", zxid, f"{call!r} was not denied: {txn!r}")
        members = memberships.parse(records.data_of(self._tree.records[_CONFIG]) or b"")
        odd = members_.mismatch(members, call.request)
        if odd or members.version != zxid:
            verdict.violate("writes", zxid, f"{call!r} made {members.format()!r}: {odd or 'another version'}")

    def _count_sequences(self, zxid: int, call: Call, changes: tuple[Change, ...]) -> None:
        request = call.request
        operations = [op.request for op in request.ops] if isinstance(request, MultiRequest) else [request]
        asked = {operation.path for operation in operations if isinstance(operation, CreateRequest | CreateTtlRequest)}
        for change in changes:
            prefix = next((path for path in asked if path and _NUMBER.fullmatch(change.path.removeprefix(path))), None)
            if not isinstance(change, CreateTxn) or change.path in asked or prefix is None:
                continue
            parent = parent_of(change.path)
            if parent not in self._tree.records:
                continue
            self._verdict.counts["sequences"] += 1
            family = parent, self._tree.stat(parent).czxid
            number = int(change.path.removeprefix(prefix)) % _NUMBERS
            before = self._sequences.get(family, -1)
            begins_again = number < _WRAP_MARGIN and _LAST_NUMBER - _WRAP_MARGIN < before <= _LAST_NUMBER
            if number <= before and not begins_again:
                self._verdict.violate("sequences", zxid, f"{call!r}: number {number} under {parent!r} is not new")
            self._sequences[family] = number

    def _check_reaping(self, zxid: int, txn: DeleteTxn) -> None:
        self._verdict.counts["writes"] += 1
        owner = self._tree.stored_owner(txn.path) if txn.path in self._tree.records else 0
        if owner != records.CONTAINER_OWNER and records.ttl_ms_of(owner) is None:
            self._verdict.violate("writes", zxid, f"{txn!r} reaps what is neither a container nor a TTL znode")

    # --- closing sessions -----------------------------------------------------------------------------

    def _begin_closing(self, zxid: int, session_id: int) -> None:
        self._verdict.seen["sessions closed in slices"] += 1
        self._closing.add(session_id)
        count = len(self._owned.get(session_id, ()))
        if count <= self._history.close_session_ephemerals_max:
            self._verdict.violate("ephemerals", zxid, f"the {count} of session {session_id:#x} do not go together")

    def _check_slice(self, zxid: int, txn: DeleteTxn) -> None:
        self._verdict.counts["ephemerals"] += 1
        if txn.session_id not in self._closing or self._owners.get(txn.path) != txn.session_id:
            self._verdict.violate("ephemerals", zxid, f"{txn!r} deletes what no closing session owns")
            return
        newest = next(reversed(self._tree.ephemerals[txn.session_id]))
        if self._tree.stat(txn.path).czxid < self._tree.stat(newest).czxid:
            self._verdict.violate("ephemerals", zxid, f"{txn.path!r} goes before {newest!r}, which is newer")

    def _close(self, zxid: int, txn: CloseSessionTxn) -> None:
        self._verdict.counts["ephemerals"] += 1
        owned = self._owned.get(txn.session_id, set())
        if owned != set(txn.paths):
            odd = sorted(owned.symmetric_difference(txn.paths))
            self._verdict.violate(
                "ephemerals", zxid, f"the end of session {txn.session_id:#x} wrongly keeps or deletes {odd}"
            )
        for path in txn.paths:
            if path in self._tree.records:
                self._delete(zxid, path)
        self._tree.close_session(txn.session_id)
        self._comparison.ended.add(txn.session_id)
        self._tree.zxid = zxid

    # --- changes ----------------------------------------------------------------------------------

    def _change(self, zxid: int, change: Change) -> bytes | None:
        """Apply one change, and fire its watches. Return the new record, or None for a delete."""
        tree, path = self._tree, change.path
        if isinstance(change, SetDataTxn):
            apply.set_data(tree, zxid, change)
            self._comparison.changed(zxid, path)
            return tree.records[path]
        if isinstance(change, CreateTxn):
            record = apply.create(tree, zxid, change)
            self._note_owner(zxid, path, change.owner)
            self._comparison.created(zxid, path, parent_of(path))
            if path == roles.ROLE:
                self._comparison.roles_changed()
            return record
        if isinstance(change, DeleteTxn):
            self._delete(zxid, path)
            return None
        record = apply.set_acl(tree, change)
        if path == roles.ROLE:
            self._comparison.roles_changed()
        return record

    def _delete(self, zxid: int, path: bytes) -> None:
        tree, parent = self._tree, parent_of(path)
        acl = tree.acl(path)
        apply.delete(tree, zxid, path)
        owner = self._owners.pop(path, None)
        if owner is not None:
            self._owned[owner].discard(path)
        self._comparison.deleted(zxid, path, acl, parent)

    def _note_owner(self, zxid: int, path: bytes, owner: int) -> None:
        if owner == 0 or owner == records.CONTAINER_OWNER or records.ttl_ms_of(owner) is not None:
            return
        self._verdict.counts["ephemerals"] += 1
        self._owners[path] = owner
        self._owned.setdefault(owner, set()).add(path)
        if owner not in self._tree.sessions:
            self._verdict.violate("ephemerals", zxid, f"{path!r} belongs to session {owner:#x}, which is gone")
