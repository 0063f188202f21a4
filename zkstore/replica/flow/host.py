"""The parts of the replica that flow control uses.

They are protocols, because the real class imports this package, and so cannot be imported here.
"""

from collections.abc import Iterable
from typing import Protocol

from zkstore.model.watches import Watches
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.gate import Gate, GateHost
from zkstore.replica.flow.limiter import Limiter
from zkstore.replica.flow.turns import Turns
from zkstore.replica.flow.window import WriteWindow
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.stats import Stats


class FlowHost(GateHost, Protocol):
    """The part of `ReplicaState` that flow control needs.

    Compiled code copies these attributes into annotated variables, so that Cython can call their methods in C.
    """

    gate: Gate
    limiter: Limiter
    pending_count: int
    settings: ReplicaSettings
    stats: Stats
    turns: Turns
    watches: Watches[ClientConnection]
    window: WriteWindow


class LoopHost(FlowHost, Protocol):
    """The part of `Replica` that `TurnLoop` needs."""

    def receive_all(self, arrivals: Iterable[tuple[ClientConnection, bytes]]) -> None:
        """Process clients' bytes."""

    def serve_queue(self) -> None:
        """Do a turn's worth of the queued work."""
