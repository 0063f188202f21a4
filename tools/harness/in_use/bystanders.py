"""The programs that run beside a command. Each acts only when it is given a turn, so that a seed can repeat a run."""

from collections.abc import Callable
from contextlib import ExitStack, suppress
from itertools import count
from typing import Final, NamedTuple, Protocol

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, NoAuthError, NodeExistsError, NoNodeError, SessionExpiredError
from kazoo.protocol.states import WatchedEvent

from tools.harness.in_use.users import ALICE, ANYONE, BOB, Acls, User, patiently, session_of
from tools.harness.raw_client import TIMEOUT_S
from zkstore import errors
from zkstore.client import connect_blocking
from zkstore.model.acl import OPEN_ACL

QUEUE: Final = "/shop/jobs"
CONFIG: Final = "/shop/config"
STATUS: Final = f"{CONFIG}/status"
PASSWORD: Final = f"{CONFIG}/password"

# A program survives these. Whether the command was allowed to cause them is for the laws to say.
_SURVIVED: Final = (NoNodeError, NoAuthError, NodeExistsError, ConnectionLoss, SessionExpiredError)


class Value(NamedTuple):
    """Data that a program has written or read."""

    path: str
    data: bytes


class LockHolder(Protocol):
    """A program that has taken a lock. `path` is its ephemeral."""

    session_id: int
    path: str

    def is_holding(self) -> bool:
        """Return whether the program's client still finds that it has the lock."""


class KazooHolder:
    """Locks one order after the other, so the path of its lock is newer than any backup."""

    def __init__(self, client: KazooClient) -> None:
        self._client = client
        self._orders = count()
        self.session_id, _ = client.client_id
        self.path = ""
        self.take_next()

    def take_next(self) -> None:
        lock = self._client.Lock(f"/shop/locks/order-{next(self._orders)}")
        if lock.acquire(blocking=False):
            released, self.path = self.path, f"{lock.path}/{lock.node}"
            if released:
                self._client.delete(released)

    def is_holding(self) -> bool:
        patiently(self._client.sync, "/")
        with suppress(NoAuthError):
            return patiently(self._client.exists, self.path) is not None
        return True


class ZkstoreHolder:
    """Holds one lock all the time, with zkstore's client."""

    def __init__(self, address: str, resources: ExitStack) -> None:
        login = [("digest", BOB.credential.encode())]
        self._client = resources.enter_context(connect_blocking(address, auth=login, timeout_ms=TIMEOUT_S * 1000))
        self._lock = self._client.lock("/blog/locks/editor")
        self._held = self._lock.acquire()
        self.session_id = self._client.session_id
        (name,) = self._client.children(self._held.path)
        self.path = f"{self._held.path}/{name}"

    def is_holding(self) -> bool:
        # The client hears of a deletion a moment later, and then the next command would get the blame.
        with suppress(errors.NoAuthError, errors.ClientError):
            self._client.sync()
            if self._client.exists(self.path) is None:
                return False
        return not self._held.is_lost


class Bystanders:
    """The programs, each with a session that lasts until `resources` is closed.

    They work in /shop and /blog. The producer and the kazoo holder create their znodes with `acl`.

    Attributes:
        clients: the programs' kazoo clients.
        turns: what each program does in one turn, by name.
        holders: the lock holders. You can add others.
        acknowledged: the writes that a server has confirmed.
        seen_without_login: what the watcher could read.
    """

    def __init__(self, address: str, acl: Acls, resources: ExitStack) -> None:
        def open_session(user: User, default_acl: Acls = OPEN_ACL) -> KazooClient:
            client = resources.enter_context(session_of(user, address, default_acl))
            session_id, _ = client.client_id
            self._session_ids.add(session_id)
            self.clients.append(client)
            return client

        self.clients: list[KazooClient] = []
        self._session_ids: set[int] = set()
        self._serials = count()
        self._lost_locks: set[str] = set()
        self._producer = open_session(ALICE, acl)
        self._consumer = open_session(ALICE)
        self._app = open_session(ALICE)
        self._watcher = open_session(ANYONE)
        kazoo_holder = KazooHolder(open_session(ALICE, acl))
        self.holders: list[LockHolder] = [kazoo_holder, ZkstoreHolder(address, resources)]
        self.acknowledged: list[Value] = []
        self.seen_without_login: set[Value] = set()
        self.turns: dict[str, Callable[[], None]] = {
            "produce": self._produce,
            "consume": self._consume,
            "report": self._report,
            "recreate": self._recreate,
            "lock": kazoo_holder.take_next,
            "watch": self._watch,
        }

    @property
    def session_ids(self) -> set[int]:
        return self._session_ids | {holder.session_id for holder in self.holders}

    def act(self, *turns: str) -> None:
        for turn in turns:
            with suppress(*_SURVIVED):
                self.turns[turn]()

    def newly_lost_locks(self) -> list[LockHolder]:
        """Return the holders that have lost their locks since the last call."""
        losers = [each for each in self.holders if each.path not in self._lost_locks and not each.is_holding()]
        self._lost_locks.update(each.path for each in losers)
        return losers

    def _produce(self) -> None:
        data = b"job %d" % next(self._serials)
        path = self._producer.create(f"{QUEUE}/job-", data, sequence=True)
        self.acknowledged.append(Value(path, data))

    def _consume(self) -> None:
        self._consumer.sync(QUEUE)
        if names := self._consumer.get_children(QUEUE):
            self._consumer.delete(f"{QUEUE}/{min(names)}")

    def _report(self) -> None:
        data = b"status %d" % next(self._serials)
        self._app.set(STATUS, data)
        self.acknowledged.append(Value(STATUS, data))

    def _recreate(self) -> None:
        """Create the missing paths empty and with the open ACL, as most programs do."""
        self._app.sync("/")
        self._app.ensure_path(STATUS)
        self._app.ensure_path(QUEUE)

    def _watch(self) -> None:
        for path in (CONFIG, PASSWORD, "/blog/drafts"):
            self._read_and_watch(path)

    def _read_and_watch(self, path: str) -> None:
        with suppress(*_SURVIVED):
            data, _ = self._watcher.get(path, watch=self._on_event)
            self.seen_without_login.add(Value(path, data or b""))

    def _on_event(self, event: WatchedEvent) -> None:
        if event.path:
            self._read_and_watch(event.path)
