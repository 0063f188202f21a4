"""Test harness: an ensemble of members, with clients, on the network, disks and clock of `tests.consensus.harness`."""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any

from tests.consensus import harness
from tests.replica.client import Client, Ops
from tools.harness.turns import ManualPort, SteppingClock
from zkstore.consensus import effects as fx
from zkstore.consensus.effects import DiskEffect
from zkstore.consensus.membership import Membership
from zkstore.model.apply import apply_segment
from zkstore.model.tree import SessionRecord, Tree
from zkstore.protocol import messages
from zkstore.protocol import segment as segments
from zkstore.protocol.messages import SnapshotBegin, SnapshotEnd, SnapshotRows
from zkstore.protocol.versions import DEFAULT_SUPPORT, SUPPORTED, VersionSupport
from zkstore.replica.leading.leader import LeaderRole
from zkstore.replica.member import Member
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings

START_MS = 1_700_000_000_000
AS_ZOOKEEPER = dict.fromkeys(range(1, 10), VersionSupport(SUPPORTED))
"""The `abilities` of members with zkstore.keepConnections=false."""


class Host(harness.Node):
    """One server: its member and its disk. It offers clients the interface of `tests.replica.world.World`."""

    ops = Ops
    world: Ensemble
    member: Member
    arriving_digest = 0

    def __init__(self, world: Ensemble, server_id: int, config: Membership, **settings: Any) -> None:
        self.replica_settings = {"server_id": server_id, **settings}
        super().__init__(world, server_id, config)
        keeps = world.abilities.get(server_id, DEFAULT_SUPPORT).keeps_connections
        self.settings = self.settings._replace(ability=self.settings.ability._replace(keeps_connections=keeps))
        self._passwords = iter(range(server_id << 32, 1 << 64))
        self._ports = iter(range(4000, 65536))
        self.image = Tree.new

    def boot(self) -> None:
        """Start from the disk: the tree up to the known commit point, and the log's tail after it."""
        state = self.disk.state()
        self.pending_disk.clear()
        tree, crc = self.image(), self.disk.start[1]
        tail = []
        for one in self.disk.segments:
            if one.last_zxid <= state.committed_zxid:
                apply_segment(tree, one.first_zxid, segments.txns(one))
                crc = one.crc
            else:
                tail.append(one)
        replica = Replica(
            tree,
            ReplicaSettings(**self.replica_settings),
            now_ms=self.world.now_ms,
            time_ms=START_MS + self.world.now_ms,
            last_crc=crc,
            clock=SteppingClock(),
            make_password=lambda: next(self._passwords).to_bytes(16, "big"),
        )
        self.serve = ManualPort(replica).run
        self.stops, self.notes, self.story = [], [], []
        self.is_up = True
        self.member = Member(self.settings, self.config, state, self.disk, replica, tail)
        self.peer = self.member.peer
        self.peer.set_abilities(self.world.abilities)
        self.call("start")

    @property
    def replica(self) -> Replica:
        return self.member.replica

    @property
    def tree(self) -> Tree:
        return self.member.replica.tree

    @property
    def leading(self) -> LeaderRole:
        role = self.replica.role
        assert isinstance(role, LeaderRole), f"server {self.server_id} does not lead"
        return role

    def call(self, name: str, *arguments: object) -> None:
        """Call the named event method."""
        self.member.set_clocks(self.world.now_ms, START_MS + self.world.now_ms)
        getattr(self.member, name)(*arguments)
        if self.replica.turns.is_busy or self.replica.gate.held:
            self.serve()
        self.world.take(self)

    def step_disk(self, count: int = 1) -> None:
        """Complete the next queued disk operations."""
        for _ in range(count):
            effect: DiskEffect = self.pending_disk.popleft()
            self.disk.carry_out(effect)
            if isinstance(effect, fx.Install):
                assert self.disk.arriving is not None
                (zxid, crc), rows = self.disk.arriving
                sessions = {number: SessionRecord(timeout_ms, word) for number, timeout_ms, word in effect.sessions}
                self.image = partial(Tree.load, rows, sessions, zxid, self.arriving_digest)
                self.call("on_installed", effect, self.image(), crc)
            else:
                self.arriving_digest = effect.digest if isinstance(effect, fx.InstallBegin) else self.arriving_digest
                self.call("on_disk_done", effect)

    def fail_disk(self, *, is_full: bool = True) -> None:
        """Fail the oldest queued disk operation, and discard the rest."""
        effect = self.pending_disk[0]
        self.pending_disk.clear()
        self.call("on_disk_failed", effect, is_full, "it was to fail")

    # --- for clients ------------------------------------------------------------------------------

    def raw_client(self, host: str = "127.0.0.1") -> Client:
        """Return a connected client that has not sent its handshake."""
        return Client(self, host, next(self._ports))  # type: ignore[arg-type]

    def client(self, host: str = "127.0.0.1", **changes: Any) -> Client:
        """Return a client with a new session."""
        return self.raw_client(host).connect(**changes)

    def run_disk(self) -> None:
        """Complete everything that is in flight in the ensemble."""
        self.world.settle()


