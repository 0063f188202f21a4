"""The view through which the four-letter words, the metrics and the web UI inspect a running server.

It builds the records in `stats` from the replica, the store and the client port. Each method returns what one response
needs, so expensive stats are computed only on request.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from functools import cached_property, partial
from itertools import chain
from typing import Any, Final

from zkstore.common.background import DiskGauge
from zkstore.common.slicing import batches
from zkstore.common.summary import Summary
from zkstore.model.acl import Acl
from zkstore.model.sessions import SessionTracker, without_tombstones
from zkstore.net.clients.client_port import ClientPort
from zkstore.net.clients.client_socket import ClientSocket
from zkstore.protocol.opcodes import ABBREVIATIONS
from zkstore.replica.connection import ClientConnection
from zkstore.replica.member import Member
from zkstore.replica.waiting import ConnectionState
from zkstore.server.access.digest_users import DigestUsers
from zkstore.server.config.config import Config
from zkstore.server.events import Events
from zkstore.server.health.facts import Facts
from zkstore.server.health.own_facts import OwnFacts
from zkstore.server.health.warnings import Warnings
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.peers import MODES
from zkstore.server.host.role_metrics import RoleMetrics
from zkstore.server.stats import (
    TRACE_MASK,
    ConnectionStats,
    DirectorySizes,
    EnsembleStats,
    ExpiryBucket,
    LastSnapshot,
    Overview,
    SessionStats,
    WatchTotals,
)
from zkstore.storage.store import HistoryExtent, HistoryGauge, Store
lazy from zkstore.net.peers.queries import PeerQueries
lazy from zkstore.server.rebalancing import Rebalancing

_UNHEARD_MS_MAX: Final = 4000


class ServerView:
    """One running server, as seen by the code that reports its stats.

    While it is not serving, only `config`, `is_serving`, `is_read_only`, `has_quorum`, `facts` and the
    attributes may be used.

    Attributes:
        role_metrics: None on a standalone server.
        started_ms: the start time, on the replica's monotonic clock.
        trace_mask: set by stmk and read by gtmk; it has no effect.
        stalls_ms: how late the server's event loop ran.
        fsync_ms, checkpoints_ms: how long each group of writes took to reach the disk, and how long each checkpoint
            took.
        recovery_ms, recovered_txns: how long recovery took, and how many txns it replayed.
        transfers: HTTP snapshots and restores that were rejected or failed, by metric name.
        restore_ms: how long each successful restore took.
        http_waiters, refused_http_waiters: how many HTTP requests wait for a change, and how many found no place.
        warnings: what will fail later, unless the operator acts.
        events: the server's last recovery, elections and catch-ups.
        queries: asks the other members for reports. It is None if this server is not in a zkstore ensemble.
        reporters: the `ensemble_reports.Reporter` of each report that this server gives, by name.
    """

    def __init__(
        self,
        config: Config,
        member: Member,
        store: Store,
        port: ClientPort,
        fsync_ms: Summary,
        checkpoints: Checkpoints,
        role_metrics: RoleMetrics | None = None,
    ) -> None:
        self._config = config
        self.member = member
        self._replica = replica = member.replica
        self.digest_users = DigestUsers(lambda: replica.tree)
        self._history = DiskGauge(
            HistoryGauge(store).measure, HistoryExtent(used_bytes=0, budget_bytes=0, oldest_zxid=0, oldest_ms=None)
        )
        self._sizes = DiskGauge(partial(_directory_sizes, store), DirectorySizes(data_bytes=0, log_bytes=0))
        self._last_snapshot = DiskGauge(partial(_last_snapshot, store), None)
        self.port = port
        self.traffic = port.traffic
        self.fsync_ms = fsync_ms
        self.checkpoints_ms = checkpoints.duration_ms
        self.checkpoints = checkpoints
        self.role_metrics = role_metrics

        self.events = Events()
        self.queries: PeerQueries | None = None
        self.reporters: dict[str, Callable[..., Awaitable[dict[str, Any]]]] = {}
        self.started_ms = replica.now_ms
        self.trace_mask = TRACE_MASK
        self.is_recovering = False

        self.stalls_ms = Summary()
        self.recovery_ms = Summary()
        self.recovered_txns = Summary()
        self.transfers: Counter[str] = Counter()
        self.restore_ms = Summary()
        self.http_waiters = 0
        self.refused_http_waiters = 0

        self.warnings = Warnings(replica, self.config)
        self.own_facts = OwnFacts(member, self.config, self.warnings)

    @cached_property
    def rebalancing(self) -> Rebalancing:
        """Moves clients to other servers. Only commands over HTTP need it."""
        return Rebalancing(self._replica)

    def config(self) -> Config:
        """Return the server's configuration, with the ports that it actually listens on."""
        return self._config

    def update_config(self, config: Config) -> None:
        """Update the configuration after the ports have moved, or after a takeover."""
        self._config = config

    def is_serving(self) -> bool:
        """Return whether clients are served: always if standalone, and otherwise while leading or following."""
        return self._replica.role.is_serving

    def expects_leader(self) -> bool:
        """Return whether this member has just lost its leader, and lets its clients wait for the next one."""
        return not self.is_serving() and self._replica.now_ms < self._replica.hold_until_ms

    def has_quorum(self) -> bool:
        """Return whether this server serves clients, and has lately heard its leader, or a quorum that it leads.

        A member that is cut off may go on serving until syncLimit has passed.
        """
        if not self.is_serving() or self.is_read_only():
            return False
        ensemble = self._config.ensemble
        if ensemble is None or ensemble.is_apaches:  # Apache's leader is heard outside the peer.
            return True
        state = self.member.peer.state
        is_sole_voter = state.has_quorum({state.settings.server_id})
        return is_sole_voter or state.leaderless_ms < max(_UNHEARD_MS_MAX, 2 * state.settings.suspicion_ms)

    def is_read_only(self) -> bool:
        """Return whether this member has no leader and serves only reads."""
        return self._replica.role.is_read_only

    def facts(self) -> Facts:
        """Return what this server knows about its health."""
        return self.own_facts.read(self._mode() if self.is_serving() else "looking")

    def acls(self) -> Iterable[tuple[bytes, tuple[Acl, ...]]]:
        """Return the path and ACL of each znode whose ACL might differ from the open ACL.

        Any thread may iterate over the result.
        """
        return ((path, extras.acl) for path, extras in self._replica.tree.extras_by_path.copy().items())

    def distinct_acls(self) -> Iterable[tuple[Acl, ...]]:
        """Return the same ACLs as `acls`, but without paths and with most duplicates removed. This is much quicker."""
        all_extras = list(self._replica.tree.extras_by_path.values())
        return (extras.acl for batch in batches(all_extras) for extras in set(batch))

    def overview(self) -> Overview:
        """Return the main stats. Reads count with a latency of 0, since they are served as they arrive."""
        stats = self._replica.stats
        return Overview(
            latency_min_ms=stats.latency_min_ms,
            latency_avg_ms=round(stats.update_total_ms / max(1, stats.received), 4),
            latency_max_ms=stats.latency_max_ms,
            received=stats.received,
            sent=self._replica.stats.sent + sum(connection.stats.sent for connection in self._replica.connections),
            connections=len(self.port.clients) + len(self.port.inner.by_connection),
            outstanding=self._replica.role.outstanding_count,
            zxid=self._replica.tree.zxid,
            mode=self._mode(),
            node_count=len(self._replica.tree.records) + 1,  # ZooKeeper counts the root twice
        )

    def _mode(self) -> str:
        if self._config.ensemble is None:
            return "standalone"
        return "read-only" if self.is_read_only() else MODES[self.member.peer.state.role]

    def ensemble(self) -> EnsembleStats | None:
        """Return the ensemble's stats, or None if this server is standalone or has no leader."""
        if self._config.ensemble is None or self.is_read_only() or not self.is_serving():
            return None
        state = self.member.peer.state
        assert state.leader_id is not None, "a serving member has a leader"
        return EnsembleStats(
            server_id=self._config.ensemble.server_id,
            epoch=state.epoch,
            leader_id=state.leader_id,
            logged_zxid=state.logged_zxid,
            pending_syncs=len(self._replica.syncs.waiting),
            proposal_bytes=(-1, -1, -1) if self.role_metrics is None else self.role_metrics.proposal_bytes,
            learners=tuple(state.learners()),
            members=self.member.members,
        )

    def history(self) -> HistoryExtent:
        """Return how far back the history goes, and the disk space that it uses."""
        return self._history.read()

    def connections(self) -> Iterable[ConnectionStats]:
        """Return the stats of every client connection. Each is read when the iteration reaches it."""
        replica = self._replica
        handshake_ms = self._config.handshake_timeout_ms
        clients, inner = list(self.port.clients.values()), list(self.port.inner.by_connection)
        return chain(
            (_connection(client.connection, client, replica.time_ms, handshake_ms) for client in clients),
            (_connection(connection, None, replica.time_ms, handshake_ms) for connection in inner),
        )

    def expiry_buckets(self) -> Iterable[ExpiryBucket]:
        """Return the sessions by expiry time, which only the leader tracks. In read-only mode, return local ones."""
        return self._buckets(self._replica.local_sessions.tracker if self.is_read_only() else self._replica.tracker)

    def local_expiry_buckets(self) -> Iterable[ExpiryBucket] | None:
        """Return the local sessions by expiry time, or None if they are disabled or the server is read-only."""
        if self.is_read_only() or not self._replica.settings.local_sessions:
            return None
        return self._buckets(self._replica.local_sessions.tracker)

    def _buckets(self, tracker: SessionTracker) -> list[ExpiryBucket]:
        to_wall_clock_ms = self._replica.time_ms - self._replica.now_ms
        buckets = tracker.buckets()
        return [ExpiryBucket(due_ms + to_wall_clock_ms, sessions) for due_ms, sessions in buckets.items()]

    def session_timeouts(self) -> Mapping[int, int]:
        """Return the timeout of each global session, in ms. Any thread may call this."""
        sessions = without_tombstones(self._replica.tree.sessions.copy())
        return {session_id: session.timeout_ms for session_id, session in sessions.items()}

    def ephemerals(self) -> Mapping[int, Collection[bytes]]:
        """Return the paths of ephemerals by session. Sessions without any are omitted."""
        return self._replica.tree.ephemerals

    def watch_totals(self) -> WatchTotals:
        """Return the data watch totals."""
        watches = self._replica.watches
        return WatchTotals(watches.connections_watching, watches.paths_watched, watches.total)

    def last_snapshot(self) -> LastSnapshot | None:
        """Return the newest snapshot on disk, or None if there is none yet."""
        return self._last_snapshot.read()

    def data_watches(self) -> Iterable[tuple[bytes, Collection[int]]]:
        """Return each path that has data watches, with the sessions that hold them."""
        return (
            (path, [connection.session_id for connection in watchers])
            for path, watchers in self._replica.watches.by_path()
        )

    def watched_paths(self) -> Iterable[tuple[int, Iterable[bytes]]]:
        """Return each session that has data watches, with their paths."""
        return ((connection.session_id, paths) for connection, paths in self._replica.watches.by_watcher())

    def digests(self) -> Iterable[tuple[int, int]]:
        """Return recent (zxid, digest) pairs, oldest first. The current one is included, to compare idle servers."""
        if self._replica.apply_hook is not None:  # Only an observer of Apache's servers has this hook.
            return list(self._replica.apply_hook.digests)
        tree = self._replica.tree
        kept = list(self._replica.digests)
        now = tree.zxid, tree.digest
        return kept if kept and kept[-1] == now else [*kept, now]

    def directory_sizes(self) -> DirectorySizes:
        """Return the sizes on disk. This walks the directories."""
        return self._sizes.read()

    def reset_connection_statistics(self) -> None:
        """Reset the counters and latencies of every connection."""
        for connection in self._replica.connections:
            self._replica.stats.sent += connection.stats.sent
            connection.stats.reset()

    def reset_server_statistics(self) -> None:
        """Reset the server's counters and latencies. Gauges and the number of crash dumps are not affected."""
        self._replica.stats.reset()
        self.traffic.reset()
        self._replica.load.namespaces.reset()
        self.transfers.clear()
        for each in (*vars(self).values(), *(learner.acks_ms for learner in self.member.peer.state.learners())):
            if isinstance(each, Summary):
                each.reset()
        # `overview` adds the connections' own counts, which are not reset here. So cancel them out.
        self._replica.stats.sent = -sum(connection.stats.sent for connection in self._replica.connections)
        if self.role_metrics is not None:
            self.role_metrics.reset()


