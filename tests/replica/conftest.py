"""Fixtures: a world with a replica in it, and a client of it."""

from collections.abc import Iterator

import pytest

from tests.replica.client import Client
from tests.replica.world import World


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.request_path)


@pytest.fixture
def world() -> World:
    """A fresh server."""
    return World()


@pytest.fixture(scope="session")
def make_world() -> type[World]:
    """A factory, for tests that need several servers or their own settings."""
    return World


@pytest.fixture
def client(world: World) -> Iterator[Client]:
    """A client of `world`. At teardown, replaying the log must give the server's tree."""
    yield world.client()
    world.run_disk()
    assert world.check_chain().records == world.tree.records
