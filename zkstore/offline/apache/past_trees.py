"""Rebuilds an Apache server's tree at any zxid, from whatever can be read. Each tree says what is in doubt."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from struct import error as StructError
from typing import Final

from zkstore.apache import conversion, txns
from zkstore.apache.tree import ApacheTree, split
from zkstore.common.progress import CountReport, Progress
from zkstore.errors import DamageError, ProtocolError
from zkstore.model import record as records_
from zkstore.model.acl import Acl
from zkstore.model.paths import ROOT, ancestors
from zkstore.model.tree import DIGEST_MASK, session_digest
from zkstore.model.txns import CloseSessionTxn, CreateTxn, DeleteTxn, paths_of
from zkstore.model.zxid import epoch_of, txns_between
from zkstore.offline.apache import snapshot_reader
from zkstore.offline.apache.log_index import LogIndex, follows
from zkstore.offline.apache.snapshot_reader import SnapshotDigest
from zkstore.offline.apache.translated_log import readable_parts
from zkstore.offline.inspection.stored_image import ImageInMemory
from zkstore.storage.tree_image import ImageMark, TreeCounts

TXN_ERRORS: Final = (DamageError, ProtocolError, StructError)
"""The errors from applying an unreadable txn. StructError means that a number is too large to store."""

_PROGRESS_TXNS: Final = 8192
_UNKNOWN_ACL: Final = (Acl(perms=0, scheme="unknown", id=""),)
_UNKNOWN_ZNODE: Final = b"\xff" * 12 + bytes(60)  # null data, the open ACL and a Stat of zeros


@dataclass(slots=True)
class PastTree:
    """A tree while it is being rebuilt.

    Three things can put it in doubt, and `doubts` tells the worst of them:

    1. It was built from incomplete files. `lacks` says so to the user, with a message for each cause. The code tells
       the causes apart by `snapshot_damage`, `log_gaps` and `has_log_conflict`; none is set without such a message.
    2. Its snapshot is fuzzy, and the replay has not passed the writes that went on meanwhile; see `is_fuzzy`.
    3. Nothing seems to be missing, yet it fails a digest; see `fails_digest` and `mismatch_zxid`.

    Attributes:
        name: what the tree was started from, such as the name of a snapshot.
        digest: the newest digest that the files state for the tree. A snapshot's digest may belong to a later zxid.
        txns: the number of txns replayed.
        base_zxid: the zxid at which the replay began.
        lacks: messages about data that is missing from the tree.
        snapshot_damage: why its snapshot could not be read whole, or "".
        log_gaps: the zxids on both sides of each place where txns are missing, unreadable or in conflict.
        has_log_conflict: whether the logs have two different txns for a replayed zxid, or txns out of order.
        mismatch_zxid: the txn since which the tree has failed the digests in the log, or None.
    """

    name: str
    tree: ApacheTree
    zxid: int
    digest: SnapshotDigest | None = None
    txns: int = 0
    base_zxid: int = 0

    lacks: list[str] = field(default_factory=list)
    snapshot_damage: str = ""
    log_gaps: list[tuple[int, int]] = field(default_factory=list)
    has_log_conflict: bool = False
    mismatch_zxid: int | None = None

    @property
    def held_zxid(self) -> int:
        """The newest txn that may have left a trace in the tree."""
        if self.digest is not None and not self.fails_digest:
            return self.digest.zxid
        return max(self.tree.newest_zxid(), self.digest.zxid if self.digest else 0)

    @property
    def fails_digest(self) -> bool:
        """Whether the tree's digest differs from the digest in the files."""
        return self.digest is not None and self.digest.digest != self.tree.wrapped_digest

    @property
    def is_fuzzy(self) -> bool:
        """Whether the replay has not yet passed the writes that went on during the snapshot."""
        return self.held_zxid > self.zxid or (self.fails_digest and not self.txns)

    @property
    def is_proved(self) -> bool:
        """Whether the server certainly had these znodes. If txns are missing, a later digest that matches proves it."""
        if not self.lacks:
            return not self.doubts()
        if self.snapshot_damage or self.has_log_conflict or not self.log_gaps:
            return False  # A digest makes up only for gaps in the log.
        if self.digest is None or self.fails_digest or self.is_fuzzy:
            return False
        return self.digest.zxid >= max(after for _, after in self.log_gaps)

    @property
    def worth(self) -> int:
        """A score to choose among doubtful trees of one zxid. A missing txn costs as much as a missing znode."""
        missing = sum(max(txns_between(before, after - 1), 1) for before, after in self.log_gaps)
        return len(self.tree.nodes) - missing - bool(self.snapshot_damage)

    def doubts(self) -> list[str]:
        """Return the reasons why clients may have seen another tree."""
        if self.lacks:
            return list(self.lacks)
        if self.is_fuzzy:
            return [
                f"{self.name} is fuzzy: clients wrote while it was taken, up to {self.held_zxid:#x}, and it has only"
                f" some of those writes. The znodes that they changed may be older or newer than {self.zxid:#x}"
            ]
        if self.fails_digest or self.mismatch_zxid:
            zxid = self.mismatch_zxid or self.zxid
            return [f"the tree at {zxid:#x} fails the digest in the log, so some znodes differ from the server's"]
        return []

    def replay(self, index: LogIndex, up_to_zxid: int, progress: Progress) -> None:
        """Apply all txns that the logs have, up to `up_to_zxid`."""
        self.base_zxid = self.zxid
        self.log_gaps = index.gaps(self.zxid, up_to_zxid)
        self.lacks += [
            f"the tree at {up_to_zxid:#x} lacks the changes of the txns between {before:#x} and {after:#x}"
            for before, after in self.log_gaps
        ]
        for zxid in (*(conflict.zxid for conflict in index.conflicts), *index.late_zxids):
            if self.zxid < zxid <= up_to_zxid:
                self.has_log_conflict = True
                self._add_gap_at(zxid, f"the tree at {up_to_zxid:#x} may mix two histories, from {zxid:#x} on")

        blocks = [index.blocks[number] for number in index.between(self.zxid, up_to_zxid)]
        total = sum(block.last_zxid - block.first_zxid + 1 for block in blocks)
        # The snapshot may already hold changes up to the zxid of its digest, so only later txns' digests are compared.
        fuzzy_zxid = self.digest.zxid if self.digest else 0
        for zxid, body in index.bodies(self.zxid, up_to_zxid):
            header = txns.header_of(body)
            self.zxid = zxid
            self.txns += 1
            try:
                digest = txns.apply(self.tree, header, body)
            except TXN_ERRORS as error:
                self._add_gap_at(zxid, f"the tree lacks the txn {zxid:#x}, which cannot be read ({error})")
                continue
            if zxid > fuzzy_zxid and header.kind != txns.ERROR:
                self.digest = None if digest is None else SnapshotDigest(zxid, digest)
                if digest is not None:
                    if digest == self.tree.wrapped_digest:
                        self.mismatch_zxid = None
                    elif not self.mismatch_zxid:
                        self.mismatch_zxid = zxid
            if self.txns % _PROGRESS_TXNS == 0:
                progress(CountReport(self.txns, total, "txns replayed"))

        if self.tree.missing_acl_keys() and not self.doubts():
            self.lacks.append(f"neither {self.name} nor the log has the ACLs that some znodes refer to")

    def _add_gap_at(self, zxid: int, lack: str) -> None:
        """Count a txn that the log has, but that cannot be trusted, as missing."""
        self.log_gaps.append((zxid - 1, zxid + 1))
        self.lacks.append(lack)

    def make_presentable(self) -> None:
        """Fill in the parents and ACLs that a doubtful tree may refer to without having them."""
        tree = self.tree
        for parent in {path.rpartition(b"/")[0] for path in tree.nodes} - tree.nodes.keys():
            _add_unknown(tree, (parent, *ancestors(parent)))
            self.lacks.append(
                f"{parent.decode(errors='replace')} is missing, and shown as null for its children's sake"
            )
        if keys := tree.missing_acl_keys():
            tree.acls.update(dict.fromkeys(keys, _UNKNOWN_ACL))
            self.lacks.append(f"{self.name} lacks the ACLs of some znodes, which are shown as `unknown`")


