"""Directories that cannot be renamed, such as those in a container image, and old snapshots that cannot be removed."""

import errno
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from itertools import count
from pathlib import Path

import pytest

from tests.storage.histories import History, same, send
from tests.waiting import DEADLINE_S
from zkstore.errors import DamageError
from zkstore.storage import directory_moves, history_archive, quarantine
from zkstore.storage import snapshots as snapshots_
from zkstore.storage.directory import locate
from zkstore.storage.store import Store


class Crash(BaseException):
    """Simulates the death of the process."""


def opened(root: Path) -> Store:
    store = Store.open(root, snapshots_kept=1)
    store.recover()
    return store


def snap(store: Store, history: History) -> None:
    store.append(history.fill(3))
    history.checkpoint(store)
    store.take_snapshot()


def built(root: Path) -> History:
    """Make a data directory with two snapshots."""
    history, store = History(), opened(root)
    snap(store, history)
    snap(store, history)
    store.close()
    return history


def as_image(patch: pytest.MonkeyPatch, root: Path, crash_at: int = -1) -> None:
    """Refuse to rename the directories that exist now. From step `crash_at` on, no directory entry changes any more."""
    lower, steps, rename = {path for path in root.rglob("*") if path.is_dir()}, count(), os.rename

    def refusing(source: Path, target: Path) -> None:
        if Path(source) in lower:
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        rename(source, target)

    def mortal(call: Callable[..., None]) -> Callable[..., None]:
        def step(*arguments: object, **options: object) -> None:
            if 0 <= crash_at <= next(steps):
                raise Crash
            call(*arguments, **options)

        return step

    patch.setattr(os, "rename", refusing)
    for name in ("rename", "unlink", "rmdir", "mkdir"):
        patch.setattr(os, name, mortal(getattr(os, name)))


def crashes(root: Path, step: int, work: Callable[[], object]) -> bool:
    with pytest.MonkeyPatch.context() as patch:
        as_image(patch, root, step)
        try:
            work()
        except Crash:
            return True
    return False


def contents(root: Path) -> dict[str, bytes]:
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def test_no_partial_snapshot_is_visible_wherever_its_removal_crashes(tmp_path: Path) -> None:
    for step in count():
        history = built(root := tmp_path / str(step))
        store = opened(root)
        has_crashed = crashes(root, step, store.purge)
        for snapshot in store.snapshots.all():
            snapshots_.check(snapshot)
        store.close()
        store = Store.open(root, snapshots_kept=1)
        assert same(store.recover().tree, history.tree)
        store.purge()
        assert [path.name for path in store.snapshots.path.glob("[!.]*")] == [f"{history.tree.zxid:016x}"]
        store.close()
        if not has_crashed:
            break
    assert step > 4


def test_installing_a_leaders_tree_is_atomic_wherever_it_crashes(tmp_path: Path) -> None:
    leader = History()
    leader.fill(20, b"the leader's")
    for step in count():
        own = built(root := tmp_path / str(step))
        store = opened(root)
        send(leader, incoming := store.begin_incoming())
        has_crashed = crashes(root, step, lambda: store.install(incoming))  # noqa: B023 - It is called at once.
        store.close()
        store = Store.open(root)
        recovered = store.recover()
        store.close()
        assert same(recovered.tree, leader.tree) or (has_crashed and same(recovered.tree, own.tree))
        assert recovered.report.warnings == []
        if not has_crashed:
            break
    assert step > 10


def test_damaged_data_is_quarantined_completely_wherever_that_crashes(tmp_path: Path) -> None:
    built(tmp_path / "model")
    before = contents(tmp_path / "model")
    del before["lock"]
    for step in count():
        place = locate(Path(shutil.copytree(tmp_path / "model", tmp_path / str(step))))
        has_crashed = crashes(place.root, step, lambda: quarantine.begin(place, DamageError("damage")))  # noqa: B023
        aside = quarantine.resume(place)
        assert before.items() <= contents(aside.path if aside else place.root).items()
        if not has_crashed:
            break
    assert step > 10


def test_former_history_is_kept_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    history = built(tmp_path)
    as_image(monkeypatch, tmp_path)
    kept = history_archive.move(locate(tmp_path))
    assert kept is not None
    assert {path.name for path in tmp_path.iterdir()} == {kept.name, "lock"}
    store = Store.open(kept)
    assert same(store.recover().tree, history.tree)
    store.close()


