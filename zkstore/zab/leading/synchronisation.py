"""How a leader brings one learner's log to its own: a common point first, then everything after it (Zab's phase 2).

    what the learner's log ends with                     what the leader does
    an end of a segment in the leader's log              feed it from there (DIFF)
    a zxid that is no such end, or is after the end      Truncate to the last end before it, and look again (TRUNC)
    a zxid before the leader's log begins                send a later snapshot, then feed it (SNAP)
    an end very far behind, where the tree is small      the same, though it loses its own history by that
    such an end, with another CRC                        refuse: one zxid has two histories; people must decide

A learner is fed by a cursor, within a window that its acknowledgements open. What it lacks is read from the log when
its turn comes, so a slow learner costs a place in the log and no queue.
"""

from __future__ import annotations

from typing import Final

from zkstore import limits
from zkstore.model.zxid import counter_of, epoch_of
from zkstore.wire.messages import (
    COMMIT,
    NEW_LEADER,
    PROPOSE,
    REFUSAL,
    TRUNCATE,
    Commit,
    NewLeader,
    Propose,
    Refusal,
    Truncate,
)
from zkstore.wire.segment import Segment
from zkstore.zab.core import Core
from zkstore.zab.effects import SendSnapshot
from zkstore.zab.leading.broadcast import Broadcast
from zkstore.zab.leading.handle import FEEDING, INSTALLING, PLACED, SNAPSHOT, TRUNCATING, Handle
from zkstore.zab.log_reader import Point

_READ_BYTES: Final = 1 << 20
_TXNS_PER_ZNODE: Final = 2  # that cost a learner as much as a znode does that it is sent, writes and loads


