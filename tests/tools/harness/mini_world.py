"""A small simulation of one server, with a clock, a slow disk, and a network that delays and breaks connections."""

from collections.abc import Callable
from random import Random
from typing import Any

from tools.harness.checkers.check import Tolerances
from tools.harness.checkers.history import RunHistory
from tools.harness.clients import reconfig
from tools.harness.clients.workloads import Workload
from tools.harness.turns import NO_PEERS, SteppingClock
from tools.sim.world.client_network import ClientNetwork
from tools.sim.world.client_port import SimulatedClientPort
from tools.sim.world.clock import EPOCH_MS, Scheduler
from tools.sim.world.history_reads import HistoryReadQueue, SimulatedHistoryStore
from zkstore.model.acl import digest_id
from zkstore.model.apply import apply_segment
from zkstore.model.tree import Tree
from zkstore.protocol import segment as segments
from zkstore.protocol.segment import Segment
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings

TICK_MS = 1_000
ALLOWANCES = Tolerances(tick_us=TICK_MS * 1000, settle_us=2_000_000, behind_us=100_000, serve_us=5_000_000)
SERVERS = (1, 2, 3)
"""All of these ids lead to the same server."""


class Listener:
    """The listener at one of the server's addresses."""

    is_up = has_power = True

    def __init__(self, world: MiniWorld, server_id: int) -> None:
        self._world = world
        self.server_id = server_id

    @property
    def life(self) -> int:
        return self._world.life

    def client_accepted(self, life: int, sock: int) -> None:
        self._world.do(lambda: self._world.client_port.on_accepted(sock))

    def client_came(self, life: int, sock: int, data: bytes) -> None:
        self._world.do(lambda: self._world.client_port.on_data(sock, data))

    def client_broke(self, life: int, sock: int) -> None:
        self._world.do(lambda: self._world.client_port.on_closed(sock))


class MiniWorld:
    """One replica and its clients. `attending` counts the clients that were connected at the end."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.agenda = Scheduler()
        self.doors = ClientNetwork(self.agenda, self.random)
        self.attending = 0
        self.life = 0
        self.history = RunHistory(report_us=TICK_MS * 1000)
        self.recollection = SimulatedHistoryStore(self.history)
        self.segments: list[Segment] = []
        self._writing = False
        self._passwords = iter(range(1, 1 << 32))
        for server_id in SERVERS:
            self.doors.join(Listener(self, server_id))
        self._boot()
        self._tick()

    def _boot(self) -> None:
        tree = Tree.new()
        for segment in self.segments:
            apply_segment(tree, segment.first_zxid, segments.txns(segment))
        self.life += 1
        self._writing = False
        self.replica = Replica(
            tree,
            ReplicaSettings(
                tick_ms=TICK_MS,
                session_timeout_ms_min=2_000,
                container_check_ms=5_000,
                super_digest=digest_id(reconfig.CREDENTIAL),
            ),
            now_ms=self.agenda.now_us // 1000,
            time_ms=EPOCH_MS + self.agenda.now_us // 1000,
            last_crc=self.segments[-1].crc if self.segments else 0,
            clock=SteppingClock(),
            make_password=lambda: next(self._passwords).to_bytes(16, "big"),
        )
        self.leading = self.replica.lead(0, NO_PEERS)
        self.client_port = SimulatedClientPort(self.doors, self.replica, self._propose)
        self.remembering = HistoryReadQueue(self.replica, self.recollection)

    # --- the server -------------------------------------------------------------------------------

    def do(self, action: Callable[[], None]) -> None:
        """Deliver an input to the server."""
        self.replica.now_ms = self.agenda.now_us // 1000
        self.replica.time_ms = EPOCH_MS + self.agenda.now_us // 1000
        action()
        self.settle()

    def settle(self) -> None:
        """Carry out the replica's pending sends and disk writes."""
        self.client_port.turn()
        while self.client_port.is_busy:
            self.client_port.turn()

    def _propose(self) -> None:
        if self._writing:
            return
        segment = self.leading.next_segment()
        if segment is not None:
            self._writing = True
            self.agenda.call_in(self.random.randrange(200, 8_000), self._written, self.replica, segment)

    def _written(self, replica: Replica, segment: Segment) -> None:
        if replica is self.replica:  # otherwise it has crashed meanwhile
            self._writing = False
            self.segments.append(segment)
            self.do(lambda: self._durable(segment))

    def _durable(self, segment: Segment) -> None:
        self.replica.commit_to(segment.last_zxid)
        self.history.applied(1, segment, self.agenda.now_us)
        self.history.digest(1, segment.last_zxid, self.replica.tree.digest)
        self.history.queued(1, "outstanding writes", self.replica.role.outstanding_count, 20_000)

    def _tick(self) -> None:
        self.do(self.replica.tick)
        self.do(self.remembering.tick)
        self.agenda.call_in(TICK_MS * 200, self._tick)

    # --- faults -----------------------------------------------------------------------------------

    def crash(self) -> None:
        """Crash the server, and restart it at once from its disk."""
        self.history.disturbed(self.agenda.now_us)
        is_power = self.random.random() < 0.5
        for server_id in SERVERS:
            self.doors.on_server_crash(server_id, self.life, is_power=is_power)
        self._boot()

    def cut(self) -> None:
        """Break some connections."""
        self.doors.cut(self.random.choice(SERVERS), 0.3)

    def block(self) -> None:
        """Make one address unreachable for a few seconds."""
        server_id = self.random.choice(SERVERS)
        self.history.disturbed(self.agenda.now_us)
        self.doors.block(server_id)
        self.agenda.call_in(self.random.randrange(5_000_000), self._unblock, server_id)

    def _unblock(self, server_id: int) -> None:
        self.history.disturbed(self.agenda.now_us)
        self.doors.unblock(server_id)

    # --- time -------------------------------------------------------------------------------------

    def run(self, for_us: int) -> None:
        self.agenda.run(self.agenda.now_us + for_us, lambda: False)


def play(seed: int, *, for_s: int, clients: int, faults: int, **changes: Any) -> MiniWorld:
    """Run the workload with faults, then without, and end the run."""
    world = MiniWorld(seed)
    options: dict[str, Any] = {"timeouts_ms": (3_000, 6_000), "think_us": 100_000} | changes
    workload = Workload(world.doors, world.history, Random(seed), SERVERS, count=clients, **options)
    workload.start()
    for number in range(faults):
        fault = (world.cut, world.cut, world.block, world.crash)[number % 4]
        world.agenda.call_in(world.random.randrange(for_s * 1_000_000), fault)
    world.run(for_s * 1_000_000)
    workload.rest()
    world.run(20_000_000)
    world.attending = workload.final_read()
    world.run(1_000_000)
    world.history.final(1, world.replica.tree.zxid, world.replica.tree.digest)
    world.history.ended(world.agenda.now_us)
    return world
