"""The leader's part in sessions: it opens and resumes them, and knows their owners. `closing` ends them.

A session outlives its connections. It is created and closed by txns, so every server knows it. Only the leader knows
which server owns it, and only the owner may forward its writes. So writes that are still on their way when the session
moves are refused. They cannot take effect after the client's next read.

With *leases*, a quorum keeps sessions alive even without a leader, and client connections stay open during an election.
So the previous owner could forward such a write to the next leader. The leader therefore also marks a move with a no-op
txn that carries the session's id. Each server that applies this txn closes the session's older connection.

A Revalidate is a learner's request to resume a session. A Touch is its report of active sessions (`replica.leases`).
A Revalidate can arrive after its client has left that learner and connected to another server. With leases, a learner
first announces the client in a Touch, and sends the Revalidate only if the client is still there when the reply comes.
So the announcements arrive in the order of the client's attempts, and a move cancels the attempts announced before it.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from struct import error as StructError
from typing import Final, final

from zkstore.errors import PeerMessageError, SessionExpiredError, SessionMovedError, SystemFailureError
from zkstore.model.sessions import SessionTracker
from zkstore.model.txns import CREATE_SESSION, CreateSessionTxn
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ConnectRequest
from zkstore.replica import local_sessions
from zkstore.replica.clients import sessions
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leading.closing import SessionCloser
from zkstore.replica.leading.proposal_queue import ProposalQueue
from zkstore.replica.leading.syncs import LeaderSyncs
from zkstore.replica.leases.keep_alive import NoLeases
from zkstore.replica.proposal import Proposal, RemoteRequester, Requester
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState

_CREATE_SESSION: Final = int(Opcode.CREATE_SESSION)


class _PendingRevalidation:
    """A request to resume a session that this leader does not consider alive.

    The client may be refused only once that is certain. The createSession txn may be committed but not yet applied
    here, or a newer leader may exist. So the request waits like a sync, and is then checked again.
    """

    __slots__ = ("_on_done", "is_complete", "is_confirmed", "zxid")

    def __init__(self, on_done: Callable[[], None]) -> None:
        self.zxid = 0
        self.is_confirmed = self.is_complete = False
        self._on_done = on_done

    def complete(self) -> None:
        """Decide, now that the tree is up to date."""
        self.is_complete = True
        self._on_done()


@compiled
@final
class LeaderSessions:
    """The global sessions, as one leader tracks them.

    Attributes:
        owners: maps a session id to the server that its client is connected to, if known.
        opening: sessions whose creation is proposed but not yet applied here. A follower may already have committed it,
            so their clients can already write.
        closer: proposes the txns that end sessions.
    """

    __slots__ = ("_announced", "_attempts", "_queue", "_replica", "_syncs", "_undecided", "closer", "opening", "owners")

    def __init__(self, replica: ReplicaState, queue: ProposalQueue, syncs: LeaderSyncs) -> None:
        self._replica = replica
        self._queue = queue
        self._syncs = syncs
        self._undecided: dict[int, _PendingRevalidation] = {}  # Each session's latest pending revalidation.
        # For each session: the server that it last moved to, and then the servers that have announced its client since.
        self._announced: dict[int, tuple[int, ...]] = {}
        self._attempts: Counter[int] = Counter()  # How many announced Revalidates each learner may still send.
        self.owners: dict[int, int] = {}
        self.opening: set[int] = set()
        replica.tracker = SessionTracker(replica.keep_alive.rounding_ms)
        replica.expiry.restart_timeouts(replica.now_ms)
        for session_id in replica.tree.sessions:
            replica.tracker.add(session_id, replica.keep_alive.timeout_ms(session_id), replica.now_ms)
        self.closer = SessionCloser(replica, queue, self.opening)

    @compiled
    def touch(self, session_id: int) -> bool:
        """Renew the session's timeout. Return False if the session is no longer alive."""
        replica = self._replica
        now_ms: i64 = replica.now_ms
        return replica.tracker.touch(session_id, now_ms) or replica.local_sessions.touch(session_id, now_ms)

    @compiled
    def check_forwarded(self, session_id: int, server_id: int) -> i64:
        """Touch the session of a write that a learner has forwarded. Return the code that refuses the write, or 0."""
        if not self.touch(session_id) and session_id not in self.opening:
            # A client must not hear that its session has expired while the close is still pending. SessionMovedError
            # only disconnects the client.
            return SessionMovedError.code if session_id in self.closer else SessionExpiredError.code
        owner = self.owners.setdefault(session_id, server_id)
        return 0 if owner == server_id else SessionMovedError.code

    def tick(self) -> None:
        """Expire sessions."""
        self._replica.tracker.set_tick(self._replica.keep_alive.rounding_ms)
        self.closer.tick()

    # --- opening ----------------------------------------------------------------------------------

    @compiled
    def open(self, connection: ClientConnection, timeout_ms: int) -> None:
        """Propose a new session for a client of this server."""
        session_id = sessions.new_session_id(self._replica)
        if not self._has_room_for(session_id, connection):
            connection.end_at_limit(sessions.NO_MEMORY)
            return
        self._queue.log_origin(session_id, connection.identities, connection.peer[1])
        connection.state = ConnectionState.CONNECTING
        self._replica.keep_alive.renew_while_connecting(connection, session_id, timeout_ms)
        self._propose_session(connection, session_id, timeout_ms, self._replica.make_password())

    def open_again(self, connection: ClientConnection, lost: CreateSessionTxn) -> Proposal:
        """Propose a client's new or upgraded session again, because its txn was lost when the leader changed."""
        if connection.session_id:  # It is an upgraded local session, whose client is already sending requests.
            self._replica.tracker.add(lost.session_id, lost.timeout_ms, self._replica.now_ms)
        self._queue.log_origin(lost.session_id, connection.identities, connection.peer[1])
        return self._propose_session(connection, lost.session_id, lost.timeout_ms, lost.password)

    @compiled
    def _has_room_for(self, session_id: int, requester: Requester) -> bool:
        reserve = self._queue.memory_limit.reserve
        return reserve is None or reserve.admit_session(session_id, requester)

    def upgrade_for(self, connection: ClientConnection, opcode: int, body: Reader) -> None:
        """Upgrade a local session if this request creates an ephemeral znode.

        The session is tracked at once, because its client keeps sending requests.
        """
        replica = self._replica
        session_id = connection.session_id
        if not (replica.settings.local_sessions_upgrading and local_sessions.creates_ephemeral(opcode, body.rest())):
            return
        timeout_ms, password = sessions.upgrade(replica, connection)
        replica.tracker.add(session_id, timeout_ms, replica.now_ms)
        self._propose_session(connection, session_id, timeout_ms, password)

    @compiled
    def open_remote(self, remote: RemoteRequester, body: bytes) -> None:
        """Propose a session for a learner's client, under the id that the learner chose. Raises PeerMessageError."""
        try:
            timeout_ms, password = sessions.CREATE_SESSION_BODY.unpack(body)
        except StructError as error:
            raise PeerMessageError(f"a createSession of {len(body)} bytes is malformed") from error
        if remote.session_id in self._replica.tree.sessions or remote.session_id in self.opening:
            self._queue.propose_error(remote, 0, _CREATE_SESSION, SystemFailureError.code, len(body))
        elif not self._has_room_for(remote.session_id, remote):
            self._queue.origins.remove(remote.session_id)
            self._queue.propose_error(remote, 0, _CREATE_SESSION, SystemFailureError.code, len(body))
        else:
            self._propose_session(remote, remote.session_id, timeout_ms, password)

    @compiled
    def _propose_session(self, connection: Requester, session_id: int, timeout_ms: int, password: bytes) -> Proposal:
        replica = self._replica
        self.opening.add(session_id)
        txn = CreateSessionTxn(CREATE_SESSION, session_id, 0, replica.time_ms, timeout_ms, password)
        proposal = Proposal(txn, connection, 0, _CREATE_SESSION, replica.now_ms)
        self._queue.propose(proposal)
        return proposal

    @compiled
    def on_opened(self, session_id: int, timeout_ms: int, proposal: Proposal) -> None:
        """Start tracking the session and record its owner, unless its close has already been proposed."""
        if session_id not in self.opening:
            return
        replica = self._replica
        connection = proposal.connection
        self.opening.remove(session_id)
        replica.tracker.add(session_id, timeout_ms, replica.now_ms)
        own_id = replica.settings.server_id
        self.owners[session_id] = connection.server_id if isinstance(connection, RemoteRequester) else own_id

    @compiled
    def on_closed(self, session_id: int) -> None:
        """Drop the session's deadline, owner, origin and announced moves."""
        self._announced.pop(session_id, None)
        self._replica.tracker.remove(session_id)
        self.owners.pop(session_id, None)
        self._queue.origins.remove(session_id)

    # --- resuming ---------------------------------------------------------------------------------

    def resume(self, connection: ClientConnection, request: ConnectRequest, timeout_ms: int) -> None:
        """Resume a session for a client of this server."""
        replica = self._replica
        session_id = request.session_id
        password = request.password or b""
        connection.state = ConnectionState.CONNECTING

        def tell(granted_ms: int) -> None:
            """Reply to the client with the session's timeout, or refuse it if that is 0."""
            if connection.state != ConnectionState.CONNECTING:
                return  # The client has disconnected in the meantime.
            if granted_ms:
                sessions.readmit(replica, connection, session_id, granted_ms, password, self.mark_move(session_id))
            else:
                replica.client_log.on_not_resumed(connection, session_id)
                sessions.refuse(replica, connection)

        self.revalidate(session_id, password, timeout_ms, replica.settings.server_id, tell)

    def announce(self, session_ids: Sequence[int], server_id: int) -> None:
        """Note that the clients of these sessions are connecting to a learner. The id 0 means an unknown session."""
        self._attempts[server_id] += len(session_ids)
        for session_id in filter(self._replica.tree.sessions.get, session_ids):
            others = (each for each in self._announced.get(session_id, ()) if each != server_id)
            self._announced[session_id] = (*others, server_id)

    def is_overtaken(self, session_id: int, password: bytes, server_id: int) -> bool:
        """Count a learner's Revalidate, and return whether its client may have gone to another server since."""
        if not self._attempts[server_id] or isinstance(self._replica.keep_alive, NoLeases):
            return False  # That learner has no leases, so it announces nothing.
        self._attempts[server_id] -= 1
        is_elsewhere = session_id in self._announced and server_id not in self._announced[session_id]
        return is_elsewhere and self._replica.tree.sessions[session_id].password == password

    def mark_move(self, session_id: int) -> int:
        """Propose the no-op that marks a session's move, and return its zxid, or 0 if none is needed."""
        return self._queue.propose_noop_of(session_id) if self._replica.allows_leases else 0

    def revalidate(
        self, session_id: int, password: bytes, timeout_ms: int, server_id: int, tell: Callable[[int], None]
    ) -> None:
        """Revalidate a session for a client that has connected to `server_id`.

        The callback gets the timeout, or 0 if the session is gone or the password is wrong. It may be called later; see
        `_PendingRevalidation`. The client of a closing session is refused only once its ephemerals are gone.
        """
        try_resume = partial(self._touch_and_set_owner, session_id, password, timeout_ms, server_id)
        # Wait behind any earlier request for this session. If that request were decided later, it would move the
        # session back to a server that the client has left.
        granted_ms = 0 if session_id in self._undecided else try_resume()
        session = self._replica.tree.sessions.get(session_id)
        if granted_ms or (session is not None and session.password != password):
            tell(granted_ms)
            return
        retry = partial(self.revalidate, session_id, password, timeout_ms, server_id, tell)
        if self.closer.postpone(session_id, retry):
            return

        def decide() -> None:
            if self._undecided.get(session_id) is pending:
                del self._undecided[session_id]
            tell(try_resume())

        pending = self._undecided[session_id] = _PendingRevalidation(decide)
        if not self._syncs.queue_if_needed(pending):
            decide()

    def _touch_and_set_owner(self, session_id: int, password: bytes, timeout_ms: int, server_id: int) -> int:
        """Touch a session and record its new owner. Return the timeout, or 0 for a dead session or a wrong password."""
        replica = self._replica
        session = replica.tree.sessions.get(session_id)
        if (
            session is None
            or session.password != password
            or not replica.tracker.touch(session_id, replica.now_ms, timeout_ms)
        ):
            return 0
        self.owners[session_id] = server_id
        if replica.allows_leases:
            servers = self._announced.get(session_id, ())
            # Cancel the attempts that were announced before this server's, or all of them if it has announced none.
            self._announced[session_id] = servers[servers.index(server_id) :] if server_id in servers else (server_id,)
            replica.expiry.grant((session_id,), timeout_ms)
        return timeout_ms


use_compiled(__name__)
