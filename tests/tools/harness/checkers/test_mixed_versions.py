"""The checks of mixed-release ensembles detect their violations, and nothing else."""

from __future__ import annotations

import pytest

from tools.harness.checkers.history import RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.checkers.mixed_versions import VersionChecker
from zkstore.consensus import membership
from zkstore.model.txns import CREATE, CREATE_OVERFLOWING, MULTI, CreateTxn, MultiTxn, Txn
from zkstore.protocol import segment as segments
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.segment import Segment

PLAIN = CreateTxn(CREATE, 1, 1, 0, b"/n", b"", None, 0)
LATER = PLAIN._replace(kind=CREATE_OVERFLOWING)


@pytest.fixture
def releases() -> VersionChecker:
    return VersionChecker(InvariantChecker(membership.parse("server.1=h:1:2;3")))


def holding(*txns: Txn) -> Segment:
    return segments.encode(list(txns), prev_zxid=0, first_zxid=1, digest_zxid=0, digest=0, prev_crc=0)


def broken(releases: VersionChecker) -> list[str]:
    return [violation.invariant for violation in releases._observer.violations]


@pytest.mark.parametrize(
    ("txn", "version"),
    [
        (PLAIN, 5),
        (LATER, 6),
        (MultiTxn(MULTI, 1, 1, 0, (PLAIN, LATER)), 6),
    ],
)
def test_a_segment_has_the_highest_version_of_its_txns(releases: VersionChecker, txn: Txn, version: int) -> None:
    assert releases.version_of(holding(PLAIN, txn)) == version


def test_a_version_that_all_servers_support_may_be_anywhere(releases: VersionChecker) -> None:
    releases.on_disk(1, holding(PLAIN), noted=5, most=5)
    releases.on_disk(1, holding(LATER), noted=6, most=6)
    releases.check_member(1, 6, most=6)
    assert broken(releases) == []


def test_a_disk_must_record_the_version_of_its_data(releases: VersionChecker) -> None:
    releases.on_disk(1, holding(LATER), noted=5, most=6)
    assert broken(releases) == ["V2"]


def test_a_server_must_not_find_data_of_an_unsupported_version(releases: VersionChecker) -> None:
    releases.check_replay(1, [holding(PLAIN), holding(LATER)], most=5)
    assert broken(releases) == ["V3"]


def test_a_member_must_support_its_ensembles_version(releases: VersionChecker) -> None:
    releases.check_member(1, 6, most=5)
    assert broken(releases) == ["V1"]


def test_no_write_may_wait_for_more_than_a_second(releases: VersionChecker) -> None:
    history = RunHistory(report_us=0)
    channel = history.connected(1, 4_000_000, b"p" * 16, 1, 0, 0)
    for xid, (called_us, returned_us) in enumerate([(0, 1_000), (2_500_000, 2_600_000), (2_700_000, 3_900_000)], 1):
        history.replied(history.called(channel, xid, Opcode.SET_DATA, None, called_us), 1, 0, b"", returned_us)
    releases.check_outages(history, 0, 2_600_000)
    assert broken(releases) == [], "there was nothing to be asked"
    releases.check_outages(history, 0, 4_000_000, far_us=20_000)
    assert broken(releases) == [], "the rest is the way to a far server"
    releases.check_outages(history, 0, 4_000_000)
    assert broken(releases) == ["V4"]
