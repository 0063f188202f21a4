"""Turns committed and rejected proposals into audit events.

Each server logs the writes of its own clients, and every ephemeral znode that is deleted with its session. A successful
multi yields one event per change, and a failed multi yields a single event. Keeper's writes count as the
creates and deletes that they make, so one that changes nothing yields no event.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple, cast

from zkstore.errors import ZkStoreError
from zkstore.model import acl as acls
from zkstore.model.acl import Identity
from zkstore.model.paths import CONFIG
from zkstore.model.txns import CLOSE_SESSION, CREATE, CREATE_OVERFLOWING, DELETE, SET_DATA
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import CONDITIONAL_WRITES, PLAIN_CREATES, CreateMode, Opcode
from zkstore.protocol.records import Operation, SetAclRequest, decode_operation
from zkstore.replica.connection import ClientConnection
from zkstore.replica.outcomes import changes_by_operation
from zkstore.replica.proposal import Proposal

_MULTI: Final = int(Opcode.MULTI)
_RECONFIG: Final = int(Opcode.RECONFIG)
_SET_ACL: Final = int(Opcode.SET_ACL)

SESSION_ENDED: Final = "ephemeralZNodeDeletionOnSessionCloseOrExpire"

_CREATES: Final = frozenset({*PLAIN_CREATES, Opcode.CREATE_CONTAINER, Opcode.CREATE_TTL})
_OPERATIONS: Final[dict[int, str]] = {
    **dict.fromkeys(_CREATES, "create"),
    **dict.fromkeys((Opcode.DELETE, Opcode.TRY_REMOVE, Opcode.REMOVE_RECURSIVE), "delete"),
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


_RIGHTS: Final = {"c": acls.CREATE, "d": acls.DELETE, "r": acls.READ, "w": acls.WRITE, "a": acls.ADMIN}


class AuditEvent(NamedTuple):
    """One line of the audit log. Fields that are None are omitted. No `identities` means the server itself."""

    operation: str
    session_id: int | None = None
    identities: tuple[Identity, ...] = ()
    address: str | None = None
    path: bytes | None = None
    znode_type: str | None = None
    acl: str | None = None
    result: str = "success"
    user: str | None = None  # replaces the names of `identities`
    target: str | None = None  # of an operator's command


class FinishedWrite(NamedTuple):
    """A finished write, with a copy of the state that may change before its line is written."""

    proposal: Proposal
    requester: ClientConnection | None
    identities: tuple[Identity, ...]
    has_failed: bool


def finished_writes(proposals: Iterable[Proposal], *, has_failed: bool = False) -> list[FinishedWrite]:
    """Select the proposals that the audit log records."""
    found = []
    for proposal in proposals:
        requester = proposal.connection
        if isinstance(requester, ClientConnection):
            failed = has_failed or proposal.failure is not None
            found.append(FinishedWrite(proposal, requester, requester.identities, failed))
        elif not has_failed and _is_end_of_session(proposal.txn):
            found.append(FinishedWrite(proposal, None, (), has_failed=False))
    return found


def _is_end_of_session(txn: Any) -> bool:
    """Return whether the txn closes a session, or deletes an ephemeral on behalf of a closing session.

    The server issues such deletes itself when a session has too many ephemerals for one txn.
    """
    return bool(txn[0] == CLOSE_SESSION or (txn[0] == DELETE and txn[1] and not txn[2]))


def events(write: FinishedWrite) -> Iterator[AuditEvent]:
    """Yield the events of one write, in order."""
    proposal, requester, identities, has_failed = write
    txn: Any = proposal.txn  # The txn's first field determines its type.
    if not has_failed and _is_end_of_session(txn) and (requester is None or txn[0] == CLOSE_SESSION):
        for path in txn[4] if txn[0] == CLOSE_SESSION else (txn[4],):
            yield AuditEvent(SESSION_ENDED, txn[1], path=path)
        return
    operation = _OPERATIONS.get(proposal.opcode)
    if requester is None or operation is None:
        return
    opcode, request = proposal.opcode, proposal.request
    result = "failure" if has_failed else "success"
    path = znode_type = acl = None
    if not has_failed and (opcode == _MULTI or opcode in CONDITIONAL_WRITES):
        yield from _changes(AuditEvent(operation, requester.session_id, identities, requester.peer[0]), proposal)
        return
    if opcode == _RECONFIG:
        path = None if has_failed else CONFIG
    elif opcode != _MULTI:
        path = _requested_path(request) if has_failed else txn[4]
        znode_type = _requested_type(opcode, request) if opcode in _CREATES else None
        acl = _requested_acl(request) if opcode == _SET_ACL else None
    yield AuditEvent(operation, requester.session_id, identities, requester.peer[0], path, znode_type, acl, result)


def _changes(event: AuditEvent, proposal: Proposal) -> Iterator[AuditEvent]:
    """Yield an event for each change of a successful multi or conditional write."""
    opcode, body = proposal.opcode, Reader(proposal.request)
    if opcode == _MULTI:
        ops = MultiRequest.decode(body).ops
    else:
        ops = (Op(opcode, cast("Operation", decode_operation(opcode, body))),)
    done: Iterable[tuple[Any, Any]] = changes_by_operation(ops, proposal.txn, proposal.outcomes)
    for op, changes in done:
        for change in changes:
            operation = _CHANGES[change[0]]
            znode_type = _TYPES.get(op.request.flags) if operation == "create" else None
            yield event._replace(operation=operation, path=change[4], znode_type=znode_type)


def _requested_path(request: bytes) -> bytes | None:
    """Return the path at the start of a request, or None if the request is malformed."""
    try:
        return Reader(request).buffer()
    except ZkStoreError:
        return None


def _requested_type(opcode: int, request: bytes) -> str | None:
    """Return the znode type of a create request. Its flags are the last field, unless a TTL follows them."""
    end = len(request) - (8 if opcode == Opcode.CREATE_TTL else 0)
    return _TYPES.get(int.from_bytes(request[end - 4 : end], "big"))


def _requested_acl(request: bytes) -> str | None:
    try:
        return "".join(_acl_text(*entry) for entry in SetAclRequest.decode(Reader(request)).acl or ())
    except ZkStoreError:
        return None


def _acl_text(permissions: int, scheme: str | None, name: str | None) -> str:
    letters = "".join(letter for letter, bit in _RIGHTS.items() if permissions & bit)
    return f"{scheme}:{name}:{letters}"
