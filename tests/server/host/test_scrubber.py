"""Damage under a running server: when it is found, how it is repaired, and what a start finds afterwards."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.server.host.passing_time import pass_time
from tests.storage.histories import create, lower_count, raise_page_count, same
from tools.crash.corruption.scrub_sweep import OpenStore, build, flip, trial
from zkstore.common import failpoints
from zkstore.common.clock import wall_ms
from zkstore.consensus.effects import Append
from zkstore.errors import DamageError, DiskFullError, GivenUpError, StorageError
from zkstore.history.files import HistoryFiles
from zkstore.protocol import segment as segments_
from zkstore.server.health.scrubs import Compaction, ScrubStatus
from zkstore.server.host.disk_tasks import Probe, Writer
from zkstore.server.host.machine import RealMachine
from zkstore.server.host.scrubber import Scrubber
from zkstore.storage import repair, row_chunks, scrub, snapshots
from zkstore.storage.checkpoint import Znodes
from zkstore.storage.damage import CHECKPOINT, LOG, SMALL_FILES, Part, Place
from zkstore.storage.lmdb_file import last_commit
from zkstore.storage.lmdb_file.page_file import ROOT_BYTES, PageFile
from zkstore.storage.lock import holder_of
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store

pytestmark = pytest.mark.trio

HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def sample(tmp_path_factory: pytest.TempPathFactory) -> Path:
    build(root := tmp_path_factory.mktemp("scrub") / "sample")
    return root


@pytest.fixture
def server(sample: Path, tmp_path: Path) -> Iterator[OpenStore]:
    with closing(OpenStore(Path(shutil.copytree(sample, tmp_path / "data")))) as opened:
        yield opened


def rot(directory: Path, wanted: bytes = b"data 51", bit: int = 0) -> None:
    """Flip a bit in the first byte of `wanted`, wherever the LMDB file has it."""
    content, at = (directory / "data.mdb").read_bytes(), -1
    assert wanted in content
    while (at := content.find(wanted, at + 1)) >= 0:
        flip(directory / "data.mdb", at, bit)


def found(server: OpenStore) -> dict[str, int]:
    assert not server.store.damage.places
    return +server.store.damage.counts


def flush(server: OpenStore) -> None:
    server.store.log.drop_before(server.tree.zxid, 0)


@pytest.mark.parametrize("seeds", [range(20), pytest.param(range(20, 300), marks=pytest.mark.long)])
async def test_after_any_flipped_bit_and_a_scrub_a_start_finds_everything(sample: Path, seeds: range) -> None:
    assert {(await trial(sample, seed))[2] for seed in seeds} == {"repaired", "harmless"}


@pytest.mark.parametrize("entry", [0, -1])
@pytest.mark.parametrize(("folder", "part"), [("log", "log"), ("tree", "checkpoint")])
async def test_a_scrub_repairs_a_lowered_count_of_free_pages(
    server: OpenStore, folder: str, part: str, entry: int
) -> None:
    lower_count(server.root / folder / "data.mdb", entry)
    assert await server.scrubber.scrub(share=1)
    assert found(server) == {part: 1}
    server.check_restart()


@pytest.mark.parametrize("by", [1, 1024])
@pytest.mark.parametrize(("folder", "part"), [("log", "log"), ("tree", "checkpoint")])
async def test_a_scrub_repairs_a_raised_count_of_pages(server: OpenStore, folder: str, part: str, by: int) -> None:
    raise_page_count(server.root / folder / "data.mdb", by)
    for _ in range(2):
        assert await server.scrubber.scrub(share=1)
        assert found(server) == {part: 1}
    server.check_restart()


@pytest.mark.parametrize("is_long", [False, True])
@pytest.mark.parametrize("entry", [0, -1])
async def test_a_start_corrects_a_lowered_count_of_free_pages(server: OpenStore, entry: int, is_long: bool) -> None:
    store = server.store
    if is_long:  # The entry then has pages of its own.
        store.log._env.write(lambda batch: batch.put(b"large", bytes(2 << 20), db=store.log._meta))
        store.log._env.write(lambda batch: batch.delete(b"large", db=store.log._meta))
    copy = Path(shutil.copytree(server.root, server.root.with_name("stopped")))
    lower_count(copy / "log" / "data.mdb", entry)
    for warnings in (1, 0, 0):
        with closing(Store.open(copy)) as started:
            recovered = started.recover()
            assert (recovered.tree.records, len(recovered.report.warnings)) == (server.tree.records, warnings)
            started.log.set_epochs(Epochs(started.log.epochs.accepted + 1, 6))


async def test_a_start_frees_no_page_that_is_in_use_for_the_sake_of_a_count(server: OpenStore) -> None:
    at = lower_count(file := server.root / "log" / "data.mdb", -1)
    content = bytearray(file.read_bytes())
    at += 8 * (content[at] + 1)  # the first page that the count leaves out
    with PageFile(file) as pages:
        content[at : at + 8] = pages.newest().main.page.to_bytes(8, "little")
    (copy := server.root.with_name("data.mdb")).write_bytes(content)
    assert last_commit.prepare(copy, read_only=False) == [] and copy.read_bytes() == content


async def test_a_snapshot_itself_is_checked_and_not_only_its_source(server: OpenStore) -> None:
    before = server.store.snapshots.all()
    rot(server.root / "tree")
    with pytest.raises(DamageError, match="its digest is"):
        server.store.take_snapshot(checks_source=False)
    assert server.store.snapshots.all() == before


async def test_a_hurried_snapshot_does_not_keep_the_next_from_checking_its_source(server: OpenStore) -> None:
    rot(server.root / "tree")
    with pytest.raises(DamageError) as hurried:
        RealMachine(server.store).take_snapshot(checks_source=False)
    with pytest.raises(DamageError) as usual:
        server.store.take_snapshot()
    assert [str(server.root / "tree") in str(each.value) for each in (hurried, usual)] == [False, True]


async def test_a_costly_check_puts_the_next_snapshot_off_until_the_log_grows_too_much(
    mock_clock: trio.testing.MockClock, server: OpenStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    taken_s: list[float] = []
    monkeypatch.setattr(RealMachine, "take_snapshot", lambda *_: taken_s.append(mock_clock.current_time()) or 2.0)
    for pause_s, history_bytes_max in ((0, 1 << 30), (61, 1 << 30), (39, 1 << 30), (61, 2)):
        mock_clock.jump(pause_s)
        server.store.history_bytes_max = history_bytes_max
        server.write(1)
        assert await server.checkpoints.write()
    assert taken_s == [0, 100, 161]


async def test_damage_in_the_checkpoint_reaches_no_snapshot(server: OpenStore) -> None:
    rot(server.root / "tree")
    server.store.history_bytes_max = 0
    assert await server.checkpoints.write()
    assert found(server) == {"checkpoint": 1}
    server.check_restart(loses_checkpoint=True)


@pytest.mark.parametrize("name", ["tree/data.mdb", "log/journal", "log/generation", "format"])
async def test_a_deleted_file_is_written_again(server: OpenStore, name: str) -> None:
    server.write(2)
    (server.root / name).unlink()
    assert await server.scrubber.scrub(share=1)
    server.write(2)
    server.check_restart()


@pytest.mark.parametrize("name", ["", "log", "tree", "log/data.mdb", "log/journal", "lock"])
@pytest.mark.parametrize("is_stopping", [False, True])
async def test_what_is_moved_away_is_back_without_a_scrub(server: OpenStore, name: str, is_stopping: bool) -> None:
    start = server.store.log.start
    server.write(2)
    (server.root / name).rename(server.root.with_name("away"))
    await (server.checkpoints.write_final() if is_stopping else server.scrubber.repair())
    assert not server.store.damage.places and holder_of(server.root)
    assert not name or server.store.log.start == start
    server.write(2)
    server.check_restart()


async def test_a_write_that_meets_a_deleted_log_puts_it_back_and_succeeds(server: OpenStore) -> None:
    server.write(2)
    shutil.rmtree(server.root / "log")
    [report] = Writer(RealMachine(server.store)).execute([Probe()])
    assert report.error is None
    server.check_restart()


async def test_without_room_for_a_deleted_log_only_its_history_is_lost(
    server: OpenStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    usage = shutil.disk_usage(server.root)._replace(free=1)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    table_end = server.store.log.end
    server.write(2)
    shutil.rmtree(server.root / "log")
    assert await server.scrubber.repair()
    assert server.store.log.start >= table_end
    server.check_restart()


async def test_a_directory_that_is_deleted_during_a_checkpoint_is_written_again(
    server: OpenStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(server.store, "put_checkpoint", lambda _: (shutil.rmtree(server.root), patch.undo()))
        await server.checkpoints.write()
    assert await server.scrubber.repair()
    server.check_restart()


async def test_other_data_in_the_place_of_a_deleted_directory_is_left_alone(server: OpenStore) -> None:
    shutil.rmtree(server.root)
    server.root.mkdir()
    Store.open(other := server.root.with_name("other")).close()
    other.replace(server.root)
    before = {file: file.read_bytes() for file in server.root.rglob("*") if file.is_file()}
    [report] = Writer(RealMachine(server.store)).execute([Probe()])
    assert report.error is not None and not report.is_fatal
    assert not await server.scrubber.repair()
    assert {file: file.read_bytes() for file in server.root.rglob("*") if file.is_file()} == before
    shutil.rmtree(server.root)
    assert await server.scrubber.repair()
    server.check_restart()


@pytest.mark.parametrize("has_right_checksum", [False, True])
async def test_a_damaged_snapshot_is_neither_sent_nor_relied_on(server: OpenStore, has_right_checksum: bool) -> None:
    store = server.store
    path, before = store.snapshots.all()[-1].path, store.history()
    rot(path)
    if has_right_checksum:
        (path / "checksum").write_text(f"{snapshots.file_checksum(path / 'data.mdb'):08x}\n")
    store.history_bytes_max = 0
    for use in (store.open_outgoing, store.purge):
        with pytest.raises(DamageError):
            use()
    assert store.history() == before
    assert await server.scrubber.repair()
    server.check_restart(loses_checkpoint=True)


async def test_a_rotten_snapshot_is_replaced_though_the_tree_has_not_changed(server: OpenStore) -> None:
    assert await server.checkpoints.write(with_snapshot=True)
    rot(server.store.snapshots.all()[-1].path)
    with pytest.raises(DamageError):
        server.store.open_outgoing()
    assert await server.checkpoints.write(with_snapshot=True)
    outgoing = server.store.open_outgoing()
    assert outgoing is not None
    with closing(outgoing):
        assert dict(outgoing.rows()) == server.tree.records


async def test_a_rewritten_checkpoint_has_what_changes_meanwhile(
    server: OpenStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    put = server.store.put_checkpoint

    def put_and_write(znodes: Znodes) -> None:
        put(znodes)
        server.write(3)

    monkeypatch.setattr(server.store, "put_checkpoint", put_and_write)
    server.store.damage.add(CHECKPOINT)
    assert await server.scrubber.repair()
    assert found(server) == {"checkpoint": 1}
    server.check_restart()


@pytest.mark.parametrize("wanted", [b"data 51", b"data 119", b"an ensemble's id"])
async def test_a_log_keeps_its_metadata_and_all_after_the_damage(server: OpenStore, wanted: bytes) -> None:
    log = server.store.log
    start_zxid = next((each.last_zxid for each in log.read(log.start.zxid) if wanted in each.data), log.start.zxid)
    rot(log.path, wanted)
    assert await server.scrubber.scrub(share=1)
    assert (found(server), log.start.zxid) == ({"log": 1}, start_zxid)
    server.check_restart()


async def test_a_log_loses_nothing_that_the_checkpoint_lacks(server: OpenStore) -> None:
    rot(server.store.log.path, b"data 111")
    before = (server.root / "log" / "data.mdb").read_bytes()
    with pytest.raises(GivenUpError):
        repair.rebuild_log(server.store, lambda: None)
    assert (server.root / "log" / "data.mdb").read_bytes() == before


async def test_appends_go_on_while_the_log_is_read_and_rebuilt(
    server: OpenStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    def append() -> None:
        server.write(1)
        flush(server)

    monkeypatch.setattr("zkstore.storage.lmdb_file.scan._BLOCKS_KEPT", 0)
    start = server.store.log.start
    scrub.check(server.store, LOG, append)
    repair.rebuild_log(server.store, append)
    assert server.store.log.start == start
    server.check_restart()


async def test_reads_for_learners_and_for_history_report_damage(server: OpenStore) -> None:
    store = server.store
    rot(store.log.path)
    with closing(HistoryFiles(server.root, None, on_damage=store.damage.suspect)) as files, pytest.raises(DamageError):
        list(files.segments(store.log.start.zxid, store.log.end.zxid))
    assert store.damage.is_suspected
    assert store.catch_up_log().read(store.log.start.zxid, 1 << 20) == []
    assert store.damage.places == [LOG]


async def test_a_standalone_server_refuses_an_append_that_meets_damage_and_goes_on(server: OpenStore) -> None:
    log, last = server.store.log, server.store.log.last()
    assert last is not None
    rot(log.path, row_chunks.key_of(last.first_zxid))
    segment = segments_.encode(
        [create(b"/large", bytes(300_000))],
        prev_zxid=last.last_zxid,
        first_zxid=last.last_zxid + 1,
        digest_zxid=last.last_zxid,
        digest=server.tree.digest,
        prev_crc=last.crc,
    )
    writer = Writer(RealMachine(server.store), is_standalone=True)
    [report] = writer.execute([Append(segment)])
    assert isinstance(report.error, DiskFullError)
    assert not report.is_fatal
    assert await server.scrubber.repair()
    server.check_restart()
    assert writer.execute([Append(segment)])[0].error is None


@pytest.mark.parametrize(("folder", "table", "part"), [("log", b"meta", "log"), ("tree", b"znodes", "checkpoint")])
async def test_an_error_of_lmdb_in_a_checkpoint_or_a_purge_leads_to_a_repair(
    server: OpenStore, folder: str, table: bytes, part: str
) -> None:
    with PageFile(server.root / folder / "data.mdb") as file:
        page = file.page(file.newest().main.page)
        end = page.number * file.page_bytes + page.content.rindex(table) + len(table) + ROOT_BYTES
    flip(file.path, end - 4)  # in the number of the table's root page
    server.store.history_bytes_max = 0
    assert await server.checkpoints.write()
    assert found(server) == {part: 1}
    server.check_restart()


async def test_a_crash_at_any_point_of_a_repair_loses_nothing(
    server: OpenStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server.write(3)
    rot(server.root / "tree")
    rot(server.root / "log")
    for place in (*SMALL_FILES, CHECKPOINT, LOG):
        server.store.damage.add(place)
    copies: list[Path] = []
    rename = Path.rename

    def copy_and_rename(source: Path, target: Path) -> Path:
        copies.append(Path(shutil.copytree(server.root, tmp_path / str(len(copies)))))
        return rename(source, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", copy_and_rename)
        assert await server.scrubber.repair()
    assert len(copies) >= 7
    for copy in copies:
        with closing(Store.open(copy)) as store:
            assert same(store.recover().tree, server.tree)


async def test_on_a_full_disk_the_damage_stays_known_and_is_repaired_at_shutdown(server: OpenStore) -> None:
    rot(server.root / "log", b"data 111")
    failpoints.arm("checkpoint.put=fail(ENOSPC)")
    try:
        assert await server.scrubber.scrub(share=1)
    finally:
        failpoints.arm("")
    assert "the log file is damaged, and not repaired yet" in next(server.status.warnings(0))
    await server.checkpoints.write_final()
    server.check_restart()
    assert "found and repaired (log)" in next(server.status.warnings(23 * HOUR_MS))
    assert not list(server.status.warnings(24 * HOUR_MS))


@pytest.mark.parametrize(("interval_hours", "expected"), [(24, [0, 1, 0, 1]), (0, [0, 0, 0, 0])])
async def test_restarts_do_not_put_a_scrub_off(
    mock_clock: trio.testing.MockClock,
    server: OpenStore,
    monkeypatch: pytest.MonkeyPatch,
    interval_hours: int,
    expected: list[int],
) -> None:
    monkeypatch.setattr(scrub, "check", lambda *_: None)
    now_ms, ended = wall_ms(), []

    def clock_ms() -> int:
        return now_ms

    for _ in expected:
        now_ms, status = now_ms + 13 * HOUR_MS, ScrubStatus()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Scrubber(server.store, server.checkpoints, status, interval_hours, clock_ms).run)
            await trio.testing.wait_all_tasks_blocked()
            await pass_time(mock_clock, 1)
            nursery.cancel_scope.cancel()
        ended.append(status.ended)
    assert ended == expected


async def test_an_unfinished_scrub_goes_on_after_a_restart(server: OpenStore, monkeypatch: pytest.MonkeyPatch) -> None:
    read: list[Place] = []

    def check(_: Store, place: Place, __: object) -> None:
        read.append(place)
        if place.part is Part.LOG:
            raise StorageError("too many open files")

    monkeypatch.setattr(scrub, "check", check)
    assert not await server.scrubber.scrub()
    assert (server.status.last_ms, found(server)) == (None, {})
    read.clear()
    await Scrubber(server.store, server.checkpoints, ScrubStatus(), 24).scrub()
    assert read == [*SMALL_FILES, LOG]


async def test_a_compaction_gives_way_to_a_learner_that_waits_for_a_snapshot(server: OpenStore) -> None:
    report = server.status.compaction = Compaction("id")
    server.store.snapshots.urgency.set()
    assert await server.scrubber.scrub_as_requested()
    assert report.has_ended and "for a snapshot" in str(report.failure)
    server.check_restart()


async def test_nothing_is_compacted_while_damage_remains(server: OpenStore) -> None:
    report = server.status.compaction = Compaction("id")
    server.store.report_damage("it has rotted", CHECKPOINT)
    server.checkpoints.pause()
    await server.scrubber.scrub_as_requested()
    assert (report.has_ended, report.failure, report.before) == (True, "a damaged file is not repaired yet", None)
