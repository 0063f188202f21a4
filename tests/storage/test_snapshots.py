"""Snapshots are self-contained, named by zxid, and created atomically."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.storage.histories import History, flip, flip_in_file, same
from zkstore.errors import DamageError, DiskFullError
from zkstore.model.tree import Tree
from zkstore.storage import snapshots as snapshots_
from zkstore.storage import tree_image
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.lmdb_env import Environment
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.snapshots import Snapshots
from zkstore.storage.store import Store
from zkstore.storage.tree_image import ImageMark

EPOCH = 1 << 32


@pytest.fixture
def store(tmp_path: Path) -> Store:
    store = Store.open(tmp_path / "data")
    store.recover()
    return store


def snap(store: Store, history: History, count: int, data: bytes = b"data") -> None:
    """Append more history, then write a checkpoint and a snapshot."""
    store.append(history.fill(count, data))
    history.checkpoint(store)
    store.take_snapshot()


def test_a_snapshot_holds_the_tree_of_its_zxid(store: Store) -> None:
    history = History()
    snap(store, history, 3)
    frozen = dict(history.tree.records)
    snap(store, history, 2)
    oldest, newest = store.snapshots.all()
    assert (oldest.zxid, newest.zxid) == (EPOCH + 3, EPOCH + 5)
    assert oldest.path.name == "0000000100000003"
    assert snapshots_.load(oldest)[0].records == frozen
    assert same(snapshots_.load(newest)[0], history.tree)
    assert store.snapshots.newest() == newest
    store.close()


def test_there_is_none_before_the_first_checkpoint(store: Store) -> None:
    assert store.take_snapshot() is None
    assert (store.snapshots.all(), store.snapshots.newest()) == ([], None)
    store.close()


def test_the_same_zxid_is_copied_once(store: Store) -> None:
    snap(store, History(), 3)
    first = store.snapshots.all()
    assert store.take_snapshot() == first[0]
    assert store.snapshots.all() == first
    store.close()


def test_a_removed_snapshot_is_gone(store: Store) -> None:
    history = History()
    snap(store, history, 1)
    snap(store, history, 1)
    store.snapshots.remove(EPOCH + 1)
    assert [snapshot.zxid for snapshot in store.snapshots.all()] == [EPOCH + 2]
    assert len(list(store.snapshots.path.iterdir())) == 1
    store.close()


def test_what_a_crash_left_is_neither_seen_nor_kept(store: Store) -> None:
    temp_path = store.directory.snapshots / ".draft"
    temp_path.mkdir(parents=True)
    (temp_path / "data.mdb").write_bytes(b"half")
    assert store.snapshots.all() == []
    snap(store, History(), 1)
    assert not temp_path.exists()
    store.close()


def test_a_changed_bit_is_found(store: Store) -> None:
    snap(store, History(), 1, data=b"precious content")
    (snapshot,) = store.snapshots.all()
    flip_in_file(snapshot.path / "data.mdb", b"precious content")
    with pytest.raises(DamageError, match="checksum") as caught:
        snapshots_.load(snapshot)
    assert caught.value.zxid == snapshot.zxid
    store.close()


def test_a_snapshot_under_a_wrong_name_is_found(store: Store) -> None:
    snap(store, History(), 1)
    (snapshot,) = store.snapshots.all()
    snapshot.path.rename(snapshot.path.with_name(f"{99:016x}"))
    with pytest.raises(DamageError, match="name"):
        snapshots_.load(store.snapshots.all()[0])
    store.close()


def test_a_missing_checksum_is_damage(store: Store) -> None:
    snap(store, History(), 1)
    (snapshot,) = store.snapshots.all()
    (snapshot.path / "checksum").unlink()
    with pytest.raises(DamageError, match="cannot be read"):
        snapshots_.check(snapshot)
    store.close()


@pytest.mark.parametrize("content", [b"", b"f0e1 ?\n", b"\xff\xfe\x00\x00\n"])
def test_a_malformed_checksum_gives_a_clear_error(store: Store, content: bytes) -> None:
    snap(store, History(), 1)
    (snapshot,) = store.snapshots.all()
    (snapshot.path / "checksum").write_bytes(content)
    with pytest.raises(DamageError, match="its checksum file holds no number"):
        snapshots_.check(snapshot)
    store.close()


def test_a_full_disk_leaves_no_half_snapshot(store: Store, small_disk: Path) -> None:
    snap(store, History(), 4, bytes(900_000))
    full = Snapshots(small_disk / "snapshots")
    with pytest.raises(DiskFullError):
        full.take(store.checkpoint, EPOCH + 4)
    assert list(full.path.iterdir()) == []
    store.close()


def test_a_snapshot_can_be_walked_by_several_at_once(store: Store) -> None:
    history = History()
    snap(store, history, 30)
    (snapshot,) = store.snapshots.all()
    env = snapshots_.open_image(snapshot.path)
    one, other = tree_image.znodes(env), tree_image.znodes(env)
    both = list(zip(one, other, strict=True))
    assert dict(znode for znode, _ in both) == dict(znode for _, znode in both) == history.tree.records
    assert tree_image.sessions(env) == history.tree.sessions
    env.close()
    store.close()


# --- snapshots on their way to learners ---------------------------------------------------------------


@pytest.fixture
def history() -> History:
    return History()


def opened(root: Path) -> Store:
    store = Store.open(root)
    store.recover()
    return store


def snapshotted(root: Path, history: History) -> Store:
    store = opened(root)
    store.append(history.fill(1200))
    history.checkpoint(store)
    store.take_snapshot()
    return store


def test_a_tree_travels_row_by_row_into_another_store(tmp_path: Path, history: History) -> None:
    leader, learner = snapshotted(tmp_path / "leader", history), opened(tmp_path / "learner")
    outgoing = leader.open_outgoing()
    assert outgoing is not None
    incoming = learner.begin_incoming()
    rows = list(outgoing.rows())
    for at in range(0, len(rows), 100):
        incoming.put_incoming(rows[at : at + 100])
    zxid, digest, crc, _ = outgoing.mark
    incoming.finish(ImageMark(zxid, digest, crc, restarts_log=True), outgoing.sessions)
    outgoing.close()
    assert same(learner.install(incoming).tree, history.tree)
    assert learner.log.end == SegmentEnd(zxid, crc)
    leader.close()
    learner.close()


def test_committed_rows_are_ignored_without_a_mark(tmp_path: Path, history: History) -> None:
    store = opened(tmp_path)
    store.append(history.fill(3))
    incoming = store.begin_incoming()
    incoming.put_incoming([(b"/half", b"of a tree")])
    incoming.abandon()
    store.close()
    store = Store.open(tmp_path)
    assert same(store.recover().tree, history.tree)
    store.close()


def test_an_incoming_tree_that_is_committed_in_batches_may_outgrow_the_map(tmp_path: Path, history: History) -> None:
    store = Store.open(tmp_path, map_bytes=1 << 17)
    store.recover()
    history.fill(300, b"x" * 4000)
    incoming = store.begin_incoming()
    rows = list(history.tree.records.items())
    for at in range(0, len(rows), 10):
        incoming.put_incoming(rows[at : at + 10])
    mark = ImageMark(history.tree.zxid, history.tree.digest, history.segments[-1].crc, restarts_log=True)
    incoming.finish(mark, history.tree.sessions)
    assert same(store.install(incoming).tree, history.tree)
    store.close()


def test_a_tree_arrives_whatever_the_last_page_of_the_map_is_taken_by(tmp_path: Path, history: History) -> None:
    """A commit needs pages of its own, so it may be the step that overflows the map."""
    history.fill(600, b"x" * 100)
    rows = list(history.tree.records.items())
    for pages in range(26, 40):
        incoming = Checkpoint(tmp_path / str(pages), map_bytes=pages * 4096)
        incoming.begin()
        for at in range(0, len(rows), 25):
            incoming.put_incoming(rows[at : at + 25])
        incoming.finish(ImageMark(history.tree.zxid, history.tree.digest, 0, restarts_log=True), history.tree.sessions)
        found = incoming.load()
        assert found is not None
        assert same(found[0], history.tree)


def test_a_tree_that_the_caller_has_in_memory_is_not_read_back(tmp_path: Path, history: History) -> None:
    store = opened(tmp_path)
    history.fill(300)
    rows = list(history.tree.records.items())
    digest = history.tree.digest
    for expected, is_taken in ((history.tree, True), (Tree.new(), False), (None, False)):
        store.expect_incoming(expected)
        incoming = store.begin_incoming()
        incoming.put_incoming(rows)
        incoming.finish(ImageMark(history.tree.zxid, digest, 77, restarts_log=True), history.tree.sessions)
        found = store.load_incoming(incoming)
        assert (found[0] is expected) == is_taken
        assert same(store.install(incoming, found).tree, history.tree)
        assert store.log.start == (history.tree.zxid, 77)
    store.close()


def test_several_are_sent_at_once_and_purging_takes_none_away(tmp_path: Path, history: History) -> None:
    store = snapshotted(tmp_path, history)
    first, second = store.open_outgoing(), store.open_outgoing()
    assert first is not None
    assert second is not None
    snapshot = store.snapshots.newest()
    assert snapshot is not None
    reading = first.rows()
    head = next(reading)
    store.snapshots.remove(snapshot.zxid)
    assert dict([head, *reading]) == dict(second.rows()) == history.tree.records
    first.close()
    assert dict(second.rows()) == history.tree.records
    second.close()
    store.close()
    assert list((tmp_path / "snapshots").iterdir()) == []


def test_one_that_is_sent_to_its_end_is_not_closed_under_the_next_one(
    tmp_path: Path, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = snapshotted(tmp_path, history)
    first = store.open_outgoing()
    assert first is not None

    def read_mark(
        env: Environment, read_mark: Callable[[Environment], ImageMark | None] = tree_image.read_mark
    ) -> ImageMark | None:
        """Imitate another thread that acts at the worst time."""
        first.close()
        return read_mark(env)

    monkeypatch.setattr(tree_image, "read_mark", read_mark)
    second = store.open_outgoing()
    assert second is not None
    assert dict(second.rows()) == history.tree.records
    second.close()
    store.close()


def test_there_is_nothing_to_send_without_a_snapshot_that_the_log_continues(tmp_path: Path, history: History) -> None:
    store = opened(tmp_path)
    assert store.open_outgoing() is None
    store.append(history.fill(5))
    history.checkpoint(store)
    store.take_snapshot()
    store.append(history.fill(5))
    store.log.drop_before(history.tree.zxid, 100)
    assert store.open_outgoing() is None
    store.close()


def test_a_damaged_snapshot_is_not_sent(tmp_path: Path, history: History) -> None:
    store = snapshotted(tmp_path, history)
    snapshot = store.snapshots.newest()
    assert snapshot is not None
    file = snapshot.path / "data.mdb"
    file.write_bytes(flip(file.read_bytes(), 40_000))
    with pytest.raises(DamageError, match="checksum"):
        store.open_outgoing()
    store.close()
