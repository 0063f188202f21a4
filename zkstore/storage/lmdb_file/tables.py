"""Lookups and range scans in the named tables of an LMDB file, as of one transaction, without LMDB.

A writer never overwrites a page of its two newest transactions (mdb_page_alloc, mdb_find_oldest). So a read is valid as
long as the writer is at most one transaction ahead. This is checked after each *slice*, a group of rows that are read
together. MovedOnError means that the slice must be read again.

Reused pages may look damaged, so the same check precedes raising a DamageError.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import ge, itemgetter
from typing import Final

from zkstore.errors import DamageError
from zkstore.storage.lmdb_file.page_file import (
    DEPTH_MAX,
    NAMED,
    NO_PAGE,
    ROOT_BYTES,
    SLICE_BYTES,
    Meta,
    PageFile,
    Root,
    Rows,
    TreePage,
    decode_root,
)

SLICE_LEAVES: Final = 64
"""How many leaves are read between two checks of whether a running server has overwritten them."""

_BATCH: Final = 256
_BRANCHES_KEPT: Final = 256
_VALUE: Final = itemgetter(1)


def tables(file: PageFile, meta: Meta) -> dict[bytes, Table]:
    """Return the named tables as of a transaction. Raises DamageError and MovedOnError."""
    main = Table(file, meta, meta.main, flags_known=NAMED)
    return {
        name: Table(file, meta, decode_root(value))
        for rows in main.slices()
        for name, value in rows
        if len(value) == ROOT_BYTES
    }


class Table:
    """One named table, created by `tables`. A read either sees the table's transaction or raises MovedOnError."""

    def __init__(self, file: PageFile, meta: Meta, root: Root, *, flags_known: int = 0) -> None:
        self._file = file
        self._meta = meta
        self.root = root
        self._flags_known = flags_known
        self._branches: dict[int, tuple[list[bytes], list[int]]] = {}
        # The last leaf is cached, because the next key is often on the same one.
        self._last_leaf = TreePage(NO_PAGE, is_leaf=True, offsets=(), content=b"")

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None. Raises DamageError and MovedOnError."""
        return next(self.get_many((key,)))

    def get_many(self, keys: Iterable[bytes]) -> Iterator[bytes | None]:
        """Yield the value of each key, or None. Sorted keys are fastest. Raises DamageError and MovedOnError."""
        iterator = iter(keys)
        while True:
            try:
                values = self._get_batch(iterator)
            except DamageError:
                self._file.check_not_overwritten(self._meta.txnid)
                raise
            if not values:
                return
            self._file.check_not_overwritten(self._meta.txnid)
            yield from values

    def floor(self, key: bytes) -> tuple[bytes, bytes] | None:
        """Return the last row whose key is less than or equal to `key`. Raises DamageError and MovedOnError."""
        if self.root.page == NO_PAGE:
            return None
        try:
            row = self._floor(self.root.page, key, self.root.depth)
        except DamageError:
            self._file.check_not_overwritten(self._meta.txnid)
            raise
        self._file.check_not_overwritten(self._meta.txnid)
        return row

    def slices(
        self,
        start: bytes = b"",
        stop: bytes | None = None,
        *,
        leaves: int = SLICE_LEAVES,
        damage: list[DamageError] | None = None,
    ) -> Iterator[Rows]:
        """Yield the rows with `start` <= key < `stop` in key order, a few leaves at a time.

        If `damage` is given, damaged pages are reported there and skipped; otherwise this raises DamageError. Raises
        MovedOnError.
        """
        walk = _Walk(self._file, self._meta.txnid, self.root, start, damage, self._flags_known)
        last = b""
        count = 1  # Start small, because many callers want only the first rows.
        is_done = False
        while not is_done:
            rows, is_done = walk.next_slice(count, stop)
            self._file.check_not_overwritten(self._meta.txnid)
            if rows and _first_key(rows) < start:
                rows = [(key, value) for key, value in rows if key >= start]
            if stop is not None and rows and _last_key(rows) >= stop:
                rows = [(key, value) for key, value in rows if key < stop]
            if rows and _first_key(rows) <= last:
                rows = self._drop_out_of_order(rows, last, damage)
            if rows:
                last = _last_key(rows)
                yield rows
            count = min(count * 4, leaves)

    def _get_batch(self, keys: Iterator[bytes]) -> list[bytes | None]:
        """Return the values of the next keys. Large values end the batch early, so that it takes little memory."""
        values = []
        size = 0
        for key in islice(keys, _BATCH):
            value = self._get(key)
            values.append(value)
            size += len(value or b"")
            if size >= SLICE_BYTES:
                break
        return values

    def _get(self, key: bytes) -> bytes | None:
        number = self.root.page
        if number == NO_PAGE:
            return None
        file = self._file
        for _ in range(min(self.root.depth, DEPTH_MAX)):
            branch = self._branches.get(number)
            if branch is None:
                page = self._last_leaf if number == self._last_leaf.number else file.page(number)
                if page.is_leaf:
                    self._last_leaf = page
                    return file.value(page, key)
                branch = file.branches(page)
                if len(self._branches) >= _BRANCHES_KEPT:
                    self._branches.clear()
                self._branches[number] = branch
            keys, children = branch
            # The search starts at index 1, because a branch's first key stands for minus infinity.
            number = children[bisect_right(keys, key, 1) - 1]
        raise file.damage(f"there is no leaf where {key!r} belongs")

    def _floor(self, number: int, key: bytes, depth: int) -> tuple[bytes, bytes] | None:
        file = self._file
        page = file.page(number)
        if page.is_leaf:
            at = file.key_position(page, key)
            return file.rows(page, at - 1)[0] if at else None
        if not 1 < depth <= DEPTH_MAX:
            raise file.page_damage(number, "it is at the wrong level of the tree")
        keys, children = file.branches(page)
        # The row is in this child, unless all of its keys are greater. Then it is in the previous child.
        first = bisect_right(keys, key, 1) - 1
        for at in range(first, max(first - 2, -1), -1):
            row = self._floor(children[at], key, depth - 1)
            if row is not None:
                return row
        return None

    def _drop_out_of_order(self, rows: Rows, last: bytes, damage: list[DamageError] | None) -> Rows:
        error = self._file.damage("its keys are out of order")
        if damage is None:
            raise error
        damage.append(error)
        return [(key, value) for key, value in rows if key > last]


def _first_key(rows: Rows) -> bytes:
    key, _ = rows[0]
    return key


def _last_key(rows: Rows) -> bytes:
    key, _ = rows[-1]
    return key


class _Walk:
    """A depth-first walk over the leaves. It enters each page only once, so corrupt pointers cannot cause a cycle."""

    def __init__(
        self, file: PageFile, txnid: int, root: Root, start: bytes, damage: list[DamageError] | None, flags_known: int
    ) -> None:
        self._file = file
        self._txnid = txnid
        self._start = start
        self._damage = damage
        self._flags_known = flags_known
        self._depth = root.depth
        self._seen: set[int] = set()
        self._stack: list[Iterator[int]] = []  # for each level, the children that are yet to be visited
        self._resume_at: tuple[TreePage, int] | None = None  # where to resume in a leaf with large values
        if root.page != NO_PAGE:
            if root.depth > DEPTH_MAX:
                raise file.damage(f"a table is {root.depth} levels deep")
            self._stack.append(iter((root.page,)))

    def next_slice(self, leaves: int, stop: bytes | None) -> tuple[Rows, bool]:
        """Return the rows of up to `leaves` leaves, fewer if values are large, and whether the scan is complete."""
        rows: Rows = []
        size = 0
        for _ in range(leaves):
            leaf = self._next_leaf()
            if leaf is None:
                return rows, True
            rows += leaf
            if stop is not None and leaf and _last_key(leaf) >= stop:
                return rows, True
            # A server checks its memory only between slices, and one leaf of the log can stand for half a megabyte.
            size += sum(map(len, map(_VALUE, leaf)))
            if size >= SLICE_BYTES:
                break
        return rows, False

    def _next_leaf(self) -> Rows | None:
        """Return the next leaf's rows, or None after the last leaf. Raises DamageError or MovedOnError."""
        while self._stack:
            try:
                if self._resume_at is not None:
                    return self._leaf_rows(*self._resume_at)
                number = next(self._stack[-1], None)
                if number is None:
                    self._stack.pop()
                    continue
                rows = self._enter(number)
            except DamageError as error:
                self._file.check_not_overwritten(self._txnid)  # A page that a writer has reused only looks damaged.
                self._resume_at = None
                if self._damage is None:
                    raise
                self._damage.append(error)
                continue
            if rows is not None:
                return rows
        return None

    def _enter(self, number: int) -> Rows | None:
        """Return a leaf's rows. For a branch, push its children and return None."""
        file = self._file
        page = file.page(number)
        if number in self._seen:
            raise file.page_damage(number, "it is referenced twice")
        self._seen.add(number)
        if page.is_leaf != (len(self._stack) == self._depth):
            raise file.page_damage(number, "it is at the wrong level of the tree")
        if page.is_leaf:
            return self._leaf_rows(page, first=0)
        keys, children = file.branches(page)
        first = bisect_right(keys, self._start, 1) - 1 if self._start else 0
        self._stack.append(iter(children[first:]))
        return None

    def _leaf_rows(self, page: TreePage, first: int) -> Rows:
        """Return a leaf's rows from `first` on. If large values cut that short, remember where to resume."""
        rows = self._file.rows(page, first, flags_known=self._flags_known)
        keys = [key for key, _ in rows]
        if any(map(ge, keys, keys[1:], strict=False)):
            raise self._file.page_damage(page.number, "its keys are out of order")
        first += len(rows)
        self._resume_at = (page, first) if first < len(page.offsets) else None
        return rows
