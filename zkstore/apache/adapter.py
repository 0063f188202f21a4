"""Adapts an Apache leader to zkstore's learner, which then follows it like any other leader.

    Apache's leader sends           the learner gets          the learner sends       Apache's leader gets
    LEADERINFO                      NewEpoch                  Join                    OBSERVERINFO or FOLLOWERINFO first
                                    Truncate                  EpochAck, Position      ACKEPOCH
    SNAP and the tree               SnapshotBegin ...End      Position
    PROPOSAL, COMMIT, INFORM        Propose, Commit           Ack                     ACK, by a follower
    NEWLEADER                       NewLeader                 NewLeaderAck            ACK
    UPTODATE                        UpToDate                                          ACK
    PING                            Ping                      Pong                    PING
    SYNC, REVALIDATE                Synced, Revalidated       SyncRequest, ...        REQUEST, REVALIDATE

The next leader may discard txns that arrive before UPTODATE, so they are logged but not committed. Before this server
joins, it truncates the txns that it does not know to be committed. A snapshot is fuzzy: it may already contain some of
the txns that follow it. So those txns are applied leniently (see `tree`), and the tree is exact from NEWLEADER on.

To *confirm* a txn is to send Apache's leader its ACK. To *seal* a segment is to close it and pass it to the learner.

An observer receives a txn when it is committed. A non-voting follower gets it earlier; see
`server.takeover.participant_state`.

The adapter is pure. Input goes to `feed` and `from_learner`, and output collects in `to_leader` and `to_learner`.
"""

import re
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from zkstore import limits
from zkstore.apache import packets, translation, txns
from zkstore.apache.forwarded_requests import LAG_SESSION, ForwardedRequests
from zkstore.apache.packets import Packet, PacketStream
from zkstore.apache.session_ephemerals import SessionEphemerals
from zkstore.apache.snapshot_stream import SnapshotStream
from zkstore.apache.tree import ApacheTree
from zkstore.errors import ProtocolError
from zkstore.model.txns import SetDataTxn, Txn
from zkstore.model.zxid import counter_of, epoch_of
from zkstore.protocol import jute, messages
from zkstore.protocol import segment as segments
from zkstore.replica.state import ReplicaState

PACKET_BYTES_MAX: Final = 64 << 20
"""The size limit of a packet from the leader.

It is generous, because the ensemble's jute.maxbuffer may exceed this server's. A txn that lists a session's ephemerals
may exceed both of those limits.
"""


class ForeignEnsembleError(ProtocolError):
    """The leader belongs to a different ensemble than this server's data."""


class StaleLeaderError(ProtocolError):
    """The leader would make this server discard txns that may have been acknowledged.

    Such a leader may have lost its quorum without noticing.
    """


class ServerIdTakenError(ProtocolError):
    """A voter in the ensemble has the id that this server chose, so the leader would confuse the two."""


class ReceivedSnapshot(NamedTuple):
    """A complete tree from the leader, exact as of `zxid`."""

    tree: ApacheTree
    zxid: int


