"""Test harness for peers: ordered links, disks that can be stepped, and a fake clock."""

from collections import deque
from collections.abc import Iterable
from itertools import chain

from zkstore.consensus import effects as fx
from zkstore.consensus import lineage
from zkstore.consensus.effects import DiskEffect, Effect
from zkstore.consensus.log_reader import BEGINNING, LogPosition
from zkstore.consensus.membership import Membership, parse
from zkstore.consensus.peer import Peer
from zkstore.consensus.settings import DurableState, PeerSettings
from zkstore.consensus.state import PeerState
from zkstore.model import zxid as zxids
from zkstore.model.txns import ERROR, ErrorTxn, Txn
from zkstore.protocol import message_codec, messages, segment
from zkstore.protocol.messages import (
    ENROLLED,
    FRESH,
    LinkMessage,
    Message,
    SnapshotBegin,
    SnapshotEnd,
    SnapshotRows,
    Vote,
)
from zkstore.protocol.segment import Segment

DISK = DiskEffect


def members(*voters: int, observers: Iterable[int] = (), version: int = 0, more: str = "") -> Membership:
    """A configuration of these servers."""
    lines = [f"server.{n}=h{n}:2888:3888:participant;2181" for n in voters]
    lines += [f"server.{n}=h{n}:2888:3888:observer;2181" for n in observers]
    return parse("\n".join([*lines, more, f"version={version:x}"]))


def make_segment(
    point: LogPosition, first_zxid: int | None = None, count: int = 1, *, tag: int = 0, digest_zxid: int = 0
) -> Segment:
    """Return a segment of `count` txns that follows `point`. `tag` varies its content."""
    return segment.encode(
        [ErrorTxn(ERROR, tag, number, 0, -1) for number in range(count)],
        prev_zxid=point[0],
        first_zxid=point[0] + 1 if first_zxid is None else first_zxid,
        digest_zxid=digest_zxid,
        digest=0,
        prev_crc=point[1],
    )


def a_segment(point: LogPosition, zxid: int, txn: Txn) -> Segment:
    """Return a segment with this txn, which shows that all up to `point` is committed."""
    return segment.encode([txn], prev_zxid=point[0], first_zxid=zxid, digest_zxid=point[0], digest=0, prev_crc=point[1])


def make_chain(*lasts: int, after: LogPosition = BEGINNING, tag: int = 0) -> list[Segment]:
    """Segments of one txn each, at these zxids."""
    chain: list[Segment] = []
    for zxid in lasts:
        chain.append(make_segment(after, zxid, tag=tag))
        after = (zxid, chain[-1].crc)
    return chain


class Disk:
    """One server's disk. It implements `SegmentChain`."""

    def __init__(self) -> None:
        self.promised = self.adopted = 0
        self.ensemble_id: bytes | None = None
        self.enrolment = FRESH
        self.start: LogPosition = BEGINNING
        self.segments: list[Segment] = []
        self.arriving: tuple[LogPosition, list[tuple[bytes, bytes]]] | None = None

    @property
    def end(self) -> LogPosition:
        return LogPosition(self.segments[-1].last_zxid, self.segments[-1].crc) if self.segments else self.start

    def prefetch(self, zxid: int, bytes_max: int) -> bool:
        """Return True: reads never block."""
        return True

    def end_at_or_before(self, zxid: int) -> LogPosition | None:
        for one in reversed(self.segments):
            if one.last_zxid <= zxid:
                return LogPosition(one.last_zxid, one.crc)
        return self.start if self.start.zxid <= zxid else None

    def read(self, after_zxid: int, bytes_max: int) -> list[Segment]:
        found: list[Segment] = []
        for one in self.segments:
            if one.last_zxid > after_zxid:
                if found and sum(len(other.data) for other in found) + len(one.data) > bytes_max:
                    break
                found.append(one)
        return found

    def purge(self, zxid: int) -> None:
        """Purge the segments up to `zxid`."""
        point = self.end_at_or_before(zxid)
        assert point is not None
        self.segments = [one for one in self.segments if one.last_zxid > point[0]]
        self.start = point

    def carry_out(self, effect: DiskEffect) -> None:
        match effect:
            case fx.Promise():
                assert effect.epoch > self.promised, "promises only grow"
                self.promised = effect.epoch
            case fx.Adopt():
                assert self.adopted <= effect.epoch <= self.promised
                self.adopted = effect.epoch
                if effect.enrols:
                    self.enrolment = ENROLLED
            case fx.SetEnsembleId():
                self.ensemble_id = effect.ensemble_id
            case fx.Append():
                assert (effect.segment.prev_zxid, effect.segment.prev_crc) == self.end, "the log is a chain"
                self.segments.append(effect.segment)
            case fx.TruncateLog():
                self.segments = [one for one in self.segments if one.last_zxid <= effect.zxid]
            case fx.InstallBegin():
                self.arriving = (LogPosition(effect.zxid, effect.crc), [])
            case fx.InstallRows():
                assert self.arriving is not None
                self.arriving[1].extend(effect.rows)
            case fx.InstallAll():
                assert self.arriving is not None
                self.arriving[1].extend(chain.from_iterable(effect.slices()))
            case fx.Install():
                assert self.arriving is not None and self.arriving[0][0] == effect.zxid
                self.start, self.segments = self.arriving[0], []

    def state(self) -> DurableState:
        committed = max([self.start.zxid, *(one.digest_zxid for one in self.segments)])
        state = DurableState(self.promised, self.adopted, *self.end, committed, self.ensemble_id, self.enrolment)
        return state._replace(epoch_starts=lineage.recover((), self))


