"""Checks the structure of a whole LMDB file, before LMDB itself gets to trust it.

A corrupt page can send LMDB outside its map or into an assertion, and either kills the server without a message. A
corrupt free list makes it overwrite live data. So every page that the newest transaction refers to is checked first: it
must have the right number and type, its nodes must be within the page, and no page may be referenced twice or be both
free and in use. The content is left to checksums and digests.

A starting server needs all rows anyway, so it collects them during the check (`StructureCheck.columns`). That takes
little longer than the check alone.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import astuple, dataclass
from pathlib import Path
from struct import Struct
from typing import Final

from zkstore.common import failpoints
from zkstore.errors import DamageError, StorageError
from zkstore.storage.lmdb_file import page_file
from zkstore.storage.lmdb_file.leaves import Columns, decode_uniform_leaves

_NUMBER: Final = Struct("<Q")
_INTEGER_KEY, _NO_SUBDIR = 0x08, 0x4000  # LMDB's flags MDB_INTEGERKEY and MDB_NOSUBDIR
_STRAY_PAGES_MAX: Final = 1024
_METAS: Final = 2  # Pages 0 and 1 are the meta pages.
FREE_LIST: Final = "the list of free pages"
_TABLE_LIST: Final = "the list of databases"
_RUN_PAGES: Final = 64  # the most pages that are read at once
_SLICE_ROWS: Final = 256


def check(file: Path) -> None:
    """Raise a DamageError that names the page if this file could crash or mislead LMDB. An empty file passes."""
    with opened(file) as structure:
        structure.finish()


@contextmanager
def opened(file: Path) -> Iterator[StructureCheck]:
    """Open a file and yield its `StructureCheck`. Tables are checked only as the caller asks for them.

    Raises DamageError, FormatTooNewError, and StorageError if the file cannot be read.
    """
    with page_file.PageFile(file) as pages:
        yield StructureCheck(pages)


@dataclass(slots=True)
class _TableCounts:
    """What the check has found in one table so far. The table's root records the same four numbers."""

    branch_pages: int = 0
    leaf_pages: int = 0
    overflow_pages: int = 0
    entries: int = 0


