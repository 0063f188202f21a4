"""Which txns count as clients' writes, and what is said of those that cannot be read."""

import pytest

from tests.consensus.harness import Disk, a_segment, make_chain
from zkstore.consensus import lineage, own_writes
from zkstore.consensus.own_writes import WriteCounter
from zkstore.errors import NoNodeError
from zkstore.model import txns as t
from zkstore.model.acl import READ_ACL
from zkstore.model.paths import LAST_BACKUP
from zkstore.model.zxid import make
from zkstore.protocol import segment
from zkstore.protocol.messages import EpochStart, Lineage, Writes

_BY_SERVER = {"session_id": 0, "cxid": 0, "time_ms": 0}
_BY_CLIENT = _BY_SERVER | {"session_id": 7}
_SESSION = t.CreateSessionTxn(t.CREATE_SESSION, **_BY_CLIENT, timeout_ms=4_000, password=b"")
_DELETE = t.DeleteTxn(t.DELETE, **_BY_CLIENT, path=b"/a")
_CLOSE_ROOT = t.SetAclTxn(t.SET_ACL, **_BY_CLIENT, path=b"/", acl=READ_ACL, aversion=1)
_NO_WRITES = Writes(found=0, unread=0, since_ms=0)


def lineage_of(starts: tuple[EpochStart, ...], *, end_zxid: int, epoch: int) -> Lineage:
    return Lineage(
        starts, last_zxid=end_zxid, committed_zxid=end_zxid, promised_epoch=epoch, adopted_epoch=epoch, config_version=0
    )


@pytest.mark.parametrize(
    ("txn", "counts"),
    [
        (_SESSION, False),
        (t.CloseSessionTxn(t.CLOSE_SESSION, **_BY_CLIENT, paths=(b"/lock",)), False),
        (t.ErrorTxn(t.ERROR, **_BY_CLIENT, code=NoNodeError.code), False),
        (t.DeleteTxn(t.DELETE, **_BY_SERVER, path=b"/container"), False),
        (t.ReconfigTxn(t.RECONFIG, **_BY_SERVER, data=b""), False),
        (t.SetDataTxn(t.SET_DATA, **_BY_CLIENT, path=LAST_BACKUP, data=b"", version=1), False),
        (_CLOSE_ROOT, False),
        (_CLOSE_ROOT._replace(cxid=1), True),
        (_CLOSE_ROOT._replace(path=b"/a"), True),
        (_CLOSE_ROOT._replace(path=b"/a", acl=()), True),
        (t.ReconfigTxn(t.RECONFIG, **_BY_CLIENT, data=b""), True),
        (_DELETE, True),
        (t.CreateTxn(t.CREATE, **_BY_CLIENT, path=b"/lock", data=b"", acl=None, owner=_SESSION.session_id), True),
        (t.MultiTxn(t.MULTI, **_BY_CLIENT, changes=(_DELETE,)), True),
    ],
)
def test_what_servers_do_by_themselves_is_no_write(txn: t.Txn, counts: bool) -> None:
    assert own_writes.is_write(txn) is counts


@pytest.mark.parametrize("is_first", [True, False])
def test_closing_the_root_is_a_write_once_a_session_has_begun(is_first: bool) -> None:
    txns = [_CLOSE_ROOT, _SESSION]
    disk, end = Disk(), make(1, 2)
    chain = {"prev_zxid": 0, "first_zxid": make(1, 1), "digest_zxid": 0, "digest": 0, "prev_crc": 0}
    disk.segments = [segment.encode(txns if is_first else txns[::-1], **chain)]
    own = lineage_of(lineage.recover((), disk), end_zxid=end, epoch=1)
    assert WriteCounter(after_zxid=0).advance(disk, own, end).found == (0 if is_first else 1)


@pytest.fixture
def log() -> tuple[Disk, Lineage]:
    disk, end = Disk(), make(3, 2)
    disk.segments = make_chain(make(1, 1), make(1, 2), make(3, 1), end)
    return disk, lineage_of(lineage.recover((), disk), end_zxid=end, epoch=3)


def test_a_long_log_is_counted_in_slices(log, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own_writes, "_SLICE_BYTES", 0)
    monkeypatch.setattr(own_writes, "is_write", lambda txn: True)
    counter = WriteCounter(make(1, 1))
    counts = [counter.advance(*log, make(3, 2)) for _ in range(4)]
    assert [count.found for count in counts] == [1, 2, 3, 3]
    assert [count.unread for count in counts] == [2, 1, 0, 0]


def test_no_write_is_claimed_only_if_every_txn_was_read(log, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own_writes, "is_write", lambda txn: False)
    assert WriteCounter(make(1, 1)).advance(*log, make(3, 2)) == _NO_WRITES
    assert WriteCounter(make(1, 1)).advance(*log, make(3, 3)) is None, "one is on its way to the disk"
    log[0].purge(make(1, 2))
    assert WriteCounter(make(1, 1)).advance(*log, make(3, 2)) == _NO_WRITES._replace(unread=1)
    monkeypatch.setattr(Disk, "read", lambda *arguments: [])  # as if it were damaged
    assert WriteCounter(make(1, 1)).advance(*log, make(3, 2)) == _NO_WRITES._replace(unread=3)


def test_a_count_waits_for_a_log_that_is_slow_to_read(log, monkeypatch: pytest.MonkeyPatch) -> None:
    counter = WriteCounter(after_zxid=0)
    with monkeypatch.context() as slow:
        slow.setattr(Disk, "prefetch", lambda *arguments: False)
        assert counter.advance(*log, make(3, 2)) is None
    assert counter.advance(*log, make(3, 2)) == _NO_WRITES


def test_a_count_skips_sessions_and_has_the_time_of_the_first_write() -> None:
    disk = Disk()
    txns = [_SESSION._replace(time_ms=10), _DELETE._replace(time_ms=20), _DELETE._replace(time_ms=30)]
    for zxid, txn in enumerate(txns, 1):
        disk.segments.append(a_segment(disk.end, zxid, txn))
    own = lineage_of((), end_zxid=3, epoch=0)
    assert WriteCounter(after_zxid=0).advance(disk, own, end_zxid=3) == Writes(found=2, unread=0, since_ms=20)


def test_a_shared_write_that_reaches_the_disk_late_is_not_counted() -> None:
    disk, counter, own = Disk(), WriteCounter(after_zxid=1), lineage_of((), end_zxid=1, epoch=0)
    assert counter.advance(disk, own, end_zxid=1) == _NO_WRITES
    disk.segments.append(a_segment(disk.end, 1, _DELETE))
    assert counter.advance(disk, own, end_zxid=1) == _NO_WRITES
