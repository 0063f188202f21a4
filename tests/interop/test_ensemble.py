"""An ensemble of three server processes with real clients: replication, failover and recovery."""

import signal
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NoNodeError
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.retry import KazooRetry

from tests.interop.ensemble import Ensemble
from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.heavy

SMALL_HISTORY = ("--history-bytes-max", "300000", "--checkpoint-txns", "200")

Connect = Callable[..., KazooClient]


@pytest.fixture
def make_ensemble(tmp_path: Path) -> Iterator[Callable[..., Ensemble]]:
    made: list[Ensemble] = []

    def make(*flags: str) -> Ensemble:
        ensemble = Ensemble(tmp_path, *flags)
        made.append(ensemble)
        ensemble.start()
        return ensemble

    yield make
    for ensemble in made:
        ensemble.close()


@pytest.fixture
def ensemble(make_ensemble: Callable[..., Ensemble]) -> Ensemble:
    return make_ensemble()


@pytest.fixture
def connect_to() -> Iterator[Connect]:
    """Make connected kazoo clients of hosts; all are stopped when the test ends."""
    clients: list[KazooClient] = []

    def make(hosts: str) -> KazooClient:
        retry = KazooRetry(max_tries=-1, delay=0.02, backoff=1, max_jitter=0.1)
        client = KazooClient(hosts, timeout=4.0, connection_retry=retry)
        clients.append(client)
        client.start(timeout=DEADLINE_S)
        return client

    yield make
    for client in clients:
        client.stop()
        client.close()


class Writer:
    """Creates znodes one after the other, whatever happens to the servers; remembers which were acknowledged."""

    def __init__(self, client: KazooClient) -> None:
        self.acknowledged: list[str] = []
        self._client = client
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._write)
        client.ensure_path("/load")
        self._thread.start()

    def _write(self) -> None:
        number = 0
        while not self._is_over.is_set():
            number += 1
            try:
                self._client.create(f"/load/{number}")
            except KazooException, KazooTimeoutError:
                continue  # The outcome is unknown.
            self.acknowledged.append(str(number))

    def wait_for_more(self, count: int = 20) -> None:
        enough = len(self.acknowledged) + count
        wait_until(lambda: len(self.acknowledged) >= enough)

    def stop(self) -> None:
        self._is_over.set()
        self._thread.join()


def test_servers_report_their_mode_when_they_are_ready(ensemble: Ensemble) -> None:
    modes = sorted(server.ready_line.split(", ")[1] for server in ensemble.servers.values())
    assert modes == ["follower", "follower", "leader"]
    assert sorted(map(ensemble.mode, ensemble.servers)) == modes


def test_what_is_written_at_one_server_is_seen_at_all_others(ensemble: Ensemble, connect_to: Connect) -> None:
    clients = [connect_to(server.hosts) for server in ensemble.servers.values()]
    for number, writer in enumerate(clients):
        path = f"/from-{number}"
        seen = threading.Event()
        watching = clients[number - 1]
        assert watching.exists(path, watch=lambda _, seen=seen: seen.set()) is None
        writer.create(path, b"data")
        assert seen.wait(DEADLINE_S), "the watch at another server"
        for reader in clients:
            reader.sync(path)
            assert reader.get(path)[0] == b"data"


def test_ephemerals_go_with_their_session_on_every_server(ensemble: Ensemble, connect_to: Connect) -> None:
    first, second, third = (connect_to(server.hosts) for server in ensemble.servers.values())
    first.create("/mine", ephemeral=True)
    for client in (second, third):
        client.sync("/mine")
        assert client.exists("/mine").ephemeralOwner == first.client_id[0]
    first.stop()
    for client in (second, third):
        client.sync("/mine")
        assert client.exists("/mine") is None


def test_a_session_goes_on_at_another_server_when_its_own_is_killed(ensemble: Ensemble, connect_to: Connect) -> None:
    number = ensemble.followers()[0]
    client = connect_to(ensemble.servers[number].hosts)
    client.create("/mine", ephemeral=True)
    session = client.client_id[0]
    client.set_hosts(ensemble.hosts)
    ensemble.servers[number].kill()
    wait_until(lambda: client.connected)
    assert client.retry(client.exists, "/mine").ephemeralOwner == session == client.client_id[0]


def test_what_was_acknowledged_survives_leaders_that_are_killed(ensemble: Ensemble, connect_to: Connect) -> None:
    writer = Writer(connect_to(ensemble.hosts))
    for _ in range(3):
        writer.wait_for_more()
        killed = ensemble.leader()
        ensemble.servers[killed].kill()
        writer.wait_for_more()
        ensemble.servers[killed].start()
    writer.stop()
    for server in ensemble.servers.values():
        reader = connect_to(server.hosts)
        reader.sync("/load")
        assert set(writer.acknowledged) <= set(reader.get_children("/load"))


