"""An independent model of requests, which computes the expected reply from the tree at one zxid.

The server validates a write against its outstanding changes, with code that is optimized for speed. This model follows
the protocol directly: `plan` computes a write's effect on a tree that has applied everything before it, and
`expected_read_reply` computes a read's result. It supports only what `workloads` sends: well-formed paths and valid
flags.
"""

from __future__ import annotations

from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple

from tools.harness.checkers import reconfig
from tools.harness.checkers.history import Call
from zkstore.model import acl as acls
from zkstore.model import record as records
from zkstore.model.acl import OPEN_ACL, Acl, Identity
from zkstore.model.paths import PROTECTED, parent_of
from zkstore.model.stat import children_created
from zkstore.model.tree import Tree
from zkstore.model.txns import (
    CREATE,
    CREATE_OVERFLOWING,
    DELETE,
    SET_ACL,
    SET_DATA,
    Change,
    CreateTxn,
    DeleteTxn,
    SetAclTxn,
    SetDataTxn,
)
from zkstore.protocol import jute
from zkstore.protocol.multi import TERMINATOR, MultiRequest, encode_error, encode_result
from zkstore.protocol.opcodes import PLAIN_CREATES, CreateMode, Opcode
from zkstore.protocol.records import (
    CheckVersionRequest,
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    PathRequest,
    PathWatchRequest,
    SetAclRequest,
    SetDataRequest,
)

BAD_ARGUMENTS: Final = -8
NO_NODE: Final = -101
NO_AUTH: Final = -102
BAD_VERSION: Final = -103
NO_CHILDREN_FOR_EPHEMERALS: Final = -108
NODE_EXISTS: Final = -110
NOT_EMPTY: Final = -111

_NUMBER: Final = Struct(">i")
_SEQUENTIAL: Final = (
    CreateMode.PERSISTENT_SEQUENTIAL,
    CreateMode.EPHEMERAL_SEQUENTIAL,
    CreateMode.TTL_SEQUENTIAL,
)
ON_LOCAL_SESSION: Final = -120
_COUNTER_END: Final = 1 << 31

_EPHEMERAL: Final = (CreateMode.EPHEMERAL, CreateMode.EPHEMERAL_SEQUENTIAL)

Identities = tuple[Identity, ...]


class _ExpectedZnode(NamedTuple):
    """What the model tracks of a znode. `created` counts all children ever created, as a signed 32-bit number."""

    version: int
    aversion: int
    created: int
    num_children: int
    owner: int
    acl: tuple[Acl, ...]


class ExpectedError(Exception):
    """An operation is expected to fail with this code."""

    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code


class ExpectedOutcome(NamedTuple):
    """A write's expected effect: `changes` if `code` is 0, else none. `failed_at` indexes a multi's failed op."""

    code: int
    changes: tuple[Change, ...]
    failed_at: int = 0


