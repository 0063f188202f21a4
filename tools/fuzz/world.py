"""The fuzzer's test bed: a replica with fake clients, disk and clock, and the checks on its state.

It is deterministic, so an input that fails once always fails.
"""

from collections import deque
from collections.abc import Iterator
from struct import Struct
from typing import Any, Final

from tools.harness.turns import NO_PEERS, ManualPort, SteppingClock, has_outstanding, take_output
from zkstore.model.apply import apply_segment
from zkstore.model.tree import Tree
from zkstore.protocol import jute, segment
from zkstore.protocol.opcodes import XID_NOTIFICATION, Opcode
from zkstore.protocol.records import ConnectRequest, CreateRequest
from zkstore.protocol.segment import Segment
from zkstore.replica.connection import ClientConnection
from zkstore.replica.replica import Replica
from zkstore.replica.sasl import SaslSettings
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.waiting import ConnectionState

_SASL: Final = SaslSettings({"user": "password"}, frozenset({"user"}))
_LENIENT_SASL: Final = SaslSettings({"user": "password"}, admits_failed=True)
SETTINGS: Final[tuple[dict[str, Any], ...]] = (
    {},
    {"sasl": _SASL, "acl_schemes": frozenset({"digest", "ip", "sasl", "x509"}), "deferred_bytes_max": 50},
    {"sasl": _LENIENT_SASL, "required_schemes": frozenset({"digest"}), "enforce_quota": True, "output_bytes_max": 50},
    {"outstanding_requests_max": 1, "frame_bytes_max": 200},
    {"extended_types": False, "skip_acl": True, "turn_ns": 1, "window_ns": 1},
    {"requests_max": 1, "request_wait_ms_max": 5_000, "check_request_age": True, "reconfig_enabled": True},
)
"""Settings that enable different code paths. Each input selects one entry."""

_IMMEDIATE_OPCODES: Final = frozenset({Opcode.AUTH, Opcode.SASL, Opcode.PING})
_LENGTH: Final = Struct(">i")
_REPLY: Final = Struct(">iqi")
_CONNECT_REPLY_BYTES: Final = 41
_TIMEOUT_MS: Final = 10_000


class FuzzWorld:
    """One replica, with the clients, disk and clock that drive it."""

    def __init__(self, settings: int = 0) -> None:
        passwords = (number.to_bytes(16, "big") for number in range(1, 1 << 32))
        self.replica = Replica(
            Tree.new(),
            ReplicaSettings(**SETTINGS[settings % len(SETTINGS)]),
            now_ms=1_000_000,
            time_ms=1_700_000_000_000,
            last_crc=0,
            clock=SteppingClock(),
            make_password=lambda: next(passwords),
        )
        self.port = ManualPort(self.replica)
        self.leading = self.replica.lead(0, NO_PEERS)
        self.replica.words = {b"ruok": lambda connection, rest: b"imok", b"stmk": _trace_mask}
        self.clients: list[FuzzedClient] = []
        self._sealed: deque[Segment] = deque()
        self._durable: list[Segment] = []

    # --- clients ----------------------------------------------------------------------------------

    def raw_client(self) -> FuzzedClient:
        """Return a client that has connected but sent nothing."""
        client = FuzzedClient(self, self.replica.open_connection(("127.0.0.1", 4000 + len(self.clients))))
        self.clients.append(client)
        return client

    def client(self, session_id: int = 0, password: bytes = bytes(16)) -> FuzzedClient:
        """Return a client that has completed the handshake."""
        client = self.raw_client()
        request = ConnectRequest(0, 0, _TIMEOUT_MS, session_id, password, False)
        self.port.run((client.connection, jute.buffer(request.encode())))
        self.settle()
        assert len(client.output) == _CONNECT_REPLY_BYTES, f"a ConnectResponse of {len(client.output)} bytes"
        client.password = client.output[20:36]
        client.output = b""
        return client

    def reconnect(self, client: FuzzedClient) -> FuzzedClient:
        """Resume the client's session on a new connection, while the old one is still open."""
        return self.client(client.connection.session_id, client.password)

    # --- the disk and the clock -------------------------------------------------------------------

    def run_disk(self, segments: int) -> bool:
        """Seal the open segment and write up to `segments` segments. Return whether a segment was sealed."""
        sealed = self.leading.next_segment()
        if sealed is not None:
            self._sealed.append(sealed)
        for _ in range(min(segments, len(self._sealed))):
            written = self._sealed.popleft()
            self._durable.append(written)
            self.replica.commit_to(written.last_zxid)
            self.port.run()
        return sealed is not None

    def lose(self) -> None:
        """Abort all proposals that are not durable, as when the disk is full."""
        self._sealed.clear()
        self.leading.abort_proposals()
        self.port.run()

    def pass_time(self, by_ms: int) -> None:
        """Advance both clocks, then tick once."""
        self.replica.now_ms += by_ms
        self.replica.time_ms += by_ms
        self.replica.tick()
        self.port.run()

    def settle(self) -> None:
        """Run until the disk has written everything and every client has read its replies."""
        while self.run_disk(len(self._sealed) + 1) or self._sealed or sum(client.read() for client in self.clients):
            pass
        self.replica.notices.clear()

    # --- checks ---------------------------------------------------------------------------------------

    def check(self) -> None:
        """Run all checks on a settled world. This closes all connections and expires all sessions."""
        assert not has_outstanding(self.replica), "a write is still outstanding"
        for client in self.clients:
            client.check()
        new_client = self.client()
        new_client.request(Opcode.CREATE, CreateRequest(b"/newcomer", b"", ((31, "world", "anyone"),), 0).encode())
        self.settle()
        new_client.check()
        for client in self.clients:
            client.hang_up()
        assert self.replica.watches.watch_count == 0, "a watch outlives its connection"
        assert not self.replica.connections, "a connection outlives its socket"
        self.pass_time(1 << 20)
        self.settle()
        assert not self.replica.tree.sessions, "a session outlives its timeout"
        assert not self.replica.tree.ephemerals, "an ephemeral outlives its session"
        self._check_tree()

    def _check_tree(self) -> None:
        """Check that replaying the log and loading the znodes both rebuild this tree. Loading verifies the digest."""
        tree = self.replica.tree
        replayed = Tree.new()
        for written in self._durable:
            read = segment.decode(written.data)
            assert read.digest_zxid != replayed.zxid or read.digest == replayed.digest, "a segment's digest is not ours"
            apply_segment(replayed, read.first_zxid, segment.txns(read))
        loaded = Tree.load(tree.records.items(), tree.sessions, tree.zxid, tree.digest)
        for name in ("records", "extras_by_path", "ephemerals", "reapable", "quotas", "sessions", "zxid", "digest"):
            assert getattr(replayed, name) == getattr(tree, name), f"the log gives other {name}"
            assert getattr(loaded, name) == getattr(tree, name), f"the znodes give other {name}"
        assert loaded.children == replayed.children == tree.children, "the index of children is wrong"
        assert loaded.data_bytes == replayed.data_bytes == tree.data_bytes, "the sum of the data's lengths is wrong"


