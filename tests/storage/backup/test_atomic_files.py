"""A file has its name when it is whole, whoever else writes there."""

from __future__ import annotations

from pathlib import Path

import pytest

from zkstore.errors import StorageError
from zkstore.storage.backup.atomic_files import atomic_write


def test_who_writes_a_file_that_another_one_is_writing_is_refused_and_does_no_harm(tmp_path: Path) -> None:
    path = tmp_path / "all.zkb"
    with atomic_write(path) as first:
        first.write(b"first")
        first.flush()
        with pytest.raises(StorageError, match="another process is writing this file"), atomic_write(path) as second:
            second.write(b"2nd")
        first.write(b", whole")
    assert path.read_bytes() == b"first, whole"


def test_what_a_crash_has_left_is_no_part_of_the_next_file(tmp_path: Path) -> None:
    path = tmp_path / "all.zkb"
    (tmp_path / ".all.zkb.draft").write_bytes(b"much of an older one")
    with atomic_write(path) as file:
        file.write(b"new")
    assert [each.name for each in tmp_path.iterdir()] == ["all.zkb"]
    assert path.read_bytes() == b"new"
