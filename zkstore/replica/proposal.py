"""Proposals: txns in flight, each with the client that gets the reply once it is applied."""

from typing import Final, Protocol, final

from zkstore.model.acl import Identity
from zkstore.model.txns import Txn
from zkstore.native import compiled, i64, use_compiled

OPERATION_BYTES: Final = 400
"""The memory of each operation of an outstanding multi, in addition to its bytes in the request."""
REQUEST_HEAD_BYTES: Final[i64] = 256
"""How many bytes of a write's body are kept. They cover the part of its first path that the slow log shows."""
LONG_WRITE_BYTES: Final[i64] = 256 * OPERATION_BYTES
"""Writes of this `size` take about a millisecond. Earlier replies are sent before such a write is applied."""


class Requester(Protocol):
    """The source of a request: a `ClientConnection` of this server, or a `RemoteRequester`."""

    session_id: int
    identities: tuple[Identity, ...]
    is_local: bool

    def end(self, reason: str | None) -> None:
        """Stop accepting requests from this source. `reason` is for the log."""


@compiled
@final
class Proposal:
    """One txn between its request and its commit.

    Attributes:
        txn: the txn to log and apply.
        connection: the requester that gets the reply, or None if nobody waits for one.
        xid, opcode: from the request's header.
        started_ms: when the request was read, on the replica's monotonic clock.
        queued_ms: how long it had waited for its turn before that.
        operations: a multi's opcodes in order, which its reply needs.
        outcomes: what its conditional operations did, if it has any (`replica.outcomes`).
        size: the size of the request's body, plus the memory of a multi's operations and of expanded ACLs.
        work_ns: the write's estimated work, which counts in the window of the client's server (`flow.window`).
        failure: (error code, body) of the reply, if the request has failed.
        request: the request's body, if the audit log or `failover` needs it. Otherwise a write that may fail keeps only
            its first bytes, so that the logs can name its path.
        identities: for `failover`, the client's identities when it sent the request.
        losses: for `failover`, how often the write has been lost in a change of leader.
    """

    __slots__ = (
        "connection",
        "failure",
        "identities",
        "losses",
        "opcode",
        "operations",
        "outcomes",
        "queued_ms",
        "request",
        "size",
        "started_ms",
        "txn",
        "work_ns",
        "xid",
    )

    @compiled
    def __init__(
        self, txn: Txn, connection: Requester | None, xid: i64, opcode: i64, started_ms: i64, size: i64 = 0
    ) -> None:
        self.txn = txn
        self.connection = connection
        self.xid = xid
        self.opcode = opcode
        self.started_ms = started_ms
        self.queued_ms: i64 = 0
        self.size = size
        self.work_ns: i64 = 0
        self.operations: tuple[int, ...] = ()
        self.outcomes = b""
        self.failure: tuple[int, bytes] | None = None
        self.request = b""
        self.identities: tuple[Identity, ...] = ()
        self.losses: i64 = 0

    def __repr__(self) -> str:
        return f"<proposal for xid {self.xid}, opcode {self.opcode}>"


@compiled
@final
class RemoteRequester:
    """The leader's stand-in for the client connection of a request that a learner forwarded.

    The learner replies to its client when it applies the txn. The leader only tells it, over `link`, which txn belongs
    to which `ticket`, the learner's number for the request. If `is_local` is set, only the learner knows the session.
    """

    __slots__ = ("identities", "is_local", "link", "server_id", "session_id", "ticket")

    @compiled
    def __init__(
        self, link: int, server_id: int, ticket: int, session_id: int, identities: tuple[Identity, ...], is_local: bool
    ) -> None:
        self.link = link
        self.server_id = server_id
        self.ticket = ticket
        self.session_id = session_id
        self.identities = identities
        self.is_local = is_local

    def end(self, reason: str | None) -> None:
        """Do nothing: the learner closes its client's connection itself."""


use_compiled(__name__)
