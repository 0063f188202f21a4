"""Requests as long as `jute.maxbuffer` allows, in an ensemble."""

from contextlib import suppress
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NodeExistsError
from kazoo.retry import KazooRetry

from tests.waiting import DEADLINE_S
from zkstore.testing.servers.ensemble import Ensemble

pytestmark = [pytest.mark.interop, pytest.mark.heavy]

SIZE = 48 << 20


def test_a_large_znode_reaches_all_servers_and_one_that_was_away(tmp_path: Path) -> None:
    with Ensemble(3, tmp_path / "three", tick_ms=2000, frame_bytes_max=64 << 20) as ensemble:
        away, asked = ensemble.followers()
        away.stop()
        # On a slow machine, the ensemble may lose its leader.
        retry = KazooRetry(max_tries=-1, delay=0.1, deadline=DEADLINE_S)
        client = KazooClient(asked.address, timeout=60, command_retry=retry)
        client.start(DEADLINE_S)
        with suppress(NodeExistsError):  # The first attempt succeeded, but its reply was lost.
            client.retry(client.create, "/large", b"x" * SIZE)
        client.stop()
        client.close()
        away.start(is_waiting=False)
        away.wait_until_serving(DEADLINE_S)
        for server in ensemble.servers.values():
            size = server.run(lambda service: service.replica.tree.stat(b"/large").data_length)
            assert size == SIZE
