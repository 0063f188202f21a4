"""The state that all parts of a replica share: the tree, the clients, the clocks and the uncommitted segments.

The request path and the roles read and modify this state. They do not know the `Replica` subclass that drives them.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Final, Protocol

from zkstore import limits
from zkstore.common.slicing import SLICE_ITEMS
from zkstore.errors import InvariantError
from zkstore.model import acl as acls
from zkstore.model import roles
from zkstore.model.acl import OPEN_ACL, Acl, Identity
from zkstore.model.roles import RoleIndex
from zkstore.model.sessions import SessionTracker, first_session_id
from zkstore.model.tree import Tree
from zkstore.model.txns import Txn
from zkstore.model.watches import Watches
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol import segment as segments
from zkstore.protocol.records import ConnectRequest
from zkstore.protocol.segment import Segment
from zkstore.replica.children_cache import ChildrenCache
from zkstore.replica.client_log import ClientLog
from zkstore.replica.connection import ClientConnection, FourLetterWordHandler
from zkstore.replica.connection_memory import ConnectionMemory
from zkstore.replica.connection_throttle import TokenBucket
from zkstore.replica.flow.gate import Gate
from zkstore.replica.flow.limiter import Limiter
from zkstore.replica.flow.turns import Turns
from zkstore.replica.flow.window import WriteWindow
from zkstore.replica.keeper_features import KeeperFeatures
from zkstore.replica.leases.expiry import Expiry
from zkstore.replica.leases.keep_alive import KeepAlive, NoLeases
from zkstore.replica.load.accounting import Load
from zkstore.replica.local_sessions import LocalSessions
from zkstore.replica.long_requests import LongRequests
from zkstore.replica.mirrors import Mirrors
from zkstore.replica.outstanding import Outstanding
from zkstore.replica.proposal import Proposal
from zkstore.replica.role import Claim, IdleRole, Role
from zkstore.replica.settings import MemoryLimits, ReplicaSettings
from zkstore.replica.stats import Stats
from zkstore.replica.waiting import FailedLogin, HistoryRead, SyncQueue

_DIGEST_EVERY_TXNS: Final = 128
_DIGESTS_KEPT: Final = 1024
_NOTICES_MAX: Final = 20  # Bounds the messages that wait to be logged.


class Audit(Protocol):
    """The audit log's callback for completed writes, whether they succeeded or failed."""

    def __call__(self, proposals: Sequence[Proposal], *, has_failed: bool = False) -> None:
        """Log these proposals. With `has_failed` all of them failed; otherwise each carries its own result."""


class ApplyHook(Protocol):
    """A hook that is called before and after each txn is applied.

    Attributes:
        digests: (zxid, digest) pairs by Apache ZooKeeper's algorithm, which replace `ReplicaState.digests`.
    """

    digests: deque[tuple[int, int]]

    def before(self, txn: Txn) -> None:
        """Called before the txn is applied."""

    def after(self, zxid: int, txn: Txn) -> None:
        """Called after the txn has been applied."""


