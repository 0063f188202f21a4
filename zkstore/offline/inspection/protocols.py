"""The interfaces through which data directories and backups are read: tree images, and the log that follows them."""

from collections.abc import Iterable, Iterator
from typing import Protocol

from zkstore.errors import DamageError
from zkstore.model.tree import SessionRecord
from zkstore.protocol.segment import Segment
from zkstore.storage.lmdb_file.page_file import Rows
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.tree_image import ImageMark, TreeCounts


class TreeImage(Protocol):
    """A whole tree at the zxid of its mark.

    Every read may raise DamageError, and MovedOnError if a running server has overwritten the data.
    """

    @property
    def name(self) -> str:
        """The name for messages, such as "checkpoint" or "snapshot of 0x100000007"."""

    @property
    def mark(self) -> ImageMark:
        """The image's zxid, digest and log CRC."""

    @property
    def counts(self) -> TreeCounts | None:
        """The size of the tree, or None if the image does not store it."""

    def sessions(self) -> dict[int, SessionRecord]:
        """Return all sessions."""

    def get_many(self, paths: Iterable[bytes]) -> Iterator[bytes | None]:
        """Yield the record of each path, or None if there is no such znode. Sorted paths are fastest."""

    def slices(self, start: bytes, stop: bytes | None, leaves: int, damage: list[DamageError] | None) -> Iterator[Rows]:
        """Yield lists of (path, record) with `start` <= path < `stop`, in path order.

        `leaves` is a hint for the size of each list, in leaf pages of an LMDB file.
        If `damage` is given, damaged parts are reported there and skipped; otherwise this raises DamageError.
        """

    def close(self) -> None:
        """Close the image's files."""


class SegmentLog(Protocol):
    """A read-only log of segments in zxid order. Every read may raise DamageError."""

    @property
    def start(self) -> SegmentEnd:
        """The zxid and CRC that precede the oldest segment."""

    @property
    def end(self) -> SegmentEnd:
        """The end of the newest segment at the time the log was opened."""

    @property
    def epochs(self) -> Epochs:
        """The accepted and the current epoch."""

    @property
    def ensemble_id(self) -> bytes | None:
        """The id of the ensemble that the log belongs to, or None."""

    def segments(
        self, after_zxid: int, up_to_zxid: int, *, damage: list[DamageError] | None = None
    ) -> Iterator[Segment]:
        """Yield the verified segments that hold the zxids after `after_zxid` up to `up_to_zxid`, oldest first.

        If `damage` is given, damage and gaps are reported there and skipped; otherwise this raises DamageError.
        """

    def segment_at(self, zxid: int) -> Segment | None:
        """Return the last segment that starts at or before `zxid`, or None."""

    def close(self) -> None:
        """Close the log's files."""
