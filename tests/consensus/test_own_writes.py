"""Which txns count as clients' writes, and what is said of those that cannot be read."""

import pytest

from tests.consensus.harness import Disk, a_segment, make_chain
from zkstore.consensus import lineage, own_writes
from zkstore.consensus.own_writes import WriteCounter
from zkstore.model import txns as t
from zkstore.model.acl import READ_ACL
from zkstore.model.paths import LAST_BACKUP
from zkstore.model.zxid import make
from zkstore.protocol import segment
from zkstore.protocol.messages import Lineage, Writes


@pytest.mark.parametrize(
    ("txn", "counts"),
    [
        (t.CreateSessionTxn(t.CREATE_SESSION, 7, 0, 0, 4_000, b""), False),
        (t.CloseSessionTxn(t.CLOSE_SESSION, 7, 0, 0, (b"/lock",)), False),
        (t.ErrorTxn(t.ERROR, 7, 0, 0, -101), False),
        (t.DeleteTxn(t.DELETE, 0, 0, 0, b"/container"), False),
        (t.ReconfigTxn(t.RECONFIG, 0, 0, 0, b""), False),
        (t.SetDataTxn(t.SET_DATA, 7, 0, 0, LAST_BACKUP, b"", 1), False),
        (t.SetAclTxn(t.SET_ACL, 7, 0, 0, b"/", READ_ACL, 1), False),
        (t.SetAclTxn(t.SET_ACL, 7, 1, 0, b"/", READ_ACL, 1), True),
        (t.SetAclTxn(t.SET_ACL, 7, 0, 0, b"/a", READ_ACL, 1), True),
        (t.ReconfigTxn(t.RECONFIG, 7, 0, 0, b""), True),
        (t.DeleteTxn(t.DELETE, 7, 0, 0, b"/a"), True),
        (t.SetAclTxn(t.SET_ACL, 7, 0, 0, b"/a", (), 1), True),
        (t.CreateTxn(t.CREATE, 7, 0, 0, b"/lock", b"", None, 7), True),
        (t.MultiTxn(t.MULTI, 7, 0, 0, (t.DeleteTxn(t.DELETE, 7, 0, 0, b"/a"),)), True),
    ],
)
def test_what_servers_do_by_themselves_is_no_write(txn: t.Txn, counts: bool) -> None:
    assert own_writes.is_write(txn) is counts


@pytest.mark.parametrize("is_first", [True, False])
def test_closing_the_root_is_a_write_once_a_session_has_begun(is_first: bool) -> None:
    txns = [t.SetAclTxn(t.SET_ACL, 7, 0, 0, b"/", READ_ACL, 1), t.CreateSessionTxn(t.CREATE_SESSION, 7, 0, 0, 9, b"")]
    disk, end = Disk(), make(1, 2)
    chain = {"prev_zxid": 0, "first_zxid": make(1, 1), "digest_zxid": 0, "digest": 0, "prev_crc": 0}
    disk.segments = [segment.encode(txns if is_first else txns[::-1], **chain)]
    own = Lineage(lineage.recover((), disk), end, end, 1, 1, 0)
    assert WriteCounter(0).advance(disk, own, end).found == (0 if is_first else 1)


@pytest.fixture
def log() -> tuple[Disk, Lineage]:
    disk, end = Disk(), make(3, 2)
    disk.segments = make_chain(make(1, 1), make(1, 2), make(3, 1), end)
    return disk, Lineage(lineage.recover((), disk), end, end, 3, 3, 0)


def test_a_long_log_is_counted_in_slices(log, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own_writes, "_SLICE_BYTES", 0)
    monkeypatch.setattr(own_writes, "is_write", lambda txn: True)
    counter = WriteCounter(make(1, 1))
    assert [counter.advance(*log, make(3, 2))[:2] for _ in range(4)] == [(1, 2), (2, 1), (3, 0), (3, 0)]


def test_no_write_is_claimed_only_if_every_txn_was_read(log, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own_writes, "is_write", lambda txn: False)
    assert WriteCounter(make(1, 1)).advance(*log, make(3, 2)) == Writes(0, 0, 0)
    assert WriteCounter(make(1, 1)).advance(*log, make(3, 3)) is None, "one is on its way to the disk"
    log[0].purge(make(1, 2))
    assert WriteCounter(make(1, 1)).advance(*log, make(3, 2)) == Writes(0, 1, 0)
    monkeypatch.setattr(Disk, "read", lambda *arguments: [])  # as if it were damaged
    assert WriteCounter(make(1, 1)).advance(*log, make(3, 2)) == Writes(0, 3, 0)


def test_a_count_waits_for_a_log_that_is_slow_to_read(log, monkeypatch: pytest.MonkeyPatch) -> None:
    counter = WriteCounter(0)
    with monkeypatch.context() as slow:
        slow.setattr(Disk, "prefetch", lambda *arguments: False)
        assert counter.advance(*log, make(3, 2)) is None
    assert counter.advance(*log, make(3, 2)) == Writes(0, 0, 0)


def test_a_count_skips_sessions_and_has_the_time_of_the_first_write() -> None:
    disk = Disk()
    session = t.CreateSessionTxn(t.CREATE_SESSION, 7, 0, 10, 4_000, b"")
    for zxid, txn in enumerate([session, *(t.DeleteTxn(t.DELETE, 7, 0, time_ms, b"/a") for time_ms in (20, 30))], 1):
        disk.segments.append(a_segment(disk.end, zxid, txn))
    assert WriteCounter(0).advance(disk, Lineage((), 3, 3, 0, 0, 0), 3) == Writes(found=2, unread=0, since_ms=20)


def test_a_shared_write_that_reaches_the_disk_late_is_not_counted() -> None:
    disk, counter, own = Disk(), WriteCounter(after_zxid=1), Lineage((), 1, 1, 0, 0, 0)
    assert counter.advance(disk, own, 1) == Writes(0, 0, 0)
    disk.segments.append(a_segment(disk.end, 1, t.DeleteTxn(t.DELETE, 7, 0, 0, b"/a")))
    assert counter.advance(disk, own, 1) == Writes(0, 0, 0)
