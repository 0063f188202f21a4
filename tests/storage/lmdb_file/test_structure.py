"""The structure check accepts intact LMDB files, and reports corruption that would mislead or crash LMDB."""

import os
import tempfile
import tracemalloc
from collections.abc import Iterator
from pathlib import Path
from random import Random
from struct import Struct

import lmdb
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.trials import trials
from zkstore.common import failpoints
from zkstore.errors import DamageError
from zkstore.storage.lmdb_file import structure

PAGE_BYTES = 4096


def made(path: Path, rounds: int = 4) -> Path:
    """Make a file with many writes and deletions, large values, empty databases and lists of free pages."""
    random = Random(rounds)
    with lmdb.open(str(path), max_dbs=3, map_size=64 << 20) as env:
        names = [env.open_db(name) for name in (b"one", b"two", b"empty")]
        for _ in range(rounds):
            with env.begin(write=True) as batch:
                for _ in range(300):
                    key = b"%05d" % random.randrange(2_000)
                    if random.random() < 0.3:
                        batch.delete(key, db=names[0])
                    else:
                        batch.put(key, bytes(random.choice((3, 90, 9_000))), db=names[random.randrange(2)])
    return path / "data.mdb"


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return made(tmp_path)


@pytest.fixture(autouse=True)
def _disarmed() -> Iterator[None]:
    yield
    failpoints.arm("")


def corrupt(file: Path, at: int, content: bytes) -> None:
    with file.open("r+b") as opened:
        opened.seek(at)
        opened.write(content)


def newest_meta(file: Path) -> int:
    """Return the offset of the current meta page."""
    content = file.read_bytes()
    return max((0, PAGE_BYTES), key=lambda at: int.from_bytes(content[at + 144 : at + 152], "little"))


def root_of(file: Path, database: int) -> int:
    """Return the root page of the list of free pages (0) or of databases (1)."""
    at = newest_meta(file) + 40 + 48 * database + 40
    return int.from_bytes(file.read_bytes()[at : at + 8], "little")


@settings(max_examples=trials(13))
@given(st.integers(0, 12))
def test_whatever_lmdb_has_written_passes(rounds: int) -> None:
    with tempfile.TemporaryDirectory() as path:
        structure.check(made(Path(path), rounds))


def stored(file: Path, name: bytes) -> list[tuple[bytes, bytes]]:
    """Return the rows as LMDB reads them."""
    with lmdb.open(str(file.parent), max_dbs=3, readonly=True, lock=False) as env, env.begin() as view:
        return list(view.cursor(db=env.open_db(name, txn=view, create=False)))


def read(file: Path, name: bytes) -> list[tuple[bytes, bytes]]:
    """Return the rows as `StructureCheck.columns` reads them, and check the rest of the file too."""
    with structure.opened(file) as opened:
        found = [row for keys, values in opened.columns(name) for row in zip(keys, values, strict=True)]
        opened.finish()
    return found


@pytest.mark.parametrize("name", [b"one", b"two", b"empty"])
def test_rows_are_what_lmdb_reads(file: Path, name: bytes) -> None:
    assert read(file, name) == stored(file, name)


@pytest.mark.parametrize("value_bytes", [0, 1, 63, 64, 1000])
@pytest.mark.parametrize("is_shuffled", [False, True])
def test_rows_of_one_form_are_what_lmdb_reads(tmp_path: Path, value_bytes: int, is_shuffled: bool) -> None:
    keys = [b"/parent/%05d" % number for number in range(3_000)]
    if is_shuffled:
        Random(1).shuffle(keys)
    with lmdb.open(str(tmp_path), max_dbs=1, map_size=64 << 20) as env, env.begin(write=True) as batch:
        database = env.open_db(b"one", txn=batch)
        for key in keys:
            batch.put(key, key.ljust(value_bytes, b".")[:value_bytes], db=database)
    rows = read(tmp_path / "data.mdb", b"one")
    assert rows == stored(tmp_path / "data.mdb", b"one")
    assert len(rows) == 3_000