class StructureCheck:
    """One check of one file, as of `meta` or else its newest commit. Every method may raise DamageError.

    Attributes:
        tables: the roots of the tables that have not been checked yet, by name.
    """

    def __init__(self, file: page_file.PageFile, meta: page_file.Meta | None = None) -> None:
        self._file = file
        self._size = file.size_bytes
        self._page_bytes = file.page_bytes
        self._pages = 0
        self._used = bytearray()  # one byte for each page, which is 1 once the page has been seen
        self._beyond: set[int] = set()  # referenced pages beyond the end of the file
        self._counts = _TableCounts()  # of the current table
        self._free_lists: list[int] = []
        self._keeps_large = True
        self.tables: dict[bytes, page_file.Root] = {}
        if self._size:
            self._begin(meta or self._newest())

    def columns(self, name: bytes) -> Iterator[Columns]:
        """Check a table and yield its rows in slices, in key order if the table is intact.

        After an error, the caller must discard the rows that it has received.
        """
        yield from self._columns(f"database {name.decode('ascii', 'replace')!r}", self.tables.pop(name))

    def finish(self) -> None:
        """Check the remaining tables and the free list."""
        self._keeps_large = False
        for name in list(self.tables):
            for _ in self.columns(name):
                pass
        for page in self._free_lists:
            self._mark_used(page, FREE_LIST, is_free=True)
        self._free_lists = []
        # The meta page's count of pages endangers a start only if it is far too high: LMDB would map that much memory.
        self.check_page_count(stray_pages_max=self._known_pages() + _STRAY_PAGES_MAX)

    def check_page_count(self, *, stray_pages_max: int = 0) -> None:
        """After `finish`, check that each page is in use or free.

        With a higher count, LMDB cannot copy the file into a snapshot, and a write can fail at the end of the map.
        """
        known = self._known_pages()
        if self._pages > known + stray_pages_max:
            raise self._file.damage(f"its metadata counts {self._pages} pages, of which {known} are known")

    def _known_pages(self) -> int:
        return self._used.count(1) + len(self._beyond)

    def _begin(self, meta: page_file.Meta) -> None:
        """Read the free list and the list of tables."""
        self._pages = meta.last_page + 1
        self._used = bytearray(min(self._pages, self._size // self._page_bytes + _METAS))
        self._used[:_METAS] = b"\1" * _METAS
        for _, values in self._columns(FREE_LIST, meta.free):
            for value in values:
                self._free_lists += self._free_pages(value)
        for names, values in self._columns(_TABLE_LIST, meta.main, flags_known=page_file.NAMED):
            self.tables |= {name: self._table(name, value) for name, value in zip(names, values, strict=True)}

    def _newest(self) -> page_file.Meta:
        """Return the newer meta page. Both must be valid."""
        metas: list[page_file.Meta] = []
        for meta in self._file.metas():
            if isinstance(meta, DamageError):
                raise meta
            if meta.txnid and meta.txnid % _METAS != meta.number:
                raise self._file.page_damage(meta.number, f"txn {meta.txnid} belongs on the other meta page")
            metas.append(meta)
        older, newest = sorted(metas)
        if newest.txnid and newest.txnid != older.txnid + 1:
            first, second = (meta.txnid for meta in metas)
            raise self._file.damage(f"its metadata is of the txns {first} and {second}, which are not consecutive")
        # The free list has integer keys. LMDB stores the environment's flags in the same field.
        if newest.free.flags & ~_NO_SUBDIR != _INTEGER_KEY:
            raise self._file.damage(f"{FREE_LIST} has flags {newest.free.flags:#x}")
        self._check_flags(_TABLE_LIST, newest.main)
        return newest

    # --- a table's pages, level by level ------------------------------------------------------------

    def _columns(self, what: str, root: page_file.Root, flags_known: int = 0) -> Iterator[Columns]:
        """Check all pages of a table, and yield its rows in slices."""
        self._counts = _TableCounts()
        yield from self._slices(what, root, flags_known)
        expected = [root.branch_pages, root.leaf_pages, root.overflow_pages, root.entries]
        found = list(astuple(self._counts))
        if found != expected:
            raise self._file.damage(
                f"{what} should have {expected} branch, leaf and overflow pages and entries; it has {found}"
            )

    def _slices(self, what: str, root: page_file.Root, flags_known: int) -> Iterator[Columns]:
        if root.page == page_file.NO_PAGE:
            level: list[int] = []
        elif not 1 <= root.depth <= page_file.DEPTH_MAX:
            raise self._file.damage(f"{what} is {root.depth} pages deep")
        else:
            level = [root.page]
            for _ in range(root.depth - 1):
                level = list(self._child_pages(level, what))
        keys: list[bytes] = []
        values: list[bytes] = []
        for numbers, content in self._contents(level, what):
            done = 0
            while done < len(numbers):
                count, (more_keys, more_values) = self._next_columns(numbers, content, done, flags_known)
                keys += more_keys
                values += more_values
                done += count
            if len(keys) >= _SLICE_ROWS:
                yield keys, values
                keys, values = [], []
        if keys:
            yield keys, values

    def _child_pages(self, branches: Sequence[int], what: str) -> Iterator[int]:
        """Yield the page numbers of the next level down."""
        for numbers, content in self._contents(branches, what):
            for at, number in enumerate(numbers):
                page = self._page(number, content, at, is_leaf=False)
                self._counts.branch_pages += 1
                _, children = self._file.branches(page)
                yield from children

    def _next_columns(self, numbers: Sequence[int], content: bytes, done: int, flags_known: int) -> tuple[int, Columns]:
        """Decode the next leaf, and any after it with the same uniform layout. Return their count and their rows."""
        leaf = self._page(numbers[done], content, done, is_leaf=True)
        count, columns = decode_uniform_leaves(
            content, done * self._page_bytes, self._page_bytes, numbers[done:], leaf.offsets
        )
        if not count:
            count = 1
            columns = self._file.columns(leaf, flags_known=flags_known, large=self._large, large_bytes_max=self._size)
        keys, _ = columns
        self._counts.leaf_pages += count
        self._counts.entries += len(keys)
        return count, columns

    def _page(self, number: int, content: bytes, at: int, *, is_leaf: bool) -> page_file.TreePage:
        page = self._file.decoded(number, content[at * self._page_bytes : (at + 1) * self._page_bytes])
        if page.is_leaf != is_leaf:
            raise self._file.page_damage(number, "it is at the wrong level of the tree")
        return page

    def _large(self, first: int, length: int) -> tuple[bytes, int]:
        """Read an overflow value, and mark its pages as in use."""
        value, pages = self._file.large(first, length)
        self._mark_run_used(first, pages, "a large value")
        self._counts.overflow_pages += pages
        # Drop values that nobody needs. One run of leaves can refer to most of a log, and the process would keep that
        # memory after startup.
        return value if self._keeps_large else b"", pages

    def _free_pages(self, value: bytes) -> list[int]:
        """Return the page numbers in one entry of the free list."""
        count = _NUMBER.unpack_from(value)[0] if len(value) >= _NUMBER.size else 0
        if not 0 < (count + 1) * _NUMBER.size <= len(value):
            raise self._file.damage(f"a list of {count} free pages has {len(value)} bytes")
        return list(Struct(f"<{count}Q").unpack_from(value, _NUMBER.size))

    def _table(self, name: bytes, value: bytes) -> page_file.Root:
        if len(value) != page_file.ROOT_BYTES:
            raise self._file.damage(f"database {name!r} is described in {len(value)} bytes")
        root = page_file.decode_root(value)
        self._check_flags(f"database {name!r}", root)
        return root

    def _check_flags(self, what: str, root: page_file.Root) -> None:
        if root.flags or root.value_bytes:
            size = f" and a value size of {root.value_bytes}" if root.value_bytes else ""
            raise self._file.damage(f"{what} has flags {root.flags:#x}{size}")

    # --- reading pages, and tracking which are in use -------------------------------------------------

    def _contents(self, numbers: Sequence[int], what: str) -> Iterator[tuple[Sequence[int], bytes]]:
        """Yield groups of pages, each as their numbers and their concatenated content."""
        for at in range(0, len(numbers), _RUN_PAGES):
            some = numbers[at : at + _RUN_PAGES]
            yield some, b"".join([self._read_run(first, count, what) for first, count in _runs(some)])

    def _read_run(self, first: int, count: int, what: str) -> bytes:
        """Read consecutive pages and mark them as in use. On failure, read them one by one to find the bad page."""
        self._mark_run_used(first, count, what)
        # While a test injects faults, each page is read singly, so that the retry cannot hide a failed read.
        if count > 1 and not failpoints.are_armed():
            with suppress(StorageError):
                return self._file.read(first, count * self._page_bytes)
        return b"".join([self._file.read(page, self._page_bytes) for page in range(first, first + count)])

    def _mark_run_used(self, first: int, count: int, what: str) -> None:
        """Mark consecutive pages as in use. If anything is wrong, mark them one by one to find the bad page."""
        end = first + count
        is_in_file = first >= _METAS and end * self._page_bytes <= self._size
        if count > 1 and is_in_file and self._used.count(0, first, end) == count:
            self._used[first:end] = b"\1" * count
        else:
            for page in range(first, end):
                self._mark_used(page, what)

    def _mark_used(self, page: int, what: str, *, is_free: bool = False) -> None:
        """Mark a page as seen. A free page may never have been written, so the file may end before it."""
        if not _METAS <= page < self._pages:
            raise self._file.damage(f"{what} refers to page {page}; there are {self._pages}")
        if not is_free and (page + 1) * self._page_bytes > self._size:
            raise self._file.damage(
                f"the file has {self._size} bytes where {self._pages * self._page_bytes} were written"
            )
        is_within = page < len(self._used)
        was_seen = self._used[page] if is_within else page in self._beyond
        if was_seen:
            raise self._file.page_damage(page, f"{what} refers to it, and it is in use elsewhere")
        if is_within:
            self._used[page] = 1
        else:
            self._beyond.add(page)


def _runs(pages: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yield the first page and the length of each run of consecutive pages."""
    first, count = pages[0], 0
    for page in pages:
        if page != first + count:
            yield first, count
            first, count = page, 0
        count += 1
    yield first, count
