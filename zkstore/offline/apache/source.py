"""Apache's snapshots and logs as a `Source`, so that they can be inspected like zkstore's own files.

A `PastTree` is a snapshot with the log replayed onto it. It is *exact* if it has no `doubts`. Its `lacks` describe
missing data, and its `worth` is higher the less is missing. A snapshot is *fuzzy* if clients wrote while it was taken.

In the report, `Kind.MISSING` means that writes may be lost, and `Kind.REDUNDANT` marks damage to a part that is not
needed to prove the tree. `info.reach` lists the ranges of zxids in which the history has no gap, oldest first.
"""

from collections.abc import Collection, Iterator
from functools import lru_cache
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.apache import conversion
from zkstore.apache.txns import header_of
from zkstore.common import file_status
from zkstore.common.abridging import first_few
from zkstore.common.progress import Progress
from zkstore.errors import DamageError, ProtocolError, StorageError
from zkstore.model.paths import text_of
from zkstore.model.txns import Txn
from zkstore.model.zxid import epoch_of
from zkstore.offline.apache import as_logged, layout, past_trees, snapshot_reader, startup
from zkstore.offline.apache.layout import ApacheFiles, Homes
from zkstore.offline.apache.log_index import Block, LogIndex, follows, zxid_in_name
from zkstore.offline.apache.past_trees import ConvertedImage, PastTree
from zkstore.offline.apache.snapshot_reader import JUTE_MAXBUFFER
from zkstore.offline.apache.startup import SnapshotState, Startup
from zkstore.offline.apache.translated_log import TranslatedLog
from zkstore.offline.inspection.checking import CheckResult
from zkstore.offline.inspection.last_write import LastWrite
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.overlay import GUARD
from zkstore.offline.inspection.report import Kind, Report
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.source_info import SourceInfo, ZxidRange
from zkstore.offline.inspection.source_kind import Identity, SourceKind
from zkstore.offline.inspection.view import View
from zkstore.storage.durable_files import to_storage_error
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.tree_image import gc_paused

_FIRST_ZXIDS: Final = (0x1, 0x100000001)
"""The first txn of a new server, and of a new ensemble. Before 3.5 no snapshot precedes it."""

_PROGRESS_TXNS: Final = 8192
_ATTEMPTS: Final = 3
"""How many intact snapshots are tried in search of an exact tree.

There is a limit because no snapshot gives an exact tree if the server's own digest was wrong.
"""


class _Base(NamedTuple):
    """A starting point for a replay: a snapshot, or the start of the logs if `file` is None."""

    zxid: int
    file: Path | None