class LeaderAdapter:
    """The protocol state of one connection to an Apache leader.

    Attributes:
        to_leader, to_learner: The pending output for each side, which the caller takes.
        epoch: The leader's epoch, once it is known.
        arriving: A snapshot that the caller must take, convert, and pass to the learner.
        is_exact: Whether each txn gets its own segment, so that the digest can be compared after each.
        members: The leader's ensemble as in /zookeeper/config, or b"" if it is not sent (ZooKeeper 3.4).
        barrier_zxid: The end of the log when the reply to `send_barrier` arrived, or None before that.
        lag_replies: The number of replies to `send_lag_request`, which the caller takes.
    """

    def __init__(
        self,
        replica: ReplicaState,
        server_id: int,
        ensemble_id: bytes,
        *,
        expect: Callable[[int, int], None],
        wants_all: bool = False,
        follows: bool = False,
        keeps_zxid: Callable[[int], int] = lambda epoch: 0,
    ) -> None:
        """Start the connection as an observer or, with `follows`, as a non-voting follower.

        `ensemble_id` is used if this server has no id for the ensemble yet. `expect` is called with each txn's zxid and
        the tree's digest after it. `wants_all` requests a full snapshot. `keeps_zxid` takes a leader's epoch and
        returns a zxid. That leader may not roll this server's log back to before that zxid.
        """
        self.to_leader: list[bytes] = []
        self.to_learner: deque[messages.LinkMessage] = deque()
        self.epoch = 0
        self.members = b""
        self.arriving: ReceivedSnapshot | None = None
        self._replica = replica
        self._server_id = server_id
        self._ensemble_id = ensemble_id
        self._expect = expect
        self._wants_all = wants_all
        self._follows = follows
        self._keeps_zxid = keeps_zxid
        self.is_exact = False
        self.barrier_zxid: int | None = None
        self.lag_replies = 0

        self._packets = PacketStream(PACKET_BYTES_MAX)
        self._snapshot: SnapshotStream | None = None
        self._held: deque[Packet] | None = None  # the packets that arrive while the learner installs a snapshot
        self._proposed: deque[bytes] = deque()  # the proposals that wait for their commit

        # The progress of the synchronisation.
        self._join: messages.Join | None = None
        self._joined_zxid = 0
        self._has_joined = False
        self._has_sent_new_leader = False
        self._is_adopted = False  # whether the learner has acknowledged NewLeader
        self._is_up_to_date = False
        self._serves = False

        # The tree of a received snapshot and its zxid. Txns are applied to this tree until UPTODATE.
        self._tree: ApacheTree | None = None
        self._zxid = 0

        # The end of the learner's log, including all segments that the learner was sent.
        self._end_zxid = 0
        self._end_crc = 0

        # The open segment: the txns that have not been sent to the learner yet.
        self._open: list[Txn] = []
        self._first_zxid = 0
        self._open_bytes = 0

        self._requests = ForwardedRequests(replica)
        self._owned = SessionEphemerals(replica)
        self._uncommitted = CommitTracker()
        # The zxids of the pings that the learner has yet to answer. None is a ping that did not come from the leader.
        self._pings: deque[int | None] = deque()
        self._send(
            packets.FOLLOWER_INFO if follows else packets.OBSERVER_INFO, zxid=0, data=packets.learner_info(server_id)
        )

    def _send(self, kind: int, zxid: int, data: bytes | None = None) -> None:
        self.to_leader.append(Packet(kind, zxid, data).encode())

    @property
    def committed_zxid(self) -> int:
        """The leader's commit point, as far as this server knows."""
        return self._uncommitted.committed_zxid

    @property
    def has_passed_barrier(self) -> bool:
        """Whether everything received before the reply to `send_barrier` is on disk."""
        return self.barrier_zxid is not None and self._uncommitted.durable_zxid >= self.barrier_zxid

    def send_barrier(self) -> None:
        """Send a no-op request, whose reply shows that everything the leader sent earlier has arrived."""
        self.barrier_zxid = None
        self.to_leader.append(self._requests.barrier().encode())

    def take_arriving(self) -> ReceivedSnapshot | None:
        """Return the snapshot that has arrived since the last call, if any."""
        arriving, self.arriving = self.arriving, None
        return arriving

    def take_lag_replies(self) -> int:
        """Return how many replies to `send_lag_request` have arrived since the last call."""
        replies, self.lag_replies = self.lag_replies, 0
        return replies

    @property
    def may_send_lag_request(self) -> bool:
        """Whether the leader accepts requests, which it does once NEWLEADER is acknowledged."""
        return self._uncommitted.may_confirm

    @property
    def snapshot_znodes(self) -> int:
        """How many znodes have arrived so far, while the leader sends a snapshot."""
        return 0 if self._snapshot is None else len(self._snapshot.tree.nodes)

    def send_lag_request(self) -> None:
        """Send a no-op request by which `apache.lag` measures how far behind this server is."""
        self._send(packets.REVALIDATE, zxid=-1, data=packets.revalidation(LAG_SESSION, timeout_ms=0))

    # --- from the leader --------------------------------------------------------------------------

    def feed(self, data: bytes) -> None:
        """Process bytes from the leader. After a ProtocolError, the connection must be closed."""
        if self._tree is not None or self._snapshot is not None:
            self._keep_learner_alive()
        while True:
            if self._snapshot is not None:
                if not self._snapshot.feed(data):
                    return
                self._tree = self._snapshot.tree
                data = self._snapshot.rest
                self._snapshot = None

            self._packets.feed(data)
            while (packet := self._packets.take()) is not None:
                self._receive(packet)
                if packet.kind == packets.SNAP:
                    data = self._packets.rest()
                    self._snapshot = SnapshotStream(PACKET_BYTES_MAX)
                    break
            else:
                break

        self._seal()
        self._send_commit()

    def _receive(self, packet: Packet) -> None:
        if packet.kind == packets.PING:
            self._ping(packet.zxid)
        elif packet.kind == packets.REVALIDATE and _is_lag_reply(packet):
            self.lag_replies += 1
        elif self._held is not None:
            self._held.append(packet)
            if packet.kind == packets.PROPOSAL:
                self._confirm_early(packet.zxid)
        else:
            self._dispatch(packet)

    def _dispatch(self, packet: Packet) -> None:
        kind = packet.kind
        data = packet.data or b""
        if kind == packets.INFORM:
            self._inform(packet.zxid, data)
        elif kind == packets.PROPOSAL and self._follows and self._tree is None:
            self._uncommitted.proposed(packet.zxid)
            self._learn(data)
        elif kind == packets.PROPOSAL:
            self._confirm_early(packet.zxid)
            self._proposed.append(data)
        elif kind in (packets.COMMIT, packets.COMMIT_AND_ACTIVATE):
            self._commit(packet.zxid)
        elif kind == packets.INFORM_AND_ACTIVATE:
            self._inform(packet.zxid, data[8:])  # The txn follows the id of the designated leader.
        elif kind == packets.SYNC:
            self._seal()  # Everything committed before the sync was sent before this reply.
            self.to_learner.append(self._requests.synced(min(self._end_zxid, self.committed_zxid)))
        elif kind == packets.REVALIDATE:
            self._on_revalidated(data)
        else:
            self._synchronise(packet)

    def _on_revalidated(self, data: bytes) -> None:
        """Handle the leader's reply to a session's revalidation, or to a barrier."""
        reply = self._requests.revalidated(data)
        if reply is not None:
            self.to_learner.append(reply)
        elif not self._requests.is_barrier_pending:
            self._seal()
            self.barrier_zxid = self._end_zxid

    def _synchronise(self, packet: Packet) -> None:
        """Handle a step of the synchronisation, from LEADERINFO to UPTODATE. Other packets are ignored."""
        kind = packet.kind
        if kind == packets.LEADER_INFO and not self.epoch:
            self.epoch = epoch_of(packet.zxid)
            self._send_new_epoch()
        elif kind in (packets.SNAP, packets.TRUNC) and packet.zxid < self._keeps_zxid(self.epoch):
            raise StaleLeaderError(f"the leader does not know {self._keeps_zxid(self.epoch):#x} to be committed yet")
        elif kind == packets.SNAP:
            self._zxid = packet.zxid
        elif kind == packets.TRUNC:
            # The leader's log may just have a gap after a snapshot. After this error, this server reconnects and asks
            # for the whole tree, which shows whether the leader belongs to another ensemble.
            raise ProtocolError(
                f"the leader asks this server to drop the txns after {packet.zxid:#x}, but all up to"
                f" {self._end_zxid:#x} was committed here"
            )
        elif kind == packets.NEW_LEADER:
            self._on_new_leader(packet.data or b"")
        elif kind == packets.UP_TO_DATE:
            self._send(packets.ACK, self.epoch << 32)  # the zxid at which the leader's epoch begins
            self._is_up_to_date = True
            self._publish_snapshot()
            self._serve()

    def _on_new_leader(self, members: bytes) -> None:
        self.members = members
        # This finds a line such as "server.3=host:2888:3888:participant;2181" with this server's id.
        if re.search(rb"(?m)^server\.%d=[^;\n]*:participant" % self._server_id, members):
            raise ServerIdTakenError(f"server {self._server_id} is a voter of the ensemble, and has our id")

        self._send(packets.ACK, self.epoch << 32)
        self._uncommitted.may_confirm = True
        if self._tree is None:
            self._seal()
            self._send_new_leader()
            self._confirm(self._uncommitted.take_confirmed())
        else:
            self._confirm(self._uncommitted.take_all())

    def _ping(self, zxid: int) -> None:
        """Pass the leader's ping to the learner, once the learner has the whole history.

        The reply must list the sessions that were active, and only the learner knows them.
        """
        if self._has_sent_new_leader:
            self._pings.append(zxid)
            self.to_learner.append(messages.Ping(messages.PING, probe=0, committed_zxid=0))
        elif self._held is not None:
            self._keep_learner_alive()
            self._send(packets.PING, zxid, b"")

    def _keep_learner_alive(self) -> None:
        """Ping the learner, so that it does not time out while a snapshot is being received."""
        self._pings.append(None)
        self.to_learner.append(messages.Ping(messages.PING, probe=0, committed_zxid=0))

    def _send_new_epoch(self) -> None:
        if self.epoch and self._join is not None:
            ensemble_id = self._join.ensemble_id or self._ensemble_id
            self.to_learner.append(messages.NewEpoch(messages.NEW_EPOCH, self.epoch, ensemble_id))

    # --- txns -------------------------------------------------------------------------------------

    def _inform(self, zxid: int, data: bytes) -> None:
        self._uncommitted.commit(zxid)
        self._learn(data)

    def _confirm_early(self, zxid: int) -> None:
        """Acknowledge a txn at once, although the snapshot that precedes it is not on disk yet.

        The leader would not wait that long for the ACK. This is safe, because the ACK does not count towards a quorum.
        """
        if self._follows:
            self._uncommitted.proposed(zxid)
            self._confirm(self._uncommitted.take_all())

    def _confirm(self, zxids: Iterable[int]) -> None:
        """Acknowledge each txn in order, because the leader measures the latency of each."""
        for zxid in zxids:
            self._send(packets.ACK, zxid)

    def _commit(self, zxid: int) -> None:
        self._uncommitted.commit(zxid)
        if zxid <= self._newest_zxid and not self._proposed:
            return
        data = self._proposed.popleft() if self._proposed else b""
        if not data or txns.header_of(data).zxid != zxid:
            raise ProtocolError(f"the leader commits {zxid:#x}, which is not the oldest txn that it has proposed")
        self._learn(data)

    @property
    def _newest_zxid(self) -> int:
        if self._tree is not None:
            return self._zxid
        return self._first_zxid + len(self._open) - 1 if self._open else self._end_zxid

    def _learn(self, data: bytes) -> None:
        """Add a committed or proposed txn to the incoming snapshot, or else to the open segment."""
        if self._tree is not None:
            self._zxid = translation.replay(self._tree, self._zxid, data)
            return

        translated = translation.translate(data)
        zxid = translated.zxid
        newest = self._newest_zxid
        if zxid <= newest:
            return
        if zxid != newest + 1:
            if epoch_of(zxid) <= epoch_of(newest) or counter_of(zxid) != 1:
                raise ProtocolError(f"the leader sends txn {zxid:#x} after {newest:#x}: some are missing")
            self._seal()

        if not self._open:
            self._first_zxid = zxid
        if self._requests.has_pending_writes:
            self._requests.claim(len(self._open), translated, data)
        if translated.digest is not None:
            self._expect(zxid, translated.digest)
        txn = translated.txn
        # `learned` fills in the ephemerals that a closeSession deletes. A setData cannot change which those are.
        self._open.append(txn if type(txn) is SetDataTxn else self._owned.learned(translated))
        self._open_bytes += len(data)

        is_full = len(self._open) >= limits.SEGMENT_TXNS_MAX or self._open_bytes >= limits.SEGMENT_BYTES_MAX
        if is_full or self.is_exact:
            self._seal()

    def _seal(self) -> None:
        """Send the collected txns to the learner as one segment."""
        if not self._open:
            return
        tree = self._replica.tree
        if epoch_of(self._first_zxid) == self.epoch:
            self._send_new_leader()

        segment = segments.encode(
            self._open,
            prev_zxid=self._end_zxid,
            first_zxid=self._first_zxid,
            digest_zxid=tree.zxid,
            digest=tree.digest,
            prev_crc=self._end_crc,
            notes=self._requests.take_notes(),
        )
        self._requests.logged(len(segment.data))
        self._end_zxid = segment.last_zxid
        self._end_crc = segment.crc
        self._uncommitted.sealed(segment.last_zxid)

        committed_zxid = self._uncommitted.take_committed() if self._serves else 0
        self.to_learner.append(
            messages.Propose(messages.PROPOSE, segment.data, committed_zxid, self._requests.take_claims())
        )
        self._open = []
        self._open_bytes = 0

    def _send_commit(self) -> None:
        """Tell the learner which of its segments are committed."""
        if self._serves and (zxid := self._uncommitted.take_committed()):
            self.to_learner.append(messages.Commit(messages.COMMIT, zxid))

    # --- the end of synchronisation ---------------------------------------------------------------

    def _publish_snapshot(self) -> None:
        """Hand the received snapshot to the caller, in `arriving`.

        Installing a snapshot is irreversible. So this is called only at UPTODATE, when a quorum has the same history.
        """
        if self._tree is not None:
            self.arriving = ReceivedSnapshot(self._tree, self._zxid)
            self._tree = None
            self._held = deque()

    def _send_new_leader(self) -> None:
        """Send NewLeader once. It must precede the txns of the leader's own epoch."""
        if not self._has_sent_new_leader:
            self._has_sent_new_leader = True
            self.to_learner.append(messages.NewLeader(messages.NEW_LEADER, self.epoch, self._end_zxid, self._end_crc))

    def _serve(self) -> None:
        """Send UpToDate, once the leader has sent UPTODATE and the learner has adopted the epoch."""
        if self._is_up_to_date and self._is_adopted and not self._serves:
            self._seal()
            self._serves = True
            committed_zxid = self._uncommitted.take_committed() or self._joined_zxid
            self.to_learner.append(messages.UpToDate(messages.UP_TO_DATE, self.epoch, committed_zxid))

    # --- from the learner -------------------------------------------------------------------------

    def from_learner(self, message: messages.LinkMessage) -> None:
        """Process a message from the learner to its leader."""
        match message:
            case messages.Forward():
                self.to_leader.append(self._requests.forward(message).encode())
            case messages.Forwards():
                self.to_leader += [self._requests.forward(forward).encode() for forward in message.forwards]
            case messages.Ack():
                self._uncommitted.durable_zxid = message.zxid
                self._confirm(self._uncommitted.take_confirmed())
            case messages.Pong():
                self._pong(message)
            case messages.SyncRequest():
                self.to_leader.append(self._requests.sync(message).encode())
            case messages.Revalidate():
                reply = self._requests.revalidate(message)
                if isinstance(reply, Packet):
                    self.to_leader.append(reply.encode())
                else:
                    self.to_learner.append(reply)
            case messages.Join():
                self._join = message
                self._send_new_epoch()
            case messages.EpochAck():
                self._on_position(message.last_zxid, message.last_crc)
            case messages.Position():
                self._on_position(message.last_zxid, message.last_crc)
            case messages.NewLeaderAck():
                self._is_adopted = True
                self._serve()
            case _:
                raise AssertionError(f"{message!r:.80} is not a message from a learner")

    def _on_position(self, zxid: int, crc: int) -> None:
        """Handle the learner's report of where its log ends: truncate it, ask the leader for more, or resume."""
        self._end_zxid = zxid
        self._end_crc = crc
        self._joined_zxid = zxid
        self._uncommitted.begin(zxid)
        committed_zxid = max(self._replica.tree.zxid, self._keeps_zxid(self.epoch))

        if self._has_joined:  # The learner has installed a snapshot, and can now take what arrived meanwhile.
            held = self._held or deque()
            self._held = None
            self._send_new_leader()
            if self._follows:
                proposed, self._proposed = self._proposed, deque()
                for data in proposed:
                    self._learn(data)
            for packet in held:
                self._dispatch(packet)
            self._seal()
        elif zxid > committed_zxid:
            self.to_learner.append(messages.Truncate(messages.TRUNCATE, committed_zxid))
        else:
            self._has_joined = True
            self._send(packets.ACK_EPOCH, 0 if self._wants_all else zxid, jute.int32(packets.NO_EPOCH))

    def _pong(self, message: messages.Pong) -> None:
        zxid = self._pings.popleft()
        if zxid is None:
            return
        sessions = self._replica.tree.sessions
        touched = [(each, sessions[each].timeout_ms) for each in message.touched if each in sessions]
        self._send(packets.PING, zxid, packets.touched_sessions(touched))


