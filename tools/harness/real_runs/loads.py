"""The loads that zkstore's own client puts on real servers. Each test chooses from the table `LOADS`.

These loads need only a client port, so they also work on Apache's servers. A test that reads the servers' transaction
logs uses `run.RecordedRun` instead, with the simulator's recording clients.
"""

import struct
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import pairwise
from random import Random
from typing import Any, Final, NamedTuple

import trio

from tools.harness.load import Address
from tools.harness.load_requests import EPHEMERAL, connect_request, create_request
from tools.harness.real_runs.tree_comparison import USER
from zkstore.client import OPEN_ACL, Acl, Client, Watch, connect
from zkstore.errors import BadVersionError, ClientError, ConnectionLossError, RequestError, ZkStoreError

ROOT: Final = "/load"
COUNTER: Final = f"{ROOT}/counter"
PRESENT: Final = f"{ROOT}/present"
WRITTEN: Final = f"{ROOT}/written"
_QUEUE: Final = f"{ROOT}/lock"
_GUARDED: Final = f"{ROOT}/guarded"

_SESSION_MS: Final = 15_000
"""The session timeout. It is longer than any pause of a busy machine."""

_START_MS_MAX: Final = 60_000
_PAUSE_S: Final = 0.01
_LOCK_WAIT_S: Final = 0.5
"""How long a client waits for the lock before it checks again whether to stop."""

_SHOWN_MAX: Final = 5
_SHORT_SESSION_MS: Final = 4_000
_ABANDONED_SESSION_MS: Final = 1_000
_REQUEST_TIMEOUT_S: Final = 10.0
_SESSION_REQUESTS_MAX: Final = 400
_PLACES: Final = 8
_CONNECTED: Final = struct.Struct(">i4xi")

_WRITERS_OWN: Final = (Acl(31, "auth", ""), Acl(1, "world", "anyone"))
_ACLS: Final = (OPEN_ACL, OPEN_ACL, _WRITERS_OWN, (Acl(31, "ip", "127.0.0.0/8"),))
_ZNODE_KINDS: Final[Sequence[dict[str, Any]]] = (
    {},
    {},
    {"ephemeral": True},
    {"sequential": True},
    {"container": True},
    {"ttl_ms": 3000},
)


class LockHold(NamedTuple):
    """An interval in which a client knew that it held the lock."""

    since_s: float
    until_s: float
    name: str


@dataclass
class AcknowledgedWrites:
    """What the clients know about the tree from their replies.

    Attributes:
        possible_values: each znode's possible values, where None means missing. There is one value if the last write
            was acknowledged. If the connection was lost first, the previous value is possible too.
        counts: for each value of the counter, the client whose increment to it was acknowledged.
        ephemerals: the owner of each ephemeral znode that must exist while its client lives.
        acknowledged_s: when writes were acknowledged.
        holds: the completed intervals in which the lock was held.
        problems: the anomalies that clients have seen.
    """

    possible_values: dict[str, set[bytes | None]] = field(default_factory=dict)
    counts: dict[int, str] = field(default_factory=dict)
    ephemerals: dict[str, int] = field(default_factory=dict)
    acknowledged_s: list[float] = field(default_factory=list)
    holds: list[LockHold] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    async def write[T](self, path: str, value: bytes | None, request: Awaitable[T]) -> T:
        """Await and record a write to a znode that has one writer. Until the reply, the old value is possible too."""
        values = self.possible_values.setdefault(path, {None})
        values.add(value)
        reply = await request
        self.possible_values[path] = {value}
        self.acknowledged()
        return reply

    def acknowledged(self) -> None:
        """Record that a write was acknowledged."""
        self.acknowledged_s.append(trio.current_time())

    def counted(self, value: int, name: str) -> None:
        """Record that this client's write incremented the counter to `value`."""
        self.acknowledged()
        if value in self.counts:
            self.problems.append(f"{self.counts[value]} and {name} were both told that they had counted to {value}")
        self.counts[value] = name

    def longest_gap_s(self, since_s: float, until_s: float) -> float:
        """Return the longest gap between acknowledged writes that overlaps the given interval."""
        times = [*sorted(self.acknowledged_s), until_s]
        return max(
            (later - earlier for earlier, later in pairwise(times) if later >= since_s), default=until_s - since_s
        )

    def overlapping_holds(self) -> list[str]:
        """Describe the first few times that two clients held the lock at once."""
        return [
            f"{one.name} and {other.name} held the lock at once, for {1000 * (one.until_s - other.since_s):.1f} ms"
            for one, other in pairwise(sorted(self.holds))
            if other.since_s < one.until_s
        ][:_SHOWN_MAX]


