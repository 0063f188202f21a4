"""Servers roll from the last release to the current code and back, under load.

The clients' operations are recorded, and `tools.harness.checkers` checks them together with the servers' logs.
"""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from tools.crash.loads import run
from tools.crash.nemesis.rolling_upgrade import UPGRADES
from tools.harness import old_releases
from zkstore.version import VERSION

pytestmark = [pytest.mark.heavy, pytest.mark.first]


def check(root: Path, released_code: Callable[[str], Path], seed: int, rounds: int) -> None:
    """In each round, replace all three servers with those of the other release. No client may see an anomaly."""
    last = old_releases.RELEASES[-1]
    (root / last).symlink_to(released_code(last))  # The load takes this copy, which has its bytecode.
    outcome = run(replace(UPGRADES, seed=seed, rounds=rounds), root, print, lambda: None)
    assert outcome.problems == []
    assert outcome.starts == 3 + 3 * rounds
    for server_id in (1, 2, 3):
        todays = (root / f"{server_id}.log").read_text().count(f"zkstore {VERSION} serves clients")
        assert todays == (1 + rounds) // 2, "the others were of the release"
    assert outcome.struck["Kill"] > 0


def test_servers_are_upgraded_and_rolled_back_one_by_one_while_clients_write(
    tmp_path: Path, released_code: Callable[[str], Path]
) -> None:
    check(tmp_path, released_code, seed=1, rounds=2)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_servers_can_be_replaced_repeatedly_in_any_order(
    tmp_path: Path, released_code: Callable[[str], Path], seed: int
) -> None:
    check(tmp_path, released_code, seed, rounds=12)
