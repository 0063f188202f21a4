"""The files that history queries keep open."""

from pathlib import Path

import pytest

from tests.offline.inspection.directories import EPOCH, make
from zkstore.errors import StorageError
from zkstore.history.files import HistoryFiles
from zkstore.offline.inspection.source import Source


def test_between_two_epochs_the_tree_is_as_it_was_before(tmp_path: Path) -> None:
    made = make(tmp_path / "data")
    before = max(zxid for zxid in made.states if zxid < 2 * EPOCH)
    files = HistoryFiles(made.root, None)
    try:
        for zxid in (5, before + 5, before, 2 * EPOCH, made.end):
            view, then = files.view(zxid), max(each for each in made.states if each <= zxid)
            assert (view.zxid, dict(view.znodes())) == (then, made.states[then])
            files.check_intact(view)
    finally:
        files.close()


def test_history_that_is_purged_during_a_read_is_not_mistaken_for_the_end_of_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = make(tmp_path / "data")
    files, whole = HistoryFiles(made.root, None), Source.segments
    try:
        assert [*files.segments(0, made.end)][-1].last_zxid == made.end
        monkeypatch.setattr(Source, "segments", lambda *asked: list(whole(*asked))[:-1])
        with pytest.raises(StorageError, match="dropped while it was read"):
            list(files.segments(0, made.end))
    finally:
        files.close()


def test_an_error_about_purged_history_reveals_no_file_paths_of_the_server(tmp_path: Path) -> None:
    made = make(tmp_path / "data", purges=True)
    (made.root / "past-2026-11-24T20-45-12").mkdir()
    files = HistoryFiles(made.root, None)
    try:
        with pytest.raises(StorageError, match="cannot be seen any more") as caught:
            files.view(1)
        assert str(tmp_path) not in str(caught.value)
    finally:
        files.close()
