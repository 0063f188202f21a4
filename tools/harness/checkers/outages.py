"""Finds write outages: the gaps between consecutive replies to writes, across all clients."""

from collections.abc import Iterable
from itertools import pairwise
from typing import Final, NamedTuple

from tools.harness.checkers.history import WRITES, Call

_OUTAGE_US_MAX: Final = 1_000_000
_ELECTION_ROUND_TRIPS: Final = 5  # The votes, the dial, Join, EpochAck, and the first commit.


class Outage(NamedTuple):
    """An interval in which no write got a reply."""

    from_us: int
    until_us: int

    @property
    def lasted_us(self) -> int:
        """The length of the outage."""
        return self.until_us - self.from_us


def handover_limit_us(far_us: int) -> int:
    """Return how long writes may wait for a leader's handover. The election may need a server that is `far_us` away."""
    return _OUTAGE_US_MAX + _ELECTION_ROUND_TRIPS * 2 * far_us


def is_served(call: Call) -> bool:
    """Return whether this is a write that got a reply, other than a system error or an expired or moved session."""
    return call.opcode in WRITES and call.returned_us >= 0 and call.code not in (-1, -112, -118)


def outages(calls: Iterable[Call], began_us: int, ended_us: int) -> list[Outage]:
    """Return all gaps between replies to writes, from `began_us` to `ended_us`."""
    answered = sorted(call.returned_us for call in calls if is_served(call) and began_us <= call.called_us < ended_us)
    return [
        Outage(one, min(other, ended_us)) for one, other in pairwise([began_us, *answered, ended_us]) if one < ended_us
    ]


def waited_us(calls: Iterable[Call], outage: Outage) -> int:
    """Return for how much of an outage some client was waiting for a write. The clients may have been idle at first.

    A request that was sent before the outage and never got a reply does not count.
    """
    since_us = outage.until_us
    for call in calls:
        waits = call.returned_us >= outage.until_us or (call.returned_us < 0 and call.called_us >= outage.from_us)
        if call.opcode in WRITES and waits:
            since_us = min(since_us, max(call.called_us, outage.from_us))
    return outage.until_us - since_us
