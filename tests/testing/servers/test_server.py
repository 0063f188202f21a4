"""A server in the test's own process, as other projects' tests use it: with kazoo from threads, and from trio."""

import socket
from importlib.metadata import entry_points
from pathlib import Path

import pytest
import trio
from kazoo.client import KazooClient, KazooState
from kazoo.retry import KazooRetry

from tests.waiting import DEADLINE_S, wait_until
from zkstore.client.client import connect
from zkstore.errors import NoNodeError
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Ensemble, Server, ServerFailedError

pytest_plugins = ["pytester"]


def client_of(address: str) -> KazooClient:
    client = KazooClient(address, connection_retry=KazooRetry(max_tries=-1, delay=0.01, max_delay=0.05))
    client.start(DEADLINE_S)
    return client


def test_acknowledged_writes_and_sessions_survive_a_crash() -> None:
    with Server() as server:
        client = client_of(server.address)
        client.create("/kept", b"1")
        client.create("/mine", b"", ephemeral=True)
        server.crash()
        assert not server.is_running
        server.start()
        assert client.retry(client.get, "/kept")[0] == b"1"
        assert client.retry(client.exists, "/mine") is not None
        server.restart()
        assert client.retry(client.exists, "/mine") is not None
        client.stop()
        client.close()
    assert not server.data_dir.exists()


def test_a_server_with_lines_of_configuration_leaves_no_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with Server(lines=["jute.maxbuffer=50000"]):
        assert len(list(tmp_path.iterdir())) == 2
    assert list(tmp_path.iterdir()) == []


def test_an_expired_session_loses_its_ephemerals_and_is_notified() -> None:
    with Server() as server:
        client = client_of(server.address)
        states: list[str] = []
        client.add_listener(states.append)
        client.create("/mine", b"", ephemeral=True)
        expired = client.client_id[0]
        assert server.sessions == [expired]
        server.expire(expired)
        wait_until(lambda: KazooState.LOST in states and states[-1] == KazooState.CONNECTED)
        assert client.exists("/mine") is None
        assert client.client_id[0] != expired
        with pytest.raises(KeyError, match="no session"):
            server.expire(expired)
        client.stop()
        client.close()


def test_a_broken_connection_is_no_expiry() -> None:
    with Server() as server:
        client = client_of(server.address)
        states: list[str] = []
        client.add_listener(states.append)
        session = client.client_id[0]
        server.disconnect(session)
        wait_until(lambda: KazooState.CONNECTED in states)
        assert (states, client.client_id[0]) == ([KazooState.SUSPENDED, KazooState.CONNECTED], session)
        client.stop()
        client.close()


@pytest.mark.trio
async def test_it_serves_trio_too() -> None:
    with Server() as server:
        async with connect(server.address) as client:
            await client.create("/a", b"1")
            await trio.to_thread.run_sync(server.crash)
            await trio.to_thread.run_sync(server.start)
            with trio.fail_after(DEADLINE_S):
                assert (await client.get("/a"))[0] == b"1"
            with pytest.raises(NoNodeError):
                await client.get("/b")


def test_settings_are_those_of_the_server_and_wrong_ones_are_named(tmp_path: Path) -> None:
    with Server(tmp_path / "data", tick_ms=100, reconfig_enabled=True) as server:
        assert server.run(lambda service: service.replica.settings.tick_ms) == 100
    assert (tmp_path / "data" / "format").exists()
    with pytest.raises(ServerFailedError, match="tick"):
        Server(tmp_path / "other", tick_ms="soon").start()


def test_a_port_for_administrators_is_served_by_whichever_name_it_is_given(tmp_path: Path) -> None:
    for number, name in enumerate(("admin_port", "admin.serverPort")):
        (port,) = free_ports(1)
        with Server(tmp_path / str(number), **{name: port}), socket.create_connection(("127.0.0.1", port)):
            pass


def test_a_server_that_cannot_start_leaves_no_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with pytest.raises(ServerFailedError, match="--super-digest"), Server(super_digest="super:secret"):
        pass
    assert list(tmp_path.iterdir()) == []


def test_an_unknown_setting_leaves_no_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    for kind in (Server, Ensemble):
        with pytest.raises(TypeError, match="no setting tick; `zkstore serve --help-all` lists"):
            kind(tick=100)
    assert list(tmp_path.iterdir()) == []


def test_a_directory_may_be_given_as_a_string(tmp_path: Path) -> None:
    with Ensemble(1, str(tmp_path / "data")) as ensemble:
        assert ensemble[1].data_dir == tmp_path / "data" / "1"
    with Server(str(tmp_path / "alone")) as server:
        assert server.data_dir == tmp_path / "alone"


