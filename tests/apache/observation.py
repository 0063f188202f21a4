"""Test harness: a member that observes an Apache ensemble, with a fake network, disk and clock."""

from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol

from tests.consensus import harness
from tests.replica.client import Client
from tools.harness.turns import ManualPort, SteppingClock
from zkstore.apache.adapter import LeaderAdapter
from zkstore.apache.converted_snapshot import ConvertedSnapshot
from zkstore.apache.digest_check import Difference, DigestCheck
from zkstore.consensus import effects as fx
from zkstore.model.apply import apply_segment
from zkstore.model.tree import SessionRecord, Tree
from zkstore.protocol import segment as segments
from zkstore.protocol.messages import FOLLOWING, LEADING, VOTE, Vote
from zkstore.replica.member import Member
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings

OBSERVER: Final = 101
START_MS: Final = 1_700_000_000_000


class Leader(Protocol):
    """The leader of the observed ensemble."""

    def receive(self, data: bytes) -> None:
        """Receive bytes from the observer."""

    def take_output(self) -> bytes:
        """Return the next bytes for the observer, or b"" if there are none."""


class Observation:
    """The observer, across restarts.

    Attributes:
        leader: the leader that it is connected to, or None.
        differences: what the digest check has reported.
        ends: the reasons for which it has closed connections.
    """

    def __init__(self, *, follows: bool = False, read_only_mode: bool = False) -> None:
        """Start as an observer or, with `follows`, as a non-voting follower."""
        self.follows = follows
        self._read_only_mode = read_only_mode
        self.config = harness.members(1, 2, 3, observers=(OBSERVER,))
        self.disk = harness.Disk()
        self.image: Callable[[], Tree] = Tree.new
        self.leader: Leader | None = None
        self.differences: list[Difference] = []
        self.ends: list[str] = []
        self.now_ms = 1_000
        self.keeps_zxid: Callable[[int], int] = lambda epoch: 0
        self.boot()

    def boot(self) -> None:
        """Start with what is on the disk."""
        state = self.disk.state()
        tree, crc, tail = self.image(), self.disk.start[1], []
        for one in self.disk.segments:
            if one.last_zxid <= state.committed_zxid:
                apply_segment(tree, one.first_zxid, segments.txns(one))
                crc = one.crc
            else:
                tail.append(one)
        replica = Replica(
            tree,
            ReplicaSettings(server_id=OBSERVER, read_only_mode=self._read_only_mode),
            now_ms=self.now_ms,
            time_ms=START_MS,
            last_crc=crc,
            clock=SteppingClock(),
            make_password=lambda: bytes(16),
        )
        self.serve = ManualPort(replica).run
        replica.apply_hook = self.witness = DigestCheck(replica, self.differences.append)
        settings = harness.PeerSettings(OBSERVER, bytes(15) + b"o", follows_apache=True)
        settings = settings._replace(ability=settings.ability._replace(keeps_connections=False))  # as in `boot`
        self.member = Member(settings, self.config, state, self.disk, replica, tail)
        self.link: int | None = None
        self.interpreter: LeaderAdapter | None = None
        self.disk_queue: deque[fx.DiskEffect] = deque()
        self.call(self.member.start)

    @property
    def replica(self) -> Replica:
        """The tree that it serves."""
        return self.member.replica

    def call(self, event: Callable[..., None], *arguments: object) -> None:
        """Deliver an event to the member, and run the resulting effects."""
        self.member.set_clocks(self.now_ms, START_MS + self.now_ms)
        event(*arguments)
        if self.replica.turns.is_busy or self.replica.gate.held:
            self.serve()
        self._carry_out()

    def connect(self, leader: Leader, *, wants_all: bool = False) -> None:
        """Connect to the leader, and exchange packets until both sides are idle."""
        self.leader = leader
        self.interpreter = LeaderAdapter(
            self.replica,
            OBSERVER,
            b"e" * 16,
            expect=self.witness.expect,
            wants_all=wants_all,
            follows=self.follows,
            keeps_zxid=self.keeps_zxid,
        )
        self.talk()
        number = next(n for n in (1, 2, 3))
        while self.link is None:
            for voter in (1, 2, 3):
                state = LEADING if voter == number else FOLLOWING
                vote = Vote(VOTE, voter, state, 1, number, self.interpreter.epoch, 0, 0)
                self.call(self.member.on_vote, vote)
            self.pass_time()
        self.talk()

    def talk(self, pieces: int = 1 << 20) -> None:
        """Deliver all pending packets in both directions. The leader's bytes arrive in pieces of the given size."""
        while self.interpreter is not None and self.leader is not None:
            outgoing, self.interpreter.to_leader = b"".join(self.interpreter.to_leader), []
            if outgoing:
                self.leader.receive(outgoing)
            incoming = self.leader.take_output()
            for at in range(0, len(incoming), pieces):
                self.interpreter.feed(incoming[at : at + pieces])
                self._bring()
                self._pass_on()
                self.call(self.member.flush)
            if not outgoing and not incoming:
                return

    # --- for clients: see `tests.replica.world.World` ---------------------------------------------------

    def raw_client(self, host: str = "127.0.0.1") -> Client:
        """Return a connected client that has not sent its handshake."""
        return Client(self, host, 4000)  # type: ignore[arg-type]

    def client(self, **changes: Any) -> Client:
        """Return a client with a new session."""
        return self.raw_client().connect(**changes)

    def run_disk(self) -> None:
        """Forward pending client requests to the leader, and deliver the replies."""
        self.call(self.member.flush)
        self.talk()

    def lose(self) -> None:
        """Break the connection."""
        self.interpreter = self.leader = None
        if self.link is not None:
            gone, self.link = self.link, None
            self.call(self.member.on_link_broken, gone)

    def crash(self) -> None:
        """Simulate a power loss. Completed disk writes survive."""
        self.lose()
        self.boot()

    def pass_time(self, by_ms: int = 50) -> None:
        """Run one tick."""
        self.now_ms += by_ms
        self.call(self.member.tick)

    # --- effects ----------------------------------------------------------------------------------

    def _carry_out(self) -> None:
        while self.member.effects or self.disk_queue:
            effects, self.member.effects = self.member.effects, []
            for effect in effects:
                self._do(effect)
            if self.disk_queue:
                self._write(self.disk_queue.popleft())

    def _do(self, effect: fx.Effect) -> None:
        match effect:
            case fx.Dial():
                if self.interpreter is None:
                    self.member.on_link_broken(effect.link)
                else:
                    self.link = effect.link
                    self.member.on_dialled(effect.link, effect.server_id)
            case fx.Send() if effect.link == self.link and self.interpreter is not None:
                self.interpreter.from_learner(effect.message)
                self._pass_on()
            case fx.CloseLink() if effect.link == self.link:
                self.ends.append(effect.reason)
                self.link = self.interpreter = None
            case fx.Stop():
                raise AssertionError(f"the observer stops: {effect}")
            case _ if isinstance(effect, harness.DISK):
                self.disk_queue.append(effect)

    def _write(self, effect: fx.DiskEffect) -> None:
        self.disk.carry_out(effect)
        if not isinstance(effect, fx.Install):
            self._digest = effect.digest if isinstance(effect, fx.InstallBegin) else getattr(self, "_digest", 0)
            self.member.on_disk_done(effect)
            return
        assert self.disk.arriving is not None
        (zxid, crc), rows = self.disk.arriving
        sessions = {number: SessionRecord(timeout_ms, word) for number, timeout_ms, word in effect.sessions}
        digest = self._digest
        self.image = lambda: Tree.load(rows, sessions, zxid, digest)
        self.member.on_installed(effect, self.image(), crc)

    def _bring(self) -> None:
        assert self.interpreter is not None
        arriving = self.interpreter.take_arriving()
        if arriving is not None:
            assert self.link is not None
            arrival = ConvertedSnapshot(arriving)
            self.call(self.member.on_message, self.link, arrival.begin)
            self.call(self.member.on_snapshot_rows, self.link, arrival.slices)
            self.call(self.member.on_message, self.link, arrival.end)

    def _pass_on(self) -> None:
        interpreter = self.interpreter
        while interpreter is not None and interpreter.to_learner and self.link is not None:
            self.member.on_message(self.link, interpreter.to_learner.popleft())
