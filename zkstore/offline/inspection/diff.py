"""Compares two trees by merging them in path order, one slice at a time, so memory does not grow with their size.

Equal slices are skipped with one list comparison, which makes two versions of the same tree fast to compare.

A record holds a znode's data, then its Stat, and then any *extras*, such as an ACL. `image_end` returns the offset at
which the Stat ends.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from typing import Final, NamedTuple

from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model.acl import Acl
from zkstore.model.stat import OWNER_FROM_END, STAT_BYTES
from zkstore.storage.lmdb_file.page_file import Rows

_OWNER: Final = slice(-OWNER_FROM_END, 8 - OWNER_FROM_END)  # the position of ephemeral_owner in a record without extras


class Aspect(Enum):
    """A way in which two records can differ."""

    DATA = "data"
    ACL = "acl"
    KIND = "kind"
    STAT = "stat"


class ZnodeDifference(NamedTuple):
    """A znode that differs between the trees. A record is None if the znode does not exist in that tree."""

    path: bytes
    before: bytes | None
    after: bytes | None
    aspects: tuple[Aspect, ...] = ()


def differences(
    before: Iterable[Rows],
    after: Iterable[Rows],
    *,
    has_stats: bool = False,
    has_ephemerals: bool = False,
    has_kinds: bool = True,
    has_digests: bool = True,
    on_skipped: Callable[[bytes], None] = lambda _: None,
) -> Iterator[ZnodeDifference]:
    """Yield the differences between two trees, each given as slices of (path, record) in path order.

    Stats and ephemeral znodes are compared only on request. Turn off `has_kinds` (container, TTL) or `has_digests` (the
    hashes in ACLs) if one side does not provide that information. `on_skipped` gets each ephemeral that differs,
    but is left out.
    """
    for path, old, new in _unequal(iter(before), iter(after)):
        if old and new and not has_stats and _differ_only_in_stat(old, new):
            continue
        if not has_ephemerals:
            old, new = _unless_ephemeral(old), _unless_ephemeral(new)
        if old is None and new is None:
            on_skipped(path)
            continue
        if old is None or new is None:
            yield ZnodeDifference(path, old, new)
            continue
        aspects = tuple(_aspects(old, new, has_stats=has_stats, has_kinds=has_kinds, has_digests=has_digests))
        if aspects:
            yield ZnodeDifference(path, old, new, aspects)


def owner_of(record: bytes) -> int:
    """Return a record's stored owner: a session id, or the value that marks a container or a TTL."""
    extras = records_.extras_of(record)
    return records_.stat_of(record).ephemeral_owner if extras is None else extras.owner


# --- internals ----------------------------------------------------------------------------------------


def _unequal(before: Iterator[Rows], after: Iterator[Rows]) -> Iterator[tuple[bytes, bytes | None, bytes | None]]:
    """Yield (path, old record, new record) wherever the bytes differ. None stands for a missing znode."""
    left: Rows = next(before, [])
    right: Rows = next(after, [])
    while left or right:
        # Both sides are complete only up to the end of the slice that ends first.
        last_rows = left[-1:] + right[-1:]
        until = min(path for path, _ in last_rows)
        at, other = _after(left, until), _after(right, until)
        if left[:at] != right[:other]:
            old, new = dict(left[:at]), dict(right[:other])
            for path in sorted({path for path, _ in old.items() ^ new.items()}):
                yield path, old.get(path), new.get(path)
        left = left[at:] or next(before, [])
        right = right[other:] or next(after, [])


def _after(rows: Rows, path: bytes) -> int:
    """Return how many rows sort at or before `path`."""
    return bisect_right(rows, path, key=lambda row: row[0])


def _differ_only_in_stat(old: bytes, new: bytes) -> bool:
    """Return True if two records differ at most in their Stats, have the same owner, and have no extras (ACL, TTL).

    This is the fast path for trees that were filled independently, in which every record differs.
    """
    return old[:-STAT_BYTES] == new[:-STAT_BYTES] and old[_OWNER] == new[_OWNER] and records_.image_end(old) == len(old)


def _unless_ephemeral(record: bytes | None) -> bytes | None:
    if record is None or records_.stat_of(record).ephemeral_owner:
        return None
    return record


def _aspects(old: bytes, new: bytes, *, has_stats: bool, has_kinds: bool, has_digests: bool) -> Iterator[Aspect]:
    old_end, new_end = records_.image_end(old), records_.image_end(new)
    if old[: old_end - STAT_BYTES] != new[: new_end - STAT_BYTES]:
        yield Aspect.DATA
    if old[old_end:] != new[new_end:] and _differ_in_acl(records_.acl_of(old), records_.acl_of(new), has_digests):
        yield Aspect.ACL
    if has_kinds and owner_of(old) != owner_of(new):
        yield Aspect.KIND
    if has_stats and records_.stat_of(old) != records_.stat_of(new):
        yield Aspect.STAT


def _differ_in_acl(old: tuple[Acl, ...], new: tuple[Acl, ...], has_digests: bool) -> bool:
    if old == new:
        return False
    return has_digests or not (acls.may_be_redacted(old, new) or acls.may_be_redacted(new, old))
