"""Saves every readable znode of a tree image that fails its digest.

A repair uses this when `salvage` finds no intact tree that is as new as that image. The result is a valid tree, but
perhaps not one that ever existed. So every known difference is listed.

A value is never corrected on the evidence of the digest alone. In a large tree, flipping some undamaged bit would often
make the digest match too.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Set
from contextlib import closing
from struct import error as StructError
from typing import Final, NamedTuple

from zkstore.common import file_status
from zkstore.errors import DamageError
from zkstore.model import record as records_
from zkstore.model.acl import ALL, OPEN_ACL, READ_ACL, allows_all
from zkstore.model.apply import apply_segment
from zkstore.model.paths import ROOT, invalid_reason, is_reserved, parent_of
from zkstore.model.stat import COUNTER_MAX, ZERO_STAT, wrap32
from zkstore.model.tree import DIGEST_MASK, SessionRecord, Tree, session_digest
from zkstore.model.txns import parts_of, paths_of
from zkstore.offline.inspection.overlay import partial_tree
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.source_info import ImageInfo
from zkstore.offline.inspection.stored_image import StoredImage, record_problem
from zkstore.protocol import segment as segments_
from zkstore.storage import tree_image
from zkstore.storage.lmdb_file.page_file import NO_PAGE, PageFile
from zkstore.storage.lmdb_file.tables import tables
from zkstore.storage.replay import BAD_TXN_ERRORS, Replay
from zkstore.storage.segment_chain import SegmentEnd

_CRC_POLYNOMIAL: Final = 0xEDB88320
_AFTER_ALL_PATHS: Final = b"0"  # the byte after "/"
_SEQUENCE_NUMBER: Final = re.compile(rb"[0-9]{10}$")
_RECREATED: Final = "lost, and made again with a new server's ACL, which may let anybody in"
_RECREATED_READ_ONLY: Final = "lost, and made again read-only, because other znodes are closed; set its ACL as super"

Records = dict[bytes, bytes]
_Range = tuple[bytes, bytes]


class _ImageContent(NamedTuple):
    """An image's readable znodes and sessions, and the ranges of paths in which some znodes are unreadable."""

    records: Records
    sessions: dict[int, SessionRecord]
    gaps: list[_Range]


class ZnodeNote(NamedTuple):
    """Says how a znode of the saved tree differs, or may differ, from what it was."""

    path: bytes
    text: str


class Rescued(NamedTuple):
    """The saved tree. `is_verified` means that it has matched a stored digest after all."""

    records: Records
    sessions: dict[int, SessionRecord]
    zxid: int
    notes: list[ZnodeNote]
    is_verified: bool


def images(source: Source) -> list[ImageInfo]:
    """Return the checkpoint and the snapshots whose zxid and digest can be read, newest first."""
    return sorted(source.info.images, key=lambda image: image.zxid)[::-1]


def rescue(source: Source) -> Rescued | None:
    """Return what can be read of the newest image and the log after it, or None if no znode can be read."""
    if not images(source):
        return None
    newest, *older = images(source)
    records, sessions, gaps = _read(source, newest)
    readable = set(records)
    notes: list[ZnodeNote] = []
    if gaps:
        for image in older:
            for path, record in _read(source, image).records.items():
                if path not in records and any(low <= path < high for low, high in gaps):
                    records[path] = record
                    notes.append(ZnodeNote(path, f"taken from the snapshot of {image.zxid:#x}; it may be out of date"))
    if not records:
        return None

    digest = sum(map(records_.digest_of, records, records.values(), strict=True))
    digest += sum(map(session_digest, sessions, sessions.values(), strict=True))
    # The digest is a sum. `shortfall` is the stored digest minus the computed digest, so 0 means that they match.
    shortfall = (newest.digest - digest) & DIGEST_MASK
    corrected = _correct(source, records, shortfall) if shortfall else []
    if shortfall and not corrected and not gaps:
        text = "saved as it is; one flipped bit in it would explain the digest, but nothing confirms that"
        notes += [ZnodeNote(path, text) for path in _suspects(records, shortfall)]

    _make_valid(records, sessions, notes)
    replaced = records.keys() - readable
    tree = partial_tree(records, sessions)
    tree.zxid = newest.zxid
    is_verified = _replay(source, tree, notes, is_verified=tree.digest == newest.digest)
    if is_verified:
        notes.clear()
    records = dict(tree.records.items())
    _make_valid(records, tree.sessions, notes)
    if not is_verified:
        _raise_counters(records, replaced)
        _close_recreated(records, notes)
    return Rescued(records, tree.sessions, tree.zxid, sorted({*corrected, *notes}), is_verified and not notes)