def from_snapshot(file: Path, zxid: int, progress: Progress) -> PastTree:
    """Load what can be read of a snapshot, which may be nothing. Problems other than damage raise StorageError."""
    past = PastTree(file.name, ApacheTree(), zxid)
    try:
        past.digest = snapshot_reader.read(file, progress, past.tree).digest
    except DamageError as error:
        past.snapshot_damage = error.message
        count = len(past.tree.nodes)
        past.lacks.append(
            f"{file.name}: {past.snapshot_damage}. Znodes may be missing or wrong; {count:,} could be read"
        )
    return past


def first_tree() -> ApacheTree:
    """Return the tree of a server that has never been written to."""
    tree = ApacheTree()
    for path in (b"", b"/zookeeper", b"/zookeeper/quota"):
        tree.load(path, b"\0\0\0\0" + b"\xff" * 8 + bytes(60))  # empty data, the open ACL and a Stat of zeros
    return tree


def is_whole_history(index: LogIndex) -> bool:
    """Return whether the logs begin with a server's first txn.

    An ensemble may have had several leaders before its first write, so the epoch alone does not tell. The first create
    does, because it records how many children its parent has ever had.
    """
    if not index.blocks:
        return False
    first_zxid = index.blocks[0].first_zxid
    if not follows(0, first_zxid):
        return False
    write_zxid = next((zxid for zxid, part in readable_parts(index) if any(paths_of(part))), None)
    if epoch_of(first_zxid) <= 1 or write_zxid is None:
        return True
    past = PastTree("", first_tree(), zxid=0)
    count = len(past.tree.nodes)
    past.replay(index, write_zxid, lambda _: None)
    created_in_log = len(past.tree.nodes) - count
    created_ever = sum(stat.created for _, stat in map(split, past.tree.nodes.values()))
    return created_in_log > 0 and created_in_log == created_ever


