"""The tests' listing of a running server's files tolerates a folder that vanishes, but not a wrong root."""

import os
from pathlib import Path

import pytest

from tests.storage.live_files import files_below


def test_a_folder_that_vanishes_during_the_walk_is_skipped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    draft, kept, scandir = tmp_path / ".draft", tmp_path / "tree" / "data.mdb", os.scandir
    draft.mkdir()
    kept.parent.mkdir()
    kept.touch()

    def remove_and_scan(folder):
        if Path(folder) == draft:
            draft.rmdir()
        return scandir(folder)

    with monkeypatch.context() as patches:
        patches.setattr(os, "scandir", remove_and_scan)
        assert files_below(tmp_path) == [kept]
    assert not draft.exists()


def test_a_missing_root_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        files_below(tmp_path / "missing")
