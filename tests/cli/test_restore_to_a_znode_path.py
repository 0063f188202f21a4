"""`restore` refuses a znode's path in the place of a new directory. Other commands write to such a path."""

import shlex
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from zkstore.cli import restore
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.offline.inspection.source import open_source
from zkstore.testing import Server

Run = Callable[..., str]

OTHER_WRITERS = [
    "export --format jsonl a.zkb {path}",
    "import a.jsonl {path}",
    "backup a.zkb {path}",
    "backup {server} {path}",
]


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """A server whose znode `tmp_path/shop` has a name that the disk could have too, and copies of its tree."""
    monkeypatch.chdir(tmp_path)
    with Server(tmp_path / "data", history_enabled=True) as server:
        assert main(["put", f"{tmp_path}/shop", "old", "--server", server.address]) == 0
        assert main(["backup", "data", "a.zkb"]) == 0
        assert main(["export", "--format", "jsonl", "a.zkb", "a.jsonl"]) == 0
        yield server


@pytest.fixture
def run(server: Server, capsys: pytest.CaptureFixture[str]) -> Run:
    def run(line: str, path: Path, code: int) -> str:
        capsys.readouterr()
        exit_code = main(shlex.split(line.format(server=server.address, path=path)))
        errors = capsys.readouterr().err
        assert exit_code == code, errors
        return errors

    return run


@pytest.mark.parametrize("line", OTHER_WRITERS)
def test_other_commands_write_to_a_path_that_is_also_a_znode(run: Run, tmp_path: Path, line: str) -> None:
    run(line, tmp_path / "shop", 0)
    assert (tmp_path / "shop").exists()


@pytest.mark.parametrize("line", ["restore a.zkb {path}", "restore {server} {path}"])
def test_a_znodes_path_is_refused_and_another_new_path_is_written(run: Run, tmp_path: Path, line: str) -> None:
    assert "this is a znode's path" in run(line, tmp_path / "shop", 1)
    assert not (tmp_path / "shop").exists()
    run(line, tmp_path / "other", 0)
    assert (tmp_path / "other").exists()


def test_both_ways_that_a_refused_restore_names_work(run: Run, server: Server, tmp_path: Path) -> None:
    shop = tmp_path / "shop"
    with connect_blocking(server.address) as client:
        client.delete(str(shop))
        preview = run("restore a.zkb {path}", shop, 1).splitlines()[-1].removeprefix("  zkstore ")
        preview = preview.replace("HOST:PORT", server.address)
        run(preview, shop, 0)
        assert client.exists(str(shop)) is None
        run(preview.removesuffix(" --dry-run"), shop, 0)
        assert client.get(str(shop))[0] == b"old"
    shop.mkdir()
    run("restore a.zkb {path}", shop, 0)


def test_zookeepers_own_znode_does_not_count(server: Server) -> None:
    with open_source(server.data_dir) as source:
        assert not restore._is_znode_of(source, None, Path("/zookeeper"))


def test_the_guard_reads_no_old_txns_which_may_be_damaged(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    with open_source(server.data_dir.parent / "a.zkb") as source:
        monkeypatch.delattr(type(source), "txns")
        assert not restore._is_znode_of(source, None, Path("/no-such-directory"))
