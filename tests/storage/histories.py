"""Shared helpers of the storage tests, which build txn histories and corrupt files."""

import os
from collections.abc import Iterable, Sequence
from pathlib import Path

import lmdb
from hypothesis import strategies as st

from tools.crash.corruption import sample_store
from zkstore.errors import StorageError
from zkstore.model.apply import apply_segment
from zkstore.model.origins import OriginNote
from zkstore.model.tree import Tree
from zkstore.model.txns import (
    CLOSE_SESSION,
    CREATE,
    CREATE_SESSION,
    DELETE,
    SET_DATA,
    CloseSessionTxn,
    CreateSessionTxn,
    CreateTxn,
    DeleteTxn,
    SetDataTxn,
    Txn,
)
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage import envelope, row_chunks, snapshots
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.lmdb_file.page_file import TXNID_AT, PageFile
from zkstore.storage.log import Log
from zkstore.storage.replay import replay
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.store import Store
from zkstore.storage.tree_image import ImageMark

SESSION = 0x1000000000001


def create(path: bytes, data: bytes | None = b"data", owner: int = 0) -> CreateTxn:
    return CreateTxn(CREATE, SESSION, 1, 1_700_000_000_000, path, data, None, owner)


def set_data(path: bytes, data: bytes, version: int) -> SetDataTxn:
    return SetDataTxn(SET_DATA, SESSION, 1, 1_700_000_000_001, path, data, version)


def delete(path: bytes) -> DeleteTxn:
    return DeleteTxn(DELETE, SESSION, 1, 1_700_000_000_002, path)


def open_session(session_id: int = SESSION) -> CreateSessionTxn:
    return CreateSessionTxn(CREATE_SESSION, session_id, 0, 1_700_000_000_003, 30_000, b"p" * 16)


class History:
    """Acts as a leader: builds a chain of segments, and keeps the tree that they produce."""

    def __init__(self) -> None:
        self.tree = Tree.new()
        self.segments: list[Segment] = []

    def add(self, *txns: Txn, epoch: int = 1, wrong_digest: bool = False, notes: Sequence[OriginNote] = ()) -> Segment:
        """Append a segment with these txns, and return it."""
        last = self.segments[-1] if self.segments else None
        first_zxid = max(self.tree.zxid, epoch << 32) + 1
        segment = segments_.encode(
            txns,
            prev_zxid=self.tree.zxid,
            first_zxid=first_zxid,
            digest_zxid=self.tree.zxid,
            digest=self.tree.digest ^ wrong_digest,
            prev_crc=0 if last is None else last.crc,
            notes=notes,
        )
        apply_segment(self.tree, first_zxid, txns)
        self.segments.append(segment)
        return segment

    def fill(self, count: int, data: bytes = b"data") -> list[Segment]:
        """Append `count` segments that each create one znode, and return them."""
        before = len(self.segments)
        return [self.add(create(b"/n%d" % (before + index), data)) for index in range(count)]

    def checkpoint(self, store: Store) -> None:
        """Bring the store's checkpoint up to date with this history, as the server does."""
        sample_store.checkpoint(self.tree, store)


def same(tree: Tree, other: Tree) -> bool:
    """Return whether two trees have the same content, without relying on the digest."""
    return (tree.records, tree.sessions, tree.zxid) == (other.records, other.sessions, other.zxid)


@st.composite
def txn_lists(draw: st.DrawFn) -> list[list[Txn]]:
    """Draw lists of txns, one per segment, that create, change and delete znodes with short, long and null values."""
    segments: list[list[Txn]] = []
    versions: dict[bytes, int] = {}
    sessions: set[int] = set()
    for _ in range(draw(st.integers(1, 12))):
        segments.append([_txn(draw, versions, sessions) for _ in range(draw(st.integers(1, 4)))])
    return segments


def _txn(draw: st.DrawFn, versions: dict[bytes, int], sessions: set[int]) -> Txn:
    name = draw(st.sampled_from([b"/a", b"/b", b"/c", b"/" + b"d" * 600, b"/" + b"d" * 601, b"/e" * 255 + b"x"]))
    name = b"/" + name.replace(b"/", b"-")
    if name not in versions:
        versions[name] = 0
        return create(name, draw(st.none() | st.binary(max_size=40)))
    what = draw(st.sampled_from(["set", "delete", "session"]))
    if what == "set":
        versions[name] += 1
        return set_data(name, draw(st.binary(max_size=40)), versions[name])
    if what == "delete":
        del versions[name]
        return delete(name)
    session_id = draw(st.sampled_from([-5, 7]))
    if session_id in sessions:
        sessions.remove(session_id)
        return CloseSessionTxn(CLOSE_SESSION, session_id, 0, 1_700_000_000_004, ())
    sessions.add(session_id)
    return open_session(session_id)


