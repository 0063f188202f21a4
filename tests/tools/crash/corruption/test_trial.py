"""Startup and `verify` detect corruption, the repair commands work, and the trial would notice if they did not."""

import re
import shutil
import time
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.trials import PART, trials
from tools.crash.corruption import bad_page, trial
from tools.crash.corruption.damage import PAGE_BYTES, DirectoryDamage, FileChange, damages, some_of_each, unreadable
from tools.crash.corruption.sample_store import STATES, Sample
from tools.crash.corruption.trial import CRASHED, HEALED, LATER, OLDER, REFUSED, RIGHT, SAME, attempt, attempts
from zkstore.cli.main import main as zkstore
from zkstore.storage import end_marker, journal_reader, recovery, tree_image
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.lmdb_file import last_commit, structure
from zkstore.storage.lmdb_file.page_file import TXNID_AT, PageFile
from zkstore.storage.log import Log
from zkstore.storage.recovery import Recovered
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.store import Store

# The tool forks, and Python warns of that because every xdist worker has threads.
pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")

NONE = DirectoryDamage("format", "none")
"""An unchanged copy."""


@pytest.fixture(scope="module")
def sample(tmp_path_factory: pytest.TempPathFactory) -> Sample:
    return Sample(tmp_path_factory.mktemp("damage"), "crashed")


def flipped(sample: Sample, file: str, at: int, mask: int = 1) -> DirectoryDamage:
    return DirectoryDamage(file, "bit", (FileChange(file, bytes([sample.files[file][at] ^ mask]), at),))


def gone(file: str) -> DirectoryDamage:
    return DirectoryDamage(file, "missing", (FileChange(file, None),))


@pytest.mark.parametrize("state", STATES)
def test_no_damage_takes_an_acknowledged_write_in_silence(tmp_path: Path, state: str) -> None:
    sample, random = Sample(tmp_path, state), Random(state)
    kinds = some_of_each(damages(sample, random, flips=100), 1, random)
    chosen = [NONE, *random.sample(kinds, min(len(kinds), max(8, trials(40))))]
    tried = list(attempts(sample, chosen, tmp_path, run=zkstore))
    assert len(tried) == len(chosen) and tried[0][1] == (SAME, "")
    for damage, found in tried:
        assert found.outcome in RIGHT, (damage.file, damage.kind, found)


def test_no_bit_of_a_transaction_number_hides_the_last_commit(tmp_path: Path) -> None:
    """Bit 1 turns the newer meta page into the older one, or the other way round."""
    sample = Sample(tmp_path, "restored")
    content = sample.files["log/data.mdb"]
    older, newer = sorted((TXNID_AT, PAGE_BYTES + TXNID_AT), key=content.__getitem__)
    for at, step, outcome in ((newer, -2, HEALED), (older, 2, REFUSED)):
        damage = flipped(sample, "log/data.mdb", at, content[at] ^ content[at] + step)
        assert attempt(sample, damage, tmp_path, zkstore).outcome == outcome


@pytest.mark.parametrize(
    ("state", "file", "row", "outcome"),
    [
        ("crashed", "tree/data.mdb", b"restarts_log.", SAME),
        ("restored", "tree/data.mdb", b"crc.....", REFUSED),
        ("restored", "log/data.mdb", b"start.{15}", SAME),
        ("crashed", "log/data.mdb", b"format_version", REFUSED),
    ],
)
def test_a_bit_in_metadata_does_not_empty_the_log(
    tmp_path: Path, state: str, file: str, row: bytes, outcome: str
) -> None:
    sample = Sample(tmp_path, state)
    ends = [found.end() - 1 for found in re.finditer(row, sample.files[file], re.DOTALL)]
    damage = DirectoryDamage(file, "bit", tuple(flipped(sample, file, at).changes[0] for at in ends))
    assert attempt(sample, damage, tmp_path, zkstore).outcome == outcome