class FuzzedClient:
    """A client with one connection.

    Attributes:
        output: the bytes received, without the handshake's reply.
        password: the session's password.
    """

    def __init__(self, world: FuzzWorld, connection: ClientConnection) -> None:
        self.connection = connection
        self.output = b""
        self.password = bytes(16)
        self._world = world
        self._due: list[int] = []
        self._last_xid = 0
        self._may_be_cut = False

    def receive(self, data: bytes) -> None:
        """Feed arbitrary bytes to the server. The replies to this client are no longer checked."""
        self._may_be_cut = True
        self._feed(data)

    def request(self, opcode: Opcode, body: bytes, *, in_two_pieces: bool = False) -> None:
        """Send a correctly framed request, whose body may be invalid."""
        self._last_xid += 1
        frame = jute.buffer(jute.int32(self._last_xid) + jute.int32(opcode) + body)
        middle = len(frame) // 2 if in_two_pieces else 0
        self._feed(frame[:middle])
        self._feed(frame[middle:])
        if opcode not in _IMMEDIATE_OPCODES:
            self._due.append(self._last_xid)
        if opcode == Opcode.CLOSE_SESSION:
            self._may_be_cut = True

    def _feed(self, data: bytes) -> None:
        while self.connection.flow.is_paused:
            if not self._world.run_disk(1) and not self.read():
                break
        self._world.port.run((self.connection, data))

    def read(self) -> bool:
        """Collect the server's output, and let it go on. Return whether there was any."""
        came = take_output(self._world.replica, self.connection)
        self.output += came
        self._world.port.run()
        return bool(came)

    def hang_up(self) -> None:
        self._may_be_cut = True
        self.connection.on_socket_closed()

    def check(self) -> None:
        """Check that the replies came in order, and that none is missing unless the connection or session ended."""
        connection = self.connection
        is_over = connection.state in (ConnectionState.ENDED, ConnectionState.CLOSING)
        assert is_over or not (connection.waiting or connection.flow.hold), f"{connection!r} waits for ever"
        if self._may_be_cut:
            return
        answered = [xid for xid, code, body in self._replies() if xid in self._due]
        assert answered == self._due[: len(answered)], f"{answered} got replies, but {self._due} were expected"
        is_over = is_over or connection.session_id not in self._world.replica.tree.sessions
        assert is_over or answered == self._due, f"{connection!r} got no reply to {self._due[len(answered) :]}"

    def _replies(self) -> Iterator[tuple[int, int, bytes]]:
        """Yield (xid, code, body) for each reply. Watch events are validated and skipped."""
        at, output = 0, self.output
        while at < len(output):
            (length,) = _LENGTH.unpack_from(output, at)
            stop = at + 4 + length
            assert length >= _REPLY.size and stop <= len(output), f"a frame of {length} bytes"
            xid, _, code = _REPLY.unpack_from(output, at + 4)
            body = output[at + 4 + _REPLY.size : stop]
            assert not code or len(body) in (0, 4), f"an error with a body: {body!r}"
            if xid != XID_NOTIFICATION:
                yield xid, code, body
            at = stop


def _trace_mask(connection: ClientConnection, rest: bytes) -> bytes | None:
    """Handle `stmk`, the only four-letter word with an argument (eight bytes)."""
    return b"mask" if len(rest) >= 8 else None
