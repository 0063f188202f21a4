"""Verifies this server's tree against the Apache leader's digest after every txn.

Apache's servers send their tree's digest with nearly every txn. It is the sum of one CRC-32 per znode, over the path,
data and Stat. In that Stat, pzxid is the third field, and cversion is the number of children ever created. The owner is
the ephemeralOwner as it is stored, which also marks containers and TTL znodes. ACLs and everything below /zookeeper are
excluded.
"""

from collections import deque
from collections.abc import Callable, Iterable
from struct import Struct
from typing import Final, NamedTuple

from zkstore.apache.tree import UNCOUNTED
from zkstore.common.checksum import crc32
from zkstore.model.integers import unpack_int32
from zkstore.model.paths import ROOT, parent_of
from zkstore.model.record import IMAGE_OVERHEAD
from zkstore.model.stat import children_created
from zkstore.model.tree import DIGEST_MASK, Tree
from zkstore.model.txns import CloseSessionTxn, CreateTxn, DeleteTxn, MultiTxn, ReconfigTxn, SetAclTxn, SetDataTxn, Txn
from zkstore.replica.state import ReplicaState

_EXPECTED_MAX: Final = 1 << 20
"""The most digests that may wait for their txns to be applied.

There are never this many txns in flight. Digests pile up only for txns that a later leader has discarded.
"""


# `DigestCheck.digests` gets a digest at this interval, and keeps the newest `_KEPT_MAX`.
_KEPT_EVERY_TXNS: Final = 128
_KEPT_MAX: Final = 1024


# Offsets from the end of a Stat: ctime and mtime at 52, cversion at 32, numChildren at 12, pzxid at 8.
_COUNTS: Final = Struct(">i16xi")  # cversion, numChildren
_APACHE_FIELDS: Final = Struct(">20si4sq")  # ctime to version, children created, aversion, owner
_UNCHANGED_FIELDS: Final = Struct(">20s4x4sq")  # ctime to version, aversion, owner


class Difference(NamedTuple):
    """The first txn after which the trees differed."""

    zxid: int
    txn: Txn


class DigestCheck:
    """A `replica.state.ApplyHook` that checks the replica's tree, and counts its comparisons in the replica's stats."""

    __slots__ = ("_arrived", "_digest", "_expected", "_replica", "_report", "_tree", "digests")

    def __init__(self, replica: ReplicaState, tell: Callable[[Difference], None]) -> None:
        self._replica = replica
        self._report = tell
        self._expected: dict[int, int] = {}
        self._arrived = -1, 0  # the zxid and digest of the leader's last snapshot; -1 matches no tree
        self._track(replica.tree)
        self.digests: deque[tuple[int, int]] = deque(maxlen=_KEPT_MAX)

    def arrives(self, zxid: int, digest: int) -> None:
        """Record the zxid and digest of the leader's snapshot, which is about to replace this server's tree."""
        self._arrived = zxid, digest

    def _track(self, tree: Tree) -> None:
        """Start tracking a tree. Reuse the snapshot's digest if possible, because computing it can take seconds."""
        zxid, digest = self._arrived
        self._tree = tree
        self._digest = ApacheDigest(tree, digest if zxid == tree.zxid else None)

    def expect(self, zxid: int, digest: int) -> None:
        """Record the digest that the leader's tree has after the txn `zxid`."""
        if len(self._expected) >= _EXPECTED_MAX:
            self._expected.clear()
        self._expected[zxid] = digest

    def before(self, txn: Txn) -> None:
        """Prepare for a txn that is about to be applied."""
        if self._tree is not self._replica.tree:  # a snapshot has replaced the tree
            self._track(self._replica.tree)
        self._digest.before(txn)

    def after(self, zxid: int, txn: Txn) -> None:
        """Compare the digests after a txn. A mismatch is reported once, and not again for every later txn."""
        found = self._digest.after(txn)
        expected = self._expected.pop(zxid, None)
        if not zxid % _KEPT_EVERY_TXNS:  # Apache keeps the digests of the same txns, so operators can compare them.
            self.digests.append((zxid, found))
        if expected is None:
            return
        stats = self._replica.stats
        stats.digests_compared += 1
        if found != expected:
            stats.digests_differing += 1
            self._digest.value = expected
            self._report(Difference(zxid, txn))


class ApacheDigest:
    """Maintains Apache's digest of a zkstore tree. Call `before` and `after` around each applied txn.

    Attributes:
        value: The 64-bit digest after the last txn.
    """

    def __init__(self, tree: Tree, value: int | None = None) -> None:
        """Pass `value` if the digest of `tree` is known, to avoid reading every znode."""
        self._tree = tree
        self.value = self._sum(tree.records) & DIGEST_MASK if value is None else value

    def before(self, txn: Txn) -> None:
        """Subtract the znodes that the txn is about to change."""
        self.value -= self._sum(_touched(txn))

    def after(self, txn: Txn) -> int:
        """Add the znodes that the txn has changed, and return the new digest."""
        self.value = (self.value + self._sum(_touched(txn))) & DIGEST_MASK
        return self.value

    def _sum(self, paths: Iterable[bytes]) -> int:
        records = self._tree.records
        extras_by_path = self._tree.extras_by_path
        total = 0
        for path in paths:
            record = records.get(path)
            if record is None or path.startswith(UNCOUNTED):
                continue

            (length,) = unpack_int32(record)
            # Where the Stat ends. A record is the data's length (-1 for null), the data, the Stat, and any extras.
            end = IMAGE_OVERHEAD + length if length > 0 else IMAGE_OVERHEAD
            cversion, num_children = _COUNTS.unpack_from(record, end - 32)
            if cversion == num_children and path not in extras_by_path:  # no child was ever deleted
                fields = record[end - 52 : end - 16]  # ctime to owner, which then equal Apache's
            else:
                times, aversion, owner = _UNCHANGED_FIELDS.unpack_from(record, end - 52)
                extras = extras_by_path.get(path)
                has_overflowed = False
                if extras is not None:
                    owner = extras.owner
                    has_overflowed = extras.has_overflowed
                created = children_created(cversion, num_children, has_overflowed=has_overflowed)
                fields = _APACHE_FIELDS.pack(times, created, aversion, owner)

            crc = crc32(path if path != ROOT else b"")
            crc = crc32(record[4 : end - 52], crc)  # the data, czxid and mzxid
            crc = crc32(record[end - 8 : end], crc)  # pzxid
            total += crc32(fields, crc)
        return total


def _touched(txn: Txn) -> Iterable[bytes]:
    """Return the paths that a txn changes, creates or deletes, each once."""
    if isinstance(txn, (SetDataTxn, SetAclTxn)):
        return (txn.path,)
    if isinstance(txn, (CreateTxn, DeleteTxn)):
        return (txn.path, parent_of(txn.path))
    if isinstance(txn, MultiTxn):
        return {path for change in txn.changes for path in _touched(change)}
    if isinstance(txn, CloseSessionTxn):
        return {*txn.paths, *map(parent_of, txn.paths)}
    assert not isinstance(txn, ReconfigTxn), "Apache's ensemble changes its members by a setData"
    return ()
