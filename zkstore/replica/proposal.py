"""A proposal: a txn under way, and the client to answer once it has been applied."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Protocol

from zkstore.model.acl import Identity
from zkstore.model.txns import CreateFields, SetDataFields, Txn

OPERATION_BYTES: Final = 400
"""The memory that each operation of a multi takes while it is under way, beside its bytes in the request."""


class Asker(Protocol):
    """Whose request it is: a client's `Conversation` here, or a `Remote`."""

    session_id: int
    identities: tuple[Identity, ...]
    is_local: bool

    def end(self, reason: str | None) -> None:
        """Take no more requests from it, for this reason."""


@dataclass(slots=True, eq=False)
class Proposal:
    """One txn between its request and its commit.

    Attributes:
        txn: what will be logged and applied; a set or create may stand here as its bare fields.
        conversation: the one that gets the answer; None where the server itself proposed it.
        xid, opcode: of the request.
        started_ms: when the request was read, on the replica's monotonic clock.
        operations: a multi's opcodes, in order, for its answer.
        size: bytes of the request's body, and what a multi's operations and an expanded ACL take on top.
        failure: an answer that is known already, because the request failed: (error code, body).
        request: its body, where there is an audit log to tell of it.
    """

    txn: Txn | SetDataFields | CreateFields
    conversation: Asker | None
    xid: int
    opcode: int
    started_ms: int
    operations: tuple[int, ...] = ()
    failure: tuple[int, bytes] | None = None
    size: int = 0
    request: bytes = b""


@dataclass(slots=True, eq=False)
class Remote:
    """A request that a learner forwarded, in the place of the client's conversation, which is the learner's.

    The learner answers its client itself, when it applies the txn: the leader only tells it which txn is the answer to
    which `ticket`, on the link that the request came by. Where it `is_local`, only the learner knows the session.
    """

    link: int
    server_id: int
    ticket: int
    session_id: int
    identities: tuple[Identity, ...]
    is_local: bool

    def end(self, reason: str | None) -> None:
        """Nothing to do: the learner ends its client's connection itself."""
