"""`zkstore reset` sets a whole data directory aside, or changes nothing."""

import errno
import os
import shlex
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests import small_disk
from tests.storage.histories import History
from zkstore.cli import reset
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.storage import history_archive
from zkstore.storage.store import Store
from zkstore.testing.servers import Ensemble, Server


def opened(root: Path, log: Path | None = None) -> Store:
    store = Store.open(root, log_directory=log)
    store.recover()
    return store


def test_a_separate_log_goes_with_its_own_data_only(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    data, log = tmp_path / "data", tmp_path / "log"
    opened(tmp_path / "other").close()
    store = opened(data, log)
    store_id = store.log.store_id
    (data / "myid").write_text("3")
    assert reset.main([str(data), "--log-directory", str(log)]) == 1 and "in use" in capsys.readouterr().err
    store.close()
    assert reset.main([str(data)]) == 1 and "--log-directory" in capsys.readouterr().err
    assert reset.main([str(data), "--log-directory", str(tmp_path / "other")]) == 1
    assert "is not that of" in capsys.readouterr().err and not list(data.glob("former-*"))
    assert reset.main([str(data), "--log-directory", str(log)]) == 0
    new, old = opened(data, log), opened(*data.glob("former-*"))
    assert new.is_new and old.log.store_id == store_id and (data / "myid").read_text() == "3"
    new.close(), old.close()


def test_a_directory_whose_log_is_lost_can_be_reset(tmp_path: Path) -> None:
    opened(tmp_path).close()
    shutil.rmtree(tmp_path / "log")
    assert reset.main([str(tmp_path), "--log-directory", str(tmp_path)]) == 0
    opened(tmp_path).close()


def test_another_directory_is_left_alone(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "log").mkdir()
    assert reset.main([str(tmp_path)]) == 1 and "holds no data" in capsys.readouterr().err
    assert [path.name for path in tmp_path.iterdir()] == ["log"]


class TwoVolumes:
    """A stopped member whose log is larger than its whole data volume."""

    def __init__(self, data: Path, log: Path) -> None:
        self.data, self.log, self._history = data, log, History()
        with closing(opened(data, log)) as store:
            store.append(self._history.fill(3))
            self._history.checkpoint(store)
            store.append(self._history.fill(3, bytes(400_000)))

    def reset(self) -> int:
        return reset.main([str(self.data), "--log-directory", str(self.log)])

    def check_whole(self, root: Path, log: Path | None = None) -> None:
        with closing(Store.open(root, log_directory=log)) as store:
            assert store.recover().tree.records == self._history.tree.records

    def check_reset(self) -> None:
        [former] = self.data.glob("former-*")
        self.check_whole(former)
        with closing(opened(self.data, self.log)) as store:
            assert store.is_new


@pytest.fixture
def member(tmp_path: Path) -> Iterator[TwoVolumes]:
    with small_disk.small_disk(tmp_path, 1) as data:
        yield TwoVolumes(data, tmp_path / "datalog")


def test_a_log_stays_on_its_volume_also_on_a_full_disk_and_a_second_time(
    member: TwoVolumes, capsys: pytest.CaptureFixture[str]
) -> None:
    ballast = small_disk.fill(member.data)
    assert member.reset() == 0 and "make room" in capsys.readouterr().out
    assert member.reset() == 0 and "reset already" in capsys.readouterr().out
    ballast.unlink()
    member.check_reset()


def test_a_copy_of_the_log_stays_on_its_volume_too(member: TwoVolumes) -> None:
    with closing(opened(member.data, member.log)) as store:
        kept = history_archive.copy_all(store.directory)
        past = [history_archive.copy(store.directory, 0) for _ in range(2)]
    member.check_whole(kept)
    assert [path.name for path in member.log.glob("past-*")] == [past[1].name]


@pytest.mark.parametrize("name", ["log", "tree", "format"])
def test_an_interrupted_reset_is_completed_by_the_next(
    member: TwoVolumes, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    rename = Path.rename

    def fail(source: Path, target: Path) -> Path:
        if source.name == name and source.parent == target.parent.parent:
            raise OSError(errno.EIO, "Input/output error")
        return rename(source, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", fail)
        assert member.reset() == 1
    assert member.reset() == 0
    member.check_reset()


@pytest.mark.parametrize("starts_first", [False, True])
def test_a_log_that_an_older_release_left_half_moved_is_taken_back(member: TwoVolumes, starts_first: bool) -> None:
    (target := member.data / "former-2026" / "log").mkdir(parents=True)
    (member.log / "log.zkstore-move").write_text(os.path.relpath(target, member.log))
    shutil.move(member.log / "log" / "generation", target)
    small_disk.fill(member.data).rename(target / "journal")
    if starts_first:
        member.check_whole(member.data, member.log)
        assert not target.exists()
    assert member.reset() == 0
    member.check_reset()


def test_a_link_to_the_volume_of_the_log_stays(tmp_path: Path) -> None:
    for name in ("data", "volume"):
        (tmp_path / name).mkdir()
    (tmp_path / "data" / "log").symlink_to(tmp_path / "volume")
    member = TwoVolumes(tmp_path / "data", tmp_path / "data")
    assert member.reset() == 0
    member.check_reset()
    assert (tmp_path / "volume" / "data.mdb").exists()


def test_a_lost_format_file_is_no_obstacle_but_a_log_directory_is_no_data_directory(member: TwoVolumes) -> None:
    assert reset.main([str(member.log)]) == 1
    member.data.joinpath("format").unlink()
    assert member.reset() == 0
    with closing(opened(member.data, member.log)) as store:
        assert store.is_new


def test_a_standalone_server_is_told_that_it_starts_empty_and_how_to_go_back(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with Server(tmp_path / "the data") as server, connect_blocking(server.address) as client:
        client.create("/app")
    assert reset.main([str(server.data_dir)]) == 0
    said = capsys.readouterr().out
    assert "EMPTY" in said and "from the others" not in said
    _, *command, _ = shlex.split(said.split("`")[1])
    assert main([*command, str(tmp_path / "new")]) == 0
    with closing(Store.open(tmp_path / "new")) as store:
        assert b"/app" in store.recover().tree.records


def test_a_member_is_told_that_it_gets_the_tree_from_the_others(capsys: pytest.CaptureFixture[str]) -> None:
    with Ensemble() as ensemble:
        leader = ensemble.leader()
        leader.stop()
        assert reset.main([str(leader.data_dir)]) == 0
    assert "from the others" in capsys.readouterr().out
