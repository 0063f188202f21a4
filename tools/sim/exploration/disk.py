"""A server's disk in the model checker, and the segments on it.

Each segment has one txn. For a reconfiguration, the txn's code is a bit mask of the new voters.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from tools.sim.exploration.observer import DiskView
from zkstore.consensus import effects as fx
from zkstore.consensus import lineage
from zkstore.consensus.log_reader import BEGINNING, LogPosition
from zkstore.consensus.membership import Membership, parse
from zkstore.consensus.settings import DurableState
from zkstore.model.txns import ERROR, ErrorTxn
from zkstore.protocol import segment as segments
from zkstore.protocol.messages import ENROLLED
from zkstore.protocol.segment import Segment

_CONFIG: Final = b"config"
"""The key of the snapshot row that holds the configuration. All other rows are log positions."""

SIZE_MAX: Final = 5
"""The largest ensemble that can be explored."""


def membership(voters: Iterable[int], version: int = 0) -> Membership:
    """Return a configuration of these voters, with dummy addresses."""
    lines = [f"server.{server_id}=h{server_id}:1:2" for server_id in sorted(voters)]
    return parse("\n".join([*lines, f"version={version:x}"]))


def new_config(segment: Segment) -> Membership | None:
    """Return the configuration that a segment proposes, or None if it is not a reconfiguration."""
    [txn] = segments.txns(segment)
    assert isinstance(txn, ErrorTxn)
    voters = [server_id for server_id in range(1, SIZE_MAX + 1) if txn.code & 1 << server_id]
    return membership(voters, segment.last_zxid) if voters else None


def new_segment(server_id: int, zxid: int, prev: LogPosition, committed_zxid: int, voters: Iterable[int]) -> Segment:
    """Return a segment whose content is unique to this server and zxid."""
    txn = ErrorTxn(ERROR, server_id, 0, 0, sum(1 << voter for voter in voters))
    return segments.encode(
        [txn], prev_zxid=prev[0], first_zxid=zxid, digest_zxid=committed_zxid, digest=0, prev_crc=prev[1]
    )


@dataclass
class ModelDisk:
    """The contents of a disk, and the peer's log reader.

    `points` is the whole history, and `log` is the part that has not been purged. The checkpoint is at `start`.
    `config` is the configuration in the checkpoint, or None if it is still the initial one.
    """

    promised_epoch: int = 0
    adopted_epoch: int = 0
    ensemble_id: bytes | None = None
    enrolment: int = ENROLLED
    points: tuple[LogPosition, ...] = (BEGINNING,)
    log: list[Segment] = field(default_factory=list)
    start: LogPosition = BEGINNING
    config: Membership | None = None
    arriving: tuple[tuple[bytes, bytes], ...] = ()

    @property
    def end(self) -> LogPosition:
        """The end of the last segment."""
        return self.points[-1]

    def prefetch(self, zxid: int, bytes_max: int) -> bool:
        """Return True: reads never block."""
        return True

    def end_at_or_before(self, zxid: int) -> LogPosition | None:
        """Return the last segment end at or before `zxid`, or None if that is before the log's start."""
        ends = [self.start, *(LogPosition(segment.last_zxid, segment.crc) for segment in self.log)]
        return max((end for end in ends if end[0] <= zxid), default=None)

    def read(self, after_zxid: int, bytes_max: int) -> list[Segment]:
        """Return only the next segment. Reading one at a time exposes more interleavings."""
        return [segment for segment in self.log if segment.prev_zxid == after_zxid]

    def durable_state(self) -> DurableState:
        """Return the state that a server recovers from this disk."""
        committed = max([self.start[0], *(segment.digest_zxid for segment in self.log)])
        return DurableState(
            self.promised_epoch,
            self.adopted_epoch,
            *self.end,
            committed,
            self.ensemble_id,
            self.enrolment,
            lineage.recover((), self),
        )

    def seen(self) -> DiskView:
        """Return the observer's view of this disk."""
        return DiskView(self.promised_epoch, self.adopted_epoch, self.points)

    def purge(self, zxid: int) -> None:
        """Move the checkpoint to `zxid` and drop the log up to there."""
        for segment in self.log:
            if segment.last_zxid <= zxid:
                self.config = new_config(segment) or self.config
        self.start = next(point for point in self.points if point[0] == zxid)
        self.log = [segment for segment in self.log if segment.last_zxid > zxid]

    def rows(self) -> tuple[tuple[bytes, bytes], ...]:
        """Return the checkpoint as snapshot rows."""
        upto = self.points[: self.points.index(self.start) + 1]
        points = tuple((zxid.to_bytes(8), crc.to_bytes(8)) for zxid, crc in upto)
        return points if self.config is None else (*points, (_CONFIG, self.config.format().encode()))

    def write(self, effect: fx.DiskEffect) -> tuple[LogPosition, ...]:
        """Apply one disk effect, and return the log positions that it removed."""
        before = self.points
        match effect:
            case fx.Promise(epoch):
                self.promised_epoch = epoch
            case fx.Adopt(epoch, enrols):
                self.adopted_epoch = epoch
                if enrols:
                    self.enrolment = ENROLLED
            case fx.SetEnsembleId(ensemble_id):
                self.ensemble_id = ensemble_id
            case fx.Append(segment):
                assert (segment.prev_zxid, segment.prev_crc) == self.end, "an append that does not fit"
                self.log.append(segment)
                self.points += (LogPosition(segment.last_zxid, segment.crc),)
            case fx.TruncateLog(zxid):
                self.log = [segment for segment in self.log if segment.last_zxid <= zxid]
                self.points = tuple(point for point in self.points if point[0] <= zxid)
            case fx.InstallRows(rows):
                self.arriving = rows
            case fx.Install():
                rows, self.arriving = self.arriving, ()
                points = [row for row in rows if row[0] != _CONFIG]
                self.points = tuple(LogPosition(int.from_bytes(key), int.from_bytes(value)) for key, value in points)
                self.config = next((parse(value) for key, value in rows if key == _CONFIG), None)
                self.log, self.start = [], self.points[-1]
        return tuple(point for point in before if point not in self.points)
