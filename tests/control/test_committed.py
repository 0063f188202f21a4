"""`backup`, `export` and `restore` treat a member's log alike, whether it is ahead of its ensemble or behind."""

import json
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.storage.histories import History
from zkstore.cli.main import main as zkstore
from zkstore.control import committed
from zkstore.offline.inspection import uncommitted
from zkstore.storage import backup_markers
from zkstore.storage.backup_markers import SyncMarker
from zkstore.storage.store import Store

LOGGED = (1 << 32) + 3
COMMITTED = LOGGED - 1

Copy = Callable[..., tuple[int, str]]


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Store]:
    """The locked directory of a member that has logged three txns, and has seen two of them committed."""
    store = Store.open(tmp_path / "data")
    store.recover()
    store.log.set_ensemble_id(b"e" * 16)
    store.append(History().fill(3))
    backup_markers.write_committed(store.directory.root, COMMITTED)
    backup_markers.write_synced(store.directory.root, SyncMarker("earlier", COMMITTED))
    yield store
    store.close()


@pytest.fixture(params=["backup", "export --format jsonl", "export --format apache", "restore"])
def copy(request: pytest.FixtureRequest, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Copy:
    """A function that runs the command, and returns the zxid of its copy (0 if it fails) and its messages."""

    def run(*flags: str) -> tuple[int, str]:
        code = zkstore([*request.param.split(), "--json", *flags, str(tmp_path / "data"), str(tmp_path / "copy")])
        assert (tmp_path / "copy").exists() == (code == 0)
        said = capsys.readouterr()
        return 0 if code else int(json.loads(said.out)["zxid"], 0), said.err

    return run


@pytest.fixture(autouse=True)
def answers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[SyncMarker]:
    """What the server writes, one in each of the command's pauses. These take no time."""
    markers: list[SyncMarker] = []

    def sleep(_: float) -> None:
        if markers and backup_markers.is_sync_wanted(tmp_path / "data"):
            backup_markers.write_synced(tmp_path / "data", markers.pop(0))

    monkeypatch.setattr(committed, "time", SimpleNamespace(sleep=sleep, monotonic=count().__next__))
    monkeypatch.setattr(uncommitted, "time", SimpleNamespace(sleep=sleep))
    return markers


@pytest.mark.parametrize("zxid", [COMMITTED, LOGGED])
def test_a_member_is_copied_up_to_its_sync(member: Store, copy: Copy, answers: list[SyncMarker], zxid: int) -> None:
    answers += [SyncMarker("new"), SyncMarker("new", zxid)]
    assert copy() == (zxid, "")
    assert not backup_markers.is_sync_wanted(member.directory.root)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (SyncMarker("new", LOGGED + 200), "log is 200 txns behind"),
        (SyncMarker("new", (2 << 32) + 1), "log is at least 1 txn behind"),
        (SyncMarker("new"), f"quorum. It may be behind by all writes since its last commit, {COMMITTED:#x}, written"),
        (SyncMarker("earlier", LOGGED), "does not answer"),
    ],
)
def test_a_stale_member_is_copied_only_for_a_rescue(
    member: Store, copy: Copy, answers: list[SyncMarker], answer: SyncMarker, reason: str
) -> None:
    for flags, expected in [((), 0), (("--at", "1s ago"), 0), (("--allow-stale",), COMMITTED)]:
        backup_markers.write_synced(member.directory.root, SyncMarker("earlier"))
        answers.append(answer)
        zxid, said = copy(*flags)
        assert zxid == expected
        assert reason in said
    assert backup_markers.read_last_backup(member.directory.root) is None


@pytest.mark.parametrize(("committed_zxid", "reason"), [(LOGGED, "does not answer"), (LOGGED + 2, "2 txns behind")])
def test_a_member_that_cannot_be_asked_to_sync_is_refused(
    member: Store, copy: Copy, committed_zxid: int, reason: str
) -> None:
    (member.directory.root / backup_markers.SYNCED).unlink()
    backup_markers.write_committed(member.directory.root, committed_zxid)
    zxid, said = copy()
    assert not zxid
    assert reason in said


@pytest.mark.usefixtures("member")
def test_a_txn_that_stays_uncommitted_is_left_out(copy: Copy) -> None:
    zxid, warnings = copy("--allow-stale")
    assert zxid == COMMITTED
    assert f"--at {LOGGED:#x} includes them" in warnings


@pytest.mark.usefixtures("member")
def test_an_uncommitted_txn_that_is_asked_for_is_copied_with_a_warning(copy: Copy) -> None:
    zxid, warnings = copy("--at", f"{LOGGED:#x}")
    assert zxid == LOGGED
    assert f"what comes after {COMMITTED:#x} is not known to be committed" in warnings


def test_a_member_that_does_not_say_what_it_commits_is_rescued_whole_with_a_warning(member: Store, copy: Copy) -> None:
    (member.directory.root / backup_markers.COMMITTED).unlink()
    (member.directory.root / backup_markers.SYNCED).unlink()
    zxid, warnings = copy("--allow-stale")
    assert zxid == LOGGED
    assert "is not known to be committed" in warnings


READS = ["ls", "tree", "stat /", "log", "segments", "history /", "blame /", "deleted", "writes", "summary", "du"]


@pytest.mark.parametrize("words", READS)
def test_inspect_warns_only_if_it_reads_beyond_the_last_commit(
    member: Store, capsys: pytest.CaptureFixture[str], words: str
) -> None:
    command = ["inspect", str(member.directory.root), *words.split()]
    zkstore(command)
    assert f"after {COMMITTED:#x} is not known to be committed" in capsys.readouterr().err
    zkstore([*command, "--at", f"{LOGGED:#x}"])
    assert f"--at {COMMITTED:#x}" in capsys.readouterr().err
    zkstore([*command, "--at", f"{COMMITTED:#x}"])
    assert "committed" not in capsys.readouterr().err


def test_diff_names_the_side_that_may_be_uncommitted(member: Store, capsys: pytest.CaptureFixture[str]) -> None:
    root = member.directory.root
    assert zkstore(["diff", f"{root}@{COMMITTED:#x}", str(root)]) == 1
    [warning] = [line for line in capsys.readouterr().err.splitlines() if "warning:" in line]
    assert warning.endswith(f"and so does {root}@{COMMITTED:#x}")


@pytest.mark.parametrize(("applied_zxid", "is_quiet"), [(LOGGED, True), (LOGGED + 5, True), ((2 << 32) + 1, False)])
def test_txns_in_flight_are_no_reason_to_warn_if_their_own_leader_commits_them(
    member: Store, capsys: pytest.CaptureFixture[str], applied_zxid: int, is_quiet: bool
) -> None:
    uncommitted.time.sleep = lambda _: backup_markers.write_committed(member.directory.root, applied_zxid)
    assert zkstore(["inspect", str(member.directory.root), "ls"]) == 0
    assert (capsys.readouterr().err == "") == is_quiet
