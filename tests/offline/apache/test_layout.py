from __future__ import annotations

from pathlib import Path

import pytest

from tools.harness.fake_apache import formats
from zkstore.errors import DamageError, DirectoryUnusableError
from zkstore.offline.apache import layout


def test_only_file_names_that_a_server_writes_are_used_in_zxid_order(tmp_path: Path) -> None:
    names = ["snapshot.9", "snapshot.10.gz", "snapshot.a.snappy", "log.1", "log.1f"]
    others = ["snapshot.9.tmp", "snapshot.9.bak", "log.1.fixed", "snapshot.xyz", "snapshot", "log.1F", "other"]
    files = layout.find(formats.place(tmp_path, dict.fromkeys([*names, *others], b"")))
    assert [file.path.name for file in files.snapshots] == ["snapshot.9", "snapshot.a.snappy", "snapshot.10.gz"]
    assert [(file.zxid, file.path.name) for file in files.logs] == [(1, "log.1"), (0x1F, "log.1f")]
    assert (files.accepted_epoch, files.current_epoch, files.has_server_id) == (None, None, False)


def test_the_version_directory_itself_may_be_given_and_the_logs_may_be_elsewhere(tmp_path: Path) -> None:
    formats.place(tmp_path / "data", {"snapshot.0": b"", "currentEpoch": b"4", "acceptedEpoch": b"5\n"})
    formats.place(tmp_path / "log", {"log.1": b""})
    (tmp_path / "data" / "myid").write_text("1")
    for root in (tmp_path / "data", tmp_path / "data" / "version-2"):
        files = layout.find(root, tmp_path / "log")
        assert (len(files.snapshots), len(files.logs)) == (1, 1)
        assert (files.accepted_epoch, files.current_epoch, files.has_server_id) == (5, 4, True)


def test_a_directory_of_another_kind_is_reported(tmp_path: Path) -> None:
    with pytest.raises(DirectoryUnusableError, match="there is no such directory"):
        layout.find(tmp_path / "none")
    with pytest.raises(DirectoryUnusableError, match=r"not the data directory of an Apache.*version-2/ in it"):
        layout.find(tmp_path)
    (tmp_path / "format").write_text("{}")
    with pytest.raises(DirectoryUnusableError, match="a data directory of zkstore already"):
        layout.find(tmp_path)
    formats.place(tmp_path, {"log.1": b""})
    with pytest.raises(DirectoryUnusableError, match="there is no such directory"):
        layout.find(tmp_path, tmp_path / "none")


@pytest.mark.parametrize("name", ["zoo.cfg", "zookeeper.properties"])
def test_a_configuration_directory_gives_an_error_that_points_to_the_file(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text("dataDir=/var/lib/zookeeper")
    with pytest.raises(DirectoryUnusableError, match=rf"Name the {name} in it, which says where the data is"):
        layout.find(tmp_path)


@pytest.mark.parametrize("link", ["data", "data/version-2"])
def test_a_link_to_an_unmounted_disk_is_reported(tmp_path: Path, link: str) -> None:
    (tmp_path / link).parent.mkdir(exist_ok=True)
    (tmp_path / link).symlink_to("/nowhere/zookeeper")
    with pytest.raises(DirectoryUnusableError, match=r"a link to /nowhere/zookeeper, and nothing is there"):
        layout.find(tmp_path / "data")


def test_another_version_of_the_layout_is_refused(tmp_path: Path) -> None:
    (tmp_path / "version-3").mkdir()
    with pytest.raises(DirectoryUnusableError, match="the files are in version-3/; only version-2/ is known"):
        layout.find(tmp_path)


@pytest.mark.parametrize("content", [b"", b"x", b"-1", b"\xff"])
def test_a_non_numeric_epoch_is_damage(tmp_path: Path, content: bytes) -> None:
    formats.place(tmp_path, {"snapshot.0": b"", "currentEpoch": content})
    with pytest.raises(DamageError, match="currentEpoch: this should hold the number of an epoch"):
        layout.find(tmp_path)
