"""The manual's page `formats` is enough to read what every release has stored."""

import json
import re
from base64 import b64encode
from pathlib import Path
from typing import Any

import pytest

from tests.released import reader
from tests.released.sample_files import every_release, unpacked
from zkstore.model.txns import RECORDS
from zkstore.storage import log, log_metadata


def check(tree: reader.Tree, seen: dict[str, Any]) -> None:
    assert tree.sessions == set(seen["sessions"])
    assert {path.decode() for path in tree.znodes} == seen["znodes"].keys()
    for path, znode in tree.znodes.items():
        if not path.endswith(b"/zookeeper_stats"):
            data = None if znode.data is None else b64encode(znode.data).decode()
            assert {"data": data, "stat": [*vars(znode.stat).values()], "acl": znode.acl} == seen["znodes"][
                path.decode()
            ]


@every_release
@pytest.mark.parametrize("name", ["crashed", "stopped", "ensemble"])
def test_each_image_and_the_log_give_what_clients_saw(release: Path, name: str, tmp_path: Path) -> None:
    data, seen = unpacked(release, name, tmp_path)
    data = data / "1" if name == "ensemble" else data
    meta, txns = reader.log(data / "log")
    assert reader.small_file(data / "format")["store_id"] == meta["store_id"].hex()
    [empty, _], _ = reader.backup(release / "history.zkb")
    folders = [*data.glob("tree"), *data.glob("snapshots/[0-9a-f]*")]
    for image in [*map(reader.image, folders)] or [empty]:
        check(reader.Tree(image, txns), seen)


@every_release
@pytest.mark.parametrize("name", ["plain.zkb", "history.zkb"])
def test_each_image_of_a_backup_gives_what_clients_saw(release: Path, name: str) -> None:
    images, txns = reader.backup(release / name)
    assert len(images) == (2 if name == "history.zkb" else 1)
    for image in images:
        check(reader.Tree(image, txns), json.loads((release / "stopped.json").read_text()))


def test_the_reader_uses_none_of_our_code() -> None:
    assert not re.search(r"(from|import) (zkstore|tools|tests)\b", Path(reader.__file__).read_text())


def test_the_page_has_every_kind_of_txn_and_all_metadata() -> None:
    kinds = {int(row[0]): tuple(reader.names(row[2])) for row in reader.table("Txn")}
    assert kinds == {kind: record._fields[4:] for kind, record in RECORDS.items()}
    source = "".join(Path(module.__file__).read_text() for module in (log, log_metadata))
    keys = set(re.findall(r'_get\(b"(\w+)"', source))
    assert {"epochs"} <= keys <= {name for row in reader.table("Metadata") for name in reader.names(row[0])}
