"""A page that cannot be read: by a system call, and through a map."""

from __future__ import annotations

import errno
import faulthandler
import os
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from tools.crash.corruption import bad_page
from tools.crash.corruption.bad_page import PAGE_BYTES, BadPage

PAGES = 6
BAD = 3


def in_child(act: Callable[[], object]) -> int:
    """How a child ends that does it: 0, 1 for an exception, minus the number of a signal."""
    child = os.fork()
    if child == 0:
        code = 1
        faulthandler.disable()  # its signal is what is looked for
        try:
            act()
            code = 0
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


@pytest.fixture
def file(tmp_path: Path) -> Path:
    if not bad_page.can_be_had(tmp_path / "page"):
        pytest.skip("no file system can be mounted here")
    path = tmp_path / "file"
    path.write_bytes(b"".join(bytes([number]) * PAGE_BYTES for number in range(PAGES)))
    return path


def test_one_page_is_an_error_and_all_others_are_what_they_were(file: Path) -> None:
    def look() -> None:
        with BadPage(file, BAD), file.open("rb", buffering=0) as opened:
            assert file.stat().st_size == PAGES * PAGE_BYTES
            for number in range(PAGES):
                try:
                    assert os.pread(opened.fileno(), PAGE_BYTES, number * PAGE_BYTES) == bytes([number]) * PAGE_BYTES
                except OSError as error:
                    assert (number, error.errno) == (BAD, errno.EIO)
                else:
                    assert number != BAD

    assert in_child(look) == 0
    assert file.read_bytes()[BAD * PAGE_BYTES] == BAD


def test_a_look_through_a_map_is_a_signal(file: Path) -> None:
    import mmap

    def look(page: int) -> None:
        with BadPage(file, BAD), file.open("rb") as opened:
            assert mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ)[page * PAGE_BYTES] == page

    assert in_child(lambda: look(BAD + 1)) == 0
    assert in_child(lambda: look(BAD)) == -signal.SIGBUS


def test_what_is_written_and_lengthened_is_there_afterwards(file: Path) -> None:
    def write() -> None:
        with BadPage(file, BAD), file.open("r+b", buffering=0) as opened:
            os.pwrite(opened.fileno(), b"written", PAGE_BYTES + 5)
            os.ftruncate(opened.fileno(), 7 * PAGE_BYTES)
            os.fdatasync(opened.fileno())

    assert in_child(write) == 0
    content = file.read_bytes()
    assert content[PAGE_BYTES + 5 :][:7] == b"written"
    assert len(content) == 7 * PAGE_BYTES


def test_it_is_gone_wherever_the_file_was_moved_to(file: Path) -> None:
    def move() -> None:
        folder = file.parent / "folder"
        folder.mkdir()
        place = file.rename(folder / "file")
        with BadPage(place, BAD):
            folder.rename(file.parent / "moved")
        (file.parent / "moved" / "file").unlink()

    assert in_child(move) == 0
