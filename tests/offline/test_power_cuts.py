"""What a backup, an export or a restore has written is whole or absent after a power cut, and whole once it is done."""

import os
from pathlib import Path

import pytest

from tests.offline.tree_content import TreeContent
from tests.storage.histories import History
from tools.crash.powercut import startup
from tools.crash.powercut.operations import power_cuts
from tools.crash.powercut.oracle import content_of
from zkstore.common import system
from zkstore.errors import DamageError
from zkstore.model.tree import Tree
from zkstore.offline.apache import snapshot_writer
from zkstore.offline.backup.atomic_files import atomic_write
from zkstore.offline.backup.new_directory import create_data_directory
from zkstore.storage.log_metadata import Epochs


@pytest.fixture
def tree() -> Tree:
    history = History()
    history.fill(3)
    return history.tree


def test_a_backup_replaces_the_one_before_it_at_once(tmp_path: Path) -> None:
    (tmp_path / "backup").write_bytes(b"old")

    def back_up() -> None:
        with atomic_write(tmp_path / "backup") as file:
            file.write(b"new")

    for cut in power_cuts(tmp_path, back_up):
        assert (cut.root / "backup").read_bytes() in ([b"new"] if cut.is_done else [b"old", b"new"])


def test_an_export_for_apache_is_whole(tmp_path: Path, tree: Tree) -> None:
    def exported(root: Path) -> dict[str, bytes]:
        return {file.name: file.read_bytes() for file in root.glob("out/version-2/*")}

    def export() -> None:
        snapshot_writer.write(TreeContent(tree), Epochs(1, 1), tmp_path / "out", lambda _: None)

    for cut in power_cuts(tmp_path, export):
        if cut.is_done or exported(cut.root):
            assert exported(cut.root) == exported(tmp_path)


def test_an_export_fails_if_the_disk_stores_other_bytes_than_the_cache_held(
    tmp_path: Path, tree: Tree, monkeypatch: pytest.MonkeyPatch
) -> None:
    def store_wrongly(descriptor: int) -> None:
        if os.pread(descriptor, 4, 0) == b"ZKSN":
            os.pwrite(descriptor, b"?", 0)

    monkeypatch.setattr(system, "sync_data", store_wrongly)
    with pytest.raises(DamageError, match="reads back differently"):
        snapshot_writer.write(TreeContent(tree), Epochs(1, 1), tmp_path / "out", lambda _: None)


def test_a_restored_directory_has_the_whole_tree(tmp_path: Path, tree: Tree) -> None:
    def restore() -> None:
        create_data_directory(tmp_path / "data", tree.records.items(), {}, tree.zxid, Epochs(1, 1))

    for cut in power_cuts(tmp_path, restore):
        if cut.is_done or (cut.root / "data/format").exists():
            found = startup.start(cut.root, {})
            assert (found.error, found.content) == ("", content_of(tree))