def _last_snapshot(store: Store) -> LastSnapshot | None:
    newest = store.snapshots.newest()
    return None if newest is None else LastSnapshot(newest.zxid, int(newest.path.stat().st_mtime))


def _directory_sizes(store: Store) -> DirectorySizes:
    sizes = store.sizes()
    return DirectorySizes(sizes.tree_bytes + sizes.snapshots_bytes, sizes.log_file_bytes)


def _connection(
    connection: ClientConnection, client: ClientSocket | None, time_ms: int, handshake_timeout_ms: int
) -> ConnectionStats:
    """Return a client's stats at `time_ms`. Until it has a session, the handshake timeout sets its expiry."""
    interest = 1 if client is None else client.interest & 5  # Keep the bits for reading (1) and writing (4).
    host, port = connection.peer
    is_idle = connection.state in (ConnectionState.HANDSHAKE, ConnectionState.REPORTING, ConnectionState.ENDED)
    return ConnectionStats(
        host=host,
        port=port,
        interest=0 if is_idle else interest,
        queued=len(connection.waiting),
        received=connection.stats.received,
        sent=connection.stats.sent,
        expires_ms=time_ms + (connection.timeout_ms or handshake_timeout_ms),
        session=_session(connection) if connection.session_id else None,
        is_secure=client is not None and client.channel is not None,
    )


def _session(connection: ClientConnection) -> SessionStats:
    reply_count = max(1, connection.stats.sent)
    return SessionStats(
        session_id=connection.session_id,
        last_operation=ABBREVIATIONS.get(connection.stats.last_opcode, "NA"),
        established_ms=connection.stats.established_ms,
        timeout_ms=connection.timeout_ms,
        last_cxid=connection.stats.last_xid,
        last_zxid=connection.stats.last_zxid,
        last_response_ms=connection.stats.last_response_ms,
        last_latency_ms=connection.stats.last_latency_ms,
        latency_min_ms=0,
        latency_avg_ms=round(connection.stats.latency_total_ms / reply_count, 4),
        latency_max_ms=connection.stats.latency_max_ms,
    )
