"""The parts of the replica and the ensemble that leases use.

They are protocols, because the real classes import this package, and so cannot be imported here.
"""

from typing import Final, Protocol

from zkstore.consensus.state import PeerState
from zkstore.model.sessions import SessionTracker
from zkstore.model.tree import Tree
from zkstore.protocol.messages import LeaseMessage, Touch
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.gate import Gate
from zkstore.replica.settings import ReplicaSettings

SESSIONS_PER_MESSAGE: Final = 4_096
"""A larger message would delay the server, and any votes queued behind the message, by more than a few milliseconds."""


class LeaseHost(Protocol):
    """The part of `ReplicaState` that leases need."""

    by_session: dict[int, ClientConnection]
    connections: dict[ClientConnection, None]
    gate: Gate
    now_ms: int
    settings: ReplicaSettings
    time_ms: int
    touched: dict[int, None]
    tracker: SessionTracker
    tree: Tree

    def running_ms(self) -> int:
        """Return the time of the clock that stops while this process is paused."""

    def close_all(self, connections: list[ClientConnection], reason: str) -> None:
        """End these connections."""


class Voters(Protocol):
    """The part of `quorum_contact.QuorumContact` that leases need."""

    state: PeerState

    def send_to_voters(self, message: LeaseMessage) -> None:
        """Send a message to all other voters by gossip, which needs no leader and does not wait behind writes."""

    def send_on_links(self, message: Touch) -> None:
        """Send a message to the leader, or from the leader to its followers."""


def first_ticket(replica: LeaseHost) -> int:
    """Return the first ticket for this process's messages, from the wall clock.

    A ticket is a message's serial number, which its reply repeats. Tickets must not be used again after a restart.
    Otherwise a late reply to the previous process could confirm a new message.
    """
    return max(0, replica.time_ms) << 12  # This leaves 4,096 tickets for each millisecond that a process runs.