def test_damage_of_a_leaf_of_rows_of_one_form_is_found_as_that_of_another(tmp_path: Path) -> None:
    with lmdb.open(str(tmp_path), max_dbs=1, map_size=64 << 20) as env, env.begin(write=True) as batch:
        database = env.open_db(b"one", txn=batch)
        for number in range(10):
            batch.put(b"%05d" % number, bytes(100), db=database)
    file = tmp_path / "data.mdb"
    page = file.read_bytes().index(b"00000" + bytes(100)) // PAGE_BYTES
    content = file.read_bytes()[page * PAGE_BYTES : (page + 1) * PAGE_BYTES]
    node = int.from_bytes(content[24:26], "little")  # the fifth node
    for at, corrupted, message in (
        (0, b"\x63", "it says that it is page"),
        (10, b"\x01", "at the wrong level of the tree"),
        (12, b"\x00\x00", "offsets end at 0"),
        (16, b"\xff\xff", "a node is outside the page"),
        (24, b"\x10\x00", "a node is outside the page"),
        (node, b"\xff\xff", "a value extends past the page"),
        (node + 2, b"\x01", "a value extends past the page"),
        (node + 4, b"\x02", "a value extends past the page"),
        (node + 6, b"\xff\xff", "a value extends past the page"),
    ):
        corrupt(file, page * PAGE_BYTES + at, corrupted)
        with pytest.raises(DamageError, match=message):
            read(file, b"one")
        with pytest.raises(DamageError, match=message):
            structure.check(file)
        corrupt(file, page * PAGE_BYTES, content)


def test_rows_end_with_an_error_where_pages_or_rows_are_missing(file: Path) -> None:
    with structure.opened(file) as opened:
        opened.tables[b"one"] = opened.tables[b"one"]._replace(entries=1)
        with pytest.raises(DamageError, match=r"database 'one' should have \["):
            list(opened.columns(b"one"))


def test_flags_of_the_list_of_databases_are_found(file: Path) -> None:
    corrupt(file, newest_meta(file) + 40 + 48 + 4, b"\x04")
    with pytest.raises(DamageError, match="the list of databases has flags 0x4"):
        structure.check(file)


