"""A whole LMDB file checked without LMDB, which trusts every page that it reads.

A number in a spoilt page can send LMDB outside of its map, or into an assertion, and either ends the server without a
word; a spoilt list of free pages makes it write over what is still needed. So before a file is opened, every page
that its newest state refers to is looked at: that it is the page it should be, that what it says lies within it, and
that no page is used twice or free and used. Content is not judged here; checksums and digests do that.

A starting server needs all rows, and gets them during the check (`Structure.columns`), without LMDB. Reading a million
znodes takes little longer than checking them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from struct import Struct
from typing import Final

from zkstore import failpoints
from zkstore.errors import DamageError, StorageError
from zkstore.storage.lmdb_file.leaves import Columns, alike_leaves
from zkstore.storage.lmdb_file.page_file import (
    DEPTH_MAX,
    NAMED,
    NO_PAGE,
    ROOT_BYTES,
    Meta,
    PageFile,
    Root,
    TreePage,
    decode_root,
)

_NUMBER: Final = Struct("<Q")
_WHOLE_NUMBERS, _OF_ONE_FILE = 0x08, 0x4000  # of a table's keys; of an environment without a directory of its own
_STRAY_PAGES_MAX: Final = 1024
_METAS: Final = 2
_FREE_LIST: Final = "the list of free pages"
_TABLE_LIST: Final = "the list of databases"
_RUN_PAGES: Final = 64  # neighbours that are read at once
_SLICE_ROWS: Final = 256


def check(file: Path) -> None:
    """Raise DamageError, which names the page, if this file could crash or mislead LMDB. An empty file passes."""
    with opened(file) as structure:
        structure.finish()


@contextmanager
def opened(file: Path) -> Iterator[Structure]:
    """The structure of a file, of which as much is checked as is asked for.

    Raises DamageError, FormatTooNewError, and StorageError where it cannot be read.
    """
    with PageFile(file) as pages:
        yield Structure(pages)


class Structure:
    """One check of one file; made by `opened`. All of it may raise DamageError.

    Attributes:
        tables: by their names, those that `columns` or `finish` have not looked at yet.
    """

    def __init__(self, file: PageFile) -> None:
        self._file = file
        self._size = file.size_bytes
        self._page_bytes = file.page_bytes
        self._pages = 0
        self._used = bytearray()
        self._beyond: set[int] = set()  # pages in use that the file ends before
        self._counts = [0, 0, 0, 0]  # branch, leaf and overflow pages, and entries, of the table under way
        self._free_lists: list[int] = []
        self._keeps_large = True
        self.tables: dict[bytes, Root] = {}
        if self._size:
            self._begin()

    def columns(self, name: bytes) -> Iterator[Columns]:
        """All rows of a table, in the order of their keys as far as it is sound, some at a time.

        What was given out before an error is worth nothing.
        """
        yield from self._columns(f"database {name.decode('ascii', 'replace')!r}", self.tables.pop(name))

    def finish(self) -> None:
        """Look at everything that is left."""
        self._keeps_large = False
        for name in list(self.tables):
            for _ in self.columns(name):
                pass
        for page in self._free_lists:
            self._use(page, _FREE_LIST, is_free=True)
        self._free_lists = []
        # Each page is used or free. Only a count far too high is an error: LMDB would map that much memory.
        known = self._used.count(1) + len(self._beyond)
        if self._pages > 2 * known + _STRAY_PAGES_MAX:
            raise self._file.damage(f"its metadata counts {self._pages} pages, of which {known} are known")

    def _begin(self) -> None:
        """Read the meta pages, the list of free pages and that of the tables."""
        meta = self._newest()
        self._pages = meta.last_page + 1
        self._used = bytearray(min(self._pages, self._size // self._page_bytes + _METAS))
        self._used[:_METAS] = b"\1" * _METAS
        for _, values in self._columns(_FREE_LIST, meta.free):
            for value in values:
                self._free_lists += self._free_pages(value)
        for names, values in self._columns(_TABLE_LIST, meta.main, flags_known=NAMED):
            self.tables |= {name: self._table(name, value) for name, value in zip(names, values, strict=True)}

    def _newest(self) -> Meta:
        """The newer of the two meta pages, both of which have to be sound."""
        metas: list[Meta] = []
        for meta in self._file.metas():
            if isinstance(meta, DamageError):
                raise meta
            if meta.txnid and meta.txnid % _METAS != meta.number:
                raise self._file.page_damage(meta.number, f"txn {meta.txnid} is not written here")
            metas.append(meta)
        older, newest = sorted(metas)
        if newest.txnid and newest.txnid != older.txnid + 1:
            first, second = (meta.txnid for meta in metas)
            raise self._file.damage(
                f"its metadata is of the txns {first} and {second}, of which none follows the other"
            )
        if newest.free.flags & ~_OF_ONE_FILE != _WHOLE_NUMBERS:
            raise self._file.damage(f"{_FREE_LIST} has flags {newest.free.flags:#x}")
        self._refuse_odd(_TABLE_LIST, newest.main)
        return newest

    # --- a table's pages, level by level ------------------------------------------------------------

    def _columns(self, what: str, root: Root, flags_known: int = 0) -> Iterator[Columns]:
        """Look at all pages of a table. Gives out its rows, some at a time."""
        self._counts = [0, 0, 0, 0]
        if root.page == NO_PAGE:
            level: list[int] = []
        elif not 1 <= root.depth <= DEPTH_MAX:
            raise self._file.damage(f"{what} is {root.depth} pages deep")
        else:
            level = [root.page]
            for _ in range(root.depth - 1):
                level = list(self._below(level, what))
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
        counted = [root.branch_pages, root.leaf_pages, root.overflow_pages, root.entries]
        if self._counts != counted:
            raise self._file.damage(
                f"{what} should have {counted} branch, leaf and overflow pages and entries; it has {self._counts}"
            )

    def _below(self, branches: Sequence[int], what: str) -> Iterator[int]:
        """The numbers of the pages one level down."""
        for numbers, content in self._contents(branches, what):
            for at, number in enumerate(numbers):
                page = self._page(number, content, at, is_leaf=False)
                self._counts[0] += 1
                yield from self._file.branches(page)[1]

    def _next_columns(self, numbers: Sequence[int], content: bytes, done: int, flags_known: int) -> tuple[int, Columns]:
        """The rows of the next leaf, and those after it that have its form; and how many leaves they are."""
        leaf = self._page(numbers[done], content, done, is_leaf=True)
        count, columns = alike_leaves(content, done * self._page_bytes, self._page_bytes, numbers[done:], leaf.offsets)
        if not count:
            count, columns = (
                1,
                self._file.columns(leaf, flags_known=flags_known, large=self._large, large_bytes_max=self._size),
            )
        self._counts[1] += count
        self._counts[3] += len(columns[0])
        return count, columns

    def _page(self, number: int, content: bytes, at: int, *, is_leaf: bool) -> TreePage:
        page = self._file.decoded(number, content[at * self._page_bytes : (at + 1) * self._page_bytes])
        if page.is_leaf != is_leaf:
            raise self._file.page_damage(number, "it stands at a level where it cannot be")
        return page

    def _large(self, first: int, length: int) -> tuple[bytes, int]:
        """One large value, and a look at the pages that it has for itself."""
        value, pages = self._file.large(first, length)
        self._use_run(first, pages, "a large value")
        self._counts[2] += pages
        # One run of leaves can refer to most of a log, and the process would keep that memory after its start.
        return value if self._keeps_large else b"", pages

    def _free_pages(self, value: bytes) -> list[int]:
        """The numbers in one list of free pages."""
        count = _NUMBER.unpack_from(value)[0] if len(value) >= _NUMBER.size else 0
        if not 0 < (count + 1) * _NUMBER.size <= len(value):
            raise self._file.damage(f"a list of {count} free pages has {len(value)} bytes")
        return list(Struct(f"<{count}Q").unpack_from(value, _NUMBER.size))

    def _table(self, name: bytes, value: bytes) -> Root:
        if len(value) != ROOT_BYTES:
            raise self._file.damage(f"database {name!r} is described in {len(value)} bytes")
        root = decode_root(value)
        self._refuse_odd(f"database {name!r}", root)
        return root

    def _refuse_odd(self, what: str, root: Root) -> None:
        if root.flags or root.value_bytes:
            size = f" and a value size of {root.value_bytes}" if root.value_bytes else ""
            raise self._file.damage(f"{what} has flags {root.flags:#x}{size}")

    # --- which pages are in use, and reading them -----------------------------------------------------

    def _contents(self, numbers: Sequence[int], what: str) -> Iterator[tuple[Sequence[int], bytes]]:
        """Some pages at a time: their numbers, and the content of all of them."""
        for at in range(0, len(numbers), _RUN_PAGES):
            some = numbers[at : at + _RUN_PAGES]
            yield some, b"".join([self._run(first, count, what) for first, count in _runs(some)])

    def _run(self, first: int, count: int, what: str) -> bytes:
        """Some neighbouring pages, from now on in use. What cannot be read so is read page by page, to know which."""
        self._use_run(first, count, what)
        if count > 1 and not failpoints.are_armed():
            with suppress(StorageError):
                return self._file.read(first, count * self._page_bytes)
        return b"".join([self._file.read(page, self._page_bytes) for page in range(first, first + count)])

    def _use_run(self, first: int, count: int, what: str) -> None:
        """Neighbours are looked at together; where anything is wrong, one by one, to know which it is."""
        end = first + count
        is_in_file = first >= _METAS and end * self._page_bytes <= self._size
        if count > 1 and is_in_file and self._used.count(0, first, end) == count:
            self._used[first:end] = b"\1" * count
        else:
            for page in range(first, end):
                self._use(page, what)

    def _use(self, page: int, what: str, *, is_free: bool = False) -> None:
        """A page that a batch has taken and freed again need not have been written: the file may end before it."""
        if not _METAS <= page < self._pages:
            raise self._file.damage(f"{what} refers to page {page}; there are {self._pages}")
        if not is_free and (page + 1) * self._page_bytes > self._size:
            raise self._file.damage(
                f"the file has {self._size} bytes where {self._pages * self._page_bytes} were written"
            )
        is_within = page < len(self._used)
        if self._used[page] if is_within else page in self._beyond:
            raise self._file.page_damage(page, f"{what} refers to it, and it is in use elsewhere")
        if is_within:
            self._used[page] = 1
        else:
            self._beyond.add(page)


def _runs(pages: Sequence[int]) -> Iterator[tuple[int, int]]:
    """The first page and the length of each stretch of neighbours."""
    first, count = pages[0], 0
    for page in pages:
        if page != first + count:
            yield first, count
            first, count = page, 0
        count += 1
    yield first, count
