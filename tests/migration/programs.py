"""The programs that use the ensemble all through a migration. They know the addresses of both sides."""

import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager
from itertools import cycle
from typing import Any, Final

from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError

from tests.in_use.curator import CuratorHolder
from tests.migration.apache import CLIENT_PORT, KEY_STORE, SASL_CLIENT, TLS_PORT, TRUST_STORE, Settings
from tests.migration.servers import connect_string
from tests.provisioning.machines import Machine
from tests.waiting import DEADLINE_MS, DEADLINE_S, wait_until
from tools.harness.in_use.bystanders import CONFIG, PASSWORD, QUEUE, STATUS, Bystanders
from tools.harness.in_use.users import ALICE, BOB, QUICK_RECONNECTS, SHOP_ACL, Acls, for_kazoo, patiently, session_of
from zkstore.client import connect_blocking
from zkstore.model.acl import ALL, OPEN_ACL, Acl
from zkstore.protocol.opcodes import AddWatchMode

_WORKERS: Final = "/blog/workers"
_TURN_S: Final = 0.05
_LARGE_BYTES: Final = 1_200_000
_ONLY_CREATOR_AND_BOB: Final = (Acl(ALL, "auth", ""), BOB.entry())


class Worker:
    """A `LockHolder` that registers with an ephemeral znode, and from then on only reads."""

    def __init__(self, client: KazooClient, acl: Acls = OPEN_ACL) -> None:
        self.client = client
        self.path = client.create(f"{_WORKERS}/worker-", acl=for_kazoo(acl), ephemeral=True, sequence=True)
        self.session_id, _ = client.client_id

    def is_holding(self) -> bool:
        wait_until(lambda: self.client.connected, f"the owner of {self.path} finds no server")
        try:
            patiently(self.client.get, self.path)
        except NoNodeError:
            return False
        session_id, _ = wait_until(lambda: self.client.client_id)
        return session_id == self.session_id


class Programs:
    """The bystanders, Curator, and workers with each kind of login that the ensemble has."""

    def __init__(self, settings: Settings, servers: Sequence[Machine], host: Machine, resources: ExitStack) -> None:
        self._servers = servers
        self._resources = resources
        self._logins = _logins(settings, host)
        address = connect_string(servers)
        _create_first_tree(address, settings)
        self.bystanders = Bystanders(address, SHOP_ACL, resources)
        # A session that owns no ephemeral znode may be local, and the manual lets such a session end.
        self.bystanders.holders += map(Worker, self.bystanders.clients)
        options = [f"-Djdk.net.hosts.file={host.root}/etc/hosts"]
        if settings.lists_client_ports:
            options.append("-DnoEnsembleTracker=true")
        self.bystanders.holders.append(CuratorHolder(address, resources, options))
        self.bystanders.act(*["produce"] * 5)
        # kazoo drops its watches with each connection, so this needs another client.
        login = [("digest", ALICE.credential.encode())]
        self._watcher = resources.enter_context(connect_blocking(address, auth=login, timeout_ms=DEADLINE_MS))
        self._watcher.create(f"{_WORKERS}/watcher", ephemeral=True)
        self._watch = self._watcher.add_watch(QUEUE, AddWatchMode.PERSISTENT_RECURSIVE)

    def add_workers(self, server: Machine) -> None:
        """Begin a session of each kind on this server."""
        for login in self._logins:
            self.add_worker(server, login)

    def add_worker(self, server: Machine, login: dict[str, Any], timeout_s: float = DEADLINE_S) -> Worker:
        port = TLS_PORT if "use_ssl" in login else CLIENT_PORT
        client = KazooClient(connect_string([server], port), timeout_s, connection_retry=QUICK_RECONNECTS, **login)
        self._resources.callback(client.close)
        self._resources.callback(client.stop)
        client.start(DEADLINE_S)
        worker = Worker(client, _ONLY_CREATOR_AND_BOB if login else OPEN_ACL)
        client.set_hosts(connect_string(self._servers, port))
        self.bystanders.holders.append(worker)
        return worker

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Let the bystanders take turns meanwhile."""
        is_over = threading.Event()
        ended: Future[None] = Future()

        def take_turns() -> None:
            try:
                for turn in cycle(self.bystanders.turns):
                    self.bystanders.act(turn)
                    if is_over.wait(_TURN_S):
                        break
            except Exception as error:  # noqa: BLE001 - the waiting thread raises it.
                ended.set_exception(error)
            else:
                ended.set_result(None)

        # kazoo waits for ever if nobody serves, so nothing may wait for this thread without a deadline.
        threading.Thread(target=take_turns, daemon=True).start()
        try:
            yield
        finally:
            is_over.set()
        ended.result(DEADLINE_S)

    def work(self) -> None:
        """Wait until the bystanders have made some more writes, and the watch from the beginning has fired."""
        self._watcher.retry(self._watcher.sync)
        acknowledged = self.bystanders.acknowledged
        earlier = len(acknowledged)
        with self.writing():
            wait_until(lambda: len(acknowledged) >= earlier + 4, "the programs cannot write")
        new_paths = {write.path for write in acknowledged[earlier:]}
        while self._watch.receive(DEADLINE_MS).path not in new_paths:
            pass


def _logins(settings: Settings, host: Machine) -> list[dict[str, Any]]:
    """Return kazoo's arguments for each kind of client."""
    logins: list[dict[str, Any]] = [{"auth_data": [("digest", ALICE.credential)]}]
    if settings.has_client_sasl:
        options = {"mechanism": "DIGEST-MD5", "username": SASL_CLIENT.name, "password": SASL_CLIENT.password}
        logins.append({"sasl_options": options})
    if settings.has_client_tls:
        key_store, trust_store = f"{host.root}{KEY_STORE}", f"{host.root}{TRUST_STORE}"
        logins.append({"use_ssl": True, "ca": trust_store, "certfile": key_store, "keyfile": key_store})
    return logins


def _create_first_tree(address: str, settings: Settings) -> None:
    with session_of(ALICE, address) as client:
        for path in ("/shop", "/shop/locks", QUEUE, CONFIG, PASSWORD, STATUS):
            client.create(path, b"the shop's", for_kazoo(SHOP_ACL))
        for path in ("/blog", "/blog/locks", _WORKERS):
            client.create(path, b"everybody's")
        client.create("/blog/drafts", b"bob's", for_kazoo((BOB.entry(),)))
        if settings.has_raised_limits:
            client.create("/blog/picture", bytes(_LARGE_BYTES))
