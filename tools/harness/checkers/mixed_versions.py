"""What must hold where servers of different releases are one ensemble (`protocol.versions`): nobody is given what only a
later release knows, and a disk says what is on it before it is there."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tools.harness.checkers.history import RunHistory
from tools.harness.checkers.invariants import Observer
from tools.harness.checkers.outages import outages, waited_us
from zkstore.consensus.log_reader import LogPosition
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE_OVERFLOWING, Change, MultiTxn, Txn
from zkstore.protocol import segment as segments
from zkstore.protocol.segment import Segment
from zkstore.protocol.versions import FIRST, OVERFLOWING

STANDSTILL_US_MAX: Final = 1_000_000


class Releases:
    """Sees what servers of different releases have on their disks; reports to an observer."""

    def __init__(self, observer: Observer) -> None:
        self._observer = observer
        self._versions: dict[LogPosition, int] = {}

    def takes_part(self, server_id: int, ensemble_version: int, most: int) -> None:
        """A server that speaks up to version `most` belongs to an ensemble that may write that version."""
        text = f"the ensemble has gone over to version {ensemble_version}, and this server speaks {most}"
        self._check("V1", ensemble_version <= most, server_id, 0, text)

    def on_disk(self, server_id: int, segment: Segment, noted: int, most: int) -> None:
        """A segment has come to a disk that says that up to version `noted` may be there."""
        version = self.version_of(segment)
        text = f"a segment of version {version} is on a disk that is said to have {noted}"
        self._check("V2", version <= noted, server_id, segment.last_zxid, text)
        self._known(server_id, segment, most)

    def found(self, server_id: int, left: Iterable[Segment], most: int) -> None:
        """A server starts, and has to make its state of what its checkpoint lacks."""
        for segment in left:
            self._known(server_id, segment, most)

    def holds(self, server_id: int, tree: Tree, most: int) -> None:
        """A server's state."""
        version = OVERFLOWING if tree.overflowed else FIRST
        self._check("V3", version <= most, server_id, tree.zxid, f"a tree of version {version}, and it speaks {most}")

    def went_on(self, history: RunHistory, began_us: int, ended_us: int) -> None:
        """One server after the other was replaced from then to then, and nothing else happened."""
        calls = [call for channel in history.channels for call in channel.calls]
        for outage in outages(calls, began_us, ended_us):
            text = f"no write was answered from {outage.from_us} us to {outage.until_us} us"
            is_short = outage.lasted_us <= STANDSTILL_US_MAX or waited_us(calls, outage) <= STANDSTILL_US_MAX
            self._check("V4", is_short, 0, 0, text)

    def _known(self, server_id: int, segment: Segment, most: int) -> None:
        version = self.version_of(segment)
        text = f"a segment of version {version}, and this server speaks {most}"
        self._check("V3", version <= most, server_id, segment.last_zxid, text)

    def _check(self, invariant: str, holds: bool, server_id: int, zxid: int, text: str) -> None:
        self._observer.counts[invariant] += 1
        if not holds:
            self._observer.violate(invariant, server_id, zxid, text)

    def version_of(self, segment: Segment) -> int:
        """The least version that reads it."""
        point = (segment.last_zxid, segment.crc)
        version = self._versions.get(point)
        if version is None:
            version = self._versions[point] = max(map(least_version, segments.txns(segment)))
        return version


def least_version(txn: Txn | Change) -> int:
    """The least version that has such a txn."""
    if isinstance(txn, MultiTxn):
        return max(map(least_version, txn.changes), default=FIRST)
    return OVERFLOWING if txn.kind == CREATE_OVERFLOWING else FIRST
