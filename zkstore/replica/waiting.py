"""The states of a client connection, and the entries besides writes that can wait in its queue.

Replies are sent in request order, so a request that follows a write on the same connection has to wait for it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NamedTuple, Protocol

from zkstore.model.acl import Identity

UNKNOWN_ZXID: Final = 1 << 63
"""The zxid of a sync that the leader has not replied to yet. It is larger than any real zxid."""


class ConversationState(IntEnum):
    """The stages of a client connection. The module `connection` describes them."""

    GREETING = 0
    JOINING = 1
    SERVING = 2
    LEAVING = 3
    ENDED = 4
    PROVING = 5


class Deferred(NamedTuple):
    """A read that is queued behind its connection's writes, with the identities that the client had when it sent it.

    Its last field is the estimated size of the reply.
    """

    xid: int
    opcode: int
    body: bytes
    identities: tuple[Identity, ...]
    answer_bytes: int = 0


@dataclass(slots=True, eq=False)
class PendingSync:
    """A sync that waits until `zxid` is applied, and a quorum has confirmed the leader since the request.

    The commit of a later proposal from the same leader also confirms it, because a quorum has accepted that. `on_done`
    sends the reply.
    """

    zxid: int
    is_confirmed: bool
    tell: Callable[[PendingSync], None]
    xid: int
    body: bytes
    is_answered: bool = False

    def answer(self) -> None:
        """Called when there is nothing left to wait for."""
        self.tell(self)


class Lookup(Protocol):
    """A request that the server serves from files. It blocks its connection; see `clients.history_request`."""

    xid: int
    body: bytes
    identities: tuple[Identity, ...]

    @property
    def is_wanted(self) -> bool:
        """Whether the client is still waiting for the reply."""

    def reassure(self) -> None:
        """Touch the session and send a ping reply, so that neither side times out during a slow request."""

    def answer(self, code: int, body: bytes) -> None:
        """Send the reply. Do nothing if the client has disconnected."""


class Waiting(Protocol):
    """An operation that waits like a sync: a `PendingSync`, or the revalidation of a session."""

    zxid: int
    is_confirmed: bool
    is_answered: bool

    def answer(self) -> None:
        """Called when there is nothing left to wait for."""


class Syncs:
    """The queue of one server's pending syncs and similar operations, in order of arrival, which is also zxid order.

    Attributes:
        waiting: the incomplete entries, and some that were completed out of turn.
    """

    __slots__ = ("waiting",)

    def __init__(self) -> None:
        self.waiting: deque[Waiting] = deque()

    def answer_due(self, zxid: int) -> None:
        """Complete the confirmed entries that wait for nothing after `zxid`, which has been applied."""
        waiting = self.waiting
        while waiting and (waiting[0].is_answered or (waiting[0].is_confirmed and waiting[0].zxid <= zxid)):
            waiting.popleft().answer()

    def answer_before(self, zxid: int) -> None:
        """Complete the entries that precede txn `zxid`. Its commit also confirms the leader for them."""
        waiting = self.waiting
        while waiting and (waiting[0].is_answered or waiting[0].zxid < zxid):
            waiting.popleft().answer()

    def release(self) -> None:
        """Complete all entries, because the proposals that they waited for were lost."""
        while self.waiting:
            self.waiting.popleft().answer()
