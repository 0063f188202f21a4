"""What a replica's turn loop needs where there are neither sockets nor real time."""

from __future__ import annotations

from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.loop import TurnLoop
from zkstore.replica.replica import Replica


class SteppingClock:
    """A clock that advances by `step_ns` at each reading, so that time counts the steps of work."""

    def __init__(self, step_ns: int = 1_000) -> None:
        self.step_ns = step_ns
        self.now_ns = 0

    def __call__(self) -> int:
        self.now_ns += self.step_ns
        return self.now_ns


class ManualPort:
    """A client port whose caller proposes the writes, and whose output stays unsent until a client reads it."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self.loop = TurnLoop(replica, lambda: None, self._report)

    def _report(self, connections: list[ClientConnection]) -> None:
        for connection in connections:
            self._replica.gate.on_sent(connection)

    def run(self, *arrivals: tuple[ClientConnection, bytes]) -> None:
        """Take a turn with this input, and then more until the queue has nothing to do."""
        self.loop.turn([list(arrivals)])
        while self._replica.turns.is_busy:
            self.loop.turn()


def take_output(replica: Replica, connection: ClientConnection) -> bytes:
    """Return all of a connection's output, as a socket with room takes it."""
    data = b"".join(connection.out)
    assert len(data) == connection.out_bytes, "the count of unsent bytes is wrong"
    connection.out.clear()
    connection.out_bytes = 0
    replica.gate.on_sent(connection)
    return data
