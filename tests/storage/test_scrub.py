"""A scrub finds the files that differ from a running server's memory, even if they look sound by themselves."""

import shutil
import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.storage.histories import History, flip_in_file
from tests.storage.sample_stores import FIRST_ZXID, add_snapshot, running
from tests.trials import trials
from zkstore.errors import DamageError, GivenUpError
from zkstore.storage import journal_generation, repair, scrub
from zkstore.storage.damage import CHECKPOINT, LOG, Part, Place
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store

JOURNAL = Place(Part.JOURNAL)
SNAPSHOT = Place(Part.SNAPSHOT, FIRST_ZXID + 1)


def findings(store: Store) -> dict[Place, str]:
    found = {}
    for place in scrub.places(store):
        try:
            scrub.check(store, place, lambda: None)
        except DamageError as error:
            found[place] = str(error)
    return found


def flush(store: Store) -> None:
    """Move the segments from the journal to the table, and begin a new generation."""
    store.log.truncate_after(store.log.end.zxid)


@pytest.mark.parametrize(
    ("before", "after", "is_damaged"),
    [
        (b"1\n", b"3\n", True),
        (b"1\n", b"1\n", False),
        (b"1\n", b"2\n", False),
        (b"1\n", b" 1\n", False),
        (b"1\n", None, False),
        (None, b"1\n", False),
    ],
)
def test_only_one_flipped_bit_in_myid_is_damage(
    tmp_path: Path, before: bytes | None, after: bytes | None, is_damaged: bool
) -> None:
    file = tmp_path / "myid"
    if before is not None:
        file.write_bytes(before)
    with running(tmp_path) as store:
        file.unlink(missing_ok=True)
        if after is not None:
            file.write_bytes(after)
        assert (Place(Part.MYID) in findings(store)) == is_damaged


@pytest.mark.parametrize(
    ("name", "content", "place"),
    [
        ("format", b"store_id", Place(Part.FORMAT)),
        ("log/journal", b"/n4", JOURNAL),
        ("log/data.mdb", b"/n1", LOG),
        ("tree/data.mdb", b"/n1", CHECKPOINT),
        (f"snapshots/{SNAPSHOT.zxid:016x}/data.mdb", b"/n1", SNAPSHOT),
    ],
)
def test_only_the_file_with_a_flipped_bit_is_blamed(tmp_path: Path, name: str, content: bytes, place: Place) -> None:
    history = History()
    with running(tmp_path) as store:
        add_snapshot(store, history)
        add_snapshot(store, history)
        flush(store)
        store.append(history.fill(1))
        flip_in_file(tmp_path / name, content)
        assert list(findings(store)) == [place]


@pytest.mark.parametrize(
    ("name", "write", "place", "message"),
    [
        ("journal", lambda store: store.append(History().fill(1)), JOURNAL, "lacks segments"),
        ("journal", flush, JOURNAL, "writes may be missing"),
        ("data.mdb", lambda store: store.append(History().fill(1, bytes(70_000))), LOG, "were written up to"),
        ("data.mdb", lambda store: store.log.set_epochs(Epochs(1, 1)), LOG, "metadata is not as"),
    ],
)
def test_a_write_that_the_disk_has_lost_is_found(tmp_path: Path, name: str, write, place: Place, message: str) -> None:
    file = tmp_path / "log" / name
    with running(tmp_path) as store:
        older = file.read_bytes()
        write(store)
        with file.open("r+b") as opened:
            opened.write(older)
        assert message in findings(store)[place]


