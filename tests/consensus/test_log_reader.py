"""How far a starting member applies its log."""

import pytest

from tests.consensus.harness import Disk, make_chain, make_segment
from zkstore.consensus.log_reader import commit_point
from zkstore.model.zxid import make
from zkstore.protocol.segment import Segment


class RecoveredDisk(Disk):
    def last(self) -> Segment | None:
        return self.segments[-1] if self.segments else None

    def crc_at(self, zxid: int) -> int | None:
        return next((each.crc for each in self.segments if each.last_zxid == zxid), None)


@pytest.mark.parametrize(
    ("clean_zxid", "marked_zxid", "applied_zxid"),
    [
        pytest.param(0, 0, make(1, 1), id="only the log"),
        pytest.param(make(3, 1), make(1, 2), make(3, 1), id="a clean shutdown"),
        pytest.param(0, make(1, 2), make(1, 2), id="a txn of an earlier epoch"),
        pytest.param(0, make(3, 5), make(3, 5), id="ahead of the log, in its epoch"),
        pytest.param(0, make(4, 1), make(1, 1), id="ahead of the log, in a later epoch"),
        pytest.param(0, make(2, 1), make(1, 1), id="an epoch that the log skips"),
    ],
)
def test_the_marked_commit_counts_only_if_it_fits_the_log(clean_zxid: int, marked_zxid: int, applied_zxid: int) -> None:
    disk = RecoveredDisk()
    assert commit_point(disk, clean_zxid, marked_zxid) == clean_zxid
    disk.segments = make_chain(make(1, 1), make(1, 2))
    disk.segments.append(make_segment(disk.end, make(3, 1), digest_zxid=make(1, 1)))
    assert commit_point(disk, clean_zxid, marked_zxid) == applied_zxid
