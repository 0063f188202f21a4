"""Fixtures: a client that has read the flags, on a standalone server and on a follower."""

from collections.abc import Iterator

import pytest

from tests.replica.client import Client
from tests.replica.ensemble import Ensemble
from tests.replica.keeper.frames import read_flags
from tests.replica.world import World
from zkstore.protocol.versions import DEFAULT_SUPPORT


@pytest.fixture(params=["leader", "follower"])
def client(request: pytest.FixtureRequest) -> Iterator[Client]:
    """At teardown, the log must give the same tree everywhere."""
    if request.param == "leader":
        world = World()
        client = world.client()
        assert read_flags(client)
        yield client
        assert world.check_chain().records == world.tree.records
    else:
        ensemble = Ensemble(1, 2, 3, abilities=dict.fromkeys((1, 2, 3), DEFAULT_SUPPORT))
        client = ensemble.followers()[0].client()
        assert read_flags(client)
        yield client
        ensemble.check()