@compiled
class ReplicaState:
    """One server's state, including its clients.

    Attributes:
        tree: the committed tree, which is all that reads see.
        role: this server's role in the ensemble, which handles writes.
        outstanding: the changes that the leader has proposed but not applied. It is empty on other servers.
        gate: holds the connections whose requests have to wait.
        window: bounds the writes in flight.
        turns: measures work, and queues the connections and jobs that have a lot of work to do.
        limiter: applies an operator's rate limits and refusals.
        memory: accounts for the connections' memory.
        load: accounts for who causes load, and keeps the slow log.
        learned_zxid, learned_crc: the end of the last segment that was received or proposed.
        applied_crc: the CRC of the last segment that was applied.
        long_requests: the large requests that are still arriving.
        pending, pending_count: the segments that await their commit, with their proposals, and their number of txns.
        epoch_zxid: the start of the current leader's epoch. All txns committed in earlier epochs are in the tree.
        pending_connections, hold_until_ms: the clients that wait for a session, and how long they may wait for a leader
            (`clients.pending_connections`).
        held_for_switch: the clients that wait because the server is switching ensembles, or None if it is not.
        next_session_id, make_password: supply the id and password of the next session.
        children_cache: encoded getChildren responses.
        watches: which connection watches which path.
        mirrors: the streams of clients that keep a copy of a subtree.
        keeper: which of ClickHouse Keeper's features are announced and served.
        syncs: the pending syncs of this server's clients.
        tracker: the live global sessions and their deadlines. Only the leader fills it.
        keep_alive: reports to the other servers which sessions are active here.
        touched: the active sessions that `keep_alive` has yet to report.
        expiry: the time that this server has granted to sessions as a voter.
        allows_leases: whether this server's settings let its peers use leases. The peers then rely on its grants, and
            on the no-ops with which it marks a session's move when it leads.
        paused_ms: the total time for which this process has been paused.
        sends_on: says whether a connecting client should try another server. It is set only during a rebalancing.
        local_sessions: the sessions that only this server knows.
        failed_logins: the connections that wait for the reply to a failed login (`clients.authentication`).
        by_session: maps a session id to its connection on this server.
        ready: the connections that have output or must be closed, in order. The server empties it in place.
        connections: all connections that have not ended, in order of arrival.
        read_history: serves a history request, now or later.
        words: the handlers of the four-letter words. Each part of the server adds its own.
        audit: receives all completed writes. The server sets it if the audit log is enabled.
        send_early: sends the output of `ready` during a commit, and does nothing else.
        digests: (zxid, tree digest) pairs, oldest first, taken at a segment's end about every 128 txns.
        digest_due_zxid: when to call `keep_digest` next.
        after_commit: is called once, after the next commit. The leader sets it when too much is in flight for it to
            close more sessions.
        apply_hook: is called around each txn. It is set only while the server observes Apache ZooKeeper.
        client_log: says why clients fail. The server takes its lines.
        notices: messages for the server to log. The server empties the list.
        is_memory_tight: whether the server is at its memory limit. The server sets it.
        refuses_growth: whether the leader refuses writes that grow the tree (`leading.memory_limit`).
        reserve_bytes: the memory that small writes may still use while growth is refused (`leading.reserve`).
    """

    __slots__ = (
        "after_commit",
        "allows_leases",
        "applied_crc",
        "apply_hook",
        "audit",
        "by_session",
        "children_cache",
        "client_log",
        "connections",
        "digest_due_zxid",
        "digests",
        "epoch_zxid",
        "expiry",
        "failed_logins",
        "frame_bytes_max",
        "gate",
        "held_for_switch",
        "hold_until_ms",
        "is_memory_tight",
        "keep_alive",
        "keeper",
        "learned_crc",
        "learned_zxid",
        "limiter",
        "load",
        "local_sessions",
        "long_requests",
        "make_password",
        "memory",
        "mirrors",
        "next_session_id",
        "notices",
        "now_ms",
        "outstanding",
        "paused_ms",
        "pending",
        "pending_connections",
        "pending_count",
        "read_history",
        "ready",
        "refuses_growth",
        "reserve_bytes",
        "role",
        "send_early",
        "sends_on",
        "settings",
        "stats",
        "syncs",
        "throttle",
        "time_ms",
        "touched",
        "tracker",
        "tree",
        "turns",
        "watches",
        "window",
        "words",
    )

    def __init__(
        self,
        tree: Tree,
        settings: ReplicaSettings,
        now_ms: int,
        time_ms: int,
        last_crc: int,
        clock: Callable[[], int],
        make_password: Callable[[], bytes],
        read_history: Callable[[HistoryRead], None] | None,
    ) -> None:
        self.settings = settings
        self.now_ms: i64 = now_ms
        self.paused_ms: i64 = 0
        self.time_ms: i64 = time_ms
        self.frame_bytes_max: i64 = settings.frame_bytes_max
        self.window = WriteWindow(settings)
        self.turns = Turns(settings.turn_ns, self.window, clock)
        self.watches: Watches[ClientConnection] = Watches(settings.crowd_watchers_min)
        self.mirrors = Mirrors(self)
        self.memory = ConnectionMemory(self)
        self.gate = Gate(self, self.turns, self.window, settings, self.memory.has_spare)
        self.reserve_bytes = 0
        self.tracker = SessionTracker(settings.tick_ms)
        self.keep_alive: KeepAlive = NoLeases(self)
        self.touched: dict[int, None] = {}
        self.expiry = Expiry(self)
        self.local_sessions = LocalSessions(settings.tick_ms)
        self.by_session: dict[int, ClientConnection] = {}
        self.pending_connections: dict[ClientConnection, ConnectRequest] = {}
        self.hold_until_ms = now_ms
        self.held_for_switch: dict[ClientConnection, ConnectRequest] | None = None
        self.connections: dict[ClientConnection, None] = {}
        self.ready: dict[ClientConnection, None] = {}
        self.stats = Stats()
        self.limiter = Limiter(self.stats)
        self.throttle = TokenBucket(settings)
        self.long_requests = LongRequests()
        self.load: Load = Load(self)
        self.read_history = read_history
        self.send_early: Callable[[], None] | None = None
        self.words: dict[bytes, FourLetterWordHandler] = {}
        self.is_memory_tight = self.refuses_growth = self.allows_leases = False
        self.audit: Audit | None = None
        self.sends_on: Callable[[ClientConnection, ConnectRequest], bool] | None = None
        self.after_commit: Callable[[], None] | None = None
        self.apply_hook: ApplyHook | None = None
        self.client_log = ClientLog(self)
        self.notices: list[str] = []
        self.keeper = KeeperFeatures(settings, self.notice)
        self.make_password = make_password
        self.next_session_id = first_session_id(settings.server_id, time_ms)
        self.role: Role = IdleRole("the server is starting")
        self.pending_count: i64 = 0
        self.epoch_zxid = 0
        self.syncs = SyncQueue()
        self.failed_logins: dict[ClientConnection, FailedLogin] = {}
        self.pending: deque[tuple[Segment, list[Proposal]]] = deque()
        self._set_tree(tree, last_crc)

    def _set_tree(self, tree: Tree, crc: int) -> None:
        self.tree = tree
        self.learned_zxid = tree.zxid
        self.learned_crc = self.applied_crc = crc
        self.children_cache = ChildrenCache(tree, new_names_max=self.settings.slices.new_names)
        self.outstanding = Outstanding(tree)
        self.digests: deque[tuple[int, int]] = deque(maxlen=_DIGESTS_KEPT)
        self.keep_digest()

    @compiled
    def running_ms(self) -> i64:
        """Return the time of the running clock, which stops while this process is paused.

        This server uses the clock to time its waits for other servers, so that it does not mistake its own pause for
        their silence.
        """
        return self.now_ms - self.paused_ms

    def notice(self, text: str) -> None:
        """Queue a message for the server's log. It is dropped if too many are queued."""
        if len(self.notices) < _NOTICES_MAX:
            self.notices.append(text)

    def close_all(self, connections: list[ClientConnection], reason: str) -> None:
        """End these connections, with one line in the log for all."""
        for connection in connections:
            connection.end(None)
        if connections:
            self.notice(f"{len(connections)} clients' connections closed: {reason}")

    @property
    def pending_bytes(self) -> int:
        """The total size of the segments that await their commit."""
        return sum(len(segment.data) for segment, _ in self.pending)

    @compiled
    def allows(self, acl: tuple[Acl, ...], permission: i64, identities: tuple[Identity, ...]) -> bool:
        """Return whether the ACL grants one of the permissions to one of the identities, or to a role of theirs."""
        settings = self.settings
        if acl is OPEN_ACL or settings.skip_acl:
            return True
        index: RoleIndex = self.tree.roles
        if index.are_in_force:
            for name in roles.granted(acl, permission):
                if index.is_member(name, identities):
                    return True
        return acls.allows(acl, permission, identities, settings.sasl_any_user)

    @compiled
    def allows_as_of(self, acl: tuple[Acl, ...], permission: i64, with_roles: tuple[Identity, ...]) -> bool:
        """Like `allows`, for data of an earlier moment. `with_roles` is what `RoleIndex.added_to` has returned then."""
        settings = self.settings
        return settings.skip_acl or acls.allows(acl, permission, with_roles, settings.sasl_any_user)

    def set_limits(self, memory: MemoryLimits) -> None:
        """Put new limits on memory in force."""
        self.memory.set_limit(memory.server_bytes, memory.headroom_bytes)
        self.reserve_bytes = memory.reserve_bytes
        self.long_requests.room_bytes = memory.free_bytes
        self.window.bytes_max = memory.window_bytes
        self.children_cache.bytes_max = memory.listings_bytes

    def make_nonce(self) -> str:
        """Return an unguessable string of letters and digits."""
        return self.make_password().hex()

    @compiled
    def open_connection(self, peer: tuple[str, int], fixed_bytes: int = 0) -> ClientConnection:
        """Return a new connection for a client at `peer`.

        `fixed_bytes` is the memory that the connection takes while idle. 0 means `limits.CONNECTION_BYTES`.
        """
        fixed_bytes = fixed_bytes or limits.CONNECTION_BYTES
        connection = ClientConnection(peer, self.ready, self.remove_connection, self.time_ms, self.memory, fixed_bytes)
        self.connections[connection] = None
        self.memory.add(connection)
        return connection

    @compiled
    def remove_connection(self, connection: ClientConnection) -> None:
        """Remove a connection that has ended. Its session lives on until it expires."""
        self.connections.pop(connection, None)
        self.stats.sent += connection.stats.sent
        self.load.on_closed(connection)
        if self.watches.drop(connection):  # True means that watches are left to free, and no job does that yet.
            self.turns.start(self._sweep_watches())
        self.mirrors.drop(connection)
        connection.waiting.clear()
        self.window.free(connection, connection.flow.in_flight_count, connection.flow.in_flight_ns)
        self.gate.drop(connection)
        self.keep_alive.drop(connection)
        if self.limiter.is_active:
            self.limiter.drop(connection)
        self.pending_connections.pop(connection, None)
        # Log a failed login even if the client has disconnected before it got the delayed reply.
        if (login := self.failed_logins.pop(connection, None)) is not None:
            self.client_log.on_refused(connection, "a login", f"AuthFailed: {login.reason}")
        if self.by_session.get(connection.session_id) is connection:
            del self.by_session[connection.session_id]
            if connection.is_local or connection.session_id in self.tree.sessions:
                departure = connection.peer, connection.timeout_ms, connection.stats.last_response_ms, self.now_ms
                self.client_log.departed[connection.session_id] = departure

    def _sweep_watches(self) -> Iterator[None]:
        while self.watches.sweep(SLICE_ITEMS):
            yield

    # --- segments ---------------------------------------------------------------------------------

    @compiled
    def add_pending(self, segment: Segment, proposals: list[Proposal]) -> None:
        """Queue the next segment, with its proposals, to await its commit."""
        self.load.slow.on_progress(self.oldest_pending_zxid(), self.now_ms)
        self.pending.append((segment, proposals))
        self.pending_count += len(proposals)
        self.learned_zxid = segment.last_zxid
        self.learned_crc = segment.crc

    @compiled
    def learn(self, segment: Segment, claims: tuple[Claim, ...] = ()) -> list[Txn]:
        """Queue the next segment from the leader or from the log, and return its txns.

        Raises InvariantError if it does not follow the previous segment, or DamageError if it cannot be decoded.
        """
        if (segment.prev_zxid, segment.prev_crc) != (self.learned_zxid, self.learned_crc):
            # `zkstore manual consensus` lists the invariants, such as I8.
            raise InvariantError(
                "I8",
                segment.first_zxid,
                f"the segment continues {segment.prev_zxid:#x}, crc {segment.prev_crc:08x}; the previous one ends at"
                f" {self.learned_zxid:#x}, crc {self.learned_crc:08x}",
            )
        txns = segments.txns(segment)
        if self.role.is_serving:  # Segments received while catching up are old, and would distort the latency.
            self.stats.note_learned(len(txns), self.time_ms - txns[-1].time_ms)
        self.add_pending(segment, self.role.match_proposals(txns, claims))
        return txns

    @compiled
    def oldest_pending_zxid(self) -> i64:
        """Return the end of the oldest uncommitted segment, or 0 if there is none."""
        if not self.pending:
            return 0
        oldest: Segment
        oldest, _ = self.pending[0]
        return oldest.last_zxid

    def discard_pending(self) -> list[Proposal]:
        """Discard all uncommitted segments, and return their proposals in order."""
        lost = [proposal for _, proposals in self.pending for proposal in proposals]
        self.pending.clear()
        self.pending_count = 0
        self._end_at_last()
        return lost

    def _end_at_last(self) -> None:
        """Move the end of the learned segments back, after pending segments were discarded."""
        if self.pending:
            last, _ = self.pending[-1]
            self.learned_zxid = last.last_zxid
            self.learned_crc = last.crc
        else:
            self.learned_zxid = self.tree.zxid
            self.learned_crc = self.applied_crc

    def keep_digest(self) -> None:
        """Save the tree's digest, so that operators can compare servers with the four-letter word `hash`."""
        self.digests.append((self.tree.zxid, self.tree.digest))
        self.digest_due_zxid = (self.tree.zxid // _DIGEST_EVERY_TXNS + 1) * _DIGEST_EVERY_TXNS


use_compiled(__name__)
