"""Opens the sample data of every release in every supported way, and compares it with what its clients saw."""

import json
from base64 import b64decode
from contextlib import closing
from pathlib import Path

import pytest

from tests.offline.backup.trees import check_znodes
from tests.released.sample_files import RELEASED, every_release, unpacked
from tools.harness import old_releases
from tools.harness.sample_tree import as_json, read_tree
from tools.release.samples import SUPER_DIGEST
from zkstore.cli.main import main as zkstore
from zkstore.model.paths import CONFIG
from zkstore.model.record import data_of, stat_of
from zkstore.offline.inspection.source import open_source
from zkstore.storage.store import Store
from zkstore.testing.servers import Ensemble, Server


def test_no_release_with_samples_is_left_out() -> None:
    assert set(old_releases.SAMPLES.iterdir()) == set(RELEASED)


@every_release
@pytest.mark.parametrize("name", ["crashed", "stopped"])
def test_a_server_serves_the_sample(tmp_path: Path, release: Path, name: str) -> None:
    data, seen = unpacked(release, name, tmp_path)
    with Server(data, super_digest=SUPER_DIGEST) as server:
        assert sorted(server.sessions) == sorted(seen["sessions"])
        assert {path: as_json(znode) for path, znode in read_tree(server.address).items()} == seen["znodes"]


@pytest.mark.heavy
@every_release
def test_three_servers_serve_the_sample(tmp_path: Path, release: Path) -> None:
    data, seen = unpacked(release, "ensemble", tmp_path)
    with Ensemble(3, data, super_digest=SUPER_DIGEST) as ensemble:
        served = {path: as_json(znode) for path, znode in read_tree(ensemble.leader().address).items()}
    config = CONFIG.decode()  # This znode lists the ports of the current servers.
    assert served.pop(config)
    assert served == {path: znode for path, znode in seen["znodes"].items() if path != config}


@pytest.mark.thorough
@every_release
@pytest.mark.parametrize("name", ["crashed", "stopped", "ensemble", "history"])
def test_inspection_reads_the_history_of_the_sample(tmp_path: Path, release: Path, name: str) -> None:
    if name == "history":
        data, seen = release / "history.zkb", json.loads((release / "stopped.json").read_text())
    else:
        data, seen = unpacked(release, name, tmp_path)
    with open_source(data / "1" if name == "ensemble" else data) as source:
        for path, znode in seen["znodes"].items():
            czxid, mzxid = znode["stat"][:2]
            if not czxid or path.endswith("/zookeeper_stats"):  # A server updates quota stats without a txn.
                continue
            with closing(source.view(czxid - 1)) as before:
                assert before.get(path.encode()) is None
            with closing(source.view(mzxid)) as then:
                record = then.get(path.encode())
            assert record is not None
            assert (data_of(record) or b"") == b64decode(znode["data"] or "")
            assert list(stat_of(record))[:4] == znode["stat"][:4]


@every_release
@pytest.mark.parametrize("command", ["restore plain.zkb", "restore history.zkb", "restore DATA", "import tree.jsonl"])
def test_new_directories_can_be_made_from_the_sample(tmp_path: Path, release: Path, command: str) -> None:
    data, seen = unpacked(release, "stopped", tmp_path)
    name, source = command.split()
    assert zkstore([name, str(data if source == "DATA" else release / source), str(tmp_path / "new")]) == 0
    store = Store.open(tmp_path / "new")
    tree = store.recover().tree
    store.close()
    check_znodes(tree, seen["znodes"])
    assert sorted(tree.sessions) == sorted(seen["sessions"])


@every_release
def test_a_backup_restores_an_earlier_point_in_time(
    tmp_path: Path, release: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert zkstore(["restore", str(release / "history.zkb"), str(tmp_path / "new"), "--at", "3"]) == 0
    capsys.readouterr()
    assert zkstore(["inspect", str(tmp_path / "new"), "get", "/app"]) == 0
    assert capsys.readouterr().out == "one\n"