def from_log_alone(index: LogIndex, zxid: int, progress: Progress) -> PastTree:
    """Return the znodes that must have existed before the logs begin, because their txns use them."""
    tree = first_tree()
    known = {ROOT}
    for at, part in readable_parts(index):
        for path in paths_of(part):
            if path not in known and path.startswith(ROOT):
                used = [each for each in ancestors(path) if each not in known]
                _add_unknown(tree, used if isinstance(part, CreateTxn) else [*used, path])
                known.update(used, (path,))
            if isinstance(part, DeleteTxn | CloseSessionTxn):
                known.discard(path)
        if at % _PROGRESS_TXNS == 0:
            progress(f"the log's paths are read up to {at:#x}")
    lack = (
        "there is no snapshot to use, so the tree has only the znodes that the log names. Those with czxid 0x0 are"
        " older than the log: their ACLs and Stats are unknown, and they are open to all and null until a txn sets them"
    )
    return PastTree("the log", tree, zxid, lacks=[lack], snapshot_damage="there is no snapshot")


def _add_unknown(tree: ApacheTree, paths: Iterable[bytes]) -> None:
    for path in paths:
        if path != ROOT and path not in tree.nodes:
            tree.load(path, _UNKNOWN_ZNODE)


class ConvertedImage(ImageInMemory):
    """The image of a tree. The constructor consumes `past.tree`, and raises DamageError if it is inconsistent.

    Attributes:
        owners: the session of each ephemeral znode.
        lacks: as in `PastTree`.
        is_ahead: whether some znodes may be newer than the image's zxid, because the snapshot is fuzzy.
    """

    def __init__(self, past: PastTree, *, is_ahead: bool = False) -> None:
        self.name = past.name
        self.lacks = past.lacks
        self.is_ahead = is_ahead
        if past.txns:
            conversion.count_quotas(past.tree)
        sessions = conversion.sessions(past.tree)
        records, paths, _, (paths_to_index, digest, data_bytes) = conversion.convert(past.tree)
        super().__init__(records, paths, sessions)
        self.owners: dict[bytes, int] = {}
        # Only these records may have an owner, or extras such as an ACL. Extras follow the Stat, from the offset
        # `image_end` on, and do not count as data.
        for path in paths_to_index:
            record = records[path]
            data_bytes -= len(record) - records_.image_end(record)
            if owner := records_.stat_of(record).ephemeral_owner:
                self.owners[path] = owner
        digest += sum(map(session_digest, sessions, sessions.values(), strict=True))
        self.mark = ImageMark(past.zxid, digest & DIGEST_MASK, crc=0)
        self.counts = TreeCounts(len(paths), data_bytes, len(self.owners))
