"""An independent model of requests, which computes the expected reply from the tree at one zxid.

The server validates a write against its outstanding changes, with code that is optimized for speed. This model follows
the protocol directly: `plan` computes a write's effect on a tree that has applied everything before it, and
`expected_read_reply` computes a read's result. It supports only what `workloads` sends: well-formed paths and valid
flags.
"""

from collections.abc import Iterable, Sequence
from struct import Struct
from typing import Final, NamedTuple

from tools.harness.checkers import reconfig
from tools.harness.checkers.history import Call
from tools.harness.checkers.roles import with_roles
from zkstore.model import acl as acls
from zkstore.model import record as records
from zkstore.model.acl import OPEN_ACL, Acl, Identity
from zkstore.model.paths import PROTECTED, is_at_or_below, parent_of
from zkstore.model.stat import Stat, children_created, wrap32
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
from zkstore.protocol.opcodes import KEEPER_WRITES, PLAIN_CREATES, CreateMode, Opcode
from zkstore.protocol.records import (
    CheckStatRequest,
    CheckVersionRequest,
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    PathRequest,
    PathWatchRequest,
    SetAclRequest,
    SetDataRequest,
    SubtreeRequest,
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
_THIS_ZXID: Final = -2  # It stands for the zxid of the write that is being planned, which no client knows yet.

_EPHEMERAL: Final = (CreateMode.EPHEMERAL, CreateMode.EPHEMERAL_SEQUENTIAL)

Identities = tuple[Identity, ...]


class _ExpectedZnode(NamedTuple):
    """What the model tracks of a znode. `created` counts all children ever created, as a signed 32-bit number."""

    stat: Stat
    created: int
    owner: int
    acl: tuple[Acl, ...]

    def changed(self, **fields: int) -> _ExpectedZnode:
        return self._replace(stat=self.stat._replace(**fields))

    def with_children(self, difference: int) -> _ExpectedZnode:
        cversion, num_children = wrap32(self.stat.cversion + 1), self.stat.num_children + difference
        return self.changed(cversion=cversion, num_children=num_children, pzxid=_THIS_ZXID)


class ExpectedError(Exception):
    """An operation is expected to fail with this code."""

    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code


class ExpectedOutcome(NamedTuple):
    """A write's expected effect: `changes` if `code` is 0, else none.

    `failed_at` indexes a multi's failed op, and `counts` has the number of changes that each op makes.
    """

    code: int
    changes: tuple[Change, ...]
    failed_at: int = 0
    counts: tuple[int, ...] = ()


class _View:
    """A tree overlaid with the changes of a multi's earlier operations."""

    def __init__(self, tree: Tree, call: Call, time_ms: int, overflows: bool, code: int) -> None:
        self._tree = tree
        self._changed: dict[bytes, _ExpectedZnode | None] = {}
        self._identities = with_roles(tree, call.connection.identities)
        self._session_id = call.connection.session.session_id
        self._is_local = call.connection.session.began_local and self._session_id not in tree.sessions
        self._xid = call.sent_xid
        self._time_ms = time_ms
        self._overflows = overflows
        self._code = code

    def operation(self, opcode: int, request: object, order: Sequence[Change]) -> list[Change]:
        """Return the changes that one operation makes. Raise ExpectedError if it fails. For `order`, see `plan`."""
        if (
            isinstance(request, CreateRequest)
            and opcode == Opcode.CREATE_IF_NOT_EXISTS
            and self._find(_given(request.path))
        ):
            return []
        if isinstance(request, CreateRequest | CreateTtlRequest):
            return [self._create(opcode, request)]
        if isinstance(request, DeleteRequest):
            try:
                return [self._delete(request)]
            except ExpectedError as refusal:
                if opcode == Opcode.TRY_REMOVE and refusal.code in (NO_NODE, BAD_VERSION, NOT_EMPTY):
                    return []
                raise
        if isinstance(request, SubtreeRequest):
            return self._remove_recursive(request, [change.path for change in order])
        if isinstance(request, SetDataRequest):
            return [self._set_data(request)]
        if isinstance(request, SetAclRequest):
            return [self._set_acl(request)]
        assert isinstance(request, CheckVersionRequest | CheckStatRequest), f"{request!r} is no operation"
        self._check(opcode, request)
        return []

    def _check(self, opcode: int, request: CheckVersionRequest | CheckStatRequest) -> None:
        path = _given(request.path)
        if opcode == Opcode.CHECK_NOT_EXISTS and self._find(path) is None:
            return
        znode = self._get(path)
        self._require(acls.READ, znode)
        if opcode != Opcode.CHECK_NOT_EXISTS:
            _require_version(request.version, znode.stat.version)
        elif request.version in (-1, znode.stat.version):
            raise ExpectedError(NODE_EXISTS)
        if isinstance(request, CheckStatRequest):
            for expected, actual in zip(request.stat, znode.stat, strict=True):
                _require_version(expected, actual)

    def _remove_recursive(self, request: SubtreeRequest, order: Sequence[bytes]) -> list[Change]:
        top = _given(request.path)
        if parent := self._find(parent_of(top)):
            self._require(acls.DELETE, parent)
        below = [
            path for path in {*self._tree.records, *self._changed} if is_at_or_below(path, top) and self._find(path)
        ]
        codes = {NOT_EMPTY} if len(below) > request.znodes_max else set()
        for znode in map(self._get, below):
            needed = (acls.DELETE, acls.READ) if znode.stat.num_children else (acls.DELETE,)
            codes |= {NO_AUTH for each in needed if not acls.allows(znode.acl, each, self._identities)}
        if codes:
            raise ExpectedError(self._code if self._code in codes else min(codes))
        paths = order[: len(below)] if sorted(order[: len(below)]) == sorted(below) else sorted(below, reverse=True)
        return [self._delete(DeleteRequest(path, -1)) for path in paths]

    def _find(self, path: bytes) -> _ExpectedZnode | None:
        if path in self._changed:
            return self._changed[path]
        tree = self._tree
        if path not in tree.records:
            return None
        stat = tree.stat(path)
        created = children_created(stat.cversion, stat.num_children, has_overflowed=path in tree.overflowed)
        return _ExpectedZnode(stat, created, tree.stored_owner(path), tree.acl(path))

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
        zxid, time_ms, shown_owner = _THIS_ZXID, self._time_ms, owner if owner == self._session_id else 0
        stat = Stat(zxid, zxid, time_ms, time_ms, 0, 0, 0, shown_owner, len(request.data or b""), 0, zxid)
        self._changed[path] = _ExpectedZnode(stat, 0, owner, acl)
        kind, created = CREATE, parent.created + 1
        if created == 0 or (created == _COUNTER_END and self._overflows):
            kind, created = CREATE_OVERFLOWING, -created
        created = created % _COUNTER_END if created > 0 else created
        self._changed[parent_path] = parent.with_children(1)._replace(created=created)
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
        _require_version(request.version, znode.stat.version)
        if znode.stat.num_children:
            raise ExpectedError(NOT_EMPTY)
        self._changed[path] = None
        self._changed[parent_path] = parent.with_children(-1)
        return DeleteTxn(DELETE, self._session_id, self._xid, self._time_ms, path)

    def _set_data(self, request: SetDataRequest) -> SetDataTxn:
        path = _given(request.path)
        znode = self._get(path)
        self._require(acls.WRITE, znode)
        _require_version(request.version, znode.stat.version)
        version = znode.stat.version + 1
        self._changed[path] = znode.changed(
            version=version, mzxid=_THIS_ZXID, mtime_ms=self._time_ms, data_length=len(request.data or b"")
        )
        return SetDataTxn(SET_DATA, self._session_id, self._xid, self._time_ms, path, request.data, version)

    def _set_acl(self, request: SetAclRequest) -> SetAclTxn:
        path = _given(request.path)
        znode = self._get(path)
        self._require(acls.ADMIN, znode)
        _require_version(request.version, znode.stat.aversion)
        acl = tuple(Acl(perms, scheme or "", acl_id or "") for perms, scheme, acl_id in request.acl or ())
        aversion = znode.stat.aversion + 1
        self._changed[path] = znode.changed(aversion=aversion)._replace(acl=acl)
        return SetAclTxn(SET_ACL, self._session_id, self._xid, self._time_ms, path, acl, aversion)


def plan(
    tree: Tree, call: Call, time_ms: int, *, overflows: bool = False, order: Sequence[Change] = (), code: int = 0
) -> ExpectedOutcome:
    """Return the expected effect of a write on `tree`, which has applied everything before it.

    After 2147483647, sequence numbers turn negative if `overflows` is set, and otherwise restart at 0. Which one
    applies depends on the ensemble's version when the leader gets the request.

    A removeRecursive may visit siblings in any order. So the changes that the server made decide the `order` of its
    deletes, and the server's `code` decides which of two reasons to fail it meets first.
    """
    view = _View(tree, call, time_ms, overflows, code)
    request = call.request
    operations = [(call.opcode, request)] if not isinstance(request, MultiRequest) else list(request.ops)
    changes: list[Change] = []
    counts: list[int] = []
    for index, (opcode, operation) in enumerate(operations):
        try:
            made = view.operation(opcode, operation, order[len(changes) :])
        except ExpectedError as refusal:
            return ExpectedOutcome(refusal.code, (), index)
        changes += made
        counts.append(len(made))
    return ExpectedOutcome(0, tuple(changes), counts=tuple(counts))


def expected_write_reply(call: Call, planned: ExpectedOutcome, made: Iterable[bytes | None]) -> tuple[int, bytes]:
    """Return the code and body of a write's reply. `made` has each change's new record, or None for a delete."""
    request = call.request
    changes = list(zip(planned.changes, made, strict=True))
    if not isinstance(request, MultiRequest):
        return (planned.code, b"") if planned.code else (0, _response(call.opcode, request, changes))
    if planned.code:
        codes = [0] * planned.failed_at + [planned.code] + [-2] * (len(request.ops) - planned.failed_at - 1)
        return 0, b"".join(map(encode_error, codes)) + TERMINATOR
    results = []
    for (opcode, operation), count in zip(request.ops, planned.counts, strict=True):
        results.append(encode_result(opcode, _response(opcode, operation, changes[:count])))
        del changes[:count]
    return 0, b"".join(results) + TERMINATOR


def _response(opcode: int, request: object, changes: Sequence[tuple[Change, bytes | None]]) -> bytes:
    if opcode in KEEPER_WRITES:
        return jute.buffer(request.path) if isinstance(request, CreateRequest) else b""
    change, record = changes[0] if changes else (None, None)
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
    return read_path(tree, opcode, path or b"/", with_roles(tree, call.connection.identities))


def _multi_read_result(tree: Tree, call: Call, opcode: int, path: bytes | None) -> bytes:
    code, body = read_path(tree, opcode, path or b"/", with_roles(tree, call.connection.identities))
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
