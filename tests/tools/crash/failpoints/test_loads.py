"""The changes that loads make to a stopped server's files."""

from pathlib import Path

import pytest

from tests.storage.histories import History
from tools.crash.failpoints import loads
from zkstore.errors import DamageError
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.directory import locate
from zkstore.storage.log import Log
from zkstore.storage.store import Store


def test_a_corrupted_checkpoint_is_detected(tmp_path: Path) -> None:
    history = History()
    store = Store.open(tmp_path)
    store.recover()
    store.append(history.fill(20))
    history.checkpoint(store)
    store.close()
    loads.corrupt_checkpoint(tmp_path)
    with pytest.raises(DamageError):
        Checkpoint(locate(tmp_path).tree).load()


def test_a_tail_continues_the_log(tmp_path: Path) -> None:
    history = History()
    store = Store.open(tmp_path)
    store.recover()
    store.append(history.fill(20))
    store.close()
    loads.add_tail(tmp_path)
    log = Log(locate(tmp_path).log, read_only=True)
    assert log.end.zxid == history.tree.zxid + 1
    assert sum(1 for _ in log.read(0)) == 21
    log.close()
