"""The workloads that run on a recorded store. Each one exercises a different write path.

`record_recovery` starts from an image of an earlier recording, which tests a power cut during recovery.
"""

import itertools
import os
import shutil
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final
from unittest import mock

from tools.crash.powercut import startup
from tools.crash.powercut.campaign import PowerCut, image_of
from tools.crash.powercut.compactions import compactions
from tools.crash.powercut.events import Recording
from tools.crash.powercut.markers import marking_operations
from tools.crash.powercut.oracle import BEGINNING
from tools.crash.powercut.recorder import Recorder
from tools.crash.powercut.writer import HistoryWriter
from zkstore.common import system
from zkstore.errors import DiskFullError
from zkstore.model.apply import apply_segment
from zkstore.model.tree import Tree
from zkstore.protocol import segment as segments_
from zkstore.protocol.messages import LOST
from zkstore.storage import damage, repair
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store
from zkstore.storage.tree_image import ImageMark

_SMALL_MAP_BYTES: Final = 1 << 17
"""Too small for almost any load, so that the map has to grow."""

_HISTORY_BYTES: Final = 60_000
_SLOW_APPEND_S: Final = 0.03
_ROWS: Final = 20
_TABLE_VALUE_BYTES: Final = 70_000  # A value of this size bypasses the journal.
_BATCH_BYTES: Final = 1 << 20

DAMAGED_MEMBER: Final = "damaged member"

_PROMISED: Final = 4
_ENSEMBLE: Final = bytes(range(16))


class RecordedStore:
    """A store that is being recorded, and the writer that generates its segments."""

    def __init__(self, recorder: Recorder, random: Random, writer: HistoryWriter) -> None:
        self.recorder = recorder
        self.random = random
        self.writer = writer
        self.store = self.open()

    def open(self) -> Store:
        """Open the store and recover it."""
        self.store, _ = startup.open_recovered(self.recorder.root, self.recorder.about)
        self.is_open = True
        return self.store

    def stop(self, *, with_marker: bool = True) -> None:
        """Close the store, with a shutdown marker unless `with_marker` is False."""
        tree = self.writer.tree
        self.is_open = False
        self.store.close(ShutdownMarker(tree.zxid, tree.digest, 1) if with_marker else None)

    def append(self, times: int) -> None:
        """Append `times` times: usually one segment, sometimes several in one commit, and rarely a big one."""
        for _ in range(times):
            count = self.random.choice((1, 1, 1, 2, 6))
            self.store.append(self.writer.group(count, big=self.random.random() < 0.05))

    def checkpoint(self) -> None:
        """Write a checkpoint in slices, as the server does."""
        capture = self.writer.tree.begin_capture()
        try:
            self.store.begin_checkpoint()
            while znodes := capture.take(_ROWS):
                self.store.put_checkpoint(znodes)
            self.store.finish_checkpoint(capture.zxid, capture.digest, capture.sessions)
        except DiskFullError:
            self.store.abandon_checkpoint()
            self.writer.tree.abandon_capture()
            raise
        self.writer.tree.end_capture()

    def install(self, writer: HistoryWriter) -> None:
        """Replace the tree with another writer's, as a learner does when it receives a snapshot."""
        incoming = self.store.begin_incoming()
        rows = list(writer.tree.records.items())
        for at in range(0, len(rows), _ROWS):
            incoming.put_incoming(rows[at : at + _ROWS])
        mark = ImageMark(writer.tree.zxid, writer.tree.digest, writer.crc, restarts_log=True)
        incoming.finish(mark, dict(writer.tree.sessions))
        self.store.install(incoming)
        self.writer = writer


def _first_start(recorded: RecordedStore) -> None:
    recorded.append(3)
    recorded.stop()
    recorded.open()
    recorded.append(2)
    recorded.stop(with_marker=False)
    recorded.open()
    recorded.append(2)


def _appends(recorded: RecordedStore) -> None:
    recorded.append(30)
    recorded.stop()


