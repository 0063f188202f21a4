"""A whole migration by the manual, on machines with systemd: observe, take over, go back, and take over again.

A seed draws ZooKeeper's settings and one mistake of the operator's. Consecutive seeds go through all mistakes.
TESTS_MIGRATION_SEEDS=FIRST:END chooses the seeds, without END itself.

Run it as root, with `pytest -n0 -m long tests/migration`. A seed takes up to three minutes on a busy machine.

The programs of `tools.harness.in_use` run all the while. After each phase, every server's tree must equal the one
history that both sides have logged. A plain client port is always open, and a reboot only kills the service and starts
what is enabled.
"""

import os
from contextlib import ExitStack
from pathlib import Path
from random import Random

import pytest

from tests.migration.apache import Settings
from tests.migration.mistakes import STORIES
from tests.migration.site import Site
from tests.trials import require

SEEDS = range(*map(int, os.environ.get("TESTS_MIGRATION_SEEDS", "0:2").split(":")))


@pytest.mark.heavy
@pytest.mark.long
@pytest.mark.filterwarnings("ignore:unclosed <ssl.SSLSocket")  # kazoo leaves one behind if it cannot connect.
@pytest.mark.parametrize("seed", SEEDS)
def test_no_program_is_harmed_by_a_migration_a_return_and_a_second_migration(seed: int, tmp_path: Path) -> None:
    require("java", "/usr/share/zookeeper/bin/zkServer.sh")
    rng = Random(seed)
    story = STORIES[seed % len(STORIES)]
    with ExitStack() as resources:
        site = Site(Settings.draw(rng), tmp_path, resources)
        site.note(f"{story.__name__}, {site.settings}")
        story(site, rng).live()
    assert not [journal.name for journal in tmp_path.glob("*.log") if "Traceback" in journal.read_text()]
