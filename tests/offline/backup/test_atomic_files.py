"""A file gets its final name only when it is complete, even with concurrent writers."""

from pathlib import Path

import pytest

from zkstore.errors import StorageError
from zkstore.offline.backup.atomic_files import atomic_write


def test_a_second_writer_of_the_same_file_is_refused_and_does_no_harm(tmp_path: Path) -> None:
    path = tmp_path / "all.zkb"
    with atomic_write(path) as first:
        first.write(b"first")
        first.flush()
        with pytest.raises(StorageError, match="another process is writing this file"), atomic_write(path) as second:
            second.write(b"2nd")
        first.write(b", whole")
    assert path.read_bytes() == b"first, whole"


def test_leftovers_of_a_crash_do_not_end_up_in_the_next_file(tmp_path: Path) -> None:
    path = tmp_path / "all.zkb"
    (tmp_path / ".all.zkb.draft").write_bytes(b"much of an older one")
    with atomic_write(path) as file:
        file.write(b"new")
    assert [each.name for each in tmp_path.iterdir()] == ["all.zkb"]
    assert path.read_bytes() == b"new"