class Node:
    """One server: its peer, its disk, and a record of what its state machine received."""

    def __init__(self, world: World, server_id: int, config: Membership, **settings: object) -> None:
        self.world = world
        self.server_id = server_id
        self.config = config
        self.settings = PeerSettings(server_id, bytes([server_id]) * 16, **settings)
        self.disk = Disk()
        self.pending_disk: deque[DiskEffect] = deque()
        self.is_slow = False
        self.is_up = False

    def boot(self) -> None:
        """Start with what is on the disk."""
        state = self.disk.state()
        self.pending_disk.clear()
        self.applied = state.committed_zxid
        self.learned = [one.last_zxid for one in self.disk.segments if one.last_zxid > state.committed_zxid]
        self.story: list[Effect] = []
        self.notes: list[str] = []
        self.stops: list[fx.Stop] = []
        self.confirmed = 0
        self.peer = Peer(PeerState(self.settings, self.config, state, self.disk, self.world.now_ms))
        self.is_up = True
        self.peer.start()
        self.world.take(self)

    def propose(self, count: int = 1, **options: object) -> Segment:
        """Propose the next segment as the leader."""
        peer = self.peer
        point = peer.state.end
        first = point[0] + 1
        if peer.state.epoch and zxids.epoch_of(point[0]) != peer.state.epoch:
            first = zxids.make(peer.state.epoch, 1)
        made = make_segment(point, first, count, digest_zxid=self.applied)
        self.learned.append(made.last_zxid)
        peer.set_time(self.world.now_ms)
        peer.propose(made, **options)
        self.world.take(self)
        return made

    def call(self, name: str, *arguments: object) -> None:
        """Call the named event method."""
        self.peer.set_time(self.world.now_ms)
        getattr(self.peer, name)(*arguments)
        self.world.take(self)

    def hold_disk(self) -> None:
        """Stop the disk, and let the server wait for it, as it does until a disk counts as late."""
        self.is_slow = True
        self.settings = self.peer.state.settings = self.settings._replace(runs_ahead_of_disk=False)

    def step_disk(self, count: int = 1) -> None:
        """Complete the next queued disk operations."""
        for _ in range(count):
            effect = self.pending_disk.popleft()
            self.disk.carry_out(effect)
            self.call("on_disk_done", effect)

    def sent_votes(self, effect: Effect) -> None:
        """Record an effect for the state machine, and check that it keeps the contract."""
        self.story.append(effect)
        match effect:
            case fx.Learned():
                assert effect.segment.prev_zxid == (self.learned[-1] if self.learned else self.applied)
                self.learned.append(effect.segment.last_zxid)
            case fx.Committed():
                assert effect.zxid in self.learned, f"{effect.zxid:#x} is no end of what was learned"
                assert effect.zxid <= self.disk.end.zxid or self.is_slow, "committed and not on a healthy disk"
                self.learned = [zxid for zxid in self.learned if zxid > effect.zxid]
                self.applied = effect.zxid
                self.world.check_committed(self, effect.zxid)
            case fx.Dropped():
                assert effect.zxid >= self.applied
                self.learned = [zxid for zxid in self.learned if zxid <= effect.zxid]
            case fx.Replaced():
                self.learned, self.applied = [], effect.zxid
            case fx.LogLine():
                self.notes.append(effect.text)
            case fx.Stop():
                self.stops.append(effect)
            case fx.Confirmed():
                self.confirmed = effect.ticket