def _read(source: Source, image: ImageInfo) -> _ImageContent:
    if not file_status.is_dir(image.path):
        # A backup has a checksum for each block, and its reader skips the damaged ones.
        view = next(source.views(image.zxid), None)
        everywhere = [(ROOT, _AFTER_ALL_PATHS)]
        if view is None:
            return _ImageContent({}, {}, everywhere)
        return _ImageContent(dict(view.znodes()), view.sessions, everywhere)

    sessions: dict[int, SessionRecord] = {}
    with closing(StoredImage(image.path, image.kind)) as stored:
        try:
            sessions = stored.sessions()
        except DamageError as error:
            source.damage.append(error)
    with PageFile(image.path / "data.mdb") as file:
        by_name = tables(file, file.newest())
        records, gaps = _read_table(file, by_name[b"znodes"].root.page, source.damage)
        long_rows, _ = _read_table(file, by_name[b"long"].root.page, source.damage)
        for value in long_rows.values():
            try:
                records.update([tree_image.long_item(value)])
            except StructError:
                source.damage.append(DamageError("a znode with a long path cannot be read", where=image.path))
    return _ImageContent(records, sessions, gaps)


def _read_table(file: PageFile, root: int, damage: list[DamageError]) -> tuple[Records, list[_Range]]:
    """Return a table's readable rows, and the ranges of keys with damage.

    This reads one row at a time, and accepts keys in any order, so that a damaged row does not hide the others.
    """
    rows: Records = {}
    gaps: list[_Range] = []
    seen = {NO_PAGE}
    waiting = [(root, ROOT, _AFTER_ALL_PATHS)]
    while waiting:
        number, low, high = waiting.pop()
        if number in seen:
            continue
        seen.add(number)
        errors = len(damage)
        try:
            page = file.page(number)
            if not page.is_leaf:
                keys, children = file.branches(page)
                # Each child page covers the keys from its own key to the next child's. The first has no key of its own.
                waiting += zip(children, (low, *keys[1:]), (*keys[1:], high), strict=True)
                continue
            for at in range(len(page.offsets)):
                try:
                    rows.update(zip(*file.columns(page, at, at + 1), strict=True))
                except DamageError as error:
                    damage.append(error)
        except DamageError as error:
            damage.append(error)
        if len(damage) > errors:
            gaps.append((low, high))
    return rows, gaps


def _correct(source: Source, records: Records, shortfall: int) -> list[ZnodeNote]:
    """Replace one znode with another file's copy of it, if that makes the digest right. Return its note, or []."""
    for wrong_path, path, record, origin in _other_copies(source, records):
        change = records_.digest_of(path, record) - records_.digest_of(wrong_path, records[wrong_path])
        if change & DIGEST_MASK == shortfall:
            del records[wrong_path]
            records[path] = record
            return [ZnodeNote(path, f"corrected from {origin}, which makes the tree's digest right")]
    return []


def _other_copies(source: Source, records: Records) -> Iterator[tuple[bytes, bytes, bytes, str]]:
    """Yield (path in `records`, path, record, origin) for each differing copy of the same version of a znode.

    The copies come from older snapshots and from the log. The two paths differ if the path itself seems damaged.
    """
    newest, *older = images(source)
    for image in older:
        copies = _read(source, image).records
        origin = f"the snapshot of {image.zxid:#x}"
        unmatched = {record: path for path, record in records.items() if path not in copies}
        for path, copy in copies.items():
            if path not in records and copy in unmatched:
                yield unmatched[copy], path, copy, origin
            elif path in records and records[path] != copy and _may_be_same_version(records[path], copy):
                yield path, path, copy, origin

    for zxid, txn in source.txns(0, newest.zxid):
        for part in parts_of(txn) or (txn,):
            path, data = getattr(part, "path", b""), getattr(part, "data", None)
            if data and (record := records.get(path)) and not record_problem(record):
                stored = records_.data_of(record) or b""
                if records_.stat_of(record).mzxid == zxid and stored != data and len(stored) == len(data):
                    yield path, path, records_.with_data_of_same_length(record, data), f"the txn {zxid:#x}"


def _may_be_same_version(record: bytes, copy: bytes) -> bool:
    """Return whether two records may be the same version of a znode, and differ only because of damage.

    A real write changes at least two things: several fields of the Stat, or the ACL and its version.
    """
    if record_problem(record) or record_problem(copy):
        return not record_problem(copy)
    fields = sum(one != other for one, other in zip(records_.stat_of(record), records_.stat_of(copy), strict=True))
    if records_.acl_of(record) != records_.acl_of(copy):
        fields += 1
    return fields <= 1


def _suspects(records: Records, shortfall: int) -> Iterator[bytes]:
    """Yield the znodes in which one flipped bit would make the digest right.

    The digest is a sum of CRCs, so it tells which CRC each znode would need if it were the damaged one. How a flipped
    bit changes a CRC depends only on that bit's distance from the end of the record.
    """
    by_change: defaultdict[int, list[bytes]] = defaultdict(list)
    for path, record in records.items():
        crc = records_.digest_of(path, record)
        needed_crc = (crc + shortfall) & DIGEST_MASK
        by_change[crc ^ needed_crc].append(path)
    change = 1
    for distance in range(1, 8 * max(len(path) + len(record) for path, record in records.items()) + 1):
        # One step of CRC-32 gives the bits of the CRC that change if the bit `distance` from the end flips.
        change = change >> 1 ^ _CRC_POLYNOMIAL if change & 1 else change >> 1
        for path in by_change.get(change, ()):
            if distance <= 8 * (len(path) + len(records[path])):
                yield path


