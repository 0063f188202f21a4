"""Checks that one slow or hanging disk holds up no write, not even of the clients of its own server."""

from tools.harness.checkers.history import WRITES, Call, RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.checkers.outages import handover_limit_us, outages, waited_us


def check_writes_go_on(
    observer: InvariantChecker, history: RunHistory, began_us: int, ended_us: int, far_us: int
) -> None:
    """Check each write's wait, and the gaps between replies, which include the time to reconnect."""
    limit_us = handover_limit_us(far_us)
    calls = [call for channel in history.connections for call in channel.calls]
    writes = [call for call in calls if call.opcode in WRITES and began_us <= call.called_us < ended_us]
    waits = [(call.called_us, _ended_us(call, ended_us) - call.called_us) for call in writes]
    gaps = [outage for outage in outages(calls, began_us, ended_us) if outage.lasted_us > limit_us]
    for from_us, wait_us in waits + [(gap.from_us, waited_us(calls, gap)) for gap in gaps]:
        observer.counts["D1"] += 1
        if wait_us > limit_us:
            observer.violate("D1", 0, 0, f"from {from_us} us on, a write waited for {wait_us} us")


def _ended_us(call: Call, ended_us: int) -> int:
    """Return when the client got the reply, or else lost the connection, or else `ended_us`."""
    return next(each for each in (call.returned_us, call.connection.closed_us, ended_us) if each >= 0)