def _slow_disk(recorded: RecordedStore) -> None:
    """Fill the journal with long records, and overwrite them with others of different lengths."""
    log = recorded.store.log
    # Only the log's clock is slow. Its own rule has to find that out, and send large values to the journal.
    slow_time = mock.Mock(perf_counter=itertools.count(0, _SLOW_APPEND_S).__next__)
    with mock.patch("zkstore.storage.appender.time", slow_time):
        for _ in range(8):
            recorded.store.append([recorded.writer.value(66_000)])
        for sizes in ((1_000_000,), (300_000, 300_000), (150_000,)):
            recorded.store.append(group := [recorded.writer.value(size) for size in sizes])
            assert log.unflushed[-len(group) :] == group, "on a slow disk, large values go to the journal"
            recorded.store.append([recorded.writer.value(66_000)])  # After the longest record, this needs a flush.


def _checkpoints(recorded: RecordedStore) -> None:
    for turn in range(5):
        recorded.append(7)
        recorded.checkpoint()
        if turn % 2 == 0:
            recorded.store.take_snapshot()
        recorded.append(2)
        recorded.store.purge()
    recorded.stop()
    recorded.open()
    recorded.append(2)


def _agreement(recorded: RecordedStore) -> None:
    store = recorded.store
    store.log.set_ensemble_id(bytes(range(16)))
    for _ in range(3):
        epoch = recorded.writer.next_epoch()
        store.log.set_epochs(store.log.epochs._replace(accepted=epoch))
        recorded.append(2)
        store.log.set_epochs(Epochs(epoch, epoch))
        recorded.append(3)
        committed, uncommitted = recorded.writer, recorded.writer.uncommitted()
        recorded.writer = uncommitted
        recorded.append(recorded.random.randrange(1, 4))
        recorded.writer = committed
        store.log.truncate_after(committed.tree.zxid)
    recorded.append(2)


def _installs(recorded: RecordedStore) -> None:
    recorded.append(6)
    recorded.checkpoint()
    recorded.store.take_snapshot()
    for _ in range(2):
        other = recorded.writer.fork()
        other.group(3)
        recorded.store.begin_incoming().put_incoming(list(other.tree.records.items()))
        recorded.store.begin_incoming().abandon()
        other.group(3)
        recorded.install(other.arrived())
        recorded.append(3)
        recorded.checkpoint()
        recorded.store.take_snapshot()
        recorded.append(2)


def _refusals(recorded: RecordedStore) -> None:
    for _ in range(4):
        recorded.append(4)
        recorded.recorder.is_full = True
        _append_until_full(recorded)
        with suppress(DiskFullError):
            recorded.checkpoint()
        recorded.recorder.is_full = False
        recorded.append(2)
        recorded.checkpoint()


def _append_until_full(recorded: RecordedStore) -> None:
    """Alternate small appends, which fit in the journal, and large ones, which go to LMDB, until the disk is full."""
    while True:
        for big in (False, True):
            before = recorded.writer.fork()
            try:
                recorded.store.append(recorded.writer.group(3, big=big))
            except DiskFullError:
                recorded.writer = before
                return


def _rely_on_checkpoint(recorded: RecordedStore) -> None:
    """Purge the log up to the checkpoint, so that a start notices if the checkpoint before it comes back."""
    store, zxid = recorded.store, recorded.writer.tree.zxid
    store.take_snapshot()
    store.append([recorded.writer.value(_TABLE_VALUE_BYTES)])  # The newest segment is never purged.
    store.purge()
    assert store.log.start.zxid == zxid, "the log is purged"


def _each_write(recorded: RecordedStore) -> None:
    """Use each everyday write path briefly, so that a quick test can cut the power at every sync."""
    for _ in range(2):
        recorded.append(1)
        recorded.checkpoint()
        _rely_on_checkpoint(recorded)
    recorded.store.append(recorded.writer.uncommitted().group(1))
    recorded.store.log.truncate_after(recorded.writer.tree.zxid)
    leader = recorded.writer.fork()
    leader.group(1)
    recorded.install(leader.arrived())
    recorded.append(1)
    recorded.stop()


