"""What a client sees of ACLs. No reply tells it more than a getACL of each znode would."""

from collections.abc import Generator
from typing import Final

from zkstore.common.slicing import batches
from zkstore.errors import NoAuthError, NoNodeError, SystemFailureError
from zkstore.model import acl as acls
from zkstore.model.acl import Acl
from zkstore.model.integers import pack_int32
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState

_COPIED_BYTES: Final = 8  # one reference for each child


def shown(replica: ReplicaState, connection: ClientConnection, acl: tuple[Acl, ...]) -> tuple[Acl, ...] | None:
    """Return an ACL as the client may see it, or None if it may not. Without ADMIN, the digests are redacted."""
    if replica.allows(acl, acls.ADMIN, connection.identities):
        return acl
    if replica.allows(acl, acls.READ, connection.identities):
        return acls.redact(acl)
    return None


def compare_children(
    replica: ReplicaState, connection: ClientConnection, parent: bytes
) -> Generator[None, None, bytes]:
    """Serve `protocol.acl_comparison`, in slices. A child that is created meanwhile is not compared."""
    tree = replica.tree
    if parent not in tree.records:
        raise NoNodeError(parent)
    alike = tree.acl(parent)
    if not replica.allows(alike, acls.READ, connection.identities):
        raise NoAuthError(parent)
    entries = set(shown(replica, connection, alike) or ())
    children = tree.children.get(parent, ())
    if not connection.try_reserve(_COPIED_BYTES * len(children), is_lasting=False):
        raise SystemFailureError(parent)

    for batch in batches(list(children), replica.settings.slices.items):
        for child in batch:
            acl = tree.acl(child)
            if acl == alike or child not in tree.records:
                continue
            if set(shown(replica, connection, acl) or ()) != entries:
                return pack_int32(1)
            alike = acl
            yield  # An ACL may have thousands of entries.
        yield
    return pack_int32(0)
