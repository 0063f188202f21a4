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


CHECK = formats.CHECK, formats.check("/a", 0)
NO_NODE = formats.ERROR, formats.i32(-101)


def recovered_from_copies(root: Path, first: bytes, second: bytes, cxid: int = 1) -> Recovery:
    """Recover from a log that has two multis with the zxid 2."""
    copies = formats.body(2, formats.MULTI, first), formats.body(2, formats.MULTI, second, cxid=cxid)
    files = {"snapshot.0": formats.snapshot(), "log.1": formats.log([BODIES[0], *copies, BODIES[2]])}
    return importing.recover(layout.find(formats.place(root, files)), lambda _: None)


@pytest.mark.parametrize(
    "rewritten",
    [(formats.ERROR, CHECK[1]), (formats.CHECK, formats.i32(0)), (formats.ERROR, formats.i32(0))],
    ids=["type", "record", "both"],
)
def test_a_failed_multi_that_apache_has_rewritten_between_two_copies_counts_once(
    tmp_path: Path, rewritten: tuple[int, bytes]
) -> None:
    found = recovered_from_copies(tmp_path, formats.multi(CHECK, NO_NODE), formats.multi(rewritten, NO_NODE))
    assert (found.past.zxid, found.past.txns) == (3, 3)
    assert REPEATED in found.report.warnings


@pytest.mark.parametrize(
    ("first", "second", "cxid"),
    [
        (formats.multi(CHECK, NO_NODE), formats.multi(CHECK, NO_NODE), 2),
        (formats.multi(CHECK, NO_NODE), formats.multi(CHECK, CHECK), 1),
        (formats.multi(CHECK, NO_NODE), formats.multi(CHECK, NO_NODE)[:-1], 1),
        (formats.multi(CHECK), formats.multi((formats.DELETE, formats.delete("/a"))), 1),
    ],
    ids=["other request", "other result", "truncated", "other operation"],
)
def test_multis_that_differ_in_any_other_way_are_refused(
    tmp_path: Path, first: bytes, second: bytes, cxid: int
) -> None:
    with refused(r"log\.1 has two different txns with the zxid 0x2"):
        recovered_from_copies(tmp_path, first, second, cxid)
