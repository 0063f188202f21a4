"""Checks ensembles that mix releases (see `zkstore.protocol.versions`).

No server may receive data of a version that it does not support. A disk must record a version before it stores data of
that version.
"""

from __future__ import annotations

from collections.abc import Iterable

from tools.harness.checkers.history import RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.checkers.outages import handover_limit_us, outages, waited_us
from zkstore.consensus.log_reader import LogPosition
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE_OVERFLOWING, Change, MultiTxn, Txn
from zkstore.protocol import segment as segments
from zkstore.protocol.segment import Segment
from zkstore.protocol.versions import FIRST, OVERFLOWING


class VersionChecker:
    """Checks the versions on the servers' disks, and reports to an `InvariantChecker`."""

    def __init__(self, observer: InvariantChecker) -> None:
        self._observer = observer
        self._versions: dict[LogPosition, int] = {}

    def check_member(self, server_id: int, ensemble_version: int, most: int) -> None:
        """Check that a member, which supports versions up to `most`, supports its ensemble's version."""
        text = f"the ensemble has switched to version {ensemble_version}, and this server supports {most}"
        self._check("V1", ensemble_version <= most, server_id, 0, text)

    def on_disk(self, server_id: int, segment: Segment, noted: int, most: int) -> None:
        """Check a segment that was written to a disk whose recorded version is `noted`."""
        version = self.version_of(segment)
        text = f"a segment of version {version} is on a disk that records version {noted}"
        self._check("V2", version <= noted, server_id, segment.last_zxid, text)
        self._known(server_id, segment, most)

    def check_replay(self, server_id: int, left: Iterable[Segment], most: int) -> None:
        """Check the segments that a starting server must replay after its checkpoint."""
        for segment in left:
            self._known(server_id, segment, most)

    def check_tree(self, server_id: int, tree: Tree, most: int) -> None:
        """Check that a server supports the version that its tree needs."""
        version = OVERFLOWING if tree.overflowed else FIRST
        self._check("V3", version <= most, server_id, tree.zxid, f"a tree of version {version}, and it supports {most}")

    def check_outages(self, history: RunHistory, began_us: int, ended_us: int, far_us: int = 0) -> None:
        """Check that writes never stalled for long during a rolling restart without other faults."""
        limit_us = handover_limit_us(far_us)
        calls = [call for channel in history.connections for call in channel.calls]
        for outage in outages(calls, began_us, ended_us):
            text = f"no write was answered from {outage.from_us} us to {outage.until_us} us"
            is_short = outage.lasted_us <= limit_us or waited_us(calls, outage) <= limit_us
            self._check("V4", is_short, 0, 0, text)

    def _known(self, server_id: int, segment: Segment, most: int) -> None:
        version = self.version_of(segment)
        text = f"a segment of version {version}, and this server supports {most}"
        self._check("V3", version <= most, server_id, segment.last_zxid, text)

    def _check(self, invariant: str, holds: bool, server_id: int, zxid: int, text: str) -> None:
        self._observer.counts[invariant] += 1
        if not holds:
            self._observer.violate(invariant, server_id, zxid, text)

    def version_of(self, segment: Segment) -> int:
        """Return the lowest version that can read the segment."""
        point = LogPosition(segment.last_zxid, segment.crc)
        version = self._versions.get(point)
        if version is None:
            version = self._versions[point] = max(map(least_version, segments.txns(segment)))
        return version


def least_version(txn: Txn | Change) -> int:
    """Return the lowest version that has this kind of txn."""
    if isinstance(txn, MultiTxn):
        return max(map(least_version, txn.changes), default=FIRST)
    return OVERFLOWING if txn.kind == CREATE_OVERFLOWING else FIRST
