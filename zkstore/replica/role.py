"""What a server is in its ensemble, as its replica and its clients see it: one of these roles.

    leading    `leading.leader`     writes become proposals here; sessions' time is kept here
    learning   `learning`           writes go to the leader, and are answered when they come back as txns
    idle       `Idle`               no quorum, or not in step with it yet: nobody is served
    read-only  `read_only`          the same for a while, where that is allowed: only reads are served

A conversation asks its replica's role and does not care which it is. A change of role ends all conversations, because
what they had under way has an end that this server does not know.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from typing import Final, Protocol

from zkstore.model.txns import ERROR, ErrorTxn, Txn
from zkstore.replica.conversation import Conversation
from zkstore.replica.proposal import Proposal
from zkstore.replica.waiting import PendingSync
from zkstore.wire.jute import Reader
from zkstore.wire.messages import LinkMessage
from zkstore.wire.records import ConnectRequest
from zkstore.wire.versions import FIRST
from zkstore.zab.membership import Membership

Claim = tuple[int, int, int, bytes]
"""As in `wire.messages.Propose`: index in the segment, ticket, error code, the answer's body where it failed."""

UNKNOWN_TXN: Final = ErrorTxn(ERROR, 0, 0, 0, 0)
"""In place of a txn that the leader has yet to make."""


class OtherServers(Protocol):
    """What a role asks of the other servers."""

    def relay(self, link: int, message: LinkMessage) -> None:
        """Send a message on a link."""

    def confirm(self) -> int:
        """Have a quorum confirm that this server leads; the ticket that `Leading.confirmed` will get, in order.

        0 where no other server could lead, so that there is nothing to confirm.
        """

    def is_supported(self, members: Membership, without: Set[int] = frozenset()) -> bool:
        """Whether a quorum of these members is in step with this leader, so that they could go on without others.

        Those `without` do not count.
        """

    def in_step(self) -> set[int]:
        """The ids of the learners that are in step with this leader; their word counts if they are voters."""

    def away(self) -> set[int]:
        """The ids of members that are not in step with this leader, or have not said what they speak."""

    def attainable_version(self, *, goes_back: bool = False) -> int:
        """The version that the ensemble could go over to now; its present one where there is none.

        If it `goes_back`, all are taken to want to.
        """

    def go_over_alone(self, version: int) -> bool:
        """Have a server that has no members write this version; False where that cannot be."""

    def wanted_members(self) -> Membership | None:
        """Those that this server's lines name, if the same lines are a quorum's of the present members; else None."""

    def is_moving(self) -> bool:
        """Whether the ensemble has yet to agree on where its servers are, because all of them have moved."""


class Alone:
    """The `OtherServers` of an ensemble of one: there are none."""

    def relay(self, link: int, message: LinkMessage) -> None:
        """Raise AssertionError: a server alone has no links."""
        raise AssertionError(f"{message!r} on link {link}, but there is no other server")

    def confirm(self) -> int:
        """0: no other server could lead."""
        return 0

    def is_supported(self, members: Membership, without: Set[int] = frozenset()) -> bool:
        """False: no other server is in step with this one."""
        return False

    def in_step(self) -> set[int]:
        """No ids: there are no learners."""
        return set()

    def away(self) -> set[int]:
        """No ids: there are no members."""
        return set()

    def attainable_version(self, *, goes_back: bool = False) -> int:
        """The first version: there are no members to agree on another."""
        return FIRST

    def go_over_alone(self, version: int) -> bool:
        """True: nothing keeps it where it is."""
        return True

    def wanted_members(self) -> Membership | None:
        """None: a server alone has no members."""
        return None

    def is_moving(self) -> bool:
        """False: no other server has to find this one."""
        return False


ALONE: Final = Alone()


