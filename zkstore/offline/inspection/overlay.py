"""Computes which znodes the log changes between a tree image and a later zxid.

`model.apply` applies the txns, as on every server, but to a partial tree. That tree holds only the znodes that the txns
touch, the parents of created and deleted znodes, and all quotas. The digest is updated incrementally from the image's
digest, so the digests in the segments are verified as in recovery. Memory grows with the number of touched znodes, not
with the size of the tree or the log.
"""

from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from typing import Final

from zkstore.common.checksum import crc32
from zkstore.errors import DamageError
from zkstore.model import quota_paths
from zkstore.model.paths import CONFIG, ROOT, parent_of
from zkstore.model.tree import DIGEST_MASK, SessionRecord, Tree, session_digest
from zkstore.model.txns import (
    CloseSessionTxn,
    CreateSessionTxn,
    CreateTxn,
    DeleteTxn,
    ErrorTxn,
    MultiTxn,
    ReconfigTxn,
    Txn,
)
from zkstore.offline.inspection.protocols import SegmentLog, TreeImage
from zkstore.protocol import segment as segments_
from zkstore.storage.lmdb_file.tables import SLICE_LEAVES
from zkstore.storage.replay import Replay
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.tree_image import TreeCounts

GUARD: Final[ContextVar[Callable[[], None]]] = ContextVar("guard", default=lambda: None)
"""A callback that runs periodically while an overlay grows. A server sets one that raises if memory runs low."""
_GUARD_EVERY_BYTES: Final = 1 << 20


class Overlay:
    """The difference between a tree image and the tree at a later zxid.

    Attributes:
        zxid: the zxid that was reached. It is lower than requested if the log is damaged, or `is_done` is False.
        digest: the digest of the whole tree at that zxid.
        records: the changed records by path. None stands for a deleted znode.
        paths: the keys of `records`, sorted.
        sessions: all sessions that are alive at that zxid.
        change: the difference from the image's counts.
        txns: the number of txns applied.
        damage: the error that stopped the replay early, or None.
        is_done: False if the replay stopped after `step_bytes` of the log, before the requested zxid.
        crc: the CRC of the last segment applied.
        digests: the most recent digests by zxid. Pass them to the next `Overlay` if this one is not done.
    """

    def __init__(
        self,
        image: TreeImage,
        log: SegmentLog | None,
        zxid: int,
        step_bytes: int | None = None,
        digests: dict[int, int] | None = None,
    ) -> None:
        mark = image.mark
        self.zxid = mark.zxid
        self.digest = mark.digest
        self.crc = mark.crc
        self.txns = 0
        self.digests = {} if digests is None else digests
        self.digests[mark.zxid] = mark.digest
        self.is_done = True
        self.records: dict[bytes, bytes | None] = {}
        self.sessions: dict[int, SessionRecord] = image.sessions()
        self.change = TreeCounts(znodes=0, data_bytes=0, ephemerals=0)
        self.damage: DamageError | None = None
        if log is not None and zxid > mark.zxid:
            self._apply(image, log, zxid, step_bytes)
        self.paths = sorted(self.records)

    def counts(self, image: TreeImage) -> TreeCounts | None:
        """Return the counts of the whole tree, or None if the image has none."""
        known = image.counts
        if known is None:
            return None
        return TreeCounts(*(number + change for number, change in zip(known, self.change, strict=True)))

    def _apply(self, image: TreeImage, log: SegmentLog, zxid: int, step_bytes: int | None) -> None:
        touched = Touched()
        size = 0
        try:
            for segment in log.segments(image.mark.zxid, zxid):
                for txn in segments_.txns(segment):
                    touched.add(txn)
                GUARD.get()()
                size += len(segment.data)
                if step_bytes is not None and size >= step_bytes and segment.last_zxid < zxid:
                    zxid = segment.last_zxid
                    self.is_done = False
                    break
        except DamageError:
            pass  # The replay below hits the same error, and records it.

        before = touched.read(image)
        tree = partial_tree(before, self.sessions)
        tree.digest = image.mark.digest
        tree.zxid = image.mark.zxid
        counts = _counts(tree)
        replay = Replay(tree, SegmentEnd(image.mark.zxid, image.mark.crc), name=image.name, digests=self.digests)
        try:
            for segment in log.segments(image.mark.zxid, zxid):
                replay.apply(segment, zxid)
                GUARD.get()()
        except DamageError as error:
            self.damage = error
            self.is_done = True
            _roll_back_partial_segment(tree)

        self.zxid, self.crc = replay.position
        self.txns = replay.txns
        self.digest = tree.digest
        self.sessions = tree.sessions
        self.change = TreeCounts(*(after - number for after, number in zip(_counts(tree), counts, strict=True)))
        self.records.update((path, record) for path, record in tree.records.items() if before.get(path) != record)
        self.records.update((path, None) for path in before if path not in tree.records)


