"""A frozen test server keeps its connections, answers nothing, and never outlives its test."""

import socket
import threading

import pytest

from tests.waiting import DEADLINE_S, wait_until
from zkstore.client import SessionState, connect_blocking
from zkstore.testing import Ensemble, Server, ServerFailedError


def ask(server):
    link = socket.create_connection(("127.0.0.1", server.port), DEADLINE_S)
    link.sendall(b"ruok")
    return link


def test_a_frozen_server_answers_when_it_thaws():
    with Server() as server:
        with server.freeze():
            link = ask(server)
            assert server.is_running and not server.is_serving
            for call in (server.freeze, server.wait_until_serving, lambda: server.sessions):
                with pytest.raises(ServerFailedError, match="is frozen; thaw it first"):
                    call()
        with link:
            assert link.recv(9) == b"imok"
        server.thaw()
        assert server.is_serving


def test_a_client_gives_up_on_a_frozen_server_and_comes_back():
    with Server(tick_ms=50) as server, connect_blocking(server.address, timeout_ms=500, renew_session=True) as client:
        server.freeze()
        wait_until(lambda: client.state is not SessionState.CONNECTED)
        server.thaw()
        assert client.retry(client.exists, "/")


def test_a_server_that_crashes_while_frozen_answers_nothing():
    with Server() as server, server.freeze(), ask(server) as link:
        server.crash()
        with pytest.raises(ConnectionResetError):
            link.recv(9)
        server.start()


@pytest.mark.parametrize("end", [Server.stop, Server.restart, Server.crash, Server.close])
def test_no_frozen_thread_is_left(end):
    before = set(threading.enumerate())
    with Server() as server:
        server.freeze()
        end(server)
    assert not [each for each in set(threading.enumerate()) - before if each.name == "zkstore server"]


@pytest.mark.heavy
def test_the_others_elect_a_leader_and_the_frozen_one_catches_up():
    with Ensemble() as ensemble:
        old = ensemble.leader()
        with old.freeze():
            new = ensemble.leader()
            ensemble.wait_until_serving()
            assert new is not old and old not in ensemble.followers()
            with connect_blocking(new.address) as client:
                client.create("/news")
                client.create("/gone", ephemeral=True)
                ensemble.expire(client)
            with pytest.raises(ServerFailedError, match="down or frozen"):
                ensemble.lead(old)
            ensemble.partition([old], [each for each in ensemble if each is not old])
        wait_until(lambda: old.mode == "looking")
        ensemble.heal()
        ensemble.wait_until_serving()
        with connect_blocking(old.address) as client:
            assert sorted(client.children("/")) == ["news", "zookeeper"]
        ensemble.leader().freeze()
