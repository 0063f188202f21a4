"""Replaying the log in steps, with changes spilled to a file, gives the same tree as replaying it at once."""

import os
import sqlite3
from pathlib import Path

import pytest

from tests.offline.inspection.directories import Made, make
from tests.storage.histories import flip, rewrite_segment
from zkstore.offline.inspection import roll_forward as roll_forward_
from zkstore.offline.inspection.roll_forward import roll_forward
from zkstore.offline.inspection.stored_image import EmptyImage
from zkstore.offline.inspection.stored_log import StoredLog


@pytest.fixture
def made(tmp_path: Path) -> Made:
    return make(tmp_path / "data")


@pytest.mark.parametrize("step_bytes", [1, 1000, 1 << 20])
def test_each_length_of_the_steps_leads_to_the_same_tree(made: Made, step_bytes: int) -> None:
    log = StoredLog(made.root / "log")
    assert roll_forward(EmptyImage(), log, made.end, step_bytes) == (made.end, made.history.tree.digest, None)
    log.close()


@pytest.mark.skipif(not os.access("/dev/shm", os.W_OK), reason="needs shared memory")
def test_shared_memory_stands_in_on_a_read_only_root(made: Made, monkeypatch: pytest.MonkeyPatch) -> None:
    log, connect, names = StoredLog(made.root / "log"), sqlite3.connect, []
    monkeypatch.setattr(os, "access", lambda path, _: path == "/dev/shm")
    monkeypatch.setattr(sqlite3, "connect", lambda name: names.append(Path(name)) or connect(name))
    assert roll_forward(EmptyImage(), log, made.end, 1) == (made.end, made.history.tree.digest, None)
    assert [(name.parent.name, name.exists()) for name in names] == [("shm", False)]
    log.close()


def test_damage_is_found_in_any_step(made: Made) -> None:
    segment = made.history.segments[12]
    rewrite_segment(made.root / "log", 12, flip(segment.data, 60))
    log = StoredLog(made.root / "log")
    arrival = roll_forward(EmptyImage(), log, made.end, 1)
    assert arrival.zxid == segment.prev_zxid
    assert arrival.damage is not None
    log.close()


@pytest.mark.parametrize("method", ["take", "get_many"])
def test_lack_of_temporary_space_is_reported_and_is_not_damage(
    made: Made, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    def full(*_: object) -> None:
        raise sqlite3.OperationalError("database or disk is full")

    monkeypatch.setattr(roll_forward_._RolledImage, method, full)
    log = StoredLog(made.root / "log")
    with pytest.raises(OSError, match="database or disk is full") as caught:
        roll_forward(EmptyImage(), log, made.end, 1)
    assert caught.value.filename == "TMPDIR"
    log.close()