def test_a_checkpoint_is_replaced_if_only_its_next_update_finds_the_damage(tmp_path: Path) -> None:
    """The first byte of a node is its size, which a start does not need in the list of free pages."""
    sample = Sample(tmp_path, "stopped")
    (copy := tmp_path / "copy.mdb").write_bytes(sample.files["tree/data.mdb"])
    with PageFile(copy) as file:
        free = file.page(file.newest().free.page)
    damage = flipped(sample, "tree/data.mdb", free.number * PAGE_BYTES + min(free.offsets), 0x40)
    found = attempt(sample, damage, tmp_path, zkstore)
    assert found.outcome == HEALED
    assert "wrong size or flags" in found.text


def test_unreadable_pages_cause_an_error_message_and_no_signal(sample: Sample, tmp_path: Path) -> None:
    if not bad_page.is_available(tmp_path / "page"):
        pytest.skip("no file system can be mounted here")
    outcomes: Counter[str] = Counter()
    for damage, found in attempts(sample, list(unreadable(sample))[:: 9 * PART], tmp_path, run=zkstore):
        assert found.outcome in RIGHT, (damage.file, damage.unreadable, found)
        outcomes[found.outcome] += 1
    assert outcomes[HEALED] + outcomes[REFUSED] > 0


@pytest.mark.parametrize(
    ("file", "outcome", "text"),
    [
        ("log/data.mdb", REFUSED, "the file is missing, though"),
        ("log/journal", REFUSED, "acknowledged writes may be missing"),
        ("log/generation", HEALED, "no write is lost"),
        ("tree/data.mdb", HEALED, "The checkpoint cannot be used"),
        ("format", REFUSED, "there is a log beside it"),
    ],
)
def test_a_missing_file_is_reported_with_a_repair_command_that_works(
    sample: Sample, tmp_path: Path, file: str, outcome: str, text: str
) -> None:
    found = attempt(sample, gone(file), tmp_path, zkstore)
    assert found.outcome == outcome
    assert text in found.text


def test_corrupt_old_history_is_reported_when_it_is_read(sample: Sample, tmp_path: Path) -> None:
    places = [found.start() for found in re.finditer(b"data 3", sample.files["log/data.mdb"])]
    corrupted = tuple(FileChange("log/data.mdb", b"D", at) for at in places)  # One of them is the live copy.
    found = attempt(sample, DirectoryDamage("log/data.mdb", "bit", corrupted), tmp_path)
    assert found.outcome == LATER
    assert "checksum does not fit" in found.text


def test_a_complete_older_backup_starts_with_the_older_tree(sample: Sample, tmp_path: Path) -> None:
    whole = {damage.file: damage for damage in damages(sample, Random(0), 0) if damage.may_be_older}
    damage = next(damage for text, damage in whole.items() if "missing" not in text and "format" not in text)
    assert attempt(sample, damage, tmp_path).outcome == OLDER


