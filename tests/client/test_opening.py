"""Opening a client: by hand, with a default ACL, and while no server is there."""

import gc
from collections.abc import Callable
from typing import Any

import pytest
import trio
import trio.testing

from tests.client.conftest import FakeServer
from zkstore.client import READ_ACL, Acl, Address, Client, SessionState, digest_acl
from zkstore.errors import ConfigError, ConnectionLossError, SessionLostError
from zkstore.protocol.records import CreateRequest
from zkstore.protocol.responses import PathResponse

Connect = Callable[..., Client]
ONE = Address("one", 1)


def test_a_digest_acl_is_what_apache_makes_of_the_password() -> None:
    assert digest_acl("super", "test") == (Acl(31, "digest", "super:D/InIHSb7yEEbrWz8b9l71RjZJU="),)
    assert digest_acl("a", "b", "rw")[0].perms == 3


@pytest.mark.parametrize("given", [("a:b", "c"), ("", "c"), ("a", "b", "x"), ("a", "b", ""), ("a", b"b")], ids=str)
def test_a_digest_acl_that_nobody_could_use_is_refused(given: Any) -> None:
    with pytest.raises((TypeError, ConfigError)):
        digest_acl(*given)


@pytest.mark.trio
@pytest.mark.parametrize("own", [None, list(READ_ACL)])
async def test_a_new_znode_has_the_default_acl_unless_it_is_given_one(
    server: FakeServer, connect: Connect, own: list[Acl] | None
) -> None:
    mine = digest_acl("alice", "secret")
    client = await connect(acl=list(mine), wait=False).open()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: client.create("/a", acl=own))
        connection = await server.welcome()
        _, body = await connection.answer(PathResponse(b"/a").encode())
        nursery.start_soon(connection.until_closed)
        await trio.testing.wait_all_tasks_blocked()
        await client.close()

    assert CreateRequest.decode(body).acl == (mine if own is None else READ_ACL)
    with pytest.raises(SessionLostError):
        await client.get("/a")


@pytest.mark.trio
async def test_an_awaited_client_may_be_entered_and_a_dropped_one_is_logged(
    server: FakeServer, connect: Connect, caplog: pytest.LogCaptureFixture
) -> None:
    server.unreachable.add(ONE)
    async with await connect(wait=False) as client:
        with pytest.raises(RuntimeError, match="used before"):
            await client.__aenter__()
    assert client.state is SessionState.CLOSED
    del client
    gc.collect()
    assert "dropped" not in caplog.text
    session = (await connect(wait=False))._session
    await trio.lowlevel.checkpoint()
    gc.collect()
    assert "was dropped without close()" in caplog.text
    await session.shut_down()


@pytest.mark.trio
async def test_without_waiting_each_request_fails_at_its_own_time_until_a_server_comes(
    server: FakeServer, connect: Connect, autojump_clock: trio.testing.MockClock
) -> None:
    server.unreachable.add(ONE)

    async def ask_in_vain(after_s: float) -> None:
        await trio.sleep(after_s)
        began_s = trio.current_time()
        with pytest.raises(ConnectionLossError, match=r"cannot connect to one:1 within 3000 ms .*refused"):
            await client.sync()
        assert trio.current_time() - began_s == pytest.approx(3)

    async with connect(wait=False, connect_timeout_ms=3000) as client:
        assert (client.state, trio.current_time()) == (SessionState.CONNECTING, 0)
        for _ in range(2):  # before the first connection, and after it was lost
            async with trio.open_nursery() as nursery:
                for after_s in (0, 1, 2.5, 7):
                    nursery.start_soon(ask_in_vain, after_s)
            server.unreachable.clear()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(client.sync)
                connection = await server.welcome()
                await connection.answer()
            server.unreachable.add(ONE)
            await connection.stream.aclose()
            await trio.sleep(0.01)
