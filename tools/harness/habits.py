"""How the client libraries treat time and addresses, as their sources say. Times are shares of the session's timeout.

Pauses are fixed times in those libraries. They are a quarter as long here, as are the simulator's ticks.
"""

from __future__ import annotations

from math import inf
from typing import Final, Literal, NamedTuple


class Habits(NamedTuple):
    """One library.

    Attributes:
        pings: it pings a third after it has last "sent", after any "traffic", or by the "clock". One that is "idle"
            counts like the first, but leaves the ping out while a request awaits its reply.
        gives_up: it leaves a server two thirds after its last "reply", when a second "ping" is due, or "never".
        connect: how long it waits for a ConnectResponse, or None for an equal share for each address.
        pause_ms, round_pause_ms: the longest pause before each attempt, and the pause once all addresses have failed.
        resumes: how long after the last reply it still resumes its session. Then its program opens another.
    """

    name: str
    pings: Literal["sent", "idle", "traffic", "clock"]
    gives_up: Literal["reply", "ping", "never"]
    connect: float | None
    pause_ms: int
    round_pause_ms: int
    resumes: float

    @property
    def pings_in_time(self) -> bool:
        """Whether its server hears from it every third of the timeout."""
        return self.pings in ("sent", "clock")


OURS: Final = Habits("zkstore", "sent", "reply", None, 0, 25, inf)
LIBRARIES: Final = (
    Habits("Java", "sent", "reply", None, 250, 250, 4 / 3),
    Habits("C", "idle", "reply", 2 / 3, 0, 40, inf),
    Habits("kazoo", "sent", "ping", None, 0, 25, inf),
    Habits("Go", "clock", "reply", 20 / 3, 0, 250, 5 / 3),
    Habits("Node", "traffic", "never", inf, 0, 250, inf),
    OURS,
)
