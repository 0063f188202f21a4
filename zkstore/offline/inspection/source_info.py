"""The summary of a source that is available without reading its znodes or txns."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.offline.inspection.report import Report
from zkstore.protocol.segment import Segment
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.log_metadata import Epochs, ErasureRecord
from zkstore.storage.segment_chain import SegmentEnd

_BEGINNING: Final = SegmentEnd(0, 0)


class ImageInfo(NamedTuple):
    """A summary of a checkpoint or snapshot. `data_bytes` and `ephemerals` are None if the image has no counts."""

    kind: str
    path: Path
    zxid: int
    digest: int
    crc: int
    znodes: int
    data_bytes: int | None
    ephemerals: int | None
    size_bytes: int
    format_version: int = 1


class ZxidRange(NamedTuple):
    """An inclusive range of zxids at which the tree can be read."""

    first_zxid: int
    last_zxid: int


@dataclass(slots=True)
class SourceInfo:
    """A summary of a data directory, a checkpoint, a snapshot or a backup.

    Attributes:
        path: the path that was opened.
        kind: "data directory", "checkpoint", "snapshot" or "backup"; or "Apache data directory", "Apache snapshot"
            or "Apache log".
        log_path: the log's directory, or None if there is no log.
        formats: the format version of each part, by name.
        store_id, ensemble_id: in hex, or "" if there is none.
        start, end: the ends of the log. Without a log, both are the position of the newest image.
        checkpoint: None if it is missing or unreadable.
        snapshots: oldest first.
        reach: the zxid ranges in which the tree can be read, oldest first.
        clean: the clean-shutdown marker, or None.
        holder: the process that has locked the directory, most likely a server, or "".
        committed_zxid: the log is known to be committed up to this zxid. An ensemble member may have logged later
            txns that no quorum has.
        first_time_ms, last_time_ms: the times of the log's first and last txn.
        has_segments: whether the log contains anything.
        log_used_bytes, log_file_bytes, total_bytes: disk usage. `log_used_bytes` excludes free pages.
        journal: the newest segments, which are only in the journal.
        made_ms: when a backup was made, or None for other kinds.
        unfinished: the message about an unfinished checkpoint, or "".
        history_bytes_max: the history's disk budget when the server last ran, or None if it is not recorded.
        forgotten: the records of what `forget` has erased, oldest first.
        pasts: the archived data directories with the history from before a gap, oldest first.
        report: what could not be read or proved. It grows during reads.
        stranded: the journal's intact segments after a gap, which no tree can use.
        snapshot_files: the zxid, name and size in bytes of each of Apache's snapshots, which are read only on demand.
        is_end_unproved: whether no marker confirms the end of the log, so that an outdated log would go unnoticed.
        is_member: whether the data is from a member of an Apache ensemble, which has no `ensemble_id`.
        has_whole_tree: False for logs without a snapshot, whose trees have only the znodes that their txns name.
    """

    path: Path
    kind: str
    log_path: Path | None = None
    formats: dict[str, int] = field(default_factory=dict)
    store_id: str = ""
    ensemble_id: str = ""
    epochs: Epochs | None = None
    start: SegmentEnd = _BEGINNING
    end: SegmentEnd = _BEGINNING
    checkpoint: ImageInfo | None = None
    snapshots: list[ImageInfo] = field(default_factory=list)
    reach: list[ZxidRange] = field(default_factory=list)
    clean: ShutdownMarker | None = None
    holder: str = ""
    committed_zxid: int = 0
    first_time_ms: int | None = None
    last_time_ms: int | None = None
    has_segments: bool = False
    journal: list[Segment] = field(default_factory=list)
    log_used_bytes: int = 0
    log_file_bytes: int = 0
    total_bytes: int = 0
    made_ms: int | None = None
    unfinished: str = ""
    history_bytes_max: int | None = None
    forgotten: list[ErasureRecord] = field(default_factory=list)
    pasts: list[Path] = field(default_factory=list)
    report: Report = field(init=False)
    stranded: list[Segment] = field(default_factory=list)
    snapshot_files: list[tuple[int, str, int]] = field(default_factory=list)
    has_whole_tree: bool = True
    is_end_unproved: bool = False
    is_member: bool = False

    def __post_init__(self) -> None:
        self.report = Report(self.path)

    @property
    def images(self) -> list[ImageInfo]:
        """The snapshots, oldest first, and then the checkpoint if there is one."""
        return [*self.snapshots, self.checkpoint] if self.checkpoint else list(self.snapshots)

    def crc_at(self, zxid: int) -> int:
        """Return the CRC of the segment that ends at `zxid`, if an image or an end of the log tells it, or else 0."""
        crcs = {image.zxid: image.crc for image in self.images} | dict([self.end, self.start])
        return crcs.get(zxid, 0)

    @property
    def awaiting(self) -> int:
        """The number of segments that are only in the journal."""
        return len(self.journal)

    @property
    def is_committed(self) -> bool:
        """Whether the whole log is known to be committed. A standalone server's log always is."""
        return not (self.ensemble_id or self.is_member) or self.end.zxid <= self.committed_zxid

    @property
    def is_apaches(self) -> bool:
        """Whether these are the files of an Apache ZooKeeper server."""
        return "apache" in self.formats

    @property
    def lacks_only_history(self) -> bool:
        """Whether the log was not found, but the checkpoint has the newest tree, because the shutdown was clean."""
        return self.clean is not None and self.log_path is None

    @property
    def history_bytes(self) -> int:
        """The size of the history as its budget counts it: the log plus the snapshots."""
        return self.log_used_bytes + sum(snapshot.size_bytes for snapshot in self.snapshots)
