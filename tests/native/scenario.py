"""A random scenario of clients, disk and clock, on a standalone server or on a leader and its learner.

It drives `replay.Replicas`, which records a script that another build or release can replay.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any

from tests.native.replay import TOP, ZNODES, Replicas
from tests.replica.client import Ops, Verbs
from tests.replica.keeper import frames as keeper
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.paths import parent_of
from zkstore.model.record import TTL_MS_MAX
from zkstore.protocol import jute
from zkstore.protocol.history import HISTORY
from zkstore.protocol.keeper import FEATURE_FLAGS
from zkstore.protocol.multi import Op
from zkstore.protocol.opcodes import XID_AUTH, XID_PING, Opcode
from zkstore.protocol.records import (
    AuthPacket,
    ConnectRequest,
    CreateRequest,
    CreateTtlRequest,
    ReconfigRequest,
    SaslPacket,
    SetWatches,
    SetWatches2,
)
from zkstore.replica.waiting import ConnectionState

OVERLOADED = "overloaded"
WITH_KEEPER = "with Keeper's requests"
KINDS: dict[str, dict[str, Any]] = {
    "usual": {},
    "short frames": {"frame_bytes_max": 8_180},
    OVERLOADED: {"outstanding_requests_max": 12, "turn_ns": 30_000, "window_ns": 90_000, "has_history": True},
    "enforcing quotas": {"enforce_quota": True},
    "with local sessions": {"local_sessions": True, "local_sessions_upgrading": True},
    "checking ACLs eagerly": {"checks_acl_early": True},
    "at the top of 64 bits": {"leader_id": 254, "epoch": TOP, "time_ms": (1 << 63) - (1 << 41)},
    WITH_KEEPER: {"enforce_quota": True},
}
"""The arguments of `Replicas` for each kind of scenario."""

_NAMES = (b"a", b"b", b"c", b"Z-_:9")
_ODD_NAMES = (b"", b".", b"..", b"x.y", b"\xc3\xa4", b"\xff", b"\0", b"/x", b"x/", b"a b")
_ODD_PATHS = (b"", b"a", b"x/a", b"//", b"/zookeeper", b"/zookeeper/config", b"/zookeeper/quota", b"/none")
_ACLS = (
    *(OPEN_ACL, (Acl(1, "world", "anyone"),), (Acl(31, "ip", "10.0.0.1"),), (Acl(31, "ip", "10.0.0.0/8"),)),
    *(((31, "auth", None),), ((30, "digest", "user:x"), (1, "ip", "10.0.0.2")), ((31, "none", ""),), (), None),
)
_TTLS_MS = (100, 100, 1, 0, -1, TTL_MS_MAX, TTL_MS_MAX + 1, -(1 << 63))


class Frames(Verbs[bytes]):
    """Each method returns the frame of its request."""

    def __init__(self) -> None:
        self.xid = 0

    def _do(self, opcode: int, body: bytes) -> bytes:
        self.xid = self.xid + 1 if self.xid < TOP else -TOP - 1
        return frame(self.xid, opcode, body)


def frame(xid: int, opcode: int, body: bytes) -> bytes:
    return jute.buffer(jute.int32(xid) + jute.int32(opcode) + body)


@dataclass
class _Client:
    """A connection's number and server, and the bytes that its client has sent and the server has not yet received."""

    number: int
    server: int
    unsent: bytes = b""
    frames: Frames = field(default_factory=Frames)


def run(kind: str, seed: int, steps: int = 60) -> Replicas:
    """Run a scenario. Odd seeds have a learner, and the seed also decides the share of unusual requests."""
    replicas = Replicas({"has_learner": bool(seed % 2), **KINDS[kind]})
    oddness = (0.3, 0.1, 0.5)[seed % 3]
    _Scenario(replicas, Random(f"{kind} {seed}"), oddness, has_keeper=kind == WITH_KEEPER).run(steps)
    return replicas