# --- damage -----------------------------------------------------------------------------------------------


def rewrite_segment(path: Path, number: int, data: bytes | None) -> None:
    """Replace the log's `number`-th segment, bypassing the store. None removes it."""
    env = lmdb.open(str(path), max_dbs=4)
    with env.begin(write=True, db=env.open_db(b"segments")) as batch:
        rows = list(batch.cursor().iternext(values=False))
        key = sorted({row[: row_chunks.KEY_BYTES] for row in rows})[number]
        for row in rows:
            if row.startswith(key):
                batch.delete(row)
        if data is not None:
            batch.put(key, bytes(envelope.ENVELOPE_BYTES) + data)
    env.close()


def flip(data: bytes, at: int) -> bytes:
    """Return `data` with one bit flipped."""
    return data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :]


def flip_in_file(file: Path, content: bytes) -> None:
    """Flip one bit in the middle of `content`, wherever it occurs in the file."""
    whole = file.read_bytes()
    assert content in whole
    for piece in _places(whole, content):
        whole = flip(whole, piece + len(content) // 2)
    file.write_bytes(whole)


def zero_page(file: Path, content: bytes) -> None:
    """Zero the pages that hold `content`, like a disk that loses a write."""
    whole = bytearray(file.read_bytes())
    for place in list(_places(bytes(whole), content)):
        whole[place & ~4095 : (place & ~4095) + 4096] = bytes(4096)
    file.write_bytes(whole)


def _places(whole: bytes, content: bytes) -> Iterable[int]:
    at = whole.find(content)
    while at >= 0:
        yield at
        at = whole.find(content, at + 1)


def log_zxids(log: Log, after_zxid: int = 0) -> list[int]:
    """Return the first zxid of each segment after `after_zxid`."""
    return [segment.first_zxid for segment in log.read(after_zxid)]


def send(leader: History, incoming: Checkpoint) -> ImageMark:
    """Copy a leader's tree into the incoming checkpoint of a learner."""
    incoming.put(list(leader.tree.records.items()))
    mark = ImageMark(leader.tree.zxid, leader.tree.digest, leader.segments[-1].crc, restarts_log=True)
    incoming.finish(mark, leader.tree.sessions)
    return mark


def tree_at(store: Store, zxid: int) -> Tree:
    """Recover the tree at a zxid. Raises StorageError if the store's history does not cover it."""
    for snapshot in reversed(store.snapshots.all()):
        if store.log.start.zxid <= snapshot.zxid <= zxid:
            tree, mark = snapshots.load(snapshot)
            replay(tree, SegmentEnd(mark.zxid, mark.crc), store.log, up_to_zxid=zxid)
            return tree
    if store.log.start.zxid > 0:
        raise StorageError(f"history does not reach back to {zxid:#x}", where=store.directory.root)
    tree = Tree.new()
    replay(tree, SegmentEnd(0, 0), store.log, up_to_zxid=zxid)
    return tree


def raise_page_count(file: Path, by: int) -> int:
    """Raise the count of pages in LMDB's newest meta page, and return the right count."""
    with PageFile(file) as pages, file.open("r+b") as opened:
        meta = pages.newest()
        opened.seek(meta.number * pages.page_bytes + TXNID_AT - 8)
        opened.write((meta.last_page + by).to_bytes(8, "little"))
    return meta.last_page + 1


def lower_count(file: Path, entry: int) -> int:
    """Clear the highest bit in the count of an entry of LMDB's free list, and return the count's position."""
    with PageFile(file) as pages:
        page = pages.page(pages.newest().free.page)
        at = pages.value_position(page, page.offsets[entry])
    with file.open("r+b", buffering=0) as opened:
        count = int.from_bytes(os.pread(opened.fileno(), 8, at), "little")
        os.pwrite(opened.fileno(), (count ^ 1 << count.bit_length() - 1).to_bytes(8, "little"), at)
    return at
