"""Networks in which some servers do not reach each other."""

from itertools import combinations

import pytest

from tests.consensus.harness import started
from zkstore.protocol import messages

PAIRS = set(combinations(range(1, 6), 2))


@pytest.mark.parametrize(
    "up",
    [
        {(1, 2), (1, 3), (2, 3), (1, 4), (1, 5)},
        {(2, 3), (2, 4), (3, 4), (4, 5)},
        {(1, 2), (1, 3), (1, 4), (1, 5)},
        {(1, 5), (2, 5), (3, 5), (4, 5)},
    ],
    ids=["two reach one of three", "one reaches one of three", "all reach the first", "all reach the last"],
)
def test_servers_that_do_not_all_reach_each_other_elect_one_that_a_majority_reaches(up: set[tuple[int, int]]) -> None:
    world = started(1, 2, 3, 4, 5)
    world.leader().propose()
    world.run(100)
    for server_id in world.nodes:
        world.crash(server_id)
    for pair in PAIRS - up:
        world.cut(*pair)
    world.start()
    world.run(10_000, 200)
    leader = world.leader().server_id
    served = {node.server_id for node in world.nodes.values() if node.peer.state.role != messages.LOOKING}
    assert served >= {server_id for pair in up if leader in pair for server_id in pair}


def test_a_server_that_reaches_only_the_leader_is_served() -> None:
    world = started(1, 2, 3, 4, 5, observers=(6,))
    leader = world.leader().server_id
    for server_id in (1, 6):
        world.crash(server_id)
        for other in world.nodes.keys() - {leader, server_id}:
            world.cut(server_id, other)
        world.start(server_id)
    world.run(5_000)
    world.check_agreement()
