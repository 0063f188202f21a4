"""The limit on a server's CPU time."""

import math
from pathlib import Path

import pytest

from tests.server.runtime.fake_cgroups import FakeCgroups
from zkstore.server.runtime import cgroups

V1 = {"cpu.cfs_period_us": "100000\n"}


@pytest.mark.parametrize(
    ("kind", "membership", "files", "cores"),
    [
        ("cgroup2", "0::/", {"cgroup.procs": "1\n"}, math.inf),
        ("cgroup2", "0::/", {"cpu.max": "max 100000\n"}, math.inf),
        ("cgroup2", "0::/", {"cpu.max": "50000 100000\n"}, 0.5),
        ("cgroup2", "0::/a/b", {"a/b/cpu.max": "400000 100000\n", "a/cpu.max": "75000 50000\n"}, 1.5),
        ("cgroup", "4:cpu,cpuacct:/", {"cpu.cfs_quota_us": "-1\n", **V1}, math.inf),
        ("cgroup", "4:cpu,cpuacct:/", {"cpu.cfs_quota_us": "200000\n", **V1}, 2),
        ("cgroup", "4:cpu:/", {"cpu.cfs_quota_us": "50000", "cpu.cfs_period_us": "100000"}, 0.5),
    ],
)
def test_the_lowest_cpu_quota_up_to_the_root_holds(
    tmp_path: Path, kind: str, membership: str, files: dict[str, str], cores: float
) -> None:
    groups = FakeCgroups(tmp_path)
    groups.add(kind, membership, "/", files)
    assert cgroups.cpu_limit_cores(groups.process) == cores


def test_a_system_without_cgroups_sets_no_limit(tmp_path: Path) -> None:
    assert cgroups.cpu_limit_cores(tmp_path) == math.inf


@pytest.mark.parametrize("text", ["", "max\n", "50000\n", "50000 0\n", "50000 max\n", "50000 100000 0\n"])
def test_a_file_that_makes_no_sense_is_skipped(tmp_path: Path, text: str) -> None:
    groups = FakeCgroups(tmp_path)
    groups.add("cgroup2", "0::/a", "/", {"a/cpu.max": text, "cpu.max": "300000 100000\n"})
    assert cgroups.cpu_limit_cores(groups.process) == 3