class Synchronisation:
    """Begins when the leader has adopted the epoch on its disk: the log's end then is that of the initial history.

    Attributes:
        adopted: servers that have the epoch on disk, after all of the initial history, and whose word counts.
        sent_zxid: up to there, another server may have what this leader has proposed.
    """

    def __init__(self, core: Core, handles: dict[int, Handle], broadcast: Broadcast, epoch: int) -> None:
        self.adopted: set[int] = set()
        self.sent_zxid = 0
        self._core = core
        self._handles = handles
        self._broadcast = broadcast
        self._epoch = epoch
        self._initial = core.end
        self._progress_ms = core.now_ms

    @property
    def is_complete(self) -> bool:
        """Whether a quorum has adopted the epoch: that commits its initial history."""
        return self._core.has_quorum(self.adopted)

    @property
    def makes_progress(self) -> bool:
        """Whether it is worth waiting for more learners.

        A snapshot on its way counts: how long it takes is the link's and the tree's business.
        """
        return self._core.now_ms - self._progress_ms < self._core.settings.init_ms or any(
            handle.stage in (SNAPSHOT, INSTALLING) for handle in self._handles.values()
        )

    def place(self, handle: Handle, point: Point) -> str | None:
        """The learner's log ends at `point`, on its disk. Returns why it cannot be served, or None."""
        core = self._core
        self._progress_ms = core.now_ms
        zxid, crc = handle.point = point
        own_end = self._end_at_or_before(zxid)
        if own_end is None:
            self._send_tree(handle, zxid)
        elif own_end == point and handle.stage == PLACED and self._lacks_much(zxid):
            # Not the newest that there is: txns come after it in any case, but not many.
            handle.stage = SNAPSHOT
            recent_zxid = core.known_committed - limits.CATCH_UP_TXNS_MAX // 4
            core.effects.append(SendSnapshot(handle.link, zxid + 1, recent_zxid))
        elif own_end == point:
            handle.stage = FEEDING
            handle.sent = point
            handle.forget_unacked()
            handle.ack(zxid, core.now_ms)
            return self.feed(handle)
        elif own_end[0] == zxid:
            reason = (
                f"the log of server {handle.server_id} and that of its leader {core.server_id} differ at zxid {zxid:#x}"
                f" (CRC {crc:#x} and {own_end[1]:#x}): find out which is right, then empty the other's data directory"
            )
            core.note(reason)
            core.send(handle.link, Refusal(REFUSAL, reason))
            return reason
        else:
            handle.stage = TRUNCATING
            core.send(handle.link, Truncate(TRUNCATE, own_end[0]))
        return None

    def _lacks_much(self, zxid: int) -> bool:
        """Whether a learner that ends there is in step sooner with the whole tree than with all txns that it lacks.

        Of earlier epochs' txns the zxid tells no number: only this epoch's are counted then.
        """
        core = self._core
        epoch, lacking = epoch_of(core.known_committed), counter_of(core.known_committed)
        if epoch_of(zxid) == epoch:
            lacking -= counter_of(zxid)
        return lacking > limits.CATCH_UP_TXNS_MAX + _TXNS_PER_ZNODE * core.znode_count

    def _end_at_or_before(self, zxid: int) -> Point | None:
        """In the log or, after what is on disk, in flight: a learner's disk may be quicker than the leader's."""
        if zxid > self._core.durable[0]:
            own_end = self._broadcast.end_at_or_before(zxid)
            if own_end is not None:
                return own_end
        return self._core.history.end_at_or_before(zxid)

    def snapshot_sent(self, handle: Handle, point: Point) -> str | None:
        """A snapshot of the tree at `point` has gone out in full. Returns why it is of no use, or None."""
        if handle.stage != SNAPSHOT:
            return None  # the learner was quicker than the report
        self._progress_ms = self._core.now_ms
        handle.stage = INSTALLING
        if self._end_at_or_before(point[0]) != point:
            return f"the log was purged after the snapshot at {point[0]:#x} while it was sent; join again"
        return None

    def epoch_adopted(self, handle: Handle) -> None:
        """The learner has the epoch on its disk, after all that was sent before NewLeader."""
        assert handle.new_leader is not None, "an epoch is adopted when NewLeader was sent"
        handle.has_adopted = True
        handle.serve_from_zxid = self._core.known_committed
        self.acked(handle, handle.new_leader[0])
        if handle.has_vote:
            self.adopted.add(handle.server_id)

    def acked(self, handle: Handle, zxid: int) -> None:
        """The learner has everything up to `zxid` on disk, which opens its window."""
        self._progress_ms = self._core.now_ms
        handle.ack(zxid, self._core.now_ms)

    def feed(self, handle: Handle) -> str | None:
        """Send the learner what it lacks and its window allows. Returns why it cannot be served, or None."""
        if handle.stage != FEEDING:
            return None
        core = self._core
        limit = core.end[0] if core.is_voter(handle.server_id) else core.known_committed
        window = core.settings.window_bytes
        if handle.new_leader is None:
            self._announce(handle)
        while handle.sent[0] < limit and handle.unacked_bytes < window:
            segments = self._next_segments(handle.sent[0])
            if not segments or (segments[0].prev_zxid, segments[0].prev_crc) != handle.sent:
                return self._fall_back(handle)
            for segment in segments:
                if segment.last_zxid > limit or handle.unacked_bytes >= window:
                    break
                self._send(handle, segment)
        if self._raise_committed(handle):
            core.send(handle.link, Commit(COMMIT, handle.told_committed))
        return None

    def _raise_committed(self, handle: Handle) -> bool:
        """Raise `told_committed` to what is committed of all that was sent. False if it is there already."""
        committed, sent = self._core.known_committed, handle.sent[0]
        if handle.told_committed >= committed or handle.told_committed >= sent:
            return False
        handle.told_committed = committed if committed < sent else sent
        return True

    def _next_segments(self, zxid: int) -> list[Segment]:
        segment = self._broadcast.after(zxid)
        return [segment] if segment is not None else self._core.history.read(zxid, _READ_BYTES)

    def _send(self, handle: Handle, segment: Segment) -> None:
        handle.sent = (segment.last_zxid, segment.crc)
        if segment.last_zxid > self.sent_zxid:
            self.sent_zxid = segment.last_zxid
        self._raise_committed(handle)
        handle.send(segment.last_zxid, len(segment.data), self._core.now_ms)
        claims = handle.claims.pop(segment.last_zxid, ())
        self._core.send(handle.link, Propose(PROPOSE, segment.data, handle.told_committed, claims))
        if handle.new_leader is None:
            self._announce(handle)

    def _announce(self, handle: Handle) -> None:
        """NewLeader stands after everything of the initial history and before anything of this epoch."""
        if handle.sent[0] >= self._initial[0]:
            handle.new_leader = handle.sent
            self._core.send(handle.link, NewLeader(NEW_LEADER, self._epoch, *handle.sent))

    def _fall_back(self, handle: Handle) -> str | None:
        """What comes next for this learner has been purged from the log."""
        if handle.new_leader is not None:
            return f"server {handle.server_id} fell behind the beginning of the log; it has to join again"
        self._send_tree(handle, handle.sent[0])
        return None

    def _send_tree(self, handle: Handle, zxid: int) -> None:
        """To a learner whose log ends at `zxid`, from where this one does not lead on.

        What comes after that may be damaged here, and not purged. Then the newest snapshot may be from before the
        damage, and even from before what the learner has: that would not do.
        """
        handle.stage = SNAPSHOT
        self._core.effects.append(SendSnapshot(handle.link, zxid + 1))
