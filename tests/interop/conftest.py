"""Fixtures of the tests that drive a real server process with real clients."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from kazoo.client import KazooClient
from kazoo.retry import KazooRetry

from tests.interop.processes import ServerProcess
from tests.offline.backup.apache_server import require_apache
from tests.waiting import DEADLINE_MS, DEADLINE_S
from tools.apache.observer.run import ObservingServer
from tools.harness.raw_client import RawClient, create
from tools.harness.servers import apache_ensemble

Connect = Callable[..., KazooClient]
StartServer = Callable[..., ServerProcess]

USUAL_FLAGS = ("--tick-ms", "200", "--session-timeout-ms-max", str(DEADLINE_MS), "--four-letter-words", "*")
"""With this tick, a session that should expire can be short, and the others outlast a busy machine's stalls."""


@pytest.fixture
def start_server(tmp_path: Path) -> Iterator[StartServer]:
    """Start servers with flags of the test's own."""
    servers: list[ServerProcess] = []

    def start(*flags: str, data_dir: Path | None = None, **options: Any) -> ServerProcess:
        server = ServerProcess(data_dir or tmp_path / "data", *flags, **options)
        servers.append(server)
        server.start()
        return server

    yield start
    for server in servers:
        server.close()


@pytest.fixture
def server(start_server: StartServer) -> ServerProcess:
    """A server for this test alone: it may be killed."""
    return start_server(*USUAL_FLAGS)


@pytest.fixture(scope="module")
def lasting_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """A server for a file's tests that change only their own znodes. Another file could use up its log's rate."""
    directory = tmp_path_factory.mktemp("lasting-server")
    server = ServerProcess(directory / "data", *USUAL_FLAGS, "--connections-per-address-max", "0")
    server.start()
    yield server
    server.close()


class Servers(NamedTuple):
    """Several servers, as a connect string."""

    hosts: str


@pytest.fixture(scope="session")
def observed_ensemble(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    """Three Apache servers and a zkstore observer, shared by the tests that do not disturb them."""
    require_apache()
    home = tmp_path_factory.mktemp("observed-ensemble")
    with apache_ensemble.ensemble(home) as ensemble, ObservingServer(home, ensemble.quorum_addresses) as observer:
        ensemble.wait_until_serving()
        observer.wait_until_serving()
        yield Servers(",".join(f"{host}:{port}" for host, port in (observer.address, *ensemble.addresses)))


@pytest.fixture(params=["zkstore", pytest.param("zkstore-and-apache", marks=pytest.mark.heavy)])
def servers(request: pytest.FixtureRequest) -> ServerProcess | Servers:
    """One zkstore server, or an Apache ensemble with a zkstore observer."""
    return request.getfixturevalue("lasting_server" if request.param == "zkstore" else "observed_ensemble")


@pytest.fixture
def root(request: pytest.FixtureRequest, lasting_server: ServerProcess) -> str:
    """A znode for this test on the shared server."""
    path = f"/{request.node.name}".replace("[", "-").replace("]", "")
    with RawClient(lasting_server.port) as client:
        client.handshake()
        assert client.call(create(1, path.encode())).code == 0
    return path


@pytest.fixture
def connect() -> Iterator[Connect]:
    """Make connected kazoo clients; all of them are stopped when the test ends."""
    clients: list[KazooClient] = []

    def make(
        server: ServerProcess | Servers, path: str = "", timeout: float = DEADLINE_S, **options: Any
    ) -> KazooClient:
        retry = KazooRetry(max_tries=-1, delay=0.02, backoff=1, max_jitter=0.1)
        client = KazooClient(server.hosts + path, timeout=timeout, connection_retry=retry, **options)
        clients.append(client)
        client.start(timeout=DEADLINE_S)
        return client

    yield make
    for client in clients:
        client.stop()
        client.close()
