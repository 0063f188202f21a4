"""The records in which `view.ServerView` reports a running server's stats.

Paths are bytes, session ids are signed, and times are in milliseconds.
"""

from collections.abc import Collection
from typing import Final, NamedTuple

from zkstore.consensus.membership import Membership
from zkstore.consensus.state import LearnerStatus
from zkstore.model import zxid as zxids


class Overview(NamedTuple):
    """A server's main stats, as `srvr` shows them. They are cheap to compute.

    Attributes:
        latency_min_ms, latency_avg_ms, latency_max_ms: from a request's arrival to its reply, since the last reset.
        received, sent: frames since the last reset.
        connections: client connections, including the one that requests the stats.
        outstanding: requests that were received and have no reply yet.
        mode: standalone, leader, follower, observer or read-only; looking while there is no leader.
    """

    latency_min_ms: int
    latency_avg_ms: float
    latency_max_ms: int
    received: int
    sent: int
    connections: int
    outstanding: int
    zxid: int
    mode: str
    node_count: int


class SessionStats(NamedTuple):
    """The stats that `cons` adds for a connection with a session.

    Attributes:
        last_operation: a code such as SESS, PING, CREA, DELE, EXIS, GETD or SETD; NA after a reset.
        established_ms: wall clock time at which the connection was opened.
        last_cxid: the xid of the last ordinary request; negative if there was none.
        last_zxid: the zxid in the last reply; -1 after a reset.
        last_response_ms: monotonic time of the last reply; 0 after a reset.
    """

    session_id: int
    last_operation: str
    established_ms: int
    timeout_ms: int
    last_cxid: int
    last_zxid: int
    last_response_ms: int
    last_latency_ms: int
    latency_min_ms: int
    latency_avg_ms: float
    latency_max_ms: int


class ConnectionStats(NamedTuple):
    """The stats of one client connection.

    Attributes:
        interest: the awaited events: 1 read, 4 write, 5 both, 0 neither (as for a four-letter word).
        queued: replies that are waiting to be sent.
        expires_ms: wall clock time at which the connection is closed if it stays idle.
        session: None until the connection has a session.
        is_secure: whether it uses TLS.
    """

    host: str
    port: int
    interest: int
    queued: int
    received: int
    sent: int
    expires_ms: int
    session: SessionStats | None
    is_secure: bool = False


class ExpiryBucket(NamedTuple):
    """The sessions that expire together at the wall clock time `expires_ms` if their clients stay silent."""

    expires_ms: int
    session_ids: Collection[int]


class WatchTotals(NamedTuple):
    """The totals that `wchs` shows. They count data watches only, not child watches."""

    connections: int
    paths: int
    watches: int


class EnsembleStats(NamedTuple):
    """The ensemble's state as seen by one serving member.

    Attributes:
        epoch: the epoch of the current leader, `leader_id`.
        logged_zxid: the last zxid in this server's log on disk.
        pending_syncs: sync requests of this server's clients that are still waiting.
        proposal_bytes: the (last, min, max) proposal size since startup or `srst`; -1 before the first proposal.
        learners: empty except on the leader.
        members: the configuration in effect.
    """

    server_id: int
    epoch: int
    leader_id: int
    logged_zxid: int
    pending_syncs: int
    proposal_bytes: tuple[int, int, int]
    learners: tuple[LearnerStatus, ...]
    members: Membership

    @property
    def synced_followers(self) -> int:
        """The number of voting learners that are in sync."""
        return sum(learner.is_up_to_date and learner.votes for learner in self.learners)

    @property
    def synced_observers(self) -> int:
        """The number of configured observers that are in sync."""
        return sum(learner.is_up_to_date and learner.server_id in self.members.observers for learner in self.learners)

    @property
    def synced_non_voting_followers(self) -> int:
        """The number of other learners that are in sync. A reconfig has yet to make them voters."""
        return sum(learner.is_up_to_date for learner in self.learners) - self.synced_followers - self.synced_observers

    def lag_of(self, learner: LearnerStatus) -> int:
        """Return how many txns of this epoch a learner has not acknowledged.

        Txns of earlier epochs are left out, because zxids do not reveal how many there were.
        """
        begin = zxids.make(self.epoch, 0)
        return max(0, max(self.logged_zxid, begin) - max(learner.acked_zxid, begin))


class DirectorySizes(NamedTuple):
    """The size in bytes of the data files and of the log."""

    data_bytes: int
    log_bytes: int


class LastSnapshot(NamedTuple):
    """The newest snapshot on disk. `time_s` is the wall clock time at which it was completed."""

    zxid: int
    time_s: int


TRACE_MASK: Final = 306
"""ZooKeeper's default trace mask. It has no effect, but gtmk returns what stmk has set."""
