"""A file with an unreadable page, accessed by system calls and through a memory map."""

import errno
import faulthandler
import mmap
import os
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from tools.crash.corruption import bad_page
from tools.crash.corruption.bad_page import PAGE_BYTES, BadPage

# The tool forks, and Python warns of that because every xdist worker has threads.
pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")

PAGES = 6
BAD = 3


def in_child(act: Callable[[], object]) -> int:
    """Run `act` in a child. Return 0 on success, 1 for an exception, or the negated number of a fatal signal."""
    child = os.fork()
    if child == 0:
        code = 1
        faulthandler.disable()  # The test expects a fatal signal.
        try:
            act()
            code = 0
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


@pytest.fixture
def file(tmp_path: Path) -> Path:
    if not bad_page.is_available(tmp_path / "page"):
        pytest.skip("no file system can be mounted here")
    path = tmp_path / "file"
    path.write_bytes(b"".join(bytes([number]) * PAGE_BYTES for number in range(PAGES)))
    return path


def test_one_page_fails_with_eio_and_all_others_are_unchanged(file: Path) -> None:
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


def test_reading_the_page_through_a_map_raises_sigbus(file: Path) -> None:
    def look(page: int) -> None:
        with BadPage(file, BAD), file.open("rb") as opened:
            assert mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ)[page * PAGE_BYTES] == page

    assert in_child(lambda: look(BAD + 1)) == 0
    assert in_child(lambda: look(BAD)) == -signal.SIGBUS


def test_writes_and_extensions_reach_the_real_file(file: Path) -> None:
    def write() -> None:
        with BadPage(file, BAD), file.open("r+b", buffering=0) as opened:
            os.pwrite(opened.fileno(), b"written", PAGE_BYTES + 5)
            os.ftruncate(opened.fileno(), 7 * PAGE_BYTES)
            os.fdatasync(opened.fileno())

    assert in_child(write) == 0
    content = file.read_bytes()
    assert content[PAGE_BYTES + 5 :][:7] == b"written"
    assert len(content) == 7 * PAGE_BYTES


def test_the_file_is_unmounted_even_if_it_was_moved(file: Path) -> None:
    def move() -> None:
        folder = file.parent / "folder"
        folder.mkdir()
        place = file.rename(folder / "file")
        with BadPage(place, BAD):
            folder.rename(file.parent / "moved")
        (file.parent / "moved" / "file").unlink()

    assert in_child(move) == 0
