"""Copies a damaged data directory into a new one that Apache ZooKeeper can start on. The original is only read.

The new directory has one snapshot, and no log. It holds the newest tree that the server provably had: an intact
snapshot plus the txns up to the first flaw in the log. Later txns are applied too, if a digest in the log proves that
the resulting znodes are correct despite the flaw.

A `PastTree` is a tree that was rebuilt from the files:

- `lacks` describe missing data, and `snapshot_damage` says why its snapshot could not be read whole.
- `doubts` are the reasons why clients may have seen another tree: the `lacks`, a fuzzy snapshot, or a wrong digest.
- `is_proved` means that the server certainly had these znodes. A proved tree still has doubts if txns are missing, but
  a later digest matches: a digest covers neither sessions nor quotas.
- `held_zxid` is the newest txn that has left a trace in it. That is beyond its `zxid` if clients wrote while the
  snapshot was taken.
"""

from collections import Counter
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.apache.replay_failures import ROOT_LIMITS
from zkstore.common import file_status
from zkstore.common.progress import Progress
from zkstore.errors import DamageError, DirectoryUnusableError
from zkstore.model.integers import hex_text
from zkstore.model.txns import paths_of
from zkstore.model.zxid import epoch_of
from zkstore.offline.apache import layout, snapshot_writer, startup
from zkstore.offline.apache.log_index import follows
from zkstore.offline.apache.past_trees import ConvertedImage, PastTree
from zkstore.offline.apache.snapshot_reader import JUTE_MAXBUFFER
from zkstore.offline.apache.snapshot_writer import SnapshotSummary
from zkstore.offline.apache.source import ApacheSource
from zkstore.offline.backup.new_directory import require_empty
from zkstore.offline.inspection.report import Kind
from zkstore.offline.inspection.view import View
from zkstore.storage.durable_files import replace_file, to_storage_error
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.tree_image import gc_paused

_PATHS_MAX: Final = 20


class ApacheRepair(NamedTuple):
    """What a repair has saved, and what it has left out.

    Attributes:
        base: what the tree was built from.
        is_proved: whether it is certain that the server had this tree at `zxid`.
        end_zxid: the last zxid that has left a trace in the files.
        unapplied_txns: the number of intact txns after `zxid`.
        paths, paths_more: the first znodes that those txns change, and the number of the others.
        notes: what the operator should know before starting Apache on the new directory.
    """

    written: SnapshotSummary
    zxid: int
    base: str
    is_proved: bool
    end_zxid: int
    unapplied_txns: int
    paths: list[bytes]
    paths_more: int
    notes: list[str]


def repair(
    source: ApacheSource,
    out: Path,
    progress: Progress,
    *,
    skips_damage: bool = False,
    maxbuffer_bytes: int = JUTE_MAXBUFFER,
) -> ApacheRepair:
    """Write the new dataDir `out`. With `skips_damage`, apply all intact txns, even if the tree may then be wrong.

    Raises StorageError. Afterwards, the source's report has failures unless the new tree is proved to have every write.
    """
    _require_apart(source, out)
    require_empty(out)
    with gc_paused():
        past = _tree_to_save(source, skips_damage=skips_damage)
        # Read these two first. They are computed from `lacks`, to which `make_presentable` adds.
        is_proved = past.is_proved
        doubts = past.doubts()
        is_ahead = past.held_zxid > past.zxid
        if doubts:
            past.make_presentable()
        if has_root_quota := ROOT_LIMITS in past.tree.nodes:
            past.tree.remove(ROOT_LIMITS)
        image = ConvertedImage(past)
    try:
        epochs = _epochs(source)
        server_id = _server_id(source.homes.snapshots.parent / "myid") if source.homes else b""
        written = snapshot_writer.write(View([lambda: image], None, past.zxid), epochs, out, progress)
        if server_id:
            replace_file(out / "myid", server_id + b"\n")
    except OSError as error:
        raise to_storage_error(error, Path(error.filename or out)) from error

    field_bytes_max = startup.field_bytes_max(maxbuffer_bytes)
    report = source.report
    notes = _notes(written, image, field_bytes_max)
    if has_root_quota:
        notes.append(f"{ROOT_LIMITS.decode()} is left out, because Apache cannot load a quota on the root")
    end_zxid = max(source.info.end.zxid, source.held_zxid)
    if not is_proved:
        for doubt in dict.fromkeys([*doubts, *past.lacks]):
            report.add(Kind.UNVERIFIED, doubt)
    elif doubts:
        notes.append("the digest in the log proves the znodes, but the lost txns may have changed sessions or quotas")
    # Nothing is left out if no txn lies between the saved tree and the end of the files.
    if follows(past.zxid, end_zxid + 1):
        end_zxid = past.zxid
    else:
        left_out = "partly left out" if is_ahead else "left out"
        report.add(Kind.MISSING, f"the txns after {past.zxid:#x} up to {end_zxid:#x} are {left_out}")
    if source.missing_logs or not source.info.log_file_bytes:
        report.add(Kind.MISSING, source.missing_logs or "there is no log, so any later writes are missing")
    if not doubts:
        source.accept_damage_before(past.base_zxid)
    if written.data_bytes_max > field_bytes_max:
        cure = startup.maxbuffer_cure(written.data_bytes_max)
        report.add(Kind.REFUSED, f"a znode has {written.data_bytes_max:,} bytes of data, so {cure}")
    # Damaged files are the reason for a repair, so they alone do not make it fail.
    report.accepted |= {Kind.DAMAGED, Kind.REDUNDANT}

    count = 0
    paths: dict[bytes, None] = {}
    for _, txn in source.txns(past.zxid):
        count += 1
        paths.update(dict.fromkeys(paths_of(txn)))
    shown = list(paths)[:_PATHS_MAX]
    return ApacheRepair(
        written, past.zxid, past.name, is_proved, end_zxid, count, shown, len(paths) - len(shown), notes
    )


