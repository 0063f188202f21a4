"""The timeline of a run: its faults, recovery times, outages and throughput.

Times are microseconds on the clients' clock. The module does no I/O: `from_history` reads a finished history.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from tools.harness.checkers.history import Call, RunHistory
from tools.harness.checkers.outages import Outage, is_served, outages

SLICE_US: Final = 250_000
"""Replies are counted in time slices of this length."""

OUTAGE_US_MIN: Final = 250_000
"""A longer time in which pending writes get no reply counts as an outage."""

_ENDS_PROCESSES: Final = frozenset({"Kill", "KillAll", "Power", "PowerAll", "CrashPoint", "Damage", "Restart"})
_STOPS_SERVICE: Final = _ENDS_PROCESSES | {"Pause", "Isolate", "Flap"}


class InjectedFault(NamedTuple):
    """A fault that took effect.

    Attributes:
        at_us, until_us: its start and end.
        server_id: the server that it hit, or 0 for several.
        hit_leader: it hit the leader, or all servers.
        hit_all: no client can be served while it lasts.
    """

    kind: str
    at_us: int
    until_us: int
    server_id: int
    hit_leader: bool
    hit_all: bool


class RecoveryTime(NamedTuple):
    """The time until a new write got a reply. It counts from the fault, or from its end if it hit all servers."""

    kind: str
    at_us: int
    took_us: int


@dataclass(slots=True)
class Timeline:
    """The timeline of one run.

    Attributes:
        began_us, ended_us: when the clients started and stopped.
        answered: the number of replies in each slice of `SLICE_US` since `began_us`.
        recoveries: one per fault that took out the leader, unless the next such fault came before the recovery.
        hit_again: the number of faults left out of `recoveries`.
    """

    began_us: int = 0
    ended_us: int = 0
    injected: list[InjectedFault] = field(default_factory=list)
    recoveries: list[RecoveryTime] = field(default_factory=list)
    hit_again: int = 0
    outages: list[Outage] = field(default_factory=list)
    answered: list[int] = field(default_factory=list)

    def to_json(self) -> dict[str, Any]:
        """Return the timeline as JSON, with times in milliseconds since the clients started."""

        def ms(time_us: int) -> int:
            return (time_us - self.began_us) // 1000

        return {
            "seconds": round((self.ended_us - self.began_us) / 1e6, 3),
            "faults": [
                {"kind": one.kind, "at_ms": ms(one.at_us), "until_ms": ms(one.until_us), "server": one.server_id}
                for one in self.injected
            ],
            "recoveries": [
                {"kind": one.kind, "at_ms": ms(one.at_us), "took_ms": one.took_us // 1000} for one in self.recoveries
            ],
            "hit_again_before_recovery": self.hit_again,
            "outages": [[ms(one.from_us), ms(one.until_us)] for one in self.outages],
            "slice_ms": SLICE_US // 1000,
            "answered": self.answered,
        }


def from_history(history: RunHistory, injected: Sequence[InjectedFault], began_us: int, ended_us: int) -> Timeline:
    """Compute the timeline of a run whose clients were active from `began_us` to `ended_us`."""
    calls = [
        call
        for channel in history.connections
        for call in channel.calls
        if call.returned_us >= 0 and began_us <= call.called_us < ended_us
    ]
    slices = Counter((call.returned_us - began_us) // SLICE_US for call in calls)
    timeline = Timeline(began_us, ended_us, list(injected))
    timeline.answered = [slices[number] for number in range((ended_us - began_us) // SLICE_US)]
    writes = sorted((call for call in calls if is_served(call)), key=lambda call: call.returned_us)
    _note_recoveries(timeline, writes, [call.returned_us for call in writes])
    timeline.outages = [one for one in outages(calls, began_us, ended_us) if one.lasted_us > OUTAGE_US_MIN]
    return timeline


def _note_recoveries(timeline: Timeline, writes: Sequence[Call], returned_us: Sequence[int]) -> None:
    hits = [one for one in timeline.injected if one.hit_leader and one.kind in _STOPS_SERVICE]
    for index, fault in enumerate(hits):
        since_us = fault.until_us if fault.hit_all else fault.at_us
        first = bisect_left(returned_us, since_us)
        answered_us = next((call.returned_us for call in writes[first:] if call.called_us >= since_us), -1)
        following = hits[index + 1 : index + 2]
        if answered_us < 0 or (following and following[0].at_us < answered_us):
            timeline.hit_again += 1
        else:
            timeline.recoveries.append(RecoveryTime(fault.kind, fault.at_us, answered_us - since_us))
