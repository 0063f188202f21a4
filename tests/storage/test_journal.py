"""The journal returns the complete records after the table's end, and distinguishes damage from a torn write."""

import errno
import fcntl
import os
from pathlib import Path
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.storage.histories import History, flip
from zkstore.common.checksum import crc32
from zkstore.errors import DamageError
from zkstore.protocol.segment import Segment
from zkstore.storage import envelope, journal_generation, journal_reader
from zkstore.storage.journal import JOURNAL_BYTES, SECTOR_BYTES, Journal
from zkstore.storage.journal_generation import Generation
from zkstore.storage.segment_chain import SegmentEnd

NOW = Generation(7, False, b"k" * 16)
SLOTS = journal_generation.content_of(NOW)


@pytest.fixture(scope="module")
def segments() -> list[Segment]:
    return History().fill(6)


def rows(segments: list[Segment], key: bytes = NOW.key) -> bytes:
    return b"".join(envelope.wrap(segment, key) for segment in segments)


def written(path: Path, *records: list[Segment]) -> bytes:
    """Return the content of a new journal after these records are written."""
    made = Journal(path)
    made.begin(NOW.number)
    for record in records:
        made.write(NOW.key, rows(record))
    made.close()
    content = path.read_bytes()
    path.unlink()
    return content


def decoded(content: bytes, end: Segment | None = None, slots: bytes = SLOTS) -> journal_reader.JournalContent:
    table_end = SegmentEnd(end.last_zxid, end.crc) if end else SegmentEnd(0, 0)
    return journal_reader.decode(journal_reader.JournalFiles(Path("log"), slots, content), table_end)


def found(content: bytes, end: Segment | None = None, of: Generation = NOW) -> list[Segment]:
    """Return the segments, or raise whatever is wrong."""
    result = decoded(content, end, journal_generation.content_of(of))
    if error := result.loss or next(iter(result.damage), None):
        raise error
    return result.segments


def zeroed(content: bytes, at: int) -> bytes:
    return content[:at] + bytes(SECTOR_BYTES) + content[at + SECTOR_BYTES :]


def test_records_give_back_what_the_table_does_not_have(tmp_path: Path, segments: list[Segment]) -> None:
    content = written(tmp_path / "journal", segments[:1], segments[1:4], segments[4:])
    assert found(content) == segments
    assert found(content, segments[2]) == segments[3:]
    assert found(content, segments[5]) == []


def test_a_journal_of_another_generation_is_damage_unless_that_was_about_to_begin(
    tmp_path: Path, segments: list[Segment]
) -> None:
    content = written(tmp_path / "journal", segments)
    assert found(content, of=NOW._replace(number=6)) == []
    for number in (5, 8, 9):
        with pytest.raises(DamageError, match="of generation 7"):
            found(content, of=Generation(number, False, b"o" * 16))


def test_a_new_journal_takes_nothing_before_it_is_rewound(tmp_path: Path) -> None:
    made = Journal(tmp_path / "journal")
    assert not made.has_room(1)
    made.rewind()
    assert made.has_room(JOURNAL_BYTES * 9 // 10)
    assert not made.has_room(JOURNAL_BYTES)
    made.close()


def test_what_is_left_of_earlier_records_after_the_newest_is_no_damage(tmp_path: Path, segments: list[Segment]) -> None:
    made = Journal(tmp_path / "journal")
    made.begin(NOW.number)
    for segment in segments[:4]:
        made.write(NOW.key, rows([segment]))
    made.rewind()  # The table has four segments.
    made.write(NOW.key, rows([segments[4]]))
    made.close()
    assert found((tmp_path / "journal").read_bytes(), segments[3]) == segments[4:5]


@pytest.mark.parametrize("habit", ["refuses the flag", "refuses the write", "writes a part"])
@pytest.mark.python_alone
def test_the_journal_is_the_same_whatever_a_file_system_makes_of_direct_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, habit: str
) -> None:
    history = History()
    records = [history.fill(1, bytes(size)) for size in (1, 5_000, 100_000, 1, 30_000)]
    expected = written(tmp_path / "journal", *records)
    open_, pwrite = os.open, os.pwrite

    def opened(path: Path, flags: int, mode: int = 0o777) -> int:
        if flags & os.O_DIRECT and habit == "refuses the flag":
            raise OSError(errno.EINVAL, "Invalid argument")
        return open_(path, flags, mode)

    def write(descriptor: int, content: bytes, at: int) -> int:
        if not is_direct(descriptor):
            return pwrite(descriptor, content, at)
        if habit == "refuses the write":
            raise OSError(errno.EINVAL, "Invalid argument")
        return pwrite(descriptor, content[:4096], at)

    monkeypatch.setattr(os, "open", opened)
    monkeypatch.setattr(os, "pwrite", write)
    assert written(tmp_path / "journal", *records) == expected
    assert found(expected) == history.segments


