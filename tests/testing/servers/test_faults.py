"""The faults of test servers hit one server, and are in effect when their call returns."""

from types import SimpleNamespace

import pytest

from zkstore.client import connect_blocking
from zkstore.common import failpoints
from zkstore.errors import ConfigError, ConnectionLossError, ZkStoreError
from zkstore.testing.servers import Ensemble, Server, ServerFailedError


def test_a_full_disk_refuses_the_writes_of_one_server_until_the_block_ends(zk_server: Server) -> None:
    with Server() as other, connect_blocking(other.address) as spared, connect_blocking(zk_server.address) as client:
        with zk_server.disk_full() as full:
            spared.create("/a")
            assert not full.has_fired
            with pytest.raises(ZkStoreError):
                client.create("/a")
            assert full.has_fired
        assert client.retry(client.create, "/a") == "/a"


def test_a_slow_disk_delays_the_sync(zk_server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    slept_s: list[float] = []
    monkeypatch.setattr(failpoints, "time", SimpleNamespace(sleep=slept_s.append))
    with connect_blocking(zk_server.address) as client, zk_server.disk_slow(300):
        client.create("/a")
        assert set(slept_s) == {0.3}


@pytest.mark.parametrize(
    ("name", "is_kept"),
    [("log.journal.before_write", False), ("log.journal.after_sync", True), ("write.after_ack", True)],
)
def test_a_crash_at_a_failpoint_ends_only_the_server(zk_server: Server, name: str, is_kept: bool) -> None:
    with connect_blocking(zk_server.address) as client:
        zk_server.failpoint(f"{name}=crash")
        with pytest.raises(ConnectionLossError):
            client.create("/a")
        assert not zk_server.is_running
        zk_server.start()
        assert bool(client.retry(client.exists, "/a")) == is_kept


@pytest.mark.parametrize("name", ["lock.taken", "log.open.found", "store.recover.after"])
def test_a_server_that_crashes_as_it_starts_can_start_again(zk_server: Server, name: str) -> None:
    zk_server.failpoint(f"{name}=crash")
    with pytest.raises(ServerFailedError, match="crashed at the failpoint"):
        zk_server.restart()
    zk_server.start()
    assert zk_server.is_serving


def test_the_variable_arms_a_test_server(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(failpoints.VARIABLE, "store.recover.after=crash")
    with pytest.raises(ServerFailedError, match=r"crashed at the failpoint store\.recover\.after"), Server():
        pass
    monkeypatch.setenv(failpoints.VARIABLE, "nowhere=crash")
    with pytest.raises(ConfigError, match="ZKSTORE_FAILPOINTS: nowhere=crash: there is no failpoint"):
        Server()


@pytest.mark.heavy
def test_each_fault_of_an_ensemble_is_in_effect_when_its_call_returns(zk_ensemble: Ensemble) -> None:
    servers = list(zk_ensemble.servers.values())
    with connect_blocking(zk_ensemble.address, timeout_ms=30_000) as client, servers[0].disk_slow(20):
        assert client.timeout_ms == 30_000
        zk_ensemble.expire(session_id := client.session_id)
        assert not any(session_id in server.sessions for server in servers)
    former = zk_ensemble.followers()[0]
    assert zk_ensemble.lead(former) is former is zk_ensemble.leader()
    zk_ensemble.partition([former], zk_ensemble.followers())
    assert zk_ensemble.leader() is not former
    with pytest.raises(ServerFailedError, match="reaches no quorum"):
        zk_ensemble.lead(former)
    zk_ensemble.heal()
    for server in servers:
        server.crash()
    for server in servers:
        server.start()
    assert servers[-1].is_serving
