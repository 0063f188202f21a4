"""The released code itself beside today's: an ensemble is upgraded and goes back, server by server, while it serves.

What the clients see is recorded, and judged with the servers' logs by all the rules of `tools.harness.checkers`. How
long writes stand still meanwhile depends on the machine: `tools/upgrades.py` says it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import permutations, product
from pathlib import Path

import pytest

from tools.crash.nemesis.rolling_upgrade import Upgraded, upgrade
from tools.harness import old_releases
from zkstore.version import VERSION

pytestmark = [pytest.mark.heavy, pytest.mark.first]

ORDERS = list(permutations((1, 2, 3)))
STANDSTILL_US_MAX = 1_000_000
SLACK = 20
"""On a machine that lets clients wait, writes may stand still so many times longer in the long run."""


def check(root: Path, code: Path, seed: int, rounds: Sequence[Sequence[int]]) -> Upgraded:
    """In each round all three servers are replaced by those of the other release; nobody may see anything wrong."""
    upgraded = upgrade(root, code, seed, rounds, print)
    outcome, servers = upgraded
    assert outcome.problems == []
    assert outcome.starts == 3 + 3 * len(rounds)
    for server in servers:
        todays = server.log_path.read_text().count(f"zkstore {VERSION} serves clients")
        assert todays == server.starts // 2, "the others were of the release"
    assert sum(server.killed for server in servers) > 0
    return upgraded


@pytest.mark.parametrize("release", old_releases.RELEASES)
def test_servers_are_upgraded_and_go_back_one_by_one_while_clients_write(
    tmp_path: Path, released_code: Callable[[str], Path], release: str
) -> None:
    check(tmp_path, released_code(release), 1, [ORDERS[3], ORDERS[4]])


@pytest.mark.long
@pytest.mark.parametrize("release", old_releases.RELEASES)
@pytest.mark.parametrize(("seed", "first"), list(enumerate(ORDERS)))
def test_every_order_will_do_again_and_again(
    tmp_path: Path, released_code: Callable[[str], Path], release: str, seed: int, first: tuple[int, ...]
) -> None:
    rounds = [order for pair in product([first], ORDERS) for order in pair]
    upgraded = check(tmp_path, released_code(release), seed, rounds)
    longest_us_max = STANDSTILL_US_MAX + SLACK * upgraded.outcome.late_us
    assert upgraded.standstill_us < longest_us_max, upgraded.outcome.timeline.to_json()["outages"]
