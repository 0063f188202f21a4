"""Looks for obstacles to Apache ZooKeeper's start on a data directory, and works out which txns it would load.

This module follows the steps of Apache's loader, which differs from the other readers in this package. That loader goes
by the names of files, and takes any `log.<zxid>.*` for a log. It stops at some damage that costs no data, and overlooks
other damage that does. Apache stops at the first problem, but this module continues, so that one run names them all.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import dropwhile
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from zkstore.apache import txns
from zkstore.apache.replay_failures import ROOT_LIMITS, WatchedTree
from zkstore.common import file_status
from zkstore.common.abridging import first_few
from zkstore.errors import FormatTooNewError
from zkstore.model.integers import hex_text
from zkstore.model.paths import text_of
from zkstore.model.quota_paths import QUOTA_ROOT
from zkstore.model.record import IMAGE_OVERHEAD
from zkstore.model.zxid import epoch_of
from zkstore.offline.apache import past_trees, snappy, snapshot_reader
from zkstore.offline.apache.layout import Homes, first_line, number_in
from zkstore.offline.apache.log_index import (
    FILE_HEADER_BYTES,
    MAGIC,
    Block,
    Conflict,
    Stop,
    follows,
    holds_txns,
    read_blocks,
    zxid_in_name,
)  # fmt: skip
from zkstore.offline.apache.past_trees import PastTree
from zkstore.offline.apache.snapshot_reader import JUTE_MAXBUFFER, SEAL_END
from zkstore.offline.inspection.report import Kind

NOT_CHECKED: Final = (
    "zoo.cfg", "whether myid exists", "system properties", "the heap and stack", "free disk space", "ports",
    "the permissions of the server's user", "the other members",
)  # fmt: skip
"""Other possible causes of a failed start, which this module does not check."""

_COMPRESSIONS: Final = {".gz": b"\x1f\x8b", ".snappy": snappy.MAGIC}
_EXTRA_BYTES_MIN: Final = 1024
_REPAIR_OF: Final = "write a repaired copy with `zkstore verify {} --repair-to NEWDIR`, which lists what is lost"
_REPAIR: Final = _REPAIR_OF.format("SOURCE")

# Apache's releases, by how they treat ACLs during a replay. `_OLD_ACLS` do not look them up, and `_CHECKED_ACLS` do.
# `_RENEWED_ACLS` also replace a znode's ACL when they replay its create and the znode already exists.
_OLD_ACLS: Final = "up to 3.8.3, 3.9.0 and 3.9.1"
_CHECKED_ACLS: Final = "3.8.4, 3.9.2, 3.9.3 and Debian's 3.8.0"
_RENEWED_ACLS: Final = "since 3.8.5 and 3.9.4"


class ApacheFile(NamedTuple):
    """A snapshot or a log file: the zxid in its name, and its path."""

    zxid: int
    path: Path


class SnapshotState(NamedTuple):
    """What reading a snapshot has shown.

    Attributes:
        damage: why it cannot be loaded, or "".
        is_suspect: whether Apache may fail to replay even an intact txn onto this snapshot; see `replay_failures`.
    """

    damage: str
    data_bytes_max: int = 0
    is_suspect: bool = False

    @classmethod
    def of(cls, past: PastTree) -> SnapshotState:
        """Return the state of the snapshot that `past` was just read from."""
        longest = max(map(len, past.tree.nodes.values()), default=0)
        is_suspect = ROOT_LIMITS in past.tree.nodes or bool(past.tree.missing_acl_keys())
        # Each value in `nodes` has the data's length and a Stat besides the data. Those take `IMAGE_OVERHEAD` bytes.
        return cls(past.snapshot_damage, longest - IMAGE_OVERHEAD, is_suspect)


class Problem(NamedTuple):
    """A reason why Apache does not start, or starts with other data than it had.

    Attributes:
        message: what Apache prints, or "" if it prints nothing.
        kind: `Kind.REFUSED` if Apache stops. If it starts, `MISSING` means that it lacks writes, `DAMAGED` that its
            data may be wrong, and `REDUNDANT` that it only skips a file.
        releases: the affected releases, in words, or "" for all.
    """

    file: Path
    message: str
    cause: str
    cure: str
    kind: Kind = Kind.REFUSED
    releases: str = ""

    @property
    def needs_repair(self) -> bool:
        """Whether the cure includes a repaired copy."""
        return _REPAIR in self.cure

    def cure_for(self, arguments: str) -> str:
        """Return the cure, with these arguments as the source of its repair command."""
        return self.cure.replace(_REPAIR, _REPAIR_OF.format(arguments))

    @property
    def text(self) -> str:
        """The text with which the problem is reported."""
        subject = f"Apache {self.releases}".rstrip()
        if self.kind is Kind.REFUSED:
            return f'{subject} stops with "{self.message}": {self.cause}'
        if self.message:
            return f'{subject} only logs "{self.message}": {self.cause}'
        return f"{subject} does not notice: {self.cause}"


class Startup(NamedTuple):
    """The problems in the order in which Apache meets them, the snapshot that it loads, and its last zxid."""

    problems: list[Problem]
    snapshot: Path | None
    zxid: int

    @property
    def refusals(self) -> list[Problem]:
        """The problems that stop at least some releases."""
        return [problem for problem in self.problems if problem.kind is Kind.REFUSED]


def predict(
    homes: Homes,
    states: Mapping[Path, SnapshotState],
    *,
    end_zxid: int = 0,
    conflicts: Sequence[Conflict] = (),
    maxbuffer_bytes: int = JUTE_MAXBUFFER,
) -> Startup:
    """Predict how Apache starts on these folders. Raises OSError.

    `states` has the snapshots that were read already, and `end_zxid` is the last zxid that the files show.
    """
    loader = _Loader(homes, maxbuffer_bytes)
    loader.check_places()
    loader.load_snapshot(states)
    loader.replay_logs(end_zxid, conflicts)
    problems = [*_id_problems(homes.snapshots.parent / "myid"), *loader.problems]
    problems += epoch_problems(homes.snapshots, loader.zxid)
    return Startup(problems, loader.snapshot, loader.zxid)


def _named(home: Path, prefix: str) -> list[ApacheFile]:
    """Return the files that Apache takes for a "snapshot" or a "log", oldest first."""
    files = (file for file in home.iterdir() if file.name.startswith(prefix)) if file_status.exists(home) else ()
    return sorted(ApacheFile(zxid, file) for file in files if (zxid := zxid_in_name(file)) is not None)


def _read_state(file: Path) -> SnapshotState:
    try:
        return SnapshotState.of(past_trees.from_snapshot(file, zxid=0, progress=lambda _: None))
    except FormatTooNewError as error:
        return SnapshotState(error.problem)


def field_bytes_max(maxbuffer_bytes: int) -> int:
    """Return the longest txn or value that Apache 3.6 and later read from a file."""
    return maxbuffer_bytes + max(maxbuffer_bytes, _EXTRA_BYTES_MIN)


def maxbuffer_cure(size_bytes: int) -> str:
    """Return the advice for a txn or value that is larger than jute.maxbuffer."""
    next_whole_mib = (size_bytes >> 20) + 1
    return f"start every server with -Djute.maxbuffer={next_whole_mib << 20}. Nothing is lost"


class _Loader:
    """Simulates one start of Apache, and collects the problems."""

    def __init__(self, homes: Homes, maxbuffer_bytes: int) -> None:
        self.problems: list[Problem] = []
        self.snapshot: Path | None = None
        self.zxid = 0
        self._homes = homes
        self._snapshots = _named(homes.snapshots, "snapshot")
        self._logs = _named(homes.logs, "log")
        self._field_bytes_max = field_bytes_max(maxbuffer_bytes)
        self._snapshot_zxid = 0
        self._last_zxid = 0  # the zxid that was replayed last, which need not be the highest
        self._is_continuous = True  # False after a problem, so that the gap it causes is not reported too
        self._disorder = ""  # What Apache logs at the first txn that is out of order.
        self._is_suspect = False
        self._blocks: list[Block] = []  # the blocks that Apache reads
        self._large: list[tuple[int, int]] = []  # for each txn above the limit: its problem's index, and its size

    def _add(self, file: Path, message: str, cause: str, cure: str, kind: Kind = Kind.REFUSED) -> None:
        self.problems.append(Problem(file, message, cause, cure, kind))

    def check_places(self) -> None:
        snapshots, logs = self._homes
        for home, other, prefix, name in ((logs, snapshots, "snapshot", "Log"), (snapshots, logs, "log", "Snapshot")):
            if snapshots != logs and (strays := sorted(home.glob(f"{prefix}.*"))):
                self._add(
                    strays[0],
                    f"{name} directory has {prefix} files. Check if dataLogDir and dataDir configuration is correct.",
                    f"{strays[0].name} is in {home}, so dataDir and dataLogDir were swapped, or one has changed",
                    f"swap the two settings back, or move all {prefix}.* to {other}. Nothing is lost",
                )

    # --- the snapshot -----------------------------------------------------------------------------

    def load_snapshot(self, states: Mapping[Path, SnapshotState]) -> None:
        skipped: list[Problem] = []
        has_candidates = False
        large_cures: list[str] = []
        for zxid, file in reversed(self._snapshots):
            cure = "none is needed, as long as the logs since an older snapshot are whole"
            if flaw := _outward_flaw(file):
                # Apache logs this message only for an uncompressed file of at least 10 bytes.
                message = "" if file.suffix in _COMPRESSIONS or file.stat().st_size < 10 else "Invalid snapshot"
                skipped.append(Problem(file, message, f"{file.name} {flaw}, and is skipped", cure, Kind.REDUNDANT))
                continue
            has_candidates = True
            damage, data_bytes, self._is_suspect = states.get(file) or _read_state(file)
            if not damage and data_bytes <= self._field_bytes_max:
                self.snapshot = file
                self.zxid = self._snapshot_zxid = zxid
                self.problems += skipped
                return
            cause = f"{file.name} is damaged, and is skipped"
            if not damage:
                cause = f"{file.name} is intact, but has a value of {data_bytes:,} bytes, too large for jute.maxbuffer"
                cure = maxbuffer_cure(data_bytes)
                large_cures.append(cure)
            skipped.append(Problem(file, "problem reading snap file", cause, cure, Kind.REDUNDANT))
        if not self.problems:  # Otherwise the snapshots are in the wrong folder.
            self._lack_snapshot(skipped, large_cures[0] if large_cures else _REPAIR, has_candidates=has_candidates)
        self._is_continuous = False

    def _lack_snapshot(self, skipped: list[Problem], cure: str, *, has_candidates: bool) -> None:
        home = self._homes.snapshots
        cause = "; ".join(each.cause for each in skipped[:3]) or "there are logs, but no snapshot"
        if has_candidates:
            self._add(home, f"Not able to find valid snapshots in {home}", cause, cure)
        elif self._logs:
            if self._logs[0].zxid not in (0x1, 0x100000001):  # the first txn of a server, or of an ensemble
                cure += ". Do not set snapshot.trust.empty: Apache would start without all that is older than the logs"
            if not skipped and home == self._homes.logs:
                cure = f"if this is the dataLogDir, name the dataDir, and this one with --log-directory. If not, {cure}"
            self._add(home, "No snapshot found, but there are log entries. Something is broken!", cause, cure)
        elif skipped:
            self._add(home, "", f"it starts with an empty tree, because {cause}", cure, Kind.MISSING)

    # --- the logs ---------------------------------------------------------------------------------

    def replay_logs(self, end_zxid: int, conflicts: Sequence[Conflict]) -> None:
        self._read_logs()
        if self.snapshot is not None and self._is_suspect:
            self._apply_txns(self.snapshot)
        self._check_outcome(end_zxid, conflicts)

    def _check_outcome(self, end_zxid: int, conflicts: Sequence[Conflict]) -> None:
        """Add a problem if Apache mixes two histories, applies txns out of order, or misses the newest txns."""
        replayed = [conflict for conflict in conflicts if conflict.zxid > self._snapshot_zxid]
        for conflict in replayed:
            cure = (
                "the files are of two servers or two runs. Move those of the wrong one away; `inspect log` shows each"
            )
            self._add(conflict.second, self._disorder, f"{conflict}, and it applies both", cure, Kind.DAMAGED)
        if self.snapshot is None or any(each.kind is Kind.REFUSED for each in self.problems):
            return
        if self._last_zxid and self._last_zxid < self.zxid and not replayed:
            cause = (
                f"it applies the txns up to {self._last_zxid:#x} again after {self.zxid:#x}, which may undo later ones"
            )
            self._add(self._logs[-1].path, self._disorder, cause, _REPAIR, Kind.DAMAGED)
        # Apache has reached the end of the files if the next txn after them would follow without a gap.
        if not follows(self.zxid, end_zxid + 1):
            cause = f"it starts at {self.zxid:#x}, although the files go up to {end_zxid:#x}"
            self._add(self._homes.logs, "", cause, _REPAIR, Kind.MISSING)

    def _read_logs(self) -> None:
        # Apache also reads the last log that begins before the first txn it needs.
        first_zxid = max((log.zxid for log in self._logs if log.zxid <= self._snapshot_zxid), default=0)
        for log in self._logs:
            if log.zxid >= first_zxid:
                with log.path.open("rb") as content:
                    if not (self._read_header(log, content) and self._read_entries(log, content)):
                        self._is_continuous = False

        if self._large:  # Only the first oversized txn is reported, but the cure must suffice for the largest.
            at, _ = self._large[0]
            cure = maxbuffer_cure(max(size for _, size in self._large))
            self.problems[at] = self.problems[at]._replace(cure=cure)

    def _read_header(self, log: ApacheFile, content: BinaryIO) -> bool:
        """Add a problem if a log's header is bad. Return False if the header is complete, but has the wrong magic."""
        file = log.path
        header = content.read(FILE_HEADER_BYTES)
        magic = int.from_bytes(header[:4], signed=True)
        if len(header) == FILE_HEADER_BYTES and magic == MAGIC:
            return True
        removal = f"move {file.name} out of {file.parent.name}. It holds no txn"
        if len(header) < FILE_HEADER_BYTES:
            cause = (
                f"{file.name} {'ends within its header' if header else 'is empty'}, as after a crash or on a full disk"
            )
            releases = "before 3.9.3" if not header and log == self._logs[-1] else ""  # Later releases delete it.
            self.problems.append(Problem(file, "java.io.EOFException", cause, removal, releases=releases))
            return True
        cause = f"the header of {file.name} is damaged"
        cure = self._log_cure(log)
        if header.startswith(_COMPRESSIONS[".gz"]):
            cause = f"{file.name} is compressed, and Apache reads only plain logs"
            if not file_status.exists(file.with_suffix("")):
                cure = "unpack it with gunzip. Nothing is lost"
        elif not holds_txns(file):
            cause = f"{file.name} has the name of a log, but neither a header nor a txn"
            cure = removal
        self._add(file, f"Transaction log: {file} has invalid magic number {magic} != {MAGIC}", cause, cure)
        return False

    def _read_entries(self, log: ApacheFile, content: BinaryIO) -> bool:
        """Replay a log's entries. Return False if Apache stops with an error at one of them."""
        at = FILE_HEADER_BYTES
        for block, bodies in read_blocks(log.path, content, at):
            self._blocks.append(block)
            at += block.size_bytes
            for body in bodies:
                self._replay(log, body)
        stop = Stop.read(content, at)
        if not 0 <= stop.length <= self._field_bytes_max:
            message = "java.lang.NullPointerException" if stop.length == -1 else f"Unreasonable length = {stop.length}"
            what = "has a damaged length, so a larger jute.maxbuffer does not help"
        elif stop.length and stop.trailer == b"B":
            message = "CRC check failed"
            what = "fails its checksum"
        else:
            return True  # Apache takes this for the end of the file.
        self._add(log.path, message, f"an entry of {log.path.name} {what}", self._log_cure(log))
        return False

    def _replay(self, log: ApacheFile, body: bytes) -> None:
        session_id, _, zxid, _, kind = txns.HEADER.unpack_from(body)
        # A txn that names a quota's znode may make Apache's quota accounting fail.
        self._is_suspect = self._is_suspect or QUOTA_ROOT in body
        if len(body) > self._field_bytes_max:
            if not self._large:
                what = "the end of" if kind == txns.CLOSE_SESSION else "a write of"
                cause = (
                    f"the txn {zxid:#x} in {log.path.name}, {what} session {hex_text(session_id)},"
                    f" is intact, but its {len(body):,} bytes are too many for jute.maxbuffer"
                )
                self._add(log.path, f"Unreasonable length = {len(body)}", cause, "")
            self._large.append((len(self.problems) - 1, len(body)))
        if kind not in txns.LOGGED_KINDS:
            what = "a check outside a multi" if kind == txns.CHECK else "of a type that ZooKeeper 3.9 does not know"
            cause = f"the txn {zxid:#x} in {log.path.name} is {what}"
            self._add(log.path, "Unsupported Txn with type=", cause, self._log_cure(log))
        # Apache skips to the first txn after the snapshot. From there on it replays every txn, even an older one.
        if zxid > self._snapshot_zxid or self._last_zxid:
            if zxid != self.zxid + 1:
                self._note_jump(log.path, zxid, kind)
            self._last_zxid = zxid
            self._is_continuous = True
            if zxid > self.zxid:
                self.zxid = zxid

    def _apply_txns(self, snapshot: Path) -> None:
        """Load the snapshot once more, and look for intact txns at which Apache's replay fails."""
        tree = WatchedTree()
        snapshot_reader.read(snapshot, lambda _: None, tree)
        tree.begin()
        bodies = (body for block in self._blocks for body in block.bodies())
        for body in dropwhile(lambda each: txns.header_of(each).zxid <= self._snapshot_zxid, bodies):
            with suppress(*past_trees.TXN_ERRORS):  # `ApacheSource.check` has already reported such a txn.
                txns.apply(tree, txns.header_of(body), body)

        if failure := tree.quota_failure:
            cause = f"a client has written {text_of(failure.path)}, and the quota accounting fails on it"
            self._add(snapshot, failure.message, cause, _REPAIR)

        lack = f"{snapshot.name} was written while ACLs were added, and lacks some"
        # Apache's table of ACLs, as the older releases and as `_RENEWED_ACLS` would have it.
        old, new = tree.caches
        for cache, releases in ((old, _OLD_ACLS), (old, _CHECKED_ACLS), (new, _RENEWED_ACLS)):
            if (failure := cache.failure) and releases != _OLD_ACLS:
                cause = f"{lack}. A txn needs the ACL of {text_of(failure.path or b'/')}"
                self.problems.append(Problem(snapshot, failure.message, cause, _REPAIR, releases=releases))
            elif paths := cache.wrong_paths(tree):
                named = first_few(paths, 1, lambda path: text_of(path or b"/"))
                cause = f"{lack}. It starts with a wrong ACL, or none, for {named}"
                self.problems.append(Problem(snapshot, "", cause, _REPAIR, Kind.DAMAGED, releases))

    def _note_jump(self, file: Path, zxid: int, kind: int) -> None:
        """Handle a txn whose zxid is not the next one: note if it is out of order, and add a problem for a gap."""
        if zxid < self.zxid:
            self._disorder = self._disorder or f"{self.zxid}(highestZxid) > {zxid}(next log) for type {kind}"
        if follows(self.zxid, zxid, (each.zxid for each in self._snapshots)) or not self._is_continuous:
            return
        cause = f"the txns between {self.zxid:#x} and {zxid:#x} are missing"
        cure = f"put the missing log back, from a backup or another member. If that log is lost, {_REPAIR}"
        silent = Problem(file, "", f"{cause}, and it starts without them", cure, Kind.MISSING)
        if self._last_zxid and epoch_of(zxid) == epoch_of(self.zxid):
            message = f"Committed proposal cached out of order: {zxid:#x} is not the next proposal of {self.zxid:#x}"
            self.problems.append(Problem(file, message, cause, cure, releases="since 3.9.4"))
            silent = silent._replace(releases="before 3.9.4")
        self.problems.append(silent)

    def _log_cure(self, log: ApacheFile) -> str:
        file = log.path
        proper = file.with_name(f"log.{log.zxid:x}")
        fixed = file.with_name(f"{file.name}.fixed")
        if file != proper and file_status.exists(proper):
            return f"move {file.name} out of {file.parent.name}: Apache takes it for a log, beside {proper.name}"
        if self.snapshot is not None and any(log.zxid < each.zxid <= self._snapshot_zxid + 1 for each in self._logs):
            # The older logs must be moved too. Otherwise a leader could send a follower a history with a hole.
            return f"move {file.name} and all older logs away. Nothing is lost, as {self.snapshot.name} has their txns"
        if file_status.exists(fixed):
            return f"{_REPAIR}. Move {fixed.name} away first: zkTxnLogToolkit has given the damage a valid checksum"
        return _REPAIR


