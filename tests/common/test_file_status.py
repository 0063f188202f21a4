import errno
from pathlib import Path

import pytest

from zkstore.common import file_status

QUESTIONS = [file_status.exists, file_status.is_dir, file_status.is_file, file_status.is_symlink]


@pytest.mark.parametrize("name", ["file", "folder", "link", "dangling", "loop", "absent", "file/below", "n\0l"])
@pytest.mark.parametrize("question", QUESTIONS)
def test_a_known_answer_is_that_of_pathlib(tmp_path, question, name):
    (tmp_path / "file").touch()
    (tmp_path / "folder").mkdir()
    for link, target in [("link", "file"), ("dangling", "absent"), ("loop", "loop")]:
        (tmp_path / link).symlink_to(target)
    assert question(tmp_path / name) == getattr(tmp_path / name, question.__name__)()


def test_an_absent_file_has_no_bytes(tmp_path):
    (tmp_path / "file").write_bytes(b"abc")
    assert [file_status.size_bytes(tmp_path / name) for name in ("file", "absent", "file/below")] == [3, 0, 0]


@pytest.mark.parametrize("code", [errno.EACCES, errno.EIO])
@pytest.mark.parametrize("question", [*QUESTIONS, file_status.size_bytes])
def test_a_path_that_cannot_be_examined_does_not_count_as_absent(question, code):
    class Unreadable(Path):
        def stat(self, *, follow_symlinks=True):
            raise OSError(code, "refused")

    with pytest.raises(OSError, match="refused"):
        question(Unreadable("log"))
