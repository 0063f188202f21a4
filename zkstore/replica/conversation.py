"""One client's connection: the client's identities, what waits for its turn, and bytes out.

The life of a conversation, and what becomes of bytes in each state (`clients.requests`):

    GREETING   the first four bytes are a four-letter word, else a ConnectRequest's length
    JOINING    the session is being created; bytes wait
    PROVING    the server demands an identity: auth and sasl only, until one is proved
    SERVING    requests
    LEAVING    a closeSession is under way; bytes are dropped
    ENDED      what is in `out` is still to be sent, then the connection is to be closed

Answers come in the order of requests: what cannot be answered yet is in `waiting` (`clients.answers`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from struct import Struct
from typing import Final, Protocol

from zkstore.model import acl as acls
from zkstore.model.acl import Acl, Identity
from zkstore.model.integers import hex_text
from zkstore.model.watches import EventType, WatchKind
from zkstore.replica.long_requests import LongRequest
from zkstore.replica.proposal import Proposal
from zkstore.replica.sasl import SaslLogIn
from zkstore.replica.waiting import ConversationState, Deferred, Lookup, PendingSync

REPLY: Final = Struct(">iiqi")
"""What each answer begins with: its length, and a ReplyHeader of xid, zxid and error code."""
REPLY_BYTES: Final = 16
"""Of the ReplyHeader, which the length counts."""

# As an attribute of its class it would cost 70 ns with each answer, in Python 3.11.
_ENDED: Final = ConversationState.ENDED

_WAITING_BYTES: Final = 256  # a request that waits, beside its body
_SHARED_BYTES: Final = 64 << 10


class MemoryCounter(Protocol):
    """What a conversation asks of `connection_memory.ConnectionMemory`."""

    @property
    def unsent_bytes_max(self) -> int:
        """A client with more unsent answers than this does not read them."""

    def count(self, conversation: Conversation) -> None:
        """Weigh a connection that has grown."""

    def grant(self, conversation: Conversation, size: int, *, is_lasting: bool) -> bool:
        """Whether a connection may take so much more."""

    def forget(self, conversation: Conversation) -> None:
        """Stop counting a connection."""


class Conversation:
    """One connection's state. The socket's owner feeds `Replica.receive`, sends `out`, and calls `lost` last.

    Attributes:
        out, out_bytes: frames to be sent, in order, and their length.
        unsent_bytes_max: if they are longer, or `queued_bytes` is, the connection's memory is counted anew.
        fixed_bytes: the memory that the connection takes while it is idle.
        paused: requests were received that wait until the conversation is not blocked any more.
        state, end_reason: ENDED asks for the connection to be closed once `out` is sent; the reason is for the log,
            None where there is nothing to say.
        peer: the other side's address, host and port.
        identities: those that the client has proved; the first is where it comes from.
        identities_bytes: the size of those that it has proved, which a learner forwards with each write.
        withheld: by one-shot watch, the event that the client may not hear and the znode's ACL (`clients.events`).
        withheld_bytes: about how much memory these take.
        sasl: a log-in by SASL that has begun.
        inbox: bytes that were received and not looked at for good.
        long_request: one that is on its way, of which `inbox` has the beginning.
        waiting: what is answered later, in order.
        deferred_bytes: about how long the reads and syncs among it are, with their answers.
        held, held_bytes: requests that may not be carried out yet, where that is limited (`clients.request_throttle`).
        is_local: no other server knows the session.
        is_vouched_for: the code that opened it has checked that the client may be served; nothing more is to be proved.
        received, sent: frames, for the four-letter words; so are the fields from `established_ms` on.
    """

    __slots__ = (
        "_leave",
        "_memory",
        "_ready",
        "_was_refused",
        "deferred_bytes",
        "end_reason",
        "established_ms",
        "fixed_bytes",
        "held",
        "held_bytes",
        "identities",
        "identities_bytes",
        "inbox",
        "is_local",
        "is_vouched_for",
        "last_latency_ms",
        "last_opcode",
        "last_response_ms",
        "last_xid",
        "last_zxid",
        "latency_max_ms",
        "latency_total_ms",
        "long_request",
        "out",
        "out_bytes",
        "paused",
        "peer",
        "received",
        "sasl",
        "sent",
        "session_id",
        "state",
        "timeout_ms",
        "unsent_bytes_max",
        "waiting",
        "wants_read_only_byte",
        "withheld",
        "withheld_bytes",
    )

    def __init__(
        self,
        peer: tuple[str, int],
        ready: dict[Conversation, None],
        leave: Callable[[Conversation], None],
        established_ms: int,
        memory: MemoryCounter,
        fixed_bytes: int,
    ) -> None:
        """It puts itself among those `ready` when it has something to send, and calls `leave` when it has ended."""
        self._ready = ready
        self._leave = leave
        self._memory = memory
        self._was_refused = False  # Then it is asked each time: else it could creep on by the slack of each count.
        self.fixed_bytes = fixed_bytes
        self.sasl: SaslLogIn | None = None
        self.inbox = b""
        self.long_request: LongRequest | None = None
        self.wants_read_only_byte = True
        self.peer = peer
        self.state = ConversationState.GREETING
        self.end_reason: str | None = None
        self.out: list[bytes] = []
        self.out_bytes = 0
        self.unsent_bytes_max = 0
        self.paused = False
        self.waiting: deque[Proposal | Deferred | PendingSync | Lookup] = deque()
        self.deferred_bytes = 0
        self.held: list[bytes] = []
        self.held_bytes = 0
        self.session_id = 0
        self.is_local = False
        self.is_vouched_for = False
        self.timeout_ms = 0
        self.identities: tuple[Identity, ...] = (acls.ip_identity(peer[0]),)
        self.identities_bytes = 0
        self.withheld: dict[tuple[WatchKind, bytes], tuple[EventType, tuple[Acl, ...]]] = {}
        self.withheld_bytes = 0
        self.established_ms = established_ms
        self.received = self.sent = 0
        self.last_opcode = 0
        self.last_xid = self.last_zxid = -1
        self.last_response_ms = self.last_latency_ms = 0
        self.latency_total_ms = self.latency_max_ms = 0

    def __repr__(self) -> str:
        return (
            f"<conversation with {self.peer[0]}:{self.peer[1]}, session {hex_text(self.session_id)}, {self.state.name}>"
        )

    @property
    def has_input(self) -> bool:
        """Whether bytes were received that have not been looked at for good."""
        return bool(self.inbox)

    def drop_long_request(self) -> None:
        """Forget the long request, whether it is complete or will never be."""
        if self.long_request is not None:
            self.long_request.drop()
            self.long_request = None

    # --- memory: each of these may end any connection, also this one -------------------------------

    @property
    def queued_bytes(self) -> int:
        """The memory of its requests and answers that are under way."""
        waiting_bytes = _WAITING_BYTES * (len(self.waiting) + len(self.held))
        return self.out_bytes + self.deferred_bytes + self.held_bytes + len(self.inbox) + waiting_bytes

    def took(self, size: int = 0) -> None:
        """It holds `size` bytes more, beside what has been queued."""
        self.unsent_bytes_max -= size
        if self.queued_bytes > self.unsent_bytes_max:
            self._memory.count(self)

    def may_take(self, size: int, *, is_lasting: bool = True) -> bool:
        """Whether there is memory for something that can be refused. An answer does not last; a watch does."""
        self.unsent_bytes_max -= size
        if self.queued_bytes > self.unsent_bytes_max or self._was_refused:
            self._was_refused = not self._memory.grant(self, size, is_lasting=is_lasting)
        return not self._was_refused

    # --- bytes out --------------------------------------------------------------------------------

    def answer(self, xid: int, zxid: int, code: int, body: bytes) -> None:
        """One answer: ReplyHeader and, if nothing failed, the body."""
        if len(body) > _SHARED_BYTES:
            self.answer_in_parts(xid, zxid, code, (body,))
        else:
            self.put(REPLY.pack(REPLY_BYTES + len(body), xid, zxid, code) + body)

    def answer_in_parts(self, xid: int, zxid: int, code: int, parts: tuple[bytes, ...]) -> None:
        """One answer whose parts are not copied, so that many clients can share a long one."""
        size = sum(map(len, parts))
        if size <= _SHARED_BYTES:
            self.answer(xid, zxid, code, b"".join(parts))
            return
        self.put(REPLY.pack(REPLY_BYTES + size, xid, zxid, code))
        if self.state is not _ENDED:
            self.out += parts
            self.out_bytes += size
            self.took()

    def tell(self, event: bytes) -> None:
        """A watch event, a frame that all watchers may share."""
        self.put(event)
        if self.out_bytes > self.unsent_bytes_max:
            self.demand_reading()

    def demand_reading(self) -> None:
        """End the connection if its client does not read its answers."""
        most = self._memory.unsent_bytes_max
        if self.out_bytes > most:
            self.cut_off(f"more than {most} bytes wait for a client that does not read them")
        else:
            self.took()

    def cut_off(self, reason: str) -> None:
        """End the connection without sending what waits."""
        self.out, self.out_bytes = [], 0
        self.end(reason)
        self._ready[self] = None  # It may have ended before.

    def put(self, frame: bytes) -> None:
        """Send one frame, its length included, or a word's answer."""
        if self.state is _ENDED:
            return  # It has been cut off: a frame in the middle of another would be the last thing it sees.
        if not self.out:
            self._ready[self] = None
        self.out.append(frame)
        self.out_bytes += len(frame)
        self.sent += 1
        if self.out_bytes > self.unsent_bytes_max:
            self._memory.count(self)

    # --- the end ----------------------------------------------------------------------------------

    def end(self, reason: str | None) -> None:
        """No more input counts, and once `out` is sent the connection is to be closed."""
        if self.state is not _ENDED:
            self.state = ConversationState.ENDED
            self.end_reason = reason
            self.inbox = b""
            self.held, self.held_bytes = [], 0
            self.withheld, self.withheld_bytes = {}, 0
            self.deferred_bytes = 0
            self.drop_long_request()
            self._leave(self)
            self._ready[self] = None

    def lost(self) -> None:
        """The connection is gone; whatever was to be sent on it, too."""
        self.end(None)
        self.out, self.out_bytes = [], 0
        self._memory.forget(self)

    # --- figures ----------------------------------------------------------------------------------

    def reset_statistics(self) -> None:
        """As the word crst asks."""
        self.received = self.sent = 0
        self.last_opcode = 0
        self.last_xid = self.last_zxid = -1
        self.last_response_ms = self.last_latency_ms = 0
        self.latency_total_ms = self.latency_max_ms = 0


Word = Callable[[Conversation, bytes], bytes | None]
"""A four-letter word: the asking conversation and what follows the word; None to wait for more."""