def test_files_and_links_reach_another_disk(tmp_path: Path, small_disk: Path) -> None:
    (tmp_path / "log" / "deep").mkdir(parents=True)
    (tmp_path / "log" / "deep" / "file").write_bytes(b"content")
    (tmp_path / "log" / "link").symlink_to("deep")
    directory_moves.move(tmp_path / "log", small_disk / "log")
    assert (small_disk / "log" / "link").readlink() == Path("deep")
    assert (small_disk / "log" / "link" / "file").read_bytes() == b"content"
    assert list(tmp_path.iterdir()) == [small_disk]


@pytest.mark.parametrize("refused", ["rename", "unlink"])
def test_a_snapshot_that_cannot_be_removed_holds_up_no_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, refused: str
) -> None:
    history = built(tmp_path)
    store = opened(tmp_path)
    oldest, real = store.snapshots.all()[0].path, getattr(os, refused)
    protected = (oldest if refused == "rename" else oldest / "data.mdb").stat()

    def refusing(path: Path, *more: Path, **options: int) -> None:
        if os.path.samestat(os.stat(path, **options), protected):  # noqa: PTH116 - It takes dir_fd.
            raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
        real(path, *more, **options)

    monkeypatch.setattr(os, refused, refusing)
    for _ in range(2):
        snap(store, history)
        assert not store.purge()
        assert [each.zxid for each in store.snapshots.all() if each.path != oldest] == [history.tree.zxid]
    assert "old snapshot" in caplog.text
    monkeypatch.undo()
    advised = [record.args[0] for record in caplog.records if "delete this directory yourself" in record.message]
    assert len(advised) == (refused != "rename")
    for folder in advised:
        shutil.rmtree(folder)
    store.purge()
    assert len(store.snapshots.all()) == 1
    store.close()
    store = Store.open(tmp_path)
    assert store.recover().tree.records == history.tree.records
    store.close()


ON_OVERLAYFS = """
import pathlib, sys
from zkstore.common import system
from zkstore.client import connect_blocking
from zkstore.testing.servers import Server
from tests.waiting import wait_until

data = pathlib.Path(sys.argv[1])
old = list((data / "snapshots").iterdir())
with Server(data, snapshots_kept=1, checkpoint_txns=2) as server, connect_blocking(server.address) as client:
    for number in range(5):
        client.create(f"/new{number}")
    wait_until(lambda: not server.is_running or not any(path.exists() for path in old))
    client.create("/after")
    server.restart()
    with connect_blocking(server.address) as again:
        assert again.exists("/after")
with open(data / "large", "w+b", buffering=0) as file:
    file.write(bytes(10_000))
    assert system.write_back(file.fileno(), 5_000, 1 << 20)
"""


@pytest.mark.thorough
def test_a_server_purges_snapshots_that_came_with_its_image(tmp_path: Path) -> None:
    for name in ("upper", "work", "merged"):
        (tmp_path / name).mkdir()
    built(tmp_path / "lower" / "data")
    layers = ",".join(f"{name}dir={tmp_path / name}" for name in ("lower", "upper", "work"))
    script = f'mount -t overlay -o {layers},redirect_dir=off overlay {tmp_path}/merged && exec "$@"'
    mounted = ["unshare", "--mount", "sh", "-c", script, "sh"]
    if not shutil.which("unshare") or subprocess.run([*mounted, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this user may not mount an overlay here")
    command = [*mounted, sys.executable, "-c", ON_OVERLAYFS, str(tmp_path / "merged" / "data")]
    subprocess.run(command, cwd=Path(__file__).parents[2], check=True, timeout=2 * DEADLINE_S)


@pytest.mark.parametrize("archive", ["former-1", "damaged-1"])
def test_half_a_copy_never_replaces_a_file_of_a_log_whose_move_was_interrupted(tmp_path: Path, archive: str) -> None:
    log, target = tmp_path / "logs" / "log", tmp_path / "data" / archive / "log"
    log.mkdir(parents=True)
    target.mkdir(parents=True)
    (log / "journal").write_text("whole")
    (target / "journal").write_text("half")
    (target / "data.mdb").write_text("moved")
    (log.parent / "log.zkstore-move").write_text(f"../data/{archive}/log")
    directory_moves.finish(log.parent)
    home, gone = (log, target) if archive == "former-1" else (target, log)
    assert {file.name: file.read_text() for file in home.iterdir()} == {"journal": "whole", "data.mdb": "moved"}
    assert not gone.exists()


def test_a_link_is_moved_without_the_directory_that_it_leads_to(tmp_path: Path) -> None:
    (tmp_path / "other" / "kept").mkdir(parents=True)
    (tmp_path / "link").symlink_to("other")
    (tmp_path / "link.zkstore-move").write_text("moved")
    directory_moves.finish(tmp_path)
    assert (tmp_path / "moved").is_symlink() and (tmp_path / "other" / "kept").exists()
