"""`zkstore diff` on the data directories of an ensemble's members."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.offline.apache.incidents import EPOCH, LOG, NEW_LOG, OLD_LOG, OLD_SNAPSHOT, SNAPSHOT, Incident, tree, txn
from tests.offline.inspection.directories import make
from tools.harness.fake_apache import formats as f
from zkstore.cli import diff

Capture = pytest.CaptureFixture[str]
NEXT = 3 << 32
BEHIND = {NEW_LOG: f.log([txn(9), txn(10)])}
LATER = {
    f"log.{NEXT + 1:x}": f.log([f.body(NEXT + 1, f.SET_DATA, f.set_data("/n1", b"later", 1))]),
    "currentEpoch": b"3",
    "acceptedEpoch": b"3",
}
OPENED = f.body(EPOCH + 13, f.CREATE_SESSION, f.i32(4000))
LOCKED = f.body(EPOCH + 14, f.CREATE, f.create("/leader", b"", f.OPEN, 13, ephemeral=True))
CLOSED = f.body(EPOCH + 15, f.CLOSE_SESSION, f.close_session(["/leader"]))


@pytest.fixture(autouse=True)
def _in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def members(*changes: dict[str, Any]) -> list[str]:
    names = [f"zk{number}" for number in range(1, len(changes) + 1)]
    for name, some in zip(names, changes, strict=True):
        Incident(some).write(Path("made"))[0].rename(name)
    return names


def compared(capsys: Capture, names: list[str]) -> tuple[int, dict[str, Any], str]:
    """Return the exit code, the JSON and the text."""
    code = diff.main(["--members", *names, "--json"])
    value = json.loads(capsys.readouterr().out)
    assert diff.main(["--members", *names]) == code
    return code, value, capsys.readouterr().out


def test_a_member_that_is_behind_agrees_at_its_last_zxid(capsys: Capture) -> None:
    code, value, text = compared(capsys, members(BEHIND, LATER, {}))
    assert (code, value["newest"]) == (0, ["zk2"])
    assert [(each["zxid"], each["agree"]) for each in value["comparisons"]] == [
        ("0x20000000c", True),
        ("0x20000000a", True),
    ]
    assert text.endswith("the members agree; not compared: /zookeeper (--all), the txns after the common zxid\n")
    assert diff.main(["zk1", "zk2", "zk3"]) == 0


def test_a_missed_txn_is_named_with_the_ephemeral_and_the_session_that_it_leaves(capsys: Capture) -> None:
    whole = {"log.20000000d": f.log([OPENED, LOCKED, CLOSED]), **LATER}
    code, value, text = compared(capsys, members({**whole, "log.20000000d": f.log([OPENED, LOCKED])}, whole, whole))
    assert (code, value["groups"]) == (1, [["zk1"], ["zk2", "zk3"]])
    assert "/leader: only on zk1, ephemeral of session 0x7\n  session 0x7: only on zk1\n" in text
    assert "they first differ at 0x20000000f: only zk2 has the txn 0x20000000f (closeSession /leader by" in text
    assert "zk2 and zk3 agree, and are the majority. If their tree is the right one, resync zk1" in text
    assert diff.main(["zk1", "zk2"]) == 1
    assert capsys.readouterr().out == "- /leader\n"


def test_two_txns_with_one_zxid_are_the_cause(capsys: Capture) -> None:
    code, value, _ = compared(capsys, members({}, {LOG: f.log([txn(5), txn(6, b"other"), txn(7), txn(8)])}))
    (found,) = value["comparisons"]
    assert (code, found["cause"]["zxid"], found["agreed_zxid"]) == (1, "0x200000006", "0x200000005")
    assert [each["path"] for each in found["znodes"]] == ["/n6"]


def test_a_member_that_stopped_before_the_difference_makes_no_majority(capsys: Capture) -> None:
    code, _, text = compared(capsys, members({}, {NEW_LOG: f.log([*map(txn, (9, 10, 11)), txn(12, b"other")])}, BEHIND))
    assert code == 1
    assert "resync" not in text


def test_a_difference_that_no_log_explains_is_traced_to_a_snapshot(capsys: Capture) -> None:
    code, _, text = compared(capsys, members({}, {SNAPSHOT: tree(4, b"other")}))
    assert code == 1
    assert "they first differ between 0x200000000 and 0x200000004. Their logs show no cause" in text


def test_txns_that_the_next_leader_did_not_take_are_named(capsys: Capture) -> None:
    code, _, text = compared(capsys, members({}, BEHIND | LATER))
    assert code == 1
    assert "zk2 and zk1 agree at 0x20000000a" in text
    assert "after that, only zk1 has the txn 0x20000000b (create /n11 by session 0x7), and 1 txn more" in text


def test_a_member_that_was_sent_a_snapshot_agrees(capsys: Capture) -> None:
    sent = {SNAPSHOT: None, LOG: None, NEW_LOG: None, f"snapshot.{EPOCH + 11:x}": tree(11)}
    code, value, _ = compared(capsys, members({}, sent))
    assert (code, value["comparisons"][0]["zxid"]) == (0, "0x20000000b")


def test_members_without_a_common_zxid_are_not_called_equal(capsys: Capture) -> None:
    only_new = dict.fromkeys([OLD_SNAPSHOT, SNAPSHOT, OLD_LOG, LOG, NEW_LOG]) | {f"snapshot.{EPOCH + 20:x}": tree(20)}
    code, _, text = compared(capsys, members({}, only_new))
    assert code == 2
    assert "have no zxid at which both trees can be seen" in text


def test_zkstores_own_directories_are_compared_too(capsys: Capture) -> None:
    root = str(make(Path("data")).root)
    assert compared(capsys, [root, f"{root}/"])[0] == 0


def test_equal_says_what_was_not_compared(capsys: Capture) -> None:
    assert diff.main(members({}, {"log.20000000d": f.log([OPENED, LOCKED])})) == 0
    assert capsys.readouterr().err.endswith(
        "equal; not compared: ephemerals (1 of them differs; --ephemerals), Stats (--stat), /zookeeper (--all),"
        " sessions (--members); see 2 warnings\n"  # Apache's files do not show which txns were committed.
    )
