"""A random scenario of clients, disk and clock, on a standalone server or on a leader and its learner.

The seed decides everything, so two scenarios with one seed get the same bytes as long as their replicas behave alike.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any

from tests.replica.client import Ops, Verbs
from zkstore.model import apply, record
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, CreateTxn
from zkstore.protocol import jute
from zkstore.protocol.history import HISTORY
from zkstore.protocol.messages import Forwards, LinkMessage
from zkstore.protocol.opcodes import XID_AUTH, XID_PING, Opcode
from zkstore.protocol.records import AuthPacket, ConnectRequest
from zkstore.protocol.segment import Segment
from zkstore.replica.connection import ClientConnection
from zkstore.replica.proposal import Proposal
from zkstore.replica.replica import Replica
from zkstore.replica.role import NoPeers
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.waiting import ConnectionState, HistoryRead

_TOP = 2**31 - 1
_LINK, _LEARNER_ID = 7, 2
_ZNODES: dict[bytes, tuple[bytes | None, dict[str, int]]] = {
    b"/a": (b"a", {}),
    b"/b": (None, {}),
    b"/a/b": (b"", {}),
    b"/leaf": (b"", {}),
    b"/leaf/x": (b"x", {}),
    b"/long": (b"l" * 4_100, {}),
    b"/large": (b"L" * 8_200, {}),
    b"/old": (b"", {"version": _TOP - 3, "cversion": _TOP - 3}),
    b"/full": (b"", {"version": -4, "cversion": -6}),  # Its sequence counter is just below 2**31.
}
_NAMES = (b"a", b"b", b"c", b"Z-_:9")
_ODD_NAMES = (b"", b".", b"..", b"x.y", b"\xc3\xa4", b"\xff", b"\0", b"/x", b"x/", b"a b")
_ODD_PATHS = (b"", b"a", b"x/a", b"//", b"/zookeeper", b"/zookeeper/config", b"/zookeeper/quota", b"/none")
_ACLS = (OPEN_ACL, (Acl(1, "world", "anyone"),), (Acl(31, "ip", "10.0.0.1"),), (Acl(31, "ip", "10.0.0.0/8"),))


def _tree() -> Tree:
    tree = Tree.new()
    for zxid, (path, (data, counts)) in enumerate(_ZNODES.items(), 1):
        apply.apply(tree, zxid, CreateTxn(CREATE, 0, 0, 0, path, data, None, 0))
        tree.put(path, record.make(data, tree.stat(path)._replace(**counts), OPEN_ACL))
    tree.seal()
    return tree


class Frames(Verbs[bytes]):
    """Each method returns the frame of its request."""

    def __init__(self) -> None:
        self.xid = 0

    def _do(self, opcode: int, body: bytes) -> bytes:
        self.xid = self.xid + 1 if self.xid < _TOP else -_TOP - 1
        return frame(self.xid, opcode, body)


def frame(xid: int, opcode: int, body: bytes) -> bytes:
    return jute.buffer(jute.int32(xid) + jute.int32(opcode) + body)


class Link(NoPeers):
    """The messages from one server to the other, in order. A zxid stands for a commit."""

    def __init__(self) -> None:
        self.sent: deque[Any] = deque()

    def relay(self, link: int, message: LinkMessage) -> None:
        self.sent.append(message)


class Audit:
    """Records its last call."""

    def __call__(self, proposals: Sequence[Proposal], *, has_failed: bool = False) -> None:
        self.told = has_failed, list(proposals)


@dataclass
class FakeClient:
    """A client, and the bytes that it has sent and the server has not yet received."""

    replica: Replica
    connection: ClientConnection
    unsent: bytes = b""
    frames: Frames = field(default_factory=Frames)


class Scenario:
    """One scenario. `oddness` is the share of unusual requests, and `settings` go to the replicas."""

    def __init__(
        self, seed: int | str, *, has_learner: bool, oddness: float, audits: bool = False, **settings: Any
    ) -> None:
        self._random = Random(seed)
        self._oddness = oddness
        self.clients: list[FakeClient] = []
        self.sealed: deque[Segment] = deque()
        self.lookups: deque[HistoryRead] = deque()
        self.up, self.down = Link(), Link()
        self.leader = self._replica(1, audits, settings)
        self.leading = self.leader.lead(1, self.down) if has_learner else self.leader.lead()
        self.learner = self._replica(_LEARNER_ID, audits, settings) if has_learner else None
        self.learning = None if self.learner is None else self.learner.follow(self.up, _LINK, 1)
        self.replicas = [each for each in (self.leader, self.learner) if each is not None]

    def _replica(self, server_id: int, audits: bool, settings: dict[str, Any]) -> Replica:
        chosen = ReplicaSettings(server_id=server_id, **settings)
        replica = Replica(_tree(), chosen, now_ms=1_000, time_ms=1 << 40, last_crc=0, make_password=partial(bytes, 16))
        replica.read_history = self.lookups.append
        if audits:
            replica.audit = Audit()
        return replica

    def state(self) -> list[object]:
        """Return all state and output of the replicas."""
        connections = [client.connection for client in self.clients]
        return [*self.replicas, connections, self.sealed, self.up, self.down]

    def steps(self, count: int) -> Iterator[str]:
        """Run random steps, and yield the name of each."""
        for replica in (self.replicas * 4)[:4]:
            self._connect(replica)
        self.finish()
        yield "the beginning"
        weights: dict[Callable[[], None], float] = {self._ask: 36, self._read: 14, self._seal: 8, self._commit: 8}
        weights |= {self.finish: 8, self._wait: 8, self._upset: 20 * self._oddness, self._connect: 2}
        if self.learner is not None:
            weights |= {self._forward: 12, self._learn: 8}
        for step in self._random.choices(list(weights), list(weights.values()), k=count):
            step()
            for replica in self.replicas:
                replica.resume_clients()
            yield step.__name__
        self.finish()
        yield "the end"

    # --- steps ------------------------------------------------------------------------------------

    def _connect(self, replica: Replica | None = None) -> None:
        random = self._random
        self.clients = [client for client in self.clients if client.connection.state is not ConnectionState.ENDED][-5:]
        session_id = random.choice(self.clients).connection.session_id if self.clients and self._is_odd() else 0
        replica = replica or random.choice(self.replicas)
        connection = replica.open_connection((f"10.0.0.{random.randint(1, 2)}", random.randrange(1 << 16)))
        if self._is_odd():
            connection.unsent_bytes_max = 400
        client = FakeClient(replica, connection)
        client.frames.xid = _TOP - 5 if self._is_odd() else 0
        self.clients.append(client)
        request = ConnectRequest(0, 0, random.choice((4_000, 30_000, 30_000)), session_id, bytes(16), False)
        replica.receive(connection, jute.buffer(request.encode()))

    def _ask(self) -> None:
        random = self._random
        replica = random.choice(self.replicas)
        arrivals = []
        for client in self.clients:
            if client.replica is replica and random.random() < 0.6:
                requests = [self._request(client) for _ in range(random.choice((1, 1, 1, 2, 3, 5, 11)))]
                # Python handles all that follows an unusual request. If requests arrive singly, the C code sees each.
                for piece in requests if random.random() < 0.5 else [b"".join(requests)]:
                    client.unsent += piece
                    cut = random.randint(1, len(client.unsent)) if random.random() < 0.1 else len(client.unsent)
                    arrivals.append((client.connection, client.unsent[:cut]))
                    client.unsent = client.unsent[cut:]
        if len(arrivals) == 1:
            replica.receive(*arrivals[0])
        else:
            replica.receive_all(arrivals)

    def _read(self) -> None:
        """Do what the client port does once all output is sent."""
        while self.lookups:
            self.lookups.popleft().reply(0, b"the past")
        for client in self.clients:
            connection = client.connection
            if self._random.random() < 0.8:
                connection.out.clear()
                connection.out_bytes = 0
                client.replica.ready.pop(connection, None)
                if connection.paused and not client.replica.is_blocked(connection):
                    client.replica.receive(connection, b"")

    def _seal(self) -> None:
        if (sealed := self.leading.next_segment()) is not None:
            self.sealed.append(sealed)
            if self.learner is not None:
                self.down.sent.append([sealed, self.leading.claims.get(_LINK, ())])

    def _commit(self) -> None:
        if self.sealed:
            zxid = self.sealed.popleft().last_zxid
            self.leader.commit_to(zxid)
            if self.learner is not None:
                self.down.sent.append(zxid)

    def _forward(self) -> None:
        if self.learning is not None:
            self.learning.send()
        while self.up.sent:
            message = self.up.sent.popleft()
            if isinstance(message, Forwards) and self._is_odd():
                *others, last = message.forwards
                changes: dict[str, Any] = self._random.choice(({"xid": 1 << 40}, {"xid": 1 << 63}, {"port": 1}))
                message = message._replace(forwards=(*others, last._replace(**changes)))
            self.leading.on_message(_LINK, _LEARNER_ID, message)

    def _learn(self) -> None:
        while self.down.sent and self.learner is not None and self.learning is not None:
            message = self.down.sent.popleft()
            if isinstance(message, int):
                self.learner.commit_to(message)
            elif isinstance(message, list):
                self.learner.learn(*message)
            else:
                self.learning.on_message(message)

    def finish(self) -> None:
        """Complete everything that is in flight."""
        self._forward()
        self._seal()
        while self.sealed:
            self._commit()
        self._learn()

    def _wait(self) -> None:
        by_ms = 3_000 if self._is_odd() else self._random.choice((1, 1, 7, 300))
        for replica in self.replicas:
            replica.now_ms += by_ms
            replica.time_ms += by_ms
            replica.tick()

    def _upset(self) -> None:
        kind = self._random.randrange(5)
        if kind == 0:
            self._random.choice(self.clients).connection.on_socket_closed()
        elif kind == 1:
            self.leader.extend_sessions(500)
        elif kind == 2:
            self.leader.is_memory_tight = not self.leader.is_memory_tight
            self.leading.on_memory_changed()
        elif kind == 3 and self.learner is None:
            self.sealed.clear()
            self.leading.abort_proposals()
        else:
            self._connect()

    # --- requests ---------------------------------------------------------------------------------

    def _is_odd(self) -> bool:
        return self._random.random() < self._oddness

    def _path(self) -> bytes:
        random = self._random
        if self._is_odd():
            return random.choice((*_ODD_PATHS, *_ZNODES, *_ZNODES, b"/a/c", b"/c"))
        return random.choice((b"/", b"/a", b"/b", b"/leaf/x", b"/old", b"/full", *list(self.leader.tree.records)[-2:]))

    def _new_path(self) -> bytes:
        return self._path().removesuffix(b"/") + b"/" + self._random.choice(_ODD_NAMES if self._is_odd() else _NAMES)

    def _data(self) -> bytes | None:
        size = self._random.choice((-1, -1, 300, 4_024, 4_025, 8_120, 8_200) if self._is_odd() else (0, 1, 20))
        return None if size < 0 else self._random.randbytes(size)

    def _request(self, client: FakeClient) -> bytes:
        random, say, path = self._random, client.frames, self._path()
        if self._is_odd():
            return self._odd_request(say, path)
        kind = random.random()
        if kind < 0.35:
            return say.get_data(path)
        if kind < 0.7:
            path = random.choice((path, b"/leaf", b"/leaf/x"))  # Where nothing is being created.
            knows_version = path in client.replica.tree.records and random.random() < 0.2
            return say.set_data(path, self._data(), client.replica.tree.stat(path).version if knows_version else -1)
        return random.choice((say.create, say.create2))(self._new_path(), self._data(), random.choice((0, 2, 2)))

    def _odd_request(self, say: Frames, path: bytes) -> bytes:
        random, new = self._random, self._new_path()
        quota, limit = b"/zookeeper/quota/a", random.choice((b"count=3,bytes=-1", b"count=-1,byteHardLimit=30"))
        parts = quota + b"/zookeeper_limits", quota + b"/zookeeper_stats"
        choices = (
            (6, lambda: say.get_data(path, watch=True)),
            (3, lambda: say.exists(random.choice((path, new)), watch=True)),
            (4, lambda: say.get_children2(path, watch=True)),
            (2, lambda: say.add_watch(path, random.randrange(2))),
            (1, lambda: say.remove_watches(path, 3)),
            (4, lambda: say.delete(path)),
            (4, lambda: say.create(new, self._data(), random.choice((1, 3)))),
            (2, lambda: say.create2(new, self._data(), 0, random.choice(_ACLS))),
            (1, lambda: say.create(random.choice((path, b"a", b"//a")), b"", random.choice((0, 2, 99)))),
            (1, lambda: say.create_container(new)),
            (1, lambda: say.create_ttl(new, 100)),
            (3, lambda: say.set_acl(path, random.choice(_ACLS))),
            (2, lambda: say.set_data(path, b"", random.choice((-2, 0, 1, _TOP)))),
            (2, lambda: say.multi(Ops.set_data(path, b"m"), Ops.create(new), Ops.check(path, random.randint(-1, 0)))),
            (1, lambda: say.multi_read(Ops.get_data(path), Ops.get_children(path))),
            (2, lambda: say.sync(path)),
            (1, lambda: frame(7, HISTORY, b"")),
            (3, lambda: frame(XID_PING, Opcode.PING, b"")),
            (1, lambda: frame(XID_AUTH, Opcode.AUTH, AuthPacket(0, "digest", b"user:" + path).encode())),
            (0.5, lambda: say.create(quota) + say.create(parts[0], limit) + say.create(parts[1], b"count=0,bytes=0")),
            (1, lambda: say.delete(parts[0]) + say.delete(parts[1]) + say.delete(quota)),
            (0.5, say.close),
            (0.3, lambda: jute.int32(random.choice((-1, 0, 7, _TOP))) + say.get_data(path)[4:]),
            (8, lambda: self._spoil(random.choice((say.get_data(path), say.set_data(path, b"x"), say.create(new))))),
        )
        ((_, make),) = random.choices(choices, [weight for weight, _ in choices])
        return make()

    def _spoil(self, whole: bytes) -> bytes:
        """Return a frame of valid length whose body is truncated, too long, or contains a wrong length."""
        random, head, body = self._random, whole[4:12], whole[12:]
        length = int.from_bytes(body[:4])
        at = random.choice((0, 4 + length))
        wrong = jute.int32(random.choice((-1, -2, 0, length + 1, len(body), _TOP, -_TOP - 1)))
        spoilt = (
            body[: random.randrange(len(body))],
            body + bytes(random.randint(1, 4)),
            body[:at] + wrong + body[at + 4 :],
        )
        return jute.buffer(head + random.choice(spoilt))
