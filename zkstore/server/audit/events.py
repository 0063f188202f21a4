"""Turns committed and rejected proposals into audit events.

Each server logs the writes of its own clients, and every ephemeral znode that is deleted with its session. A successful
multi gets one line per change, and a failed multi a single line. The conditional writes of ClickHouse Keeper are logged
as the creates and deletes that they cause, so a write that changes nothing gets no line.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Any, Final, NamedTuple, cast

from zkstore.errors import ZkStoreError
from zkstore.model import acl as acls
from zkstore.model.acl import Identity
from zkstore.model.identity_names import NO_USER, is_hash, shown_id
from zkstore.model.paths import CONFIG
from zkstore.model.txns import CLOSE_SESSION, CREATE, CREATE_OVERFLOWING, DELETE, SET_DATA, parts_of
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import CONDITIONAL_WRITES, CREATES, DELETES, CreateMode, Opcode
from zkstore.protocol.records import Operation, SetAclRequest, decode_operation
from zkstore.replica.connection import ClientConnection
from zkstore.replica.outcomes import changes_by_operation
from zkstore.replica.proposal import Proposal

_MULTI: Final = int(Opcode.MULTI)
_RECONFIG: Final = int(Opcode.RECONFIG)
_SET_ACL: Final = int(Opcode.SET_ACL)
_OWNER: Final = Identity(acls.OWNER_SCHEME, "owner")

SESSION_ENDED: Final = "ephemeralZNodeDeletionOnSessionCloseOrExpire"

# A txn may be a plain tuple, so its fields are read by position. A closeSession has all its paths at `_PATH`.
_KIND: Final = 0
_SESSION_ID: Final = 1
_CXID: Final = 2
_PATH: Final = 4

_OPERATIONS: Final[dict[int, str]] = {
    **dict.fromkeys(CREATES, "create"),
    **dict.fromkeys(DELETES, "delete"),
    Opcode.SET_DATA: "setData",
    Opcode.SET_ACL: "setAcl",
    Opcode.RECONFIG: "reconfig",
    Opcode.MULTI: "multiOperation",
}
_CHANGES: Final = {CREATE: "create", CREATE_OVERFLOWING: "create", DELETE: "delete", SET_DATA: "setData"}
_TYPES: Final[dict[int, str]] = {
    CreateMode.PERSISTENT: "persistent",
    CreateMode.PERSISTENT_SEQUENTIAL: "persistent_sequential",
    CreateMode.EPHEMERAL: "ephemeral",
    CreateMode.EPHEMERAL_SEQUENTIAL: "ephemeral_sequential",
    CreateMode.CONTAINER: "container",
    CreateMode.TTL: "persistent_with_ttl",
    CreateMode.TTL_SEQUENTIAL: "persistent_sequential_with_ttl",
}


class AuditEvent(NamedTuple):
    """One line of the audit log for each of `paths`, or a single line without a path.

    Fields that are None are omitted. If `identities` is empty, the server itself has acted.
    """

    operation: str
    session_id: int | None = None
    identities: tuple[Identity, ...] = ()
    address: str | None = None
    paths: Sequence[bytes] = ()
    znode_type: str | None = None
    acl: str | None = None
    result: str = "success"
    user: str | None = None  # replaces the names of `identities`
    target: str | None = None  # what an operator's command acts on
    forwarded_for: str | None = None  # the address that an HTTP proxy names


def events(proposals: Iterable[Proposal], *, has_failed: bool = False) -> Iterator[AuditEvent]:
    """Yield the events of finished writes, in order. With `has_failed`, all of them failed."""
    for proposal in proposals:
        txn: Any = proposal.txn
        requester = proposal.connection
        if txn[_KIND] == CLOSE_SESSION:
            paths = txn[_PATH]
            if paths and not has_failed:
                yield AuditEvent(SESSION_ENDED, txn[_SESSION_ID], paths=paths)
        elif not isinstance(requester, ClientConnection):
            # If a session has too many ephemerals for one txn, the server deletes them with txns that have no cxid.
            if txn[_KIND] == DELETE and txn[_SESSION_ID] and not txn[_CXID] and not has_failed:
                yield AuditEvent(SESSION_ENDED, txn[_SESSION_ID], paths=(txn[_PATH],))
        elif proposal.opcode in _OPERATIONS:
            is_failure = has_failed or proposal.failure is not None
            if not is_failure and (proposal.opcode == _MULTI or proposal.opcode in CONDITIONAL_WRITES):
                yield from _changes(proposal, requester)
            else:
                yield _single(proposal, requester, has_failed=is_failure)


def _who(requester: ClientConnection) -> tuple[int, tuple[Identity, ...], str]:
    """Return a client's session, identities and address."""
    identities = requester.identities
    # The first identity is always the client's address.
    if identities[1:] == (acls.SUPER,):  # Only the server's owner is super without also having a user's name.
        identities = identities[0], _OWNER
    if requester.http_address:
        identities = acls.ip_identity(requester.http_address), *identities[1:]
    host, _ = requester.peer
    return requester.session_id, identities, requester.http_address or host


