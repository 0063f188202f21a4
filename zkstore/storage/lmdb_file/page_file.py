"""Reads an LMDB file page by page without LMDB, for files that may be corrupt or written concurrently.

LMDB maps its file and trusts it, so a corrupt page can kill the process. This module reads each page with pread and
validates it, and raises a DamageError that names a bad page. It never writes, locks or maps the file. `tables` uses it
to look up rows, and `structure` to check a whole file.

The format is that of LMDB 0.9 on a little-endian machine (mdb.c: MDB_page, MDB_node, MDB_db, MDB_meta). All pages have
the same size. Pages 0 and 1 are *meta pages*; they are written alternately, and the newer one is in effect. Each holds
the roots of two B+trees: the free list, and the list of named tables. Sizes are in bytes:

    page      number 8, unused 2, flags 2, lower 2, upper 2, then `(lower - 16) / 2` node offsets, 2 each
    overflow  number 8, unused 2, flags 2, page count 4, then the value
    node      low and high half of the value's length 2 each, flags 2, key length 2, key, value;
              a large value is replaced by the number of its first overflow page
              in a branch: the child's page number 6, key length 2, key
    root      value size 4, flags 2, depth 2, counts of branch, leaf and overflow pages and entries 8 each, page 8
    meta      page header 16, magic 4, version 4, address 8, map size 8, two roots, last page 8, txnid 8;
              the value size of the first root holds the page size
"""

import os
from bisect import bisect_right
from collections.abc import Callable
from pathlib import Path
from struct import Struct
from types import TracebackType
from typing import Final, NamedTuple, Self

from zkstore.common import failpoints
from zkstore.errors import DamageError, MovedOnError, StorageError
from zkstore.storage import lmdb_version
from zkstore.storage.durable_files import unreadable
from zkstore.storage.lmdb_file import undo_record
from zkstore.storage.lmdb_file.leaves import Columns, decode_uniform_leaves, offsets_of
from zkstore.storage.lmdb_file.undo_record import UndoRecord

NO_PAGE: Final = (1 << 64) - 1
"""The root of an empty table."""

DEPTH_MAX: Final = 32

SLICE_BYTES: Final = 4 << 20
"""How many bytes of large values are read at a time."""

NAMED: Final = 2
"""The flag of a node whose value is the root of a table."""

_PAGE: Final = Struct("<QHHHH")
_OVERFLOW_PAGE: Final = Struct("<QHHI")
_NODE: Final = Struct("<HHHH")
_ROOT: Final = Struct("<IHHQQQQQ")
_META: Final = Struct("<IIQQ48s48sQQ")
_NUMBER: Final = Struct("<Q")
_HEADER_BYTES: Final = _PAGE.size
_NODE_BYTES: Final = _NODE.size
_HEAD_BYTES: Final = _HEADER_BYTES + _META.size  # the used part of a meta page
ROOT_BYTES: Final = _ROOT.size
TXNID_AT: Final = _HEAD_BYTES - _NUMBER.size

_MAGIC: Final = 0xBEEFC0DE
_VERSION: Final = 1
_BRANCH, _LEAF, _OVERFLOW, _METADATA = 1, 2, 4, 8
_KINDS: Final = 0x7F  # masks the page flags; the other bits apply only to pages in memory
_BIG: Final = 1  # the value is stored in overflow pages
_PAGE_SIZES: Final = tuple(1 << bits for bits in range(9, 17))  # 512 bytes to 64 KiB

Rows = list[tuple[bytes, bytes]]


class Root(NamedTuple):
    """The root page and the statistics of a table's B+tree (MDB_db).

    zkstore's tables have no flags, and a value size of 0, which means any size.
    """

    value_bytes: int
    flags: int
    depth: int
    branch_pages: int
    leaf_pages: int
    overflow_pages: int
    entries: int
    page: int


class Meta(NamedTuple):
    """A meta page, which describes the file as of one transaction. `number` is its page number, 0 or 1."""

    txnid: int
    last_page: int
    free: Root
    main: Root
    number: int


class TreePage(NamedTuple):
    """A validated branch or leaf page. `offsets` are the positions of its nodes, in key order."""

    number: int
    is_leaf: bool
    offsets: tuple[int, ...]
    content: bytes