@settings(max_examples=trials(15))
@given(
    st.lists(
        st.tuples(
            st.integers(1, 30),
            st.sampled_from([10, 1_500, 9_000, 200_000]),
            st.sampled_from(["keep", "purge", "truncate", "restart"]),
        ),
        max_size=12,
    )
)
def test_no_use_of_the_log_leaves_a_page_unaccounted_for(steps: list[tuple[int, int, str]]) -> None:
    history = History()
    with tempfile.TemporaryDirectory() as root, running(Path(root), map_bytes=1 << 20) as store:
        for count, data_bytes, then in steps:
            kept = history.fill(count, bytes(data_bytes))
            store.append(kept)
            if then == "purge":
                store.log.drop_before(kept[count // 2].last_zxid, 1_000)
            elif then == "truncate":
                store.log.truncate_after(kept[0].last_zxid)
                store.append(kept[1:])
            elif then == "restart":
                store.log.restart(store.log.end)
            scrub.check(store, LOG, lambda: None)


def test_a_generation_with_another_key_is_found(tmp_path: Path) -> None:
    with running(tmp_path) as store:
        other = journal_generation.Generation(store.log.generation, is_closed=False, key=b"k" * 16)
        (store.log.path / "generation").write_bytes(journal_generation.content_of(other))
        assert "does not hold the journal's generation" in findings(store)[JOURNAL]


@pytest.mark.parametrize("work", [lambda store, pause: scrub.check(store, LOG, pause), repair.rebuild_log])
def test_a_log_that_is_truncated_meanwhile_is_neither_judged_nor_replaced(tmp_path: Path, work) -> None:
    with running(tmp_path) as store:
        store.append(History().fill(60, bytes(200)))
        flush(store)
        flip_in_file(store.log.path / "data.mdb", b"/n58")

        def truncate() -> None:
            if store.log.end.zxid > FIRST_ZXID:
                store.log.truncate_after(FIRST_ZXID)

        with pytest.raises(GivenUpError, match="was truncated"):
            work(store, truncate)
        assert findings(store) == {}


@pytest.mark.parametrize(
    ("change", "is_found"),
    [
        (lambda store: None, True),
        (lambda store: store.log.drop_before(SNAPSHOT.zxid, 9), True),
        (lambda store: store.log.drop_before(SNAPSHOT.zxid + 1, 9), False),
        (lambda store: store.log.begin_ensemble(bytes(16), SNAPSHOT.zxid), True),
        (lambda store: store.log.begin_ensemble(bytes(16), SNAPSHOT.zxid + 1), False),
        (lambda store: store.damage.add(LOG), False),
    ],
    ids=["whole", "purged up to it", "purged beyond it", "rewritten before it", "rewritten at it", "damaged"],
)
def test_a_snapshot_is_of_another_history_only_if_the_log_proves_it(tmp_path: Path, change, is_found: bool) -> None:
    with running(tmp_path / "other") as other:
        add_snapshot(other, History())
    with running(tmp_path / "own") as store:
        store.append(History().fill(4, b"own"))
        shutil.copytree(other.snapshots.path, store.snapshots.path, dirs_exist_ok=True)
        change(store)
        assert (SNAPSHOT in findings(store)) == is_found


def test_a_snapshot_under_another_zxid_is_found(tmp_path: Path) -> None:
    with running(tmp_path) as store:
        add_snapshot(store, History()).path.rename(store.snapshots.path / f"{FIRST_ZXID:016x}")
        assert "does not match the name" in findings(store)[Place(Part.SNAPSHOT, FIRST_ZXID)]


def test_a_repair_removes_the_damaged_snapshot_and_no_other(tmp_path: Path) -> None:
    history = History()
    with running(tmp_path) as store:
        damaged, intact = add_snapshot(store, history), add_snapshot(store, history)
        (damaged.path / "checksum").write_text("00000000\n")
        store.report_damage(findings(store)[SNAPSHOT], SNAPSHOT)
        repair.remove_damaged_snapshots(store)
        assert (store.snapshots.all(), store.damage.places) == ([intact], [])
    assert not list(tmp_path.glob("damaged-*"))


def test_a_repair_drops_a_damaged_txn_only_once_an_intact_checkpoint_has_it(tmp_path: Path) -> None:
    history = History()
    with running(tmp_path) as store:
        add_snapshot(store, history)
        store.append(history.fill(1, b"damaged"))
        flush(store)
        flip_in_file(store.log.path / "data.mdb", b"damaged")
        with pytest.raises(GivenUpError, match="no checkpoint holds yet"):
            repair.rebuild_log(store, lambda: None)

        history.checkpoint(store)
        file = store.checkpoint.path / "data.mdb"
        intact = file.read_bytes()
        flip_in_file(file, b"damaged")
        with pytest.raises(DamageError):
            repair.rebuild_log(store, lambda: None)
        assert store.log.start.zxid == 0

        file.write_bytes(intact)
        repair.rebuild_log(store, lambda: None)
        assert (store.log.start.zxid, findings(store)) == (history.tree.zxid, {})