def test_a_rolling_restart_loses_nothing_and_the_leader_hands_over(ensemble: Ensemble, connect_to: Connect) -> None:
    writer = Writer(connect_to(ensemble.hosts))
    for server in ensemble.servers.values():
        writer.wait_for_more()
        was_leader = ensemble.servers[ensemble.leader()] is server
        assert server.stop() == 0
        if was_leader:
            assert server.logged("leadership was handed over")
        writer.wait_for_more()
        server.start()
    writer.stop()
    reader = connect_to(ensemble.hosts)
    assert set(writer.acknowledged) <= set(reader.get_children("/load"))


def test_a_server_that_was_away_for_a_short_while_gets_what_it_missed(ensemble: Ensemble, connect_to: Connect) -> None:
    away = ensemble.servers[ensemble.followers()[0]]
    away.kill()
    present = connect_to(ensemble.servers[ensemble.leader()].hosts)
    for number in range(50):
        present.create(f"/{number}")
    away.start()
    reader = connect_to(away.hosts)
    reader.sync("/")
    assert reader.exists("/49") is not None
    assert not ensemble.servers[ensemble.leader()].logged("sent the tree")


def test_a_server_that_was_away_for_too_long_gets_the_whole_tree(
    make_ensemble: Callable[..., Ensemble], connect_to: Connect
) -> None:
    ensemble = make_ensemble(*SMALL_HISTORY)
    number = ensemble.followers()[0]
    away = ensemble.servers[number]
    away.kill()
    leader = ensemble.servers[ensemble.leader()]
    present = connect_to(leader.hosts)
    present.create("/large")

    def is_sent_the_tree() -> bool:
        for _ in range(4):
            pending = [present.set_async("/large", b"x" * 2_000) for _ in range(100)]
            for one in pending:
                one.get(timeout=DEADLINE_S)
        away.start()
        if leader.logged("sent the tree"):
            return True
        away.kill()
        return False

    wait_until(is_sent_the_tree, "history was never purged")
    present.create("/after")
    reader = connect_to(away.hosts)
    reader.sync("/")
    assert reader.exists("/after") is not None
    assert reader.get("/large")[0] == b"x" * 2_000
    away.stop()
    away.start()
    reader = connect_to(away.hosts)
    reader.sync("/")
    assert reader.exists("/after") is not None


def test_a_server_with_an_empty_directory_gets_everything(ensemble: Ensemble, connect_to: Connect) -> None:
    client = connect_to(ensemble.servers[ensemble.leader()].hosts)
    client.create("/kept", b"data")
    lost = ensemble.servers[ensemble.followers()[0]]
    lost.kill()
    lost.data_dir.rename(lost.data_dir.with_name("lost"))
    lost.start()
    reader = connect_to(lost.hosts)
    reader.sync("/")
    assert reader.get("/kept")[0] == b"data"


def corrupt_log(data_dir: Path) -> None:
    """Overwrite a value in the log. A single flipped bit could be repaired."""
    contents = {file: file.read_bytes() for file in (data_dir / "log").iterdir()}
    assert any(b"precious" in content for content in contents.values())
    for file, content in contents.items():
        file.write_bytes(content.replace(b"precious", b"spoiled!"))


def test_a_member_with_a_damaged_log_sets_it_aside_and_gets_everything_from_the_others(
    ensemble: Ensemble, connect_to: Connect
) -> None:
    client = connect_to(ensemble.servers[ensemble.leader()].hosts)
    client.create("/kept", b"precious")
    number = ensemble.followers()[0]
    damaged = ensemble.servers[number]
    reader = connect_to(damaged.hosts)
    reader.sync("/")
    reader.stop()
    damaged.kill()
    corrupt_log(damaged.data_dir)
    damaged.start()
    [line] = damaged.logged("the data of this server is damaged", "set aside", "zxid")
    [aside] = damaged.data_dir.glob("damaged-*-log")
    assert str(aside) in line and (aside / "log" / "data.mdb").exists()
    reader = connect_to(damaged.hosts)
    reader.sync("/")
    assert reader.get("/kept")[0] == b"precious"
    wait_until(lambda: damaged.logged("this server has a vote from now on"))
    other = next(n for n in ensemble.servers if n not in (number, ensemble.leader()))
    ensemble.servers[other].kill()
    client.create("/with-its-vote")
    damaged.stop()
    damaged.start()
    assert len(damaged.logged("the data of this server is damaged")) == 1