def _make_valid(records: Records, sessions: dict[int, SessionRecord], notes: list[ZnodeNote]) -> None:
    """Drop what no server could load, add missing parents, and count the children again."""
    for path, record in list(records.items()):
        if invalid_reason(path) or record_problem(record):
            notes.append(ZnodeNote(path, "lost: its path or its record cannot be read"))
            del records[path]
        elif (owner := records_.stat_of(record).ephemeral_owner) and owner not in sessions:
            notes.append(ZnodeNote(path, "lost: it is ephemeral, and its session is gone"))
            del records[path]

    for path, record in Tree.new().records.items():
        if path not in records:
            records[path] = record
            notes.append(ZnodeNote(path, _RECREATED))

    children: Counter[bytes] = Counter()
    paths = list(records.keys() - {ROOT})
    for path in paths:  # The list grows by each parent that is added, whose own parent may be missing too.
        parent = parent_of(path)
        children[parent] += 1
        if parent not in records:
            records[parent] = records_.make(b"", ZERO_STAT, records_.acl_of(records[path]))
            notes.append(
                ZnodeNote(parent, "lost, and made again for its children, without data and with a child's ACL")
            )
            paths.append(parent)

    for path, record in records.items():
        stat = records_.stat_of(record)
        lost = stat.num_children - children[path]
        data_length = len(records_.data_of(record) or b"")
        if lost > 0:
            notes.append(ZnodeNote(path, f"has lost {lost:,} of its {stat.num_children:,} children"))
        elif lost:
            notes.append(
                ZnodeNote(path, f"has {children[path]:,} children, but its Stat counted {stat.num_children:,}")
            )
        if data_length != stat.data_length:
            notes.append(
                ZnodeNote(path, f"has {data_length:,} bytes of data, but its Stat counted {stat.data_length:,}")
            )
        if lost or data_length != stat.data_length:
            # Count the difference as deleted or created children, so that the sequence counter does not go back.
            cversion = wrap32(stat.cversion + abs(lost))
            stat = stat._replace(cversion=cversion, num_children=children[path], data_length=data_length)
            records[path] = records_.with_stat(record, stat)


def _raise_counters(records: Records, parents: Set[bytes]) -> None:
    """Raise the sequence counters of these parents above their children's numbers.

    A parent that was recreated, or taken from an older snapshot, has too low a counter. Its new children would overtake
    the old ones in a queue or a lock, or fail with NodeExists for ever.
    """
    for path in records:
        number = _SEQUENCE_NUMBER.search(path)
        if number is None or int(number[0]) >= COUNTER_MAX or (parent := parent_of(path)) not in parents:
            continue
        record = records[parent]
        counter = int(number[0]) + 1
        if counter > records_.children_ever(record):
            stat = records_.stat_of(record)
            cversion = wrap32(2 * counter - stat.num_children)  # the inverse of `children_created`
            records[parent] = records_.with_stat(record, stat._replace(cversion=cversion))


def _close_recreated(records: Records, notes: list[ZnodeNote]) -> None:
    """Make the recreated built-in znodes read-only if any znode outside /zookeeper is closed.

    An open `/` would let anybody become admin, and download the closed znodes.
    """
    used_acls = {records_.acl_of(record) for path, record in records.items() if not is_reserved(path)}
    if all(allows_all(acl, ALL, ()) for acl in used_acls):
        return
    for index, (path, text) in enumerate(notes):
        if text != _RECREATED or records_.acl_of(records[path]) != OPEN_ACL:
            continue
        stat = records_.stat_of(records[path])
        if stat.aversion == 0:  # Otherwise the log has set the ACL.
            records[path] = records_.make(records_.data_of(records[path]), stat, READ_ACL)
            notes[index] = ZnodeNote(path, _RECREATED_READ_ONLY)


def _replay(source: Source, tree: Tree, notes: list[ZnodeNote], *, is_verified: bool) -> bool:
    """Apply the log up to its first gap, except for the txns that need a lost znode.

    Return whether the tree has matched the newest stored digest. Even a damaged tree can match in the end, because a
    later write may have replaced the damaged value.
    """
    replay = Replay(tree, SegmentEnd(tree.zxid, images(source)[0].crc))
    clean = source.info.clean
    for segment in source.segments(tree.zxid):
        if not replay.is_next(segment):
            break
        if (matches := replay.digest_matches(segment)) is not None:
            is_verified = matches
        for zxid, txn in enumerate(segments_.txns(segment), segment.first_zxid):
            try:
                apply_segment(tree, zxid, [txn])
            except BAD_TXN_ERRORS:
                notes += [ZnodeNote(path, "lacks a later change, which needs a lost znode") for path in paths_of(txn)]
                tree.seal()
                tree.zxid = zxid
                is_verified = False
                replay.digests.clear()
        replay.note_applied(segment)
    return tree.digest == clean.digest if clean is not None and clean.zxid == tree.zxid else is_verified
