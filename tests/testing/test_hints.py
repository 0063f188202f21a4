"""A client may stand for its session, and a guessed method leads to the one that exists."""

from collections.abc import Callable
from contextlib import closing

import pytest
from kazoo.client import KazooClient

from zkstore.client import connect_blocking
from zkstore.testing import Ensemble, Server
from zkstore.testing.proxy import Proxy


def test_a_client_stands_for_its_session() -> None:
    with Server() as server, Proxy(server) as proxy:
        for expire in (server.expire, proxy.expire):
            with connect_blocking(proxy.address) as bystander, connect_blocking(proxy.address) as client:
                session_id = client.session_id
                expire(client)
                assert session_id not in server.sessions
                assert bystander.session_id in server.sessions


def test_a_client_of_kazoo_stands_for_its_session_once_it_is_connected() -> None:
    with Server() as server, closing(KazooClient(server.address)) as client:
        with pytest.raises(ValueError, match="not connected"):
            server.disconnect(client)
        client.start()
        try:
            session_id, _ = client.client_id
            with pytest.raises(TypeError, match=r"and not a tuple$"):
                server.expire(client.client_id)
            server.expire(client)
            assert session_id not in server.sessions
        finally:
            client.stop()


@pytest.mark.heavy
def test_an_ensemble_takes_clients_and_servers_for_their_ids() -> None:
    with Ensemble() as ensemble:
        with connect_blocking(ensemble.address) as client:
            session_id = client.session_id
            ensemble.expire(client)
            assert all(session_id not in server.sessions for server in ensemble)
        leader = ensemble.leader()
        leader.shun(ensemble.followers())
        assert ensemble.leader() is not leader


@pytest.mark.parametrize(
    ("guess", "way"),
    [
        (lambda ensemble: ensemble.isolate, r"ensemble\.partition\("),
        (lambda ensemble: ensemble.killLeader, r"leader\(\)\.crash\(\)"),
        (lambda ensemble: ensemble.folowers, "did you mean followers"),
        (lambda ensemble: ensemble.partition([ensemble.leader]), "call it"),
        (lambda ensemble: ensemble.partition(ensemble.leader), "each group is a list"),
        (lambda ensemble: ensemble[0], "there are 1, 2, 3"),
        (lambda ensemble: ensemble[1].connection_string, "`address`"),
        (lambda ensemble: ensemble[1].drop_connections, r"server\.disconnect\(\)"),
        (lambda ensemble: ensemble[1].add_latency, r"zk_proxy\.delay"),
        (lambda ensemble: ensemble[1].frobnicate, "it has address, "),
        (lambda ensemble: Proxy("127.0.0.1:1").drop_next_reply, r"proxy\.lose_reply"),
    ],
)
def test_a_wrong_guess_names_the_way(guess: Callable[[Ensemble], object], way: str) -> None:
    with closing(Ensemble()) as ensemble, pytest.raises((AttributeError, KeyError, TypeError), match=way):
        guess(ensemble)
