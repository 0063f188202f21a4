"""Checks an LMDB file within a running server: in short steps, in little memory, and optionally without the page cache.

`structure` only has to keep a start from crashing. A scan also finds the damage that would mislead a later look-up or
write: a key in the wrong place, or a page whose header does not match its nodes.
"""

import errno
import mmap
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from operator import attrgetter, lt
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple

from zkstore.common import system
from zkstore.common.caches import drop_oldest
from zkstore.common.slicing import sorted_in_steps
from zkstore.errors import DamageError
from zkstore.storage.durable_files import unreadable
from zkstore.storage.lmdb_file.leaves import Columns
from zkstore.storage.lmdb_file.page_file import DEPTH_MAX, NO_PAGE, PageFile, Root, TreePage
from zkstore.storage.lmdb_file.structure import FREE_LIST, StructureCheck

Pause = Callable[[], None]
"""Called between two short steps. It may sleep, or raise to end the work."""

WRONG_COUNT: Final = f"{FREE_LIST} has a wrong count"

_BLOCK_BYTES: Final = 128 << 10
_BLOCKS_KEPT: Final = 16
_FLAGS_AND_UPPER: Final = Struct("<10xH2xH")  # from a page's header: its flags, and where its nodes begin
_NODE: Final = Struct("<IHH")  # a node's header: value length, flags, key length
_BIG: Final = 1  # the flag of a node whose value is stored in overflow pages
_PAGE_NUMBER_BYTES: Final = 8


class BlockReader:
    """Reads a file in large blocks, because each system call hands the GIL over. Raises OSError.

    With `is_direct` it bypasses the page cache, which may hold a good copy of what has rotted on the disk.
    """

    def __init__(self, path: Path, *, is_direct: bool) -> None:
        self._buffer = mmap.mmap(-1, _BLOCK_BYTES)  # O_DIRECT needs an aligned buffer.
        self._descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        self._direct = system.open_direct(path, os.O_RDONLY) if is_direct else None
        if is_direct and self._direct is None:
            system.drop_cache(self._descriptor)

    def block(self, number: int) -> bytes:
        """Return a block. The last one may be short, and those after it are empty."""
        if self._direct is not None:
            try:
                os.lseek(self._direct, number * _BLOCK_BYTES, os.SEEK_SET)
                return self._buffer[: os.readv(self._direct, [self._buffer])]
            except OSError as error:
                if error.errno not in (errno.EINVAL, errno.EOPNOTSUPP):
                    raise
            os.close(self._direct)  # Some file systems accept the flag, and refuse the reads.
            self._direct = None
            system.drop_cache(self._descriptor)
        return os.pread(self._descriptor, _BLOCK_BYTES, number * _BLOCK_BYTES)

    def close(self) -> None:
        """Close the file."""
        os.close(self._descriptor)
        if self._direct is not None:
            os.close(self._direct)
        self._buffer.close()


def blocks_on_disk(path: Path) -> Iterator[bytes]:
    """Yield a file's content, bypassing the page cache. Raises DamageError if it is lost, and StorageError."""
    try:
        with closing(BlockReader(path, is_direct=True)) as reader:
            number = 0
            while len(block := reader.block(number)) == _BLOCK_BYTES:
                yield block
                number += 1
            yield block
    except OSError as error:
        raise unreadable(error, DamageError(f"the file cannot be read ({error.strerror})", where=path)) from error


