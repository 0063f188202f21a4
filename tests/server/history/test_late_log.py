"""A server with a slow disk applies txns before it has logged them. Readers of the log wait for those."""

from pathlib import Path

import pytest
import trio

from tests.replica.world import World
from tests.waiting import until
from zkstore.protocol.history import HISTORY, HistoryRequest, Kind
from zkstore.server.config.config import Config
from zkstore.server.history.reader import HistoryQuery, HistoryReader
from zkstore.server.history.service import HistoryService

pytestmark = pytest.mark.trio


async def test_a_history_request_is_read_only_once_the_log_has_what_was_applied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, nursery: trio.Nursery
) -> None:
    world, steps = World(), []

    async def await_log(zxid: int) -> None:
        await trio.lowlevel.checkpoint()
        steps.append(("logged", zxid))

    def execute(_: HistoryReader, query: HistoryQuery) -> tuple[int, bytes]:
        steps.append(("read", query.end_zxid))
        return 0, b""

    monkeypatch.setattr(HistoryReader, "execute", execute)
    config = Config(data_dir=tmp_path, history_enabled=True)
    service = HistoryService(world.replica, config, lambda: None, await_log)
    world.replica.read_history = service.begin
    nursery.start_soon(service.run)
    client = world.client()
    client.request(HISTORY, HistoryRequest(Kind.FACTS).encode())
    await until(lambda: client.connection.out)
    assert steps == [("logged", world.tree.zxid), ("read", world.tree.zxid)]