def _is_lag_reply(packet: Packet) -> bool:
    session_id, _ = packets.validity(packet.data or b"")
    return session_id == LAG_SESSION


class CommitTracker:
    """Tracks which of an Apache leader's txns are logged, acknowledged and committed.

    An observer receives a txn when it is committed. A follower, even without a vote, receives it earlier, acknowledges
    it once it is on disk, and gets the commit later. zkstore's log commits only whole segments, so a segment is
    committed once its last txn is.

    Attributes:
        committed_zxid: The leader's commit point.
        durable_zxid: The end of the log on disk.
        may_confirm: Whether NEWLEADER has been acknowledged. The leader accepts no ACK for a txn before that.
    """

    def __init__(self) -> None:
        self.committed_zxid = 0
        self.durable_zxid = 0
        self.may_confirm = False
        self._ends: deque[int] = deque()
        self._unconfirmed: deque[int] = deque()
        self._newest_zxid = 0

    def begin(self, zxid: int) -> None:
        """Start from a log that ends at `zxid` and is fully committed."""
        self.committed_zxid = self.durable_zxid = zxid
        self._ends.clear()

    def proposed(self, zxid: int) -> None:
        """Record a proposal, which must be acknowledged exactly once."""
        if zxid > self._newest_zxid:
            self._newest_zxid = zxid
            self._unconfirmed.append(zxid)

    def sealed(self, last_zxid: int) -> None:
        """Record the end of a segment that may not be committed yet."""
        self._ends.append(last_zxid)

    def commit(self, zxid: int) -> None:
        """Record that the leader has committed all txns up to `zxid`."""
        self.committed_zxid = max(self.committed_zxid, zxid)
        # A txn that is committed during the synchronisation needs no ACK of its own.
        if not self.may_confirm:
            while self._unconfirmed and self._unconfirmed[0] <= zxid:
                self._unconfirmed.popleft()

    def take_committed(self) -> int:
        """Return the newest segment end that was committed since the last call, or 0 if there is none."""
        newest = 0
        while self._ends and self._ends[0] <= self.committed_zxid:
            newest = self._ends.popleft()
        return newest

    def take_confirmed(self) -> list[int]:
        """Remove and return the zxids that are on disk and not yet acknowledged."""
        zxids = []
        while self.may_confirm and self._unconfirmed and self._unconfirmed[0] <= self.durable_zxid:
            zxids.append(self._unconfirmed.popleft())
        return zxids

    def take_all(self) -> list[int]:
        """Remove and return all unacknowledged zxids, whether or not they are on disk."""
        if not self.may_confirm:
            return []
        zxids = list(self._unconfirmed)
        self._unconfirmed.clear()
        return zxids
