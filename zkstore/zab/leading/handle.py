"""What a leader knows of one of its learners: a handle for each link.

    WAITING      for its Join
    JOINED       no epoch to tell it yet
    ASKED        NewEpoch was sent
    PLACED       EpochAck came: it is known where its log ends
    TRUNCATING   Truncate was sent, Position is awaited
    SNAPSHOT     a snapshot is on its way
    INSTALLING   all of it was sent, Position is awaited
    FEEDING      past the common point: it is sent what it lacks, and then what is proposed

Which message has its place at which stage, says `Handle.expects`.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from zkstore.summary import Summary
from zkstore.wire.messages import (
    ENROLLED,
    Ack,
    EpochAck,
    Forward,
    Forwards,
    Join,
    LinkMessage,
    NewLeaderAck,
    Pong,
    Position,
    Revalidate,
    SyncRequest,
)
from zkstore.zab.log_reader import Point

Claims = tuple[tuple[int, int, int, bytes], ...]
"""Which txns of a segment answer what a learner has forwarded; the columns are those of `wire.messages.Propose`."""

WAITING: Final = 0
JOINED: Final = 1
ASKED: Final = 2
PLACED: Final = 3
TRUNCATING: Final = 4
SNAPSHOT: Final = 5
INSTALLING: Final = 6
FEEDING: Final = 7

BEFORE_ALL: Final = -1


class Handle:
    """What a leader knows of one learner's link.

    Attributes:
        server_id: whose link it is; -1 until it has joined.
        stage: one of the above.
        heard_ms: when something came last.
        epoch: what NewEpoch named; 0 before.
        point: the end of its log, as it said when it was PLACED or since.
        sent: the end of the last segment that it was sent.
        told_committed: the commit point that it was told last.
        acked_zxid: up to here it has everything on disk.
        new_leader: the point that NewLeader named; None before.
        has_adopted: NewLeaderAck received.
        serve_from_zxid: committed by then; it may serve once it was sent so much.
        is_up_to_date: UpToDate sent.
        has_vote: its promises and acknowledgements count, if it is a voter.
        is_enrolled: it knows, on its disk or by what was sent to it, that it has a vote.
        enrol_above: it has a vote once something after this zxid is committed; BEFORE_ALL if it joined before the
            epoch was chosen.
        claims: end of a segment to the claims that go with it.
        unacked: (end, bytes) of each segment that was sent and not acknowledged, oldest first.
        unacked_since_ms: when each of them was sent.
        acks_ms: how long each took; for figures.
    """

    def __init__(self, link: int, now_ms: int) -> None:
        self.link = link
        self.server_id = -1
        self.join: Join | None = None
        self.stage = WAITING
        self.heard_ms = now_ms
        self.epoch = 0
        self.point: Point = (0, 0)
        self.sent: Point = (0, 0)
        self.told_committed = 0
        self.acked_zxid = 0
        self.new_leader: Point | None = None
        self.has_adopted = False
        self.serve_from_zxid = 0
        self.is_up_to_date = False
        self.has_vote = False
        self.is_enrolled = False
        self.enrol_above = BEFORE_ALL
        self.claims: dict[int, Claims] = {}
        self.unacked: deque[tuple[int, int]] = deque()
        self.unacked_bytes = 0
        self.unacked_since_ms: deque[int] = deque()
        self.acks_ms = Summary()

    def expects(self, message: LinkMessage) -> bool:
        """Whether the message has a place at this stage."""
        match message:
            case Ack():
                # SNAPSHOT and INSTALLING: it was fed before the log was purged under it, and its disk goes on.
                if self.stage not in (FEEDING, SNAPSHOT, INSTALLING) or message.zxid > self.sent[0]:
                    return False
                # What is of this epoch counts only once it has adopted the epoch.
                return self.new_leader is None or self.has_adopted or message.zxid <= self.new_leader[0]
            case Forward() | Forwards() | Revalidate() | SyncRequest():
                return self.is_up_to_date
            case Pong():
                return self.stage != WAITING
            case Join():
                return self.stage == WAITING
            case EpochAck():
                return self.stage == ASKED and message.epoch == self.epoch
            case Position():
                # Each round of Truncate goes down, or it would go on for ever.
                is_lower = message.last_zxid < self.point[0]
                return self.stage in (SNAPSHOT, INSTALLING) or (self.stage == TRUNCATING and is_lower)
            case NewLeaderAck():
                return self.new_leader is not None and not self.has_adopted and message.epoch == self.epoch
            case _:
                return False

    def joined(self, join: Join) -> None:
        """The learner has introduced itself. Enrolled servers have a vote; others get one as `enrolment` says."""
        self.join = join
        self.server_id = join.server_id
        self.stage = JOINED
        self.has_vote = self.is_enrolled = join.enrolment == ENROLLED

    def send(self, zxid: int, size: int, now_ms: int) -> None:
        """A segment of so many bytes, which ends there, is sent."""
        self.unacked.append((zxid, size))
        self.unacked_bytes += size
        self.unacked_since_ms.append(now_ms)

    def forget_unacked(self) -> None:
        """What was sent is sent anew."""
        self.unacked.clear()
        self.unacked_bytes = 0
        self.unacked_since_ms.clear()

    def ack(self, zxid: int, now_ms: int) -> None:
        """The learner has everything up to `zxid` on disk."""
        if zxid > self.acked_zxid:
            self.acked_zxid = zxid
        while self.unacked and self.unacked[0][0] <= zxid:
            self.unacked_bytes -= self.unacked.popleft()[1]
            self.acks_ms.add(now_ms - self.unacked_since_ms.popleft())

    @property
    def committed_limit(self) -> int:
        """How much of what is committed it may be told of: not more than it was sent."""
        return self.sent[0] if self.stage == FEEDING else 0
