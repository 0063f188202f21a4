from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.offline.backup.trees import loaded
from tests.offline.tree_content import TreeContent
from tests.trials import trials
from tools.harness.fake_apache import formats
from tools.harness.fake_apache.server import Server, comparable_znodes, copy_tree
from zkstore.apache import conversion
from zkstore.apache.tree import ApacheTree
from zkstore.errors import DamageError, DirectoryUnusableError
from zkstore.model.sessions import SessionRecord, tombstone_of
from zkstore.model.tree import Tree
from zkstore.offline.apache import layout, snapshot_reader, snapshot_writer
from zkstore.storage.log_metadata import Epochs


def records_of(tree: ApacheTree) -> dict[bytes, bytes]:
    return dict(conversion.records(copy_tree(tree), lambda _: None))


@settings(max_examples=trials(60))
@given(st.integers(0, 1 << 32), st.integers(0, 60))
def test_a_tree_comes_back_from_a_written_snapshot(
    tmp_path_factory: pytest.TempPathFactory, seed: int, count: int
) -> None:
    server = Server(seed)
    server.run(count)
    tree = copy_tree(server.trees[-1])
    conversion.clean_up(tree, count)
    sessions = conversion.sessions(tree)
    ours = loaded(records_of(tree), sessions, count)
    assert Tree.load(ours.records.items(), sessions, count, ours.digest).digest == ours.digest
    out = tmp_path_factory.mktemp("out") / "new"
    wrote = snapshot_writer.write(TreeContent(ours), Epochs(0, 0), out, lambda _: None)
    files = layout.find(out)
    assert (layout.epochs_in(wrote.snapshot.parent), files.logs) == ((0, 0), [])
    assert files.snapshots == [wrote.snapshot] == [out / f"version-2/snapshot.{count:x}"]
    read = snapshot_reader.read(files.snapshots[0], lambda _: None)
    assert comparable_znodes(read.tree) == comparable_znodes(tree)
    assert read.tree.sessions == tree.sessions
    assert read.tree.wrapped_digest == wrote.digest
    assert read.digest is None or read.digest == (count, wrote.digest)
    assert (wrote.znodes, wrote.sessions, wrote.strangers) == (len(ours.records), len(sessions), 0)


def test_a_closing_session_is_exported_as_expired_and_without_its_tombstone(tmp_path: Path) -> None:
    sessions = {1: SessionRecord(9_000, b"a"), 2: SessionRecord(9_000, b"b"), 3: tombstone_of(2)}
    tree = loaded(Tree.new().records, sessions, 3)
    wrote = snapshot_writer.write(TreeContent(tree), Epochs(0, 0), tmp_path, lambda _: None)
    assert snapshot_reader.read(layout.find(tmp_path).snapshots[0], lambda _: None).tree.sessions == {1: 9_000, 2: 0}
    assert (wrote.sessions, wrote.strangers) == (2, 2)


def test_an_export_has_epochs_that_let_an_ensemble_go_on(tmp_path: Path) -> None:
    tree = loaded(Tree.new().records, {}, 0x500000003)
    snapshot_writer.write(TreeContent(tree), Epochs(7, 4), tmp_path, lambda _: None)
    assert layout.epochs_in(tmp_path / "version-2") == (7, 5)
    with pytest.raises(DirectoryUnusableError, match="not empty"):
        snapshot_writer.write(TreeContent(tree), Epochs(7, 4), tmp_path, lambda _: None)


def test_nothing_is_left_of_an_export_that_does_not_fit_its_digest(tmp_path: Path) -> None:
    tree = loaded(Tree.new().records, {}, 3)
    tree.digest += 1
    for out in (tmp_path / "new", tmp_path):
        with pytest.raises(DamageError, match="digest"):
            snapshot_writer.write(TreeContent(tree), Epochs(0, 0), out, lambda _: None)
    assert list(tmp_path.iterdir()) == []


def test_an_acl_that_the_files_do_not_hold_is_damage(tmp_path: Path) -> None:
    content = formats.snapshot([*formats.RESERVED, formats.node("/a", b"", 7)])
    file = layout.find(formats.place(tmp_path, {"snapshot.1": content})).snapshots[0]
    tree = snapshot_reader.read(file, lambda _: None).tree
    with pytest.raises(DamageError, match="ACL of b'/a' is number 7"):
        records_of(tree)