class _Scenario:
    def __init__(self, replicas: Replicas, random: Random, oddness: float, *, has_keeper: bool) -> None:
        self._has_keeper = has_keeper
        self._replicas, self._do = replicas, replicas.do
        self._random, self._oddness = random, oddness
        self._servers = range(len(replicas.servers))
        self._clients: list[_Client] = []

    def run(self, count: int) -> None:
        for server in ([*self._servers] * 4)[:4]:
            self._connect(server)
        self._finish()
        weights: dict[Callable[[], None] | str, float] = {self._ask: 36, self._read: 14, "seal": 8, "commit": 8}
        weights |= {self._finish: 12, self._wait: 8, self._upset: 6 * self._oddness, self._connect: 4}
        if len(self._servers) > 1:
            weights |= {"forward": 12, "learn": 8}
        for step in self._random.choices(list(weights), list(weights.values()), k=count):
            if isinstance(step, str):
                self._do(step)
            else:
                step()
        self._finish()
        for number in range(len(self._replicas.connections)):
            self._do("read", number)

    # --- steps ------------------------------------------------------------------------------------

    def _connect(self, server: int | None = None) -> None:
        random, connections = self._random, self._replicas.connections
        self._clients = [each for each in self._clients if connections[each.number].state != ConnectionState.ENDED]
        del self._clients[:-5]
        resumes = server is None and self._is_odd()
        session_id = random.choice(connections).session_id if resumes else 0
        client = _Client(len(connections), random.choice(self._servers) if server is None else server)
        client.frames.xid = TOP - 5 if self._is_odd() else 0
        self._clients.append(client)
        self._do("connect", client.server, f"10.0.0.{random.randint(1, 2)}", random.randrange(1 << 16))
        request = ConnectRequest(0, 0, random.choice((4_000, 30_000, 30_000)), session_id, bytes(16), False)
        self._do("receive", client.server, [(client.number, jute.buffer(request.encode()))])
        if session_id:  # The releases did not sync a resumed session, so let that complete before it asks anything.
            for _ in range(3):
                self._finish()

    def _ask(self) -> None:
        random = self._random
        server = random.choice(self._servers)
        arrivals, connections = [], self._replicas.connections
        # If several clients send behind their ConnectRequests, the releases serve them in another order.
        connecting = [each for each in self._clients if connections[each.number].state == ConnectionState.CONNECTING]
        for client in self._clients:
            if client.server == server and random.random() < 0.6 and client not in connecting[1:]:
                client.unsent += b"".join([self._request(client) for _ in range(random.choice((1, 1, 2, 3, 5, 17)))])
                cut = random.randint(1, len(client.unsent)) if random.random() < 0.1 else len(client.unsent)
                arrivals.append((client.number, client.unsent[:cut]))
                client.unsent = client.unsent[cut:]
        self._do("receive", server, arrivals)

    def _read(self) -> None:
        for client in self._clients:
            if self._random.random() < 0.8:
                self._do("read", client.number)

    def _finish(self) -> None:
        """Complete everything that is in flight."""
        self._do("forward")
        self._do("seal")
        while self._replicas.sealed:
            self._do("commit")
        self._do("learn")

    def _wait(self) -> None:
        self._do("wait", 3_000 if self._is_odd() else self._random.choice((1, 1, 7, 300)))

    def _upset(self) -> None:
        # A pause lasts a whole tick, because up to 0.7.0 it also shifted the ticks to which timeouts are rounded.
        steps = [("drop", self._random.choice(self._clients).number), ("extend_sessions", 2_000), ("wait", 61_000)]
        self._do(*self._random.choice(steps if len(self._servers) > 1 else [*steps, ("fill_disk",)]))
        self._connect()

    # --- requests ---------------------------------------------------------------------------------

    def _is_odd(self) -> bool:
        return self._random.random() < self._oddness

    def _path(self) -> bytes:
        random = self._random
        if self._is_odd():
            return random.choice((*_ODD_PATHS, *ZNODES, *ZNODES, b"/a/c", b"/c"))
        newest = list(self._replicas.servers[0].tree.records)[-3:]
        return random.choice((b"/", b"/a", b"/b", b"/leaf/x", b"/old", b"/full", *newest))

    def _new_path(self) -> bytes:
        return self._path().removesuffix(b"/") + b"/" + self._random.choice(_ODD_NAMES if self._is_odd() else _NAMES)

    def _data(self) -> bytes | None:
        size = self._random.choice((-1, -1, 300, 4_024, 4_025, 8_120, 8_200) if self._is_odd() else (0, 1, 20))
        return None if size < 0 else self._random.randbytes(size)

    def _request(self, client: _Client) -> bytes:
        random, say, path = self._random, client.frames, self._path()
        if self._has_keeper and random.random() < 0.4:
            whole = say._do(*self._keeper_request())
            return self._spoil(whole) if self._is_odd() and random.random() < 0.3 else whole
        if self._is_odd():
            return self._odd_request(say, path)
        tree = self._replicas.servers[client.server].tree
        version = tree.stat(path).version if path in tree.records and random.random() < 0.3 else -1
        choices = (
            lambda: random.choice((say.get_data, say.exists, say.get_children))(path, random.random() < 0.3),
            lambda: say.set_data(path, self._data(), version),
            lambda: random.choice((say.create, say.create2))(self._new_path(), self._data(), random.randrange(4)),
            lambda: say.delete(self._new_path()),
            lambda: say.multi(*[self._operation() for _ in range(random.randrange(4))]),
        )
        return random.choices(choices, (3, 3, 3, 1, 1))[0]()

    def _keeper_request(self) -> keeper.Request:
        random = self._random
        writes, reads = ([make() for _ in range(3)] for make in (self._keeper_write, self._keeper_read))
        flags = keeper.read(Opcode.GET_DATA, FEATURE_FLAGS)
        return random.choice((*writes, *reads[:2], keeper.multi(*writes), keeper.multi_read(*reads), flags))

    def _keeper_write(self) -> keeper.Request:
        random, path = self._random, self._random.choice((self._path, self._new_path))()
        version, limit = random.choice((-1, -1, 0, TOP)), random.choice((0, 2, keeper.NO_LIMIT))
        stat = keeper.ANY_STAT._replace(**{random.choice(keeper.ANY_STAT._fields): random.randrange(2)})
        # Up to 0.8.0, createIfNotExists needed the parent's permission even if the znode existed.
        tree = self._replicas.servers[0].tree
        created = b"/none" if path in tree.records and tree.acl(parent_of(path)) != OPEN_ACL else path
        return random.choice(
            (
                keeper.check_not_exists(path, version),
                keeper.check_stat(path, stat, version),
                keeper.create_if_not_exists(created, self._data() or b"", random.choice((0, 0, 0, 1, 2))),
                keeper.try_remove(path, version),
                keeper.remove_recursive(path, limit),
            )
        )

    def _keeper_read(self) -> keeper.Request:
        random, path, watch = self._random, self._path(), self._is_odd()
        kind = random.choice((0, 1, 2, 255))
        return random.choice(
            (
                keeper.filtered_list(path, kind, watch),
                keeper.list_with(path, kind, stat=not self._is_odd(), data=not self._is_odd(), watch=watch),
                keeper.list_recursive(path, random.choice((0, 2, keeper.NO_LIMIT))),
                keeper.read(random.choice((Opcode.EXISTS, Opcode.GET_DATA, Opcode.GET_CHILDREN2)), path, watch),
            )
        )

    def _operation(self) -> Op:
        random, path, new = self._random, self._path(), self._new_path()
        version = random.randint(0, 1) if self._is_odd() else -1
        usual = (
            Ops.set_data(path, self._data(), version),
            Ops.check(path, version),
            Ops.create(new, self._data(), random.randrange(5), random.choice((Opcode.CREATE, Opcode.CREATE2))),
        )
        odd = (
            Ops.delete(random.choice((path, new)), version),
            Op(Opcode.CREATE, CreateRequest(new, b"", random.choice(_ACLS), random.choice((2, 2, 5)))),
            Op(Opcode.CREATE_TTL, CreateTtlRequest(new, b"", OPEN_ACL, random.randrange(7), random.choice(_TTLS_MS))),
        )
        return random.choice(odd if self._is_odd() else usual)

    def _odd_request(self, say: Frames, path: bytes) -> bytes:
        random, new = self._random, self._new_path()
        quota, limit = (
            b"/zookeeper/quota/a",
            random.choice((b"count=3,bytes=-1=;countHardLimit=3", b"count=-1,byteHardLimit=30")),
        )
        parts = quota + b"/zookeeper_limits", quota + b"/zookeeper_stats"
        choices = (
            (6, lambda: say.get_data(path, watch=True)),
            (3, lambda: say.exists(random.choice((path, new)), watch=True)),
            (4, lambda: say.get_children2(path, watch=True)),
            (2, lambda: say.add_watch(path, random.randrange(2))),
            (2, lambda: random.choice((say.remove_watches, say.check_watches))(path, random.randrange(7))),
            (1, lambda: say.set_watches(SetWatches(random.randrange(20), (path,), (new,), (self._path(),)))),
            (1, lambda: say.set_watches(SetWatches2(1 << 62, (path,), (), (), (new,), (self._path(),)))),
            (3, lambda: random.choice((say.get_acl, say.get_ephemerals, say.get_all_children_number))(path)),
            (0.5, say.who_am_i),
            (0.5, lambda: frame(8, Opcode.RECONFIG, ReconfigRequest(None, None, None, -1).encode())),
            (0.2, lambda: frame(9, Opcode.SASL, SaslPacket(b"").encode())),
            (1, lambda: frame(10, random.choice((Opcode.CHECK, Opcode.DELETE_CONTAINER)), jute.buffer(path))),
            (0.5, lambda: frame(11, random.choice((TOP, -TOP - 1)), b"")),
            (4, lambda: say.delete(path)),
            (4, lambda: say.create(new, self._data(), random.choice((1, 3)))),
            (2, lambda: say.create2(new, self._data(), 0, random.choice(_ACLS))),
            (1, lambda: say.create(random.choice((path, b"a", b"//a")), b"", random.choice((0, 2, 99)))),
            (1, lambda: say.create_container(new)),
            (1, lambda: say.create_ttl(new, random.choice(_TTLS_MS), random.choice((5, 6, 0)))),
            (3, lambda: say.set_acl(path, random.choice(_ACLS))),
            (2, lambda: say.set_data(path, b"", random.choice((-2, 0, 1, TOP)))),
            (1, lambda: say.multi_read(Ops.get_data(path), Ops.get_children(path))),
            (2, lambda: say.sync(path)),
            (1, lambda: frame(7, HISTORY, b"")),
            (3, lambda: frame(XID_PING, Opcode.PING, b"")),
            (1, lambda: frame(XID_AUTH, Opcode.AUTH, AuthPacket(0, "digest", b"user:pw" + path).encode())),
            (2, lambda: say.create(quota) + say.create(parts[0], limit) + say.create(parts[1], b"count=0,bytes=0")),
            (1, lambda: say.delete(parts[0]) + say.delete(parts[1]) + say.delete(quota)),
            (0.5, say.close),
            (0.3, lambda: jute.int32(random.choice((-1, 0, 7, TOP))) + say.get_data(path)[4:]),
            (8, lambda: self._spoil(random.choice((say.get_data, say.set_data, say.create, say.delete))(path))),
            (2, lambda: self._spoil(say.multi(self._operation(), self._operation()))),
        )
        ((_, make),) = random.choices(choices, [weight for weight, _ in choices])
        return make()

    def _spoil(self, whole: bytes) -> bytes:
        """Return a frame of valid length whose body is truncated, too long, or contains a wrong length."""
        random, head, body = self._random, whole[4:12], whole[12:]
        length = int.from_bytes(body[:4])
        at = random.choice((0, 4 + length))
        wrong = jute.int32(random.choice((-1, -2, 0, length + 1, len(body), TOP, -TOP - 1)))
        spoilt = (
            body[: random.randrange(len(body))],
            body + bytes(random.randint(1, 4)),
            body[:at] + wrong + body[at + 4 :],
        )
        return jute.buffer(head + random.choice(spoilt))
