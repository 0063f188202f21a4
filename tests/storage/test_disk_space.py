"""The rules on free space hold for disks of any size, and for file systems that report none."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from zkstore.storage.disk_space import DiskSpace, shares_space

MIB = 1 << 20


@pytest.mark.parametrize(
    ("space", "other_free_bytes", "other_device", "is_shared"),
    [
        (DiskSpace(1_000, 9_000), 1_010, 2, True),
        (DiskSpace(1_000, 9_000), 1_011, 2, False),
        (DiskSpace(1_000, 9_000), 500, 1, True),
        (DiskSpace(0, 0), 0, 2, False),
    ],
)
def test_paths_share_space_if_they_have_the_same_device_or_as_much_free(
    monkeypatch: pytest.MonkeyPatch, space: DiskSpace, other_free_bytes: int, other_device: int, is_shared: bool
) -> None:
    one, other = (Mock(Path, stat=Mock(return_value=Mock(st_dev=device))) for device in (1, other_device))
    monkeypatch.setattr(DiskSpace, "at", {one: space, other: space._replace(free_bytes=other_free_bytes)}.get)
    assert shares_space(one, other) == is_shared


@pytest.mark.parametrize(("total_mib", "reserve_mib"), [(10, 2), (320, 10), (100_000, 64)])
def test_a_disk_is_full_below_its_reserve(total_mib: int, reserve_mib: int) -> None:
    assert not DiskSpace(reserve_mib * MIB, total_mib * MIB).is_full
    assert DiskSpace(reserve_mib * MIB - 1, total_mib * MIB).is_full


def test_a_file_system_without_a_size_is_never_low_or_full() -> None:
    assert not DiskSpace(0, 0).is_full and DiskSpace(0, 0).low_bytes(tree_bytes=MIB) == 0


def test_only_small_sizes_are_shown_with_a_decimal() -> None:
    assert str(DiskSpace(9 * MIB, 10 * MIB)) == "9.0 MiB of 10 MiB free"
