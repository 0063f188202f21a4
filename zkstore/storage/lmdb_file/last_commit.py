"""Proves that the log's LMDB file shows all of its last commit.

LMDB has no checksums, and keeps old pages. So a flipped bit in a transaction's number, a page's number or a count of
nodes can present an older state that looks sound. A chain of segments shows any gap, but not that its end is missing.

LMDB's free list reveals a hidden commit. Each commit adds the pages that it has replaced to that list, under its own
transaction number. So the free list's newest key must equal the transaction number in the meta page.

For example, the meta pages have the transaction numbers 8 and 9, and a flipped bit turns the 9 into 1. LMDB would open
commit 8, and silently lose the last one. But the free list of "commit 1" ends with the key 9, which gives its true
number.
"""

import os
from contextlib import suppress
from pathlib import Path

from zkstore.errors import DamageError
from zkstore.storage.durable_files import storage_errors, sync_file
from zkstore.storage.lmdb_file.page_file import DEPTH_MAX, NO_PAGE, TXNID_AT, Meta, PageFile
from zkstore.storage.lmdb_file.scan import WRONG_COUNT, Scan
from zkstore.storage.lmdb_file.structure import StructureCheck


def check(file: PageFile) -> list[DamageError]:
    """Raise DamageError if the newest rows may be hidden. This reads few pages, and a server may write meanwhile.

    If the last commit is complete, but its transaction number is too low, `file` corrects that number in memory. That
    damage is returned instead of raised, because LMDB leaves the same state if the disk fails to sync a meta page.
    """
    _correct_number(file)
    newest = file.newest()
    try:
        scan = Scan(file)
        for name in scan.tables:
            scan.check_last_pages(name)
        if newest.txnid > 1 and _freed_by(file, newest) != newest.txnid:
            raise file.damage("a meta page does not fit its free list, so it may hide the last commit")
    except DamageError:
        if file.newest() == newest:  # Otherwise the writer has replaced these pages, and may have reused them.
            raise
    return [file.damage("the last commit has a wrong number")] if file.corrected else []


def prepare(path: Path, *, read_only: bool) -> list[DamageError]:
    """Like `check`, for a file that LMDB is about to open. Raises StorageError.

    LMDB cannot see corrections in memory, so this writes a corrected transaction number or free-page count to the file.
    """
    with PageFile(path) as file:
        damage = check(file) if file.size_bytes else []
        if read_only and damage:
            raise damage[0]
        # Both dictionaries map a position in the file to the number that belongs there.
        txnids = {meta.number * file.page_bytes + TXNID_AT: meta.txnid for meta in file.corrected.values()}
        counts = {} if read_only else _right_counts(file)
        for at, number in (txnids | counts).items():
            with storage_errors(path), path.open("r+b", buffering=0) as opened:
                os.pwrite(opened.fileno(), number.to_bytes(8, "little"), at)
                sync_file(path)
        return [*damage, file.damage(WRONG_COUNT)] if counts else damage


def _right_counts(file: PageFile) -> dict[int, int]:
    """Return the right value for each page count in the free list that is too low, by its position in the file.

    The result is empty unless a check of the whole file proves that the uncounted pages are free.
    """
    with suppress(DamageError):
        scan = Scan(file)
        if scan.lowered_counts:
            scan.finish(as_corrected=True)
            return scan.lowered_counts
    return {}


def _correct_number(file: PageFile) -> None:
    """If the meta page that seems older describes a complete later commit, record its number in `file.corrected`."""
    newest = file.newest()
    other = file.metas()[1 - newest.number]
    with suppress(DamageError):
        if isinstance(other, Meta) and other < newest and _freed_by(file, other) == newest.txnid + 1:
            hidden = other._replace(txnid=newest.txnid + 1)
            StructureCheck(file, hidden).finish()
            file.corrected[other] = hidden


def _freed_by(file: PageFile, meta: Meta) -> int:
    """Return the newest transaction in the free list, or 0."""
    if meta.free.page == NO_PAGE:
        return 0
    page = file.page(meta.free.page)
    for _ in range(DEPTH_MAX):
        if page.is_leaf:
            break
        page = file.page(file.last_child(page))
    return int.from_bytes(file.last_key(page), "little")
