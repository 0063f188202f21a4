"""One server's `Leases` and `Expiry`. The test plays its clock, its clients and the other voters."""

from types import SimpleNamespace

from tests.consensus.harness import members
from zkstore.consensus.settings import PeerSettings
from zkstore.model.sessions import SessionRecord, SessionTracker
from zkstore.protocol import messages as m
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leases.expiry import Expiry
from zkstore.replica.leases.renewal import Leases
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.waiting import ConnectionState, Hold

EPOCH = 5
LEADER = 2
SESSION = 7
TIMEOUT_MS = 12_000
LEASE_MS = 5_000
GRANT_MS = 13_000
REPORT_MS = 250
ROUND_MS = 500


class _Gate:
    def hold(self, connection: ClientConnection, reason: Hold) -> None:
        connection.flow.hold = reason

    def release(self, connection: ClientConnection) -> None:
        connection.flow.hold = None


class Server:
    """Server 1, which has started at time 0 with one session in its tree. It implements `LeaseHost` and `Voters`."""

    def __init__(self, voters: int = 3, role: int = m.FOLLOWING) -> None:
        self.now_ms = self.time_ms = 0
        self.settings = ReplicaSettings(server_id=1)
        self.tree = SimpleNamespace(sessions={SESSION: SessionRecord(TIMEOUT_MS, b"")}, zxid=0)
        self.tracker = SessionTracker(1)
        self.gate = _Gate()
        self.by_session: dict[int, ClientConnection] = {}
        self.connections: dict[ClientConnection, None] = {}
        self.touched: dict[int, None] = {}

        config = members(*range(1, voters + 1))
        self.state = SimpleNamespace(
            settings=PeerSettings(1),
            voters=config.voters,
            has_quorum=config.has_quorum,
            role=role,
            leader_id=1 if role == m.LEADING else LEADER,
            epoch=EPOCH,
            promised_epoch=EPOCH,
            newest_config_version=1,
            keeps_connections=True,
        )
        self.gossip: list[m.LeaseMessage] = []
        self.on_links: list[m.Touch] = []
        self.send_to_voters = self.gossip.append
        self.send_on_links = self.on_links.append
        self.expiry = Expiry(self)
        self.leases = Leases(self, self.expiry)

    def running_ms(self) -> int:
        return self.now_ms

    def close_all(self, connections: list[ClientConnection], reason: str) -> None:
        for connection in connections:
            connection.end(reason)

    def at(self, now_ms: int) -> Server:
        """Set the clock."""
        self.now_ms = now_ms
        return self

    def _accept(self) -> ClientConnection:
        connection = ClientConnection(("::1", 0), {}, self._leave, 0, SimpleNamespace(update=lambda _: None), 0)
        self.connections[connection] = None
        return connection

    def _leave(self, connection: ClientConnection) -> None:
        self.by_session.pop(connection.session_id, None)

    def connect(self, session_id: int = SESSION, *, is_local: bool = False) -> ClientConnection:
        """Return a connection whose session has just been opened."""
        connection = self.by_session[session_id] = self._accept()
        connection.state = ConnectionState.SERVING
        connection.session_id, connection.timeout_ms, connection.is_local = session_id, TIMEOUT_MS, is_local
        self.leases.begin(connection, TIMEOUT_MS, self.now_ms)
        return connection

    def resume(self, session_id: int = SESSION) -> ClientConnection:
        """Return a connection that waits to resume a session. Its state is SERVING once it is admitted."""
        connection = self._accept()

        def proceed() -> None:
            connection.state = ConnectionState.SERVING

        self.leases.before_resuming(connection, session_id, TIMEOUT_MS, proceed)
        return connection

    def turn(self, *active: int) -> m.LeaseMessage | None:
        """End a turn in which these sessions were active, and return the message to the voters, if there is one."""
        for session_id in active:
            self.leases.tell_voters(session_id)
        self.gossip.clear()
        self.leases.send(self, self.now_ms)
        return self.gossip[0] if self.gossip else None

    def repeat(self) -> m.LeaseMessage | None:
        """Run the timers, and return the first report that is sent again, if any."""
        self.gossip.clear()
        self.leases.repeat(self)
        return self.gossip[0] if self.gossip else None

    def confirm(self, touch: m.Touch, *voters: int, epoch: int = EPOCH, config_version: int | None = 1) -> None:
        """Let these voters answer a report."""
        for voter in voters:
            self.leases.on_gossip(self, voter, m.Touched(m.TOUCHED, touch.ticket, epoch, config_version))

    def grant_end_ms(self, session_id: int = SESSION) -> int:
        """Return when this server's grant ends, as it would tell a leader."""
        return self.now_ms + self.expiry.answer(m.ExpiryCheck(m.EXPIRY_CHECK, 0, (session_id,))).left_ms[0]