def _copied_checkpoints(recorded: RecordedStore) -> None:
    """Write checkpoints into a new file: as under a memory limit, and as after damage."""
    store, tree = recorded.store, recorded.writer.tree
    store.checkpoint.batch_bytes_max = _BATCH_BYTES
    store.append([recorded.writer.value(_BATCH_BYTES)])
    recorded.checkpoint()
    _rely_on_checkpoint(recorded)

    store.checkpoint.begin_afresh()
    store.put_checkpoint(list(tree.records.items()))
    store.finish_checkpoint(tree.zxid, tree.digest, dict(tree.sessions))
    _rely_on_checkpoint(recorded)


def _repairs(recorded: RecordedStore) -> None:
    """Replace each file of the log, as a scrub does. The appends that follow reach only the new files."""
    store = recorded.store
    recorded.append(1)
    store.damage.add(damage.LOG)
    rebuild_log = partial(repair.rebuild_log, store, lambda: None)
    for replace_file in (store.log.replace_journal, store.log.table_file.restore_file, rebuild_log):
        replace_file()
        store.append([recorded.writer.value(10)])
        store.append([recorded.writer.value(_TABLE_VALUE_BYTES)])


LOADS: Final[dict[str, tuple[Callable[[RecordedStore], None], dict[str, Any]]]] = {
    "first start": (_first_start, {}),
    "appends": (_appends, {"map_bytes": _SMALL_MAP_BYTES}),
    "cached appends": (_appends, {"has_direct_writes": False}),
    "slow disk": (_slow_disk, {}),
    "checkpoints": (
        _checkpoints,
        {"map_bytes": _SMALL_MAP_BYTES, "history_bytes_max": _HISTORY_BYTES, "snapshots_kept": 2},
    ),
    "own log directory": (_checkpoints, {"has_own_log_directory": True, "history_bytes_max": _HISTORY_BYTES}),
    "compactions": (compactions, {"history_bytes_max": _HISTORY_BYTES, "has_own_log_directory": True}),
    "agreement": (_agreement, {"is_member": True}),
    "installs": (_installs, {"is_member": True}),
    "refusals": (_refusals, {}),
    "each write": (_each_write, {"is_member": True, "history_bytes_max": 1}),
    "copied checkpoints": (_copied_checkpoints, {"history_bytes_max": 1}),
    "repairs": (_repairs, {}),
}


def record(name: str, seed: int, root: Path) -> Recording:
    """Record one of `LOADS`, or `DAMAGED_MEMBER`, in a new directory."""
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir(parents=True)
    if name == DAMAGED_MEMBER:
        return _record_damaged_member(seed, root)
    work, settings = LOADS[name]
    about = {"load": name, "seed": seed, **settings}
    return _recorded(root, about, lambda recorder: _run(recorder, seed, None, work))


def record_recovery(recording: Recording, plan: PowerCut, root: Path) -> Recording:
    """Record a recovery from the image of a power cut, followed by some appends."""
    image = image_of(recording, plan)
    startup.write_image(image, root)
    writer, begun = survey(root, recording.about)
    startup.write_image(image, root)
    about = {**recording.about, "load": f"recovery after {recording.about['load']}", "after": list(plan)}

    def work(recorded: RecordedStore) -> None:
        recorded.recorder.mark("recovered", None)
        recorded.append(2)

    def run(recorder: Recorder) -> RecordedStore:
        recorder.mark("begin", begun)
        return _run(recorder, plan.number, writer, work)

    return _recorded(root, about, run)


def _run(
    recorder: Recorder, seed: int, writer: HistoryWriter | None, work: Callable[[RecordedStore], None]
) -> RecordedStore:
    random = Random(seed)
    recorded = RecordedStore(recorder, random, writer or HistoryWriter(random))
    work(recorded)
    return recorded


def _recorded(root: Path, about: dict[str, Any], run: Callable[[Recorder], RecordedStore]) -> Recording:
    recorder = Recorder(root, about)
    try:
        with marking_operations(recorder), _journal_as(about):
            recorded = run(recorder)
    finally:
        recording = recorder.stop()
    if recorded.is_open:
        recorded.store.close()
    return recording