class World:
    """The servers and their network. Nothing is random, and time passes only in `run`."""

    def __init__(self, config: Membership, *, slow: bool = False, **settings: object) -> None:
        self.now_ms = 1_000
        self.config = config
        self.queue: deque[tuple[int, int | None, Message | str]] = deque()
        self.ends: dict[tuple[int, int], tuple[int, int]] = {}
        self.cut_off: set[frozenset[int]] = set()
        self.muted: set[tuple[int, int]] = set()
        self._delayed: list[tuple[int, int | None, Message | str]] = []
        self.history: dict[int, int] = {}
        self.log: list[tuple[int, int, Message]] = []
        self.held: list[type] = []
        self._links = 0
        self.nodes = {n: Node(self, n, config, **settings) for n in sorted(config.voters | config.observers)}
        for node in self.nodes.values():
            node.is_slow = slow

    def __getitem__(self, server_id: int) -> Node:
        return self.nodes[server_id]

    # --- running ----------------------------------------------------------------------------------

    def start(self, *server_ids: int) -> None:
        for server_id in server_ids or self.nodes:
            self.nodes[server_id].boot()

    def run(self, duration_ms: int = 0, step_ms: int = 50) -> None:
        """Deliver messages and tick until the time has passed."""
        self.deliver()
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.now_ms += step_ms
            for node in self.nodes.values():
                if node.is_up:
                    node.call("tick")
            self.deliver()

    def deliver(self, count: int = 1_000_000) -> None:
        """Deliver the next messages."""
        while self.queue and count:
            to, link, message = self.queue.popleft()
            count -= 1
            node = self.nodes[to]
            if not node.is_up:
                continue
            if isinstance(message, fx.Notify):  # Here `to` names the sender.
                node.call("on_lease_message", message.to, message_codec.decode(message_codec.encode(message.message)))
            elif link is None:
                assert isinstance(message, Vote)
                node.call("on_vote", message)
            elif message == "on_link_broken":
                node.call("on_link_broken", link)
            elif (to, link) not in self.ends:
                continue
            elif isinstance(message, str):
                node.call(message, link, *([self.ends[to, link][0]] if message == "on_dialled" else []))
            else:
                self.log.append((self.ends[to, link][0], to, message))
                node.call("on_message", link, message_codec.decode(message_codec.encode(message)))
        assert count, "the world does not come to rest"

    def crash(self, server_id: int) -> None:
        """Simulate a power loss. Queued disk operations are lost."""
        self.nodes[server_id].is_up = False
        self.queue = deque(item for item in self.queue if item[0] != server_id)
        for end in [end for end in self.ends if end[0] == server_id]:
            self.break_link(end)

    def cut(self, one: int, other: int) -> None:
        """Partition the two servers from each other."""
        self.cut_off.add(frozenset({one, other}))
        for end, far in list(self.ends.items()):
            if end[0] == one and far[0] == other:
                self.break_link(end)

    def isolate(self, server_id: int) -> None:
        for other in self.nodes:
            if other != server_id:
                self.cut(server_id, other)

    def mute(self, server_id: int, *others: int) -> None:
        """Cut a server off from these others, or from all, so that no link breaks. Links deliver after `heal`."""
        self.muted |= {pair for other in others or self.nodes for pair in ((server_id, other), (other, server_id))}

    def _reaches(self, sender: int, receiver: int) -> bool:
        is_cut = frozenset({sender, receiver}) in self.cut_off or (sender, receiver) in self.muted
        return receiver in self.nodes and not is_cut

    def _put(self, sender: int, far: tuple[int, int], message: Message | str) -> None:
        (self._delayed if (sender, far[0]) in self.muted else self.queue).append((*far, message))

    def heal(self) -> None:
        self.muted.clear()
        self.queue += self._delayed
        self._delayed.clear()
        self.cut_off.clear()

    def break_link(self, end: tuple[int, int]) -> None:
        far = self.ends.pop(end, None)
        for one in (end, far):
            if one is not None:
                self.ends.pop(one, None)
                self.queue.append((one[0], one[1], "on_link_broken"))

    # --- effects ----------------------------------------------------------------------------------

    def take(self, node: Node) -> None:
        """Execute a peer's effects."""
        while node.is_up and (node.peer.state.effects or (node.pending_disk and not node.is_slow)):
            effects, node.peer.state.effects = node.peer.state.effects, []
            for effect in effects:
                self.carry_out(node, effect)
            if not node.is_slow and node.pending_disk:  # `step_disk` would come back here, once for each write.
                done = node.pending_disk.popleft()
                node.disk.carry_out(done)
                node.peer.set_time(self.now_ms)
                node.peer.on_disk_done(done)

    def carry_out(self, node: Node, effect: Effect) -> None:
        me = node.server_id
        match effect:
            case fx.Gossip():
                if self._reaches(me, effect.to):
                    self.queue.append((effect.to, None, effect.vote))
            case fx.Notify():
                if self._reaches(me, effect.to):
                    self.queue.append((effect.to, None, effect._replace(to=me)))
            case fx.Dial():
                self.dial(me, effect.link, effect.server_id)
            case fx.Send():
                self.send(me, effect.link, effect.message)
            case fx.CloseLink():
                node.story.append(effect)
                far = self.ends.pop((me, effect.link), None)
                if far is not None:
                    self._put(me, far, "on_link_broken")
            case fx.SendSnapshot():
                self.send_snapshot(node, effect.link)
            case _ if isinstance(effect, DISK):
                node.pending_disk.append(effect)
            case _:
                node.sent_votes(effect)

    def dial(self, me: int, link: int, server_id: int) -> None:
        assert link < 0
        if not self._reaches(me, server_id) or not self.nodes[server_id].is_up:
            self.queue.append((me, link, "on_link_broken"))
            return
        self._links += 1
        self.ends[me, link] = (server_id, self._links)
        self.ends[server_id, self._links] = (me, link)
        self.queue.append((server_id, self._links, "on_accepted"))
        self.queue.append((me, link, "on_dialled"))

    def send(self, me: int, link: int, message: LinkMessage) -> None:
        far = self.ends.get((me, link))
        if far is not None and type(message) not in self.held:
            self._put(me, far, message)

    def send_snapshot(self, node: Node, link: int) -> None:
        point = node.disk.end_at_or_before(node.applied)
        assert point is not None
        me = node.server_id
        self.send(me, link, SnapshotBegin(messages.SNAPSHOT_BEGIN, *point, 0))
        self.send(me, link, SnapshotRows(messages.SNAPSHOT_ROWS, ((b"at", b"%d" % point[0]),)))
        self.send(me, link, SnapshotEnd(messages.SNAPSHOT_END, ()))
        node.call("on_snapshot_sent", link, *point)

    # --- invariants -------------------------------------------------------------------------------

    def check_committed(self, node: Node, zxid: int) -> None:
        """Assert that all servers apply one history. Equal CRCs at a zxid imply equal histories up to it."""
        queued = [one.segment for one in node.pending_disk if isinstance(one, fx.Append)]
        ahead = ((one.last_zxid, one.crc) for one in queued if one.last_zxid == zxid)
        point = next(ahead, None) or node.disk.end_at_or_before(zxid)
        assert point is not None and point[0] == zxid
        assert self.history.setdefault(zxid, point[1]) == point[1], f"two histories at {zxid:#x}"

    def leader(self) -> Node:
        """The one established leader of the highest epoch."""
        leading = [node for node in self.nodes.values() if node.is_up and node.peer.state.role == messages.LEADING]
        assert leading, "nobody leads"
        return max(leading, key=lambda node: node.peer.state.epoch)

    def check_agreement(self) -> None:
        """Assert that all running servers serve, with the same log and commit point, and that none has stopped."""
        leader = self.leader()
        for node in self.nodes.values():
            if node.is_up:
                assert not node.stops, node.stops
                assert node.peer.state.role != messages.LOOKING, f"server {node.server_id} looks"
                assert node.applied == leader.applied, f"server {node.server_id}"
                assert node.disk.end == leader.disk.end, f"server {node.server_id}"


def started(*voters: int, observers: tuple[int, ...] = (), **settings: object) -> World:
    """Return a world with an established leader, in which all servers serve."""
    world = World(members(*(voters or (1, 2, 3)), observers=observers), **settings)
    world.start()
    world.run(500)
    world.check_agreement()
    return world
