"""Builds a small store with every kind of file, and records its state after each segment."""

import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.model.apply import apply_segment
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, CREATE_SESSION, DELETE, SET_DATA, CreateSessionTxn, CreateTxn, DeleteTxn
from zkstore.model.txns import SetDataTxn as SetData
from zkstore.offline.backup.new_directory import create_data_directory
from zkstore.protocol import segment as segments_
from zkstore.storage import backup_markers
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store
from zkstore.storage.tree_image import ImageMark

MAP_BYTES: Final = 1 << 20

STOPPED, CRASHED, RUNNING, RESTORED, MEMBER = "stopped", "crashed", "running", "restored", "member"
STATES: Final = (STOPPED, CRASHED, RUNNING, RESTORED, MEMBER)
"""A restored server has one image only, and crashed right after a flush of its journal.
The member has purged its log, and has crashed too.
"""

_LAST_STOP: Final = "older, of the last stop"
_SESSION: Final = 0x1000000000001
_TIME_MS: Final = 1_700_000_000_000
_EPOCHS: Final = Epochs(1, 1)
_NOT_DATA: Final = ("lock", "lock.mdb", "opening", backup_markers.LAST_BACKUP)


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

    def add(self, store: Store, number: int, padding: bytes = b"") -> None:
        """Append one segment."""
        path = b"/n%d" % number if number % 10 else b"/" + b"long" * 150 + b"%d" % number
        txns = [CreateTxn(CREATE, _SESSION, 1, _TIME_MS, path, b"data %d" % number + padding, None, 0)]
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
    try:
        store.begin_checkpoint()
        while znodes := capture.take(500):
            store.put_checkpoint(znodes)
        store.finish_checkpoint(capture.zxid, capture.digest, capture.sessions)
    except BaseException:
        store.abandon_checkpoint()
        tree.abandon_capture()
        raise
    tree.end_capture()


class Sample:
    """The sample store, built below `root`, as a server in one of the `STATES` has it.

    Attributes:
        files: the content of each file.
        older: the files after an earlier clean shutdown.
        versions: other versions of the files, by the name of the corruption that mixes them in.
        ends: the state at the end of each segment, by zxid.
        tree: the tree that startup must recover.
    """

    def __init__(self, root: Path, state: str) -> None:
        self.state = state
        live = root / "live"
        store = Store.open(live, map_bytes=MAP_BYTES)
        store.recover()
        store.log.set_epochs(_EPOCHS, enrols=state == MEMBER)
        if state == MEMBER:
            store.log.set_ensemble_id(b"an ensemble's id")
        else:
            store.log.set_committed_epoch(1)
        writer = SampleWriter(Tree.new(), 0)
        for number in range(20):
            writer.add(store, number)
        checkpoint(writer.tree, store)
        store.take_snapshot()
        for number in range(20, 30):
            writer.add(store, number)
        checkpoint(writer.tree, store)
        _stop(store, writer.tree)
        self.older = content_of(live)
        create_data_directory(
            root / "copy", writer.tree.records.items(), writer.tree.sessions, writer.tree.zxid, _EPOCHS
        )
        self.versions = {"older": self.older, "a restored copy's": content_of(root / "copy")}
        shutil.rmtree(root / "copy")
        store = Store.open(live, map_bytes=MAP_BYTES)
        writer.tree = store.recover().tree
        for number in range(30, 35):
            writer.add(store, number)
        checkpoint(writer.tree, store)
        store.take_snapshot()  # This snapshot reveals a log that was replaced by the older one.
        if state == MEMBER:
            store.log.drop_before(writer.tree.zxid, 100)
        for number in range(35, 40):
            writer.add(store, number)
        checkpoint(writer.tree, store)
        if state == RESTORED:
            incoming, tree = store.begin_incoming(), writer.tree
            incoming.put_incoming(list(tree.records.items()))
            incoming.finish(ImageMark(tree.zxid, tree.digest, writer.crc, restarts_log=True), dict(tree.sessions))
            store.install(incoming)
        _stop(store, writer.tree)
        self.versions[_LAST_STOP] = content_of(live)
        store, last_writer = self.start(live)
        self.ends, self.tree = writer.ends | last_writer.ends, last_writer.tree
        if state == MEMBER:
            backup_markers.write_committed(live, self.tree.zxid)
        if state == STOPPED:
            _stop(store, self.tree)
        else:
            store.abandon()
        self.files = content_of(live)
        shutil.rmtree(live)

    def start(self, root: Path) -> tuple[Store, SampleWriter]:
        """Replay the server's last run in `root`. Its files then equal `files`, except for the journal's key."""
        lay_out(self.versions[_LAST_STOP], root)
        store = Store.open(root, map_bytes=MAP_BYTES)
        writer = SampleWriter(store.recover().tree, store.log.end.crc)
        for number in range(40, 50):
            writer.add(store, number)
            if number == 44:  # The table then has txns that no image holds, and the journal has old records.
                store.log.drop_before(writer.tree.zxid, 0)
            if number in (41, 46) and (name := f"older, of txn {number}") not in self.versions:
                self.versions[name] = content_of(root)
        if self.state == RESTORED:
            writer.add(store, 51, bytes(70_000))  # This skips the journal.
        return store, writer


def lay_out(files: Mapping[str, bytes], root: Path) -> None:
    """Make `root` a directory with just these files."""
    shutil.rmtree(root, ignore_errors=True)
    for file, content in files.items():
        (root / file).parent.mkdir(parents=True, exist_ok=True)
        (root / file).write_bytes(content)


def _stop(store: Store, tree: Tree) -> None:
    store.close(ShutdownMarker(tree.zxid, tree.digest, _TIME_MS))


def content_of(path: Path) -> dict[str, bytes]:
    """Return the content of each file that a start may read."""
    return {
        str(file.relative_to(path)): file.read_bytes()
        for file in sorted(path.rglob("*"))
        if file.is_file() and file.name not in _NOT_DATA
    }