def _tree_to_save(source: ApacheSource, *, skips_damage: bool) -> PastTree:
    best = source.best_tree(source.info.end.zxid)
    if skips_damage or best.is_proved or not best.lacks:
        return best
    exact = source.last_exact_tree()
    # A single znode is worth nothing: even a run of zeros in a snapshot parses as a root znode.
    has_only_root = not best.txns and len(best.tree.nodes) == 1
    if exact is None and best.snapshot_damage and has_only_root:
        raise DamageError(
            f"nothing can be saved, because no znode of {best.name} can be read, and no txn follows it",
            where=source.info.path,
            advice="Use a backup, or the directory of another member",
        )
    # What can be read of a damaged snapshot is worth more than an exact tree from before it.
    return best if exact is None or (best.snapshot_damage and exact.zxid < best.base_zxid) else exact


def _require_apart(source: ApacheSource, out: Path) -> None:
    for place in (source.info.path, *(source.homes or ())):
        if out.resolve().is_relative_to(place.resolve()):
            raise DirectoryUnusableError(
                f"this is within {place}, which a repair never changes", where=out, advice="Name a directory beside it"
            )


def _epochs(source: ApacheSource) -> Epochs:
    """Return the highest epochs that the files state, because a member must never return to a lower epoch."""
    if source.homes is None:
        return Epochs(accepted=0, current=0)
    home = source.homes.snapshots
    accepted, current = (max(layout.number_in(home / name) or 0, 0) for name in layout.EPOCH_FILES)
    last_txn_epoch = epoch_of(source.info.end.zxid)
    return Epochs(max(accepted, last_txn_epoch), current)


def _server_id(file: Path) -> bytes:
    """Return the digits in myid, without white space or a UTF-8 byte order mark, or b"" if it holds no number."""
    text = file.read_bytes().strip(b" \t\r\n\xef\xbb\xbf") if file_status.is_file(file) else b""
    return text if text.isdigit() else b""


def _notes(written: SnapshotSummary, image: ConvertedImage, field_bytes_max: int) -> list[str]:
    notes = []
    if written.ttl_znodes:
        notes.append("there are TTL znodes, so keep -Dzookeeper.extendedTypesEnabled=true")
    sizes = Counter[int]()
    for path, owner in image.owners.items():
        sizes[owner] += 4 + len(path)  # A closeSession txn lists each ephemeral's path, after a 4-byte length.
    if sizes:
        owner, size_bytes = sizes.most_common(1)[0]
        if size_bytes > field_bytes_max:
            cure = startup.maxbuffer_cure(size_bytes)
            notes.append(f"the end of session {hex_text(owner)} will be too large a txn for a later start, so {cure}")
    return notes
