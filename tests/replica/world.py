"""Test harness: one replica without sockets, whose disk and clock the test controls."""

from collections import deque
from typing import Any

from tests.replica.client import Client, Ops
from tools.harness.turns import NO_PEERS, ManualPort, SteppingClock, has_outstanding
from zkstore.model.apply import apply_segment
from zkstore.model.tree import Tree
from zkstore.protocol import segment
from zkstore.protocol.segment import Segment
from zkstore.replica.connection import ClientConnection
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings

START_MS = 1_700_000_000_000


class World:
    """One replica and its environment. `segments` holds those that became durable, in order.

    After each event it takes turns until the queue is empty, unless `is_stepped` leaves the queue to the test.
    """

    ops = Ops

    def __init__(
        self, tree: Tree | None = None, *, last_crc: int = 0, is_stepped: bool = False, **settings: Any
    ) -> None:
        self.is_stepped = is_stepped
        self.clock = SteppingClock()
        self._passwords = iter(range(1, 1 << 32))
        self._ports = iter(range(4000, 65536))
        self.segments: list[Segment] = []
        self.sealed: deque[Segment] = deque()
        self.replica = Replica(
            tree or Tree.new(),
            ReplicaSettings(**settings),
            now_ms=1_000_000,
            time_ms=START_MS,
            last_crc=last_crc,
            clock=self.clock,
            make_password=lambda: next(self._passwords).to_bytes(16, "big"),
        )
        self.port = ManualPort(self.replica)
        self.leading = self.replica.lead(0, NO_PEERS)

    @property
    def tree(self) -> Tree:
        return self.replica.tree

    def raw_client(self, host: str = "127.0.0.1") -> Client:
        """Return a connected client that has not sent its handshake."""
        return Client(self, host, next(self._ports))

    def client(self, host: str = "127.0.0.1", **changes: Any) -> Client:
        """Return a client with a new session."""
        return self.raw_client(host).connect(**changes)

    def serve(self, *arrivals: tuple[ClientConnection, bytes]) -> None:
        """Let the server process this input, and whatever else it can."""
        if not self.is_stepped:
            self.port.run(*arrivals)
        elif arrivals:
            self.replica.turns.begin()
            self.replica.turns.end_ns += self.clock.step_ns  # Reading the sockets takes no time here.
            self.replica.receive_all(arrivals)

    # --- the disk ---------------------------------------------------------------------------------

    def seal(self) -> Segment | None:
        """Hand one segment to the disk, which does not finish yet."""
        sealed = self.leading.next_segment()
        if sealed is not None:
            self.sealed.append(sealed)
        return sealed

    def finish(self, count: int = 1) -> None:
        """Complete the writing of that many segments."""
        for _ in range(count):
            written = self.sealed.popleft()
            self.segments.append(written)
            self.replica.commit_to(written.last_zxid)
            self.serve()

    def run_disk(self) -> None:
        """Seal and write segments until nothing is outstanding."""
        self.serve()
        while self.seal() or self.sealed:
            self.finish(len(self.sealed))
        assert not has_outstanding(self.replica)

    def lose(self) -> None:
        """Fail the outstanding writes, as a full disk does."""
        self.sealed.clear()
        self.leading.abort_proposals()
        self.serve()

    # --- time -------------------------------------------------------------------------------------

    def pass_time(self, by_ms: int, step_ms: int = 1_000) -> None:
        """Advance both clocks, and tick at intervals."""
        end_ms = self.replica.now_ms + by_ms
        while self.replica.now_ms < end_ms:
            step_ms = min(step_ms, end_ms - self.replica.now_ms)
            self.replica.now_ms += step_ms
            self.replica.time_ms += step_ms
            self.replica.tick()
            self.serve()

    # --- invariants -------------------------------------------------------------------------------

    def check_chain(self, base: Tree | None = None) -> Tree:
        """Assert that the durable segments form a chain whose replay gives this tree, and return the replayed tree."""
        replayed = base or Tree.new()
        crc = self.segments[0].prev_crc if self.segments else 0
        for stored in self.segments:
            read = segment.decode(stored.data)
            assert read == stored
            assert (read.prev_zxid, read.prev_crc) == (replayed.zxid, crc)
            assert read.digest_zxid <= read.prev_zxid
            if read.digest_zxid == replayed.zxid:
                assert read.digest == replayed.digest
            apply_segment(replayed, read.first_zxid, segment.txns(read))
            crc = read.crc
        return replayed
