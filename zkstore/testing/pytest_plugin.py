"""pytest fixtures that give a test its own server or ensemble. They are available wherever zkstore is installed.

    from kazoo.client import KazooClient

    def test_locks(zk_server):
        client = KazooClient(zk_server.address)

The server's code is imported only when a test uses a fixture, so other tests do not start more slowly.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from zkstore.testing.servers import Ensemble, Server


@pytest.fixture
def zk_server(tmp_path: Path) -> Iterator[Server]:
    """A standalone server for this test."""
    from zkstore.testing.servers import Server

    with Server(tmp_path / "zkstore") as server:
        yield server


@pytest.fixture
def zk_ensemble(tmp_path: Path) -> Iterator[Ensemble]:
    """An ensemble of three servers for this test."""
    from zkstore.testing.servers import Ensemble

    with Ensemble(3, tmp_path / "zkstore") as ensemble:
        yield ensemble
