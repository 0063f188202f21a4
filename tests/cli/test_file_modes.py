"""Files that hold znodes or session passwords are readable only by their owner, whatever the umask."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.storage.histories import History
from tests.storage.live_files import files_below
from zkstore.cli import main
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.store import Store
from zkstore.testing.servers import Ensemble, Server


@pytest.fixture(params=[0o000, 0o022], ids=["umask-0", "umask-022"], autouse=True)
def umask(request: pytest.FixtureRequest) -> Iterator[None]:
    before = os.umask(request.param)
    yield
    os.umask(before)


def open_to_others(root: Path) -> dict[str, str]:
    """Return the files below `root` on which other users have any permission."""
    modes = {}
    for path in files_below(root):
        with suppress(FileNotFoundError):
            modes[str(path.relative_to(root))] = path.stat().st_mode & 0o777
    assert modes
    return {name: f"{mode:o}" for name, mode in modes.items() if mode & 0o077}


def fill(root: Path) -> None:
    """Create a data directory with a log, a checkpoint and a snapshot."""
    history = History()
    store = Store.open(root)
    store.recover()
    store.append(history.fill(40))
    history.checkpoint(store)
    store.snapshots.take(store.checkpoint, history.tree.zxid)
    store.append(history.fill(5))
    store.close(ShutdownMarker(history.tree.zxid, history.tree.digest, 1))


def test_a_servers_files_are_for_its_owner_alone(tmp_path: Path) -> None:
    with Server(tmp_path / "data"):
        assert open_to_others(tmp_path / "data") == {}
    assert open_to_others(tmp_path / "data") == {}


@pytest.mark.heavy
def test_an_ensembles_files_are_for_its_owner_alone(tmp_path: Path) -> None:
    with Ensemble(3, tmp_path) as ensemble:
        for server in ensemble.servers.values():
            assert open_to_others(server.data_dir) == {}


def test_files_derived_from_a_directory_are_for_their_owner_alone(tmp_path: Path) -> None:
    data = tmp_path / "data"
    fill(data)
    assert (data / "snapshots").exists()
    for command in (
        ["backup", "--history", data, tmp_path / "all.zkb"],
        ["restore", tmp_path / "all.zkb", tmp_path / "restored"],
        ["export", "--format", "jsonl", data, tmp_path / "tree.jsonl"],
        ["export", "--format", "apache", data, tmp_path / "apache"],
        ["import", tmp_path / "tree.jsonl", tmp_path / "imported"],
        ["import", tmp_path / "apache", tmp_path / "back"],
    ):
        assert main.main([str(word) for word in command]) == 0
    assert open_to_others(tmp_path) == {}


def test_a_start_tightens_the_modes_of_an_earlier_versions_files_and_of_no_others(
    tmp_path: Path,
) -> None:
    fill(tmp_path)
    (tmp_path / "server.pid").write_bytes(b"1\n")
    (tmp_path / "elsewhere").write_bytes(b"mine\n")
    (tmp_path / "myid").symlink_to("elsewhere")
    others = [tmp_path / "server.pid", tmp_path / "elsewhere"]
    for path in tmp_path.rglob("*"):
        if path.is_file():
            path.chmod(0o644)
    Store.open(tmp_path).close()
    assert open_to_others(tmp_path).keys() == {"server.pid", "elsewhere", "myid"}
    assert [path.stat().st_mode & 0o777 for path in others] == [0o644, 0o644]
