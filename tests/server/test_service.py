"""One in-process server: startup, serving, shutdown, and its handling of time and memory."""

import logging
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from pytest_trio import trio_fixture

from tests.server.service_client import Client
from tests.waiting import DEADLINE_S, until
from tools.harness.raw_client import connect_request, create, get_data, request
from zkstore.errors import ConfigError, DiskFullError, StorageError
from zkstore.offline.inspection.source import open_source
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import DeleteRequest
from zkstore.server import service
from zkstore.server.assembly import open_service
from zkstore.server.config.config import Config
from zkstore.server.runtime import memory
from zkstore.server.service import Service
from zkstore.storage.log import Log
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store

pytestmark = [pytest.mark.trio, pytest.mark.request_path]

Join = Callable[..., Awaitable["Client"]]


@pytest.fixture
def config(tmp_path: Path) -> Config:
    return Config(data_dir=tmp_path / "data", client_host="127.0.0.1", client_port=0, tick_ms=2_000)


@asynccontextmanager
async def running(config: Config) -> AsyncIterator[Service]:
    """Run a service, and shut it down cleanly at the end."""
    with trio.fail_after(DEADLINE_S):
        async with open_service(config) as server, trio.open_nursery() as nursery:
            await nursery.start(server.run)
            yield server
            server.stop()


@trio_fixture
async def join() -> AsyncIterator[Join]:
    """Connect and begin a session; the sockets are closed when the test ends."""
    clients: list[Client] = []

    async def join(server: Service, timeout_ms: int = 10_000) -> Client:
        client = Client(await trio.open_tcp_stream(*server.address))
        clients.append(client)
        await client.say(connect_request(timeout_ms))
        await client.frame()
        return client

    yield join
    for client in clients:
        await client.close()


async def test_ticks_are_as_frequent_as_the_container_check_needs() -> None:
    assert service.longest_sleep_s(Config()) == 0.1
    assert service.longest_sleep_s(Config(container_check_ms=20)) == 0.02
    assert service.longest_sleep_s(Config(container_check_ms=1)) == 0.005


async def test_writes_survive_a_clean_shutdown(config: Config, join: Join) -> None:
    async with running(config) as server:
        client = await join(server)
        assert (await client.ask(create(1, b"/a", b"data"))).code == 0
    assert server.shutdown_marker is not None
    assert server.shutdown_marker.zxid == 2
    async with running(config) as again:
        assert again.replica.tree.digest == server.shutdown_marker.digest
        client = await join(again)
        reply = await client.ask(get_data(1, b"/a"))
        assert reply.body[4:8] == b"data"


async def test_the_checkpoint_of_a_clean_shutdown_avoids_the_replay(
    config: Config, join: Join, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    async with running(config) as server:
        client = await join(server)
        await client.ask(create(1, b"/a"))
    async with running(config):
        pass
    assert "and 0 txns of the log" in caplog.text


async def test_clients_are_disconnected_at_shutdown(config: Config, join: Join) -> None:
    async with running(config) as server:
        client = await join(server)
    with pytest.raises(EOFError):
        await client.frame()


async def test_a_port_in_use_is_a_configuration_error_and_the_directory_is_unlocked_again(
    config: Config, tmp_path: Path
) -> None:
    async with running(config) as server:
        taken = Config(data_dir=tmp_path / "other", client_host="127.0.0.1", client_port=server.address[1])
        with pytest.raises(ConfigError, match=r"cannot listen on 127\.0\.0\.1:.*Choose another clientPort"):
            async with open_service(taken):
                pytest.fail("it listens on a port that is taken")
    Store.open(tmp_path / "other").close()


@pytest.mark.parametrize(("disk_bytes", "budget"), [(1 << 40, 1 << 30), (1 << 30, 1 << 27)])
async def test_history_leaves_room_on_a_small_disk(
    config: Config, monkeypatch: pytest.MonkeyPatch, disk_bytes: int, budget: int
) -> None:
    usage = shutil.disk_usage(config.data_dir.parent)._replace(total=disk_bytes)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage)
    for told, expected in ((None, budget), (1 << 31, 1 << 31)):
        async with running(replace(config, history_bytes_max=told)) as server:
            assert server.view.history().budget_bytes == expected


