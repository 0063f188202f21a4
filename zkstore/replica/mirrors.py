"""The server side of mirrors, which stream a subtree's changes to clients. `wire.mirror` describes the protocol.

A segment is published just before it is applied. So the tree still has the old ACLs, a client sees its own write before
the reply, and the commit can take its fast path. Only a segment that sets an ACL in a mirrored subtree is published txn
by txn, because the znodes that become readable must be read at exactly that txn.

Data that exceeds a client's flow-control window is queued in its `MirrorStream`. If the queue grows too long, the
stream ends, and the client resumes from the log. So a slow client costs bounded memory, and misses nothing.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from hmac import compare_digest
from typing import Any, Final, NamedTuple, Protocol

import msgpack

from zkstore.errors import ProtocolError
from zkstore.model import acl as acls
from zkstore.model.acl import OPEN_ACL, Acl, Identity
from zkstore.model.paths import CONFIG, ROOT, is_at_or_below
from zkstore.model.tree import Tree
from zkstore.model.txns import SET_ACL
from zkstore.replica import mirror_entries
from zkstore.replica.conversation import REPLY, REPLY_BYTES, Conversation
from zkstore.replica.mirror_entries import HALF_BYTES, POINTER_BYTES, Rows, Step, Telling
from zkstore.replica.proposal import Proposal
from zkstore.wire import mirror
from zkstore.wire.mirror import HEAD, XID_MIRROR, MirrorRequest, Status, Verb
from zkstore.wire.segment import Segment

QUEUED_BYTES_MAX = 4 << 20
"""The limit on queued data for all mirrors of one connection together."""
SAVED_SPARE = 10_000

_PIECE_BYTES: Final = 150
_FEED_BYTES: Final = 3 << 10
_ROWS_BYTES: Final = 256 << 10  # The size that an unsent subtree snapshot counts as.
_MARK_EVERY_MS: Final = 2000
_FEW_TOPS: Final = 8
_ACLS_KEPT: Final = 64
_NOTHING: Final[bytes] = msgpack.packb(())


class Mirrored(Protocol):
    """The part of `ReplicaState` that mirrors need."""

    tree: Tree
    applied_crc: int
    now_ms: int

    def allows(self, acl: tuple[Acl, ...], permission: int, identities: tuple[Identity, ...]) -> bool:
        """Return whether the ACL grants one of the permissions to one of the identities."""


class Piece(NamedTuple):
    """A batch of entries in msgpack. If `crc` is set, it completes the state at `zxid`, the end of that segment."""

    body: bytes
    zxid: int = 0
    crc: int | None = None


class Gap(NamedTuple):
    """The txns that a client has missed: those after `after_zxid`, up to `end_zxid`.

    Attributes:
        ticket: the first half of the client's mirror ticket for `after_zxid`.
        is_trusted: whether a correct `ticket` proves that the client was connected, as it cannot have computed it.
    """

    top: bytes
    identities: tuple[Identity, ...]
    after_zxid: int
    ticket: bytes
    end_zxid: int
    is_trusted: bool


class Feed:
    """One mirror's stream and its send queue.

    Attributes:
        gap: the txns that must be replayed from the log before anything in `queue` is sent.
        zxid: the zxid up to which the queued data is complete, or -1 if it ends in an incomplete state.
        is_overrun: whether the queue has overflowed. Nothing more is queued, and the stream ends once it is sent.
    """

    def __init__(self, replica: Mirrored, conversation: Conversation, number: int, top: bytes) -> None:
        self.conversation = conversation
        self.number = number
        self.top = top
        self.queue: deque[Piece | Rows] = deque()
        self.rows: list[Rows] = []
        self.gap: Gap | None = None
        self.zxid = -1
        self.queued_bytes = self.untaken_bytes = 0
        self.is_overrun = self.is_recalling = False
        self.is_open = True
        self.identify(replica)

    def identify(self, replica: Mirrored) -> None:
        """Adopt the connection's current identities."""
        self.identities = self.conversation.identities
        self.viewpoint = mirror_entries.viewpoint(self.top, self.identities)
        self.may_read = partial(_may_read, replica, self.identities, {})

    @property
    def weight_bytes(self) -> int:
        """The estimated memory of this stream."""
        rows_bytes = sum([rows.weight_bytes - _ROWS_BYTES for rows in self.rows]) if self.rows else 0
        return _FEED_BYTES + len(self.top) + self.queued_bytes + rows_bytes

    def send(self, status: Status, piece: Piece, key: bytes | None = None) -> None:
        """Send one frame. If `key` is given, it signs the frame's ticket."""
        body, zxid, crc = piece
        ticket = b"" if crc is None else mirror_entries.ticket(self.viewpoint, zxid, crc)
        if key is not None:
            ticket = mirror_entries.sealed(key, self.viewpoint, zxid, ticket)
        size = REPLY_BYTES + HEAD.size + len(body)
        self.untaken_bytes += len(body) + HEAD.size
        self.conversation.tell(REPLY.pack(size, XID_MIRROR, zxid, 0) + HEAD.pack(self.number, status, ticket) + body)