class LoadClient:
    """A session with an ephemeral znode, which repeats one step in a loop.

    After a connection loss it continues with the next step. It never retries a write whose outcome is unknown.

    Attributes:
        name: identifies the client in records, and names its ephemeral znode.
        client: its session, once connected.
    """

    def __init__(self, name: str, load: ClientLoad, random: Random) -> None:
        self.name = name
        self.client: Client | None = None
        self._load = load
        self._record = load.record
        self._random = random
        self._rests = trio.Event()
        self._is_at_rest = trio.Event()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run steps until `rest` is called, and keep the session alive until cancelled."""
        session = connect(
            hosts(self._load.servers),
            timeout_ms=_SESSION_MS,
            connect_timeout_ms=_START_MS_MAX,
            rng=Random(self._random.random()),
        )
        try:
            async with session as client:
                self.client = client
                path = f"{PRESENT}/{self.name}"
                await client.create(path, ephemeral=True)
                self._record.ephemerals[path] = client.session_id
                task_status.started()
                await self._work(client)
                self._is_at_rest.set()
                await trio.sleep_forever()
        except ZkStoreError as error:
            self._record.problems.append(f"{self.name} had to end: {type(error).__name__}: {error}")
            self._is_at_rest.set()

    async def rest(self) -> None:
        """Stop sending requests, and wait for the current step to finish."""
        self._rests.set()
        await self._is_at_rest.wait()

    async def _work(self, client: Client) -> None:
        while not self._rests.is_set():
            try:
                await self._step(client)
                await trio.sleep(self._random.uniform(0, 2 * _PAUSE_S))
            except ConnectionLossError:
                pass

    async def _step(self, client: Client) -> None:
        raise NotImplementedError


class PlainWriter(LoadClient):
    """Creates znodes, and changes or deletes some of them."""

    _written = 0

    async def _step(self, client: Client) -> None:
        self._written += 1
        path = f"{WRITTEN}/{self.name}-{self._written}"
        write = self._record.write
        first, second = self._random.randbytes(8), self._random.randbytes(20)
        await write(path, first, client.create(path, first))
        if self._random.random() < 0.5:
            await write(path, second, client.set(path, second, version=0))
        if self._random.random() < 0.3:
            await write(path, None, client.delete(path))


class CountingClient(LoadClient):
    """Increments a shared counter. Its value must equal its version, so a lost update shows."""

    async def _step(self, client: Client) -> None:
        data, stat = await client.get(COUNTER)
        if data != b"%d" % stat.version:
            self._record.problems.append(f"the counter is {data!r} after {stat.version} changes")
        try:
            await client.set(COUNTER, b"%d" % (stat.version + 1), version=stat.version)
        except BadVersionError:
            return
        self._record.counted(stat.version + 1, self.name)


class LockingClient(LoadClient):
    """Takes a lock with ephemeral sequential znodes, writes a value, and releases the lock."""

    _since_s: float | None = None

    async def _step(self, client: Client) -> None:
        await client.sync(_QUEUE)  # the last request may have been applied without a reply
        line = sorted(await client.children(_QUEUE), key=lambda name: name[-10:])
        mine = [name for name in line if name.startswith(f"{self.name}-")]
        if self._since_s is not None and mine[:1] != line[:1]:
            self._record.problems.append(f"{self.name} lost the lock while its session lived; the queue is {line}")
            self._since_s = None
        if not mine:
            await client.create(f"{_QUEUE}/{self.name}-", ephemeral=True, sequential=True)
            self._record.acknowledged()
        elif mine[0] != line[0]:
            await self._wait_for(client, line[line.index(mine[0]) - 1])
        else:
            await self._hold(client, mine[0])

    async def _hold(self, client: Client, place: str) -> None:
        self._since_s = self._since_s or trio.current_time()
        await client.set(_GUARDED, self.name.encode())
        self._record.acknowledged()
        self._record.holds.append(LockHold(self._since_s, trio.current_time(), self.name))
        self._since_s = None
        await client.delete(f"{_QUEUE}/{place}")
        self._record.acknowledged()

    async def _wait_for(self, client: Client, before: str) -> None:
        with Watch() as watch, trio.move_on_after(_LOCK_WAIT_S):
            if await client.exists(f"{_QUEUE}/{before}", watch=watch) is not None:
                await watch.receive()


class WatchingClient(LoadClient):
    """Reads the counter whenever its watch fires.

    Attributes:
        seen: the counter's version at the last read.
    """

    seen = -1

    async def _work(self, client: Client) -> None:
        self._is_at_rest.set()  # it has no writes to finish
        while True:
            try:
                with Watch() as watch:
                    _, stat = await client.get(COUNTER, watch=watch)
                    if stat.version < self.seen:
                        self._record.problems.append(
                            f"{self.name} saw the counter go from {self.seen} to {stat.version}"
                        )
                    self.seen = stat.version
                    await watch.receive()
            except ConnectionLossError:
                pass


class MixedWriter(LoadClient):
    """Sends all kinds of writes in short sessions. It uses few znodes, so that many requests fail."""

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Write until cancelled."""
        task_status.started()
        while True:
            await self._load.unpaused.wait()
            servers = self._random.sample(self._load.servers, self._random.randint(1, len(self._load.servers)))
            if self._random.random() < 0.2:
                await self._vanish(servers[0])
                continue
            with suppress(ClientError):
                async with connect(hosts(servers), timeout_ms=_SHORT_SESSION_MS, auth=[USER]) as client:
                    await self._work(client)

    async def _work(self, client: Client) -> None:
        """Send a random number of requests one at a time, or fewer if the connection is lost."""
        writes = (self._create, self._create, self._set, self._set, self._delete, self._set_acl, self._transact)
        for _ in range(self._random.randrange(_SESSION_REQUESTS_MAX)):
            await self._load.unpaused.wait()
            write: Callable[[Client], Awaitable[Any]] = self._random.choice(writes)
            try:
                with trio.fail_after(_REQUEST_TIMEOUT_S):
                    await write(client)
                self._load.outcomes["done"] += 1
            except RequestError as error:
                self._load.outcomes[type(error).__name__] += 1
            except (ConnectionLossError, trio.TooSlowError) as error:
                self._load.outcomes[type(error).__name__] += 1
                return

    async def _vanish(self, server: Address) -> None:
        """Create an ephemeral znode, and abandon its session without closing it."""
        with trio.move_on_after(_REQUEST_TIMEOUT_S), suppress(OSError, trio.BrokenResourceError):
            async with await trio.open_tcp_stream(*server) as stream:
                await stream.send_all(connect_request(_ABANDONED_SESSION_MS))
                reply = await stream.receive_some()
                if len(reply) >= _CONNECTED.size and _CONNECTED.unpack_from(reply)[1] > 0:
                    path = f"{self._place()}/left-{self._random.randrange(1000)}"
                    await stream.send_all(create_request(1, path.encode(), b"", EPHEMERAL))
                    await stream.receive_some()

    def _place(self) -> str:
        return f"{ROOT}/{self._random.randrange(_PLACES)}"

    def _path(self) -> str:
        """Return a random path from a small set, which has parents and children."""
        path = f"{self._place()}/{self._random.choice('abcdefgh')}"
        return path if self._random.random() < 0.7 else f"{path}/ü{self._random.randrange(4)}"

    def _data(self) -> bytes | None:
        size = self._random.choice((None, 0, 10, 100, 100, 1000, 20_000))
        return None if size is None else self._random.randbytes(size)

    def _version(self) -> int:
        return self._random.choice((-1, -1, -1, 0, 1))

    async def _create(self, client: Client) -> None:
        acl, kind = self._random.choice(_ACLS), self._random.choice(_ZNODE_KINDS)
        await client.create(self._path(), self._data(), acl=acl, **kind)

    async def _set(self, client: Client) -> None:
        await client.set(self._path(), self._data(), version=self._version())

    async def _delete(self, client: Client) -> None:
        await client.delete(self._path(), version=self._version())

    async def _set_acl(self, client: Client) -> None:
        await client.set_acl(self._path(), self._random.choice(_ACLS), version=self._version())

    async def _transact(self, client: Client) -> None:
        transaction = client.transaction()
        for _ in range(self._random.randint(1, 5)):
            match self._random.randrange(4):
                case 0:
                    transaction.set(self._path(), self._data(), version=self._version())
                case 1:
                    transaction.delete(self._path())
                case 2:
                    transaction.check(self._path())
                case _:
                    kind = self._random.choice(_ZNODE_KINDS)
                    transaction.create(self._path(), self._data(), acl=self._random.choice(_ACLS), **kind)
        await transaction.commit()


