"""The history service knows whether a client is copying the tree, so that the timer for snapshots can wait."""

from pathlib import Path

import pytest
import trio
import trio.testing

from tests.replica.world import World
from zkstore.protocol.history import HISTORY, HistoryRequest, Kind
from zkstore.server.config.config import Config
from zkstore.server.history.reader import HistoryQuery, HistoryReader
from zkstore.server.history.service import HistoryService

pytestmark = pytest.mark.trio


@pytest.mark.parametrize("end", ["the last slice", "a closed connection", "a long silence"])
async def test_a_copy_runs_from_its_first_slice_until_it_ends_or_is_given_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mock_clock: trio.testing.MockClock, nursery: trio.Nursery, end: str
) -> None:
    world = World()
    replies, replied = trio.open_memory_channel[None](1)

    def execute(reader: HistoryReader, query: HistoryQuery) -> tuple[int, bytes]:
        reader.has_more_slices = query.request.after is None
        return 0, b""

    async def fetch(after: bytes | None) -> None:
        client.request(HISTORY, HistoryRequest(Kind.SLICE, after=after).encode())
        await replied.receive()

    monkeypatch.setattr(HistoryReader, "execute", execute)
    config = Config(data_dir=tmp_path, history_enabled=True)
    service = HistoryService(world.replica, config, lambda: replies.send_nowait(None), lambda _: trio.sleep(0))
    world.replica.read_history = service.begin
    nursery.start_soon(service.run)
    client = world.client()
    assert not service.is_sending_tree()
    await fetch(None)
    mock_clock.jump(500)
    assert service.is_sending_tree()

    if end == "the last slice":
        await fetch(b"/a")
    elif end == "a closed connection":
        client.disconnect()
    else:
        mock_clock.jump(100)
    assert not service.is_sending_tree()
