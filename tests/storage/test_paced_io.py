"""Large files are written and synced with pauses that spare the disk, unless they are urgent."""

import os
from pathlib import Path
from threading import Thread

import pytest

from zkstore.common import system
from zkstore.common.checksum import crc32
from zkstore.errors import GivenUpError
from zkstore.storage import paced_io

MIB = 1 << 20
CONTENT = os.urandom(1 << 16) * 40 + b"and the rest"


class CountingUrgency(paced_io.Urgency):
    """Counts the pauses instead of sleeping."""

    def __init__(self) -> None:
        super().__init__()
        self.pauses = 0

    def wait(self, timeout: float | None = None) -> bool:
        assert timeout is not None
        self.pauses += 1
        return self.is_set()


def write(file: Path, urgency: CountingUrgency) -> int:
    source, sink = os.pipe()

    def send() -> None:
        with os.fdopen(sink, "wb") as target:
            target.write(CONTENT)

    sender = Thread(target=send)
    sender.start()
    try:
        return paced_io.write(source, file, len(CONTENT), urgency)
    finally:
        os.close(source)
        sender.join()


@pytest.mark.parametrize("is_urgent", [False, True])
def test_a_write_pauses_after_each_full_piece_unless_it_is_urgent(tmp_path: Path, is_urgent: bool) -> None:
    urgency = CountingUrgency()
    if is_urgent:
        urgency.set()
    checksum = write(tmp_path / "new", urgency)
    assert (tmp_path / "new").read_bytes() == CONTENT
    assert checksum == crc32(CONTENT)
    assert urgency.pauses == (0 if is_urgent else 2)


def test_an_existing_file_is_not_overwritten(tmp_path: Path) -> None:
    (tmp_path / "old").write_bytes(b"old")
    source, sink = os.pipe()
    os.close(sink)
    with pytest.raises(FileExistsError):
        paced_io.write(source, tmp_path / "old", 0, CountingUrgency())
    os.close(source)
    assert (tmp_path / "old").read_bytes() == b"old"


def test_what_was_written_is_synced_to_the_last_byte_and_the_whole_file_at_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: list[tuple[object, ...]] = []

    def write_back(descriptor: int, at: int, length: int) -> bool:
        calls.append(("write_back", descriptor, at, at + length))
        return True

    monkeypatch.setattr(system, "write_back", write_back)
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: calls.append(("fdatasync", descriptor)))
    with (tmp_path / "large").open("wb") as file:
        file.write(bytes(2 * MIB + 1))  # The last byte is alone in its piece.
        file.flush()
        descriptor = file.fileno()
        paced_io.sync(descriptor, tmp_path / "large", CountingUrgency())
    assert calls == [
        ("write_back", descriptor, 0, MIB),
        ("write_back", descriptor, MIB, 2 * MIB),
        ("write_back", descriptor, 2 * MIB, 3 * MIB),
        ("fdatasync", descriptor),
    ]


def test_a_file_system_that_cannot_write_back_pieces_still_syncs_the_whole_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[int] = []
    monkeypatch.setattr(system, "write_back", lambda *_: False)
    monkeypatch.setattr(os, "fdatasync", synced.append)
    with (tmp_path / "large").open("wb") as file:
        file.write(CONTENT)
        file.flush()
        paced_io.sync(file.fileno(), tmp_path / "large", CountingUrgency())
        assert synced == [file.fileno()]


@pytest.mark.parametrize("is_urgent", [False, True])
def test_a_sync_pauses_between_its_pieces_unless_it_is_urgent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_urgent: bool
) -> None:
    pieces: list[tuple[int, int]] = []

    def sync_range(descriptor: int, at: int, length: int) -> bool:
        pieces.append((at, length))
        return True

    monkeypatch.setattr(system, "write_back", sync_range)
    urgency = CountingUrgency()
    if is_urgent:
        urgency.set()
    with (tmp_path / "large").open("wb") as file:
        file.truncate(len(CONTENT))
        paced_io.sync(file.fileno(), tmp_path / "large", urgency)
    assert pieces == [(0, 1 << 20), (1 << 20, 1 << 20), (2 << 20, 1 << 20)]
    assert urgency.pauses == (0 if is_urgent else 2)


def test_a_sync_that_is_no_longer_needed_is_abandoned(tmp_path: Path) -> None:
    urgency = CountingUrgency()
    urgency.until_s = 0.0
    with (tmp_path / "large").open("wb") as file, pytest.raises(GivenUpError):
        file.write(CONTENT)
        file.flush()
        paced_io.sync(file.fileno(), tmp_path / "large", urgency)


def test_a_disk_may_begin_before_all_is_written(tmp_path: Path) -> None:
    with (tmp_path / "large").open("w+b") as file:
        file.write(CONTENT)
        file.flush()
        system.begin_writeback(file.fileno())
        paced_io.sync(file.fileno(), tmp_path / "large", CountingUrgency())
    assert (tmp_path / "large").read_bytes() == CONTENT


@pytest.mark.parametrize("has_deadline", [False, True])
def test_an_urgent_write_waits_for_each_piece_only_if_it_may_have_to_be_abandoned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_deadline: bool
) -> None:
    synced_bytes: list[int] = []
    monkeypatch.setattr(system, "sync_data", lambda descriptor: synced_bytes.append(os.fstat(descriptor).st_size))
    urgency = CountingUrgency()
    urgency.set()
    if has_deadline:
        urgency.until_s = system.clock_s() + 3600
    write(tmp_path / "new", urgency)
    assert synced_bytes == ([1 << 20, 2 << 20, len(CONTENT)] if has_deadline else [len(CONTENT)])


def test_a_write_and_a_read_are_abandoned_after_their_deadline(tmp_path: Path) -> None:
    urgency = CountingUrgency()
    urgency.until_s = 0.0
    (tmp_path / "source").write_bytes(CONTENT)
    with (tmp_path / "source").open("rb") as source, pytest.raises(GivenUpError):
        paced_io.write(source.fileno(), tmp_path / "new", len(CONTENT), urgency)
    with pytest.raises(GivenUpError):
        paced_io.Pacer(urgency)()
