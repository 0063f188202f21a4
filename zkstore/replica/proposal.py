"""Proposals: txns in flight, each with the client that gets the reply once it is applied."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Protocol

from zkstore.model.acl import Identity
from zkstore.model.txns import CreateFields, SetDataFields, Txn

OPERATION_BYTES: Final = 400
"""The memory of each operation of an outstanding multi, in addition to its bytes in the request."""


class Requester(Protocol):
    """The source of a request: a `ClientConnection` of this server, or a `RemoteRequester`."""

    session_id: int
    identities: tuple[Identity, ...]
    is_local: bool

    def end(self, reason: str | None) -> None:
        """Stop accepting requests from this source. `reason` is for the log."""


@dataclass(slots=True, eq=False)
class Proposal:
    """One txn between its request and its commit.

    Attributes:
        txn: the txn to log and apply. A fast-path setData or create is a plain tuple of its fields.
        connection: the requester that gets the reply, or None if nobody waits for one.
        xid, opcode: from the request's header.
        started_ms: when the request was read, on the replica's monotonic clock.
        operations: a multi's opcodes in order, which its reply needs.
        size: the size of the request's body, plus the memory of a multi's operations and of expanded ACLs.
        failure: (error code, body) of the reply, if the request has failed.
        request: the request's body, kept only for the audit log.
    """

    txn: Txn | SetDataFields | CreateFields
    connection: Requester | None
    xid: int
    opcode: int
    started_ms: int
    operations: tuple[int, ...] = ()
    failure: tuple[int, bytes] | None = None
    size: int = 0
    request: bytes = b""


@dataclass(slots=True, eq=False)
class RemoteRequester:
    """The leader's stand-in for the client connection of a request that a learner forwarded.

    The learner replies to its client when it applies the txn. The leader only tells it, over `link`, which txn belongs
    to which `ticket`. If `is_local` is set, only the learner knows the session.
    """

    link: int
    server_id: int
    ticket: int
    session_id: int
    identities: tuple[Identity, ...]
    is_local: bool

    def end(self, reason: str | None) -> None:
        """Do nothing: the learner closes its client's connection itself."""
