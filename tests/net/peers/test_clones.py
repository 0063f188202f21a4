"""Of two processes with one server id, the peer port admits the one at that server's address."""

import pytest
from trio.testing import MockClock

from tests.net.peers.ensemble import Ensemble, Server, ensemble_of, vote

pytestmark = pytest.mark.trio


async def run_until(ensemble: Ensemble, clock: MockClock, condition) -> None:
    for _ in range(200):
        clock.jump(0.25)
        await ensemble.settle()
        if condition():
            return
    raise AssertionError("the servers did not get there")


async def test_a_clone_is_refused_until_the_original_is_gone(mock_clock: MockClock, caplog) -> None:
    async with ensemble_of(Server(1), Server(2)) as ensemble:
        await ensemble.link(2, 1)
        clone = Server(2)
        clone.server_id = 22  # only its name in this test
        clone.port.set_members({1: [ensemble[1].address]})
        await ensemble.start(clone)
        await ensemble.settle()
        clone.port.dial(-1, 1)
        ensemble.tell(22, 1, vote(2, 7))
        await run_until(ensemble, mock_clock, lambda: clone.links)
        assert [kind for kind, _, _ in (*clone.links, *ensemble[1].links)] == ["broke", "accepted"]
        assert not ensemble[1].votes and "two servers seem to have the id 2" in caplog.text
        await ensemble.kill(2)
        await run_until(ensemble, mock_clock, lambda: ensemble[1].votes == [vote(2, 7)])
