"""All commands that read stored data succeed only if its report allows that, and say so in their last line."""

import json
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO

import msgpack
import pytest

from tests.storage.histories import History, create, flip, flip_in_file
from zkstore.cli import backup as program
from zkstore.cli.common.verdict import Result, conclude
from zkstore.cli.main import main
from zkstore.offline.backup.atomic_files import flush_for_reading_back
from zkstore.offline.inspection.stored_log import StoredLog
from zkstore.protocol.segment import Segment
from zkstore.storage import backup_markers
from zkstore.storage.store import Store
from zkstore.testing.servers import Server

Run = Callable[[str], tuple[int, str, str]]
COPIES = ["backup", "backup --history", "export --format jsonl", "export --format apache", "restore"]
JOURNAL = Path("data/log/journal")
NAMES = ["kept", "one", "three", "two", "zookeeper"]


@pytest.fixture(autouse=True)
def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[bytes], object]]:
    """The locked directory `data`, with one znode in its checkpoint, and three later records in its journal.

    Yields a function that logs one more znode.
    """
    monkeypatch.chdir(tmp_path)
    history = History()
    with closing(Store.open(tmp_path / "data")) as store:
        store.recover()
        store.append([history.add(create(b"/kept", b"an old value"))])
        history.checkpoint(store)
    with closing(Store.open(tmp_path / "data")) as store:
        store.recover()
        for path in (b"/one", b"/two", b"/three"):
            store.append([history.add(create(path))])
        yield lambda path: store.append([history.add(create(path))])


@pytest.fixture
def run(capsysbinary: pytest.CaptureFixture[bytes]) -> Run:
    def zkstore(line: str) -> tuple[int, str, str]:
        code, said = main(line.split()), capsysbinary.readouterr()
        return code, said.out.decode("latin-1"), said.err.decode()

    return zkstore


def zero_journal(page: int) -> None:
    with JOURNAL.open("r+b") as file:
        file.seek(page * 4096)
        file.write(bytes(512))


