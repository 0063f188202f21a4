"""A client port with a real member and real sockets. The test drives its turns, its clock and its disk."""

import fcntl
import select
import socket
import struct
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any, Final

import pytest
from trio.testing import MockClock

from tests.net.peers.ensemble import Ensemble, Server, ensemble_of
from tools.harness.raw_client import Reply, connect_request, create
from tools.harness.turns import SteppingClock
from zkstore import limits
from zkstore.consensus.effects import Append
from zkstore.model.tree import Tree
from zkstore.net.clients.client_port import ClientPort
from zkstore.net.clients.client_socket import PortSettings
from zkstore.net.listeners import Encryption, Listener, listen
from zkstore.net.tls.certificates import Certificates
from zkstore.replica.batching import Batching
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.standalone import standalone_member

_LENGTH: Final = struct.Struct(">i")
_REPLY: Final = struct.Struct(">iqi")
_PATIENCE: Final = 200
_SIOCOUTQNSD: Final = 0x894B  # linux/sockios.h: bytes that TCP has not sent yet


class World:
    """One port.

    Attributes:
        now_ms: the time that the port reads at each turn.
        timer: the clock that times the turns. It stands still unless a test gives it a step.
        batch_timer: the clock that times the batches. Its steps are so long that no batch waits for many turns.
        holds_disk: segments wait for `finish_disk` instead of being durable at once.
        segment_sizes: how many txns each segment had.
    """

    def __init__(
        self,
        settings: PortSettings,
        listener: socket.socket | None = None,
        *,
        encryption: Encryption = Encryption.NONE,
        certificates: Certificates | None = None,
    ) -> None:
        self.now_ms = 1_000_000
        self.timer = SteppingClock(0)
        self.batch_timer = SteppingClock(10**9)
        self.holds_disk = False
        self.segment_sizes: list[int] = []
        self.replica = Replica(
            Tree.new(),
            ReplicaSettings(),
            now_ms=self.now_ms,
            time_ms=self.now_ms,
            last_crc=0,
            clock=self.timer,
            make_password=lambda: b"p" * 16,
        )
        self._member = standalone_member(self.replica)
        self._member.start()
        self._unstored: list[Append] = []
        batching = Batching(self._member, self._run_effects, self.batch_timer)
        listeners = listen("127.0.0.1", 0, None, encryption) if listener is None else [Listener(listener)]
        self.address = listeners[0].socket.getsockname()
        self.port = ClientPort(
            self.replica,
            listeners,
            settings,
            clock=self._read_clock,
            batching=batching,
            certificates=certificates,
        )
        self.callers: list[Caller] = []

    def _read_clock(self) -> None:
        self.replica.now_ms = self.replica.time_ms = self.now_ms

    def _run_effects(self) -> None:
        for effect in self._member.effects:
            if isinstance(effect, Append):
                self.segment_sizes.append(effect.segment.last_zxid - effect.segment.first_zxid + 1)
                self._unstored.append(effect)
        self._member.effects.clear()
        if not self.holds_disk:
            self._store()

    def _store(self) -> None:
        while self._unstored:
            self._member.on_disk_done(self._unstored.pop(0))

    def adopt(self, connected: socket.socket, number: int) -> None:
        """Serve one end of a socket pair, as if it had been accepted."""
        self.port._open(connected, "10.0.0.1", number, Encryption.NONE, limits.CONNECTION_BYTES)

    def finish_disk(self) -> None:
        """Report the pending segments as durable."""
        self._store()
        self.port.settle()

    def turn(self) -> None:
        """Run turns until there is nothing to do."""
        while self.port.turn(may_wait=False):
            pass

    def pass_time(self, ms: int) -> None:
        """Advance the clock, in ticks of a tenth of a second."""
        for _ in range(0, ms, 100):
            self.now_ms += 100
            self._read_clock()
            self.replica.tick()
            self.port.tick()
            self.port.settle()
            while self.replica.turns.is_busy:  # The real port wakes up for jobs, such as the expiry of sessions.
                self.port.turn(may_wait=False)

    def call(self, *, receive_buffer: int | None = None) -> Caller:
        """Connect a client."""
        caller = Caller(self, receive_buffer)
        self.callers.append(caller)
        self.turn()
        return caller

    def join(self, **options: Any) -> Caller:
        """Connect a client and open a session."""
        caller = self.call(**options)
        caller.say(connect_request(timeout_ms=20_000))
        [welcome] = caller.frames()
        caller.session_id = struct.unpack_from(">q", welcome, 8)[0]
        return caller

    def make(self, path: bytes, data: bytes = b"") -> None:
        """Create a znode."""
        caller = self.join()
        caller.say(create(1, path, data))
        assert [reply.code for reply in caller.replies()] == [0]
        caller.hang_up()

    def close(self) -> None:
        for caller in self.callers:
            caller.socket.close()
        self.port.close()