def test_one_unreadable_page_among_readable_ones_is_named(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    really, bad = os.pread, root_of(file, 1)

    def failing(descriptor: int, length: int, at: int) -> bytes:
        if at <= bad * PAGE_BYTES < at + length:
            raise OSError(5, "Input/output error")
        return really(descriptor, length, at)

    monkeypatch.setattr(os, "pread", failing)
    with pytest.raises(DamageError, match=f"page {bad} of the file is damaged: it cannot be read"):
        structure.check(file)


def test_a_compacted_copy_passes(file: Path, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    copy.mkdir()
    with lmdb.open(str(file.parent), max_dbs=3) as env:
        env.copy(str(copy), compact=True)
    structure.check(copy / "data.mdb")


def test_an_empty_file_is_left_to_other_checks(tmp_path: Path) -> None:
    (tmp_path / "data.mdb").touch()
    structure.check(tmp_path / "data.mdb")


def test_a_file_that_is_not_there_is_named(tmp_path: Path) -> None:
    with pytest.raises(DamageError, match=r"data\.mdb: the file cannot be read \(No such file"):
        structure.check(tmp_path / "data.mdb")


def test_a_file_that_ends_too_early_is_found(file: Path) -> None:
    size = file.stat().st_size
    os.truncate(file, size - 1)
    with pytest.raises(DamageError, match=f"has {size - 1} bytes where {size} were written"):
        structure.check(file)
    os.truncate(file, 100)
    with pytest.raises(DamageError, match="this is not an LMDB file"):
        structure.check(file)


def test_a_file_that_is_something_else_is_found(file: Path) -> None:
    corrupt(file, 16, b"AAAA")
    with pytest.raises(DamageError, match=r"page 0 .* not an LMDB meta page"):
        structure.check(file)


def test_pages_of_no_possible_size_are_found(file: Path) -> None:
    corrupt(file, 40, (12345).to_bytes(4, "little"))
    with pytest.raises(DamageError, match="pages of 12345 bytes"):
        structure.check(file)


@pytest.mark.parametrize(
    ("offset", "content", "message"),
    [
        (0, b"\x01", "it says that it is page"),
        (10, b"\x04", "with flags 0x4"),
        (12, b"\xff\xff", "offsets end at 65535"),
        (12, b"\x11\x00", "offsets end at 17"),
        (16, b"\xf9\x0f", "a node is outside the page"),
    ],
)
def test_a_corrupt_page_header_is_found(file: Path, offset: int, content: bytes, message: str) -> None:
    root = root_of(file, 1)
    corrupt(file, root * PAGE_BYTES + offset, content)
    with pytest.raises(DamageError, match=f"page {root} of the file is damaged: .*{message}"):
        structure.check(file)


def test_a_value_that_reaches_outside_is_found(file: Path) -> None:
    root = root_of(file, 1)
    (offset,) = Struct("<H").unpack_from(file.read_bytes(), root * PAGE_BYTES + 16)
    corrupt(file, root * PAGE_BYTES + offset, b"\xff\xff")
    with pytest.raises(DamageError, match="a value extends past the page"):
        structure.check(file)


def test_a_page_that_is_free_and_in_use_is_found(file: Path) -> None:
    """LMDB would overwrite that page."""
    free, used = root_of(file, 0), root_of(file, 1)
    content = file.read_bytes()[free * PAGE_BYTES : (free + 1) * PAGE_BYTES]
    (offset,) = Struct("<H").unpack_from(content, 16)
    last_of_list = free * PAGE_BYTES + offset + 8 + 8 + 8  # Skip the node's header, its key and the list's length.
    corrupt(file, last_of_list, used.to_bytes(8, "little"))
    with pytest.raises(DamageError, match=f"page {used} .* the list of free pages refers to it, and it is in use"):
        structure.check(file)


def test_counts_that_do_not_fit_are_found(file: Path) -> None:
    at = newest_meta(file) + 40 + 48 + 32
    corrupt(file, at, (99).to_bytes(8, "little"))
    with pytest.raises(DamageError, match="the list of databases should have"):
        structure.check(file)


def test_metadata_of_txns_that_do_not_follow_each_other_is_found(file: Path) -> None:
    """One flipped bit in the txn id can make the older state look like the newer one."""
    older = PAGE_BYTES - newest_meta(file)
    txn = int.from_bytes(file.read_bytes()[older + 144 : older + 152], "little")
    for bit, text in ((20, "are not consecutive"), (0, "belongs on the other meta page")):
        corrupt(file, older + 144, (txn ^ 1 << bit).to_bytes(8, "little"))
        with pytest.raises(DamageError, match=text):
            structure.check(file)


@pytest.mark.parametrize("bit", [20, 40, 50])
def test_a_count_of_pages_that_nobody_knows_is_found(file: Path, bit: int) -> None:
    at = newest_meta(file) + 136
    last_page = int.from_bytes(file.read_bytes()[at : at + 8], "little")
    corrupt(file, at, (last_page ^ 1 << bit).to_bytes(8, "little"))
    with pytest.raises(DamageError, match=r"of which \d+ are known"):
        structure.check(file)


def test_a_value_size_of_a_database_whose_values_have_any_is_found(file: Path) -> None:
    """LMDB would not recognize the file."""
    corrupt(file, newest_meta(file) + 40 + 48, b"\x04")
    with pytest.raises(DamageError, match="the list of databases has flags 0x0 and a value size of 4"):
        structure.check(file)


def test_flags_of_the_list_of_free_pages_are_found(file: Path) -> None:
    """LMDB would fail an assertion on them."""
    corrupt(file, newest_meta(file) + 40 + 4, (0x0C).to_bytes(2, "little"))
    with pytest.raises(DamageError, match="the list of free pages has flags 0xc"):
        structure.check(file)


def test_a_large_value_that_reaches_beyond_the_files_end_is_found(file: Path) -> None:
    content = file.read_bytes()
    first = next(at for at in range(2 * PAGE_BYTES, len(content), PAGE_BYTES) if content[at + 10 : at + 12] == b"\4\0")
    with file.open("r+b") as opened:
        opened.truncate(first + PAGE_BYTES)
    with pytest.raises(DamageError, match=r"the file ends|bytes where"):
        structure.check(file)


def test_a_page_that_cannot_be_read_is_named_with_the_reason(file: Path) -> None:
    failpoints.arm("environment.read=fail(EIO)@4+")
    with pytest.raises(DamageError, match=r"page \d+ of the file is damaged: it cannot be read \(Input/output error\)"):
        structure.check(file)


@pytest.mark.thorough
def test_no_single_flipped_bit_causes_anything_but_a_clear_error(file: Path) -> None:
    """LMDB must survive whatever this check misses, which `python -m tools test-corruption` tests."""
    random = Random(5)
    content = file.read_bytes()
    found = 0
    for _ in range(400):
        at = random.choice(
            (random.randrange(len(content)), random.randrange(len(content)) // PAGE_BYTES * PAGE_BYTES + 12)
        )
        corrupt(file, at, bytes([content[at] ^ 1 << random.randrange(8)]))
        try:
            structure.check(file)
        except DamageError as error:
            assert str(file) in str(error)
            found += 1
        corrupt(file, at, content[at : at + 1])
    assert found > 50
    structure.check(file)


@pytest.mark.own_process
def test_a_check_holds_only_a_small_part_of_the_large_values_at_a_time(tmp_path: Path) -> None:
    """The log is such a file, and a server keeps the memory that this check used at startup, on top of the tree."""
    with lmdb.open(str(tmp_path), max_dbs=1, map_size=64 << 20, sync=False) as env:
        table = env.open_db(b"rows")
        with env.begin(write=True) as batch:
            for number in range(2_000):
                batch.put(b"%05d" % number, bytes(4_000), db=table)
    tracemalloc.start()
    try:
        structure.check(tmp_path / "data.mdb")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 1 << 20
