"""Imports directories written by a real Apache ZooKeeper, and compares the result with what its clients saw."""

import json
from base64 import b64decode
from pathlib import Path
from typing import Any

import pytest

from tests.offline.backup.trees import check_znodes
from zkstore.apache.conversion import password_of
from zkstore.model.paths import CONFIG
from zkstore.model.tree import Tree
from zkstore.offline.apache import importing
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store

SAMPLES = Path(__file__).parents[3] / "data" / "samples" / "apache-3.8.0"


@pytest.mark.parametrize(
    ("name", "files", "epochs"),
    [
        ("plain", ["snapshot.4e", "log.4f"], Epochs(0, 0)),
        ("gz", ["snapshot.4e.gz", "log.4f"], Epochs(0, 0)),
        ("snappy", ["snapshot.4e.snappy", "log.4f"], Epochs(0, 0)),
        ("ensemble", ["snapshot.0", "log.100000001"], Epochs(1, 1)),
    ],
)
def test_a_sample_is_imported_as_its_clients_saw_it(
    tmp_path: Path, name: str, files: list[str], epochs: Epochs
) -> None:
    _, recovery = importing.import_directory(SAMPLES / name / "data", tmp_path)
    assert [file.name for file in recovery.used] == files
    assert (recovery.report.findings, recovery.report.warnings) == ([], [])
    store = Store.open(tmp_path)
    tree = store.recover().tree
    assert store.log.epochs == epochs
    store.close()
    seen: dict[str, Any] = json.loads((SAMPLES / name / "seen.json").read_text())
    if name == "ensemble":
        config = seen[CONFIG.decode()]
        assert b64decode(config["data"]).startswith(b"server.1=127.0.0.1:")
        config["data"], config["stat"] = "", list(Tree.new().stat(CONFIG))  # the new ensemble has its own members
    check_znodes(tree, seen)
    (owner,) = tree.ephemerals
    assert tree.ephemerals[owner] == {b"/raw-mine": None}
    assert tree.sessions[owner] == (40_000, password_of(owner))
