"""Ctrl-C in a program with a client."""

import signal
from collections.abc import Iterator

import pytest
import trio

from zkstore.client import Watch, WatchEvent, connect
from zkstore.client.session.session import Session
from zkstore.testing.servers import Server


@pytest.fixture(autouse=True)
def usual_signals() -> Iterator[None]:
    """Restore the default SIGINT handler. Trio handles Ctrl-C only if no other handler is installed."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.own_process
def test_ctrl_c_inside_the_client_closes_the_session_cleanly(zk_server: Server) -> None:
    class Interrupting(Watch):
        def put(self, event: WatchEvent) -> None:
            signal.raise_signal(signal.SIGINT)

    async def use() -> None:
        async with connect(zk_server.address) as client:
            await client.children("/", watch=Interrupting())
            await client.create("/mine", ephemeral=True)
            await trio.sleep_forever()

    with pytest.raises(KeyboardInterrupt):
        trio.run(use)
    assert zk_server.sessions == []


@pytest.mark.own_process
def test_ctrl_c_while_the_session_is_closed_does_not_keep_it_open(
    zk_server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    close = Session.close

    async def close_interrupted(session: Session) -> None:
        signal.raise_signal(signal.SIGINT)
        await close(session)

    async def use() -> None:
        async with connect(zk_server.address):
            pass

    monkeypatch.setattr(Session, "close", close_interrupted)
    with pytest.raises(KeyboardInterrupt):
        trio.run(use)
    assert zk_server.sessions == []
