"""The two clocks: a server that stood still blames nobody for that time, and trusts nothing from before it."""

import pytest

from tests.replica.ensemble import AS_ZOOKEEPER, Ensemble
from zkstore.protocol.messages import Ping

TICK_MS = 2_000
SYNC_MS = 10_000
FOLLOWER, LEADER = 1, 3


@pytest.fixture(params=[None, AS_ZOOKEEPER], ids=["leases", "as ZooKeeper"])
def three(request: pytest.FixtureRequest) -> Ensemble:
    return Ensemble(1, 2, 3, abilities=request.param)


@pytest.mark.parametrize("pause_ms", [1_600, 3 * TICK_MS, 3 * SYNC_MS])
def test_pauses_of_the_whole_machine_cost_no_leader_and_no_session(three: Ensemble, pause_ms: int) -> None:
    client = three[FOLLOWER].client(timeout_ms=4_000)
    for _ in range(3):
        three.now_ms += pause_ms
        for node in three.nodes.values():
            node.call("tick")
            three.deliver()
        if pause_ms < SYNC_MS:  # A longer one may be a suspend, in which the client's clock stops too.
            client = three[FOLLOWER].client(session_id=client.session_id, password=client.password, timeout_ms=4_000)
    three.pass_time(TICK_MS)
    assert three.leader().peer.state.epoch == 1 and client.session_id in three[LEADER].tree.sessions
    three.pass_time(3 * TICK_MS)
    assert not three[LEADER].tree.sessions


def test_a_machine_that_is_always_late_keeps_its_clients_and_still_gives_up_a_silent_leader(three: Ensemble) -> None:
    client = three[FOLLOWER].client(timeout_ms=40_000)
    three.run(2 * SYNC_MS, step_ms=600)
    assert client.session_id in three[FOLLOWER].replica.by_session
    three[LEADER].is_up = False
    three.run(4 * SYNC_MS, step_ms=600)
    assert three[FOLLOWER].peer.state.leader_id != LEADER


def test_a_leader_pings_as_soon_as_it_wakes_up(three: Ensemble) -> None:
    three.held = [Ping]
    three.now_ms += 1_500
    three[LEADER].call("tick")
    three.run(50)
    assert [each.ping_wait_ms for each in three[LEADER].peer.state.learners()] == [50, 50]


@pytest.mark.parametrize("server_id", [FOLLOWER, LEADER])
@pytest.mark.parametrize(("first_ms", "running_ms", "second_ms"), [(6_000, 100, 4_500), (9_000, 1_500, 0)])
def test_pauses_and_cuts_add_up_to_the_time_without_a_quorum(
    three: Ensemble, server_id: int, first_ms: int, running_ms: int, second_ms: int
) -> None:
    node = three[server_id]
    node.client(timeout_ms=40_000)
    three.mute(server_id)
    three.now_ms += first_ms
    node.call("tick")
    assert node.replica.by_session
    three.pass_time(running_ms)
    three.now_ms += second_ms
    node.call("tick")
    assert not node.replica.by_session
