"""After a power cut, every acknowledged segment is present, and no refused or truncated segment comes back."""

import errno
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Protocol

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.storage.histories import History, create
from tests.storage.power_cuts import content, cut, referenced, restarted, torn
from tests.trials import trials
from zkstore.errors import DamageError, DiskFullError, StorageError
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage.log import Log
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.segment_chain import SegmentEnd

EPOCH = 1 << 32
VALUE_BYTES = st.sampled_from([10, 400, 1_500, 3_000, 9_000])


class Draw(Protocol):
    """The type of Hypothesis's `draw`."""

    def __call__[T](self, strategy: st.SearchStrategy[T]) -> T: ...


class PowerCutError(StorageError):
    """Raised in place of a step that was not reached."""


@pytest.fixture
def history() -> History:
    return History()


def file_of(descriptor: int) -> str:
    """Return the name of an open file."""
    return Path(f"/proc/self/fd/{descriptor}").readlink().name


# --- acknowledged -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("value_bytes", [10, 1_500, 9_000, 300_000])
def test_every_appended_segment_survives_without_a_further_call(
    tmp_path: Path, history: History, value_bytes: int
) -> None:
    path = tmp_path / "log"
    log = Log(path)
    log.append(history.fill(3, bytes(value_bytes)))
    log.append(history.fill(2, bytes(value_bytes)))
    after = cut(path, content(path))
    log.close()
    assert restarted(after) == history.segments
    assert restarted(after) == history.segments