def test_a_command_that_forgets_its_source_fails(capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    assert conclude("verify", lambda _: Result("", claim="all is well")) == 1
    assert b"all is well" not in capsysbinary.readouterr().out


@pytest.mark.parametrize("command", COPIES)
@pytest.mark.parametrize(("page", "kind"), [(3, "missing"), (200, "redundant")])
def test_a_damaged_journal_is_copied_only_for_a_rescue(run: Run, running, command: str, page: int, kind: str) -> None:
    zero_journal(page)
    code, out, errors = run(f"{command} data copy")
    assert (code, out, Path("copy").exists()) == (1, "", False)
    assert all(word in errors.splitlines()[-1] for word in (str(JOURNAL), "zkstore scrub", "--allow-stale"))
    advised_zxid = int(errors.rpartition("up to ")[2].split()[0].rstrip("."), 16)
    running(b"/meanwhile")
    files = {file: file.read_bytes() for file in (JOURNAL, *Path("data").rglob("data.mdb"))}
    code, out, errors = run(f"{command} data copy --allow-stale --json")
    assert int(json.loads(out)["zxid"], 16) >= advised_zxid + (kind == "redundant")
    assert {file: file.read_bytes() for file in files} == files
    assert (code, [finding["kind"] for finding in json.loads(out)["findings"]]) == (0, [kind])
    assert str(JOURNAL) in errors.splitlines()[-1]
    assert backup_markers.read_last_backup(Path("data")) is None


@pytest.mark.parametrize(
    "line",
    [
        "backup data -",
        "export --format jsonl data -",
        "export --format sqlite data db --json",
        "diff data data",
        "diff data data --growth --csv",
        "inspect data",
        "inspect data ls / --json",
        "inspect data verify",
    ],
)
def test_the_last_line_says_that_writes_may_be_missing(run: Run, line: str) -> None:
    assert run(line)[0] == 0
    zero_journal(3)
    code, out, errors = run(line)
    assert code == (2 if line.startswith("diff") else 1)
    assert "acknowledged writes may be missing" in (errors or out).splitlines()[-1]
    assert not any(claim in out + errors for claim in ("equal", "all is well", "zkstore end"))


@pytest.mark.parametrize(
    "line",
    [
        *(f"{command} data copy --allow-stale" for command in COPIES),
        "inspect data get /kept --json",
        "diff data data --path /kept",
    ],
)
def test_a_wrong_value_is_noticed_even_if_only_a_part_of_the_tree_is_wanted(run: Run, line: str) -> None:
    flip_in_file(Path("data/tree/data.mdb"), b"an old value")
    code, _, errors = run(line)
    assert code and not Path("copy").exists()
    assert "the checkpoint is damaged" in errors.splitlines()[-1]


def test_a_wrong_value_is_not_restored_into_a_server(run: Run, zk_server: Server) -> None:
    flip_in_file(Path("data/tree/data.mdb"), b"an old value")
    code, _, errors = run(f"restore data --subtree /kept --to {zk_server.address}")
    assert (code, "the checkpoint is damaged" in errors) == (1, True)
    assert run(f"diff {zk_server.address} {zk_server.address} --path /kept")[2].count("there is no /kept") == 1


def test_an_earlier_tree_does_not_need_the_end_of_the_log(run: Run) -> None:
    zero_journal(3)
    assert run("backup data copy --at 0x100000002")[0] == 0
    assert run("inspect copy ls /")[1].split() == ["kept", "one", "zookeeper"]


def test_a_backup_that_reads_back_wrong_replaces_nothing_and_does_not_count(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    def on_a_bad_disk(file: BinaryIO) -> Path:
        path = flush_for_reading_back(file)
        path.write_bytes(flip(path.read_bytes(), 40))
        return path

    monkeypatch.setattr(program, "flush_for_reading_back", on_a_bad_disk)
    Path("copy").write_text("yesterday")
    code, _, errors = run("backup data copy --force")
    assert (code, Path("copy").read_text(), backup_markers.read_last_backup(Path("data"))) == (1, "yesterday", None)
    assert "cannot be read back" in errors


@pytest.mark.parametrize(("target", "code"), [("copy", 0), ("-", 1)])
def test_a_backup_whose_history_is_purged_meanwhile_starts_again_or_fails(
    run: Run, monkeypatch: pytest.MonkeyPatch, target: str, code: int
) -> None:
    segments, logs = StoredLog.segments, list[StoredLog]()

    def purged(log: StoredLog, after_zxid: int, *rest: int, **more: Any) -> Iterator[Segment]:
        logs.append(log)
        return islice(segments(log, after_zxid, *rest, **more), int(log is logs[0] and not after_zxid), None)

    monkeypatch.setattr(StoredLog, "segments", purged)
    found, out, errors = run(f"backup --history data {target}")
    if target == "-":
        assert "has purged the txns" in errors.splitlines()[-1]
        Path("copy").write_text(out, "latin-1")
    assert found == run("verify copy")[0] == code


@pytest.mark.parametrize(
    ("page", "code", "names", "says"),
    [
        (200, 0, NAMES, "nothing was left out"),
        (2, 1, ["kept", "one", "zookeeper"], "they would have changed:\n  /three"),
        (3, 1, ["kept", "one", "two", "zookeeper"], "whatever came after 0x100000003"),
    ],
)
def test_a_repair_takes_the_intact_records_and_lists_the_rest(
    run: Run, page: int, code: int, names: list[str], says: str
) -> None:
    zero_journal(page)
    shutil.copytree("data", "crashed")
    found, out, _ = run("verify crashed --repair-to new")
    assert (found, run("inspect new ls /")[1].split()) == (code, names)
    assert says in out
    assert ("nothing was left out" in out) == (code == 0)


def test_a_repair_uses_the_journal_of_a_log_whose_table_is_gone(run: Run) -> None:
    shutil.copytree("data", "crashed")
    Path("crashed/log/data.mdb").unlink()
    assert run("verify crashed --repair-to new")[0] == 1
    assert run("inspect new ls /")[1].split() == NAMES


@pytest.mark.parametrize("zxid", [0x100000004, 0x900000001])
def test_a_checkpoint_with_a_wrong_zxid_does_not_pass_for_the_newest_tree(run: Run, zxid: int) -> None:
    file = shutil.copytree("data", Path("crashed")) / "tree/data.mdb"
    file.write_bytes(file.read_bytes().replace(msgpack.packb(0x100000001), msgpack.packb(zxid)))
    assert "but the log shows 0x100000001" in run("backup crashed copy")[2]
    assert run("verify crashed --repair-to new")[0] == 0
    assert run("inspect new ls /")[1].split() == NAMES


def test_diff_takes_a_log_directory_for_each_side(run: Run) -> None:
    for side in "ab":
        shutil.copytree("data", side)
        shutil.move(f"{side}/log", f"{side}-volume/log")
    assert run("diff a b --log-directory a-volume")[0] == 2
    assert run("diff a b --log-directory a-volume --log-directory b-volume")[0] == 0


def test_an_export_that_was_killed_can_be_run_again(run: Run) -> None:
    Path("copy/.version-2.draft").mkdir(parents=True)
    assert run("export --format apache data copy")[0] == run("diff data copy")[0] == 0
