"""How often a whole server wakes up, on a mock clock."""

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from tests.server.service_client import Client
from tools.harness.raw_client import connect_request, create, request
from zkstore.protocol.opcodes import Opcode
from zkstore.server import service
from zkstore.server.assembly import open_service
from zkstore.server.config.config import Config
from zkstore.server.service import Service

pytestmark = pytest.mark.trio


class Bench(trio.abc.Instrument):
    """Runs a server whose time passes only in `wakeups_in`."""

    def __init__(self, clock: MockClock, config: Config) -> None:
        self._clock = clock
        self._config = config
        self._times_s: set[float] = set()

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        if task.name.startswith("zkstore."):
            self._times_s.add(trio.current_time())

    async def wakeups_in(self, seconds: float) -> int:
        began_s, self._clock.autojump_threshold = trio.current_time(), 0
        await trio.sleep(seconds)
        self._clock.autojump_threshold = math.inf
        return sum(time_s > began_s for time_s in self._times_s)

    @asynccontextmanager
    async def idle_server(self) -> AsyncIterator[tuple[Service, Client]]:
        trio.lowlevel.add_instrument(self)
        async with open_service(self._config) as server, trio.open_nursery() as nursery:
            await nursery.start(server.run)
            async with await trio.open_tcp_stream(*server.address) as stream:
                client = Client(stream)
                await client.say(connect_request(30_000))
                await client.frame()
                await self.wakeups_in(4.55)
                yield server, client
            self._clock.rate = 1
            server.stop()


@pytest.fixture
def bench(mock_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Bench:
    monkeypatch.setattr(service, "monotonic_ms", lambda: round(mock_clock.current_time() * 1000))
    return Bench(mock_clock, Config(data_dir=tmp_path / "data", client_host="127.0.0.1", client_port=0))


async def test_a_server_whose_clients_only_ping_wakes_once_a_second(
    bench: Bench, mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    async with bench.idle_server() as (server, client):
        for _ in range(7):
            await client.ask(request(-2, Opcode.PING, b""))
            assert await bench.wakeups_in(10) == 10
        assert len(server.replica.tree.sessions) == 1
    assert "stood still" not in caplog.text


async def test_a_write_brings_the_frequent_ticks_back_for_a_while(bench: Bench, mock_clock: MockClock) -> None:
    async with bench.idle_server() as (_, client):
        await client.ask(create(1, b"/a"))
        assert await bench.wakeups_in(1) >= 10
        await bench.wakeups_in(3)
        assert await bench.wakeups_in(5) == 5


async def test_another_task_finds_the_clock_current_and_its_request_is_served_soon(
    bench: Bench, mock_clock: MockClock
) -> None:
    async with bench.idle_server() as (server, _):
        assert server.replica.now_ms == 4_550
        server.view.warnings.scrubs.request()
        await bench.wakeups_in(0.1)
        assert server.view.warnings.scrubs.begun == 1
