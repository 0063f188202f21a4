"""Rolling upgrades and downgrades between the released code and the current code, under load.

The clients' operations are recorded, and `tools.harness.checkers` checks them together with the servers' logs. How long
writes stall depends on the machine; `python -m tools test-upgrades` measures it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import permutations, product
from pathlib import Path

import pytest

from tools.crash.nemesis.rolling_upgrade import upgrade
from tools.harness import old_releases
from zkstore.version import VERSION

pytestmark = [pytest.mark.heavy, pytest.mark.first]

ORDERS = list(permutations((1, 2, 3)))


def check(root: Path, code: Path, seed: int, rounds: Sequence[Sequence[int]]) -> None:
    """In each round, replace all three servers with those of the other release. No client may see an anomaly."""
    upgraded = upgrade(root, code, seed, rounds, print)
    assert upgraded.problems == []
    outcome, servers = upgraded
    assert outcome.starts == 3 + 3 * len(rounds)
    for server in servers:
        todays = server.log_path.read_text().count(f"zkstore {VERSION} serves clients")
        assert todays == server.starts // 2, "the others were of the release"
    assert sum(server.killed for server in servers) > 0


@pytest.mark.parametrize("release", old_releases.RELEASES)
def test_servers_are_upgraded_and_downgraded_one_by_one_while_clients_write(
    tmp_path: Path, released_code: Callable[[str], Path], release: str
) -> None:
    check(tmp_path, released_code(release), 1, [ORDERS[3], ORDERS[4]])


@pytest.mark.long
@pytest.mark.parametrize("release", old_releases.RELEASES)
@pytest.mark.parametrize(("seed", "first"), list(enumerate(ORDERS)))
def test_servers_can_be_replaced_repeatedly_in_any_order(
    tmp_path: Path, released_code: Callable[[str], Path], release: str, seed: int, first: tuple[int, ...]
) -> None:
    rounds = [order for pair in product([first], ORDERS) for order in pair]
    check(tmp_path, released_code(release), seed, rounds)
