"""Holds clients' requests from the end of one role until the server is in sync with the next leader."""

from collections.abc import Iterator

from zkstore.replica.connection import ClientConnection
from zkstore.replica.failover.writes import HeldWrites
from zkstore.replica.learning import LearnerRole
from zkstore.replica.role import IdleRole
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import UNKNOWN_ZXID, ConnectionState, PendingSync


class HoldingRole(IdleRole):
    """The role of a server that has no leader, but keeps its connections. `flow.gate` lets only pings reach it."""

    def __init__(self, replica: ReplicaState, reason: str) -> None:
        super().__init__(reason)
        self._replica = replica

    def has_session(self, session_id: int) -> bool:
        """Return True. A connection is closed when its session ends, so an open one has a live session."""
        return True

    def touch(self, session_id: int) -> bool:
        """Mark the session as active for this server's next report. Return True: the session counts as alive."""
        self._replica.touched[session_id] = None
        return True


class Failover:
    """One wait of a server's clients for a leader. It may span several elections.

    Attributes:
        since_ms: when the wait began.
        writes: the writes that were in flight when the leader was lost.
    """

    def __init__(self, replica: ReplicaState) -> None:
        self.since_ms = replica.now_ms
        self.writes = HeldWrites(replica)
        self._replica = replica
        self._epoch_zxid = replica.epoch_zxid

    def take_from_role(self) -> None:
        """Take over what the ending role has in flight, and close the gate, so that new requests wait."""
        replica = self._replica
        self._epoch_zxid = replica.epoch_zxid
        for connection in [each for each in replica.by_session.values() if not self._can_keep(each)]:
            connection.end("its session was ending or moving when the leader was lost")
        self.writes.add(replica.role.unfinished())

        # A sync needs a new confirmation. It stays queued, because a later write of its client may still commit, and
        # that commit completes the sync.
        syncs = [each for each in replica.syncs.waiting if isinstance(each, PendingSync) and not each.is_complete]
        for sync in syncs:
            sync.zxid = UNKNOWN_ZXID
            sync.is_confirmed = False
        replica.syncs.waiting.clear()
        replica.syncs.waiting.extend(syncs)
        replica.gate.is_closed = True

    def _can_keep(self, connection: ClientConnection) -> bool:
        is_closing = connection.state is ConnectionState.CLOSING
        if not is_closing and not self._replica.role.has_session(connection.session_id):
            return False  # A leader drops the requests of a session that it is expiring.

        first = connection.waiting[0] if connection.waiting else None
        # A sync that the client has not requested was queued by the server when it resumed the session.
        is_resuming = isinstance(first, PendingSync) and not first.is_requested
        # No txn marks where a local session was resumed. So the txns of its previous connection could be mistaken for
        # the writes of this connection.
        return not (connection.is_local and is_resuming)

    def when_settled(self, job: Iterator[None]) -> None:
        """Run a job once this server has applied each of its earlier writes that will ever commit.

        In a new epoch, this server has applied them all before it serves. But if it has rejoined the same leader, some
        of those writes may still be in that leader's queue, so the job waits for a sync.
        """
        replica = self._replica
        role = replica.role
        if isinstance(role, LearnerRole) and replica.epoch_zxid == self._epoch_zxid:
            role.sync_first(lambda: replica.turns.start(job))
        else:
            next(job, None)  # The job has only one step, so this runs all of it.

    def finish(self) -> None:
        """Hand the requests in flight to the new role, and open the gate."""
        replica = self._replica
        replica.syncs.waiting.clear()
        for connection in list(replica.by_session.values()):
            # `resumed_zxid` is the txn that moves the session here, and becomes 0 when that txn is applied. If this
            # server has passed that zxid without applying it, the txn is lost.
            if 0 < connection.resumed_zxid < max(replica.epoch_zxid, replica.tree.zxid):
                connection.end("the leader was lost before it had moved the session here")
            elif connection.left_ms is not None:
                # The client has closed its side. It may have seen on another server that its writes have not happened,
                # so they must not be proposed again.
                connection.end(None)
            else:
                replica.role.on_identified(connection)
        self.writes.propose_again()
        replica.gate.is_closed = False
        for connection in list(replica.gate.held):
            replica.keep_alive.release(connection)
