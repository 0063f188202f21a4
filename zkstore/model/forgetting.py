"""Erasing a znode's history: which data is erased, what replaces it, and at which zxids the tree held it.

A *version* is the data left by one change of a znode. All versions are erased except the current one, if the znode
still exists. A placeholder of the same length replaces the data, so that every Stat and quota stays correct. Paths,
Stats and ACLs are not changed.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import Final, NamedTuple

from zkstore.model import record as records_
from zkstore.model import txns
lazy from zkstore.model import offer_names

SCRATCH: Final = b"/zookeeper/forget-"
"""The prefix of scratch znodes, which hold random data.

That data is erased along with the target, so that nobody can test a guess at the erased data against the log's CRCs
(`storage.rechaining`).
"""

SCRATCH_BYTES: Final = 32

_PLACEHOLDER: Final = b"(forgotten)"
AMBIGUOUS_PLACEHOLDER: Final = _PLACEHOLDER[:1]
"""The placeholder for one byte. It may well be a real value, such as the number 40, whose byte is `(`."""
_OWN: Final = b"/zookeeper"
_BEFORE: Final = 0  # stands for the zxid of a version that is older than the log


def placeholder(data: bytes) -> bytes:
    """Return the placeholder that replaces `data`."""
    return _PLACEHOLDER[: len(data)].ljust(len(data), b".")


def is_placeholder(data: bytes | None) -> bool:
    """Return whether `data` stands for a value that was erased."""
    return data is not None and data[:1] == _PLACEHOLDER[:1] and data == placeholder(data)


class ForgetTarget(NamedTuple):
    """The target of an erasure: one znode, and optionally its subtree.

    Under /zookeeper, only scratch znodes are erased. The others stay, because other state depends on their data.
    The values that trials have offered for a znode are erased with its own.
    """

    path: bytes
    with_subtree: bool = False

    def covers(self, path: bytes) -> bool:
        """Return whether the erasure applies to this path."""
        if path == _OWN or path.startswith(_OWN + b"/"):
            return path.startswith(SCRATCH)
        if self._names(path):
            return True
        file = offer_names.offered_file(path)
        return file is not None and self._names(file)

    def _names(self, path: bytes) -> bool:
        return path == self.path or (self.with_subtree and path.startswith(self.path.rstrip(b"/") + b"/"))

    def may_occur_in(self, content: bytes) -> bool:
        """Return whether these raw bytes could mention a covered znode. This is a quick prefilter."""
        return self.path in content or SCRATCH in content or offer_names.offer_suffix(self.path) in content


class _ChangeId(NamedTuple):
    """Identifies one change: the zxid of its txn, and its index if that txn is a multi."""

    zxid: int
    part: int


class _ZxidRange(NamedTuple):
    """The zxids at which the tree held a version: from `begin` up to, but not including, `end`."""

    begin: int
    end: int


class SupersededVersions:
    """Scans a log, oldest txn first, to find the versions that are superseded at `as_of_zxid`.

    Attributes:
        count: The number of versions to erase.
        scratches: The number of versions of scratch znodes to erase. `count` does not include them.
        any_found: Whether the log holds a version to erase, or a digest that was computed from such a version. Scratch
            znodes do not count.
        last_zxid: The zxid of the last change to a covered znode.
    """

    def __init__(self, wanted: ForgetTarget, as_of_zxid: int) -> None:
        self.wanted = wanted
        self.as_of_zxid = as_of_zxid
        self.count = self.scratches = self.last_zxid = 0
        self.any_found = False
        self._newest: dict[bytes, _ChangeId | None] = {}  # each znode's last change, or None if it was deleted
        self._live: dict[bytes, tuple[int, int]] = {}  # the zxid that set the data, and its hash
        self._past: dict[bytes, set[int]] = {}  # the hashes of each znode's superseded data
        self._ranges: list[_ZxidRange] = []
        self._starts: list[int] = []

    def begin_with(self, path: bytes, record: bytes) -> None:
        """Record a znode's state before the first scanned txn."""
        data = records_.data_of(record)
        zxid = records_.stat_of(record).mzxid
        self._newest[path] = _ChangeId(zxid, part=0)
        if data and data != placeholder(data):
            self._live[path] = (zxid, hash(data))

    def scan(self, zxid: int, txn: txns.Txn) -> None:
        """Scan the next txn."""
        if zxid > self.as_of_zxid:
            return
        for part, change in _changes(txn):
            path = change.path
            if not self.wanted.covers(path):
                continue
            if path in self._newest or isinstance(change, txns.CreateTxn):
                live = self._live.pop(path, None)
            else:
                live = (_BEFORE, 0)  # The version was written before the log starts.
            if live is not None:
                self._end(path, live, zxid)
            self.last_zxid = zxid
            self._newest[path] = None if isinstance(change, txns.DeleteTxn) else _ChangeId(zxid, part)
            if not isinstance(change, txns.DeleteTxn) and change.data and change.data != placeholder(change.data):
                self._live[path] = (zxid, hash(change.data))

    def finish(self) -> None:
        """Merge the zxid ranges. Call this after the last txn and before any query."""
        merged: list[_ZxidRange] = []
        for each in sorted(self._ranges):
            if merged and each.begin <= merged[-1].end:
                merged[-1] = _ZxidRange(merged[-1].begin, max(each.end, merged[-1].end))
            else:
                merged.append(each)
        self._ranges = merged if self.any_found else []
        self._starts = [begin for begin, _ in self._ranges]

    @property
    def ever_existed(self) -> bool:
        """Whether any covered znode is known to have existed."""
        return any(not path.startswith(SCRATCH) for path in self._newest)

    @property
    def still_there(self) -> list[bytes]:
        """The sorted paths whose current data equals a version that is to be erased."""
        return sorted(path for path, (_, data_hash) in self._live.items() if data_hash in self._past.get(path, ()))

    def present_at(self, zxid: int) -> bool:
        """Return whether the tree at `zxid` held any data that is to be erased."""
        at = bisect_right(self._starts, zxid) - 1
        return at >= 0 and zxid < self._ranges[at].end

    def forget(self, zxid: int, txn: txns.Txn) -> txns.Txn:
        """Return the txn with superseded data replaced, or the same object if it has none."""
        if zxid > self.as_of_zxid or not self.any_found:
            return txn
        if isinstance(txn, txns.MultiTxn):
            changes = tuple(self._without(zxid, part, change) for part, change in enumerate(txn.changes))
            return txn if changes == txn.changes else txn._replace(changes=changes)
        return self._without(zxid, part=0, change=txn) if isinstance(txn, txns.CreateTxn | txns.SetDataTxn) else txn

    def forget_record(self, path: bytes, record: bytes) -> bytes:
        """Return a stored record with superseded data replaced, or the same object if it has none."""
        if path not in self._newest:
            return record
        stat = records_.stat_of(record)
        data = records_.data_of(record)
        newest = self._newest[path]
        is_current = newest is not None and newest.zxid == stat.mzxid
        if not data or stat.mzxid > self.as_of_zxid or is_current:
            return record
        return records_.with_data_of_same_length(record, placeholder(data))

    def _end(self, path: bytes, live: tuple[int, int], zxid: int) -> None:
        """Record that the txn `zxid` supersedes a znode's `live` version."""
        since_zxid, data_hash = live
        is_scratch = path.startswith(SCRATCH)
        self.any_found |= not is_scratch
        self._ranges.append(_ZxidRange(since_zxid, zxid))
        if since_zxid != _BEFORE:
            if is_scratch:
                self.scratches += 1
            else:
                self.count += 1
            self._past.setdefault(path, set()).add(data_hash)

    def _without(self, zxid: int, part: int, change: txns.Change) -> txns.Change:
        """Return the change with a placeholder for its data, unless that data is the znode's current version."""
        if (
            not isinstance(change, txns.CreateTxn | txns.SetDataTxn)
            or not change.data
            or change.path not in self._newest
        ):
            return change
        data = placeholder(change.data)
        if data == change.data or self._newest[change.path] == (zxid, part):
            return change
        return change._replace(data=data)


def _changes(txn: txns.Txn) -> Iterator[tuple[int, txns.CreateTxn | txns.SetDataTxn | txns.DeleteTxn]]:
    """Yield a txn's data changes in order, each with its index in the multi."""
    if isinstance(txn, txns.CloseSessionTxn):
        for path in txn.paths:
            yield 0, txns.DeleteTxn(txns.DELETE, txn.session_id, txn.cxid, txn.time_ms, path)
        return
    for part, change in enumerate(txns.parts_of(txn)):
        if isinstance(change, txns.CreateTxn | txns.SetDataTxn | txns.DeleteTxn):
            yield part, change