class ScannedFile(PageFile):
    """A `PageFile` that caches blocks. A writer may replace only the pages that are *pinned*: copied into memory."""

    def __init__(self, path: Path, *, is_direct: bool = False) -> None:
        self._is_direct = is_direct
        self._reader: BlockReader | None = None
        self._blocks: dict[int, bytes] = {}
        self._pinned: dict[int, TreePage] = {}
        super().__init__(path)

    def close(self) -> None:
        super().close()
        if self._reader is not None:
            self._reader.close()
            self._reader = None

    def pin_last_pages(self, root: Root) -> None:
        """Keep the pages that lead to a table's last row.

        An append replaces no other pages, so appends can then continue during the scan.
        """
        number = root.page
        while number != NO_PAGE and number not in self._pinned:
            page = self._pinned[number] = self.page(number)
            number = NO_PAGE if page.is_leaf else self.last_child(page)

    def check_not_overwritten(self, txnid: int) -> None:
        """Do nothing, because the pages that a writer may reuse are pinned."""

    def page(self, number: int) -> TreePage:
        return self._pinned.get(number) or super().page(number)

    def large(self, first: int, length: int) -> tuple[bytes, int]:
        # A damaged length must not fill a server's memory.
        if length > _BLOCK_BYTES:
            _, pages = super().large(first, 0)
            if length > pages * self.page_bytes:
                raise self.page_damage(first, f"it cannot hold {length} bytes")
        return super().large(first, length)

    def _pread(self, at: int, length: int) -> bytes:
        number, start = divmod(at, _BLOCK_BYTES)
        if start + length <= _BLOCK_BYTES:
            return self._block(number)[start : start + length]
        blocks = map(self._block, range(number, (at + length - 1) // _BLOCK_BYTES + 1))
        return b"".join(blocks)[start : start + length]

    def _block(self, number: int) -> bytes:
        """Return a block through the cache, which evicts the least recently used one."""
        if self._reader is None:
            self._reader = BlockReader(self.path, is_direct=self._is_direct)
        block = self._blocks.pop(number, b"") or self._reader.block(number)
        self._blocks[number] = block
        drop_oldest(self._blocks, _BLOCKS_KEPT)
        return block


class _Child(NamedTuple):
    """A page, and the keys that its parent assigns to it: from `low` on, and below `high` unless that is None."""

    number: int
    low: bytes
    high: bytes | None


class Scan(StructureCheck):
    """One check of one file. Without `in_key_order`, leaves are read in the order of the file, which is faster.

    Attributes:
        pause: called after each page, or after every few large values.
        lowered_counts: for each entry of the free list that counts fewer pages than it holds, its position in the file
            and the right count. Such an entry hides no row, but py-lmdb 3 fails the write that reaches it.
    """

    def __init__(self, file: PageFile, *, in_key_order: bool = False) -> None:
        self.pause: Pause = lambda: None
        self._in_key_order = in_key_order
        self.lowered_counts: dict[int, int] = {}
        self._uncounted: list[int] = []
        self._has_wrong_count = False
        super().__init__(file)

    def finish(self, *, as_corrected: bool = False) -> None:
        """Check the rest. With `as_corrected`, check the file as it would be with its `lowered_counts` corrected."""
        if self._has_wrong_count and not as_corrected:
            raise self._file.damage(WRONG_COUNT)
        self._free_lists += self._uncounted
        super().finish()

    def require_tables(self, names: Iterable[bytes]) -> None:
        """Raise DamageError unless the file has exactly these tables."""
        if self.tables.keys() != set(names):
            raise self._file.damage(f"it has the tables {sorted(self.tables)}")

    def rows(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Check a table, and yield its rows one by one."""
        for keys, values in self.columns(name):
            yield from zip(keys, values, strict=True)

    def check_last_pages(self, name: bytes) -> None:
        """Check only the pages that lead to a table's last row."""
        root = self.tables[name]
        what = f"database {name!r}"
        if root.page == NO_PAGE and not root.entries:
            return
        number = root.page
        low = b""
        free = set(self._free_lists)
        for depth in range(min(max(root.depth, 1), DEPTH_MAX), 0, -1):
            page = self._enter(number, what, is_leaf=depth == 1)
            self._check_nodes(page)
            last_key = self._file.last_key(page)
            if number in free or last_key < low:
                raise self._file.page_damage(number, f"it is not where {what} ends")
            if not page.is_leaf:
                number = self._file.last_child(page)
                low = last_key

    def _slices(self, what: str, root: Root, flags_known: int) -> Iterator[Columns]:
        if root.page == NO_PAGE and not root.depth:
            return
        if not 1 <= root.depth <= DEPTH_MAX:
            raise self._file.damage(f"{what} is {root.depth} pages deep")
        # The keys of the free list are the numbers of past transactions.
        high = (self._file.newest().txnid + 1).to_bytes(8) if what == FREE_LIST else None
        leaves: Iterable[_Child] = self._leaves(_Child(root.page, b"", high), root.depth, what)
        if not self._in_key_order:
            leaves = sorted_in_steps(leaves, attrgetter("number"))
        for leaf in leaves:
            page = self._enter(leaf.number, what, is_leaf=True)
            # Large tables can do without this check. They hold znodes or segments, whose checksums reveal a wrong
            # length. The free list has no checksum, whatever its size.
            if root.depth == 1 or what == FREE_LIST:
                self._check_nodes(page, flags_known)
            yield from self._leaf_slices(leaf, page, what, flags_known)

    def _leaf_slices(self, leaf: _Child, page: TreePage, what: str, flags_known: int) -> Iterator[Columns]:
        """Yield the rows of one leaf, and then check the order of its keys."""
        all_keys: list[bytes] = []
        while len(all_keys) < len(page.offsets):
            keys, values = self._file.columns(
                page, len(all_keys), flags_known=flags_known, large=self._large, large_bytes_max=_BLOCK_BYTES
            )
            if what == FREE_LIST:
                for offset, value in zip(page.offsets[len(all_keys) :], values, strict=False):
                    self._note_count(page, offset, value)
            all_keys += _comparable(keys, what)
            yield keys, values
            self.pause()

        is_within = leaf.low <= all_keys[0] and (leaf.high is None or all_keys[-1] < leaf.high)
        is_ascending = all(map(lt, all_keys, all_keys[1:], strict=False))
        if not is_within or not is_ascending:
            raise self._file.page_damage(leaf.number, "its keys are out of order, or do not fit its parent's")
        self._counts.leaf_pages += 1
        self._counts.entries += len(all_keys)

    def _note_count(self, page: TreePage, offset: int, value: bytes) -> None:
        """Check an entry of the free list, which is a count followed by that many page numbers."""
        count = int.from_bytes(value[:_PAGE_NUMBER_BYTES], "little")
        room = len(value) // _PAGE_NUMBER_BYTES - 1
        self._has_wrong_count |= len(value) != (count + 1) * _PAGE_NUMBER_BYTES
        if count < room:
            self.lowered_counts[self._file.value_position(page, offset)] = room
            # Skip the count, and the page numbers that it covers.
            self._uncounted += Struct(f"<{room + 1}Q").unpack_from(value)[count + 1 :]

    def _leaves(self, top: _Child, depth: int, what: str) -> Iterator[_Child]:
        """Check the branches at and below `top`, and yield their leaves in key order."""
        if depth == 1:
            yield top
            return
        page = self._enter(top.number, what, is_leaf=False)
        self._check_nodes(page)
        self._counts.branch_pages += 1
        keys, numbers = self._file.branches(page)
        bounds = _comparable(keys[1:], what)  # A branch's first key stands for minus infinity.
        self.pause()
        for child in map(_Child, numbers, (top.low, *bounds), (*bounds, top.high), strict=False):
            yield from self._leaves(child, depth - 1, what)

    def _enter(self, number: int, what: str, *, is_leaf: bool) -> TreePage:
        self._mark_used(number, what)
        page = self._file.page(number)
        flags, upper = _FLAGS_AND_UPPER.unpack_from(page.content)
        # On disk, a page has exactly one flag. If it also had a flag that is meant for pages in memory, LMDB would not
        # write the changes to that page.
        if page.is_leaf != is_leaf or flags.bit_count() != 1 or upper != min(page.offsets):
            raise self._file.page_damage(number, "its header does not fit its level or its nodes")
        return page

    def _check_nodes(self, page: TreePage, flags_needed: int = 0) -> None:
        """Check that the nodes have these flags, and leave no gap between them.

        LMDB relies on the sizes of the nodes when it moves them within the page.
        """
        offsets = sorted(page.offsets)
        for at, end in zip(offsets, (*offsets[1:], self._page_bytes), strict=True):
            length, flags, key_bytes = _NODE.unpack_from(page.content, at)
            if not page.is_leaf:
                value_bytes = 0
            elif flags & _BIG:
                value_bytes = _PAGE_NUMBER_BYTES
            else:
                value_bytes = length
            node_end = (at + _NODE.size + key_bytes + value_bytes + 1) & ~1  # rounded up to an even offset
            if node_end != end or flags_needed & ~flags:
                raise self._file.page_damage(page.number, f"the node at {at} has the wrong size or flags")


def _comparable(keys: Sequence[bytes], what: str) -> Sequence[bytes]:
    """Return keys that sort as bytes. The free list's keys are little-endian numbers, so they are reversed."""
    return [key[::-1] for key in keys] if what == FREE_LIST else keys