@pytest.mark.python_alone
def test_short_records_bypass_the_cache_in_whole_pages_and_readers_see_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made, history = Journal(tmp_path / "journal"), History()
    made.begin(NOW.number)
    if made._direct is None:
        made.close()
        pytest.skip("this file system has no direct writes")
    writes: list[tuple[bool, int]] = []
    pwrite = os.pwrite

    def write(descriptor: int, content: bytes, at: int) -> int:
        writes.append((is_direct(descriptor), len(content) % 4096 + at % 4096))
        return pwrite(descriptor, content, at)

    monkeypatch.setattr(os, "pwrite", write)
    for size in (1, 5_000, 100_000, 1):
        made.write(NOW.key, rows(history.fill(1, bytes(size))))
        assert found(made.path.read_bytes()) == history.segments
    made.close()
    assert writes == [(True, 0), (True, 0), (False, 0), (True, 0)]


def is_direct(descriptor: int) -> bool:
    return bool(fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DIRECT)


class Crash(NamedTuple):
    """The journal before and after its newest record was written, and the sectors that differ."""

    acknowledged: list[Segment]
    written: list[Segment]
    before: bytes
    after: bytes
    changed: list[int]


@pytest.fixture(scope="module")
def crash(tmp_path_factory: pytest.TempPathFactory) -> Crash:
    file = tmp_path_factory.mktemp("crash") / "journal"
    segments = History().fill(8, b"some value" * 40)
    before, after = written(file, segments[:2]), written(file, segments[:2], segments[2:])
    sectors = range(0, JOURNAL_BYTES, SECTOR_BYTES)
    changed = [at for at in sectors if before[at : at + SECTOR_BYTES] != after[at : at + SECTOR_BYTES]]
    assert len(changed) > 5
    return Crash(segments[:2], segments, before, after, changed)


@given(at=st.integers(0, 20_000) | st.integers(0, JOURNAL_BYTES - 1))
def test_a_flipped_bit_anywhere_is_found_and_costs_nothing(crash: Crash, at: int) -> None:
    result = decoded(flip(crash.after, at))
    assert (result.segments, result.loss) == (crash.written, None)
    assert f"from {at - at % SECTOR_BYTES} on do not match their checksum" in str(result.damage)


def test_a_lost_sector_is_a_loss_only_where_a_record_is_or_could_begin(tmp_path: Path, segments: list[Segment]) -> None:
    content = written(tmp_path / "journal", *([each] for each in segments[:3]))
    for at in range(0, 6 * 4096, SECTOR_BYTES):
        result, record = decoded(zeroed(content, at)), at // 4096 - 1
        assert result.damage
        if at % 4096 == 0 and 0 <= record <= 3:
            assert result.loss is not None
            assert result.loss.zxid == segments[record].prev_zxid + 1
            assert (result.segments, result.stranded) == (segments[:record], segments[record + 1 : 3])
        else:
            assert (result.segments, result.loss) == (segments[:3], None)


