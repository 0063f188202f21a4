"""The states of a client connection, and the entries besides writes that can wait in its queue.

Replies are sent in request order, so a request that follows a write on the same connection has to wait for it.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, IntEnum, auto
from typing import Final, NamedTuple, Protocol

from zkstore.model.acl import Identity

NEVER_MS: Final = 1 << 59
"""A time that no clock reaches: the deadline if no timer is running, and `lease_ms` if no lease is needed."""

UNKNOWN_ZXID: Final = 1 << 63
"""The zxid of a sync that the leader has not replied to yet. It is larger than any real zxid."""


class ConnectionState(IntEnum):
    """The stages of a client connection. The module `connection` describes them."""

    HANDSHAKE = 0
    CONNECTING = 1
    SERVING = 2
    CLOSING = 3
    ENDED = 4
    AUTHENTICATING = 5
    REPORTING = 6


class Hold(Enum):
    """The reasons for which a connection's next request can wait. The package `flow` describes them."""

    QUORUM = auto()
    OUTPUT = auto()
    LONG_READ = auto()
    PIPELINE = auto()
    WINDOW = auto()
    TURN = auto()
    RATE = auto()


class Deferred(NamedTuple):
    """A read that is queued behind its connection's writes, with the identities that the client had when it sent it.

    `reply_bytes` is the estimated size of the reply, and `cost_ns` is the estimated work.
    """

    xid: int
    opcode: int
    body: bytes
    identities: tuple[Identity, ...]
    reply_bytes: int = 0
    cost_ns: int = 0


class FailedLogin(NamedTuple):
    """The delayed reply to a failed login, and the reason with which its connection then ends."""

    due_ms: int
    xid: int
    code: int
    body: bytes
    reason: str


@dataclass(slots=True, eq=False)
class PendingSync:
    """A sync that waits until `zxid` is applied, and a quorum has confirmed the leader since the request.

    The commit of a later proposal from the same leader also confirms the leader, because a quorum has accepted that
    proposal. `on_done` sends the reply. If the server has started the sync itself for a resumed session, `is_requested`
    is False, and no reply is sent.
    """

    zxid: int
    is_confirmed: bool
    on_done: Callable[[PendingSync], None]
    xid: int
    body: bytes
    is_complete: bool = False
    started_ms: int = 0
    is_requested: bool = True

    def complete(self) -> None:
        """Called when there is nothing left to wait for."""
        self.on_done(self)


class HistoryRead(Protocol):
    """A request that the server serves from files. It blocks its connection; see `clients.blocking_reads`."""

    xid: int
    body: bytes
    identities: tuple[Identity, ...]

    @property
    def is_connected(self) -> bool:
        """Whether the request's connection is still open, even after the reply."""

    @property
    def is_wanted(self) -> bool:
        """Whether the client is still waiting for the reply."""

    def reply(self, code: int, body: bytes) -> None:
        """Send the reply. Do nothing if the client has disconnected."""

    def log_refusal(self, what: str, cause: str) -> None:
        """Log why the client does not get `what` it has asked for."""


class SyncWaiter(Protocol):
    """An operation that waits like a sync: a `PendingSync`, or the revalidation of a session."""

    zxid: int
    is_confirmed: bool
    is_complete: bool

    def complete(self) -> None:
        """Called when there is nothing left to wait for."""


class SyncQueue:
    """The queue of one server's pending syncs and similar operations, in order of arrival, which is also zxid order.

    Attributes:
        waiting: the incomplete entries, and some that were completed out of turn.
    """

    __slots__ = ("waiting",)

    def __init__(self) -> None:
        self.waiting: deque[SyncWaiter] = deque()

    def complete_due(self, zxid: int) -> None:
        """Complete the confirmed entries that wait for nothing after `zxid`, which has been applied."""
        waiting = self.waiting
        while waiting and (waiting[0].is_complete or (waiting[0].is_confirmed and waiting[0].zxid <= zxid)):
            waiting.popleft().complete()

    def complete_before(self, zxid: int) -> None:
        """Complete the entries that precede txn `zxid`. Its commit also confirms the leader for them."""
        waiting = self.waiting
        while waiting and (waiting[0].is_complete or waiting[0].zxid < zxid):
            waiting.popleft().complete()

    def complete_all(self) -> None:
        """Complete all entries, because the proposals that they waited for were lost."""
        while self.waiting:
            self.waiting.popleft().complete()
