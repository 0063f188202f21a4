"""A start that does not fit the memory limit says so before the kernel ends it."""

from pathlib import Path

import pytest

from tests.waiting import wait_until
from zkstore.server.runtime import memory, start_memory
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.tree_image import ImageMark, TreeCounts


@pytest.fixture(autouse=True)
def _small_process(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "resident_bytes", lambda: 10 << 20)


@pytest.mark.parametrize("counts", [TreeCounts(4, 4 << 20, 0), None])
def test_the_need_and_the_limit_are_logged_before_the_tree_loads(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, counts: TreeCounts | None
) -> None:
    checkpoint = Checkpoint(tmp_path / "tree")
    checkpoint.begin()
    checkpoint.put([(b"/%d" % number, bytes(1 << 20)) for number in range(4)])
    checkpoint.finish(ImageMark(1, 0, 0), {}, counts)
    with start_memory.watched(checkpoint.path, 20 << 20):
        assert caplog.messages == []
    with start_memory.watched(checkpoint.path, 12 << 20):
        assert "loading 4 znodes needs about 14 MiB, but the limit is 12 MiB" in caplog.text


def test_a_recovery_without_a_readable_checkpoint_warns_near_the_limit(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "data.mdb").write_bytes(b"x" * (1 << 20))
    with start_memory.watched(tmp_path, 11 << 20):
        wait_until(lambda: "still loading, and the server has taken 10 MiB of 11 MiB" in caplog.text)
