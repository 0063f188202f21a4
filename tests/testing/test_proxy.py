"""The proxy injects each fault at the chosen request, and passes everything else."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.waiting import wait_until
from zkstore.client import connect_blocking
from zkstore.errors import ConnectionLossError
from zkstore.testing.proxy import FaultNotFiredError, Proxy
from zkstore.testing.requests import Fault
from zkstore.testing.servers import Server


@pytest.mark.parametrize("fault", Fault)
def test_a_fault_decides_about_the_write_and_the_session(zk_server: Server, zk_proxy: Proxy, fault: Fault) -> None:
    zk_proxy.inject(fault, "create /a-* #1")
    service = zk_server.run(lambda service: service)
    with connect_blocking(zk_proxy.address) as client:
        session_id = client.session_id
        with pytest.raises(ConnectionLossError):
            client.create("/a-0000000007")
        assert (session_id not in zk_server.sessions) == zk_proxy.has_expired == fault.startswith("expired")
        assert (client.retry(client.exists, "/a-0000000007") is None) == (fault in ("request-lost", "expired-before"))
    assert zk_server.run(lambda now: now is not service) == (fault == "server-crash")


def test_a_request_is_chosen_by_kind_path_and_occurrence(zk_proxy: Proxy) -> None:
    zk_proxy.lose_reply("setData", "/a*", nth=2)
    with connect_blocking(zk_proxy.address) as client:
        for path in ("/a", "/b"):
            client.set(client.create(path), b"")
        with pytest.raises(ConnectionLossError):
            client.set("/a", b"")
        assert str(zk_proxy.requests[-1]) == "set /a #2: ok   <-- reply-lost"


def test_a_fault_that_cannot_fire_is_an_error(zk_server: Server) -> None:
    with pytest.raises(FaultNotFiredError, match="delete /a #1 never fired"), Proxy(zk_server.address) as proxy:
        proxy.lose_request("delete", "/a")
    with pytest.raises(ValueError, match="choose from create"):
        proxy.lose_reply("/a")
    with pytest.raises(ValueError, match="give it a Server"):
        proxy.crash_at()


def test_silence_holds_a_reply_back_until_it_ends(zk_proxy: Proxy) -> None:
    with connect_blocking(zk_proxy.address) as client, connect_blocking(zk_proxy.direct) as direct:
        with ThreadPoolExecutor() as pool, zk_proxy.silent(requests=False):
            created = pool.submit(client.create, "/a")
            wait_until(lambda: direct.exists("/a"))
            assert not created.done()
        assert created.result() == "/a"


def test_a_delay_holds_a_reply_back(zk_proxy: Proxy, monkeypatch: pytest.MonkeyPatch) -> None:
    waited_s: list[float] = []
    monkeypatch.setattr(zk_proxy._closed, "wait", waited_s.append)
    with connect_blocking(zk_proxy.address) as client, zk_proxy.delay(250):
        client.sync()
        assert set(waited_s) == {0.25}


def test_a_four_letter_word_passes(zk_proxy: Proxy) -> None:
    host, port = zk_proxy.address.split(":")
    with socket.create_connection((host, int(port))) as connection, connection.makefile("rb") as reply:
        connection.sendall(b"srvr")
        assert b"Mode: standalone" in reply.read()


def test_the_request_of_a_mirror_has_a_name(zk_proxy: Proxy) -> None:
    zk_proxy.lose_request("mirror")
    with connect_blocking(zk_proxy.address) as client, client.mirror("/a"):
        assert [each.point for each in zk_proxy.requests if each.fault] == ["mirror #1"]
