"""The server side of mirrors, which stream a subtree's changes to clients. `protocol.mirror` describes the protocol.

A segment is published just before it is applied. So the tree still has the old ACLs, and a client sees its own write
before the reply. Only a segment that sets an ACL in a mirrored subtree is published txn by txn, because the znodes that
become readable must be read at exactly that txn.

Data that exceeds a client's flow-control window is queued in its `MirrorStream`. If the queue grows too long, the
stream ends, and the client resumes from the log. So a slow client costs bounded memory, and misses nothing.

Reading a subtree is a job (`flow.turns`) of the mirror's connection. If a change concerns many mirrors, a separate job
sends it to them.

`top` is the path of a mirrored subtree. A ticket is a hash that names the state of a client's copy. The client presents
it when it reconnects, so that the stream can resume from there.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from hmac import compare_digest
from typing import Any, Final, NamedTuple, Protocol
from weakref import WeakValueDictionary

import msgpack

from zkstore import limits
from zkstore.errors import ProtocolError
from zkstore.model import acl as acls
from zkstore.model.acl import OPEN_ACL, Acl, Identity
from zkstore.model.path_trie import PathTrie
from zkstore.model.paths import CONFIG, ROOT, is_at_or_below
from zkstore.model.tree import ACLS_HELD_MAX, Tree
from zkstore.protocol import mirror
from zkstore.protocol.mirror import HEAD, XID_MIRROR, Levels, MirrorRequest, Status, Verb
from zkstore.protocol.segment import Segment
from zkstore.replica import mirror_entries
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.gate import Gate
from zkstore.replica.flow.turns import SLICE_NS, Turns
from zkstore.replica.mirror_entries import (
    HALF_BYTES,
    POINTER_BYTES,
    ChildLists,
    EntryBuilder,
    OldRecords,
    Step,
    SubtreeSnapshot,
)
from zkstore.replica.proposal import Proposal

QUEUED_BYTES_MAX = 4 << 20
"""The limit on queued data for all mirrors of one connection together."""
SAVED_RECORDS_SLACK = 10_000  # Snapshots may save this many records on top of the limit that depends on tree size.

_PIECE_BYTES: Final = 150  # The memory of a queued piece, excluding its body.
_STREAM_BYTES: Final = 3 << 10  # The memory of an idle stream.
_ROWS_BYTES: Final = 256 << 10  # An unsent subtree snapshot counts this much towards `QUEUED_BYTES_MAX`.
_MARK_EVERY_MS: Final = 2000  # How often idle mirrors are advanced to the current zxid.
# With at most this many mirrored paths, a segment's bytes are first searched for them, and the segment is skipped if
# none occurs.
_FEW_TOPS: Final = 8
_ACL_CACHE_SIZE: Final = 64  # The number of ACL decisions that each stream caches.
_SENDS_AT_ONCE: Final = 64  # A segment's changes are sent to this many streams at once. A job sends to the others.
_NOTHING: Final[bytes] = msgpack.packb(())


class MirrorHost(Protocol):
    """The part of `ReplicaState` that mirrors need."""

    tree: Tree
    turns: Turns
    gate: Gate
    applied_crc: int
    now_ms: int

    def allows_as_of(self, acl: tuple[Acl, ...], permission: int, with_roles: tuple[Identity, ...]) -> bool:
        """Return whether the ACL grants one of the permissions to one of these identities and roles."""


class Piece(NamedTuple):
    """A batch of entries in msgpack.

    If `crc` is set, this batch makes the client's copy complete up to `zxid`, where the segment with that CRC ends.
    """

    body: bytes
    zxid: int = 0
    crc: int | None = None


class Gap(NamedTuple):
    """The txns that a client has missed: those after `after_zxid`, up to `end_zxid`.

    Attributes:
        ticket: the first half of the client's mirror ticket for `after_zxid`.
        is_trusted: whether a correct `ticket` proves that the client was connected at `after_zxid`. That is so if the
            client cannot have computed the ticket itself.
    """

    top: bytes
    identities: tuple[Identity, ...]
    after_zxid: int
    ticket: bytes
    end_zxid: int
    is_trusted: bool
    depth: int = mirror.ALL_LEVELS


class MirrorStream:
    """One mirror's stream and its send queue.

    Attributes:
        gap: the txns that must be replayed from the log before anything in `queue` is sent.
        zxid: the zxid up to which the queued data is complete, or -1 if it ends in an incomplete state.
        is_overrun: whether the queue has overflowed. Nothing more is queued, and the stream ends once the queue has
            drained.
    """

    def __init__(self, replica: MirrorHost, connection: ClientConnection, number: int, levels: Levels) -> None:
        self.connection = connection
        self.number = number
        self.levels = levels
        self.top = levels.top
        self.queue: deque[Piece | SubtreeSnapshot] = deque()
        self.rows: list[SubtreeSnapshot] = []  # The snapshots that are in `queue`.
        self.gap: Gap | None = None
        self.zxid = -1
        self.queued_bytes = self.unacked_bytes = 0
        self.is_overrun = self.is_reading_gap = False
        self.is_open = True
        self.update_identities(replica)

    def update_identities(self, replica: MirrorHost) -> None:
        """Adopt the connection's current identities and roles. `Mirrors.restart` ends a stream before they change."""
        self.identities = replica.tree.roles.added_to(self.connection.identities)
        self.viewpoint = mirror_entries.viewpoint(self.top, self.identities)
        self.may_read = partial(_may_read, replica, self.identities, {})

    @property
    def weight_bytes(self) -> int:
        """The estimated memory of this stream."""
        rows_bytes = sum([rows.weight_bytes - _ROWS_BYTES for rows in self.rows]) if self.rows else 0
        return _STREAM_BYTES + len(self.top) + self.queued_bytes + rows_bytes

    def send(self, status: Status, piece: Piece, key: bytes | None = None) -> None:
        """Send one frame. If `key` is given, it signs the frame's ticket."""
        body, zxid, crc = piece
        ticket = b"" if crc is None else mirror_entries.ticket(self.viewpoint, zxid, crc)
        if key is not None:
            ticket = mirror_entries.signed_ticket(key, self.viewpoint, zxid, ticket)
        self.unacked_bytes += len(body) + HEAD.size
        connection = self.connection
        connection.reply_in_parts(XID_MIRROR, zxid, 0, (HEAD.pack(self.number, status, ticket), body))
        if connection.out_bytes > connection.unsent_bytes_max:
            connection.check_unsent_limit()

    def clear(self) -> None:
        """Discard all that is queued."""
        for rows in self.rows:
            rows.close()
        self.queue.clear()
        self.rows.clear()
        self.queued_bytes = 0