def test_a_server_that_cannot_start_says_why(tmp_path: Path) -> None:
    with Server(tmp_path / "data"):
        other = Server(tmp_path / "data")
        with pytest.raises(ServerFailedError, match="in use by pid"):
            other.start()
        assert not other.is_running
    with pytest.raises(ServerFailedError, match="is not running"):
        other.expire(1)


def test_a_server_that_starts_too_slowly_is_ended_and_not_waited_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = Server(tmp_path / "data")
    with monkeypatch.context() as patches:
        patches.setattr("zkstore.testing.servers.server.START_S_MAX", 0)
        with pytest.raises(ServerFailedError, match="does not listen"):
            server.start()
    with server:
        assert server.is_serving


def test_a_partition_of_servers_that_are_not_there_is_refused(tmp_path: Path) -> None:
    ensemble = Ensemble(3, tmp_path)
    with pytest.raises(ValueError, match="there is no server 7; there are 1, 2, 3"):
        ensemble.partition([1, 2], [7])
    with pytest.raises(TypeError, match="each group is a list"):
        ensemble.partition(ensemble.servers[1])
    ensemble.close()


@pytest.mark.heavy
def test_a_partition_outlasts_the_servers_that_it_cuts_off() -> None:
    with Ensemble(2) as ensemble:
        ensemble.partition([1], [2])
        for server in ensemble.servers.values():
            server.crash()
        for server in ensemble.servers.values():
            server.start(is_waiting=False)
        with pytest.raises(ServerFailedError, match="no server leads"):
            ensemble.leader(timeout_s=1)
        ensemble.heal()
        ensemble.wait_until_serving()


@pytest.mark.heavy
def test_a_member_that_lost_its_leader_is_waited_for_again() -> None:
    with Ensemble(2) as ensemble:
        member = ensemble.followers()[0]
        ensemble.partition([1], [2])
        wait_until(lambda: not member.is_serving)
        with pytest.raises(ServerFailedError, match="does not serve clients"):
            member.wait_until_serving(timeout_s=0.1)
        ensemble.heal()
        member.wait_until_serving()
        assert member.is_serving


@pytest.mark.heavy
def test_three_servers_survive_their_leader_and_a_partition() -> None:
    with Ensemble(3) as ensemble:
        client = client_of(ensemble.address)
        client.create("/a", b"1")
        leader = ensemble.leader()
        assert len(ensemble.followers()) == 2
        leader.crash()
        client.retry(client.set, "/a", b"2")
        leader.start()
        ensemble.wait_until_serving()
        old = ensemble.leader()
        others = [number for number in ensemble.servers if number != old.server_id]
        ensemble.partition(others)
        wait_until(lambda: old.mode != "leader" and any(ensemble[number].mode == "leader" for number in others))
        client.retry(client.set, "/a", b"3")
        ensemble.heal()
        ensemble.wait_until_serving()
        assert old.mode == "follower"
        for server in ensemble.servers.values():
            one = client_of(server.address)
            one.sync("/a")
            assert one.get("/a")[0] == b"3"
            one.stop()
            one.close()
        expired = client.client_id[0]
        ensemble.expire(expired)
        wait_until(lambda: client.client_id is not None and client.client_id[0] not in (0, expired))
        client.stop()
        client.close()


@pytest.mark.heavy
def test_the_fixtures_are_there_for_everybody(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    pytester.makepyfile(
        """
        def test_one(zk_server):
            assert zk_server.address.startswith("127.0.0.1:")

        def test_three(zk_ensemble):
            assert zk_ensemble.address.count(",") == 2
            assert zk_ensemble.leader().mode == "leader"
        """
    )
    # An installed zkstore registers the fixtures itself. In a plain checkout, the plugin must be named.
    is_installed = any(one.name == "zkstore" for one in entry_points(group="pytest11"))
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[3]))
    result = pytester.runpytest_subprocess(*([] if is_installed else ["-p", "zkstore.testing.pytest_plugin"]))
    result.assert_outcomes(passed=2)


@pytest.mark.heavy
def test_a_server_that_starts_late_has_its_vote_once_the_ensemble_has_started():
    ensemble = Ensemble()
    try:
        for number in (1, 2):
            ensemble[number].start(is_waiting=False)
        ensemble.wait_until_serving()
        leader, (follower,) = ensemble.leader(), ensemble.followers()
        with follower.disk_slow(500):  # The late server gets its vote only after the next commit.
            ensemble.start()
            leader.crash()
        assert ensemble.leader() is not leader
    finally:
        ensemble.close()
