"""Builds a small store with every kind of file, and records its state after each segment."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.model.apply import apply_segment
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, CREATE_SESSION, DELETE, SET_DATA, CreateSessionTxn, CreateTxn, DeleteTxn
from zkstore.model.txns import SetDataTxn as SetData
from zkstore.protocol import segment as segments_
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.store import Store

MAP_BYTES: Final = 1 << 20

_SESSION: Final = 0x1000000000001
_TIME_MS: Final = 1_700_000_000_000
_NOT_DATA: Final = ("lock", "lock.mdb", "opening")


class SampleEnd(NamedTuple):
    """The tree's digest at the end of a segment, and the segment's CRC."""

    digest: int
    crc: int


class SampleWriter:
    """Appends segments to a store, continuing from a given tree and CRC.

    Attributes:
        tree: the tree with all appended segments applied.
        ends: the state at the end of each segment, by zxid.
    """

    def __init__(self, tree: Tree, crc: int) -> None:
        self.tree = tree
        self.crc = crc
        self.ends = {tree.zxid: SampleEnd(tree.digest, crc)}

    def add(self, store: Store, number: int) -> None:
        """Append one segment."""
        path = b"/n%d" % number if number % 10 else b"/" + b"long" * 150 + b"%d" % number
        txns = [CreateTxn(CREATE, _SESSION, 1, _TIME_MS, path, b"data %d" % number, None, 0)]
        if number == 0:
            txns.insert(0, CreateSessionTxn(CREATE_SESSION, _SESSION, 0, _TIME_MS, 30_000, b"p" * 16))  # type: ignore[arg-type]
        if number % 7 == 3:
            txns.append(SetData(SET_DATA, _SESSION, 1, _TIME_MS, path, b"x" * (9_000 if number % 2 else 50), 1))  # type: ignore[arg-type]
        if number % 11 == 5:
            txns.append(DeleteTxn(DELETE, _SESSION, 1, _TIME_MS, path))  # type: ignore[arg-type]
        first = max(self.tree.zxid, 1 << 32) + 1
        segment = segments_.encode(
            txns,
            prev_zxid=self.tree.zxid,
            first_zxid=first,
            digest_zxid=self.tree.zxid,
            digest=self.tree.digest,
            prev_crc=self.crc,
        )
        apply_segment(self.tree, first, txns)
        self.crc = segment.crc
        self.ends[self.tree.zxid] = SampleEnd(self.tree.digest, self.crc)
        store.append([segment])


def checkpoint(tree: Tree, store: Store) -> None:
    """Write a checkpoint of `tree` to the store, as the server does."""
    capture = tree.begin_capture()
    store.begin_checkpoint()
    while znodes := capture.take(500):
        store.put_checkpoint(znodes)
    store.finish_checkpoint(capture.zxid, capture.digest, capture.sessions)
    tree.end_capture()


class Sample:
    """The sample store, built below `root`, as a clean shutdown or a crash leaves it.

    Attributes:
        files: the content of each file.
        older: the files after an earlier clean shutdown.
        ends: the state at the end of each segment, by zxid.
        tree: the tree that startup must recover.
    """

    def __init__(self, root: Path, *, is_clean: bool) -> None:
        live = root / "live"
        store = Store.open(live, map_bytes=MAP_BYTES)
        store.recover()
        writer = SampleWriter(Tree.new(), 0)
        for number in range(20):
            writer.add(store, number)
        checkpoint(writer.tree, store)
        store.take_snapshot()
        for number in range(20, 30):
            writer.add(store, number)
        checkpoint(writer.tree, store)
        _stop(store, writer.tree)
        self.older = _content(live)
        store = Store.open(live, map_bytes=MAP_BYTES)
        writer.tree = store.recover().tree
        for number in range(30, 35):
            writer.add(store, number)
        checkpoint(writer.tree, store)
        store.take_snapshot()  # This snapshot reveals a log that was replaced by the older one.
        for number in range(35, 40):
            writer.add(store, number)
        checkpoint(writer.tree, store)
        for number in range(40, 50):
            writer.add(store, number)
        if is_clean:
            _stop(store, writer.tree)
        self.files = _content(live)
        if not is_clean:
            store.close()
        shutil.rmtree(live)
        self.ends = writer.ends
        self.tree = writer.tree


def _stop(store: Store, tree: Tree) -> None:
    store.close(ShutdownMarker(tree.zxid, tree.digest, _TIME_MS))


def _content(path: Path) -> dict[str, bytes]:
    return {
        str(file.relative_to(path)): file.read_bytes()
        for file in sorted(path.rglob("*"))
        if file.is_file() and file.name not in _NOT_DATA
    }
