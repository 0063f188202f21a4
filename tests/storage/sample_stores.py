"""Opens stores, and edits their files behind their backs."""

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import lmdb
import pytest

from tests.storage.histories import History
from zkstore.common import failpoints
from zkstore.storage.snapshots import Snapshot
from zkstore.storage.store import Store

FIRST_ZXID = (1 << 32) + 1
"""The first txn of a `History`."""


@contextmanager
def running(root: Path, **options: Any) -> Iterator[Store]:
    """Open and recover a store, as a server does."""
    with closing(Store.open(root, **options)) as store:
        store.recover()
        yield store


def add_snapshot(store: Store, history: History) -> Snapshot:
    """Append two segments, and take a checkpoint and a snapshot after them."""
    store.append(history.fill(2))
    history.checkpoint(store)
    snapshot = store.take_snapshot()
    assert snapshot is not None
    return snapshot


def put_row(path: Path, table: bytes, key: bytes, value: bytes | None) -> None:
    """Change a row of a closed LMDB environment. None deletes it."""
    with lmdb.open(str(path), max_dbs=4, lock=False, sync=False) as env, env.begin(write=True) as batch:
        database = env.open_db(table, txn=batch)
        if value is None:
            batch.delete(key, db=database)
        else:
            batch.put(key, value, db=database)


@contextmanager
def failing(actions: str) -> Iterator[None]:
    """Arm failpoints for the duration of the block."""
    failpoints.arm(actions)
    try:
        yield
    finally:
        failpoints.arm("")


def os_error(name: str) -> OSError:
    code = getattr(errno, name)
    return OSError(code, os.strerror(code))


def set_free_space(monkeypatch: pytest.MonkeyPatch, free_bytes: int, total_bytes: int = 1 << 40) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free_bytes, total=total_bytes))