async def test_a_disk_that_cannot_be_trusted_ends_the_server(
    config: Config, join: Join, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(self: Store, segments: object) -> None:
        raise StorageError("the disk is on fire")

    with pytest.raises(ExceptionGroup) as caught:
        async with running(config) as server:
            monkeypatch.setattr(Store, "append", fail)
            with pytest.raises(EOFError):
                await join(server)
    assert caught.group_contains(StorageError, match="on fire")
    assert server.shutdown_marker is None


async def test_a_standalone_server_with_ensemble_data_and_a_full_disk_refuses_writes_and_serves_reads(
    config: Config, join: Join, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = Store.open(config.data_dir)
    store.recover()
    store.log.set_ensemble_id(b"e" * 16)
    store.log.set_epochs(Epochs(3, 3))
    store.close()

    def refuse(*_: object) -> None:
        raise DiskFullError("no space left")

    with monkeypatch.context() as full:
        full.setattr(Log, "set_epochs", refuse)
        async with running(config) as server:
            assert await server.wait_until_serving() == "standalone"
            full.undo()
            client = await join(server)
            full.setattr(Store, "append", refuse)
            assert (await client.ask(create(1, b"/lost"))).code == -1
            assert (await client.ask(get_data(2, b"/"))).code == 0
            full.undo()
            assert (await client.ask(create(3, b"/a"))).code == 0
            assert b"/lost" not in server.replica.tree.records
            with open_source(config.data_dir) as source:
                assert source.info.end.zxid == server.replica.tree.zxid
                assert source.info.is_committed, "nobody else decides on it"


async def test_without_space_for_the_shutdown_marker_it_still_stops_cleanly(
    config: Config, join: Join, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    close = Store.close

    def close_without_note(self: Store, note: object = None) -> None:
        close(self)
        raise DiskFullError("no space left")

    async with running(config) as server:
        await join(server)
        monkeypatch.setattr(Store, "close", close_without_note)
    assert "the server could not record its clean shutdown, so the next start checks more" in caplog.text
    monkeypatch.undo()
    async with running(config):
        pass


async def test_a_stall_of_the_server_expires_no_session(
    config: Config, join: Join, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    offset_ms, now_ms = 0, service.monotonic_ms
    monkeypatch.setattr(service, "monotonic_ms", lambda: now_ms() + offset_ms)
    async with running(config) as server:
        await join(server, timeout_ms=4_000)
        offset_ms = 60_000
        await until(lambda: "the server stood still" in caplog.text)
        assert len(server.replica.tree.sessions) == 1
        ticks = server.replica.now_ms
        await until(lambda: server.replica.now_ms > ticks + 200)
        assert len(server.replica.tree.sessions) == 1
        for _ in range(16):  # Time that passes in small steps counts as the client's silence.
            offset_ms += 400
            ticks = server.replica.now_ms
            await until(lambda ticks=ticks: server.replica.now_ms > ticks)
        await until(lambda: not server.replica.tree.sessions)


async def test_writes_that_grow_the_tree_are_refused_while_memory_is_tight(
    config: Config, join: Join, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    used = 0
    monkeypatch.setattr(memory, "resident_bytes", lambda: used)
    monkeypatch.setattr(memory, "default_limit_bytes", lambda: 1 << 30)
    async with running(config) as server:
        client = await join(server)
        assert (await client.ask(create(1, b"/a"))).code == 0
        used = 2 << 30
        await until(lambda: server.replica.refuses_growth)
        assert (await client.ask(create(2, b"/b"))).code == -1
        assert (await client.ask(get_data(3, b"/a"))).code == 0
        assert (await client.ask(request(4, Opcode.DELETE, DeleteRequest(b"/a", -1).encode()))).code == 0
        used = 0
        await until(lambda: not server.replica.refuses_growth)
        assert (await client.ask(create(5, b"/b"))).code == 0
    assert "memory: 2048 MiB of 1024 MiB; writes that grow the tree are refused" in caplog.text


async def test_shutdown_waits_for_writes_in_flight(config: Config, join: Join, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running(config) as server:
        client = await join(server)
        await client.say(b"".join(create(xid, b"/n%d" % xid) for xid in range(3000)))
        await until(lambda: server.replica.tree.zxid > 1)
    answered = 0
    with pytest.raises(EOFError):
        while True:
            await client.frame()
            answered += 1
    assert answered == len([path for path in server.replica.tree.records if path.startswith(b"/n")])