class ApacheSource(Source):
    """The files of one Apache server. The constructor raises OSError and StorageError.

    Trees are held in memory, and no file stays open, so the source is still usable after `close`.

    Attributes:
        homes: where Apache would look for the files, or None if they are not in a data directory.
        startup: after `check`, the obstacles to Apache's start on that directory, if all its files can be read.
        missing_logs: a message if the newest logs of a data directory seem to be missing, or "".
        held_zxid: the newest txn that has left a trace in a fuzzy snapshot that was read.
        is_as_loaded: set it to get the trees that the server would load, even if an older snapshot gives a better one.
    """

    def __init__(self, path: Path, files: ApacheFiles, progress: Progress) -> None:
        count = len(files.snapshots) + len(files.logs)
        if file_status.is_dir(path) or count > 1:
            kind = "data directory"
        elif files.logs:
            kind = "log"
        else:
            kind = "snapshot"
        info = SourceInfo(path, f"Apache {kind}", formats={"apache": snapshot_reader.FORMAT_VERSION})
        self.homes = files.homes
        self.startup: Startup | None = None
        self.held_zxid = 0
        self.is_as_loaded = False

        def guarded(text: str) -> None:
            check_memory = GUARD.get()
            check_memory()
            progress(text)

        self._progress = guarded
        self._states: dict[Path, SnapshotState] = {}
        self._files = files
        self._fingerprint = files.fingerprint()
        self._unfinished = Report(path)  # the findings about snapshots that their server has not finished
        info.report.include(self._unfinished)

        lost_logs = {file: text for file, text in files.unread.items() if file.name.startswith("log")}
        named_zxid = max(filter(None, map(zxid_in_name, files.snapshots)), default=0)
        self._index = index = LogIndex(files.logs, progress, lost_logs, named_zxid)
        self._bodies = lru_cache(1)(Block.bodies)
        index.report.where = path
        info.report.include(index.report)
        self._loaded: dict[_Base, PastTree] = {}
        self._latest: dict[int, ConvertedImage] = {}

        self._bases = self._find_bases(info, is_single_file=count == 1)
        if not self._bases:
            reasons = [
                "there is no snapshot here, and no txn",
                *(each.message for each in index.report.findings),
                *index.report.warnings,
                *(text for file, text in files.unread.items() if file not in lost_logs),
            ]
            raise StorageError(". ".join(reasons), where=path)

        start_zxid = self._bases[0].zxid
        if index.blocks:
            start_zxid = min(start_zxid, index.blocks[0].first_zxid - 1)
        info.start = SegmentEnd(start_zxid, 0)
        info.end = SegmentEnd(max(self._bases[-1].zxid, index.last_zxid()), 0)
        self._txn_log = TranslatedLog(index, info.start.zxid, self._first_owners) if index.blocks else None
        identity = Identity(SourceKind.APACHE, path, files.log_directory, root=path)
        super().__init__(identity, info, [], self._txn_log)
        self._describe_files(files)
        self._describe_history()

        is_directory = kind == "data directory" or files.homes is not None
        self.missing_logs = files.missing_logs(index.last_zxid(), self._bases[-1].zxid) if is_directory else ""
        if self.missing_logs and files.log_directory is not None:
            self.report.add(Kind.MISSING, self.missing_logs)
        elif self.missing_logs:
            self.report.warn(self.missing_logs)

    def view(self, zxid: int | None = None) -> View:
        """See `Source.view`. What is uncertain about the tree goes to the report."""
        image = self._image(self._wanted(zxid))
        return View([lambda: image], None, image.mark.zxid, self.damage)

    def whole_view(self, zxid: int | None = None) -> View:
        if lacks := self._image(self._wanted(zxid)).lacks:
            raise DamageError(lacks[0], advice="Try an earlier --at, or the data directory of another server")
        return super().whole_view(zxid)

    def prepare_copy(self, zxid: int) -> None:
        """Build the tree at `zxid` as a server would serve it, and check the files as strictly as an import does."""
        self._latest.clear()
        try:
            with gc_paused():
                past = self.best_tree(zxid)
                self._check_for_copy(past)
                self._latest[zxid] = self._converted(past, is_for_serving=True)
        except OSError as error:
            raise to_storage_error(error, Path(error.filename or self.info.path)) from error

    def _check_for_copy(self, past: PastTree) -> None:
        """Report the ways in which a tree may lack writes, and accept the damage that cannot affect it."""
        if self._files.fingerprint() != self._fingerprint:
            self.report.add(Kind.MISSING, layout.CHANGED, self.info.path)
        self._report_missing_logs(past)
        if not past.lacks:
            for doubt in past.doubts():
                self.report.add(Kind.UNVERIFIED, doubt)
        if self.homes is None:
            self.report.warn(
                f"this is not a whole data directory: any writes after {self.info.end.zxid:#x} are not in it"
            )
        self.accept_damage_before(past.base_zxid)
        self._unfinished.accepted.add(Kind.REDUNDANT)

    def _report_missing_logs(self, past: PastTree) -> None:
        if self.missing_logs and not self._files.is_unused_export(past.digest):
            self.report.add(Kind.MISSING, self.missing_logs)

    def _report_for(self, file: Path) -> Report:
        """Return the report for a file's damage. A server that stops during a snapshot leaves it unfinished."""
        is_snapshot = file.name.startswith("snapshot") and file not in self._files.unopened
        return self._unfinished if is_snapshot and not snapshot_reader.is_sealed(file) else self.report

    def origins(self, wanted: Collection[int] | None = None, up_to_zxid: int | None = None) -> OriginNotes:
        """Return no origins, because Apache logs none."""
        return OriginNotes(wanted)

    def txns(
        self,
        after_zxid: int = 0,
        up_to_zxid: int | None = None,
        *,
        containing: bytes | None = None,
        origins: OriginNotes | None = None,
    ) -> Iterator[tuple[int, Txn]]:
        """See `Source.txns`. Here, `containing` does not filter the txns.

        That filter searches segments, and building them from Apache's log would cost more than the filter saves.
        """
        end = self.info.end.zxid if up_to_zxid is None else up_to_zxid
        txns = iter(()) if self._txn_log is None else self._txn_log.txns(after_zxid, end, self.damage)
        return txns if containing is None else self._counted(txns)

    def as_logged(self, zxid: int, txn: Txn) -> dict[str, Any] | None:
        block = self._index.blocks[self._index.between(zxid - 1, zxid).start]
        try:
            return as_logged.describe(self._bodies(block)[zxid - block.first_zxid], txn)
        except ProtocolError:  # An operation of a failed multi is unreadable, so only the error is known.
            return None

    def _counted(self, txns: Iterator[tuple[int, Txn]]) -> Iterator[tuple[int, Txn]]:
        for count, each in enumerate(txns, 1):
            if count % _PROGRESS_TXNS == 0:
                self._progress(f"{count:,} txns read")
            yield each

    def check(self, maxbuffer_bytes: int = JUTE_MAXBUFFER) -> CheckResult:
        """Check all checksums, txns and digests, and look for obstacles to Apache's start with this jute.maxbuffer."""
        info = self.info
        index = self._index
        znodes = 0
        txns = sum(1 for _ in self._counted(self.txns()))
        ends = [*(base.zxid for base in self._bases[1:]), info.end.zxid]
        bases = self._bases if info.has_whole_tree else []
        for base, end in zip(bases, ends, strict=False):
            # A gap right before a snapshot is no damage: a leader sends a snapshot to a member that is far behind.
            gaps = index.gaps(base.zxid, end) if base is not self._bases[-1] else []
            if gaps:
                before_gap, after_gap = gaps[-1]
                if after_gap > end:
                    end = before_gap
            past = self._replayed(base, end, is_checking=True)
            znodes += len(past.tree.nodes)
            self._report_doubts(past)
            if base is self._bases[-1]:
                self._warn_of(past)
                self._report_missing_logs(past)
            del past

        if self.homes is not None and not self._files.unopened:
            self._predict_startup(self.homes, maxbuffer_bytes)
        written = None if self.report.findings or info.last_time_ms is None else LastWrite(info.last_time_ms)
        return CheckResult(
            files=0,
            images=len(info.snapshot_files),
            znodes=znodes,
            segments=len(index.blocks),
            txns=txns,
            awaiting=0,
            report=self.report,
            last_write=written,
        )

    def _predict_startup(self, homes: Homes, maxbuffer_bytes: int) -> None:
        try:
            self.startup = startup.predict(
                homes,
                self._states,
                end_zxid=self.info.end.zxid,
                conflicts=self._index.conflicts,
                maxbuffer_bytes=maxbuffer_bytes,
            )
        except OSError as error:
            raise to_storage_error(error, Path(error.filename or self.info.path)) from error
        for problem in self.startup.problems:
            self.report.add(problem.kind, problem.text)

    def accept_damage_before(self, zxid: int) -> None:
        """Do not count the damage in the logs as a failure if it cannot have cost a txn after `zxid`."""
        if self._index.first_flaw(zxid) is None:
            self._index.report.accepted.add(Kind.MISSING)

    # --- opening ------------------------------------------------------------------------------------

    def _find_bases(self, info: SourceInfo, *, is_single_file: bool) -> list[_Base]:
        """Return where replays can begin, oldest first. Set `info.has_whole_tree` and the index's snapshot zxids."""
        index = self._index
        bases = [self._base_of(file, is_only_file=is_single_file) for file in self._files.snapshots]
        unread_zxids = (zxid_in_name(file) for file in self._files.unread if file.name.startswith("snapshot"))
        index.snapshot_zxids = [*(base.zxid for base in bases), *filter(None, unread_zxids)]

        first_zxid = index.blocks[0].first_zxid if index.blocks else 0
        if first_zxid in _FIRST_ZXIDS and all(base.zxid >= first_zxid for base in bases):
            bases.append(_Base(zxid=0, file=None))
        info.has_whole_tree = bool(bases)
        if not bases and index.blocks:
            bases.append(_Base(first_zxid - 1, None))
        return sorted(bases, key=attrgetter("zxid"))

    def _base_of(self, file: Path, *, is_only_file: bool) -> _Base:
        """Find a snapshot's zxid. Only its name says at which zxid it began; its content says at which it ended."""
        named = zxid_in_name(file)
        if named is not None and not is_only_file:
            return _Base(named, file)
        self._loaded.clear()
        past = past_trees.from_snapshot(file, zxid=0, progress=self._progress)
        past.zxid = past.held_zxid if named is None or past.digest is not None else named
        if past.fails_digest and self._index.blocks:
            # The snapshot is fuzzy, and its name does not say when it began. So replay the whole log onto it: a txn
            # that it already holds does no harm.
            past.zxid = min(past.zxid, self._index.blocks[0].first_zxid - 1)
        base = _Base(past.zxid, file)
        self._loaded[base] = past
        return base

    def _describe_files(self, files: ApacheFiles) -> None:
        info = self.info
        index = self._index
        for file, text in files.unread.items():
            if not file.name.startswith("log"):
                zxid = zxid_in_name(file)
                is_covered = zxid is not None and info.has_whole_tree and follows(info.end.zxid, zxid + 1)
                self._report_for(file).add(Kind.REDUNDANT if is_covered else Kind.MISSING, text)
        if files.homes is not None:
            info.is_member = bool(epoch_of(info.end.zxid))
            info.committed_zxid = self._bases[-1].zxid
        info.snapshot_files = [(zxid, file.name, file.stat().st_size) for zxid, file in self._bases if file]
        info.log_file_bytes = sum(file.stat().st_size for file in files.logs)
        info.log_used_bytes = sum(block.size_bytes for block in index.blocks)
        info.total_bytes = info.log_file_bytes + sum(size for _, _, size in info.snapshot_files)
        if files.homes is not None and not any(file.name in layout.EPOCH_FILES for file in files.unopened):
            home = files.homes.snapshots
            self.report.warn(*(problem.text for problem in startup.epoch_problems(home, info.end.zxid)))
            try:
                info.epochs = layout.epochs_in(home)
            except DamageError as error:
                self.report.add(Kind.REDUNDANT, error.problem)

    def _gapless_end(self, zxid: int) -> int:
        """Return the last zxid that the logs reach from `zxid` without a gap."""
        gaps = self._index.gaps(zxid, self.info.end.zxid)
        if not gaps:
            return self.info.end.zxid
        before_gap, _ = gaps[0]
        return before_gap

    def _describe_history(self) -> None:
        info = self.info
        index = self._index
        for zxid, _ in self._bases:
            if not info.reach or zxid > info.reach[-1].last_zxid:
                info.reach.append(ZxidRange(zxid, self._gapless_end(zxid)))
        if index.blocks:
            info.has_segments = True
            info.first_time_ms = header_of(index.blocks[0].bodies()[0]).time_ms
            info.last_time_ms = header_of(index.blocks[-1].bodies()[-1]).time_ms
            for before, after in index.gaps(info.start.zxid, info.end.zxid):
                self.report.warn(f"the logs have a gap: the txns between {before:#x} and {after:#x} are missing")
                if 0 < epoch_of(before) < epoch_of(after):  # A member that is sent a snapshot keeps its old log whole.
                    self.report.warn(
                        f"the leader changed within that gap, so the last txns up to {before:#x} may never have been"
                        " committed. Compare the log of another member"
                    )
            if epoch_of(info.end.zxid):
                # Apache does not log commits. But a leader commits all earlier epochs before its first proposal.
                info.is_member = True
                epoch_start_zxid = epoch_of(info.end.zxid) << 32
                info.committed_zxid = max(self._bases[-1].zxid, index.last_zxid(epoch_start_zxid))

    # --- trees --------------------------------------------------------------------------------------

    def _image(self, zxid: int) -> ConvertedImage:
        if zxid not in self._latest:
            self._latest.clear()
            with gc_paused():
                self._latest[zxid] = self._converted(self.best_tree(zxid))
        return self._latest[zxid]

    def _converted(self, past: PastTree, *, is_for_serving: bool = False) -> ConvertedImage:
        is_ahead = False
        if self._warn_of(past):
            is_ahead = past.held_zxid > past.zxid
            past.make_presentable()
            self.report.warn(*past.lacks)
        if is_for_serving and not past.lacks:
            orphans, _ = conversion.clean_up(past.tree, past.zxid, keeps_members=True)
            if orphans:
                self.report.warn("ephemerals without a session are left out, as at Apache's start")
        self._progress(f"sorting {len(past.tree.nodes):,} znodes")
        return ConvertedImage(past, is_ahead=is_ahead)

    def is_ahead(self, zxid: int) -> bool:
        """Return whether the tree at `zxid` may hold some later writes, because only a fuzzy snapshot leads to it."""
        return self._image(zxid).is_ahead

    def forget_trees(self) -> None:
        """Free the memory of the tree that was built last."""
        self._latest.clear()

    def best_tree(self, zxid: int) -> PastTree:
        """Return the first exact tree, trying the newest snapshot first. If none is exact, return the most complete."""
        bases = [base for base in reversed(self._bases) if base.zxid <= zxid]
        if not bases or any(zxid < after for _, after in self._index.gaps(bases[0].zxid, zxid)):
            raise self._out_of_reach(zxid)

        best = None
        attempts = 0
        digest_failures: list[str] = []
        for base in bases:
            # Once an intact snapshot has been tried, stop at a gap in the logs. Every older snapshot would need the
            # missing txns too.
            if attempts == _ATTEMPTS or (attempts and self._index.gaps(base.zxid, zxid)):
                break
            past = self._replayed(base, zxid)
            if b"" not in past.tree.nodes:  # Not even the root, which Apache calls "", could be read.
                continue
            if not past.doubts():
                if digest_failures:
                    self.report.warn(f"{digest_failures[0]}. This tree is from {past.name}, and passes")
                return past
            if not past.snapshot_damage:
                attempts += 1
                if (held_zxid := past.held_zxid) > past.zxid:
                    self.held_zxid = max(self.held_zxid, held_zxid)
                elif self.is_as_loaded:
                    return past
                elif not past.lacks:
                    digest_failures.append(f"the tree that Apache loads from {past.name} fails the digest at {zxid:#x}")
            if best is None or (best.lacks and past.worth > best.worth):
                best = past

        if not attempts and self.info.has_whole_tree and self._index.between(0, zxid):
            past = self._without_snapshot(zxid)
            if best is None or past.is_proved or past.worth > best.worth:
                best = past
        if best is None:
            reasons = [finding.message for finding in self.report.findings[:3]]
            raise DamageError(
                ". ".join(["no tree can be read, so nothing can be saved", *reasons]), where=self.info.path
            )
        return best

    def _without_snapshot(self, zxid: int) -> PastTree:
        """Return the tree that the logs alone give, because every snapshot is damaged.

        Only a matching digest proves that this tree is complete.
        """
        first_zxid = self._index.blocks[0].first_zxid
        if first_zxid in _FIRST_ZXIDS:
            past = self._replayed(_Base(zxid=0, file=None), zxid)
            if past.digest is not None and not past.fails_digest:
                return past
        past = past_trees.from_log_alone(self._index, first_zxid - 1, self._progress)
        past.replay(self._index, zxid, self._progress)
        return past

    def last_exact_tree(self) -> PastTree | None:
        """Return the newest tree that an intact snapshot and an unbroken run of txns lead to, if there is one."""
        if not self.info.has_whole_tree:
            return None
        for base in reversed(self._bases):
            if base.file in self._states and self._states[base.file].damage:
                continue
            past = self._replayed(base, self._gapless_end(base.zxid))
            if past.log_gaps and not past.snapshot_damage:
                before_zxid, _ = min(past.log_gaps)
                del past
                past = self._replayed(base, before_zxid)
            if not past.doubts():
                return past
        return None

    def _replayed(self, base: _Base, zxid: int, *, is_checking: bool = False) -> PastTree:
        if base.file is not None:
            past = self._loaded.pop(base, None) or past_trees.from_snapshot(base.file, base.zxid, self._progress)
            if past.snapshot_damage or is_checking:  # Finding the state costs a pass over all znodes.
                self._states[base.file] = SnapshotState.of(past)
            for lack in past.lacks:
                self._report_for(base.file).add(Kind.REDUNDANT, lack)
        elif self.info.has_whole_tree:
            past = PastTree("the empty tree", past_trees.first_tree(), zxid=0)
        else:
            past = past_trees.from_log_alone(self._index, base.zxid, self._progress)
        past.replay(self._index, zxid, self._progress)
        return past

    def _first_owners(self) -> dict[bytes, int]:
        """Return the session of each ephemeral in the snapshots at which a gapless stretch of history begins."""
        owners: dict[bytes, int] = {}
        firsts = {reach.first_zxid for reach in self.info.reach}
        for zxid, file in self._bases:
            if file is not None and zxid in firsts:
                owners |= past_trees.from_snapshot(file, zxid, self._progress).tree.owners()
        return owners

    def _warn_of(self, past: PastTree) -> bool:
        """Warn of all that is odd about a tree, and return whether it is doubtful."""
        doubts = past.doubts()
        self.report.warn(*doubts)
        self._report_doubts(past)
        if self.info.has_whole_tree and (orphans := past.tree.orphans()):
            self.report.warn(f"ephemeral without a session at {past.zxid:#x}: {first_few(orphans, 1, text_of)}")
        return bool(doubts)

    def _report_doubts(self, past: PastTree) -> None:
        """Report a tree's doubts as findings. A fuzzy snapshot is normal, and so is a log without its snapshot."""
        if self.info.has_whole_tree and (past.lacks or not past.is_fuzzy):
            for doubt in past.doubts():
                self.report.add(Kind.DAMAGED if past.lacks else Kind.UNVERIFIED, doubt)
