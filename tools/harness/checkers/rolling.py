"""Checks that a rolling restart without other faults stalls writes only briefly."""

from tools.harness.checkers.history import RunHistory
from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.checkers.outages import handover_limit_us, outages, waited_us


def check_no_outage(observer: InvariantChecker, history: RunHistory, began_us: int, ended_us: int, far_us: int) -> None:
    """Check the gaps between replies to writes. A gap counts only for as long as some write has waited."""
    limit_us = handover_limit_us(far_us)
    calls = [call for channel in history.connections for call in channel.calls]
    for outage in outages(calls, began_us, ended_us):
        observer.counts["D2"] += 1
        if outage.lasted_us > limit_us and waited_us(calls, outage) > limit_us:
            observer.violate("D2", 0, 0, f"no write was answered from {outage.from_us} us to {outage.until_us} us")
