"""A session is not expired only because its server cannot report to the leader for a while."""

from __future__ import annotations

import pytest

from tests.replica.ensemble import Ensemble
from zkstore.protocol.messages import Ping


@pytest.mark.parametrize("is_alive", [True, False])
def test_an_outage_shorter_than_the_sync_limit_costs_only_the_sessions_of_silent_clients(is_alive: bool) -> None:
    ensemble = Ensemble(1, 2, 3)
    ensemble.settle()
    leader = ensemble.leader()
    at_follower, at_leader = (node.client(timeout_ms=4_000) for node in (ensemble.followers()[0], leader))

    def run(seconds: int) -> None:
        for _ in range(seconds):
            if is_alive:
                at_follower.exists(b"/")
            ensemble.run(1_000)
            ensemble.settle()

    ensemble.held = [Ping]
    run(9)
    assert at_leader.session_id not in leader.tree.sessions
    assert at_follower.session_id in leader.tree.sessions
    ensemble.held = []
    run(8)
    assert (at_follower.session_id in leader.tree.sessions) is is_alive
