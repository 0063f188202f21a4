"""When writes stood still: from the answer to one until the answer to the next, across all clients."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise
from typing import NamedTuple

from tools.harness.checkers.history import WRITES, Call


class Outage(NamedTuple):
    """No write was answered from then to then, though some were asked."""

    from_us: int
    until_us: int

    @property
    def lasted_us(self) -> int:
        """How long."""
        return self.until_us - self.from_us


def is_served(call: Call) -> bool:
    """Whether this is a write that was answered. A refusal in the session's name is no service."""
    return call.opcode in WRITES and call.returned_us >= 0 and call.code not in (-1, -112, -118)


def outages(calls: Iterable[Call], began_us: int, ended_us: int) -> list[Outage]:
    """All that there was between two answers, from the beginning to the end of the clients' work."""
    answered = sorted(call.returned_us for call in calls if is_served(call) and began_us <= call.called_us < ended_us)
    return [
        Outage(one, min(other, ended_us)) for one, other in pairwise([began_us, *answered, ended_us]) if one < ended_us
    ]


def waited_us(calls: Iterable[Call], outage: Outage) -> int:
    """How long of an outage somebody waited for an answer to a write; clients may have had nothing to ask before.

    What a client had asked of a server that was lost before, it does not wait for.
    """
    since_us = outage.until_us
    for call in calls:
        waits = call.returned_us >= outage.until_us or (call.returned_us < 0 and call.called_us >= outage.from_us)
        if call.opcode in WRITES and waits:
            since_us = min(since_us, max(call.called_us, outage.from_us))
    return outage.until_us - since_us
