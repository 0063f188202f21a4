"""`backup`, `export` and `restore` treat the uncommitted end of a member's log alike."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.storage.histories import History
from zkstore.cli.common import committed
from zkstore.cli.main import main as zkstore
from zkstore.storage import backup_markers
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
    yield store
    store.close()


@pytest.fixture(params=["backup", "export --format jsonl", "export --format apache", "restore"])
def copy(request: pytest.FixtureRequest, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Copy:
    """A function that runs the command, and returns the zxid of its copy and its warnings."""

    def run(*flags: str) -> tuple[int, str]:
        assert zkstore([*request.param.split(), "--json", *flags, str(tmp_path / "data"), str(tmp_path / "copy")]) == 0
        said = capsys.readouterr()
        return int(json.loads(said.out)["zxid"], 0), said.err

    return run


def test_a_txn_that_is_committed_meanwhile_is_copied(
    member: Store, copy: Copy, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(time, "sleep", lambda _: backup_markers.write_committed(member.directory.root, LOGGED))
    assert copy() == (LOGGED, "")


@pytest.mark.usefixtures("member")
def test_a_txn_that_stays_uncommitted_is_left_out(copy: Copy, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(committed, "COMMIT_WAIT_S", 0)
    zxid, warnings = copy()
    assert zxid == COMMITTED
    assert f"--at {LOGGED:#x} includes them" in warnings


@pytest.mark.usefixtures("member")
def test_an_uncommitted_txn_that_is_asked_for_is_copied_with_a_warning(copy: Copy) -> None:
    zxid, warnings = copy("--at", f"{LOGGED:#x}")
    assert zxid == LOGGED
    assert f"what comes after {COMMITTED:#x} is not known to be committed" in warnings


def test_a_member_that_does_not_say_what_it_commits_is_copied_whole_with_a_warning(member: Store, copy: Copy) -> None:
    (member.directory.root / backup_markers.COMMITTED).unlink()
    zxid, warnings = copy()
    assert zxid == LOGGED
    assert "is not known to be committed" in warnings
