"""Fixtures that the tests of `server.host` share."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from zkstore.storage.store import Store


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    store = Store.open(tmp_path)
    store.recover()
    yield store
    store.close()