def _journal_as(about: Mapping[str, Any]) -> AbstractContextManager[object]:
    """Make the journal use direct writes or not, as the load requires, whichever file system holds the recording.

    A direct write is not durable before its sync either, because the disk has its own cache.
    """
    opening_ = system.open_direct

    def open_direct(path: Path, mode: int = os.O_WRONLY) -> int | None:
        if not about.get("has_direct_writes", True):
            return None
        return opening_(path, mode) or os.open(path, mode | os.O_CLOEXEC)  # Before Linux 6.6, tmpfs refuses O_DIRECT.

    return mock.patch.object(system, "open_direct", open_direct)


def survey(root: Path, about: Mapping[str, Any]) -> tuple[HistoryWriter, Any]:
    """Read an image. Return a writer that continues its history, and the value of a recording's "begin" marker."""
    store, recovered = startup.open_recovered(root, about)
    try:
        tree, log = recovered.tree, store.log
        tail = store.tail(recovered)
        ends = [log.start, *((one.last_zxid, one.crc) for one in log.read(log.start.zxid))]
        rows, sessions = list(tree.records.items()), [(number, *one) for number, one in tree.sessions.items()]
        base = [end[0] for end in ends].index(tree.zxid)
        snapshots = [snapshot.zxid for snapshot in store.snapshots.all()]
        begun = (
            [tuple(end) for end in ends[: base + 1]],
            rows,
            sessions,
            tree.digest,
            [one.data for one in tail],
            (*log.epochs, log.enrolment),
            log.ensemble_id,
            snapshots,
        )
        for one in tail:
            apply_segment(tree, one.first_zxid, segments_.txns(one))
        return HistoryWriter(Random(tree.zxid), tree, ends[-1][1]), begun
    finally:
        store.close()


def _record_damaged_member(seed: int, root: Path) -> Recording:
    """Record a member that finds its data corrupt, quarantines it, starts empty and appends.

    After any cut, the next start must know that this server lost data, which epoch it promised, and which ensemble it
    belongs to. A server that took itself for new would vote as if it had never promised anything.
    """
    about = {"load": DAMAGED_MEMBER, "seed": seed, "is_member": True, "sets_aside": True}
    random = Random(seed)
    _damage(root, random, has_snapshot=bool(seed % 2))
    recorder = Recorder(root, about)
    try:
        recorder.mark("begin", _lost_data_marker())
        store, _ = startup.open_recovered(root, about)
        with marking_operations(recorder):
            writer = HistoryWriter(random)
            for _ in range(3):
                store.append(writer.group(1))
    finally:
        recording = recorder.stop()
    store.close()
    return recording


def _damage(root: Path, random: Random, *, has_snapshot: bool) -> None:
    """Create a member's data directory with a corrupt log."""
    store = startup.open_store(root, {})
    store.recover()
    store.log.set_ensemble_id(_ENSEMBLE)
    store.log.set_epochs(Epochs(_PROMISED, 1), enrols=True)
    writer = HistoryWriter(random)
    segments = writer.group(12)
    store.append(segments)
    if has_snapshot:
        capture = writer.tree.begin_capture()
        store.begin_checkpoint()
        store.put_checkpoint(capture.take(1_000))
        store.finish_checkpoint(capture.zxid, capture.digest, capture.sessions)
        store.take_snapshot()
        segments = writer.group(5)
        store.append(segments)
    store.close()
    file = root / startup.DATA / "log" / "data.mdb"
    content, beginning = file.read_bytes(), segments[2].data[:200]  # short enough to be within one page
    file.write_bytes(content.replace(beginning, beginning[:-1] + bytes([beginning[-1] ^ 1])))


def _lost_data_marker() -> Any:
    """Return the "begin" marker of a member that lost its data: an empty tree, its promised epoch and its ensemble."""
    tree = Tree.new()
    return [BEGINNING], list(tree.records.items()), [], tree.digest, [], (_PROMISED, 0, LOST), _ENSEMBLE, []
