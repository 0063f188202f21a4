"""A simulated server with client connections.

Subclasses of the replica and the member report internal events to the client history.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, cast

from tools.harness.checkers.history import RunHistory
from tools.sim.world.client_network import ClientNetwork
from tools.sim.world.client_port import SimulatedClientPort
from tools.sim.world.history_reads import HistoryReadQueue, SimulatedHistoryStore
from tools.sim.world.host import OUTSTANDING_MAX, HostOwner, ObservedMember, ObservedReplica, SimulatedHost
from tools.sim.world.node import Node
from zkstore import limits
from zkstore.consensus.effects import Look
from zkstore.model.txns import ERROR, CloseSessionTxn, DeleteTxn, ErrorTxn, paths_of
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.segment import Segment
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leading.leader import LeaderRole
from zkstore.replica.learning import LearnerRole
from zkstore.replica.limit_enforcer import LimitEnforcer
from zkstore.replica.proposal import Proposal
from zkstore.replica.settings import ReplicaSettings, SliceLimits
from zkstore.server.host.startup import Configured

_HELD_BYTES_MAX: Final = 64 << 20
_LINGER_US: Final = 50
_WAIT_US: Final = 1_000
_REAL_SLICES: Final = SliceLimits()
_SLICE_US: Final = 3_000  # A small slice of a read stands for a real one, so that writes commit between two of them.
_TURN_US: Final = 200  # The time between the turns of a busy server.


@dataclass(frozen=True, slots=True)
class HostContext:
    """A host's environment: the history that it reports to, and its client network.

    Attributes:
        step_ns_max: the most work of one step: a client's input, a turn of the queue, or a tick.
        closed_paths_max: the most znodes that one segment may delete because their sessions end, if commits are quick.
    """

    history: RunHistory
    client_network: ClientNetwork
    history_store: SimulatedHistoryStore
    step_ns_max: int
    closed_paths_max: int


class ServingReplica(ObservedReplica):
    """A replica that also reports to the client history, with the work of each step."""

    context: HostContext
    window_growth_ns = 0  # The largest so far.
    is_stopping = False  # A leader that stops hurries with the sessions that are closing.

    def _report_work(self, what: str, began_ns: int) -> None:
        context = self.context
        context.history.queued(self.settings.server_id, what, self.turns.work_ns - began_ns, context.step_ns_max)

    def receive_all(self, arrivals: Iterable[tuple[ClientConnection, bytes]]) -> None:
        """Report the work, as do the following two methods."""
        for arrival in arrivals:
            began_ns = self.turns.work_ns
            super().receive_all([arrival])
            self._report_work("ns of work for a client's input", began_ns)

    def serve_queue(self) -> None:
        began_ns = self.turns.work_ns
        super().serve_queue()
        self._report_work("ns of work for a turn", began_ns)

    def tick(self) -> None:
        began_ns = self.turns.work_ns
        super().tick()
        self._report_work("ns of work for a tick", began_ns)

    def add_pending(self, segment: Segment, proposals: list[Proposal]) -> None:
        if isinstance(self.role, LeaderRole) and not self.is_stopping:
            closed = sum(len(paths_of(each.txn)) for each in proposals if _ends_session(each))
            what = "ephemerals that one segment deletes"
            more = self.settings.closing_batch_paths * self.window_growth_ns // limits.TURN_NS
            self.context.history.queued(self.settings.server_id, what, closed, self.context.closed_paths_max + more)
        super().add_pending(segment, proposals)

    def report_applied(self, segment: Segment) -> None:
        super().report_applied(segment)
        self.window_growth_ns = max(self.window_growth_ns, self.window.work_ns_max - self.settings.window_ns)
        self.context.history.applied(self.settings.server_id, segment, self.context.client_network.now_us)

    def report_digest(self) -> None:
        super().report_digest()
        self.context.history.digest(self.settings.server_id, self.tree.zxid, self.tree.digest)


def _ends_session(proposal: Proposal) -> bool:
    txn = proposal.txn
    return isinstance(txn, CloseSessionTxn) or (isinstance(txn, DeleteTxn) and txn.session_id != 0 and not txn.cxid)


class ServingMember(ObservedMember):
    """A member that reports the sessions which it requests twice."""

    def _look(self, effect: Look) -> None:
        had_forwarded = isinstance(self.replica.role, LearnerRole)
        super()._look(effect)
        # The server will request sessions again for waiting clients, maybe from the same leader. The first ones expire.
        for request in self.replica.pending_connections.values():
            if had_forwarded and not request.session_id:
                cast("ServingReplica", self.replica).context.history.session_requested()


class MemberHost(SimulatedHost):
    """A server process with a client port."""

    member_type = ServingMember

    def __init__(
        self, node: HostOwner, configured: Configured, settings: ReplicaSettings, context: HostContext
    ) -> None:
        self.is_turn_scheduled = False
        self._wait_s = 0.0
        self._context = context
        super().__init__(node, configured, settings)
        self._batching = self.host.batching
        self.client_port = SimulatedClientPort(context.client_network, self.replica, self._batching.gather)
        self.port = self.client_port
        self._enforcer = LimitEnforcer(self.replica)
        self._history_reads = HistoryReadQueue(self.replica, context.history_store)

    def _make_replica(self, *arguments: Any, **options: Any) -> ObservedReplica:
        replica = ServingReplica(*arguments, **options)
        replica.context = self._context
        return replica

    # --- the node's calls -------------------------------------------------------------------------

    async def resign(self) -> None:
        assert isinstance(self.replica, ServingReplica)
        self.replica.is_stopping = True
        await super().resign()

    @property
    def next_turn_us(self) -> int | None:
        """How long until a turn is due although nothing happens, or None."""
        if self.client_port.is_busy:
            is_small = self.replica.settings.slices != _REAL_SLICES
            return _SLICE_US if is_small and self.replica.watches.listeners else _TURN_US
        return (_WAIT_US if self._wait_s else _LINGER_US) if self._batching.is_waiting else None

    def take_turn(self) -> None:
        self.is_turn_scheduled = False  # `settle` takes the turn, as after every event.

    def _next_due_ms(self) -> int:
        return self._enforcer.next_due_ms

    def _tick_clients(self) -> None:
        self._history_reads.tick()
        super()._tick_clients()
        self._measure()

    # --- requests without a client --------------------------------------------------------------------

    def _propose(self, leading: LeaderRole, size: int) -> None:
        """Propose a txn that changes nothing, because only the clients may change their tree."""
        txn = ErrorTxn(ERROR, 0, 0, self.replica.time_ms, 0)
        leading.queue.propose(Proposal(txn, None, 0, Opcode.CHECK, self.replica.now_ms))

    def sync(self) -> bool:
        """Return False, because here the clients send their own sync requests."""
        return False

    # --- clients ----------------------------------------------------------------------------------

    def client_accepted(self, socket_id: int) -> None:
        """Handle a new connection. See `client_network.SimulatedListener`."""
        self.client_port.on_accepted(socket_id)

    def client_came(self, socket_id: int, data: bytes) -> None:
        self.client_port.on_data(socket_id, data)

    def client_broke(self, socket_id: int) -> None:
        self.client_port.on_closed(socket_id)

    # --- effects ----------------------------------------------------------------------------------

    def _take_turn(self) -> None:
        """Take a turn as the client port does."""
        if self.replica.limiter.is_active:
            self._enforcer.release()
        self.client_port.turn()
        if self._batching.is_waiting or self.client_port.has_sent:  # Otherwise the turn has just done the same.
            self._wait_s = self._batching.before_wait()
        if self.replica.ready:
            self.client_port.settle()

    def _measure(self) -> None:
        """Report the queue lengths, so that their bounds are checked."""
        history, role = self._context.history, self.replica.role
        if role.is_serving:
            history.queued(self.server_id, "clients' writes under way", role.outstanding_count, OUTSTANDING_MAX * 4)
            history.queued(self.server_id, "clients' bytes held up", self.client_port.held_bytes_max, _HELD_BYTES_MAX)


class ServingNode(Node):
    """A node that accepts clients: a `client_network.SimulatedListener`."""

    def _step(self, event: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        """Give queued work its turn a little later, so that other events and faults come between its slices."""
        Node._step(self, event, arguments)
        host = self.host
        if isinstance(host, MemberHost) and not host.is_turn_scheduled and (wait_us := host.next_turn_us):
            host.is_turn_scheduled = True
            self.world.scheduler.call_in(wait_us, self.post, self.life, host.take_turn)

    def client_accepted(self, life: int, socket_id: int) -> None:
        """Implements `SimulatedListener`, as do the following methods."""
        if isinstance(self.host, MemberHost):
            self.post(life, self.host.client_accepted, socket_id)

    def client_came(self, life: int, socket_id: int, data: bytes) -> None:
        if isinstance(self.host, MemberHost):
            self.post(life, self.host.client_came, socket_id, data)

    def client_has_read(self, life: int, socket_id: int) -> None:
        if isinstance(self.host, MemberHost):
            self.post(life, self.host.client_port.on_writable, socket_id)

    def client_broke(self, life: int, socket_id: int) -> None:
        if isinstance(self.host, MemberHost):
            self.post(life, self.host.client_broke, socket_id)