def _single(proposal: Proposal, requester: ClientConnection, *, has_failed: bool) -> AuditEvent:
    """Return the only event of an ordinary write, or of any write that has failed."""
    opcode = proposal.opcode
    request = proposal.request
    txn: Any = proposal.txn
    path = None
    if opcode == _RECONFIG:
        path = None if has_failed else CONFIG
    elif opcode != _MULTI:
        path = _requested_path(request) if has_failed else txn[_PATH]

    paths = () if path is None else (path,)
    znode_type = _requested_type(opcode, request) if opcode in CREATES else None
    acl = _requested_acl(request) if opcode == _SET_ACL else None
    result = "failure" if has_failed else "success"
    return AuditEvent(_OPERATIONS[opcode], *_who(requester), paths, znode_type, acl, result)


def _changes(proposal: Proposal, requester: ClientConnection) -> Iterator[AuditEvent]:
    """Yield an event for each run of changes of one kind, in a successful multi or conditional write."""
    who = _who(requester)
    changes: Sequence[Any] = parts_of(proposal.txn)
    types = _created_types(proposal)
    for kind, run in groupby(changes, itemgetter(_KIND)):
        operation = _CHANGES[kind]
        paths = [change[_PATH] for change in run]
        if operation != "create":
            yield AuditEvent(operation, *who, paths)
            continue
        # `types` is one iterator for all runs, so each run of creates continues where the previous one has stopped.
        for znode_type, pairs in groupby(zip(paths, types, strict=False), itemgetter(1)):
            yield AuditEvent(operation, *who, [path for path, _ in pairs], znode_type)


def _created_types(proposal: Proposal) -> Iterator[str | None]:
    """Yield the type of each znode that a multi or conditional write has created.

    The types come from the request, because the txn does not record them.
    """
    opcode = proposal.opcode
    body = Reader(proposal.request)
    if opcode == _MULTI:
        ops = MultiRequest.decode(body).ops
    else:
        ops = (Op(opcode, cast("Operation", decode_operation(opcode, body))),)
    done: Iterable[tuple[Any, Any]] = changes_by_operation(ops, proposal.txn, proposal.outcomes)
    for op, changes in done:
        if changes and op.opcode in CREATES:
            yield _TYPES.get(op.request.flags)


def _requested_path(request: bytes) -> bytes | None:
    """Return the path at the start of a request, or None if the request is malformed."""
    try:
        return Reader(request).buffer()
    except ZkStoreError:
        return None


def _requested_type(opcode: int, request: bytes) -> str | None:
    """Return the znode type of a create request. Its flags are the last 4 bytes, unless an 8-byte TTL follows them."""
    end = len(request) - (8 if opcode == Opcode.CREATE_TTL else 0)
    return _TYPES.get(int.from_bytes(request[end - 4 : end], "big"))


def _requested_acl(request: bytes) -> str | None:
    try:
        return "".join(_acl_text(*entry) for entry in SetAclRequest.decode(Reader(request)).acl or ())
    except ZkStoreError:
        return None


def _acl_text(permissions: int, scheme: str | None, name: str | None) -> str:
    shown_name = _without_password(scheme, name) if name else name
    return f"{scheme}:{shown_name}:{acls.perm_letters(permissions)}"


def _without_password(scheme: str | None, name: str) -> str:
    """Return the id of an ACL entry, without anything that may be a password.

    People often write user:password by mistake, where the scheme expects a hash, only a user, or nothing.
    """
    user, colon, rest = name.partition(":")
    if scheme in ("world", "ip", "x509") or (scheme in ("sasl", "role") and not colon):
        return name
    if scheme == "digest" and is_hash(rest):
        return shown_id(scheme, name)
    return f"{user}:x" if rest else NO_USER
