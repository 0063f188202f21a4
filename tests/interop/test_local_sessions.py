"""Local sessions in real ensembles, with kazoo and raw clients. They behave as in Apache ZooKeeper."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.retry import KazooRetry

from tests.interop.ensemble import Ensemble
from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.raw_client import RawClient, create, request, set_data
from zkstore.errors import EphemeralOnLocalSessionError
from zkstore.protocol.opcodes import Opcode

pytestmark = pytest.mark.thorough

LOCAL = ("--local-sessions", "true")
UPGRADING = (*LOCAL, "--local-sessions-upgrading", "true")
EPHEMERAL = 1


@pytest.fixture
def make_ensemble(tmp_path: Path) -> Iterator[Callable[..., Ensemble]]:
    made: list[Ensemble] = []

    def make(*flags: str) -> Ensemble:
        made.append(Ensemble(tmp_path, *flags))
        made[-1].start()
        # The first members are a txn, which may reach a server after it is ready: zxids are compared from there on.
        wait_until(lambda: all(zxid(server) != b"Zxid: 0x0" for server in made[-1].servers.values()))
        return made[-1]

    yield make
    for ensemble in made:
        for server in ensemble.servers.values():
            server.close()


def stats(server: ServerProcess) -> tuple[int, int]:
    """Return the numbers of local and global sessions from `mntr`."""
    lines = dict(line.split("\t", 1) for line in server.ask(b"mntr").decode().splitlines())
    return int(lines["zk_local_sessions"]), int(lines["zk_global_sessions"])


def zxid(server: ServerProcess) -> bytes:
    return next(line for line in server.ask(b"srvr").splitlines() if line.startswith(b"Zxid"))


Attach = Callable[..., RawClient]


@pytest.fixture
def attach() -> Iterator[Attach]:
    """Make clients of a server, with a session of their own or of another connection; all are closed at the end."""
    clients: list[RawClient] = []

    def make(server: ServerProcess, session: RawClient | None = None, *, timeout_ms: int = 10_000) -> RawClient:
        client = RawClient(server.port)
        clients.append(client)
        if session is not None:
            client.session_id, client.password = session.session_id, session.password
        client.handshake(timeout_ms)
        return client

    yield make
    for client in clients:
        client.close()


@pytest.mark.heavy
def test_a_session_stays_local_until_it_owns_something(make_ensemble: Callable[..., Ensemble], attach: Attach) -> None:
    ensemble = make_ensemble(*UPGRADING)
    for number, path in ((ensemble.followers()[0], b"/of-follower"), (ensemble.leader(), b"/of-leader")):
        server = ensemble.servers[number]
        others = [each for each in ensemble.servers.values() if each is not server]
        before = max(map(zxid, ensemble.servers.values()))
        client = attach(server)
        assert max(map(zxid, ensemble.servers.values())) == before
        known = stats(server)[1]
        assert stats(server) == (1, known)
        assert all(stats(other)[0] == 0 for other in others)
        assert b"Local Session Sets (1)/(1):" in server.ask(b"dump")

        assert client.call(create(1, path)).code == 0
        assert client.call(set_data(2, path, b"x")).code == 0
        assert [attach(other, client).session_id for other in others] == [0, 0]
        client = attach(server, client)
        assert client.session_id >> 56 == number

        assert client.call(create(3, path + b"/e", flags=EPHEMERAL)).code == 0
        assert stats(server) == (0, known + 1)
        moved = attach(others[0], client)
        assert moved.session_id == client.session_id
        assert moved.call(request(4, Opcode.CLOSE_SESSION)).code == 0
        reader = attach(others[0])
        assert reader.get(path + b"/e") is None
        assert reader.call(request(1, Opcode.CLOSE_SESSION)).code == 0


@pytest.mark.heavy
def test_without_upgrading_ephemerals_are_refused(make_ensemble: Callable[..., Ensemble], attach: Attach) -> None:
    ensemble = make_ensemble(*LOCAL)
    for number, path in ((ensemble.followers()[0], b"/of-follower"), (ensemble.leader(), b"/of-leader")):
        client = attach(ensemble.servers[number])
        assert client.call(create(1, path, flags=EPHEMERAL)).code == EphemeralOnLocalSessionError.code
        assert client.call(create(2, path)).code == 0
        before = zxid(ensemble.servers[number])
        assert client.call(request(3, Opcode.CLOSE_SESSION)).code == 0
        assert client.is_closed_by_server()
        assert zxid(ensemble.servers[number]) == before
        assert stats(ensemble.servers[number]) == (0, 0)


@pytest.mark.heavy
def test_a_silent_session_is_ended_by_its_own_server(make_ensemble: Callable[..., Ensemble], attach: Attach) -> None:
    ensemble = make_ensemble(*UPGRADING)
    server = ensemble.servers[ensemble.followers()[0]]
    silent = attach(server, timeout_ms=1_000)
    before = zxid(server)
    assert silent.is_closed_by_server()
    assert stats(server) == (0, 0)
    assert zxid(server) == before
    assert attach(server, silent).session_id == 0


@pytest.mark.heavy
def test_kazoo_takes_locks_and_sees_watches_and_survives_the_leader(make_ensemble: Callable[..., Ensemble]) -> None:
    ensemble = make_ensemble(*UPGRADING)
    leader = ensemble.leader()
    server = ensemble.servers[ensemble.followers()[0]]
    retry = KazooRetry(max_tries=-1, delay=0.02, backoff=1, max_jitter=0.1)
    watching = KazooClient(server.hosts, timeout=4.0, connection_retry=retry)
    locking = KazooClient(ensemble.hosts, timeout=4.0, connection_retry=KazooRetry(max_tries=-1, delay=0.02))
    try:
        watching.start(timeout=DEADLINE_S)
        locking.start(timeout=DEADLINE_S)
        session_id = watching.client_id[0]
        seen: list[bytes] = []
        watching.ensure_path("/watched")
        watching.DataWatch("/watched", lambda data, stat: seen.append(data))
        with locking.Lock("/lock", "me"):
            locking.set("/watched", b"locked")
        ensemble.servers[leader].kill()
        ensemble.leader()
        watching.retry(watching.set, "/watched", b"later")
        assert watching.get("/watched")[0] == b"later"
        assert watching.client_id[0] == session_id  # its own server lives, and so does the session
        assert seen[-1] in (b"locked", b"later")
    finally:
        for client in (watching, locking):
            client.stop()
            client.close()


def test_a_standalone_server_has_none_and_says_so(tmp_path: Path, attach: Attach) -> None:
    server = ServerProcess(tmp_path / "alone", *UPGRADING, "--four-letter-words", "mntr")
    try:
        server.start()
        client = attach(server)
        assert stats(server) == (0, 1)
        assert client.call(create(1, b"/e", flags=EPHEMERAL)).code == 0
        assert "a standalone server has no local sessions" in server.log_text()
    finally:
        server.close()
