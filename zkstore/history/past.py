"""The interface of a log with its past trees.

It is implemented for files, for a server's own history, and for a remote server's history.
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol

from zkstore.common.slicing import batches
from zkstore.model.txns import Txn
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.storage.lmdb_file.page_file import Rows

_COMPARED_MAX: Final = 1_000  # How many znodes are read from a tree in one call.


class PastTree(Protocol):
    """The part of `offline.inspection.view.View` that queries of the history need."""

    @property
    def zxid(self) -> int:
        """The zxid of its last txn."""

    def get(self, path: bytes, /) -> bytes | None:
        """Return a znode's record."""

    def get_many(self, paths: Collection[bytes], /) -> dict[bytes, bytes | None]:
        """Return the result of `get` for each path. Sorted paths are fastest."""

    def slices(self, below: bytes, /) -> Iterator[Rows]:
        """Yield a subtree in path order."""


class History(Protocol):
    """The part of `offline.inspection.source.Source` that queries of the history need."""

    info: SourceInfo

    @property
    def archive_hint(self) -> str:
        """A hint for error messages that says where older history is kept, or ""."""

    def txns(self, after_zxid: int, up_to_zxid: int, *, containing: bytes | None = None) -> Iterator[tuple[int, Txn]]:
        """Yield the known txns in this range. Segments that lack the bytes `containing` may be skipped."""

    def traced_view(self, zxid: int | None = None) -> PastTree:
        """Return the tree at `zxid`, or the newest. It is cheap if only a few znodes are read, in few calls."""


def in_both(
    one: PastTree, other: PastTree, paths: Iterable[bytes]
) -> Iterator[tuple[bytes, bytes | None, bytes | None]]:
    """Yield each path with its records in two trees. They are read in batches, because each call may scan the log."""
    for batch in batches(paths, _COMPARED_MAX):
        ones, others = one.get_many(batch), other.get_many(batch)
        yield from ((path, ones[path], others[path]) for path in batch)


@contextmanager
def ignoring_damage(history: History) -> Iterator[None]:
    """Leave any damage that is found within this context out of the history's report.

    Use this for a search on which the caller's result does not depend.
    """
    damage = history.info.report.damage
    known = len(damage)
    try:
        yield
    finally:
        del damage[known:]