def test_a_page_that_kills_the_process_counts_as_a_crash_and_the_other_trials_go_on(
    sample: Sample, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without the structure check, one flag in LMDB's meta page crashes the process."""
    monkeypatch.setattr(structure, "check", lambda file: None)
    monkeypatch.setattr(last_commit, "check", lambda file: [])
    content = sample.files["log/data.mdb"]
    flags = [
        DirectoryDamage("log/data.mdb", "bit", (FileChange("log/data.mdb", bytes([content[at] ^ 4]), at),))
        for at in (44, PAGE_BYTES + 44)
    ]
    found = list(attempts(sample, [NONE, *flags, NONE], tmp_path))
    assert [damage for damage, _ in found] == [NONE, *flags, NONE]
    assert CRASHED in [each.outcome for _, each in found[1:3]]
    assert found[0][1].outcome == found[3][1].outcome == SAME


def test_a_start_that_does_not_end_counts_as_hung(
    sample: Sample, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trial, "_TIMEOUT_S", 0.2)
    monkeypatch.setattr(tree_image, "load", lambda *_: time.sleep(60))
    assert attempt(sample, NONE, tmp_path).outcome == trial.HUNG


def test_recovering_a_different_tree_counts_as_wrong(
    sample: Sample, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    recover = Store.recover

    def forgetful(store: Store, *, committed_only: bool = False) -> Recovered:
        recovered = recover(store, committed_only=committed_only)
        del recovered.tree.records[next(path for path in recovered.tree.records if path.startswith(b"/n"))]
        return recovered

    monkeypatch.setattr(Store, "recover", forgetful)
    assert attempt(sample, NONE, tmp_path).outcome == trial.WRONG


def test_an_unexpected_exception_counts_as_a_traceback(
    sample: Sample, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tree_image, "load", lambda *_: 1 / 0)
    found = attempt(sample, NONE, tmp_path)
    assert found.outcome == trial.TRACEBACK
    assert "ZeroDivisionError" in found.text


def test_a_refusal_whose_repair_command_is_missing_or_fails_is_wrong(
    sample: Sample, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert attempt(sample, gone("format"), tmp_path, lambda arguments: 1).outcome == trial.NO_REPAIR
    monkeypatch.setattr(recovery, "add_repair_advice", lambda error, directory, has_peers: None)
    found = attempt(sample, gone("format"), tmp_path, zkstore)
    assert found.outcome == trial.NO_REPAIR
    assert "it names no command" in found.text


def test_corruption_that_verify_misses_is_wrong(sample: Sample, tmp_path: Path) -> None:
    assert attempt(sample, gone("tree/data.mdb"), tmp_path, lambda arguments: 0).outcome == trial.UNFOUND


def test_a_start_that_trusts_the_older_generation_is_caught(
    sample: Sample, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(end_marker, "check", lambda *_: None)  # It would notice the loss too.
    monkeypatch.setattr(journal_reader, "_generation", lambda slots, sectors: max(slots))
    flips = [flipped(sample, "log/generation", at + 20) for at in (0, PAGE_BYTES)]
    assert {found.outcome for _, found in attempts(sample, flips, tmp_path)} == {HEALED, trial.WRONG}


@pytest.mark.parametrize("word", ["backup", "export", "--repair-to"])
def test_a_command_that_drops_a_damaged_journal_in_silence_is_caught(
    sample: Sample, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, word: str
) -> None:
    decode = journal_reader.decode

    def run(arguments: list[str]) -> int:
        with monkeypatch.context() as patch:
            if word in arguments:
                patch.setattr(end_marker, "check", lambda *_: None)  # It would notice the loss too.
                patch.setattr(journal_reader, "decode", lambda *given: decode(*given)._replace(segments=[], damage=[]))
            return zkstore(arguments)

    found = attempt(sample, flipped(sample, "log/journal", 1_000_000), tmp_path, run)
    assert found.outcome not in RIGHT and "writes are missing" in found.text


def of_kind(sample: Sample, word: str, part: str) -> list[DirectoryDamage]:
    return [each for each in damages(sample, Random(0), 0) if word in each.kind and each.file.startswith(part)]


def test_a_start_that_trusts_an_older_log_is_caught(
    sample: Sample, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    older = of_kind(sample, "older", "log/")
    assert {found.outcome for _, found in attempts(sample, older, tmp_path)} <= set(RIGHT)
    monkeypatch.setattr(end_marker, "check", lambda *_: None)
    wrong = {damage.file for damage, found in attempts(sample, older, tmp_path) if found.outcome == trial.WRONG}
    assert wrong >= {"log/", "log/journal"}


@pytest.mark.parametrize(("state", "outcome"), [("member", trial.WRONG), ("stopped", REFUSED)])
def test_a_start_that_erases_the_log_for_a_restored_checkpoint_is_caught(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, outcome: str
) -> None:
    sample, recover = Sample(tmp_path, state), recovery.recover
    (damage,) = of_kind(sample, "restored copy", "tree/data.mdb")
    assert attempt(sample, damage, tmp_path, zkstore).outcome == HEALED

    def erasing(log: Log, checkpoint: Checkpoint, directory: Any, **options: Any) -> Recovered:
        mark = checkpoint.mark()
        log.begin_writing()
        log.restart(SegmentEnd(mark.zxid, mark.crc))
        shutil.rmtree(directory.snapshots)
        (directory.root / end_marker.NAME).unlink()
        return recover(log, checkpoint, directory, **options)

    monkeypatch.setattr(recovery, "recover", erasing)
    found = attempt(sample, damage, tmp_path)
    assert found.outcome == trial.DESTROYED and f"; {outcome}: " in found.text