def test_a_wiped_server_and_a_lagging_one_do_not_outvote_the_one_with_the_data(
    ensemble: Ensemble, connect_to: Connect
) -> None:
    leader = ensemble.leader()
    lagging, wiped = ensemble.followers()
    member = connect_to(ensemble.servers[lagging].hosts)
    member.create("/before")  # once that is answered, the server that will lag has a history
    member.stop()
    ensemble.servers[lagging].kill()
    client = connect_to(ensemble.servers[leader].hosts)
    client.create("/kept", b"data")
    client.stop()
    ensemble.servers[leader].kill()
    ensemble.servers[wiped].kill()
    ensemble.servers[wiped].data_dir.rename(ensemble.servers[wiped].data_dir.with_name("lost"))
    for number in (lagging, wiped):
        ensemble.servers[number].launch()
    here = [ensemble.servers[lagging], ensemble.servers[wiped]]
    wait_until(lambda: any(one.logged("without a vote", "their data directories were empty") for one in here))
    assert all(b"not currently serving" in one.ask(b"srvr") for one in here)
    ensemble.servers[leader].start()
    for one in here:
        one.wait_until_ready()
        reader = connect_to(one.hosts)
        reader.sync("/")
        assert reader.get("/kept")[0] == b"data"


def test_two_new_servers_of_three_begin_without_the_third(tmp_path: Path, connect_to: Connect) -> None:
    ensemble = Ensemble(tmp_path)
    try:
        for number in (1, 2):
            ensemble.servers[number].launch()
        for number in (1, 2):
            ensemble.servers[number].wait_until_ready()
        connect_to(ensemble.servers[1].hosts).create("/kept", b"data")
        ensemble.servers[3].start()
        reader = connect_to(ensemble.servers[3].hosts)
        reader.sync("/")
        assert reader.get("/kept")[0] == b"data"
    finally:
        ensemble.close()


@pytest.mark.parametrize("number", [3, 1])
def test_a_server_with_a_full_disk_drops_out_until_there_is_space(
    tmp_path: Path, connect_to: Connect, number: int
) -> None:
    ensemble = Ensemble(tmp_path)
    full = {"ZKSTORE_FAILPOINTS": "log.journal.before_write=fail(ENOSPC)@30-31"}
    config = str(tmp_path / "zoo.cfg")
    ensemble.servers[number] = ServerProcess(tmp_path / str(number), "--my-id", str(number), config, environment=full)
    try:
        ensemble.start()
        writer = Writer(connect_to(ensemble.hosts))
        writer.wait_for_more(60)
        server = ensemble.servers[number]
        wait_until(
            lambda: server.logged("out of the quorum until its disk accepts writes", "no space left on the disk")
        )
        wait_until(lambda: server.logged("the disk takes writes again"))
        writer.wait_for_more()
        writer.stop()
        wait_until(lambda: ensemble.mode(number) in ("leader", "follower"))
        reader = connect_to(server.hosts)
        reader.sync("/load")
        assert set(writer.acknowledged) <= set(reader.get_children("/load"))
    finally:
        for each in ensemble.servers.values():
            each.close()


def test_clients_are_served_only_while_there_is_a_quorum(ensemble: Ensemble, connect_to: Connect) -> None:
    client = connect_to(ensemble.hosts)
    client.create("/kept", b"data")
    alone, *others = ensemble.servers
    for number in others:
        ensemble.servers[number].kill()
    survivor = ensemble.servers[alone]
    wait_until(lambda: b"not currently serving" in survivor.ask(b"srvr"))
    wait_until(lambda: survivor.logged("no clients are served yet", "no quorum", "unreachable servers"))
    assert survivor.ask(b"ruok") == b"imok"
    for number in others:
        ensemble.servers[number].start()
    wait_until(lambda: client.connected)
    assert client.retry(client.get, "/kept")[0] == b"data"


def test_a_server_that_waits_for_others_can_be_stopped(tmp_path: Path) -> None:
    ensemble = Ensemble(tmp_path)
    server = ensemble.servers[1]
    server.launch()
    wait_until(lambda: "no clients are served until there is a leader" in server.log_text())
    server.send(signal.SIGTERM)
    assert server.wait() == 0
    assert server.stdout() == b"", "it never served, and said so"


def test_writes_in_flight_when_all_are_killed_survive_on_all_servers_or_on_none(
    ensemble: Ensemble, connect_to: Connect
) -> None:
    writer = Writer(connect_to(ensemble.hosts))
    writer.wait_for_more(100)
    for server in ensemble.servers.values():
        server.kill()
    for server in ensemble.servers.values():
        server.launch()
    for server in ensemble.servers.values():
        server.wait_until_ready()
    writer.wait_for_more()
    writer.stop()
    seen = []
    for server in ensemble.servers.values():
        reader = connect_to(server.hosts)
        reader.sync("/load")
        seen.append(set(reader.get_children("/load")))
    assert seen[0] == seen[1] == seen[2] >= set(writer.acknowledged)
    with pytest.raises(NoNodeError):
        connect_to(ensemble.hosts).get("/never")
