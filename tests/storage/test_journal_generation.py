"""Each journal generation has a new key, and is stored durably and atomically."""

from pathlib import Path

import pytest

from tests.storage.histories import flip
from zkstore.common.checksum import crc32
from zkstore.storage import journal_generation
from zkstore.storage.journal_generation import Generation, GenerationFile


def read(path: Path) -> Generation:
    return max(journal_generation.valid_slots(path.read_bytes()))


@pytest.fixture
def path(tmp_path: Path) -> Path:
    journal_generation.create(tmp_path / "generation")
    return tmp_path / "generation"


def test_each_generation_has_a_key_of_its_own_and_is_read_again(path: Path) -> None:
    assert read(path).is_closed
    keys = {read(path).key}
    file = GenerationFile(path)
    for number in range(1, 6):
        current = file.write_next(read(path), is_closed=number == 5)
        keys.add(current.key)
        assert read(path) == current
        assert (current.number, current.is_closed) == (number, number == 5)
    file.close()
    file.close()
    assert len(keys) == 6
    assert path.stat().st_size == 8192


@pytest.mark.parametrize("replaced", [1, 2])
def test_a_half_written_slot_leaves_the_previous_generation(path: Path, replaced: int) -> None:
    file = GenerationFile(path)
    before = current = read(path)
    for _ in range(replaced):
        before = current
        current = file.write_next(read(path))
    at = path.read_bytes().index(current.key)
    path.write_bytes(flip(path.read_bytes(), at))
    assert read(path) == before
    file.close()


def test_a_generation_ends_on_a_full_disk(small_disk: Path) -> None:
    path = small_disk / "generation"
    journal_generation.create(path)
    file = GenerationFile(path)
    with pytest.raises(OSError, match="No space"), (small_disk / "ballast").open("wb", buffering=0) as ballast:
        while True:
            ballast.write(bytes(4096))
    current = file.write_next(read(path))
    assert read(path) == current
    file.close()


@pytest.mark.parametrize(("magic", "count"), [(b"zkG1", 1), (b"zkG2", 0)])
def test_a_slot_of_another_format_is_no_generation_although_its_crc_fits(magic: bytes, count: int) -> None:
    content = magic + bytes(25)
    assert len(journal_generation.valid_slots(content + crc32(content).to_bytes(4, "big"))) == count
