"""A memory reserve that admits small writes while the tree may not otherwise grow.

A client that fills the tree must not break other clients' locks and registrations. So each session may draw a small
share of the remaining reserve, which is refunded when the znode is deleted. Replacing a small value with one of the
same length is free. A multi that creates an ephemeral may also write back an unchanged value of any size for free. That
is how a queue's consumer claims an item, and only consumers can make room.

Reconnecting gains a client little. Sessions created after the tree filled up share a separate half of the reserve, and
get smaller shares of it. No single address can use up either half. A client that keeps reconnecting can still drain its
part with persistent znodes, which outlive their sessions. So ephemerals get a little extra room, and the next session
can still take a lock.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from zkstore import limits
from zkstore.errors import SystemFailureError
from zkstore.model import acl as acls
from zkstore.model import roles
from zkstore.model.record import IMAGE_OVERHEAD, data_of, image_end
from zkstore.model.txns import CloseSessionTxn, DeleteTxn, Txn, parts_of, paths_of
from zkstore.protocol.multi import Op
from zkstore.protocol.opcodes import CHECKS, EPHEMERAL_MODES, Opcode
from zkstore.protocol.records import (
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    SetAclRequest,
    SetDataRequest,
    SubtreeRequest,
)
from zkstore.replica.proposal import Requester
from zkstore.replica.state import ReplicaState

_ZNODE_BYTES: Final = 500  # The memory of a znode and of its `_by_path` entry, excluding path and data.
_ENTRY_BYTES: Final = 200  # The memory of the `_by_path` entry for a setData or setACL.
_SESSION_BYTES: Final = 1 << 10  # The estimated memory of a session.
_SESSIONS_BYTES_MIN: Final = 8 << 20  # New sessions get this much even if the reserve is smaller.
_OLD_PARTS: Final = 64  # A session from before the tree filled up may draw 1/64 of what is left in its pool.
_NEW_PARTS: Final = 512  # A later session may draw 1/512 of what is left in its pool.
_EPHEMERAL_EXTRA_PARTS: Final = 4  # Ephemerals may exceed a pool's size by a quarter.


class _Pool:
    """One part of the reserve, and how much of it each client address has drawn."""

    __slots__ = ("_by_host", "_drawn_bytes")

    def __init__(self) -> None:
        self._by_host: Counter[str] = Counter()
        self._drawn_bytes = 0

    def left_bytes(self, size: int, host: str) -> int:
        """Return what is left for an address in a pool of `size` bytes. One address can draw three quarters.

        The limit arises because each byte that the address itself has drawn counts as 4/3 of a byte.
        """
        return size - self._drawn_bytes - self._by_host[host] // 3

    def draw(self, host: str, size: int) -> None:
        """Draw `size` bytes, or refund them if `size` is negative."""
        self._drawn_bytes += size
        self._by_host[host] += size
        if not self._by_host[host]:
            del self._by_host[host]


class _Charge(NamedTuple):
    """What one write was charged for a znode, and the length of the value that it paid for."""

    pool: _Pool
    host: str
    session_id: int
    size: int
    data_bytes: int


class Reserve:
    """Tracks what was drawn since growth was first refused. The reserve's size is `ReplicaState.reserve_bytes`."""

    __slots__ = ("_by_path", "_by_session", "_new", "_new_sessions", "_old", "_replica", "_sessions")

    def __init__(self, replica: ReplicaState) -> None:
        self._replica = replica
        self._old = _Pool()  # for the writes of sessions that existed when the tree filled up
        self._new = _Pool()  # for the writes of later sessions and of local ones
        self._sessions = _Pool()  # for the later sessions themselves
        self._new_sessions: dict[int, str] = {}  # The address of each later session.
        self._by_session: Counter[int] = Counter()
        self._by_path: dict[bytes, list[_Charge]] = {}

    def admit_session(self, session_id: int, requester: Requester) -> bool:
        """Return whether a new session fits. Some always do, or no client could connect to delete znodes."""
        host = _host_of(requester)
        if self._sessions.left_bytes(max(self._replica.reserve_bytes, _SESSIONS_BYTES_MIN), host) < _SESSION_BYTES:
            return False
        self._sessions.draw(host, _SESSION_BYTES)
        self._new_sessions[session_id] = host
        return True

    def check_costs(self, requester: Requester, ops: Sequence[Op], acl_sizes: Sequence[int]) -> list[tuple[int, int]]:
        """Return the costs of one write's operations, for `charge`. Raise SystemFailureError if they are too high.

        Each cost is the memory that the operation adds, and the length of the value that it writes.
        """
        deletes = any(type(op.request) in (DeleteRequest, SubtreeRequest) for op in ops)
        claims = any(_creates_ephemeral(op.request) for op in ops)  # as when a consumer claims a queue's item
        costs = []
        requests = []
        for (opcode, request), acl_size in zip(ops, acl_sizes, strict=True):
            is_there = opcode == Opcode.CREATE_IF_NOT_EXISTS and self._replica.outstanding.get(request.path or b"")
            # A createIfNotExists of an existing znode adds nothing, unless this multi may delete the znode first.
            if opcode in CHECKS or (is_there and not deletes):
                costs.append((0, 0))
            else:
                is_free = claims and self._keeps_value(request)
                costs.append((0, 0) if is_free else self._cost(request, acls.MEMORY_PER_BYTE * acl_size))
                requests.append(request)

        if not self._replica.reserve_bytes and any(type(each) is SetDataRequest for each in requests):
            # With no reserve, the server is over its limit. Even a value of the same length may then be too much,
            # because a running checkpoint keeps the old value in memory.
            raise SystemFailureError
        if size := sum(size for size, _ in costs):
            pool = self._pool_of(requester)
            pool_bytes = self._replica.reserve_bytes // 2
            if all(map(_creates_ephemeral, requests)):
                pool_bytes += pool_bytes // _EPHEMERAL_EXTRA_PARTS
            parts = _OLD_PARTS if pool is self._old else _NEW_PARTS
            share_bytes = pool.left_bytes(pool_bytes, _host_of(requester)) // parts
            if self._by_session[requester.session_id] + size > share_bytes:
                raise SystemFailureError
        return costs

    def charge(
        self, requester: Requester, done: Iterable[tuple[Op, tuple[Txn, ...]]], costs: Sequence[tuple[int, int]]
    ) -> None:
        """Charge for a write that has passed all checks. `done` has each operation with its changes."""
        pool = self._pool_of(requester)
        host = _host_of(requester)
        for (_, changes), (size, data_bytes) in zip(done, costs, strict=True):
            if size and changes:
                [path] = paths_of(changes[0])
                self._by_path.setdefault(path, []).append(_Charge(pool, host, requester.session_id, size, data_bytes))
                self._by_session[requester.session_id] += size
                pool.draw(host, size)

    def refund(self, txn: Txn) -> None:
        """Refund the charges for the znodes that a txn deletes, and for the session that it closes."""
        if isinstance(txn, CloseSessionTxn) and txn.session_id in self._new_sessions:
            self._sessions.draw(self._new_sessions.pop(txn.session_id), -_SESSION_BYTES)
        # Only a znode's last change counts, because a multi can delete and re-create it.
        last = {path: part for part in parts_of(txn) for path in paths_of(part) if path in self._by_path}
        for path, part in last.items():
            if isinstance(part, DeleteTxn | CloseSessionTxn):
                for charge in self._by_path.pop(path):
                    charge.pool.draw(charge.host, -charge.size)
                    self._by_session[charge.session_id] -= charge.size
                    if not self._by_session[charge.session_id]:
                        del self._by_session[charge.session_id]

    def _pool_of(self, requester: Requester) -> _Pool:
        return self._new if requester.is_local or requester.session_id in self._new_sessions else self._old

    def _keeps_value(self, request: object) -> bool:
        if type(request) is not SetDataRequest:
            return False
        record = self._replica.tree.records.get(request.path or b"")
        return record is not None and data_of(record) == request.data

    def _shrinks_role(self, request: SetAclRequest, acl_bytes: int) -> bool:
        """Return whether a setACL shortens a role. Removing a member must work however short memory is."""
        path = request.path or b""
        tree = self._replica.tree
        is_role = tree.roles.are_in_force and path.startswith(roles.PREFIX) and path in tree.extras_by_path
        return is_role and acl_bytes < acls.MEMORY_PER_BYTE * acls.expanded_bytes(tree.acl(path))

    def _cost(self, request: object, acl_bytes: int) -> tuple[int, int]:
        """Return the memory that an operation adds to the tree, and the length of the value that it writes."""
        if isinstance(request, CreateRequest | CreateTtlRequest):
            data_bytes = len(request.data or b"")
            return _ZNODE_BYTES + len(request.path or b"") + data_bytes + acl_bytes, data_bytes
        if isinstance(request, SetAclRequest) and acl_bytes and not self._shrinks_role(request, acl_bytes):
            return _ENTRY_BYTES + len(request.path or b"") + acl_bytes, 0
        if not isinstance(request, SetDataRequest):
            return 0, 0

        path = request.path or b""
        data_bytes = len(request.data or b"")
        added_bytes = data_bytes
        if data_bytes <= limits.SMALL_VALUE_BYTES_MAX:
            record = self._replica.tree.records.get(path)
            stored_bytes = 0 if record is None else image_end(record) - IMAGE_OVERHEAD  # the data's length
            charged_bytes = max((charge.data_bytes for charge in self._by_path.get(path, ())), default=0)
            added_bytes -= max(stored_bytes, charged_bytes)
        if added_bytes <= 0:
            return 0, data_bytes
        return _ENTRY_BYTES + len(path) + added_bytes, data_bytes


def _creates_ephemeral(request: object) -> bool:
    return type(request) is CreateRequest and request.flags in EPHEMERAL_MODES


def _host_of(requester: Requester) -> str:
    """Return the client's IP address, which is its first identity."""
    return requester.identities[0].id if requester.identities else ""
