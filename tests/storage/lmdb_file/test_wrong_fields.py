"""Each reader of an LMDB file reports the wrong fields that would mislead it, or mislead LMDB after it."""

import os
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import lmdb
import pytest

from tests.storage.sample_stores import os_error
from zkstore.common import system
from zkstore.errors import DamageError, StorageError
from zkstore.storage.lmdb_file import last_commit, structure
from zkstore.storage.lmdb_file.page_file import NO_PAGE, ROOT_BYTES, TXNID_AT, PageFile, TreePage
from zkstore.storage.lmdb_file.scan import Scan, ScannedFile, blocks_on_disk
from zkstore.storage.lmdb_file.tables import tables

KEYS = [b"k%03d" % number for number in range(0, 80, 2)]
TABLES = {
    b"empty": {},
    b"large": {b"l": bytes(140_000)},
    b"small": {b"b": b"one", b"c": b"two", b"d": b"six"},
    b"wide": dict.fromkeys(KEYS, bytes(os.sysconf("SC_PAGE_SIZE") // 12)),
}

# The positions of fields; `page_file` has the layout.
PAGE_FLAGS, LOWER, UPPER = 10, 12, 14
LENGTH_HIGH, NODE_FLAGS, KEY_LENGTH, KEY = 2, 4, 6, 8
DEPTH, ROOT_PAGE = 6, 40
MAGIC, PAGE_SIZE = 16, 40


class Sample:
    """A file with the `TABLES`, and the pages that the tests damage. Only "wide" has a branch."""

    def __init__(self, path: Path) -> None:
        with lmdb.open(str(path), max_dbs=len(TABLES), sync=False, lock=False) as env:
            for name, rows in TABLES.items():
                with env.begin(write=True) as batch:
                    batch.cursor(db=env.open_db(name, txn=batch)).putmulti(rows.items())
        self.path = path / "data.mdb"
        with PageFile(self.path) as file:
            self.page_bytes = file.page_bytes
            self.meta = file.newest()
            self.free, self.main = file.page(self.meta.free.page), file.page(self.meta.main.page)
            found = tables(file, self.meta)
            self.large, self.small, self.branch = (file.page(found[name].root.page) for name in list(TABLES)[1:])
            self.bounds, children = file.branches(self.branch)
            self.leaves = list(map(file.page, children))
            self.first_leaf_end = file.last_key(self.leaves[0])
            self.overflow_page = file.value_position(self.large, self.large.offsets[0]) // self.page_bytes

    def set(self, page: int, at: int, value: bytes | int, size: int = 2) -> None:
        with self.path.open("r+b") as file:
            file.seek(page * self.page_bytes + at)
            file.write(value if isinstance(value, bytes) else value.to_bytes(size, "little"))

    def set_node(self, page: TreePage, index: int, at: int, value: bytes | int, size: int = 2) -> None:
        self.set(page.number, page.offsets[index] + at, value, size)

    def set_root(self, name: bytes, at: int, value: bytes | int, size: int = 2) -> None:
        self.set_node(self.main, list(TABLES).index(name), KEY + len(name) + at, value, size)

    def set_free_page(self, number: int) -> None:
        self.set_node(self.free, 0, KEY + 16, number, 8)  # The key and the count come first.


@pytest.fixture
def sample(tmp_path: Path) -> Sample:
    return Sample(tmp_path)


def scan(path: Path) -> None:
    with ScannedFile(path) as file:
        checked = Scan(file)
        checked.require_tables(TABLES)
        checked.finish()


def ends(path: Path) -> None:
    with PageFile(path) as file:
        assert last_commit.check(file) == []


def walk(path: Path) -> None:
    with PageFile(path) as file:
        found = tables(file, file.newest())
        assert {name: dict(row for rows in found[name].slices() for row in rows) for name in found} == TABLES


def floor(path: Path) -> None:
    with PageFile(path) as file:
        assert tables(file, file.newest())[b"wide"].floor(b"k003")[0] == b"k002"


def get(path: Path) -> None:
    with PageFile(path) as file:
        assert tables(file, file.newest())[b"wide"].get(b"k003") is None


check = structure.check
Reader = Callable[[Path], None]

FAULTS: dict[str, tuple[Callable[[Sample], None], dict[Reader, str]]] = {
    "a zeroed root": (
        lambda file: file.set_root(b"small", 0, bytes(ROOT_BYTES)),
        {check: "0 pages deep", scan: "0 pages deep", ends: "refers to page 0"},
    ),
    "a root without its page": (
        lambda file: file.set_root(b"small", ROOT_PAGE, NO_PAGE, 8),
        {check: "should have", ends: "refers to page"},
    ),
    "an empty table with a depth": (lambda file: file.set_root(b"empty", DEPTH, 1), {scan: "refers to page"}),
    "an impossible depth": (
        lambda file: file.set_root(b"wide", DEPTH, 33),
        {check: "33 pages deep", scan: "33 pages deep", walk: "33 levels deep", floor: "wrong level"},
    ),
    "too low a depth": (
        lambda file: file.set_root(b"wide", DEPTH, 1),
        dict.fromkeys((check, scan, ends, walk, floor), "level") | {get: "no leaf"},
    ),
    "too high a depth": (
        lambda file: file.set_root(b"wide", DEPTH, 3),
        dict.fromkeys((check, scan, ends, walk), "level"),
    ),
    "a shortened root": (lambda file: file.set_node(file.main, 0, 0, ROOT_BYTES - 2), {check: "described in 46"}),
    "a root without its flag": (lambda file: file.set_node(file.main, 0, NODE_FLAGS, 0), {scan: "size or flags"}),
    "a renamed table": (lambda file: file.set_node(file.main, 0, KEY, b"a"), {scan: "it has the tables"}),
    "a page that seems to be in memory": (
        lambda file: file.set(file.small.number, PAGE_FLAGS, 0x8002),
        dict.fromkeys((scan, ends), "header does not fit"),
    ),
    "a page of no kind": (lambda file: file.set(file.small.number, PAGE_FLAGS, 0), {walk: "with flags 0x0"}),
    "a page without nodes": (lambda file: file.set(file.small.number, LOWER, 16), {walk: "its 0 nodes"}),
    "a hidden last row": (
        lambda file: file.set(file.small.number, LOWER, 20),
        {check: "should have", scan: "header does not fit", ends: "header does not fit"},
    ),
    "nodes that begin too late": (
        lambda file: file.set(file.small.number, UPPER, min(file.small.offsets) + 2),
        {walk: "outside the page"},
    ),
    "a shortened value": (
        lambda file: file.set_node(file.small, 1, 0, 1),
        dict.fromkeys((scan, ends), "size or flags"),
    ),
    "a large value whose page number is cut off": (
        lambda file: file.set_node(file.small, 0, NODE_FLAGS, 1),
        dict.fromkeys((check, walk), "extends past the page"),
    ),
    "a large value that is longer than its pages": (
        lambda file: file.set_node(file.large, 0, LENGTH_HIGH, 0x7000),
        {scan: "cannot hold", walk: "file ends"},
    ),
    "an overflow page of another kind": (
        lambda file: file.set(file.overflow_page, PAGE_FLAGS, 2),
        dict.fromkeys((check, scan, walk), "with flags 0x2"),
    ),
    "an overflow page with another number": (lambda file: file.set(file.overflow_page, 0, 999), {walk: "page 999"}),
    "too few overflow pages": (lambda file: file.set(file.overflow_page, LOWER, 1), {walk: "1 pages hold"}),
    "the same key twice": (
        lambda file: file.set_node(file.small, 1, KEY, b"b"),
        dict.fromkeys((scan, walk), "out of order"),
    ),
    "a key of the previous leaf": (
        lambda file: file.set_node(file.leaves[1], 0, KEY, file.first_leaf_end),
        dict.fromkeys((scan, walk), "out of order"),
    ),
    "a key of the next leaf": (
        lambda file: file.set_node(file.leaves[0], -1, KEY, file.bounds[1]),
        dict.fromkeys((scan, walk), "out of order"),
    ),
    "a branch with one child": (lambda file: file.set(file.branch.number, LOWER, 18), {walk: "fewer than two"}),
    "a branch with an endless key": (
        lambda file: file.set_node(file.branch, 1, KEY_LENGTH, 0xFFFF),
        dict.fromkeys((check, walk, get), "key extends past"),
    ),
    "a branch that ends with its first leaf": (
        lambda file: file.set_node(file.branch, -1, 0, file.leaves[0].number),
        {check: "in use elsewhere", scan: "in use elsewhere", ends: "is not where", walk: "referenced twice"},
    ),
    "a last leaf that is free": (lambda file: file.set_free_page(file.leaves[-1].number), {ends: "is not where"}),
    "a free page after the last page": (
        lambda file: file.set_free_page(file.meta.last_page + 1),
        dict.fromkeys((check, scan), "refers to page"),
    ),
    "too high a count of free pages": (lambda file: file.set_node(file.free, 0, KEY + 8, 99), {check: "99 free pages"}),
    "free pages without a count": (lambda file: file.set_node(file.free, 0, 0, 4), {check: "has 4 bytes"}),
    "pages that a future commit has freed": (
        lambda file: file.set_node(file.free, -1, KEY, file.meta.txnid + 1),
        {scan: "out of order"},
    ),
    "an older commit that seems to be the newest": (
        lambda file: file.set(1 - file.meta.number, TXNID_AT, file.meta.txnid + 1),
        {ends: "may hide the last commit"},
    ),
}


@pytest.mark.parametrize("read", [check, scan, ends, walk, floor, get])
def test_an_intact_file_passes(sample: Sample, read: Reader) -> None:
    read(sample.path)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_wrong_field_is_reported(sample: Sample, fault: str) -> None:
    damage, messages = FAULTS[fault]
    damage(sample)
    for read, message in messages.items():
        with pytest.raises(DamageError, match=message):
            read(sample.path)


def test_a_range_includes_its_start_and_excludes_its_stop(sample: Sample) -> None:
    with PageFile(sample.path) as file:
        table = tables(file, sample.meta)[b"wide"]
        for at, bound in enumerate(KEYS):
            assert [key for rows in table.slices(stop=bound) for key, _ in rows] == KEYS[:at]
            assert [key for rows in table.slices(start=bound) for key, _ in rows] == KEYS[at:]


def test_damage_after_the_end_of_a_range_does_not_affect_it(sample: Sample) -> None:
    sample.set(sample.leaves[1].number, PAGE_FLAGS, 0)
    with PageFile(sample.path) as file:
        [rows] = tables(file, sample.meta)[b"wide"].slices(stop=sample.first_leaf_end)
    assert [key for key, _ in rows] == KEYS[: KEYS.index(sample.first_leaf_end)]


def test_a_reader_that_skips_damage_gets_no_key_twice(sample: Sample) -> None:
    sample.set_node(sample.leaves[1], 0, KEY, sample.first_leaf_end)
    damage: list[DamageError] = []
    with PageFile(sample.path) as file:
        keys = [key for rows in tables(file, sample.meta)[b"wide"].slices(damage=damage) for key, _ in rows]
    assert keys == [key for key in KEYS if key != sample.bounds[1]]
    assert len(damage) == 1


def test_a_key_that_only_damage_has_made_is_not_found(sample: Sample) -> None:
    sample.set_node(sample.small, -1, KEY, b"a")
    with PageFile(sample.path) as file:
        assert tables(file, sample.meta)[b"small"].get(b"a") is None


def test_a_hidden_commit_is_refused_by_a_reader_and_brought_back_by_a_writer(sample: Sample) -> None:
    intact = sample.path.read_bytes()
    sample.set(sample.meta.number, TXNID_AT, sample.meta.txnid - 2)
    with pytest.raises(DamageError, match="wrong number"):
        last_commit.prepare(sample.path, read_only=True)
    assert sample.path.read_bytes() != intact
    assert len(last_commit.prepare(sample.path, read_only=False)) == 1
    assert sample.path.read_bytes() == intact


def test_an_open_file_needs_one_valid_meta_page(sample: Sample) -> None:
    with PageFile(sample.path) as file:
        sample.set(0, MAGIC, 0)
        assert file.newest().number == 1
        sample.set(1, PAGE_SIZE, 512, 4)
        with pytest.raises(DamageError, match="neither of the two meta pages"):
            file.newest()
    with pytest.raises(DamageError, match="not an LMDB file"):
        PageFile(sample.path)


@pytest.mark.parametrize(("code", "kind"), [("EIO", DamageError), ("ENOMEM", StorageError), ("EINVAL", None)])
def test_the_page_cache_stands_in_only_where_direct_reads_are_not_supported(
    sample: Sample, monkeypatch: pytest.MonkeyPatch, code: str, kind: type[StorageError] | None
) -> None:
    monkeypatch.setattr(system, "open_direct", os.open)
    monkeypatch.setattr(os, "readv", Mock(side_effect=os_error(code)))
    if kind is None:
        assert b"".join(blocks_on_disk(sample.path)) == sample.path.read_bytes()
    else:
        with pytest.raises(StorageError) as raised:
            list(blocks_on_disk(sample.path))
        assert raised.type is kind