def _outward_flaw(file: Path) -> str:
    """Return why Apache does not even try to load a snapshot, or ""."""
    if not file_status.is_file(file) or not (size := file.stat().st_size):
        return "is empty"
    with file.open("rb") as content:
        head = content.read(len(snappy.MAGIC))
        content.seek(max(size - len(SEAL_END), 0))
        end = content.read()
    magic = _COMPRESSIONS.get(file.suffix.lower())
    looks_valid = head.startswith(magic) if magic else end == SEAL_END
    if looks_valid:
        return ""
    if magic or head.startswith(tuple(_COMPRESSIONS.values())):
        return "is not compressed as its name says"
    return "is incomplete"


# --- the small files ----------------------------------------------------------------------------------


def epoch_problems(home: Path, zxid: int) -> Iterator[Problem]:
    """Yield what keeps a member that has loaded the txns up to `zxid` from accepting its epoch files."""
    current_file = home / "currentEpoch"
    accepted_file = home / "acceptedEpoch"
    epoch = epoch_of(zxid)
    current = number_in(current_file)
    if current is None:
        current = epoch
        yield from _unreadable_epoch(current_file, current)
    elif current < epoch:
        draft = home / "currentEpoch.tmp"  # Since 3.6.4 and 3.7.1, Apache takes the epoch from this file.
        yield from _unreadable_epoch(draft, epoch)
        if not file_status.exists(draft):
            yield Problem(
                current_file,
                f"The current epoch, {current:x}, is older than the last zxid, {zxid}",
                f"currentEpoch is {current}, but the last zxid, {zxid:#x}, is of epoch {epoch}. The member died while"
                " it caught up, or its files are of different times",
                _epoch_cure(current_file, epoch),
            )
        current = number_in(draft) or epoch

    accepted = number_in(accepted_file)
    assumed = epoch if accepted is None else accepted
    if accepted is None and file_status.exists(accepted_file):
        yield from _unreadable_epoch(accepted_file, current)
    elif assumed < current:
        yield Problem(
            accepted_file,
            f"The accepted epoch, {assumed:x} is less than the current epoch, {current:x}",
            f"acceptedEpoch is {'missing' if accepted is None else accepted}, and must be at least {current}",
            _epoch_cure(accepted_file, current),
        )


def _unreadable_epoch(file: Path, epoch: int) -> Iterator[Problem]:
    if file_status.is_file(file) and number_in(file) is None:
        yield Problem(file, f"Found {_shown(file)} in {file}", _no_number(file), _epoch_cure(file, epoch))


def _epoch_cure(file: Path, epoch: int) -> str:
    return f"write {epoch} into {file.name}. No txn is lost"


def _id_problems(file: Path) -> Iterator[Problem]:
    cure = "write the N of its line server.N into myid, and nothing else"
    if file_status.is_file(file) and number_in(file) is None:
        yield Problem(file, f"serverid {_shown(file)} is not a number", _no_number(file), cure)
    elif os.path.lexists(file) and not file_status.is_file(file):
        yield Problem(file, "myid file is missing", "myid is a broken link or a folder, which stops a member", cure)


def _shown(file: Path) -> str:
    """Return a file's first line with unprintable bytes escaped, or Java's "null" if the file is empty."""
    line = first_line(file)
    return "null" if line is None else repr(line)[2:-1]  # without the b'' around it


def _no_number(file: Path) -> str:
    return f"{file.name} " + ("is empty" if first_line(file) is None else f"holds '{_shown(file)}', not just a number")
