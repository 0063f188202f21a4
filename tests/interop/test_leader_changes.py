"""Real clients under load notice no change of leader, as long as their own server stays in the quorum."""

import ctypes.util
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import cycle, islice
from pathlib import Path

import pytest
from kazoo.security import make_digest_acl_credential

from tests.interop.curator import JARS
from tests.interop.processes import run_zkstore
from tests.interop.steady_clients import SteadyClient, connect_all
from tests.trials import missing, require
from tests.waiting import DEADLINE_MS, wait_until
from tools.bench.delays import Delays
from tools.crash.nemesis.network import Namespaces
from tools.harness.servers.ensemble import EnsembleServer, RealEnsemble

pytestmark = [pytest.mark.interop, pytest.mark.heavy, pytest.mark.first]

KINDS = ("lead", "SIGTERM", "kill -9", "slow disk", "SIGSTOP", "cut link")
LEADER_STAYS_IN_QUORUM = ("lead", "slow disk")
SLOW_SYNC_MS = 800
SUPER = "super:secret"


class ServerWithDelays(EnsembleServer):
    """A server whose disk can become slow while it runs."""

    delays: Delays

    def environ(self) -> dict[str, str]:
        return super().environ() | self.delays.environment

    @property
    def hosts(self) -> str:
        return f"{self.address[0]}:{self.address[1]}"


def start(stack: ExitStack, root: Path, tick_ms: int) -> RealEnsemble:
    require("javac", "cc")
    if not all(jar.exists() for jar in JARS) or not ctypes.util.find_library("zookeeper_mt"):
        missing("Debian's packages libcurator-recipes-java and libzookeeper-mt2")
    try:
        network = stack.enter_context(closing(Namespaces((1, 2, 3))))
    except OSError as error:
        pytest.skip(f"cutting a link needs network namespaces: {error}")
    flags = {each: ["--admin-host", host] for each, host in network.hosts.items()}
    settings = f"maxSessionTimeout={DEADLINE_MS}\nadmin.enableServer=true\n"
    settings += f"DigestAuthenticationProvider.superDigest={make_digest_acl_credential(*SUPER.split(':'))}\n"
    ensemble = RealEnsemble(root, 3, flags, tick_ms=tick_ms, settings=settings, network=network, kind=ServerWithDelays)
    stack.callback(ensemble.close)
    for server_id, server in ensemble.servers.items():
        (folder := root / f"delays-{server_id}").mkdir()
        server.delays = Delays(folder)
        server.start()
    wait_until(lambda: all(server.is_ready for server in ensemble.servers.values()))
    return ensemble


def leader_of(ensemble: RealEnsemble) -> ServerWithDelays | None:
    ensemble.follow_logs(0)
    return ensemble.leader()


@contextmanager
def unseating(ensemble: RealEnsemble, leader: ServerWithDelays, kind: str) -> Iterator[None]:
    """Cause a change of leader, and undo its cause at the end of the block."""
    others = [each for each in ensemble.servers if each != leader.server_id]
    with ExitStack() as undo:
        if kind == "lead":
            command = "lead", str(others[0]), leader.hosts, "--auth", f"digest:{SUPER}"
            wait_until(lambda: run_zkstore(*command).returncode == 0)  # It declines while the successor lags.
        elif kind == "slow disk":
            leader.delays.set(0, SLOW_SYNC_MS)
            undo.callback(leader.delays.set, 0, 0)
        elif kind == "SIGSTOP":
            leader.send(signal.SIGSTOP)
            undo.callback(leader.send, signal.SIGCONT)
        elif kind == "cut link":
            undo.callback(ensemble.network.heal)
            ensemble.network.cut(leader.server_id, others)
        else:
            leader.send(signal.SIGTERM if kind == "SIGTERM" else signal.SIGKILL)
            undo.callback(leader.start)
            undo.callback(leader.wait)
        yield


@contextmanager
def writing(pool: ThreadPoolExecutor, clients: Sequence[SteadyClient]) -> Iterator[Callable[[], None]]:
    """Let all clients write during the block, or until it calls the function. Then wait for their last rounds."""
    is_over, before = threading.Event(), {client: client.rounds for client in clients}
    writers = {client: pool.submit(client.write_until, is_over) for client in clients}
    try:
        wait_until(lambda: all(client.rounds > before[client] or writers[client].done() for client in clients))
        yield is_over.set
    finally:
        is_over.set()
    wait_until(lambda: all(writer.done() for writer in writers.values()))
    for writer in writers.values():
        writer.result()


def change_leader(ensemble: RealEnsemble, pool: ThreadPoolExecutor, clients: Sequence[SteadyClient], kind: str) -> None:
    leader = wait_until(lambda: leader_of(ensemble))
    with writing(pool, clients) as finish, unseating(ensemble, leader, kind):
        wait_until(lambda: leader_of(ensemble) not in (leader, None), f"{kind} has not changed the leader")
        finish()
    with writing(pool, clients):  # A client of the old leader has now noticed all that it will.
        pass
    for client in clients:
        if client.hosts == leader.hosts and kind not in LEADER_STAYS_IN_QUORUM:
            assert client.losses or kind not in ("SIGTERM", "kill -9"), f"{client.path} reports no losses"
            client.losses.clear()
    assert {client.path: client.losses for client in clients if client.losses} == {}, f"{kind} at {leader.hosts}"


@pytest.mark.parametrize(("changes", "tick_ms"), [(len(KINDS), 1000), pytest.param(200, 500, marks=pytest.mark.long)])
def test_clients_stay_connected_each_write_happens_once_and_each_watch_fires(
    changes: int, tick_ms: int, tmp_path: Path
) -> None:
    with ThreadPoolExecutor(max_workers=32) as pool, ExitStack() as stack:
        ensemble = start(stack, tmp_path, tick_ms)
        clients = connect_all(stack, [server.hosts for server in ensemble.servers.values()])
        for kind in islice(cycle(KINDS), changes):
            change_leader(ensemble, pool, clients, kind)
        assert [each for server in ensemble.servers.values() for each in server.tracebacks()] == []
