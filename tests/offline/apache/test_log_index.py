from __future__ import annotations

from pathlib import Path

import pytest

from tests.offline.apache.incidents import refused
from tools.harness.fake_apache import formats
from zkstore.offline.apache import importing, layout
from zkstore.offline.apache.importing import Recovery
from zkstore.offline.apache.log_index import REPEATED

BODIES = [
    formats.body(1, formats.CREATE, formats.create("/a", b"", formats.OPEN, 1)),
    *(formats.body(zxid, formats.SET_DATA, formats.set_data("/a", b"%d" % zxid, zxid - 1)) for zxid in range(2, 13)),
]


def recovered(root: Path, snapshot_zxid: int, logs: dict[str, list[int]], up_to: int | None = None) -> Recovery:
    """Recover from a snapshot that holds /a as of its zxid, and from `logs`, which maps file names to txns."""
    nodes = [formats.node(""), formats.node("/zookeeper")]
    if snapshot_zxid:
        nodes.append(formats.node("/a", b"", persisted=formats.stat(1, version=snapshot_zxid - 1)))
    files = {f"snapshot.{snapshot_zxid:x}": formats.snapshot(nodes)}
    files |= {name: formats.log([BODIES[zxid - 1] for zxid in zxids]) for name, zxids in logs.items()}
    return importing.recover(layout.find(formats.place(root, files)), lambda _: None, up_to_zxid=up_to)


SENT_TWICE = {
    "log.1": [1, 2, 3, 4, 5, 6],
    "log.3": [3, 4, 5, 6, 7, 8, 9],
    "log.7": [7, 8, 1, 2],  # The connection broke here, and everything was sent again.
    "log.a": [10, 11, 12],
}


@pytest.mark.parametrize("snapshot_zxid", [0, 2, 6, 9])
def test_txns_that_were_logged_twice_are_applied_once_and_in_order(tmp_path: Path, snapshot_zxid: int) -> None:
    found = recovered(tmp_path, snapshot_zxid, SENT_TWICE)
    assert (found.past.zxid, found.past.txns) == (12, 12 - snapshot_zxid)
    assert found.past.tree.nodes[b"/a"].startswith(b"\0\0\0\x0212")
    assert found.report.warnings.count(REPEATED) == (snapshot_zxid < 9)


def test_txns_that_were_logged_twice_also_work_with_an_end_zxid(tmp_path: Path) -> None:
    found = recovered(tmp_path, 6, SENT_TWICE, up_to=9)
    assert (found.past.zxid, [file.name for file in found.used]) == (9, ["snapshot.6", "log.3"])


def test_missing_txns_are_an_error_unless_they_follow_the_end_zxid(tmp_path: Path) -> None:
    logs = {"log.1": [1, 2, 3], "log.6": [6, 7]}
    with refused("the txns between 0x3 and 0x6.*--up-to 0x3 "):
        recovered(tmp_path, 0, logs)
    assert [recovered(tmp_path, 0, logs, up_to=zxid).past.zxid for zxid in (4, 5)] == [3, 3]


def test_two_txns_of_one_zxid_are_refused(tmp_path: Path) -> None:
    files = {
        "snapshot.0": formats.snapshot(),
        "log.1": formats.log(BODIES[:4]),
        "log.3": formats.log([formats.body(3, formats.DELETE, formats.delete("/a"))]),
    }
    with refused(r"log\.1 and log\.3 have two different txns with the zxid 0x3.*--up-to 0x2 "):
        importing.recover(layout.find(formats.place(tmp_path, files)), lambda _: None)
