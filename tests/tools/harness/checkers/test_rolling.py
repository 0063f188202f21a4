"""The check of rolling restarts detects a long outage, and nothing else."""

import pytest

from tools.harness.checkers.history import RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.checkers.rolling import check_no_outage
from zkstore.consensus import membership
from zkstore.protocol.opcodes import Opcode


@pytest.mark.parametrize(
    ("ended_us", "far_us", "expected"),
    [(2_600_000, 0, []), (4_000_000, 20_000, []), (4_000_000, 0, ["D2"])],
    ids=["no write waited", "a far server explains the wait", "too long"],
)
def test_no_write_may_wait_for_more_than_a_second(ended_us: int, far_us: int, expected: list[str]) -> None:
    observer = InvariantChecker(membership.parse("server.1=h:1:2;3"))
    history = RunHistory(report_us=0)
    channel = history.connected(1, 4_000_000, b"p" * 16, 1, 0, 0)
    for xid, (called_us, returned_us) in enumerate([(0, 1_000), (2_500_000, 2_600_000), (2_700_000, 3_900_000)], 1):
        history.replied(history.called(channel, xid, Opcode.SET_DATA, None, called_us), 1, 0, b"", returned_us)
    check_no_outage(observer, history, 0, ended_us, far_us)
    assert [violation.invariant for violation in observer.violations] == expected