class ValueWriter(LoadClient):
    """Writes short and long values, some of them in a multi, and then exits. It does not need `prepare`."""

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Write `ClientLoad.values` times."""
        task_status.started()
        path = f"/{self.name}-{self._random.getrandbits(24)}"
        async with connect(hosts(self._load.servers)) as client:
            await client.create(path, b"")
            for number in range(self._load.values):
                data = self._random.randbytes(self._random.choice((10, 100, 900, 4_000)))
                if number % 5:
                    await client.set(path, data)
                else:
                    await client.transaction().set(path, data).create(f"{path}-{number}", data).commit()


LOADS: Final[dict[str, type[LoadClient]]] = {
    "writes": PlainWriter,
    "counter": CountingClient,
    "lock": LockingClient,
    "watch": WatchingClient,
    "mixed": MixedWriter,
    "values": ValueWriter,
}


@dataclass
class ClientLoad:
    """The clients of one run, and their shared state.

    Attributes:
        values: the number of writes of each "values" client.
        outcomes: counts the results of the "mixed" clients' requests, by error.
        unpaused: the "mixed" clients start a request only while this is set.
    """

    servers: Sequence[Address]
    values: int = 0
    clients: list[LoadClient] = field(default_factory=list)
    record: AcknowledgedWrites = field(default_factory=AcknowledgedWrites)
    outcomes: Counter[str] = field(default_factory=Counter)
    unpaused: trio.Event = field(default_factory=trio.Event)

    async def start(self, tasks: trio.Nursery, random: Random, **counts: int) -> None:
        """Start clients. `counts` maps names in `LOADS` to their number of clients."""
        self.unpaused.set()
        for name in Counter(counts).elements():
            self.clients.append(LOADS[name](f"{name}{len(self.clients) + 1}", self, Random(random.random())))
            await tasks.start(self.clients[-1].run)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Pause the "mixed" clients during the block."""
        self.unpaused = trio.Event()
        yield
        self.unpaused.set()


def hosts(servers: Sequence[Address]) -> str:
    """Format addresses as a connect string."""
    return ",".join(f"{host}:{port}" for host, port in servers)


async def prepare(servers: Sequence[Address]) -> None:
    """Create the znodes that the loads work on."""
    async with connect(hosts(servers), timeout_ms=_START_MS_MAX, connect_timeout_ms=_START_MS_MAX) as client:
        for path in (ROOT, PRESENT, WRITTEN, _QUEUE, _GUARDED, *(f"{ROOT}/{place}" for place in range(_PLACES))):
            await client.create(path)
        await client.create(COUNTER, b"0")