class Ensemble(harness.World):
    """The hosts and their network."""

    nodes: dict[int, Host]  # type: ignore[assignment]

    def __init__(
        self,
        *voters: int,
        observers: Iterable[int] = (),
        abilities: Mapping[int, VersionSupport] | None = None,
        **settings: Any,
    ) -> None:
        """`abilities` is what the servers have announced in their handshakes."""
        self.abilities = dict.fromkeys(range(1, 10), DEFAULT_SUPPORT) if abilities is None else abilities
        super().__init__(harness.members(*voters, observers=observers))
        self.nodes = {n: Host(self, n, self.config, **settings) for n in self.nodes}
        self.start()
        self.run(1_000)

    def __getitem__(self, server_id: int) -> Host:
        return self.nodes[server_id]

    def leader(self) -> Host:
        return self.nodes[super().leader().server_id]

    def followers(self) -> list[Host]:
        """Return all running hosts except the leader."""
        leader = self.leader()
        return [node for node in self.nodes.values() if node.is_up and node is not leader]

    def take(self, node: harness.Node) -> None:
        """Execute a member's effects."""
        assert isinstance(node, Host)
        while node.is_up and node.member.effects:
            effects, node.member.effects = node.member.effects, []
            for effect in effects:
                self.carry_out(node, effect)
            while not node.is_slow and node.pending_disk:
                node.step_disk()

    def send_snapshot(self, node: harness.Node, link: int) -> None:
        """Snapshot the current tree, which is at a segment boundary."""
        assert isinstance(node, Host)
        tree, me = node.tree, node.server_id
        point = node.disk.end_at_or_before(tree.zxid)
        assert point is not None and point[0] == tree.zxid
        self.send(me, link, SnapshotBegin(messages.SNAPSHOT_BEGIN, *point, tree.digest))
        for row in tree.records.items():
            self.send(me, link, SnapshotRows(messages.SNAPSHOT_ROWS, (row,)))
        sessions = tuple((number, one.timeout_ms, one.password) for number, one in tree.sessions.items())
        self.send(me, link, SnapshotEnd(messages.SNAPSHOT_END, sessions))
        node.call("on_snapshot_sent", link, *point)

    def check_committed(self, node: harness.Node, zxid: int) -> None:
        """Members handle this internally."""

    def flush(self) -> None:
        """Let every member forward or propose its pending client requests."""
        for node in self.nodes.values():
            if node.is_up:
                node.call("flush")

    def turn(self) -> None:
        """Carry client requests to the leader, to every disk and back, without advancing the clock."""
        for _ in range(3):
            self.flush()
            self.deliver()

    def settle(self) -> None:
        """Flush and deliver until nothing is in flight, allowing time for syncs to be confirmed."""
        for _ in range(3):
            self.turn()
            self.run(50)

    def pass_time(self, by_ms: int) -> None:
        """Advance the clock for all hosts, and execute their effects."""
        for _ in range(0, by_ms, 100):
            self.run(100)
            self.turn()

    def join(self, node: Host) -> None:
        """Add a server to the running ensemble."""
        self.nodes[node.server_id] = node
        node.boot()

    def check(self) -> None:
        """Assert that all running servers have the same state, and that none has stopped."""
        leader = self.leader()
        for node in self.nodes.values():
            if node.is_up:
                assert not node.stops, node.stops
                assert node.tree.zxid == leader.tree.zxid, f"server {node.server_id}"
                assert node.tree.digest == leader.tree.digest
                assert node.tree.records == leader.tree.records
                assert node.tree.sessions == leader.tree.sessions
                assert node.tree.ephemerals == leader.tree.ephemerals
