"""When a server that has its share of the clients sends a returning one on to the next server."""

import pytest

from tests.replica.world import World
from zkstore.protocol.records import ConnectRequest
from zkstore.server.rebalancing import Rebalancing


@pytest.mark.parametrize(("waited_ms", "is_sent_on"), [(0, True), (1_400, True), (2_000, False), (4_000, False)])
def test_a_client_that_has_waited_for_a_frozen_server_is_let_in_at_once(waited_ms: int, is_sent_on: bool) -> None:
    world = World()
    client = world.client(timeout_ms=6_000)
    rebalancing = Rebalancing(world.replica)
    rebalancing.set_share(0)
    assert rebalancing.close_surplus(1) == 1
    assert client.is_ended
    world.pass_time(waited_ms)
    password = world.tree.sessions[client.session_id].password
    assert world.replica.sends_on is not None
    assert (
        world.replica.sends_on(client.connection, ConnectRequest(0, 0, 6_000, client.session_id, password, False))
        == is_sent_on
    )


def test_new_sessions_are_sent_on_only_beyond_the_share_and_briefly_for_each_address() -> None:
    world = World()
    rebalancing = Rebalancing(world.replica)
    rebalancing.set_share(1)

    def is_sent_on(host: str) -> bool:
        assert world.replica.sends_on is not None
        return world.replica.sends_on(world.raw_client(host).connection, ConnectRequest(0, 0, 30_000, 0, b"", False))

    assert not is_sent_on("10.0.0.1")
    world.client()
    assert is_sent_on("10.0.0.1")
    world.pass_time(3_000)
    assert (is_sent_on("10.0.0.1"), is_sent_on("10.0.0.2")) == (False, True)
    assert rebalancing.resumed_count() == 0


def test_shedding_spares_the_sessions_of_the_servers_own_http_port() -> None:
    world = World()
    outer, inner = world.client(), world.client()
    inner.connection.is_preauthenticated = True
    assert Rebalancing(world.replica).shed(100) == 1
    assert outer.is_ended and not inner.is_ended
