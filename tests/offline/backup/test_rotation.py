"""`zkstore backup --keep`: names, the count, the budget, and the space of the server on the same disk."""

import os
import re
import shutil
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import small_disk
from zkstore.cli.main import main as zkstore
from zkstore.client import connect_blocking
from zkstore.model.acl import digest_id
from zkstore.storage.disk_space import DiskSpace, shares_space
from zkstore.testing.servers import Server

pytestmark = pytest.mark.thorough


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    with small_disk.small_disk(tmp_path, 32) as path:
        yield path


@pytest.fixture
def server(disk: Path) -> Iterator[Server]:
    with Server(disk / "data") as running:
        with connect_blocking(running.address) as client:
            client.create("/app", os.urandom(1_000_000))
        yield running


def back_up(server: Server, *options: str) -> int:
    return zkstore(["backup", *options, str(server.data_dir), str(server.data_dir.parent / "backups")])


def old_backups(server: Server, count: int) -> list[Path]:
    directory = server.data_dir.parent / "backups"
    directory.mkdir()
    files = [directory / f"zkstore-202001{day:02d}T000000Z.zkb" for day in range(1, count + 1)]
    assert zkstore(["backup", str(server.data_dir), str(files[0])]) == 0
    return [files[0], *(shutil.copyfile(files[0], file) for file in files[1:])]


def test_the_name_has_time_host_and_zxid_and_only_the_oldest_backups_go(server: Server) -> None:
    old = old_backups(server, 3)
    by_hand = shutil.copyfile(old[0], old[0].with_name("zkstore-before-upgrade.zkb"))
    assert back_up(server, "--keep", "2") == 0
    kept, new, other = sorted(by_hand.parent.iterdir())
    assert (kept, other) == (old[2], by_hand)
    assert re.fullmatch(rf"zkstore-\d{{8}}T\d{{6}}Z-{re.escape(socket.gethostname())}-0x3\.zkb", new.name)


@pytest.mark.parametrize(("options", "count"), [((), 8), (("--keep-bytes", "3M"), 3), (("--keep-bytes", "1"), 1)])
def test_backups_stay_within_their_budget(server: Server, disk: Path, options: tuple[str, ...], count: int) -> None:
    old_backups(server, 10)
    assert back_up(server, "--keep", "48", *options) == 0
    assert len(list((disk / "backups").iterdir())) == count


def test_old_backups_make_room_on_a_full_disk(server: Server, disk: Path, capsys: pytest.CaptureFixture[str]) -> None:
    old = old_backups(server, 1)
    for day in range(2, 20):
        shutil.copyfile(old[0], old[0].with_name(f"zkstore-202001{day:02d}T000000Z.zkb"))
    small_disk.fill(disk)
    assert back_up(server, "--keep", "48", "--keep-bytes", "1G") == 0
    assert "for lack of disk space" in capsys.readouterr().err
    assert DiskSpace.at(disk).free_bytes > DiskSpace.at(disk).needed_bytes(1 << 20)


def leave_free(disk: Path, free_bytes: int) -> None:
    (disk / "ballast").write_bytes(bytes(DiskSpace.at(disk).free_bytes - free_bytes))


def test_no_backup_goes_if_that_would_not_make_room(server: Server, disk: Path, capsys) -> None:
    old = old_backups(server, 3)
    leave_free(disk, 5 << 19)
    assert back_up(server, "--keep", "2") == 1
    assert "Deleting old backups would not free enough" in capsys.readouterr().err
    assert sorted(old[0].parent.iterdir()) == old


def test_a_disk_that_is_merely_low_on_space_costs_no_backup(disk: Path) -> None:
    with Server(disk / "data") as server:
        old = old_backups(server, 12)
        leave_free(disk, 3 << 20)
        assert back_up(server, "--keep", "48") == 0
    assert len(list(old[0].parent.iterdir())) == 13


