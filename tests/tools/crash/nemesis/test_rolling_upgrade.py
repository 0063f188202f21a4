"""The check of stalls during an upgrade. `tests/released/test_upgrade.py` runs the load."""

import pytest

from tools.crash.nemesis.case import NemesisOutcome
from tools.crash.nemesis.rolling_upgrade import UPGRADES, check_stalls
from tools.crash.nemesis.timeline import Timeline
from tools.harness.checkers.outages import Outage


@pytest.mark.parametrize(
    ("stalls_ms", "longest_ms", "problems"),
    [
        ([], [], []),
        ([400, 700, 300], [700], []),
        ([4_200], [4_200], ["writes stalled for 4200 ms, and 4140 ms are allowed"]),
    ],
)
def test_the_longest_stall_is_reported_and_fails_if_it_lasts_several_seconds(
    stalls_ms: list[int], longest_ms: list[int], problems: list[str]
) -> None:
    timeline = Timeline(outages=[Outage(1_000, 1_000 + 1_000 * each) for each in stalls_ms])
    outcome = NemesisOutcome(UPGRADES, (), late_us=7_000, timeline=timeline)
    check_stalls(outcome)
    assert (list(outcome.stats.values()), outcome.problems) == (longest_ms, problems)
