"""Rejects unauthorized writes on the receiving server, without involving the leader (enableEagerACLCheck).

Like Apache's server, this checks create, delete, setData and setACL against the locally committed ACLs, and validates
the ACL in the request. All other errors are left to the leader. The check is skipped while the client has outstanding
writes, because these may grant the permission.
"""

from zkstore.errors import InvalidAclError, NoAuthError, RequestError, TruncatedRecordError
from zkstore.model import acl as acls
from zkstore.model import paths
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import DELETES, PLAIN_CREATES, Opcode
from zkstore.protocol.records import CreateRequest, SetAclRequest, SetDataRequest, decode_operation
from zkstore.replica.connection import ClientConnection
from zkstore.replica.proposal import Proposal
from zkstore.replica.role import UNKNOWN_TXN
from zkstore.replica.state import ReplicaState


def reject_if_forbidden(
    replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, body: bytes
) -> bool:
    """Check a write. If it fails, reply without a txn and return True."""
    try:
        code = _error_code(replica, connection, opcode, Reader(body))
    except RequestError, TruncatedRecordError:
        return False
    if code:
        connection.reply(xid, 0, code, b"")
        if replica.audit is not None:
            # The audit log takes proposals, so the refusal is passed as a proposal without a txn.
            refused = Proposal(UNKNOWN_TXN, connection, xid, opcode, 0)
            refused.failure = code, b""  # The reply's error code and body.
            refused.request = body
            replica.audit([refused])
    return code != 0


def _error_code(replica: ReplicaState, connection: ClientConnection, opcode: int, body: Reader) -> int:
    """Return the error code, or 0. Raise RequestError or TruncatedRecordError if the leader has to decide."""
    requested_acl = None
    if opcode in PLAIN_CREATES:
        create = CreateRequest.decode(body)
        if opcode == Opcode.CREATE_IF_NOT_EXISTS and (create.path or b"") in replica.tree.records:
            return 0
        path = paths.requested_parent(create.path or b"")
        permission = acls.CREATE
        requested_acl = create.acl or ()
    elif opcode == Opcode.SET_ACL:
        set_acl = SetAclRequest.decode(body)
        path = set_acl.path or b""
        permission = acls.ADMIN
        requested_acl = set_acl.acl or ()
    elif opcode in DELETES:
        path = paths.requested_parent(decode_operation(opcode, body).path or b"")
        permission = acls.DELETE
    elif opcode == Opcode.SET_DATA:
        path = SetDataRequest.decode(body).path or b""
        permission = acls.WRITE
    else:
        return 0

    if requested_acl is not None:
        try:
            acls.fix_up(requested_acl, connection.identities, schemes=replica.settings.acl_schemes)
        except InvalidAclError as error:
            return error.code
    tree = replica.tree
    if path in tree.records and not replica.allows(tree.acl(path), permission, connection.identities):
        return NoAuthError.code
    return 0