class PageFile:
    """A `data.mdb` file, open for reading.

    Attributes:
        page_bytes: the page size, or 0 if the file is empty.
        problems: describes a damaged meta page, if the other one was usable.
        corrected: maps a meta page with a wrong transaction number to its corrected form; see `last_commit`.
        active_undo: the undo record that hides the newest batch, which may be incomplete on disk; or None.

    Raises DamageError if neither meta page can be read, FormatTooNewError and StorageError.
    """

    def __init__(self, path: Path) -> None:
        self._cached_size_bytes = 0  # the cached length of the file
        self.path = path
        self.problems: list[str] = []
        self.corrected: dict[Meta, Meta] = {}
        self.active_undo: UndoRecord | None = None
        lmdb_version.check_file_format(path)
        try:
            self._descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError as error:
            raise unreadable(error, self.damage(f"the file cannot be read ({error.strerror})")) from error
        try:
            self.page_bytes = self._find_page_bytes() if self.size_bytes else 0
            if self.page_bytes:
                self.newest()
        except StorageError:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()

    def close(self) -> None:
        """Close the file. Closing twice is harmless."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    @property
    def size_bytes(self) -> int:
        """The file's length."""
        return os.fstat(self._descriptor).st_size

    # --- meta pages -------------------------------------------------------------------------------

    def metas(self) -> list[Meta | DamageError]:
        """Return a consistent reading of both meta pages, with a DamageError in place of an invalid one."""
        undo = undo_record.read(self.path.parent)  # Read this first: once it is gone, the whole batch is on disk.
        while (heads := self._heads()) != self._heads():
            pass  # A meta page was being written.
        # The record applies if its batch has overwritten one meta page, and no later batch has overwritten the other.
        is_needed = undo is not None and heads[1 - undo.page] == undo.beside and heads[undo.page] != undo.head
        self.active_undo = undo if is_needed else None
        if self.active_undo is not None:
            heads[self.active_undo.page] = self.active_undo.head
        return [self._meta(number, head) for number, head in enumerate(heads)]

    def next_undo_record(self) -> UndoRecord:
        """Return the undo record for the next batch."""
        newest = self.newest().number
        older = 1 - newest
        heads = self._heads()
        return UndoRecord(page=older, head=heads[older], beside=heads[newest])

    def newest(self) -> Meta:
        """Return the newest valid meta page. Raises DamageError."""
        if not self.page_bytes:
            raise self.damage("the file is empty")
        metas = self.metas()
        self.problems = [str(meta) for meta in metas if isinstance(meta, DamageError)]
        valid = [meta for meta in metas if isinstance(meta, Meta)]
        if not valid:
            raise self.damage(f"neither of the two meta pages is valid ({'; '.join(self.problems)})")
        return max(valid)

    def check_not_overwritten(self, txnid: int) -> None:
        """Raise MovedOnError if a writer may have reused the pages of transaction `txnid`."""
        newest = self.newest().txnid
        # A writer never overwrites a page of its two newest transactions.
        if newest > txnid + 1:
            raise MovedOnError(f"transaction {txnid} was overwritten while it was read", where=self.path)

    # --- pages and their content; every method may raise DamageError --------------------------------

    def page(self, number: int) -> TreePage:
        """Read and validate a branch or leaf page."""
        return self.decoded(number, self.read(number, self.page_bytes))

    def decoded(self, number: int, content: bytes) -> TreePage:
        """Like `page`, for bytes that have already been read."""
        own_number, _, flags, lower, upper = _PAGE.unpack_from(content)
        kind = flags & _KINDS
        if own_number != number or kind not in (_BRANCH, _LEAF):
            raise self.page_damage(number, f"it says that it is page {own_number} with flags {flags:#x}")
        count = (lower - _HEADER_BYTES) >> 1  # Each offset has 2 bytes, so `lower` must be even.
        if lower & 1 or not _HEADER_BYTES < lower <= upper <= self.page_bytes:
            raise self.page_damage(number, f"its {count} nodes start at {upper} and their offsets end at {lower}")
        offsets: tuple[int, ...] = offsets_of(count).unpack_from(content, _HEADER_BYTES)
        if min(offsets) < upper or max(offsets) > self.page_bytes - _NODE_BYTES:
            raise self.page_damage(number, "a node is outside the page")
        return TreePage(number, kind == _LEAF, offsets, content)

    def branches(self, page: TreePage) -> tuple[list[bytes], list[int]]:
        """Return the keys and child pages of a branch. The first key stands for minus infinity."""
        keys, children = [], []
        for offset in page.offsets:
            low, high, top, key_bytes = _NODE.unpack_from(page.content, offset)
            keys.append(_key_at(page.content, offset))
            if len(keys[-1]) < key_bytes:
                raise self.page_damage(page.number, "a key extends past the page")
            # The child's page number is stored in three parts of 16 bits.
            children.append(low | high << 16 | top << 32)
        if len(children) < 2:
            raise self.page_damage(page.number, "a branch has fewer than two children")
        return keys, children

    def last_child(self, page: TreePage) -> int:
        """Return the number of the child page that holds a branch's highest keys."""
        _, children = self.branches(page)
        return children[-1]

    def key_position(self, page: TreePage, key: bytes) -> int:
        """Return how many of the page's keys are less than or equal to `key`."""
        return bisect_right(page.offsets, key, key=lambda offset: _key_at(page.content, offset))

    def last_key(self, page: TreePage) -> bytes:
        """Return the page's highest key."""
        return _key_at(page.content, page.offsets[-1])

    def value(self, page: TreePage, key: bytes) -> bytes | None:
        """Return the value of `key`, or None if this leaf does not have it."""
        at = self.key_position(page, key)
        if not at or _key_at(page.content, page.offsets[at - 1]) != key:
            return None
        _, values = self.columns(page, at - 1, at)
        return values[0]

    def value_position(self, page: TreePage, offset: int) -> int:
        """Return where in the file the value of a leaf's node begins."""
        _, _, flags, key_bytes = _NODE.unpack_from(page.content, offset)
        at: int = offset + _NODE_BYTES + key_bytes
        if flags == _BIG:
            (overflow_page,) = _NUMBER.unpack_from(page.content, at)
            return int(overflow_page) * self.page_bytes + _HEADER_BYTES
        return page.number * self.page_bytes + at

    def rows(self, page: TreePage, first: int = 0, *, flags_known: int = 0) -> Rows:
        """Return a leaf's rows from index `first` on. Stop once the large values add up to about `SLICE_BYTES`."""
        return list(zip(*self.columns(page, first, flags_known=flags_known), strict=True))

    def columns(
        self,
        page: TreePage,
        first: int = 0,
        stop: int | None = None,
        *,
        flags_known: int = 0,
        large: Callable[[int, int], tuple[bytes, int]] | None = None,
        large_bytes_max: int = SLICE_BYTES,
    ) -> Columns:
        """Return a leaf's keys and values from index `first` on, until overflow values exceed `large_bytes_max`.

        `large` reads an overflow value, given the number of its first page and its length. `flags_known` are the flags
        that a node may have if its value is within the page, such as `NAMED`.
        """
        content, offsets = page.content, page.offsets
        if not first and stop is None:
            count, columns = decode_uniform_leaves(
                content, at=0, page_bytes=len(content), numbers=(page.number,), offsets=offsets
            )
            if count:
                return columns
        read = large or self.large
        keys, values = [], []
        end = len(content)
        large_bytes = 0
        unpack_from = _NODE.unpack_from
        for offset in offsets[first:stop]:
            low, high, flags, key_bytes = unpack_from(content, offset)
            at = offset + _NODE_BYTES + key_bytes
            length = low | high << 16
            if not flags & ~flags_known and at + length <= end:
                values.append(content[at : at + length])
            elif flags == _BIG and at + _NUMBER.size <= end:
                (overflow_page,) = _NUMBER.unpack_from(content, at)
                value, _ = read(overflow_page, length)
                values.append(value)
                large_bytes += length
            else:
                raise self.page_damage(page.number, "a value extends past the page")
            keys.append(content[offset + _NODE_BYTES : at])
            if large_bytes > large_bytes_max:
                break
        return keys, values

    def large(self, first: int, length: int) -> tuple[bytes, int]:
        """Return the overflow value that starts at page `first`, and the number of pages that it occupies."""
        content = self.read(first, _HEADER_BYTES + length)
        number, _, flags, count = _OVERFLOW_PAGE.unpack_from(content)
        if number != first or flags & _KINDS != _OVERFLOW:
            raise self.page_damage(first, f"it says that it is page {number} with flags {flags:#x}")
        if length + _HEADER_BYTES > count * self.page_bytes:
            raise self.page_damage(first, f"it says that {count} pages hold {length} bytes")
        return content[_HEADER_BYTES:], count

    def read(self, number: int, length: int) -> bytes:
        """Read `length` bytes from the start of a page."""
        at = number * self.page_bytes
        # Checked first, because a damaged length could exhaust the memory.
        if at + length > self._cached_size_bytes:
            self._cached_size_bytes = self.size_bytes
        content = self._read(number, at, length) if at + length <= self._cached_size_bytes else b""
        if len(content) < length:
            raise self.page_damage(number, "the file ends before or within it")
        return content

    def damage(self, message: str) -> DamageError:
        """Return an error that names the file."""
        return DamageError(message, where=self.path)

    def page_damage(self, number: int, message: str) -> DamageError:
        """Return an error that names the file and the page."""
        return self.damage(f"page {number} of the file is damaged: {message}")

    # --- internals --------------------------------------------------------------------------------

    def _read(self, number: int, at: int, length: int) -> bytes:
        try:
            return self._pread(at, length)
        except OSError as error:
            raise unreadable(error, self.page_damage(number, f"it cannot be read ({error.strerror})")) from error

    def _pread(self, at: int, length: int) -> bytes:
        failpoints.hit("environment.read")
        return os.pread(self._descriptor, length, at)

    def _find_page_bytes(self) -> int:
        """Return the page size from the first meta page. If that is corrupt, search for the second one."""
        for at in (0, *_PAGE_SIZES):
            number = min(at, 1)
            meta = _decode_meta(number, self._read(number, at, _HEAD_BYTES))
            # `free.value_bytes` holds the page size, which must also be the offset of the second meta page.
            if isinstance(meta, Meta) and at in (0, meta.free.value_bytes):
                return meta.free.value_bytes
        raise self.damage("this is not an LMDB file: neither meta page is where it should be")

    def _heads(self) -> list[bytes]:
        return [self._read(number, number * self.page_bytes, _HEAD_BYTES) for number in (0, 1)]

    def _meta(self, number: int, head: bytes) -> Meta | DamageError:
        meta = _decode_meta(number, head)
        if isinstance(meta, str):
            return self.page_damage(number, meta)
        if meta.free.value_bytes != self.page_bytes:
            return self.page_damage(number, f"it declares pages of {meta.free.value_bytes} bytes")
        return self.corrected.get(meta, meta)


def decode_root(value: bytes) -> Root:
    """Decode a table's root, as stored in a meta page or in the list of tables."""
    return Root._make(_ROOT.unpack(value))


def _decode_meta(number: int, head: bytes) -> Meta | str:
    """Decode the start of a meta page, or return a description of what is wrong with it."""
    if len(head) < _HEAD_BYTES:
        return "the file ends within it"
    page, _, flags, _, _ = _PAGE.unpack_from(head)
    magic, version, _, _, free, main, last_page, txnid = _META.unpack_from(head, _HEADER_BYTES)
    if (magic, version, page, flags & _KINDS) != (_MAGIC, _VERSION, number, _METADATA):
        return "it is not an LMDB meta page"
    meta = Meta(txnid, last_page, decode_root(free), decode_root(main), number)
    if meta.free.value_bytes not in _PAGE_SIZES:
        return f"it declares pages of {meta.free.value_bytes} bytes"
    return meta


def _key_at(page: bytes, offset: int) -> bytes:
    key_at = offset + _NODE_BYTES
    _, _, _, key_bytes = _NODE.unpack_from(page, offset)
    return page[key_at : key_at + key_bytes]
