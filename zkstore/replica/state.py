"""What all parts of a replica share: the tree, the clients, the clocks, and the segments that await their commit.

Whatever serves clients or takes a role is given this state. It reads and changes it, and knows nothing of the `Replica`
above, which says when.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from zkstore import limits, quick
from zkstore.model import acl as acls
from zkstore.model.acl import OPEN_ACL, Acl, Identity
from zkstore.model.sessions import SessionTracker, first_session_id
from zkstore.model.tree import Tree
from zkstore.model.txns import Txn
from zkstore.model.watches import Watches
from zkstore.replica.connection_memory import ConnectionMemory
from zkstore.replica.conversation import Conversation, Word
from zkstore.replica.figures import Figures
from zkstore.replica.listings import Listings
from zkstore.replica.local_sessions import LocalSessions
from zkstore.replica.long_requests import Arrivals
from zkstore.replica.mirrors import Mirrors
from zkstore.replica.outstanding import Outstanding
from zkstore.replica.proposal import Proposal
from zkstore.replica.role import Idle, Role
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.waiting import Lookup, Syncs
from zkstore.wire.records import ConnectRequest
from zkstore.wire.segment import Segment

_DIGEST_EVERY_TXNS: Final = 128
_DIGESTS_KEPT: Final = 1024
_NOTICES_MAX: Final = 20


class Audit(Protocol):
    """Where writes are told of, applied or refused."""

    def __call__(self, proposals: Sequence[Proposal], *, has_failed: bool = False) -> None:
        """These have come to their end; they `has_failed` all, or each as it says."""


class Witness(Protocol):
    """Looks on while txns are applied, one by one.

    Attributes:
        digests: (zxid, digest) by another implementation's rules, in place of `ReplicaState.digests`.
    """

    digests: deque[tuple[int, int]]

    def before(self, txn: Txn) -> None:
        """This one is about to be applied."""

    def after(self, zxid: int, txn: Txn) -> None:
        """Called once the txn has been applied."""


class ReplicaState:
    """One server's state, and the clients that talk to it.

    Attributes:
        tree: what is committed; reads see this and nothing else.
        passes: the compiled ones, which do the plain part of a batch; None where Python does it all.
        role: what this server is in its ensemble; what a client's write does is up to it.
        outstanding: the tree as it will be once what the leader has proposed is applied; empty elsewhere.
        outstanding_bytes: clients' writes that are under way from this server.
        outstanding_bytes_max: beyond it clients have to wait. The server lowers it where memory is small.
        stalled: conversations whose next write waits for that reason, in order.
        memory: what the connections hold, and may.
        learned_zxid, learned_crc: where what has been learned or proposed ends; the tree, where nothing is under way.
        applied_crc: of the last segment applied.
        arrivals: long requests that are on their way.
        pending_count: txns that await their commit.
        epoch_zxid: where the present leader's epoch begins; all that was committed in earlier ones is in the tree.
        newcomers, newcomers_until_ms: clients that have no session yet, and how long they may wait for a leader; see
            `clients.newcomers`.
        held: those of them that wait because this server is about to be in another ensemble; None while it is not.
        next_session_id, make_password: for the next session.
        listings: children's names as they are answered.
        watches: which client watches which path.
        mirrors: the streams of clients that keep a copy of a subtree.
        syncs: of clients here, that wait for something.
        tracker: live sessions and when they expire; on the leader only.
        local: sessions that only this server knows.
        joined: conversations that have their session, and may have sent something after their ConnectRequest.
        attached: session id to the conversation that has it here.
        ready: conversations with bytes to send or to be closed, in order; the server empties it, and never replaces it.
        conversations: all that have not ended, in order of arrival.
        remember: answers a request for history, now or later; set by a server that offers it.
        words: the four-letter words, set by the server.
        audit: is told of all writes that have come to their end; set by a server that keeps such a log.
        send_early: sends what is in `ready` and does nothing else, in the midst of a commit; set by the server.
        digests: (zxid, digest of the tree), the newest last; every 128 txns or so, at the ends of segments.
        witness: is shown each txn, before and after it is applied; None where nobody looks, which is quicker.
        notices: what the server should log; it empties the list.
        is_memory_tight: set by the server, when it is at the limit of its memory and when it is not any more.
        refuses_growth: creates and new data get an error, on the leader; see `leading.memory_limit`.
        reserve_bytes: what small writes may take all the same; see `leading.reserve`. The server sets it.
    """

    __slots__ = (  # more attributes than a dictionary of instances shares: 0.7 us of a segment
        "_digest_due_zxid",
        "_pending",
        "applied_crc",
        "arrivals",
        "attached",
        "audit",
        "conversations",
        "digests",
        "epoch_zxid",
        "figures",
        "frame_bytes_max",
        "held",
        "is_memory_tight",
        "joined",
        "learned_crc",
        "learned_zxid",
        "listings",
        "local",
        "make_password",
        "memory",
        "mirrors",
        "newcomers",
        "newcomers_until_ms",
        "next_session_id",
        "notices",
        "now_ms",
        "outstanding",
        "outstanding_bytes",
        "outstanding_bytes_max",
        "passes",
        "pending_count",
        "ready",
        "refuses_growth",
        "remember",
        "reserve_bytes",
        "role",
        "send_early",
        "settings",
        "stalled",
        "syncs",
        "time_ms",
        "tracker",
        "tree",
        "watches",
        "witness",
        "words",
    )

    def __init__(
        self,
        tree: Tree,
        settings: ReplicaSettings,
        *,
        now_ms: int,
        time_ms: int,
        last_crc: int,
        make_password: Callable[[], bytes],
    ) -> None:
        """Start from a recovered tree, idle; `last_crc` is of the segment that it ends with, 0 if there is none."""
        self.settings = settings
        self.passes = quick.passes if settings.compiled else None
        self.now_ms = now_ms
        self.time_ms = time_ms
        self.frame_bytes_max = settings.frame_bytes_max
        self.watches: Watches[Conversation] = Watches()
        self.mirrors = Mirrors(self)
        self.memory = ConnectionMemory(self)
        self.stalled: dict[Conversation, None] = {}
        self.reserve_bytes = 0
        self.tracker = SessionTracker(settings.tick_ms)
        self.local = LocalSessions(settings.tick_ms)
        self.attached: dict[int, Conversation] = {}
        self.newcomers: dict[Conversation, ConnectRequest] = {}
        self.newcomers_until_ms = now_ms
        self.held: dict[Conversation, ConnectRequest] | None = None
        self.conversations: dict[Conversation, None] = {}
        self.ready: dict[Conversation, None] = {}
        self.figures = Figures()
        self.arrivals = Arrivals()
        self.remember: Callable[[Lookup], None] | None = None
        self.words: dict[bytes, Word] = {}
        self.is_memory_tight = self.refuses_growth = False
        self.audit: Audit | None = None
        self.send_early: Callable[[], None] | None = None
        self.witness: Witness | None = None
        self.notices: list[str] = []
        self.make_password = make_password
        self.next_session_id = first_session_id(settings.server_id, time_ms)
        self.role: Role = Idle("the server is starting")
        self.outstanding_bytes = 0
        self.outstanding_bytes_max = limits.OUTSTANDING_BYTES_MAX
        self.pending_count = 0
        self.epoch_zxid = 0
        self.syncs = Syncs()
        self.joined: dict[Conversation, None] = {}
        self._pending: deque[tuple[Segment, list[Proposal]]] = deque()
        self._set_tree(tree, last_crc)

    def _set_tree(self, tree: Tree, crc: int) -> None:
        self.tree = tree
        self.learned_zxid = tree.zxid
        self.learned_crc = self.applied_crc = crc
        self.listings = Listings(tree)
        self.outstanding = Outstanding(tree)
        self.digests: deque[tuple[int, int]] = deque(maxlen=_DIGESTS_KEPT)
        self._keep_digest()

    def notice(self, text: str) -> None:
        """A message for the operator; the server logs it. Bounded: more is dropped."""
        if len(self.notices) < _NOTICES_MAX:
            self.notices.append(text)

    @property
    def has_outstanding(self) -> bool:
        """Whether anything is under way."""
        return bool(self.role.open_count or self._pending)

    @property
    def pending_bytes(self) -> int:
        """The length of the segments that await their commit."""
        return sum(len(segment.data) for segment, _ in self._pending)

    def allows(self, acl: tuple[Acl, ...], permission: int, identities: tuple[Identity, ...]) -> bool:
        """Whether one of the identities has one of the permissions."""
        return (
            acl is OPEN_ACL
            or self.settings.skip_acl
            or acls.allows(acl, permission, identities, self.settings.any_sasl_user)
        )

    def make_nonce(self) -> str:
        """Something that nobody can guess, in letters and digits."""
        return self.make_password().hex()

    def leave(self, conversation: Conversation) -> None:
        """A conversation has ended; its session lives on until it expires."""
        self.conversations.pop(conversation, None)
        self.figures.sent += conversation.sent
        self.watches.drop(conversation)
        self.mirrors.drop(conversation)
        conversation.waiting.clear()
        self.joined.pop(conversation, None)
        self.stalled.pop(conversation, None)
        self.newcomers.pop(conversation, None)
        if self.attached.get(conversation.session_id) is conversation:
            del self.attached[conversation.session_id]

    def touch(self, session_id: int) -> bool:
        """The session's client is alive; False if the session is not any more."""
        return self.role.touch(session_id)

    # --- segments ---------------------------------------------------------------------------------

    def expect(self, segment: Segment, proposals: list[Proposal]) -> None:
        """A segment of the role's own making follows what was learned before."""
        self._pending.append((segment, proposals))
        self.pending_count += len(proposals)
        self.learned_zxid = segment.last_zxid
        self.learned_crc = segment.crc

    def forget_pending(self) -> list[Proposal]:
        """Nothing that awaits its commit will ever have it: the proposals, in order."""
        lost = [proposal for _, proposals in self._pending for proposal in proposals]
        self._pending.clear()
        self.pending_count = 0
        self._end_at_last()
        return lost

    def _end_at_last(self) -> None:
        if self._pending:
            last = self._pending[-1][0]
            self.learned_zxid, self.learned_crc = last.last_zxid, last.crc
        else:
            self.learned_zxid, self.learned_crc = self.tree.zxid, self.applied_crc

    def _keep_digest(self) -> None:
        """Keep a digest now and then, so that people can compare servers (the word `hash`)."""
        self.digests.append((self.tree.zxid, self.tree.digest))
        self._digest_due_zxid = (self.tree.zxid // _DIGEST_EVERY_TXNS + 1) * _DIGEST_EVERY_TXNS
