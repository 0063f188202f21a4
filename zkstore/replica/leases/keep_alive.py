"""How a server keeps its clients' sessions alive: one interface, with leases and without.

A lease is a time for which a quorum has agreed not to expire a session (see the package's docstring).

`QuorumContact` chooses the implementation. All other code calls `ReplicaState.keep_alive`, whichever that is.
"""

from collections.abc import Callable
from typing import final

from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.jute import Reader
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leases.host import LeaseHost, Voters
from zkstore.replica.leases.renewal import Leases
from zkstore.replica.proposal import Proposal
from zkstore.replica.waiting import NEVER_MS, Hold


@compiled
@final
class NoLeases:
    """Keeps sessions alive as ZooKeeper does. `Leases` describes the methods.

    Learners list their active sessions in Pongs, and the leader expires silent sessions without asking anybody.
    """

    __slots__ = ("_replica", "rounding_ms")

    next_due_ms = NEVER_MS

    def __init__(self, replica: LeaseHost) -> None:
        self._replica = replica
        self.rounding_ms = replica.settings.tick_ms

    def begin(self, connection: ClientConnection, timeout_ms: int, since_ms: int) -> None:
        """Leave the connection without a lease."""

    @compiled
    def renew_while_connecting(self, connection: ClientConnection, session_id: int, timeout_ms: int) -> None:
        """Do nothing: the leader renews the session when it replies."""

    def hold(self, connection: ClientConnection, *, is_ping: bool = False) -> None:
        """Do nothing: without leases, no request or ping waits for a renewal."""

    def release(self, connection: ClientConnection) -> None:
        """Let a connection's held requests go on."""
        if connection.flow.hold is Hold.QUORUM:  # They have waited for a leader, or for a lease.
            self._replica.gate.release(connection)

    def drop(self, connection: ClientConnection) -> None:
        """Do nothing: this class keeps no record of connections."""

    def before_resuming(
        self, connection: ClientConnection, session_id: int, timeout_ms: int, proceed: Callable[[], None]
    ) -> None:
        """Proceed at once."""
        proceed()

    @compiled
    def keep_request(self, proposal: Proposal, connection: ClientConnection, body: Reader) -> None:
        """Keep nothing: an election closes the connection, so no write is proposed again."""

    @compiled
    def tell_voters(self, session_id: int) -> None:
        """Do nothing: the voters grant nothing."""

    @compiled
    def send(self, voters: Voters, now_ms: i64) -> None:
        """Send nothing: the next Pong lists the active sessions."""

    def take_for_pong(self) -> tuple[int, ...]:
        """Return the sessions that have been active since the last call."""
        touched = tuple(self._replica.touched)
        self._replica.touched.clear()
        return touched

    def timeout_ms(self, session_id: int) -> int:
        """Return the timeout with which the session was created."""
        return self._replica.tree.sessions[session_id].timeout_ms

    def expiry_wait_ms(self, session_id: int) -> int:
        """Return 0: the leader asks nobody."""
        return 0


type KeepAlive = Leases | NoLeases

use_compiled(__name__)
