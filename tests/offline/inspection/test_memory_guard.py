"""Reads of large old values check the server's memory while they go, not after they have loaded everything."""

import tracemalloc
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.storage.histories import History, create
from zkstore.errors import StorageError
from zkstore.offline.inspection.overlay import GUARD
from zkstore.offline.inspection.source import open_source
from zkstore.storage.store import Store

PATHS = [b"/%d" % number for number in range(30)]
LIMIT_BYTES = 5 << 20
BATCH_BYTES = 8 << 20


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """A data directory whose checkpoint has 30 MB."""
    history, store = History(), Store.open(tmp_path)
    for path in PATHS:
        store.append([history.add(create(path, bytes(1_000_000)))])
    history.checkpoint(store)
    store.close()
    return tmp_path


@pytest.fixture
def limited() -> Iterator[None]:
    def guard() -> None:
        if tracemalloc.get_traced_memory()[0] > LIMIT_BYTES:
            raise StorageError("it does not fit")

    token = GUARD.set(guard)
    yield
    GUARD.reset(token)
    tracemalloc.stop()


@pytest.mark.usefixtures("limited")
def test_reading_many_large_znodes_stops_soon_after_the_limit(data_dir: Path) -> None:
    with open_source(data_dir) as source:
        view = source.view()
        assert not view.overlay.records
        tracemalloc.start()
        with pytest.raises(StorageError, match="does not fit"):
            view.get_many(PATHS)
        assert tracemalloc.get_traced_memory()[1] < LIMIT_BYTES + BATCH_BYTES