def test_a_disk_that_slowly_fills_past_the_warning_costs_no_backup(disk: Path, tmp_path: Path) -> None:
    with Server(tmp_path / "data") as server, connect_blocking(server.address) as client:
        client.create("/app", os.urandom(200_000))
        command = ["backup", "--keep=48", str(server.data_dir), str(disk)]
        assert [zkstore(command) for _ in range(4)] == [0] * 4
        leave_free(disk, DiskSpace.at(disk).low_bytes(0) + 300_000)
        assert [zkstore(command) for _ in range(4)] == [0] * 4
    assert len(list(disk.glob("*.zkb"))) == 8


def test_a_backup_over_the_network_makes_room_on_a_volume_of_its_own(disk: Path, tmp_path: Path) -> None:
    settings = {"super_digest": digest_id(b"super:secret")}
    with Server(tmp_path / "data", **settings) as server, connect_blocking(server.address) as client:
        client.create("/app", os.urandom(1_000_000))
        command = ["backup", "--keep=48", "--auth=digest:super:secret", f"--server={server.address}", str(disk)]
        assert [zkstore(command) for _ in range(3)] == [0, 0, 0]
        _, *newer = sorted(disk.glob("*.zkb"))
        leave_free(disk, 1 << 19)
        assert zkstore(command) == 0
    assert sorted(disk.glob("*.zkb"))[:-1] == newer


def test_a_backup_that_fails_deletes_nothing(server: Server, disk: Path) -> None:
    old = old_backups(server, 12)
    small_disk.fill(disk)
    assert zkstore(["backup", "--keep=1", str(old[0]), str(old[0].parent)]) == 1
    assert sorted(old[0].parent.glob("*.zkb")) == old


def test_damaged_and_foreign_files_neither_count_nor_go(server: Server, tmp_path: Path, capsys) -> None:
    old = old_backups(server, 5)
    old[2].write_bytes(old[2].read_bytes()[:-1])
    with old[3].open("r+b") as file:
        file.seek(500_000)
        file.write(b"rot, not random")
    with Server(tmp_path / "other") as other:
        assert zkstore(["backup", "--force", str(other.data_dir), str(old[4])]) == 0
    assert back_up(server, "--keep", "2") == 0
    assert f"{old[2]} and 2 more: damaged" in capsys.readouterr().err
    assert sorted(old[0].parent.iterdir())[:-1] == old[1:]


def test_backups_from_before_the_clock_went_back_keep_their_place(server: Server) -> None:
    [oldest] = old_backups(server, 1)
    with connect_blocking(server.address) as client:
        client.create("/later")
    newer = [oldest.with_name(f"zkstore-{year}0101T000000Z.zkb") for year in (1999, 2999)]
    for file in newer:
        assert zkstore(["backup", str(server.data_dir), str(file)]) == 0
    assert back_up(server, "--keep", "3") == 0
    assert [file.exists() for file in (oldest, *newer)] == [False, True, True]


def test_datasets_of_one_pool_share_their_space(disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert not shares_space(disk, tmp_path)
    monkeypatch.setattr(DiskSpace, "at", {disk: DiskSpace(1 << 30, 2 << 30), tmp_path: DiskSpace(1 << 30, 5 << 30)}.get)
    assert shares_space(disk, tmp_path)


def test_a_single_backup_leaves_the_server_its_space(
    server: Server, disk: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    leave_free(disk, 4 << 20)
    assert zkstore(["backup", str(server.data_dir), str(disk / "now.zkb")]) == 1
    assert "another disk" in capsys.readouterr().err
    assert sorted(each.name for each in disk.iterdir()) == ["ballast", "data"]
    assert zkstore(["backup", str(server.data_dir), str(tmp_path / "now.zkb")]) == 0


@pytest.mark.parametrize(
    "options",
    [("--keep", "0"), ("--keep-bytes", "1G"), ("--keep=2", "--keep-bytes", "much"), ("--keep=2", "--allow-stale")],
)
def test_options_that_would_keep_nothing_or_old_data_are_refused(tmp_path: Path, options: tuple[str, ...]) -> None:
    with pytest.raises(SystemExit, match="2"):
        zkstore(["backup", *options, str(tmp_path / "data"), str(tmp_path / "backups")])