class Model:
    """A log under test, and what it must hold: `chain`, except for the dropped segments before `start`."""

    def __init__(self, path: Path, draw: Draw) -> None:
        self.log = Log(path, map_bytes=1 << 17)
        self.chain: list[Segment] = []
        self.start = 0
        self.epochs = Epochs(0, 0)
        self._draw = draw
        self._made = 0

    def step(self, kinds: list[str]) -> str:
        """Make one call that writes, and return its kind."""
        kind = self._draw(st.sampled_from(kinds))
        if kind == "append":
            new = self._segments(self._draw(st.integers(1, 3)), self._draw(VALUE_BYTES))
            self.log.append(new)
            self.chain += new
        elif kind == "drop" and self.start < len(self.chain):
            start = self._draw(st.integers(self.start, len(self.chain) - 1))
            assert self.log.drop_before(self.chain[start].prev_zxid, at_most=99) == start - self.start
            self.start = start
        elif kind == "truncate":
            left = self._draw(st.integers(self.start, len(self.chain)))
            self.log.truncate_after(self.chain[left - 1].last_zxid if left else 0)
            del self.chain[left:]
        elif kind == "epochs":
            self.epochs = Epochs(self.epochs.accepted + 1, self.epochs.current)
            self.log.set_epochs(self.epochs)
        return kind

    def _segments(self, count: int, value_bytes: int) -> list[Segment]:
        """Return new segments, which differ from all earlier ones."""
        chain = self.chain[-1:]
        for _ in range(count):
            self._made += 1
            prev_zxid, prev_crc = (chain[-1].last_zxid, chain[-1].crc) if chain else (0, 0)
            txns = [create(b"/n", b"%010d" % self._made * (value_bytes // 10))]
            chain.append(
                segments_.encode(
                    txns, prev_zxid=prev_zxid, first_zxid=prev_zxid + 1, digest_zxid=0, digest=0, prev_crc=prev_crc
                )
            )
        return chain[-count:]


@settings(max_examples=trials(60))
@given(data=st.data())
def test_whatever_the_disk_kept_acknowledged_segments_are_there_and_others_whole_or_not(data: st.DataObject) -> None:
    with TemporaryDirectory() as folder:
        path = Path(folder) / "log"
        model = Model(path, data.draw)
        for _ in range(data.draw(st.integers(1, 8), label="steps")):
            model.step(["append", "append", "drop", "truncate", "epochs"])
        before, start = content(path), model.start
        acknowledged, epochs = list(model.chain), model.epochs
        pattern = data.draw(st.binary(min_size=1, max_size=8), label="kept of what is under way")

        model.step(["append", "drop", "epochs"])
        image = torn(before, content(path), lambda number: bool(pattern[number // 8 % len(pattern)] >> number % 8 & 1))
        after = cut(path, image)
        model.log.close()

        found = restarted(after)
        assert found in [model.chain[start:end] for end in range(len(acknowledged), len(model.chain) + 1)]
        log = Log(after)
        assert log.epochs == epochs
        log.close()


def power_cut(*_: object, **__: object) -> None:
    raise PowerCutError("the power went")


def test_after_a_clean_shutdown_the_journal_is_not_needed(tmp_path: Path, history: History) -> None:
    path = tmp_path / "log"
    log = Log(path)
    log.append(history.fill(5))
    log.close()
    assert referenced(path) == 5
    (path / "journal").unlink()
    assert restarted(path) == history.segments


def test_after_an_unclean_shutdown_a_missing_journal_is_noticed(tmp_path: Path, history: History) -> None:
    path = tmp_path / "log"
    log = Log(path)
    log.append(history.fill(5))
    log.abandon()
    (path / "journal").unlink()
    with pytest.raises(DamageError, match="journal"):
        Log(path)


# --- refused or cut off -------------------------------------------------------------------------------------------


@pytest.mark.python_alone
def test_what_the_journal_had_no_space_for_never_comes_back(
    tmp_path: Path, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This can happen on a file system that never overwrites in place."""
    path = tmp_path / "log"
    log = Log(path)
    log.append(history.fill(3))
    kept = list(history.segments)
    with monkeypatch.context() as patch, pytest.raises(DiskFullError):
        patch.setattr(os, "fdatasync", fails_for("journal", os.fdatasync, times=1))
        log.append(history.fill(1))
    assert history.segments[3].data in (path / "journal").read_bytes()
    assert restarted(cut(path, content(path))) == kept
    other = History()
    other.fill(3)
    instead = other.add(create(b"/instead"))
    log.append([instead])
    assert restarted(cut(path, content(path))) == [*kept, instead]
    log.close()


def test_what_the_table_has_no_space_for_never_comes_back(small_disk: Path, tmp_path: Path, history: History) -> None:
    path = small_disk / "log"
    log = Log(path)
    log.append(history.fill(3))
    kept = list(history.segments)
    (small_disk / "ballast").write_bytes(bytes(1_000_000))
    with pytest.raises(DiskFullError):
        log.append(history.fill(900, bytes(3_000)))
    (small_disk / "ballast").unlink()
    (tmp_path / "copy").mkdir()
    assert restarted(shutil.copytree(path, tmp_path / "copy" / "log")) == kept
    other = History()
    other.fill(3)
    log.append([other.add(create(b"/instead"))])
    log.close()
    assert restarted(path) == other.segments


def test_a_log_starts_on_a_full_disk_and_takes_more_once_there_is_space(small_disk: Path, history: History) -> None:
    path = small_disk / "log"
    log = Log(path)
    log.append(history.fill(100))
    log.abandon()
    filling = small_disk / "ballast"
    with pytest.raises(OSError, match="No space"), filling.open("wb", buffering=0) as ballast:
        while ballast.write(bytes(4096)):
            pass
    log = Log(path)
    assert list(log.read(0)) == history.segments
    refused = History()
    refused.fill(100)
    with pytest.raises(DiskFullError):
        log.append(refused.fill(1, bytes(3_000)))
    filling.unlink()
    log.append(history.fill(1))
    log.close()
    assert restarted(path) == history.segments


@pytest.mark.python_alone
def test_a_full_disk_that_copies_on_write_costs_appends_and_no_more(
    tmp_path: Path, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    """There, even writes to the preallocated journal fail."""
    path = tmp_path / "log"
    log = Log(path)
    log.append(history.fill(3))
    kept = list(history.segments)
    refused = History()
    refused.fill(3)
    refused.fill(1, bytes(30_000))
    for write in (Full(0), Full(1), Full(5_000), Full(29_000)):
        with monkeypatch.context() as patch:
            patch.setattr(os, "pwrite", write)
            for _ in range(2):
                with pytest.raises(DiskFullError):
                    log.append(refused.segments[3:])
        assert restarted(cut(path, content(path))) == kept
    log.abandon()
    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", Full(0))
        log = Log(path)
        assert list(log.read(0)) == kept
        with pytest.raises(DiskFullError):
            log.append(refused.segments[3:])
    assert restarted(cut(path, content(path))) == kept
    log.append(history.fill(1))
    assert restarted(cut(path, content(path))) == history.segments
    log.close()


class Full:
    """An `os.pwrite` that accepts only a limited number of further bytes, in whole pages."""

    def __init__(self, free_bytes: int) -> None:
        self._free_bytes = free_bytes // 4096 * 4096
        self._pwrite = os.pwrite

    def __call__(self, descriptor: int, content: bytes, at: int) -> int:
        if not self._free_bytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        written = self._pwrite(descriptor, content[: self._free_bytes], at)
        self._free_bytes -= written
        return written


def test_segments_that_were_cut_off_never_come_back(tmp_path: Path, history: History) -> None:
    path = tmp_path / "log"
    log = Log(path)
    log.append(history.fill(3))
    log.append(history.fill(3))
    log.truncate_after(EPOCH + 2)
    assert history.segments[4].data in (path / "journal").read_bytes()
    assert restarted(cut(path, content(path))) == history.segments[:2]
    log.close()


def test_segments_before_a_restart_never_come_back(tmp_path: Path, history: History) -> None:
    path = tmp_path / "log"
    log = Log(path)
    log.append(history.fill(2))
    log.append(history.fill(4))
    log.restart(SegmentEnd(EPOCH + 2, history.segments[1].crc))
    assert history.segments[4].data in (path / "journal").read_bytes()
    assert restarted(cut(path, content(path))) == []
    log.close()


def test_a_power_cut_in_the_middle_of_cutting_off_leaves_all_or_nothing_cut(tmp_path: Path, history: History) -> None:
    path = tmp_path / "log"
    log = Log(path)
    log.append(history.fill(3, bytes(3_000)))
    log.append(history.fill(3, bytes(3_000)))
    log._end_generation()
    before = content(path)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Log, "_end_generation", lambda _: None)
        log.truncate_after(EPOCH + 2)
    assert restarted(cut(path, torn(before, content(path), lambda number: number % 3 > 0))) == history.segments
    assert restarted(cut(path, content(path))) == history.segments[:2]
    log.close()


@pytest.mark.python_alone
def test_an_append_waits_once_for_the_journal_and_generations_end_where_segments_may_not_come_back(
    tmp_path: Path, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    """LMDB's own syncs, two per commit, are not counted here."""
    log = Log(tmp_path)
    synced: list[str] = []
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: synced.append(file_of(descriptor)))

    def syncs() -> list[str]:
        found = list(synced)
        synced.clear()
        return found

    log.append(history.fill(5))
    assert syncs() == ["journal"]
    log.append(history.fill(1, bytes(300_000)))
    log.drop_before(EPOCH + 1, at_most=1)
    log.set_epochs(Epochs(1, 1))
    assert syncs() == []
    log.truncate_after(EPOCH + 4)
    assert syncs() == ["journal", "generation"]
    log.restart(SegmentEnd(EPOCH + 3, 7))
    assert syncs() == ["journal", "generation"]
    log.close()
    assert syncs() == ["journal", "generation"]
    Log(tmp_path).close()
    assert syncs() == ["journal", "generation"] * 2


# --- a disk that fails --------------------------------------------------------------------------------------------


@pytest.mark.python_alone
def test_an_append_whose_failure_cannot_be_recorded_stops_the_server(
    tmp_path: Path, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = Log(tmp_path)
    log.append(history.fill(1))
    with monkeypatch.context() as patch, pytest.raises(StorageError) as caught:
        failing = fails_for("journal", os.fdatasync, times=1)
        patch.setattr(os, "fdatasync", fails_for("generation", failing, times=1))
        log.append(history.fill(1))
    assert not isinstance(caught.value, DiskFullError)
    stops(log, history)
    assert restarted(tmp_path)[:1] == history.segments[:1]


@pytest.mark.python_alone
def test_a_disk_that_did_not_keep_an_append_stops_the_server(
    tmp_path: Path, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = Log(tmp_path)
    log.append(history.fill(1))
    with monkeypatch.context() as patch, pytest.raises(StorageError, match="Input/output error"):
        patch.setattr(os, "fdatasync", fails_for("journal", os.fdatasync, times=1, code=errno.EIO))
        log.append(history.fill(1))
    stops(log, history)
    assert restarted(tmp_path)[:1] == history.segments[:1]


def stops(log: Log, history: History) -> None:
    """Assert that the log refuses further writes."""
    with pytest.raises(StorageError, match="because the disk failed"):
        log.append(history.segments[1:2])
    with pytest.raises(StorageError, match="because the disk failed"):
        log.set_epochs(Epochs(1, 1))
    log.close()


def fails_for(file: str, sync: Callable[[int], None], *, times: int, code: int = errno.ENOSPC) -> Callable[[int], None]:
    """Return a sync function that fails `times` times for the file of that name."""
    left = [times]

    def synced(descriptor: int) -> None:
        if file_of(descriptor) == file and left[0]:
            left[0] -= 1
            raise OSError(code, os.strerror(code))
        sync(descriptor)

    return synced