class _EncodedEntries(NamedTuple):
    """Encoded entries. Streams of equal depth share them if their ACL checks give the same `verdicts`."""

    verdicts: dict[tuple[Acl, ...], bool]
    body: bytes
    opened: list[bytes]


class Mirrors:
    """All mirror streams of one replica.

    Attributes:
        streams: the streams by mirrored path. While it is empty, commits do not call this class.
        read_gap: starts reading a stream's `gap` from the log, and later calls `on_gap_read`. The server sets it.
            Without it, a client that has missed changes receives the whole subtree again.
        key: signs tickets. The server sets it if clients can learn the log's CRCs, and then trusts only signed tickets.
    """

    def __init__(self, replica: MirrorHost) -> None:
        self.streams: dict[bytes, dict[MirrorStream, None]] = {}
        self.read_gap: Callable[[MirrorStream], None] | None = None
        self.key: bytes | None = None
        self._tops = PathTrie()
        self._stalled: dict[ClientConnection, dict[MirrorStream, None]] = {}
        self._replica = replica
        self._by_connection: dict[ClientConnection, dict[int, MirrorStream]] = {}
        self._roles_zxid: dict[ClientConnection, int] = {}  # A copy up to this zxid was made with other roles.
        self._mark_due_ms = self._sends_left = 0
        self._lists: ChildLists = WeakValueDictionary()
        self._jobs: dict[ClientConnection | None, OrderedDict[MirrorStream, None]] = {}  # Each job's streams, by owner.

    # --- requests ---------------------------------------------------------------------------------

    def handle_request(self, connection: ClientConnection, request: MirrorRequest) -> bool:
        """Execute a mirror request between two segments. Return False if memory is short. Raises ProtocolError."""
        stream = self._by_connection.get(connection, {}).get(request.number)
        if not Verb.OPEN <= request.verb <= Verb.CLOSE:
            raise ProtocolError(f"a request for a mirror has the unknown verb {request.verb}")
        if request.depth < 0:
            raise ProtocolError(f"a request for a mirror has the negative depth {request.depth}")
        if stream is not None:
            if request.verb == Verb.MORE:
                stream.unacked_bytes = max(0, stream.unacked_bytes - max(0, request.taken_bytes))
                self._pump(stream)
            elif request.verb == Verb.MARK:
                self._mark(stream)
            else:
                self._close(stream)
        if request.verb == Verb.OPEN:
            top = request.path or ROOT
            children = self._replica.tree.children.get(top, ()) if request.depth else ()
            # The walk of the subtree copies the list of children, unless it can share another walk's copy.
            list_bytes = POINTER_BYTES * len(children) // (mirror_entries.READERS_MAX if top in self._lists else 1)
            if not connection.try_reserve(_STREAM_BYTES + len(top) + list_bytes):
                return False
            self._open(connection, request)
            if children:
                # Otherwise a client could open mirrors faster than their subtrees are walked.
                self._replica.turns.charge_ahead(SLICE_NS // 2)
        return True

    def _open(self, connection: ClientConnection, request: MirrorRequest) -> None:
        replica = self._replica
        tree = replica.tree
        stream = MirrorStream(replica, connection, request.number, Levels(request.path or ROOT, request.depth))
        is_new = request.zxid < 0
        ticket = request.ticket or b""
        half = ticket[:HALF_BYTES]
        if len(self._by_connection.get(connection, ())) >= mirror.MIRRORS_MAX:
            stream.send(Status.TOO_MANY, Piece(_NOTHING))
        elif request.zxid > tree.zxid:
            stream.send(Status.TOO_EARLY, Piece(_NOTHING))
        elif is_new and not stream.may_read(tree.acl(stream.top)):
            stream.send(Status.CLOSED, Piece(_NOTHING))
        else:
            self._by_connection.setdefault(connection, {})[stream.number] = stream
            self.streams.setdefault(stream.top, {})[stream] = None
            self._tops.add(stream.top)
            # The log would refuse a copy that was made with other roles, but only after a pause for each mirror.
            may_resume = self._roles_zxid.get(connection, -1) < request.zxid < tree.zxid
            if ticket and may_resume and self.read_gap is not None:
                is_trusted = self.key is None or compare_digest(
                    ticket, mirror_entries.signed_ticket(self.key, stream.viewpoint, request.zxid, half)
                )
                stream.gap = Gap(
                    stream.top, stream.identities, request.zxid, half, tree.zxid, is_trusted, request.depth
                )
            elif not compare_digest(half, mirror_entries.ticket(stream.viewpoint, tree.zxid, replica.applied_crc)):
                self._replace(stream, has_gap=not is_new)  # The client has no current copy.
            self._mark(stream)

    def _close(self, stream: MirrorStream) -> None:
        if not stream.is_open:
            return
        stream.is_open = False
        stream.clear()
        del self.streams[stream.top][stream]
        del self._by_connection[stream.connection][stream.number]
        if not self.streams[stream.top]:
            del self.streams[stream.top]
            self._tops.remove(stream.top)
        if not self._by_connection[stream.connection]:
            del self._by_connection[stream.connection]

    def drop(self, connection: ClientConnection) -> None:
        """Close the streams of a connection that has ended."""
        self._stalled.pop(connection, None)
        self._roles_zxid.pop(connection, None)
        for stream in list(self._by_connection.get(connection, {}).values()):
            self._close(stream)

    def _stall(self, stream: MirrorStream) -> None:
        """Let a stream's walk wait until its connection's output is sent."""
        if stream.connection not in self._stalled:
            self._replica.gate.start_when_sent(stream.connection, self._resume(stream.connection))
        self._stalled.setdefault(stream.connection, {})[stream] = None

    def _resume(self, connection: ClientConnection) -> Iterator[None]:
        for stream in self._stalled.pop(connection, ()):
            self._pump(stream)
        yield from ()  # A job must be a generator.

    @property
    def count(self) -> int:
        """The number of streams. Statistics count each as a watch."""
        return sum(map(len, self.streams.values()))

    def count_of(self, connection: ClientConnection) -> int:
        """Return the number of a connection's streams."""
        return len(self._by_connection.get(connection, ()))

    def weight_bytes(self, connection: ClientConnection) -> int:
        """Estimate the memory of a connection's streams."""
        own_streams = self._by_connection.get(connection)
        return sum([stream.weight_bytes for stream in own_streams.values()]) if own_streams else 0

    def on_identified(self, connection: ClientConnection) -> None:
        """Resend a connection's mirrors after a login, because the client may now be allowed to read more znodes."""
        for stream in list(self._by_connection.get(connection, {}).values()):
            if stream.identities == self._replica.tree.roles.added_to(connection.identities):
                continue
            if stream.queue or stream.gap is not None:
                # The queued data was filtered for the old identities, so its tickets must be computed from those
                # identities too.
                self._overrun(stream)
            else:
                stream.update_identities(self._replica)
                self._replace(stream, has_gap=False)
                self._mark(stream)

    def restart(self, connection: ClientConnection) -> None:
        """Make a client reopen its mirrors, because its roles are about to change. Call this between two segments."""
        if connection in self._by_connection:
            self._roles_zxid[connection] = self._replica.tree.zxid
        for stream in list(self._by_connection.get(connection, {}).values()):
            self._overrun(stream)

    def tick(self) -> None:
        """Advance idle mirrors periodically, so that they can resume from a part of the log that is still kept."""
        replica = self._replica
        if replica.now_ms >= self._mark_due_ms:
            self._mark_due_ms = replica.now_ms + _MARK_EVERY_MS
            if self.streams:
                replica.turns.start(self._sweep())

    def _sweep(self) -> Iterator[None]:
        for own_streams in list(self._by_connection.values()):
            for stream in list(own_streams.values()):
                if stream.zxid < self._replica.tree.zxid and not stream.queue:
                    self._mark(stream)
            self._limit_saved_records([stream for stream in own_streams.values() if stream.rows])
            yield

    def _limit_saved_records(self, own_streams: list[MirrorStream]) -> None:
        """End streams of one connection if their unsent snapshots keep more old records than two trees have."""
        room = 2 * len(self._replica.tree.records) + SAVED_RECORDS_SLACK
        for stream in own_streams:
            count = sum(rows.saved_count for rows in stream.rows)
            if count <= room:
                room -= count
            else:
                stream.send(Status.OVERRUN, Piece(_NOTHING))
                self._close(stream)

    def on_gap_read(self, stream: MirrorStream, piece: Piece | None) -> None:
        """Send the next piece of a stream's gap. If the log could not supply one (None), resend the subtree."""
        stream.is_reading_gap = False
        gap = stream.gap
        if not stream.is_open or gap is None:
            return
        if piece is None or piece.crc is None:
            stream.gap = None
            stream.is_overrun = False
            stream.clear()
            stream.update_identities(self._replica)
            self._replace(stream, has_gap=True)
            self._mark(stream)
            return
        ticket = mirror_entries.ticket(stream.viewpoint, piece.zxid, piece.crc)
        stream.gap = gap._replace(after_zxid=piece.zxid, ticket=ticket) if piece.zxid < gap.end_zxid else None
        # Signing a past zxid would turn a ticket that the client computed into a trusted one.
        stream.send(Status.BEHIND, piece, self.key if gap.is_trusted or stream.gap is None else None)
        self._pump(stream)

    # --- commits ----------------------------------------------------------------------------------

    def publish_segment(self, segment: Segment, proposals: Sequence[Proposal]) -> bool:
        """Publish a segment that is about to be applied.

        Return True, and publish nothing, if it must be published txn by txn. The caller then calls `before_txn` and
        `after_txn` for each txn, and `finish_segment` at the end.
        """
        tops = self.streams
        # Skip a segment whose bytes contain no mirrored path. A reconfig changes `CONFIG` without naming it.
        if len(tops) <= _FEW_TOPS and not any(top in segment.data or is_at_or_below(CONFIG, top) for top in tops):
            return False
        self._sends_left = _SENDS_AT_ONCE
        found = mirror_entries.steps_by_top(segment.first_zxid, [proposal.txn for proposal in proposals], self._tops)
        if any(map(mirror_entries.sets_acl, found.values())):
            return True
        for top, steps in found.items():
            self._publish_steps(top, steps, segment.last_zxid, segment.crc)
        return False

    def before_txn(self, zxid: int, txn: Sequence[Any]) -> list[tuple[MirrorStream, bytes]]:
        """Publish one txn that is about to be applied. Pass the result to `after_txn`."""
        found = mirror_entries.steps_by_top(zxid, (txn,), self._tops)
        return [each for top, steps in found.items() for each in self._publish_steps(top, steps, zxid=0, crc=None)]

    def after_txn(self, opened: Iterable[tuple[MirrorStream, bytes]]) -> None:
        """Queue the subtrees that the applied txn has made readable."""
        for stream, path in opened:
            self._queue_rows(stream, path)

    def finish_segment(self) -> None:
        """Mark the end of a segment that was published txn by txn."""
        for stream in [stream for streams in self.streams.values() for stream in streams if stream.zxid < 0]:
            self._publish(stream, Piece(_NOTHING, self._replica.tree.zxid, self._replica.applied_crc))

    def _publish_steps(
        self, top: bytes, steps: list[Step], zxid: int, crc: int | None
    ) -> list[tuple[MirrorStream, bytes]]:
        """Publish changes to the streams of `top`. Return the znodes that have become readable, with their streams.

        `crc` is None if the changes do not complete a segment.
        """
        variants_by_depth: dict[int, list[_EncodedEntries]] = {}
        opened = []
        streams = list(self.streams.get(top, ()))
        if walking := [stream for stream in streams if stream.rows]:
            self._keep_old_records(walking, steps)
        for stream in streams:
            if stream.is_overrun or not stream.is_open:
                continue
            variants = variants_by_depth.setdefault(stream.levels.depth, [])
            for encoded in variants:
                if not encoded.verdicts or all(stream.may_read(acl) == may for acl, may in encoded.verdicts.items()):
                    break
            else:
                encoded = self._encode(stream, steps)
                variants.append(encoded)
            if encoded.body != _NOTHING:
                self._publish(stream, Piece(encoded.body, zxid, crc))
            if encoded.opened:
                opened += [(stream, path) for path in encoded.opened]
        return opened

    def _keep_old_records(self, streams: list[MirrorStream], steps: list[Step]) -> None:
        old = OldRecords(self._replica.tree, steps)
        part_bytes = old.weight_bytes // len(streams) + _PIECE_BYTES
        for stream in streams:
            for rows in stream.rows:
                rows.keep(old, part_bytes)
            stream.connection.account_memory(part_bytes * len(stream.rows))
        for stream in streams:
            self._schedule(stream, stream.connection)

    def _publish(self, stream: MirrorStream, piece: Piece) -> None:
        """Queue a change, and send it now or soon. It precedes the reply to any write that the client waits for."""
        self._queue(stream, piece)
        self._sends_left -= 1
        # Send now if few streams were served so far, the client awaits a reply, or its queue is half full.
        if self._sends_left >= 0 or stream.connection.waiting or 2 * stream.queued_bytes > self._room_bytes(stream):
            self._pump(stream)
        else:
            self._schedule(stream, None)

    def _encode(self, stream: MirrorStream, steps: list[Step]) -> _EncodedEntries:
        verdicts: dict[tuple[Acl, ...], bool] = {}

        def may_read(acl: tuple[Acl, ...]) -> bool:
            return acl is OPEN_ACL or verdicts.setdefault(acl, stream.may_read(acl))

        tree = self._replica.tree
        # The tree lists all its ACLs only while they are few.
        all_acls = tree.acls_held if len(tree.acls_held) <= ACLS_HELD_MAX else None
        builder = EntryBuilder(stream.levels, tree.acl, may_read, all_acls, tree.parent_of)
        return _EncodedEntries(verdicts, msgpack.packb(builder.entries(steps)), builder.opened)

    # --- sending ----------------------------------------------------------------------------------

    def _replace(self, stream: MirrorStream, *, has_gap: bool) -> None:
        """Queue the whole subtree, which replaces the client's copy."""
        tree = self._replica.tree
        self._queue(stream, Piece(msgpack.packb([(mirror.REPLACED, tree.zxid, stream.top, has_gap)])))
        self._queue_rows(stream, stream.top)

    def _queue_rows(self, stream: MirrorStream, path: bytes) -> None:
        self._queue(stream, SubtreeSnapshot(self._replica.tree, path, stream.levels, stream.may_read, self._lists))

    def _mark(self, stream: MirrorStream) -> None:
        """Queue an empty piece, which tells the client that its mirror is complete up to the current zxid."""
        self._queue(stream, Piece(_NOTHING, self._replica.tree.zxid, self._replica.applied_crc))
        self._pump(stream)

    def _queue(self, stream: MirrorStream, item: Piece | SubtreeSnapshot) -> None:
        if not stream.is_open or stream.is_overrun:
            return
        # Always queue a change whole, however large it is. Otherwise a stream might never make progress.
        if stream.zxid >= 0 and stream.queued_bytes > self._room_bytes(stream):
            stream.is_overrun = True
            return
        stream.queue.append(item)
        stream.queued_bytes += _queued_size(item)
        if isinstance(item, SubtreeSnapshot):
            stream.rows.append(item)
            stream.zxid = -1
            stream.connection.account_memory(item.weight_bytes)
        else:
            stream.zxid = -1 if item.crc is None else item.zxid
            stream.connection.account_memory(_queued_size(item))

    def _room_bytes(self, stream: MirrorStream) -> int:
        return QUEUED_BYTES_MAX // len(self._by_connection[stream.connection]) if stream.is_open else 0

    def _overrun(self, stream: MirrorStream) -> None:
        stream.is_overrun = True
        self._pump(stream)

    def _pump(self, stream: MirrorStream) -> None:
        """Send as much as the client's flow-control window allows."""
        queue = stream.queue
        while stream.is_open and stream.unacked_bytes < mirror.WINDOW_BYTES:
            if stream.gap is not None:
                if not stream.is_reading_gap and self.read_gap is not None:
                    stream.is_reading_gap = True
                    self.read_gap(stream)
                return
            if not queue:
                if stream.is_overrun:
                    stream.send(Status.OVERRUN, Piece(_NOTHING))
                    self._close(stream)
                return
            item = queue[0]
            if isinstance(item, SubtreeSnapshot):
                if stream.connection.out_bytes <= limits.OUTPUT_BYTES_MAX:
                    self._schedule(stream, stream.connection)
                else:
                    self._stall(stream)
                return
            stream.queued_bytes -= _queued_size(queue.popleft())
            if item.crc is None:
                stream.send(Status.PARTIAL, item)
            else:
                stream.send(Status.BEHIND if queue or stream.is_overrun else Status.CURRENT, item, self.key)

    # --- jobs -------------------------------------------------------------------------------------

    def _schedule(self, stream: MirrorStream, owner: ClientConnection | None) -> None:
        """Have a stream advanced by the job of `owner`, which ends when it has no stream left."""
        if owner in self._jobs:
            self._jobs[owner][stream] = None
        else:
            self._jobs[owner] = OrderedDict({stream: None})
            self._replica.turns.start(self._job(owner), owner)

    def _job(self, owner: ClientConnection | None) -> Iterator[None]:
        streams = self._jobs[owner]
        while streams:
            stream, _ = streams.popitem(last=False)
            if stream.rows and owner is not None:
                self._walk(stream)
            self._pump(stream)
            yield
        del self._jobs[owner]

    def _walk(self, stream: MirrorStream) -> None:
        """Take one step for a stream's snapshots: save old records, or send rows."""
        rows = next((rows for rows in stream.rows if rows.unsaved), stream.rows[0])
        before_bytes = rows.weight_bytes
        has_room = stream.unacked_bytes < mirror.WINDOW_BYTES and stream.connection.out_bytes <= limits.OUTPUT_BYTES_MAX
        if rows.unsaved:
            rows.save_next()
            self._schedule(stream, stream.connection)
        elif stream.queue[0] is rows and stream.gap is None and has_room:
            if (entry := rows.next_entry()) is not None:
                stream.send(Status.PARTIAL, Piece(msgpack.packb((entry,))))
            else:
                stream.queued_bytes -= _queued_size(stream.queue.popleft())
                stream.rows.pop(0).close()
        stream.connection.account_memory(max(0, rows.weight_bytes - before_bytes))


def _may_read(
    replica: MirrorHost, identities: tuple[Identity, ...], verdicts: dict[tuple[Acl, ...], bool], acl: tuple[Acl, ...]
) -> bool:
    verdict = verdicts.get(acl)
    if verdict is None:
        verdict = replica.allows_as_of(acl, acls.READ, identities)
        if mirror_entries.is_short(acl):
            if len(verdicts) >= _ACL_CACHE_SIZE:
                verdicts.clear()
            verdicts[acl] = verdict
    return verdict


def _queued_size(item: Piece | SubtreeSnapshot) -> int:
    return _ROWS_BYTES if isinstance(item, SubtreeSnapshot) else len(item.body) + _PIECE_BYTES