class Touched:
    """The paths that some txns touch. A tree needs only these znodes to apply the txns."""

    def __init__(self) -> None:
        self.paths = {ROOT}
        # Any txn may count against a quota, and a new quota counts the subtree that it governs.
        self._subtrees = {quota_paths.QUOTA_ROOT}

    def add(self, txn: Txn) -> None:
        """Add the paths that a txn touches."""
        if isinstance(txn, CreateTxn):
            self.paths.add(parent_of(txn.path))
            governed = quota_paths.governed_by(txn.path)
            if governed is not None:
                self._subtrees.add(governed)
        elif isinstance(txn, DeleteTxn):
            self.paths.add(parent_of(txn.path))
        elif isinstance(txn, CloseSessionTxn):
            self.paths.update(txn.paths)
            self.paths.update(map(parent_of, txn.paths))
            return
        elif isinstance(txn, MultiTxn):
            for part in txn.changes:
                self.add(part)
            return
        elif isinstance(txn, ReconfigTxn):
            self.paths.add(CONFIG)
            return
        elif isinstance(txn, CreateSessionTxn | ErrorTxn):
            return
        self.paths.add(txn.path)

    def read(self, image: TreeImage) -> dict[bytes, bytes]:
        """Return the records of those paths that exist in the image. Raises DamageError and MovedOnError."""
        paths = sorted(self.paths | self._subtrees)
        found = zip(paths, guarded(image.get_many(paths), GUARD.get()), strict=True)
        records = {path: record for path, record in found if record is not None}
        for subtree in self._subtrees:
            # "0" is the byte after "/".
            for rows in image.slices(subtree + b"/", subtree + b"0", SLICE_LEAVES, damage=None):
                records.update(rows)
                GUARD.get()()
        return records


def guarded(records: Iterable[bytes | None], guard: Callable[[], None]) -> Iterator[bytes | None]:
    """Yield the records. The caller keeps them, so call `guard` after each megabyte to check the memory."""
    size = 0
    for record in records:
        yield record
        size += len(record or b"")
        if size > _GUARD_EVERY_BYTES:
            size = 0
            guard()


def partial_tree(records: dict[bytes, bytes], sessions: dict[int, SessionRecord]) -> Tree:
    """Build a tree, with its indexes, that contains only these znodes."""
    digest = sum(crc32(record, crc32(path)) for path, record in records.items())
    digest += sum(session_digest(number, session) for number, session in sessions.items())
    return Tree.load(sorted(records.items()), sessions, 0, digest & DIGEST_MASK)


def _roll_back_partial_segment(tree: Tree) -> None:
    """Roll the records back to the end of the last complete segment."""
    # `touched` has the earlier record of each znode that the segment has changed, or None if the segment created it.
    for path, record in tree.touched.items():
        if record is None:
            tree.records.pop(path, None)
        else:
            tree.records[path] = record


def _counts(tree: Tree) -> TreeCounts:
    return TreeCounts(len(tree.records), tree.data_bytes, sum(map(len, tree.ephemerals.values())))