class _Told(NamedTuple):
    """Encoded entries, which all clients share that get the same `verdicts` on the relevant ACLs."""

    verdicts: dict[tuple[Acl, ...], bool]
    body: bytes
    opened: list[bytes]


class Mirrors:
    """All mirror streams of one replica.

    Attributes:
        streams: the streams by mirrored path. While it is empty, commits do not call this class.
        read_gap: starts reading a stream's `gap` from the log, and later calls `on_gap_read`. The server sets it.
        Without it, a client that has missed changes receives the whole subtree again.
        key: signs tickets. The server sets it if clients can learn the log's CRCs, and then trusts only signed ones.
    """

    def __init__(self, replica: Mirrored) -> None:
        self.feeds: dict[bytes, dict[Feed, None]] = {}
        self.recall: Callable[[Feed], None] | None = None
        self.key: bytes | None = None
        self._replica = replica
        self._of: dict[Conversation, dict[int, Feed]] = {}
        self._mark_due_ms = 0

    # --- requests ---------------------------------------------------------------------------------

    def ask(self, conversation: Conversation, request: MirrorRequest) -> bool:
        """Execute a mirror request between two segments. Return False if memory is short. Raises ProtocolError."""
        feed = self._of.get(conversation, {}).get(request.number)
        if not Verb.OPEN <= request.verb <= Verb.CLOSE:
            raise ProtocolError(f"a request for a mirror has the unknown verb {request.verb}")
        if feed is not None:
            if request.verb == Verb.MORE:
                feed.untaken_bytes = max(0, feed.untaken_bytes - max(0, request.taken_bytes))
                self._pump(feed)
            elif request.verb == Verb.MARK:
                self._mark(feed)
            else:
                self._close(feed)
        if request.verb == Verb.OPEN:
            top = request.path or ROOT
            children = self._replica.tree.children.get(top, ())
            if not conversation.may_take(_FEED_BYTES + len(top) + POINTER_BYTES * len(children)):
                return False
            self._open(conversation, request)
        return True

    def _open(self, conversation: Conversation, request: MirrorRequest) -> None:
        replica, tree = self._replica, self._replica.tree
        feed = Feed(replica, conversation, request.number, request.path or ROOT)
        is_new, ticket = request.zxid < 0, request.ticket or b""
        half = ticket[:HALF_BYTES]
        if len(self._of.get(conversation, ())) >= mirror.MIRRORS_MAX:
            feed.send(Status.TOO_MANY, Piece(_NOTHING))
        elif request.zxid > tree.zxid:
            feed.send(Status.TOO_EARLY, Piece(_NOTHING))
        elif is_new and not feed.may_read(tree.acl(feed.top)):
            feed.send(Status.CLOSED, Piece(_NOTHING))
        else:
            self._of.setdefault(conversation, {})[feed.number] = feed
            self.feeds.setdefault(feed.top, {})[feed] = None
            if ticket and request.zxid < tree.zxid and self.recall is not None:
                is_trusted = self.key is None or compare_digest(
                    ticket, mirror_entries.sealed(self.key, feed.viewpoint, request.zxid, half)
                )
                feed.gap = Gap(feed.top, feed.identities, request.zxid, half, tree.zxid, is_trusted)
            elif not compare_digest(half, mirror_entries.ticket(feed.viewpoint, tree.zxid, replica.applied_crc)):
                self._replace(feed, has_gap=not is_new)
            self._mark(feed)

    def _close(self, feed: Feed) -> None:
        if not feed.is_open:
            return
        feed.is_open = False
        feed.queue.clear()
        feed.rows.clear()
        del self.feeds[feed.top][feed], self._of[feed.conversation][feed.number]
        if not self.feeds[feed.top]:
            del self.feeds[feed.top]
        if not self._of[feed.conversation]:
            del self._of[feed.conversation]

    def drop(self, conversation: Conversation) -> None:
        """Close the streams of a connection that has ended."""
        for feed in list(self._of.get(conversation, {}).values()):
            self._close(feed)

    def weight_bytes(self, conversation: Conversation) -> int:
        """Estimate the memory of a connection's streams."""
        feeds = self._of.get(conversation)
        return sum([feed.weight_bytes for feed in feeds.values()]) if feeds else 0

    def identified(self, conversation: Conversation) -> None:
        """Resend a connection's mirrors after a login, because it may now read more."""
        for feed in list(self._of.get(conversation, {}).values()):
            if feed.identities == conversation.identities:
                continue
            if feed.queue or feed.gap is not None:
                self._overrun(feed)  # The queued data was filtered for the old identities, and needs their tickets.
            else:
                feed.identify(self._replica)
                self._replace(feed, has_gap=False)
                self._mark(feed)

    def tick(self) -> None:
        """Advance idle mirrors periodically, so that they can resume from a part of the log that is still kept."""
        replica = self._replica
        if replica.now_ms >= self._mark_due_ms:
            self._mark_due_ms = replica.now_ms + _MARK_EVERY_MS
            for feed in [feed for feeds in self.feeds.values() for feed in feeds]:
                if feed.zxid < replica.tree.zxid and not feed.queue:
                    self._mark(feed)
            for feeds in list(self._of.values()):
                self._shed([feed for feed in feeds.values() if feed.rows])

    def _shed(self, feeds: list[Feed]) -> None:
        """End streams of one connection if their unsent snapshots save more records than a copy of the tree would need."""
        room = 2 * len(self._replica.tree.records) + SAVED_SPARE
        for feed in feeds:
            room -= (count := sum(rows.saved_count for rows in feed.rows))
            if room < 0:
                room += count
                feed.send(Status.OVERRUN, Piece(_NOTHING))
                self._close(feed)

    def recalled(self, feed: Feed, piece: Piece | None) -> None:
        """Send the next piece of a stream's gap. If `piece` is None, the log cannot supply it, so resend the subtree."""
        feed.is_recalling = False
        gap = feed.gap
        if not feed.is_open or gap is None:
            return
        if piece is None or piece.crc is None:
            feed.gap, feed.is_overrun, feed.queued_bytes = None, False, 0
            feed.queue.clear()
            feed.rows.clear()
            feed.identify(self._replica)
            self._replace(feed, has_gap=True)
            self._mark(feed)
            return
        ticket = mirror_entries.ticket(feed.viewpoint, piece.zxid, piece.crc)
        feed.gap = gap._replace(after_zxid=piece.zxid, ticket=ticket) if piece.zxid < gap.end_zxid else None
        # Signing a past zxid would turn a ticket that the client computed into a trusted one.
        feed.send(Status.BEHIND, piece, self.key if gap.is_trusted or feed.gap is None else None)
        self._pump(feed)

    # --- commits ----------------------------------------------------------------------------------

    def announce(self, segment: Segment, proposals: Sequence[Proposal]) -> bool:
        """Publish a segment that is about to be applied.

        Return True, and publish nothing, if it must be published txn by txn. The caller then calls `before_txn` and
        `after_txn` for each txn, and `finish_segment` at the end.
        """
        tops = self.feeds
        if len(tops) <= _FEW_TOPS and not any(top in segment.data or is_at_or_below(CONFIG, top) for top in tops):
            return False
        found = mirror_entries.steps_by_top(segment.first_zxid, [proposal.txn for proposal in proposals], tops)
        if any(part[0] == SET_ACL for steps in found.values() for _, part in steps):
            return True
        for top, steps in found.items():
            self._tell(top, steps, segment.last_zxid, segment.crc)
        return False

    def before(self, zxid: int, txn: Sequence[Any]) -> list[tuple[Feed, bytes]]:
        """Publish one txn that is about to be applied. Pass the result to `after_txn`."""
        found = mirror_entries.steps_by_top(zxid, (txn,), self.feeds)
        return [each for top, steps in found.items() for each in self._tell(top, steps, 0, None)]

    def after(self, opened: Iterable[tuple[Feed, bytes]]) -> None:
        """Queue the subtrees that the applied txn has made readable."""
        for feed, path in opened:
            self._queue(feed, Rows(self._replica.tree, path, feed.may_read))

    def finish(self) -> None:
        """Mark the end of a segment that was published txn by txn."""
        for feed in [feed for feeds in self.feeds.values() for feed in feeds]:
            if feed.zxid < 0:
                self._mark(feed)

    def _tell(self, top: bytes, steps: list[Step], zxid: int, crc: int | None) -> list[tuple[Feed, bytes]]:
        variants: list[_Told] = []
        opened = []
        for feed in list(self.feeds.get(top, ())):
            if feed.rows:
                before = feed.weight_bytes
                for rows in feed.rows:
                    rows.save(steps)
                feed.conversation.took(max(0, feed.weight_bytes - before))
            if feed.is_overrun or not feed.is_open:
                continue
            for told in variants:
                if not told.verdicts or all(feed.may_read(acl) == may for acl, may in told.verdicts.items()):
                    break
            else:
                variants.append(told := self._told(feed, steps))
            if told.body != _NOTHING:
                self._queue(feed, Piece(told.body, zxid, crc))
                self._pump(feed)
            if told.opened:
                opened += [(feed, path) for path in told.opened]
        return opened

    def _told(self, feed: Feed, steps: list[Step]) -> _Told:
        verdicts: dict[tuple[Acl, ...], bool] = {}

        def may_read(acl: tuple[Acl, ...]) -> bool:
            return acl is OPEN_ACL or verdicts.setdefault(acl, feed.may_read(acl))

        telling = Telling(feed.top, self._replica.tree.acl, may_read)
        return _Told(verdicts, msgpack.packb(telling.entries(steps)), telling.opened)

    # --- sending ----------------------------------------------------------------------------------

    def _replace(self, feed: Feed, *, has_gap: bool) -> None:
        tree = self._replica.tree
        self._queue(feed, Piece(msgpack.packb([(mirror.REPLACED, tree.zxid, feed.top, has_gap)])))
        self._queue(feed, Rows(tree, feed.top, feed.may_read))

    def _mark(self, feed: Feed) -> None:
        self._queue(feed, Piece(_NOTHING, self._replica.tree.zxid, self._replica.applied_crc))
        self._pump(feed)

    def _queue(self, feed: Feed, item: Piece | Rows) -> None:
        if not feed.is_open or feed.is_overrun:
            return
        # Always queue a change whole, however large it is. Otherwise a stream might never make progress.
        if feed.zxid >= 0 and feed.queued_bytes > QUEUED_BYTES_MAX // len(self._of[feed.conversation]):
            feed.is_overrun = True
            return
        feed.queue.append(item)
        feed.queued_bytes += _weight(item)
        if isinstance(item, Rows):
            feed.rows.append(item)
        feed.zxid = -1 if isinstance(item, Rows) or item.crc is None else item.zxid
        feed.conversation.took(item.weight_bytes if isinstance(item, Rows) else _weight(item))

    def _overrun(self, feed: Feed) -> None:
        feed.is_overrun = True
        self._pump(feed)

    def _pump(self, feed: Feed) -> None:
        """Send as much as the client's flow-control window allows."""
        queue = feed.queue
        while feed.is_open and feed.untaken_bytes < mirror.WINDOW_BYTES:
            if feed.gap is not None:
                if not feed.is_recalling and self.recall is not None:
                    feed.is_recalling = True
                    self.recall(feed)
                return
            if not queue:
                if feed.is_overrun:
                    feed.send(Status.OVERRUN, Piece(_NOTHING))
                    self._close(feed)
                return
            item = queue[0]
            if isinstance(item, Rows):
                before = item.weight_bytes
                if (entry := item.take()) is not None:
                    feed.send(Status.PARTIAL, Piece(msgpack.packb((entry,))))
                    feed.conversation.took(max(0, item.weight_bytes - before))
                    continue
            feed.queued_bytes -= _weight(queue.popleft())
            if isinstance(item, Rows):
                feed.rows.remove(item)
            elif item.crc is None:
                feed.send(Status.PARTIAL, item)
            else:
                feed.send(Status.BEHIND if queue or feed.is_overrun else Status.CURRENT, item, self.key)


def _may_read(
    replica: Mirrored, identities: tuple[Identity, ...], verdicts: dict[tuple[Acl, ...], bool], acl: tuple[Acl, ...]
) -> bool:
    verdict = verdicts.get(acl)
    if verdict is None:
        verdict = replica.allows(acl, acls.READ, identities)
        if mirror_entries.is_short(acl):
            if len(verdicts) >= _ACLS_KEPT:
                verdicts.clear()
            verdicts[acl] = verdict
    return verdict


def _weight(item: Piece | Rows) -> int:
    return _ROWS_BYTES if isinstance(item, Rows) else len(item.body) + _PIECE_BYTES