class _View:
    """A tree overlaid with the changes of a multi's earlier operations."""

    def __init__(self, tree: Tree, call: Call, time_ms: int, overflows: bool) -> None:
        self._tree = tree
        self._changed: dict[bytes, _ExpectedZnode | None] = {}
        self._identities = call.connection.identities
        self._session_id = call.connection.session.session_id
        self._is_local = call.connection.session.began_local and self._session_id not in tree.sessions
        self._xid = call.xid
        self._time_ms = time_ms
        self._overflows = overflows

    def operation(self, opcode: int, request: object) -> Change | None:
        """Return the change that one operation makes, or None for a check. Raise ExpectedError if it fails."""
        if isinstance(request, CreateRequest | CreateTtlRequest):
            return self._create(opcode, request)
        if isinstance(request, DeleteRequest):
            return self._delete(request)
        if isinstance(request, SetDataRequest):
            return self._set_data(request)
        if isinstance(request, SetAclRequest):
            return self._set_acl(request)
        assert isinstance(request, CheckVersionRequest), f"{request!r} is no operation"
        znode = self._get(_given(request.path))
        self._require(acls.READ, znode)
        _require_version(request.version, znode.version)
        return None

    def _find(self, path: bytes) -> _ExpectedZnode | None:
        if path in self._changed:
            return self._changed[path]
        tree = self._tree
        if path not in tree.records:
            return None
        stat = tree.stat(path)
        created = children_created(stat.cversion, stat.num_children, has_overflowed=path in tree.overflowed)
        return _ExpectedZnode(
            stat.version, stat.aversion, created, stat.num_children, tree.stored_owner(path), tree.acl(path)
        )

    def _get(self, path: bytes) -> _ExpectedZnode:
        znode = self._find(path)
        if znode is None:
            raise ExpectedError(NO_NODE)
        return znode

    def _require(self, permission: int, znode: _ExpectedZnode) -> None:
        if not acls.allows(znode.acl, permission, self._identities):
            raise ExpectedError(NO_AUTH)

    def _create(self, opcode: int, request: CreateRequest | CreateTtlRequest) -> CreateTxn:
        if self._is_local and opcode in PLAIN_CREATES and request.flags in _EPHEMERAL:
            raise ExpectedError(ON_LOCAL_SESSION)
        path = _given(request.path)
        parent_path = parent_of(path)
        parent = self._get(parent_path)
        self._require(acls.CREATE, parent)
        if request.flags in _SEQUENTIAL:
            path += b"%010d" % parent.created
        if self._find(path) is not None:
            raise ExpectedError(NODE_EXISTS)
        if parent.owner and parent.owner != records.CONTAINER_OWNER and records.ttl_ms_of(parent.owner) is None:
            raise ExpectedError(NO_CHILDREN_FOR_EPHEMERALS)
        owner = 0
        if isinstance(request, CreateTtlRequest):
            owner = records.ttl_owner(request.ttl_ms)
        elif opcode == Opcode.CREATE_CONTAINER:
            owner = records.CONTAINER_OWNER
        elif request.flags in _EPHEMERAL:
            owner = self._session_id
        acl = tuple(Acl(perms, scheme or "", acl_id or "") for perms, scheme, acl_id in request.acl or ())
        self._changed[path] = _ExpectedZnode(0, 0, 0, 0, owner, acl)
        kind, created = CREATE, parent.created + 1
        if created == 0 or (created == _COUNTER_END and self._overflows):
            kind, created = CREATE_OVERFLOWING, -created
        self._changed[parent_path] = parent._replace(
            created=created % _COUNTER_END if created > 0 else created, num_children=parent.num_children + 1
        )
        entries = None if acl == OPEN_ACL else acl
        return CreateTxn(kind, self._session_id, self._xid, self._time_ms, path, request.data, entries, owner)

    def _delete(self, request: DeleteRequest) -> DeleteTxn:
        path = _given(request.path)
        if path in PROTECTED:
            raise ExpectedError(BAD_ARGUMENTS)
        parent_path = parent_of(path)
        parent = self._get(parent_path)
        self._require(acls.DELETE, parent)
        znode = self._get(path)
        _require_version(request.version, znode.version)
        if znode.num_children:
            raise ExpectedError(NOT_EMPTY)
        self._changed[path] = None
        self._changed[parent_path] = parent._replace(num_children=parent.num_children - 1)
        return DeleteTxn(DELETE, self._session_id, self._xid, self._time_ms, path)

    def _set_data(self, request: SetDataRequest) -> SetDataTxn:
        path = _given(request.path)
        znode = self._get(path)
        self._require(acls.WRITE, znode)
        _require_version(request.version, znode.version)
        version = znode.version + 1
        self._changed[path] = znode._replace(version=version)
        return SetDataTxn(SET_DATA, self._session_id, self._xid, self._time_ms, path, request.data, version)

    def _set_acl(self, request: SetAclRequest) -> SetAclTxn:
        path = _given(request.path)
        znode = self._get(path)
        self._require(acls.ADMIN, znode)
        _require_version(request.version, znode.aversion)
        acl = tuple(Acl(perms, scheme or "", acl_id or "") for perms, scheme, acl_id in request.acl or ())
        aversion = znode.aversion + 1
        self._changed[path] = znode._replace(aversion=aversion, acl=acl)
        return SetAclTxn(SET_ACL, self._session_id, self._xid, self._time_ms, path, acl, aversion)


def plan(tree: Tree, call: Call, time_ms: int, *, overflows: bool = False) -> ExpectedOutcome:
    """Return the expected effect of a write on `tree`, which has applied everything before it.

    After 2147483647, sequence numbers turn negative if `overflows` is set, and otherwise restart at 0. Which one
    applies depends on the ensemble's version when the leader gets the request.
    """
    view = _View(tree, call, time_ms, overflows)
    request = call.request
    operations = [(call.opcode, request)] if not isinstance(request, MultiRequest) else list(request.ops)
    changes: list[Change] = []
    for index, (opcode, operation) in enumerate(operations):
        try:
            change = view.operation(opcode, operation)
        except ExpectedError as refusal:
            return ExpectedOutcome(refusal.code, (), index)
        if change is not None:
            changes.append(change)
    return ExpectedOutcome(0, tuple(changes))


