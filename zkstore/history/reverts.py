"""Recognises a txn that takes back earlier txns in a pushed folder, as an undo does.

The log does not say what a txn was meant for. So a txn counts as an undo only if it puts back a listing, and gives its
files the values that they had before those txns. That takes past trees, which are slow, so other txns are not examined.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from zkstore.deploy.formats import listing
from zkstore.errors import StorageError
from zkstore.history import deploys
from zkstore.history.trees import TreeHistory
from zkstore.model import zxid as zxids
from zkstore.model.record import data_of, stat_of
from zkstore.model.txns import MultiTxn, SetDataTxn, Txn, paths_of

_REVERTED_MAX: Final = 20

type _Records = Mapping[bytes, bytes | None]
type IsVisible = Callable[[int, bytes], bool]
"""Tells whether the caller may see a znode as it was at a zxid."""


class Reverted(NamedTuple):
    """A txn that was taken back. Unless `is_whole`, some of its files have not got their earlier values."""

    zxid: int
    txn: Txn
    is_whole: bool


def reverted_by(trees: TreeHistory, zxid: int, txn: Txn, is_visible: IsVisible) -> list[Reverted]:
    """Return the txns that `txn` takes back, newest first, as far as the history and the caller's rights show."""
    if not isinstance(txn, MultiTxn) or deploys.is_offer(txn) or any(map(deploys.pushed_header, txn.changes)):
        return []
    # A program may cycle through its values. Only an undo or a restore also puts back a listing.
    if any(isinstance(part, SetDataTxn) and listing.is_listing(part.data) for part in txn.changes):
        with suppress(StorageError):  # The log may reach further back than the oldest tree.
            return _Search(trees, zxid, is_visible).reverted(txn)
    return []


class _Search:
    """Steps back through the writes of some files, until they have the values that the txn `zxid` has given them."""

    def __init__(self, trees: TreeHistory, zxid: int, is_visible: IsVisible) -> None:
        self._trees = trees
        self._zxid = zxid
        self._is_visible = is_visible

    def reverted(self, txn: Txn) -> list[Reverted]:
        paths = sorted(set(paths_of(txn)))
        after = self._records(self._zxid, paths)
        passed: list[int] = []
        back_to_zxid = self._zxid - 1
        while differing := _differing(then := self._records(back_to_zxid, paths), after):
            last_zxid = _last_write(then, differing)
            if not last_zxid or len(passed) == _REVERTED_MAX:
                return []
            passed.append(last_zxid)
            back_to_zxid = last_zxid - 1
        if not self._may_compare(back_to_zxid, then, after):
            return []
        return [found for zxid in passed if (found := self._described(zxid, back_to_zxid))]

    def _described(self, zxid: int, back_to_zxid: int) -> Reverted | None:
        txn = next((txn for _, txn in self._trees.source().txns(zxid - 1, zxid)), None)
        if txn is None or deploys.is_offer(txn):
            return None
        paths = sorted(set(paths_of(txn)))
        then, after = self._records(back_to_zxid, paths), self._records(self._zxid, paths)
        if any(self._is_visible(zxid, path) for path in paths) and self._may_compare(back_to_zxid, then, after):
            return Reverted(zxid, txn, is_whole=not _differing(then, after))
        return None

    def _may_compare(self, back_to_zxid: int, then: _Records, after: _Records) -> bool:
        """Return whether the caller may read both versions of each file, since equality tells something of both."""
        compared = (path for path in then if then[path] and after[path])
        return all(self._is_visible(back_to_zxid, path) and self._is_visible(self._zxid, path) for path in compared)

    def _records(self, zxid: int, paths: list[bytes]) -> _Records:
        return self._trees.partial_at(zxids.text(zxid)).get_many(paths)


def _differing(then: _Records, after: _Records) -> list[bytes]:
    """Return the files that differ. Listings do not count, because trials rewrite them, and an undo adapts them."""

    def is_same(one: bytes | None, other: bytes | None) -> bool:
        if one is None or other is None:
            return one is other
        return data_of(one) == data_of(other) or any(listing.is_listing(data_of(each)) for each in (one, other))

    return [path for path in then if not is_same(then[path], after[path])]


def _last_write(records: _Records, differing: list[bytes]) -> int:
    """Return the zxid of the last write of these files, or 0. Only a listing tells when a push has deleted one."""
    written = [stat_of(record).mzxid for path in differing if (record := records[path])]
    if len(written) < len(differing):
        for record in filter(None, records.values()):
            if found := listing.parse_known(data_of(record)):
                written.append(found.pushed_zxid(stat_of(record)) or stat_of(record).mzxid)
    return max(written, default=0)
