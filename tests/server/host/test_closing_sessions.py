"""A clean stop waits for the sessions that have begun to close, but not for ever."""

import pytest
import trio
from trio.testing import MockClock

from tests.replica.ensemble import Ensemble
from zkstore.protocol.versions import DEFAULT_SUPPORT
from zkstore.server.host.closing_sessions import finish_closing_sessions


@pytest.mark.parametrize("leads", [False, True])
@pytest.mark.parametrize("commits", [False, True])
def test_a_server_waits_for_as_long_as_a_close_advances(
    caplog: pytest.LogCaptureFixture, leads: bool, commits: bool
) -> None:
    abilities = dict.fromkeys((1, 2, 3), DEFAULT_SUPPORT)
    ensemble = Ensemble(1, 2, 3, abilities=abilities, close_session_ephemerals_max=1, closing_batch_paths=1)
    ensemble.settle()
    node = ensemble.leader() if leads else ensemble.followers()[0]
    client = node.client()
    for number in range(20):
        client.create(b"/%d" % number, flags=1)
    client.send.close()
    ensemble.turn()
    assert 0 < len(node.tree.ephemerals[client.session_id]) < 20

    async def commit_slowly() -> None:
        while commits:
            await trio.sleep(3)
            ensemble.turn()

    async def stop() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(commit_slowly)
            await finish_closing_sessions(node.replica, lambda event: event(), trio.sleep)
            nursery.cancel_scope.cancel()

    trio.run(stop, clock=MockClock(autojump_threshold=0))
    assert bool(node.tree.sessions) == ("stays half closed" in caplog.text) == (not commits)