def expected_write_reply(call: Call, planned: ExpectedOutcome, made: Iterable[bytes | None]) -> tuple[int, bytes]:
    """Return the code and body of a write's reply. `made` has each change's new record, or None for a delete."""
    request = call.request
    changes = zip(planned.changes, made, strict=True)
    if not isinstance(request, MultiRequest):
        if planned.code:
            return planned.code, b""
        change, record = next(changes)
        return 0, _changed_body(call.opcode, change, record)
    if planned.code:
        codes = [0] * planned.failed_at + [planned.code] + [-2] * (len(request.ops) - planned.failed_at - 1)
        return 0, b"".join(map(encode_error, codes)) + TERMINATOR
    results = []
    for opcode, _ in request.ops:
        body = b""
        if opcode != Opcode.CHECK:
            change, record = next(changes)
            body = _changed_body(opcode, change, record)
        results.append(encode_result(opcode, body))
    return 0, b"".join(results) + TERMINATOR


def _changed_body(opcode: int, change: Change, record: bytes | None) -> bytes:
    if record is None:
        return b""
    if isinstance(change, CreateTxn):
        path = jute.buffer(change.path)
        return path if opcode == Opcode.CREATE else path + records.stat_bytes_of(record)
    return records.stat_bytes_of(record)


# --- reads ----------------------------------------------------------------------------------------


def expected_read_reply(tree: Tree, call: Call) -> tuple[int, bytes]:
    """Return the code and body of a read's reply, with children sorted by name. Watches are ignored."""
    request, opcode = call.request, call.opcode
    if opcode == Opcode.PING:
        return 0, b""
    if isinstance(request, MultiRequest):
        return 0, b"".join(
            [_multi_read_result(tree, call, op.opcode, op.request.path) for op in request.ops]
        ) + TERMINATOR
    assert isinstance(request, PathRequest | PathWatchRequest), f"the model has no reply for {call!r}"
    path = request.path
    if opcode == Opcode.SYNC:
        return 0, jute.buffer(path)
    if opcode == Opcode.GET_EPHEMERALS:
        session_id, prefix = call.connection.session.session_id, path or b""
        owned = tree.ephemerals.get(session_id, ())
        return 0, jute.buffers(sorted(path for path in owned if path.startswith(prefix)))
    return read_path(tree, opcode, path or b"/", call.connection.identities)


def _multi_read_result(tree: Tree, call: Call, opcode: int, path: bytes | None) -> bytes:
    code, body = read_path(tree, opcode, path or b"/", call.connection.identities)
    return encode_error(code) if code else encode_result(opcode, body)


def read_path(tree: Tree, opcode: int, path: bytes, identities: Identities) -> tuple[int, bytes]:
    """Return the reply to exists, getData, getChildren, getChildren2, getACL or getAllChildrenNumber."""
    record = tree.records.get(path)
    if record is None:
        return NO_NODE, b""
    acl = tree.acl(path)
    permissions = acls.READ | acls.ADMIN if opcode == Opcode.GET_ACL else acls.READ
    if not acls.allows(acl, permissions, identities):
        return NO_AUTH, b""
    if opcode == Opcode.EXISTS:
        return 0, records.stat_bytes_of(record)
    if opcode == Opcode.GET_DATA:
        return 0, record[: records.image_end(record)]
    if opcode == Opcode.GET_ACL:
        shown = acl if acls.allows(acl, acls.ADMIN, identities) else acls.redact(acl)
        return 0, jute.acl(shown) + records.stat_bytes_of(record)
    if opcode == Opcode.GET_ALL_CHILDREN_NUMBER:
        return 0, _NUMBER.pack(_descendants(tree, path, identities))
    names = jute.buffers(sorted(child[child.rindex(b"/") + 1 :] for child in tree.children.get(path, ())))
    if opcode == Opcode.GET_CHILDREN:
        return 0, names
    assert opcode == Opcode.GET_CHILDREN2, f"the model has no reply for opcode {opcode}"
    return 0, names + records.stat_bytes_of(record)


def sort_names(opcode: int, body: bytes) -> bytes:
    """Return a reply's body with its names sorted, because their order is unspecified."""
    if opcode not in (Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2, Opcode.GET_EPHEMERALS):
        return body
    reader = jute.Reader(body)
    names = reader.vector(jute.Reader.buffer)
    if names is None or None in names:
        return body
    return jute.buffers(sorted(name for name in names if name is not None)) + body[reader.offset :]


def _descendants(tree: Tree, path: bytes, identities: Identities) -> int:
    if reconfig.IDENTITY not in identities and not acls.allows(tree.acl(path), acls.READ, identities):
        return 0
    return sum(1 + _descendants(tree, child, identities) for child in tree.children.get(path, {}))


def _given(path: bytes | None) -> bytes:
    assert path is not None, "workloads name a path"
    return path


def _require_version(expected: int, actual: int) -> None:
    if expected not in (-1, actual):
        raise ExpectedError(BAD_VERSION)