def test_damage_in_the_newest_record_is_not_taken_for_a_torn_write_and_spares_its_other_rows(crash: Crash) -> None:
    for at in crash.changed:
        result = decoded(zeroed(crash.after, at))
        assert result.loss is not None
        assert len(result.segments + result.stranded) >= len(crash.written) - 2
        assert decoded(crash.after[:at]).loss is not None
        assert decoded(zeroed(crash.after, at), crash.written[-1]).loss is None  # The table has that record.


@pytest.mark.parametrize(
    "slots",
    [b"", SLOTS[:4096], flip(SLOTS, 20), flip(SLOTS, 4116), zeroed(SLOTS, 0), zeroed(SLOTS, 4096)],
    ids=["gone", "cut", "older bit", "newer bit", "older zeroed", "newer zeroed"],
)
def test_the_journal_stands_in_for_a_damaged_generation_file(crash: Crash, slots: bytes) -> None:
    result = decoded(crash.after, slots=slots)
    assert (result.generation, result.segments, result.loss) == (NOW, crash.written, None)
    assert [error.where for error in result.damage] == [Path("log/generation")]
    assert decoded(zeroed(crash.after, 0), slots=slots).loss is not None


def test_records_of_an_ended_generation_stay_away_without_the_generation_file(tmp_path: Path, crash: Crash) -> None:
    (tmp_path / "journal").write_bytes(crash.after)
    made = Journal(tmp_path / "journal")
    made.begin(NOW.number + 1)
    made.close()
    for end in (None, crash.acknowledged[-1]):
        result = decoded(made.path.read_bytes(), end, slots=b"")
        assert (result.segments, result.loss) == ([], None)


def test_a_page_that_the_disk_cannot_read_leaves_the_others(
    tmp_path: Path, crash: Crash, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "journal").write_bytes(crash.after)
    pread = os.pread

    def fail(*_: object) -> bytes:
        raise OSError(errno.EIO, "Input/output error")

    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_bytes", fail)
        patch.setattr(os, "pread", lambda descriptor, size, at: pread(descriptor, size, at) if at else fail())
        files = journal_reader.read(tmp_path)
    assert files == (tmp_path, b"", bytes(4096) + crash.after[4096:])


@given(data=st.data())
def test_whatever_sectors_of_the_newest_record_a_crash_keeps_it_is_there_whole_or_not_at_all(
    crash: Crash, data: st.DataObject
) -> None:
    kept = data.draw(st.sets(st.sampled_from(crash.changed)))
    image = bytearray(crash.before)
    for at in kept:
        image[at : at + SECTOR_BYTES] = crash.after[at : at + SECTOR_BYTES]
    assert found(bytes(image)) == (crash.written if kept == set(crash.changed) else crash.acknowledged)


def test_records_after_a_gap_are_damage(tmp_path: Path, segments: list[Segment]) -> None:
    """This happens if a disk loses a write that it has confirmed."""
    content = written(tmp_path / "journal", segments[:1], segments[1:2])
    at = 2 * 4096
    with pytest.raises(DamageError, match=r"follows a gap, .* at zxid 0x1"):
        found(written(tmp_path / "journal")[:at] + content[at:])


def test_a_journal_of_another_length_stays_as_long_as_it_is(tmp_path: Path, segments: list[Segment]) -> None:
    before = 512 << 10
    file = tmp_path / "journal"
    content = written(file, segments[:3])
    number = (NOW.number.to_bytes(8, "big") + before.to_bytes(4, "big")).ljust(SECTOR_BYTES - 4, b"\0")
    first = number + crc32(number, 0).to_bytes(4, "big")
    file.write_bytes(first + content[SECTOR_BYTES:before])
    assert found(file.read_bytes()) == segments[:3]
    made = Journal(file)
    made.begin(NOW.number)
    while made.has_room(len(rows(segments))):
        made.write(NOW.key, rows(segments))
    made.rewind()
    made.write(NOW.key, rows(segments))
    made.close()
    assert file.stat().st_size == before
    assert found(file.read_bytes()) == segments
    for length in (before - SECTOR_BYTES, before - 1, SECTOR_BYTES):
        with pytest.raises(DamageError, match=f"{length} bytes, not {before}|do not match their checksum"):
            found(file.read_bytes()[:length])


