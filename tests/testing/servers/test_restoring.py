"""Test servers that start on a copy of other servers' data. `tests/cli/test_sources.py` tries each kind of source."""

import shutil
import tempfile
from pathlib import Path

import pytest

from tests.offline.apache.incidents import SAMPLES
from zkstore.client import Acl, connect_blocking
from zkstore.errors import NoAuthError
from zkstore.model.acl import ALL
from zkstore.testing import Ensemble, Server, ServerFailedError

SAMPLE = SAMPLES / "plain/data"


def contents(root: Path) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in root.rglob("*") if file.is_file()}


@pytest.mark.parametrize("has_log_directory", [False, True])
def test_a_restart_keeps_new_writes_and_the_source_stays_as_it_was(has_log_directory: bool, tmp_path: Path) -> None:
    source = shutil.copytree(SAMPLE, tmp_path / "source")
    before = contents(source)
    settings = {"data_log_dir": tmp_path / "logs"} if has_log_directory else {}
    with Server(restore=source, **settings) as server:
        with connect_blocking(server.address) as client:
            client.set("/app", b"changed")
        server.crash()
        server.restart()
        with connect_blocking(server.address) as client:
            assert client.get("/app")[0] == b"changed"
    assert contents(source) == before
    assert not server.data_dir.exists()


def test_nothing_is_written_if_any_directory_has_data(tmp_path: Path) -> None:
    (tmp_path / "3").mkdir()
    (tmp_path / "3/mine").write_bytes(b"kept")
    with pytest.raises(ServerFailedError, match="not empty"):
        Server(tmp_path / "3", restore=SAMPLE)
    with pytest.raises(ServerFailedError, match="not empty"):
        Ensemble(3, tmp_path, restore=SAMPLE)
    assert contents(tmp_path) == {tmp_path / "3/mine": b"kept"}


@pytest.mark.parametrize("kind", [Server, Ensemble])
@pytest.mark.parametrize(
    ("source", "why"),
    [("nowhere", "no such file"), ("", "is empty"), (__file__, "a text file")],
    ids=["missing", "empty", "text"],
)
def test_a_wrong_source_is_explained_and_leaves_nothing_behind(
    kind: type[Server | Ensemble], source: str, why: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with pytest.raises(ServerFailedError, match=why):
        kind(restore=source)
    assert not list(tmp_path.iterdir())


@pytest.mark.heavy
def test_a_copy_of_a_member_keeps_its_acls_and_knows_nothing_of_its_ensemble() -> None:
    with Ensemble() as production, connect_blocking(production.address) as original:
        original.create("/closed", acl=[Acl(ALL, "ip", "10.9.9.9")])
        source = production.leader()
        source.stop()
        copy = Ensemble(restore=source.data_dir)
        stored = b"".join(contents(copy[1].data_dir.parent).values())
        with copy:
            assert b"127.0.0.1" in b"".join(contents(source.data_dir).values())
            assert b"127.0.0.1" not in stored
            copy.leader().crash()
            with connect_blocking(copy.leader().address) as client:
                client.retry(client.ensure_path, "/rehearsal")
                with pytest.raises(NoAuthError):
                    client.get("/closed")
            copy.start()
        original.retry(original.sync)
        assert not original.exists("/rehearsal")