class Caller:
    """The client's end of a connection. It never blocks."""

    def __init__(self, world: World, receive_buffer: int | None) -> None:
        self.session_id = 0
        self._world = world
        self._received = bytearray()
        self.socket = socket.socket()
        if receive_buffer is not None:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        self.socket.connect(world.address)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.setblocking(False)

    def say(self, data: bytes) -> None:
        """Send data, and let the port process it."""
        self.socket.sendall(data)
        self._world.turn()

    def read(self, most: int = 1 << 20) -> bytes:
        """Return what has arrived, or b"" if nothing has or the port has closed."""
        try:
            return self.socket.recv(most)
        except BlockingIOError:
            return b""

    def frames(self) -> list[bytes]:
        """Return all complete frames that the port has to send now, however many turns and reads that takes."""
        patience = _PATIENCE
        while patience:
            data = self.read()
            if data:
                self._received += data
            elif not self._is_owed():
                break
            else:  # on a busy system, bytes take a while to cross from one socket to the other
                patience -= 1
                select.select([self.socket], [], [], 0.01)
            self._world.turn()
        found = []
        while len(self._received) >= 4 and len(self._received) >= 4 + _LENGTH.unpack_from(self._received)[0]:
            end = 4 + _LENGTH.unpack_from(self._received)[0]
            found.append(bytes(self._received[4:end]))
            del self._received[:end]
        return found

    def _is_owed(self) -> bool:
        """Return whether the port or the kernel holds bytes for us that have not arrived yet."""
        for connection in self._world.port.clients.values():
            if connection.connection.peer == self.socket.getsockname():
                (unsent,) = struct.unpack("i", fcntl.ioctl(connection.socket, _SIOCOUTQNSD, bytes(4)))
                return bool(unsent or connection.connection.out_bytes)
        return False

    def replies(self) -> list[Reply]:
        """Return those frames decoded as replies."""
        return [Reply(*_REPLY.unpack_from(frame), frame[_REPLY.size :]) for frame in self.frames()]

    @property
    def is_hung_up_on(self) -> bool:
        """Whether the port has closed its side."""
        self._world.turn()
        try:
            return self.socket.recv(1) == b""
        except BlockingIOError:
            return False
        except ConnectionResetError:
            return True

    def hang_up(self) -> None:
        self.socket.close()
        self._world.turn()


MakeWorld = Callable[..., World]


@pytest.fixture
def make_world() -> Iterator[MakeWorld]:
    """Yield a factory for ports with custom limits."""
    worlds: list[World] = []

    def make(listener: socket.socket | None = None, **bounds: int) -> World:
        world = World(PortSettings(**{"connections_per_address_max": 0, **bounds}), listener)
        worlds.append(world)
        return world

    yield make
    for world in worlds:
        world.close()


@pytest.fixture
def world(make_world: MakeWorld) -> World:
    return make_world()


@pytest.fixture
async def three(mock_clock: MockClock) -> AsyncIterator[Ensemble]:
    """Yield three connected servers on a mock clock."""
    async with ensemble_of(Server(1), Server(2), Server(3)) as ensemble:
        yield ensemble
