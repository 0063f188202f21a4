"""How the client libraries treat time and addresses, as their sources say. Times are shares of the session's timeout.

Times in ms are fixed in those libraries. They are a quarter as long here, as are the simulator's ticks. "Go" is
go-zookeeper 1.0.4, and "Node" is node-zookeeper-client.
"""

from math import inf
from typing import Final, Literal, NamedTuple


class Habits(NamedTuple):
    """One library.

    Attributes:
        pings: it pings a third after it has last "sent", after any "traffic", or by the "clock". One that is "idle"
            counts like the first, but leaves the ping out while a request awaits its reply.
        gives_up: it leaves a server two thirds after its last "reply", when a second "ping" is due, or "never".
        dial: how long it waits for a machine that drops its packets, or None for an equal share for each address.
        connect: the same for a ConnectResponse, once the machine has accepted the connection.
        pause_ms, round_pause_ms: the longest pause before each attempt, and the pause once all addresses have failed.
        resumes: how long after the last reply it still resumes its session. Then its program opens another.
        dial_ms: a fixed limit on top of `dial`.
        backs_off: whether the pause doubles with each round.
    """

    name: str
    pings: Literal["sent", "idle", "traffic", "clock"]
    gives_up: Literal["reply", "ping", "never"]
    dial: float | None
    connect: float | None
    pause_ms: int
    round_pause_ms: int
    resumes: float
    dial_ms: float = inf
    backs_off: bool = False

    @property
    def pings_in_time(self) -> bool:
        """Whether its server hears from it every third of the timeout."""
        return self.pings in ("sent", "clock")


OURS: Final = Habits("zkstore", "sent", "reply", None, None, 0, 25, inf)
LIBRARIES: Final = (
    Habits("Java", "sent", "reply", None, None, 250, 250, 4 / 3),
    Habits("C", "idle", "reply", 2 / 3, 2 / 3, 0, 40, inf),
    Habits("kazoo", "sent", "ping", 1, None, 0, 25, inf, backs_off=True),
    Habits("Go", "clock", "reply", inf, 20 / 3, 0, 250, inf, dial_ms=250),
    Habits("Node", "traffic", "never", None, inf, 0, 250, inf),
    OURS,
)