class Role(Protocol):
    """What conversations, and the replica's clock, ask of a role.

    A write's `Proposal` is to wait in the conversation until it is answered.
    """

    @property
    def is_serving(self) -> bool:
        """Whether clients may have sessions here."""

    @property
    def is_read_only(self) -> bool:
        """Whether only clients that ask for no more than reads are served."""

    @property
    def outstanding_count(self) -> int:
        """Clients' writes that have not been applied."""

    @property
    def open_count(self) -> int:
        """Writes that are in no segment yet."""

    @property
    def is_overloaded(self) -> bool:
        """Whether connections that have a write under way should not be read (globalOutstandingLimit)."""

    def has_session(self, session_id: int) -> bool:
        """Whether the session is alive."""

    def touch(self, session_id: int) -> bool:
        """The session's client is alive; False if the session is not any more."""

    def propose_request(self, conversation: Conversation, xid: int, opcode: int, body: Reader) -> Proposal:
        """Have any write proposed."""

    def propose_set(
        self, conversation: Conversation, xid: int, data: bytes, start: int, stop: int, path_length: int
    ) -> Proposal:
        """A setData whose body is data[start:stop]. `path_length` was read at `start`, and is not checked yet."""

    def propose_create(
        self, conversation: Conversation, xid: int, opcode: int, data: bytes, start: int, stop: int, path_length: int
    ) -> Proposal:
        """A create or create2, given as in `propose_set`."""

    def sync(self, conversation: Conversation, xid: int, body: bytes) -> PendingSync | None:
        """A sync: what it has to wait for in the conversation, None for nothing."""

    def open_session(self, conversation: Conversation, timeout_ms: int) -> None:
        """A client asks for a new session; `clients.connecting.admit` follows, or the conversation's end."""

    def reclaim_session(self, conversation: Conversation, request: ConnectRequest, timeout_ms: int) -> None:
        """A client asks for its session back; `clients.connecting.admit` follows, or `refuse`."""

    def identified(self, conversation: Conversation) -> None:
        """A client has got its session, or has proved an identity."""

    def session_opened(self, session_id: int, timeout_ms: int, proposal: Proposal) -> None:
        """The txn that creates a session has been applied."""

    def session_closed(self, session_id: int) -> None:
        """The txn that ends a session has been applied."""

    def config_applied(self) -> None:
        """A txn that changes the members has been applied."""

    def claim(self, txns: Iterable[Txn], claims: tuple[Claim, ...]) -> list[Proposal]:
        """The proposals of a segment that was learned: for each txn the one that waits for it, or one without a
        client."""

    def tick(self) -> None:
        """Do what is due by the replica's `now_ms`."""


def unclaimed(txns: Iterable[Txn]) -> list[Proposal]:
    """Proposals of txns that no client of this server waits for."""
    return [Proposal(txn, None, 0, 0, 0) for txn in txns]


class Idle:
    """Neither leading nor in step with a leader: there are no sessions here, and no writes.

    `reason` is what clients' connections are ended with, in the log.
    """

    is_serving = False
    is_read_only = False
    is_overloaded = False
    outstanding_count = 0
    open_count = 0

    def __init__(self, reason: str) -> None:
        self.reason = reason

    def has_session(self, session_id: int) -> bool:
        """No session is alive here."""
        return False

    def touch(self, session_id: int) -> bool:
        """No session is alive here."""
        return False

    def propose_request(self, conversation: Conversation, xid: int, opcode: int, body: Reader) -> Proposal:
        raise self._nobody_is_served()

    def propose_set(
        self, conversation: Conversation, xid: int, data: bytes, start: int, stop: int, path_length: int
    ) -> Proposal:
        raise self._nobody_is_served()

    def propose_create(
        self, conversation: Conversation, xid: int, opcode: int, data: bytes, start: int, stop: int, path_length: int
    ) -> Proposal:
        raise self._nobody_is_served()

    def sync(self, conversation: Conversation, xid: int, body: bytes) -> PendingSync | None:
        raise self._nobody_is_served()

    def _nobody_is_served(self) -> AssertionError:
        return AssertionError("a request, but no conversation has a session in a server without a leader")

    def open_session(self, conversation: Conversation, timeout_ms: int) -> None:
        """The client must look for another server."""
        conversation.end(f"no sessions are served: {self.reason}")

    def reclaim_session(self, conversation: Conversation, request: ConnectRequest, timeout_ms: int) -> None:
        """The client must look for another server; its session may well be alive there."""
        conversation.end(f"no sessions are served: {self.reason}")

    def identified(self, conversation: Conversation) -> None:
        """Nothing to do: no write of this client can reach the log."""

    def session_opened(self, session_id: int, timeout_ms: int, proposal: Proposal) -> None:
        """Nothing to do: the leader keeps the session's time."""

    def session_closed(self, session_id: int) -> None:
        """Nothing to do: the leader keeps the session's time."""

    def config_applied(self) -> None:
        """Nothing to do: nobody waits for a reconfiguration."""

    def claim(self, txns: Iterable[Txn], claims: tuple[Claim, ...]) -> list[Proposal]:
        """Proposals that no client waits for."""
        return unclaimed(txns)

    def tick(self) -> None:
        """Nothing to do: this role keeps no session's time."""
