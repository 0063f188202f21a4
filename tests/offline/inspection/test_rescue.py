"""What `verify --repair-to` saves when no image is intact, and the log does not reach back to the beginning."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from tests.storage.histories import History, create, flip_in_file, same, set_data, zero_page
from zkstore.cli import verify
from zkstore.model.acl import ALL, OPEN_ACL, READ_ACL, Acl
from zkstore.model.record import children_ever, data_of
from zkstore.model.tree import Tree
from zkstore.model.txns import SET_ACL, SetAclTxn
from zkstore.storage.store import Store

CLOSED = (Acl(ALL, "ip", "10.0.0.1"),)


@pytest.fixture
def tree(tmp_path: Path) -> Tree:
    history = History()
    with closing(Store.open(tmp_path / "data")) as store:
        store.recover()
        children = [create(b"/app/n%03d" % number, b"value %03d" % number) for number in range(200)]
        store.append([history.add(create(b"/app", b"of the parent"), *children)])
        history.checkpoint(store)
        store.take_snapshot()
        store.append([history.add(set_data(b"/app/n100", b"newer", 1))])
        history.checkpoint(store)
        store.append([history.add(set_data(b"/app/n101", b"newest", 1), create(b"/late"))])
        store.log.drop_before(history.tree.zxid, 10)
    return history.tree


def repaired(tmp_path: Path, code: int = 1) -> Tree:
    assert verify.main([str(tmp_path / "data"), "--repair-to", str(tmp_path / "new")]) == code
    assert verify.main([str(tmp_path / "new")]) == 0
    with closing(Store.open(tmp_path / "new")) as store:
        return store.recover().tree


@pytest.mark.parametrize("wanted", [b"value 150", b"/app/n150"])
def test_a_znode_is_corrected_if_a_snapshot_confirms_it(
    tree: Tree, tmp_path: Path, capsys: pytest.CaptureFixture[str], wanted: bytes
) -> None:
    flip_in_file(tmp_path / "data" / "tree" / "data.mdb", wanted)
    assert same(repaired(tmp_path, 0), tree)
    assert "/app/n150: corrected from the snapshot" in capsys.readouterr().out


def test_a_bit_that_only_the_digest_points_at_is_named_and_left_alone(
    tree: Tree, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    flip_in_file(tmp_path / "data" / "tree" / "data.mdb", b"newer")
    saved, out = repaired(tmp_path).records, capsys.readouterr().out
    assert [path for path, record in tree.records.items() if saved[path] != record] == [b"/app/n100"]
    assert "/app/n100: saved as it is" in out
    assert "was made, but the tree is unverified" in out
    assert "nothing was left out" not in out


@pytest.mark.parametrize("is_written_again", [False, True])
def test_the_log_confirms_or_replaces_a_damaged_value(tmp_path: Path, is_written_again: bool) -> None:
    history = History()
    with closing(Store.open(tmp_path / "data")) as store:
        store.recover()
        store.append([history.add(create(b"/a", b"purged value")), history.add(create(b"/b", b"logged value"))])
        history.checkpoint(store)
        store.log.drop_before(history.tree.zxid, 1)
        store.append([history.add(set_data(b"/a", b"again", 1)), history.add(create(b"/c"))])
    file = tmp_path / "data" / "tree" / "data.mdb"
    file.write_bytes(file.read_bytes().replace(b"purged" if is_written_again else b"logged", b"ROTTEN"))
    assert same(repaired(tmp_path, 0), history.tree)


def test_damage_that_cannot_be_located_is_admitted(
    tree: Tree, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for wanted in (b"value 150", b"of the parent"):
        flip_in_file(tmp_path / "data" / "tree" / "data.mdb", wanted)
    assert repaired(tmp_path).records.keys() == tree.records.keys()
    assert "the saved tree fails its digest" in capsys.readouterr().out


def test_a_lost_page_is_filled_from_an_older_snapshot(
    tree: Tree, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    zero_page(tmp_path / "data" / "tree" / "data.mdb", b"newer")
    saved = repaired(tmp_path).records
    assert [path for path, record in tree.records.items() if saved[path] != record] == [b"/app/n100"]
    assert "/app/n100: taken from the snapshot" in capsys.readouterr().out


def test_lost_children_are_counted(tree: Tree, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    shutil.rmtree(tmp_path / "data" / "snapshots")
    zero_page(tmp_path / "data" / "tree" / "data.mdb", b"value 101")
    saved, out = repaired(tmp_path).records, capsys.readouterr().out
    assert f"/app: has lost {len(tree.records) - len(saved)} of its 200 children" in out
    assert "/app/n101: lacks a later change" in out
    assert [path for path, record in saved.items() if tree.records[path] != record] == [b"/app"]
    assert (children_ever(saved[b"/app"]), b"/late" in saved) == (200, True)


def test_a_lost_parent_does_not_cost_its_children(
    tree: Tree, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    shutil.rmtree(tmp_path / "data" / "snapshots")
    zero_page(tmp_path / "data" / "tree" / "data.mdb", b"of the parent")
    assert data_of(repaired(tmp_path).records[b"/app/n101"]) == b"newest"
    assert "/app: lost, and made again for its children" in capsys.readouterr().out


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_lost_queue_numbers_new_items_after_its_saved_ones(tmp_path: Path, has_snapshot: bool) -> None:
    history = History()
    with closing(Store.open(tmp_path / "data")) as store:
        store.recover()
        store.append([history.add(create(b"/queue", b"of the parent"))])
        history.checkpoint(store)
        if has_snapshot:
            store.take_snapshot()
        store.append([history.add(*(create(b"/queue/job-%010d" % number) for number in range(200)))])
        history.checkpoint(store)
        store.append([history.add(create(b"/late"))])
        store.log.drop_before(history.tree.zxid, 10)
    zero_page(tmp_path / "data" / "tree" / "data.mdb", b"of the parent")
    assert children_ever(repaired(tmp_path).records[b"/queue"]) == 200


@pytest.mark.parametrize(
    ("path", "acl", "root_acl"), [(b"/n199", OPEN_ACL, OPEN_ACL), (b"/n199", CLOSED, READ_ACL), (b"/", CLOSED, CLOSED)]
)
def test_a_lost_root_does_not_open_a_tree_with_closed_znodes(
    tmp_path: Path, path: bytes, acl: tuple[Acl, ...], root_acl: tuple[Acl, ...]
) -> None:
    history = History()
    with closing(Store.open(tmp_path / "data")) as store:
        store.recover()
        children = [create(b"/n%03d" % number) for number in range(200)]
        store.append([history.add(set_data(b"/", b"of the root", 1), *children)])
        history.checkpoint(store)
        store.append([history.add(SetAclTxn(SET_ACL, 0, 1, 0, path, acl, 1))])
        store.log.drop_before(history.tree.zxid, 10)
    zero_page(tmp_path / "data" / "tree" / "data.mdb", b"of the root")
    assert repaired(tmp_path).acl(b"/") == root_acl