@pytest.mark.parametrize("size", [0, 512, 4096])
def test_a_journal_that_was_emptied_after_a_shutdown_is_recreated(tmp_path: Path, size: int) -> None:
    path = tmp_path / "journal"
    path.write_bytes(bytes(size))
    journal = Journal(path)
    journal.begin(1)
    assert journal.has_room(JOURNAL_BYTES // 4)
    journal.wipe()
    journal.close()
    assert path.stat().st_size == JOURNAL_BYTES


@pytest.mark.parametrize("content", [b"", bytes(JOURNAL_BYTES), b"a letter" * (JOURNAL_BYTES // 8)])
def test_another_file_is_no_journal(content: bytes) -> None:
    with pytest.raises(DamageError):
        found(content)


def test_the_journal_of_a_closed_log_may_be_emptied_but_its_damage_is_reported(tmp_path: Path) -> None:
    content, slots = written(tmp_path / "journal"), journal_generation.content_of(NOW._replace(is_closed=True))
    for journal, is_damaged in ((b"", False), (content[:4096], False), (flip(content, 5_000), True)):
        result = decoded(journal, slots=slots)
        assert (bool(result.damage), result.loss) == (is_damaged, None)


def test_a_journal_that_is_ahead_shows_an_outdated_generation_file_only_by_its_records(
    tmp_path: Path, segments: list[Segment]
) -> None:
    previous = Generation(NOW.number - 1, is_closed=False, key=b"p" * 16)
    slots = journal_generation.content_of(previous)
    assert decoded(written(tmp_path / "journal"), slots=slots) == (previous, [], [], None, [])
    result = decoded(written(tmp_path / "journal", segments), slots=slots)
    assert (result.generation, result.segments, len(result.damage), result.loss) == (NOW, segments, 1, None)


def test_a_lost_generation_gets_a_key_that_no_stale_or_blank_record_has(
    tmp_path: Path, segments: list[Segment]
) -> None:
    assert any(decoded(written(tmp_path / "journal"), slots=b"").generation.key)
    ended = journal_generation.content_of(NOW._replace(number=NOW.number - 1))
    assert decoded(written(tmp_path / "journal", segments), slots=ended).segments == []


@pytest.mark.parametrize("has_header", [False, True])
@pytest.mark.parametrize("has_both_slots", [False, True])
def test_either_the_header_or_both_slots_must_name_the_generation(
    tmp_path: Path, segments: list[Segment], has_header: bool, has_both_slots: bool
) -> None:
    content = written(tmp_path / "journal", segments)
    result = decoded(content if has_header else zeroed(content, 0), slots=SLOTS if has_both_slots else zeroed(SLOTS, 0))
    assert len(result.damage) == [has_header, has_both_slots].count(False)
    assert (result.loss is None) == (has_header or has_both_slots)


def test_a_damaged_record_passes_neither_for_an_empty_one_nor_for_the_end(tmp_path: Path) -> None:
    content = written(tmp_path / "journal", History().fill(1, b"x" * 2_000))
    assert decoded(zeroed(content, 4096 + len(NOW.key))).loss
    assert decoded(zeroed(flip(content, 4096 + 100), 4096 + SECTOR_BYTES)).loss


def test_a_repaired_journal_begins_with_an_empty_record(tmp_path: Path, segments: list[Segment]) -> None:
    content = written(tmp_path / "journal", [], segments[:1])
    assert found(content) == segments[:1]
    assert decoded(zeroed(content, 2 * 4096)).loss
