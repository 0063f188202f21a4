"""The learner's role: clients' writes, syncs and sessions go to the leader, and are answered when they come back.

What a client asked for waits in its conversation as on the leader, with a `Proposal` whose txn is not known yet. The
leader forwards it in the stream of segments that all servers get, and names the ticket there (a claim): so the answer
is made here by the same code as on the leader, from the txn, when it is applied. The leader keeps sessions' time; a
learner only notes which clients it has heard.

Tickets count up on one link. The role ends with the link, and with it all conversations, so none is ever waited for
on another.

Only `FORWARDED_BYTES_MAX` are on their way to the leader at once, and the rest waits here in order: a link that is
filled faster than the leader reads would be closed, and with it every client's connection.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from functools import partial
from typing import Final

from zkstore import limits
from zkstore.errors import InvariantError, PeerMessageError, RequestError, TruncatedRecordError
from zkstore.model.acl import Identity
from zkstore.model.txns import Txn
from zkstore.replica import local_sessions
from zkstore.replica.clients import connecting
from zkstore.replica.clients.answers import answer_sync
from zkstore.replica.conversation import Conversation
from zkstore.replica.proposal import OPERATION_BYTES, Proposal
from zkstore.replica.role import UNKNOWN_TXN, Claim, OtherServers
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import UNKNOWN_ZXID, ConversationState, PendingSync
from zkstore.wire.jute import Reader
from zkstore.wire.messages import (
    FORWARD,
    FORWARD_LOCAL,
    FORWARDS,
    PONG,
    REVALIDATE,
    SYNC_REQUEST,
    Forward,
    Forwards,
    LinkMessage,
    Pong,
    Revalidate,
    Revalidated,
    Synced,
    SyncRequest,
    identities_bytes,
)
from zkstore.wire.multi import MultiRequest
from zkstore.wire.opcodes import Opcode
from zkstore.wire.records import ConnectRequest

_SET_DATA = int(Opcode.SET_DATA)
_MULTI = int(Opcode.MULTI)
TOGETHER_BYTES: Final = 64 << 10  # more would keep the leader waiting for the last of them
_SHORT_IDENTITIES_BYTES: Final = 512  # so little for each outstanding write is far from filling the link
_make_forward: Final = partial(tuple.__new__, Forward)


class Learning:
    """The role of a follower or an observer: in step with the leader at the other end of `link`."""

    __slots__ = (
        "_ensemble", "_forwarded", "_has_long_identities", "_line", "_link", "_replica", "_returning", "_sent",
        "_sent_bytes", "_syncs", "_ticket", "_touched", "_unsent", "_unsent_bytes",
    )  # fmt: skip

    is_serving = True
    is_read_only = False
    open_count = 0

    def __init__(self, replica: ReplicaState, ensemble: OtherServers, link: int) -> None:
        self._replica = replica
        self._ensemble = ensemble
        self._link = link
        self._ticket = 0
        self._forwarded: dict[int, Proposal] = {}
        self._unsent: list[Forward] = []
        self._unsent_bytes = 0
        self._line: deque[tuple[int, int, LinkMessage]] = deque()  # each message after its last ticket and its size
        self._sent: deque[tuple[int, int]] = deque()
        self._sent_bytes = 0
        self._has_long_identities = False  # Until then, no write pays for having its identities measured.
        self._returning: dict[int, tuple[Conversation, ConnectRequest]] = {}
        self._syncs: dict[int, PendingSync] = {}
        self._touched: dict[int, None] = {}

    # --- figures that decide ----------------------------------------------------------------------

    @property
    def outstanding_count(self) -> int:
        """Writes that were forwarded and did not come back."""
        return len(self._forwarded)

    @property
    def is_overloaded(self) -> bool:
        """Whether connections that have a write under way should not be read."""
        replica = self._replica
        return (
            len(self._forwarded) > replica.settings.outstanding_max
            or replica.outstanding_bytes > replica.outstanding_bytes_max
            or bool(self._line)
        )

    def heed_memory(self) -> None:
        """Tell the leader at once whether memory is left: quick writes fill it before the next heartbeat."""
        self._ensemble.relay(self._link, Pong(PONG, 0, self._replica.tree.zxid, ()))

    # --- requests to the leader -------------------------------------------------------------------

    def propose_set(
        self, conversation: Conversation, xid: int, data: bytes, start: int, stop: int, path_length: int
    ) -> Proposal:
        """A setData whose body is data[start:stop]."""
        return self._forward(conversation, conversation.session_id, xid, _SET_DATA, data[start:stop])

    def propose_create(
        self, conversation: Conversation, xid: int, opcode: int, data: bytes, start: int, stop: int, path_length: int
    ) -> Proposal:
        """A create or create2 whose body is data[start:stop]."""
        body = data[start:stop]
        if conversation.is_local:
            self._upgrade_for(conversation, opcode, body)
        return self._forward(conversation, conversation.session_id, xid, opcode, body)

    def propose_request(self, conversation: Conversation, xid: int, opcode: int, body: Reader) -> Proposal:
        """Forward any write to the leader."""
        request = body.fixed(body.remaining)
        if conversation.is_local:
            self._upgrade_for(conversation, opcode, request)
        proposal = self._forward(conversation, conversation.session_id, xid, opcode, request)
        if opcode == _MULTI:
            proposal.operations = _operations(request)
            proposal.size += (size := OPERATION_BYTES * len(proposal.operations))
            self._replica.outstanding_bytes += size
        return proposal

    def _forward(self, conversation: Conversation, session_id: int, xid: int, opcode: int, body: bytes) -> Proposal:
        replica = self._replica
        self._ticket = ticket = self._ticket + 1
        proposal = Proposal(UNKNOWN_TXN, conversation, xid, opcode, replica.now_ms, (), None, len(body))
        if replica.audit is not None:
            proposal.request = body
        self._forwarded[ticket] = proposal
        replica.outstanding_bytes += len(body)
        kind = FORWARD_LOCAL if conversation.is_local else FORWARD
        identities, port = conversation.identities, conversation.peer[1]
        self._unsent.append(_make_forward((kind, ticket, session_id, xid, opcode, body, identities, port)))
        self._unsent_bytes += len(body)
        if self._unsent_bytes > TOGETHER_BYTES:
            self.send()
        return proposal

    def forward_own(self, session_id: int, opcode: int, body: bytes, identities: tuple[Identity, ...]) -> None:
        """A write of the server's own, which nobody waits for."""
        self._ticket = ticket = self._ticket + 1
        self._forwarded[ticket] = Proposal(UNKNOWN_TXN, None, 0, opcode, self._replica.now_ms)
        self._unsent.append(Forward(FORWARD_LOCAL, ticket, session_id, 0, opcode, body, identities, 0))

    def send(self) -> None:
        """Forward what has gathered, as far as the link has room. It keeps the order."""
        if self._unsent:
            self._line_up()
        line = self._line
        if not line:
            return
        sent = self._sent
        while sent and (ticket := sent[0][0]) not in self._forwarded and ticket not in self._returning:
            self._sent_bytes -= sent.popleft()[1]
        bytes_max = min(limits.FORWARDED_BYTES_MAX, self._replica.outstanding_bytes_max)
        while line and self._sent_bytes <= bytes_max:
            ticket, size, message = line.popleft()
            sent.append((ticket, size))
            self._sent_bytes += size
            self._ensemble.relay(self._link, message)

    def _line_up(self) -> None:
        """Make messages of the writes that have gathered: one, unless their identities make that too long."""
        unsent, size = self._unsent, self._unsent_bytes
        self._unsent, self._unsent_bytes = [], 0
        begin = 0
        if self._has_long_identities:
            size = 0
            for end, forward in enumerate(unsent, 1):
                size += len(forward.body) + identities_bytes(forward.identities)
                if size > TOGETHER_BYTES:
                    self._line.append((forward.ticket, size, _together(unsent[begin:end])))
                    begin, size = end, 0
            unsent = unsent[begin:]
        if unsent:
            self._line.append((unsent[-1].ticket, size, _together(unsent)))

    def _ask(self, message: SyncRequest | Revalidate, size: int = 0) -> None:
        self.send()
        self._line.append((message.ticket, size, message))
        self.send()

    def _upgrade_for(self, conversation: Conversation, opcode: int, body: bytes) -> None:
        """If this request of a session that only this server knows creates an ephemeral, the session goes ahead of it.

        The link keeps their order. Where it breaks between them, this server knows no more than the leader does: the
        server that leads then tells the client.
        """
        replica = self._replica
        if replica.settings.local_sessions_upgrading and local_sessions.needs_owner(opcode, body):
            creation = connecting.pack_creation(*replica.local.hand_over(conversation))
            self._forward(conversation, conversation.session_id, 0, Opcode.CREATE_SESSION, creation)

    def sync(self, conversation: Conversation, xid: int, body: bytes) -> PendingSync | None:
        """To be answered once all is applied here that was committed when the leader, still leading, was asked."""
        self._ticket += 1
        sync = PendingSync(UNKNOWN_ZXID, False, partial(answer_sync, self._replica, conversation), xid, body)
        self._syncs[self._ticket] = sync
        self._replica.syncs.waiting.append(sync)
        self._ask(SyncRequest(SYNC_REQUEST, self._ticket))
        return sync

    # --- sessions ---------------------------------------------------------------------------------

    def has_session(self, session_id: int) -> bool:
        """True: a conversation ends with its session, so one that asks still has it."""
        return True

    def touch(self, session_id: int) -> bool:
        """The session's client is alive, and the leader will hear of it. When the session ends, so does its
        conversation, so one that asks still has it."""
        if not self._replica.local.touch(session_id, self._replica.now_ms):
            self._touched[session_id] = None
        return True

    def take_touched(self) -> tuple[int, ...]:
        """The sessions whose clients were heard of since the last time."""
        touched = tuple(self._touched)
        self._touched.clear()
        return touched

    def open_session(self, conversation: Conversation, timeout_ms: int) -> None:
        """The leader proposes it; its id says that it began here."""
        conversation.state = ConversationState.JOINING
        body = connecting.pack_creation(timeout_ms, self._replica.make_password())
        self._forward(conversation, connecting.new_id(self._replica), 0, Opcode.CREATE_SESSION, body)

    def reclaim_session(self, conversation: Conversation, request: ConnectRequest, timeout_ms: int) -> None:
        """The leader says whether it is alive, and that it is here from now on."""
        conversation.state = ConversationState.JOINING
        self._ticket += 1
        self._returning[self._ticket] = conversation, request
        password, identities, port = request.password or b"", conversation.identities, conversation.peer[1]
        asking = Revalidate(REVALIDATE, self._ticket, request.session_id, timeout_ms, password, identities, port)
        self._ask(asking, len(password) + conversation.identities_bytes)

    def identified(self, conversation: Conversation) -> None:
        """Each forwarded request carries its client's identities, so long ones count from now on."""
        self._has_long_identities |= conversation.identities_bytes > _SHORT_IDENTITIES_BYTES

    def session_opened(self, session_id: int, timeout_ms: int, proposal: Proposal) -> None:
        """Nothing to do: the leader keeps the session's time."""

    def session_closed(self, session_id: int) -> None:
        """Stop reporting that the session's client is alive."""
        self._touched.pop(session_id, None)

    def config_applied(self) -> None:
        """Nothing to do: the leader alone acts on a new configuration."""

    # --- from the leader --------------------------------------------------------------------------

    def claim(self, txns: Iterable[Txn], claims: tuple[Claim, ...]) -> list[Proposal]:
        """Find the proposals that were forwarded among the txns. Raises InvariantError where a claim cannot be."""
        proposals = [Proposal(txn, None, 0, 0, 0) for txn in txns]
        for index, ticket, code, body in claims:
            proposal = self._forwarded.pop(ticket, None)
            if proposal is None or index >= len(proposals):
                raise InvariantError(
                    "I19",
                    self._replica.tree.zxid,
                    f"the leader claims txn {index} of {len(proposals)} for request {ticket}, which waits for none",
                )
            proposal.txn = proposals[index].txn
            proposal.failure = (code, body) if code or body else None
            proposals[index] = proposal
        return proposals

    def take(self, message: LinkMessage) -> None:
        """What the leader has to say. Raises PeerMessageError for what it would not."""
        if isinstance(message, Synced) and message.ticket in self._syncs:
            sync = self._syncs.pop(message.ticket)
            sync.zxid, sync.is_confirmed = message.zxid, True
            self._replica.syncs.answer_due(self._replica.tree.zxid)
        elif isinstance(message, Revalidated) and message.ticket in self._returning:
            conversation, request = self._returning.pop(message.ticket)
            if conversation.state != ConversationState.JOINING:
                return  # The client has left meanwhile.
            if message.timeout_ms > 0:
                password = request.password or b""
                connecting.admit(self._replica, conversation, request.session_id, message.timeout_ms, password)
            else:
                connecting.refuse(self._replica, conversation)
        else:
            raise PeerMessageError(f"{type(message).__name__}, which answers nothing that was asked")

    def tick(self) -> None:
        """Nothing to do: the leader keeps the sessions' time."""


def _together(forwards: list[Forward]) -> Forward | Forwards:
    return forwards[0] if len(forwards) == 1 else Forwards(FORWARDS, tuple(forwards))


def _operations(body: bytes) -> tuple[int, ...]:
    """The operations of a multi, for its answer; of one that makes no sense the leader knows the answer."""
    try:
        return tuple(operation.opcode for operation in MultiRequest.decode(Reader(body)).ops)
    except (RequestError, TruncatedRecordError):
        return ()
